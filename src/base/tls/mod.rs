//! Encryption. All certificates and keys are read and checked here. The HTTP engine and the traffic
//! between nodes get a [`Session`] and know nothing of certificates.
//!
//! - `session`: one encrypted, non-blocking connection
//! - `material`: reads certificates and keys from files
//! - `authority`: issues the certificates of `ferrolite init`
//! - `error`: the errors of certificates, keys and connections
//! - `expiry`: when a certificate expires
//! - `chain`: which of the certificates that a port needs expires first
//! - `warnings`: warnings about certificates that others will refuse
//! - `https`: the HTTP API as a server
//! - `trust`: whether an open connection is still admitted after a reload
//! - `clients`: the open HTTPS connections that have shown a certificate
//! - `nodes`: connections between nodes, with certificates or with a cluster key
//! - `key`: the cluster key
//! - `advice`: what an operator should do when two nodes do not understand each other
//! - `outgoing`: this node as a client of other services
//! - `digest`: hashes and signatures that those services demand
//!
//! The library is OpenSSL. It is the one that accepts the certificates that operators have: those
//! that `openssl req -x509` makes by default are refused by some younger libraries.
//! `native-tls` is not enough: it cannot verify client certificates on a server (mTLS), and has no
//! pre-shared keys for `-cluster-key`.

mod advice;
mod authority;
mod chain;
mod clients;
pub mod digest;
mod error;
mod expiry;
mod https;
mod key;
mod material;
mod nodes;
mod outgoing;
mod session;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod trust;
pub mod warnings;

pub use authority::Authority;
pub use expiry::Reminder;
pub use https::HttpsServer;
pub use key::{ClusterKey, ClusterKeys};
pub use material::{Certificate, CertificateFiles, ClientCheck};
pub use nodes::{NodeCertificates, NodeTls};
pub use outgoing::{ClientSettings, Connector};
pub use session::Session;
