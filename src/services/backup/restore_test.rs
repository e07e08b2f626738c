//! Tests a backup of either kind that was fetched again, because only a restored backup is one.

use super::destination::{RestoreError, fatal};
use super::storage::Error;
use ferrolite_base::sys::machine::loans::{self, Loan};
use ferrolite_base::sys::machine::writeback::free;
use ferrolite_sql::load::{LoadSource, Upload};
use ferrolite_sql::{Fatal, HashSource, LogicalHash, check_integrity_of_loan};
use raft::Index;
use serde_json::{Value, json};
use std::fs::File;
use std::path::Path;
use std::time::SystemTime;

/// Why a backup did not pass.
#[derive(Debug, PartialEq, Eq)]
pub struct Failure {
    pub text: String,
    /// The backup itself is bad. Otherwise it could not be tested now.
    pub is_final: bool,
}

impl Failure {
    fn bad(text: impl ToString) -> Failure {
        Failure { text: text.to_string(), is_final: true }
    }

    /// The backup could not be fetched.
    pub(crate) fn of(error: &Error) -> Failure {
        Failure { is_final: !error.may_pass() && !error.is_key(), text: error.to_string() }
    }

    /// An error of a local file that was made of the backup. Only damage speaks against the backup:
    /// a bad one is passed over, or deleted.
    pub(crate) fn of_file(error: Fatal) -> Failure {
        match error.is_damage() {
            true => Failure::bad(error),
            false => Failure { text: fatal(error).to_string(), is_final: false },
        }
    }

    /// As an error of the object `name`.
    pub(crate) fn of_object(self, name: &str) -> RestoreError {
        match self.is_final {
            true => RestoreError::bad(name, self.text),
            false => RestoreError::Failed(self.text),
        }
    }
}

/// How far a backup was tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    Restored,
    /// The disk had no room for a restore, so it was read back and its hashes were compared.
    Hashes,
}

impl Depth {
    pub const ALL: [Depth; 2] = [Depth::Restored, Depth::Hashes];

    /// In the column `verified`.
    pub fn word(self) -> &'static str {
        match self {
            Depth::Restored => "yes",
            Depth::Hashes => "hashes",
        }
    }
}

/// A database file that disappears when it is closed.
pub struct Fetched {
    pub file: File,
    pub bytes: u64,
}

/// The database of a backup. It is checked in the way in which a restore would take it.
pub(crate) enum Restored<'a> {
    /// A periodic backup.
    Load(Fetched),
    /// A base backup. With `pauses`, its hash leaves the processor to other work.
    Snapshot { path: &'a Path, index: Index, pauses: bool, loan: &'a Loan },
}

impl Restored<'_> {
    /// Checks every page, and compares the content with `expected`, if that is known.
    pub fn test(self, expected: Option<&LogicalHash>) -> Result<(), Failure> {
        let (content, mismatch) = match self {
            Restored::Load(fetched) => (
                check_load(fetched, expected.is_some())?,
                "its content is not that of the database".to_owned(),
            ),
            Restored::Snapshot { path, index, pauses, loan } => (
                check_snapshot(path, pauses, loan)?,
                format!(
                    "it can be restored, but its content is not that of the database at entry \
                     {index}: it was changed before it was sent"
                ),
            ),
        };
        match expected.is_none() || content.as_ref() == expected {
            true => Ok(()),
            false => Err(Failure::bad(mismatch)),
        }
    }
}

fn check_load(
    Fetched { file, bytes }: Fetched,
    hashes: bool,
) -> Result<Option<LogicalHash>, Failure> {
    let space = file.try_clone();
    let upload = Upload::check(LoadSource::File { file, bytes });
    let content = upload.and_then(|upload| hashes.then(|| upload.hash()).transpose());
    if let Ok(file) = space {
        free(&file, 0, bytes);
    }
    // A lack of space here says nothing about the backup.
    content.map_err(|text| Failure { is_final: !loans::is_cause_of(&text), text })
}

fn check_snapshot(path: &Path, pauses: bool, loan: &Loan) -> Result<Option<LogicalHash>, Failure> {
    let content = check_integrity_of_loan(path, loan).and_then(|()| {
        let source = HashSource::pin(path)?;
        if pauses { source } else { source.without_pauses() }.hash(loan.recalled())
    });
    loan.check().map_err(|error| Failure { text: error.to_string(), is_final: false })?;
    content.map_err(Failure::of_file)
}

/// How the last restore test has ended.
#[derive(Clone)]
pub struct RestoreTest {
    pub time: SystemTime,
    pub index: Index,
    pub problem: Option<String>,
    is_hashes_only: bool,
}

impl RestoreTest {
    /// Writes the outcome to the log of `target`. `backup` names what was tested.
    pub fn ended(
        target: &str,
        backup: &str,
        index: Index,
        outcome: Result<Depth, String>,
    ) -> RestoreTest {
        match &outcome {
            Ok(Depth::Restored) => log::info!(target: target, "{backup} passed its restore test"),
            Ok(Depth::Hashes) => log::info!(
                target: target,
                "{backup} was read back and has the right hashes. The disk has no room to restore it"
            ),
            Err(why) => {
                log::error!(target: target, "{backup} did not pass its restore test: {why}")
            }
        }
        let is_hashes_only = outcome == Ok(Depth::Hashes);
        RestoreTest { time: SystemTime::now(), index, problem: outcome.err(), is_hashes_only }
    }

    /// `tested`: the word for this kind of backup.
    pub fn alarm(&self, tested: &str) -> Option<String> {
        Some(format!("the last {tested} did not pass its restore test: {}", self.problem.as_ref()?))
    }

    /// The two kinds write times and indexes differently.
    pub fn status(&self, time: String, index: impl Into<Value>) -> Value {
        let mut status = json!({"time": time, "index": index.into(), "ok": self.problem.is_none()});
        if self.is_hashes_only {
            status["hashes_only"] = json!(true);
        }
        status
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::continuous::testing::{Scratch, storage};
    use crate::backup::storage::{Metadata, Storage};
    use ferrolite_sqlite::{Access, Connection};
    use flate2::Compression;
    use flate2::write::GzEncoder;
    use std::io::Write;
    use std::time::Duration;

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

    fn run(storage: &dyn Storage, dir: &Path, hash: Option<&LogicalHash>) -> Result<(), Failure> {
        let fetched = crate::backup::periodic::fetch(storage, &Default::default(), "b", dir, LIMIT);
        Restored::Load(fetched.map_err(|error| Failure::of(&error))?).test(hash)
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
            run(&*storage, dir, Some(&expected))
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
        let missing = run(&*storage, dir, None);
        assert!(missing.expect_err("there is none").is_final);
    }
}
