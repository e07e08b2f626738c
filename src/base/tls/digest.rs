//! Sums and signatures that other services demand.

use openssl::error::ErrorStack;
use openssl::hash::{MessageDigest, hash};
use openssl::pkey::{PKey, PKeyRef, Private};
use openssl::sign::Signer;

/// MD5, which finds damage but no attack. `None`: this machine permits no MD5.
pub fn md5(bytes: &[u8]) -> Option<Vec<u8>> {
    hash(MessageDigest::md5(), bytes).ok().map(|sum| sum.to_vec())
}

pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    openssl::sha::sha256(bytes)
}

/// HMAC with SHA-256.
///
/// # Errors
/// The library refuses the key.
pub fn hmac_sha256(key: &[u8], bytes: &[u8]) -> Result<Vec<u8>, String> {
    let made = PKey::hmac(key).and_then(|key| sign(&key, bytes));
    made.map_err(|_| "the key cannot be used".to_owned())
}

/// Signs with an RSA key in PEM, as `RS256` of JSON web tokens.
///
/// # Errors
/// The key is not valid. The text does not repeat it.
pub fn sign_rs256(key_pem: &str, bytes: &[u8]) -> Result<Vec<u8>, String> {
    let made = PKey::private_key_from_pem(key_pem.as_bytes()).and_then(|key| sign(&key, bytes));
    made.map_err(|_| "the private key is not a valid RSA key in PEM".to_owned())
}

fn sign(key: &PKeyRef<Private>, bytes: &[u8]) -> Result<Vec<u8>, ErrorStack> {
    Signer::new(MessageDigest::sha256(), key)?.sign_oneshot_to_vec(bytes)
}
