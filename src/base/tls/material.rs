//! Reads certificates and keys from files, and says in plain words what is wrong with them.

use super::error::{Fault, SetupError};
use super::expiry::Expiry;
use crate::text::time::{Digits, rfc3339_local};
use encoding_rs::UTF_8;
use openssl::error::ErrorStack;
use openssl::ex_data::Index;
use openssl::pkey::{PKey, Private};
use openssl::ssl::{SslContext, SslContextBuilder, SslMode, SslOptions, SslRef, SslVerifyMode};
use openssl::x509::store::{X509Store, X509StoreBuilder};
use openssl::x509::verify::X509VerifyFlags;
use openssl::x509::{X509, X509VerifyResult};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::SystemTime;

/// Results of a verification (`x509_vfy.h`): the certificate is not valid yet, or has expired.
const WRONG_DATE: [i32; 2] = [9, 10];
/// It lacks the host name, or the IP address.
const WRONG_NAME: [i32; 2] = [62, 64];

/// A certificate with its private key, as PEM files. The first file may hold a chain: the own
/// certificate first, then those that lead to the authority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// What a server demands of its clients' certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCheck {
    /// The PEM file of the authorities.
    pub authorities: PathBuf,
    /// The common name that a client's certificate must have. `None`: any.
    pub common_name: Option<String>,
}

/// A certificate with its private key, read and checked.
pub struct Certificate {
    pub(super) chain: Vec<X509>,
    pub(super) key: PKey<Private>,
    /// When the first certificate of the chain ends.
    pub end: Expiry,
}

impl Certificate {
    /// Reads the two files, which must belong together.
    pub(crate) fn load(files: &CertificateFiles) -> Result<Certificate, SetupError> {
        let chain = read_certificates(&files.certificate)?;
        let name = files.key.display();
        let wrong = |why| SetupError::content(&files.key, why);
        let pem = clean(&read_file(&files.key)?);
        // Without a callback, OpenSSL would ask for the passphrase on the terminal.
        let mut is_locked = false;
        let key = PKey::private_key_from_pem_callback(&pem, |_| {
            is_locked = true;
            Ok(0)
        });
        let key = key.map_err(|_| wrong(match is_locked {
            true => format!(
                "the private key is encrypted with a passphrase; write it without one with openssl \
                 pkey -in {name} -out FILE"
            ),
            false => "no private key in PEM format was found in this file".to_owned(),
        }))?;
        if !chain[0].public_key().is_ok_and(|public| key.public_eq(&public)) {
            let other = files.certificate.display();
            let why = format!("this private key does not belong to the certificate in {other}");
            return Err(wrong(why));
        }
        Ok(Certificate { end: Expiry::of(&chain)?, chain, key })
    }

    /// Shows this certificate to the other end.
    pub(super) fn install(&self, context: &mut SslContextBuilder) -> Result<(), ErrorStack> {
        context.set_certificate(&self.chain[0])?;
        for further in &self.chain[1..] {
            context.add_extra_chain_cert(further.clone())?;
        }
        context.set_private_key(&self.key)?;
        context.check_private_key()
    }
}

fn read_file(path: &Path) -> Result<Vec<u8>, SetupError> {
    std::fs::read(path).map_err(SetupError::file(path))
}

/// Editors of Windows write UTF-16, or a mark before the text, and OpenSSL does not see what stands
/// behind the mark. Decoding removes only the first, and a chain that is joined from such files has
/// one before each certificate. Comments may have any encoding.
fn clean(pem: &[u8]) -> Vec<u8> {
    UTF_8.decode(pem).0.replace('\u{feff}', "").into_bytes()
}

/// All certificates in the text of a PEM file, or of several.
pub(super) fn certificates_in(pem: &[u8]) -> Vec<X509> {
    X509::stack_from_pem(&clean(pem)).unwrap_or_default()
}

pub(super) fn read_certificates(path: &Path) -> Result<Vec<X509>, SetupError> {
    let found = certificates_in(&read_file(path)?);
    match found.is_empty() {
        true => {
            Err(SetupError::content(path, "no certificate in PEM format was found in this file"))
        }
        false => Ok(found),
    }
}

