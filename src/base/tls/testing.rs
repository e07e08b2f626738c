//! Certificates and connections for tests.

use super::material::CertificateFiles;
use openssl::asn1::Asn1Time;
use openssl::bn::BigNum;
use openssl::ec::{EcGroup, EcKey};
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{PKey, Private};
use openssl::x509::extension::{BasicConstraints, SubjectAlternativeName};
use openssl::x509::{X509, X509NameBuilder};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

static COUNT: AtomicU32 = AtomicU32::new(0);

/// An authority with a directory of its own, which is removed at the end.
pub struct Pki {
    dir: PathBuf,
    certificate: X509,
    key: PKey<Private>,
}

impl Drop for Pki {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

fn number() -> u32 {
    COUNT.fetch_add(1, Ordering::Relaxed)
}

pub(super) fn new_key() -> PKey<Private> {
    let curve = EcGroup::from_curve_name(Nid::X9_62_PRIME256V1).expect("known");
    PKey::from_ec_key(EcKey::generate(&curve).expect("random")).expect("valid")
}

fn certificate(name: &str, key: &PKey<Private>, issuer: Option<(&X509, &PKey<Private>)>) -> X509 {
    lasting(365, name, key, issuer)
}

pub(super) fn lasting(
    days: u32,
    name: &str,
    key: &PKey<Private>,
    issuer: Option<(&X509, &PKey<Private>)>,
) -> X509 {
    let mut subject = X509NameBuilder::new().expect("memory");
    subject.append_entry_by_nid(Nid::COMMONNAME, name).expect("short");
    let subject = subject.build();
    let mut builder = X509::builder().expect("memory");
    builder.set_version(2).expect("valid");
    let serial = BigNum::from_u32(number() + 1).and_then(|number| number.to_asn1_integer());
    builder.set_serial_number(&serial.expect("valid")).expect("valid");
    builder.set_subject_name(&subject).expect("valid");
    let issuer_name = issuer.map_or(&*subject, |(issuer, _)| issuer.subject_name());
    builder.set_issuer_name(issuer_name).expect("valid");
    builder.set_pubkey(key).expect("valid");
    builder.set_not_before(&Asn1Time::days_from_now(0).expect("valid")).expect("valid");
    builder.set_not_after(&Asn1Time::days_from_now(days).expect("valid")).expect("valid");
    if issuer.is_none() {
        let is_authority = BasicConstraints::new().critical().ca().build().expect("valid");
        builder.append_extension(is_authority).expect("valid");
    } else {
        let context = builder.x509v3_context(issuer.map(|(issuer, _)| &**issuer), None);
        let names = SubjectAlternativeName::new().dns(name).build(&context).expect("valid");
        builder.append_extension(names).expect("valid");
    }
    let signer = issuer.map_or(key, |(_, signer)| signer);
    builder.sign(signer, MessageDigest::sha256()).expect("valid");
    builder.build()
}

impl Pki {
    pub fn create() -> Pki {
        let dir =
            std::env::temp_dir().join(format!("ferrolite-pki-{}-{}", std::process::id(), number()));
        std::fs::create_dir_all(&dir).expect("writable");
        let key = new_key();
        let certificate = certificate("authority", &key, None);
        let pem = certificate.to_pem().expect("valid");
        std::fs::write(dir.join("authority.pem"), pem).expect("writable");
        Pki { dir, certificate, key }
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The PEM file of the authority.
    pub fn authority(&self) -> PathBuf {
        self.dir.join("authority.pem")
    }

    /// A new certificate for a host name, with its key.
    pub fn issue(&self, name: &str) -> CertificateFiles {
        let key = new_key();
        let certificate = certificate(name, &key, Some((&self.certificate, &self.key)));
        let number = number();
        let files = CertificateFiles {
            certificate: self.dir.join(format!("{number}.pem")),
            key: self.dir.join(format!("{number}.key")),
        };
        std::fs::write(&files.certificate, certificate.to_pem().expect("valid")).expect("writable");
        std::fs::write(&files.key, key.private_key_to_pem_pkcs8().expect("valid"))
            .expect("writable");
        files
    }
}

/// Two ends of a connection.
pub fn pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let one = TcpStream::connect(listener.local_addr().expect("bound")).expect("listening");
    (one, listener.accept().expect("called").0)
}
