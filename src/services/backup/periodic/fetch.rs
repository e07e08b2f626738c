//! Makes a database file of a periodic backup, for a restore or a restore test.

use crate::backup::encryption::{Damaged, KeyError, Keys};
use crate::backup::files::read_chunks;
use crate::backup::restore_test::Fetched;
use crate::backup::storage::{Error, ErrorKind, Storage, TRANSFER_TIME_MAX};
use ferrolite_base::sys::machine::threads::give_way;
use ferrolite_base::sys::machine::unnamed::ScratchFile;
use ferrolite_sql::load::unpacked_stream;
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

const CHUNK_BYTES: usize = 256 * 1024;

/// Fetches the object `name` into a file without a name in the directory `dir`, decrypted and
/// decompressed as far as it needs that.
///
/// # Errors
/// It cannot be fetched, it is damaged, the keys do not open it, or the disk is full.
pub(crate) fn fetch(
    storage: &dyn Storage,
    keys: &Keys,
    name: &str,
    dir: &Path,
    timeout: Duration,
) -> Result<Fetched, Error> {
    let local = |error: io::Error| Error::new(ErrorKind::Temporary, error);
    let whole = open(storage, keys, name, timeout)?;
    let mut output = ScratchFile::paced(dir).map_err(local)?;
    read_chunks(whole, CHUNK_BYTES, remote, |chunk| output.write_sparse(chunk).map_err(local))?;
    Ok(Fetched { bytes: output.bytes(), file: output.into_file().map_err(local)? })
}

/// Gives the same bytes to `take`.
pub(crate) fn fetch_with(
    storage: &dyn Storage,
    keys: &Keys,
    name: &str,
    timeout: Duration,
    take: impl FnMut(&[u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    read_chunks(open(storage, keys, name, timeout)?, CHUNK_BYTES, remote, take)
}

/// Reads the object `name` without storing it. It must have the hash `sum`. If that is not known,
/// the checksums of gzip and age tell of damage.
pub(crate) fn read_back(
    storage: &dyn Storage,
    keys: &Keys,
    name: &str,
    sum: Option<blake3::Hash>,
) -> Result<(), Error> {
    let mut hasher = blake3::Hasher::new();
    let input: Box<dyn Read> = match sum {
        Some(_) => storage.get(name, TRANSFER_TIME_MAX)?,
        None => open(storage, keys, name, TRANSFER_TIME_MAX)?,
    };
    read_chunks(input, CHUNK_BYTES, remote, |chunk| {
        give_way();
        hasher.update(chunk);
        Ok(())
    })?;
    match sum.is_none_or(|sum| sum == hasher.finalize()) {
        true => Ok(()),
        false => Err(Error::new(ErrorKind::Refused, "it has other bytes than were uploaded")),
    }
}

fn open(
    storage: &dyn Storage,
    keys: &Keys,
    name: &str,
    timeout: Duration,
) -> Result<Box<dyn Read>, Error> {
    keys.decrypt(storage.get(name, timeout)?).and_then(unpacked_stream).map_err(remote)
}

/// The stream has broken, or its content cannot be read.
fn remote(error: io::Error) -> Error {
    if let Some(error) = KeyError::of(&error) {
        return Error::key(error);
    }
    if error.get_ref().is_some_and(|cause| cause.is::<Damaged>()) {
        return Error::new(ErrorKind::Refused, error);
    }
    let is_damage = matches!(
        error.kind(),
        io::ErrorKind::InvalidInput | io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
    );
    match error.downcast::<Error>() {
        Ok(error) => error,
        Err(error) if is_damage => {
            Error::new(ErrorKind::Refused, format_args!("the compressed data are damaged: {error}"))
        }
        Err(error) => Error::new(ErrorKind::Temporary, error),
    }
}