/// A store of trusted certificates. `with_system`: the system's authorities too.
pub(super) fn store_of(trusted: &[X509], with_system: bool) -> Result<X509Store, ErrorStack> {
    let mut store = X509StoreBuilder::new()?;
    for certificate in trusted {
        store.add_cert(certificate.clone())?;
    }
    // A certificate that the operator names is trusted as it is. Those that sign themselves often
    // lack the mark of an authority.
    store.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
    if with_system {
        add_system_authorities(&mut store)?;
    }
    Ok(store.build())
}

/// A compiled-in OpenSSL does not know where the distribution keeps its authorities.
pub(super) fn add_system_authorities(store: &mut X509StoreBuilder) -> Result<(), ErrorStack> {
    store.set_default_paths()?;
    // Parsing the bundle is most of a command's work, so not a second time.
    let own_dir = openssl::version::dir().split('"').nth(1);
    let own_dir = own_dir.filter(|_| std::env::var_os("SSL_CERT_FILE").is_none());
    let loaded = own_dir.and_then(|dir| Path::new(dir).join("cert.pem").canonicalize().ok());
    let found = openssl_probe::probe().cert_file.filter(|path| path.canonicalize().ok() != loaded);
    if let Some(pem) = found.and_then(|path| std::fs::read(path).ok()) {
        for certificate in X509::stack_from_pem(&pem).unwrap_or_default() {
            store.add_cert(certificate)?;
        }
    }
    Ok(())
}

/// Settings that every connection needs.
pub(super) fn set_common(context: &mut SslContextBuilder) {
    // An idle connection keeps no buffers.
    context.set_mode(SslMode::RELEASE_BUFFERS | SslMode::AUTO_RETRY);
    context.set_options(SslOptions::NO_RENEGOTIATION | SslOptions::NO_COMPRESSION);
}

/// Where a context keeps the common name that it demands, for the text of an error.
static DEMANDED_NAME: LazyLock<Index<SslContext, String>> = LazyLock::new(|| {
    SslContext::new_ex_index().expect("OpenSSL can keep one more value in a context")
});

/// Demands a valid certificate of every client.
pub(super) fn demand_client(
    context: &mut SslContextBuilder,
    check: &ClientCheck,
) -> Result<(), SetupError> {
    context.set_verify_cert_store(store_of(&read_certificates(&check.authorities)?, false)?)?;
    if let Some(name) = &check.common_name {
        context.set_ex_data(*DEMANDED_NAME, name.clone());
    }
    let expected = check.common_name.clone();
    let mode = SslVerifyMode::PEER | SslVerifyMode::FAIL_IF_NO_PEER_CERT;
    context.set_verify_callback(mode, move |is_valid, chain| {
        let Some(expected) = expected.as_deref().filter(|_| is_valid) else { return is_valid };
        let is_own = chain.error_depth() == 0;
        if !is_own || chain.current_cert().is_some_and(|own| common_name(own) == expected) {
            return true;
        }
        chain.set_error(X509VerifyResult::APPLICATION_VERIFICATION);
        false
    });
    Ok(())
}

/// Why the certificate of the other end was refused.
pub(super) fn refusal(ssl: &SslRef) -> Option<(Fault, String)> {
    let why = Some(ssl.verify_result()).filter(|why| *why != X509VerifyResult::OK)?;
    let mut text = format!("its certificate is not accepted: {}", why.error_string());
    if why == X509VerifyResult::APPLICATION_VERIFICATION {
        let name = ssl.ssl_context().ex_data(*DEMANDED_NAME).map_or("", String::as_str);
        text = format!("client did not provide any valid certificate that matches CN {name:?}");
    } else if WRONG_DATE.contains(&why.as_raw()) {
        let now = rfc3339_local(SystemTime::now(), Digits::Nanos);
        text = format!("{text} (the clock of this machine says {})", &now[..10]);
    }
    Some((if WRONG_NAME.contains(&why.as_raw()) { Fault::WrongName } else { Fault::Other }, text))
}

pub(super) fn common_name(certificate: &openssl::x509::X509Ref) -> String {
    let name = certificate.subject_name();
    let mut found = name.entries_by_nid(openssl::nid::Nid::COMMONNAME);
    found.next().and_then(|entry| entry.data().to_string().ok()).unwrap_or_default()
}
