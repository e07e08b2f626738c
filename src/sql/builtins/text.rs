//! `digest` and `reverse`.
//!
//! The hashes are not OpenSSL's, because the configuration of a machine may forbid some of those.

use crate::policy::work;
use ferrolite_base::command::ValueRef;
use ferrolite_sqlite::memory::MemoryCharge;
use ferrolite_sqlite::{Arguments, SqliteError};
use sha2::Digest;

const BYTES_PER_STEP: usize = 4;

/// `digest(x, name)`: the hash of a text or blob, as a blob.
pub fn digest(call: &Arguments<'_>) -> Result<(), SqliteError> {
    fn hash<D: Digest>(call: &Arguments<'_>, bytes: &[u8]) {
        call.return_blob(&D::digest(bytes));
    }
    type Hash = fn(&Arguments<'_>, &[u8]);
    const HASHES: [(&str, Hash); 6] = [
        ("md5", hash::<md5::Md5>),
        ("sha1", hash::<sha1::Sha1>),
        ("sha224", hash::<sha2::Sha224>),
        ("sha256", hash::<sha2::Sha256>),
        ("sha384", hash::<sha2::Sha384>),
        ("sha512", hash::<sha2::Sha512>),
    ];
    let (Some(bytes), Some(name)) = (call.bytes(0), call.bytes(1)) else { return Ok(()) };
    let found = HASHES.iter().find(|(known, _)| known.as_bytes().eq_ignore_ascii_case(name));
    let (_, hash) = found.ok_or_else(|| {
        SqliteError::in_sql("digest: the name must be md5, sha1, sha224, sha256, sha384 or sha512")
    })?;
    work::charge((bytes.len() + 64) / BYTES_PER_STEP)?;
    hash(call, bytes);
    Ok(())
}

/// `reverse(x)`: the code points of a text, or the bytes of a blob, from the last to the first.
pub fn reverse(call: &Arguments<'_>) -> Result<(), SqliteError> {
    let Some(bytes) = call.bytes(0) else { return Ok(()) };
    work::charge(bytes.len() / BYTES_PER_STEP)?;
    let mut memory = MemoryCharge::default();
    memory.add(bytes.len())?;
    let is_blob = matches!(call.value(0), ValueRef::Blob(_));
    let units = bytes.chunk_by(|_, next| !is_blob && next & 0xc0 == 0x80);
    let mut reversed = Vec::with_capacity(bytes.len());
    units.rev().for_each(|unit| reversed.extend_from_slice(unit));
    call.return_value(if is_blob { ValueRef::Blob(&reversed) } else { ValueRef::Text(&reversed) });
    Ok(())
}
