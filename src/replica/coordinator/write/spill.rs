//! Keeps a long write on disk while it may have to be sent again. Its node meanwhile needs the
//! memory to apply that same write, and those before it.

use crate::coordinator::Error;
use ferrolite_base::command::{Action, Command, codec};
use ferrolite_base::sys::descriptors::{self, Descriptors};
use ferrolite_base::sys::long_writes::LONG_BYTES;
use ferrolite_base::sys::machine::unnamed::ScratchFile;
use std::io::{self, Write};
use std::path::Path;

pub struct Spilled {
    file: ScratchFile,
    _descriptor: Descriptors,
}

impl Spilled {
    /// Whether an encoded write is worth a file. A commit has a limit of its own.
    pub fn suits(payload: &[u8]) -> bool {
        payload.len() > LONG_BYTES && codec::has_sql(payload) && !codec::is_commit(payload)
    }

    pub fn new(dir: &Path, payload: &[u8]) -> io::Result<Spilled> {
        let _descriptor = descriptors::take(1)?;
        let mut file = ScratchFile::new(dir)?;
        file.write_all(payload)?;
        Ok(Spilled { file, _descriptor })
    }

    pub fn length(&self) -> usize {
        self.file.bytes() as usize
    }

    /// Fails if the disk has needed the space meanwhile.
    pub fn bytes(&self) -> io::Result<Vec<u8>> {
        let mut payload = vec![0; self.length()];
        self.file.read_exact_at(&mut payload, 0).map(|()| payload)
    }

    pub fn read(&self) -> Result<Action, Error> {
        let command = self.bytes().and_then(|it| Command::decode(&it).map_err(io::Error::other));
        command
            .map(|it| it.action)
            .map_err(|error| Error::Request(format!("the write cannot be sent again: {error}")))
    }
}
