//! Makes a database file of a backup, and tests it as if it were loaded.
//!
//! That is how it is restored. A base backup is restored as a snapshot, and has its own test.

use crate::backup::encryption::{Damaged, KeyError, Keys};
use crate::backup::files::read_chunks;
use crate::backup::storage::{Error, ErrorKind, Storage};
use crate::db::LogicalHash;
use crate::db::load::{LoadSource, Upload, unpacked_stream};
use crate::sys::machine::unnamed::UnnamedFile;
use crate::sys::machine::writeback::free;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

const CHUNK_BYTES: usize = 256 * 1024;

/// Why a backup did not pass.
#[derive(Debug, PartialEq, Eq)]
pub struct Failure {
    pub text: String,
    /// The backup itself is bad. Otherwise it could not be tested now.
    pub is_final: bool,
}

/// A database file that disappears when it is closed.
pub struct Fetched {
    pub file: File,
    pub bytes: u64,
}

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
    let whole = keys.decrypt(storage.get(name, timeout)?).and_then(unpacked_stream);
    let whole = whole.map_err(remote)?;
    let mut output = UnnamedFile::new(dir).map_err(local)?;
    read_chunks(whole, CHUNK_BYTES, remote, |chunk| output.write_all(chunk).map_err(local))?;
    Ok(Fetched { file: output.file, bytes: output.bytes })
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

impl Failure {
    /// The backup could not be fetched.
    pub(crate) fn of(error: &Error) -> Failure {
        Failure { is_final: !error.may_pass() && !error.is_key(), text: error.to_string() }
    }
}

/// Checks every page of a backup as a load does, and compares its content with `expected`, if that
/// is known.
pub(crate) fn test(
    Fetched { file, bytes }: Fetched,
    expected: Option<&LogicalHash>,
) -> Result<(), Failure> {
    let bad = |text: String| Failure { text, is_final: true };
    let space = file.try_clone();
    let tested =
        Upload::check(LoadSource::File { file, bytes }).and_then(|upload| match expected {
            Some(expected) if upload.hash()? != *expected => {
                Err("its content is not that of the database".to_owned())
            }
            _ => Ok(()),
        });
    if let Ok(file) = space {
        free(&file, 0, bytes);
    }
    tested.map_err(bad)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::continuous::testing::{Scratch, storage};
    use crate::backup::storage::Metadata;
    use crate::db::sqlite::{Access, Connection};
    use crate::released::backup::periodic::trial::try_out as run;
    use flate2::Compression;
    use flate2::write::GzEncoder;

    const LIMIT: Duration = Duration::from_secs(60);

    fn database(dir: &Path, sql: &str) -> Vec<u8> {
        let path = dir.join("made");
        let connection = Connection::open(&path, Access::ReadWrite, None).expect("a file");
        connection.execute(sql).expect(sql);
        drop(connection);
        let bytes = std::fs::read(&path).expect("the file");
        std::fs::remove_file(&path).expect("it can go");
        bytes
    }

    fn compressed(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(bytes).expect("memory");
        encoder.finish().expect("memory")
    }

    #[test]
    fn only_a_whole_backup_with_the_right_content_passes() {
        let scratch = Scratch::new();
        let (dir, storage) = (scratch.dir(), storage(scratch.dir()));
        let sql = "CREATE TABLE t(x); INSERT INTO t VALUES('some text')";
        let good = database(dir, sql);
        let hash = |bytes: &[u8]| {
            let upload = Upload::check(LoadSource::Memory(bytes.to_vec())).expect("it is sound");
            upload.hash().expect("a hash")
        };
        let expected = hash(&good);
        let test = |bytes: &[u8]| {
            let (mut content, none) = (bytes, Metadata::new());
            storage.put("b", &mut content, None, &none, LIMIT).expect("it is stored");
            run(&*storage, "b", dir, Some(&expected), LIMIT)
        };
        assert_eq!(test(&good), Ok(()));
        assert_eq!(test(&compressed(&good)), Ok(()));
        let other = database(dir, &sql.replace("some", "same"));
        let packed = compressed(&good);
        let mut damaged = packed.clone();
        let middle = damaged.len() / 2;
        // One bit may only change a distance within a run of zeros, which unpacks the same.
        damaged[middle..middle + 8].iter_mut().for_each(|byte| *byte = !*byte);
        for (what, bytes) in [
            ("other content", &other[..]),
            ("a missing end", &good[..good.len() / 2]),
            ("a missing end of the stream", &packed[..packed.len() - 1]),
            ("a damaged stream", &damaged),
            ("nothing", b""),
        ] {
            let failure = test(bytes).expect_err(what);
            assert!(failure.is_final, "{what}: {failure:?}");
        }
        storage.delete("b", LIMIT).expect("it can go");
        let missing = run(&*storage, "b", dir, None, LIMIT);
        assert!(missing.expect_err("there is none").is_final);
    }
}
