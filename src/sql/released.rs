//! Released names of `ferrolite::db`, and released forms of its functions.

use crate::load::Upload;
use crate::{ReadError, Readers};
use std::path::Path;

pub use crate::monitor::status::FileSpace as FileRoom;
pub use crate::transfer::reader::{SnapshotHeader as CopyMeta, SnapshotReader as CopySource};
pub use crate::transfer::writer::SnapshotWriter as CopyTarget;

pub(crate) mod changes {
    pub use crate::changes::cursor::{Cursor as Place, ListedChange as PlacedChange};
}

pub(crate) mod load {
    pub use crate::load::upload::LoadSource as Source;
}

impl Readers {
    pub fn file_room(&self) -> Result<FileRoom, ReadError> {
        self.file_space()
    }
}

impl Upload {
    pub fn check_room(&self, dir: &Path) -> Result<(), String> {
        self.check_free_space(dir, 0).map_err(|error| error.to_string())
    }
}
