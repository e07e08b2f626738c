//! Whom the files of a port let in. OpenSSL asks that only in the handshake, but a connection may
//! outlive the key or the CA that admitted it. So open connections are judged again after a reload.

use super::error::SetupError;
use super::material::{add_system_authorities, read_certificates};
use openssl::error::ErrorStack;
use openssl::ex_data::Index;
use openssl::ssl::{Ssl, SslRef};
use openssl::stack::Stack;
use openssl::x509::store::{X509Store, X509StoreBuilder};
use openssl::x509::verify::X509VerifyFlags;
use openssl::x509::{X509, X509StoreContext};
use std::path::Path;
use std::sync::LazyLock;

/// Where a connection keeps the name of its cluster key.
static KEY_NAME: LazyLock<Index<Ssl, String>> =
    LazyLock::new(|| Ssl::new_ex_index().expect("OpenSSL can keep one more value in a connection"));

pub(super) fn note_key(ssl: &mut SslRef, name: &str) {
    ssl.set_ex_data(*KEY_NAME, name.to_owned());
}

/// What the other end has shown in the handshake.
#[derive(Clone)]
pub(super) struct PeerIdentity {
    key: Option<String>,
    certificate: Option<X509>,
    /// Empty in a resumed session.
    pub chain: Vec<X509>,
}

impl PeerIdentity {
    pub fn of(ssl: &SslRef) -> PeerIdentity {
        let chain = ssl.verified_chain().into_iter().flatten().skip(1);
        PeerIdentity {
            key: ssl.ex_data(*KEY_NAME).cloned(),
            certificate: ssl.peer_certificate(),
            chain: chain.map(ToOwned::to_owned).collect(),
        }
    }
}

pub(super) enum Trust {
    Anybody,
    /// By their names.
    Keys(Vec<String>),
    Authorities(X509Store),
}

impl Trust {
    /// The authorities in a PEM file, or those of the system.
    pub fn authorities(file: Option<&Path>) -> Result<Trust, SetupError> {
        let mut store = X509StoreBuilder::new()?;
        match file {
            None => add_system_authorities(&mut store)?,
            Some(file) => {
                for authority in read_certificates(file)? {
                    store.add_cert(authority)?;
                }
            }
        }
        // A certificate that has expired meanwhile was not taken away by the reload.
        store.set_flags(X509VerifyFlags::PARTIAL_CHAIN | X509VerifyFlags::NO_CHECK_TIME)?;
        Ok(Trust::Authorities(store.build()))
    }

    /// `intermediates` may complete the chain. They are not trusted themselves.
    pub fn admits(&self, peer_identity: &PeerIdentity, intermediates: &[X509]) -> bool {
        match (self, &peer_identity.certificate) {
            (Trust::Anybody, _) => true,
            (Trust::Keys(names), _) => {
                peer_identity.key.as_ref().is_some_and(|key| names.contains(key))
            }
            (Trust::Authorities(_), None) => false,
            (Trust::Authorities(store), Some(certificate)) => {
                let verify = || -> Result<bool, ErrorStack> {
                    let mut chain = Stack::new()?;
                    for other in peer_identity.chain.iter().chain(intermediates) {
                        chain.push(other.clone())?;
                    }
                    X509StoreContext::new()?.init(store, certificate, &chain, |it| it.verify_cert())
                };
                verify().unwrap_or(false)
            }
        }
    }
}
