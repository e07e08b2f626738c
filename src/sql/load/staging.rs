//! Makes the entries of a load: one for each part, and the last one, which names them all.

use ferrolite_base::command::{Action, LoadChunk, LoadCommit, LoadScript};

/// The parts of a load so far.
pub struct Staging {
    load: u128,
    chunks: u32,
    bytes: u64,
    hasher: blake3::Hasher,
}

impl Staging {
    /// `load` must differ from that of every other load.
    pub fn new(load: u128) -> Staging {
        Staging { load, chunks: 0, bytes: 0, hasher: blake3::Hasher::new() }
    }

    /// The entry of the next part.
    pub fn chunk(&mut self, bytes: Vec<u8>) -> Action {
        self.hasher.update(&bytes);
        self.bytes += bytes.len() as u64;
        self.chunks += 1;
        Action::LoadChunk(LoadChunk { load: self.load, number: self.chunks - 1, bytes })
    }

    /// The last entry, if the parts are a database file.
    pub fn file(self) -> Action {
        Action::LoadCommit(self.parts())
    }

    /// The last entry, if they are SQL.
    pub fn script(self, vm_steps_max: u64) -> Action {
        Action::LoadScript(LoadScript { parts: self.parts(), vm_steps_max })
    }

    fn parts(self) -> LoadCommit {
        let Staging { load, chunks, bytes, hasher } = self;
        LoadCommit { load, chunks, bytes, hash: *hasher.finalize().as_bytes() }
    }
}
