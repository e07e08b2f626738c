//! Measures a node's files, and finds the row of the inventory to which each belongs.

use super::disk::{Disk, FOREIGN_FILES, MIB};
use crate::machine::entries;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The unnamed file that a node keeps on btrfs.
const BALLAST_BYTES: u64 = 2 * MIB;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Row {
    /// With its free pages, load parts, keys and change stream.
    Database,
    /// Checksums, markers, extensions, the outbox, set-aside copies and the ballast.
    OtherData,
    Foreign,
    /// All kinds. What is unapplied can be replaced by a snapshot.
    Log,
    Wal,
    Incoming,
    /// The loans other than log.
    Scratch,
    Unknown,
}

/// Names in the data directory. A final `*` stands for any text.
const NAMES: [(Row, &str); 6] = [
    (Row::Database, "db.sqlite"),
    (Row::Wal, "db.sqlite-wal db.sqlite-shm"),
    (Row::Incoming, "db.sqlite.incoming* db.sqlite.next* db.sqlite-sums.next"),
    (
        Row::Scratch,
        "db.sqlite-journal db.sqlite.loaded* db.sqlite.backup-* archive-trial-* restore.tmp \
         import.tmp .ferrolite-scratch-*",
    ),
    (
        Row::OtherData,
        "db.sqlite-sums db.sqlite.placeholder* outbox.sqlite* extensions* diverged* set-aside*",
    ),
    (
        Row::OtherData,
        "LOCK applying archive-rules backup-directory backup-origin claimed database-hash \
         disk-quota edge-position edge-replica encryption-required last-build last-scrub \
         last-verify node-identity node-identity.copy other-history other-voters outlived \
         put-back quarantine raft reaped snapshot-sender started-empty superseded",
    ),
];

fn row_of(path: &Path) -> Row {
    let parts = Vec::from_iter(path.iter().filter_map(|part| part.to_str()));
    match parts[..] {
        [.., name] if FOREIGN_FILES.contains(&name) => Row::Foreign,
        ["raft-wal", "LOCK"] => Row::OtherData,
        // A segment has this name while it is made.
        ["raft-wal", "new.tmp"] => Row::Log,
        ["raft-wal", name] if name.ends_with(".wal") || name.ends_with(".spare") => Row::Log,
        [name, ..] => {
            let matches = |pattern: &str| match pattern.strip_suffix('*') {
                Some(start) => name.starts_with(start),
                // A marker is written under another name first.
                None => name == pattern || name.strip_suffix(".tmp") == Some(pattern),
            };
            let found = NAMES.iter().find(|(_, names)| names.split(' ').any(matches));
            found.map_or(Row::Unknown, |it| it.0)
        }
        [] => Row::Unknown,
    }
}

pub(super) struct File {
    pub(super) row: Row,
    /// Relative to the data directory, if it lies there.
    pub(super) path: PathBuf,
    pub(super) is_named: bool,
    /// What it takes of the disk.
    pub(super) bytes: u64,
    length: u64,
    device: u64,
}

impl File {
    fn new(row: Row, path: &Path, meta: &fs::Metadata) -> File {
        let (is_named, bytes, length) = (meta.nlink() > 0, meta.blocks() * 512, meta.len());
        File { row, path: path.into(), is_named, bytes, length, device: meta.dev() }
    }

    /// What the node cannot give back.
    fn lasting_bytes(&self) -> u64 {
        match self.row {
            // Blocks beyond its end are preallocated.
            Row::Database => self.bytes.min(self.length),
            Row::OtherData | Row::Foreign => self.bytes,
            _ => 0,
        }
    }
}

pub(super) struct Inventory(pub(super) Vec<File>);

impl Inventory {
    pub(super) fn take(dir: &Path, pid: Option<u32>, mut has_ballast: bool) -> Inventory {
        let (mut files, mut paths) = (Vec::new(), Vec::from_iter(entries(dir)));
        while let Some(path) = paths.pop() {
            let name = path.strip_prefix(dir).unwrap_or(&path);
            match fs::metadata(&path) {
                Ok(meta) if meta.is_dir() => paths.extend(entries(&path)),
                Ok(meta) => files.push(File::new(row_of(name), name, &meta)),
                Err(_) => {}
            }
        }
        let mut seen = BTreeSet::new();
        for link in pid.iter().flat_map(|pid| entries(Path::new(&format!("/proc/{pid}/fd")))) {
            let (Ok(path), Ok(meta)) = (fs::read_link(&link), fs::metadata(&link)) else {
                continue;
            };
            // The number may have gone to another file between the two calls.
            let is_same = fs::read_link(&link).is_ok_and(|again| again == path);
            let is_unnamed = is_same && meta.is_file() && meta.nlink() == 0;
            if !is_unnamed || !seen.insert((meta.dev(), meta.ino())) {
                continue;
            }
            let name = path.strip_prefix(dir);
            let row = match name {
                Ok(name) if name.starts_with("raft-wal") => Row::Log,
                Ok(_) if meta.len() == BALLAST_BYTES && std::mem::take(&mut has_ballast) => {
                    Row::OtherData
                }
                Ok(_) => Row::Scratch,
                Err(_) => Row::Unknown,
            };
            files.push(File::new(row, name.unwrap_or(&path), &meta));
        }
        Inventory(files)
    }

    pub(super) fn database_bytes(&self) -> u64 {
        self.0.iter().filter(|it| it.row == Row::Database).map(File::lasting_bytes).sum()
    }

    /// What the files of a row take of the disks.
    pub(super) fn bytes_of(&self, row: Row) -> u64 {
        self.0.iter().filter(|it| it.row == row).map(|it| it.bytes).sum()
    }

    fn on(&self, disk: &Disk) -> impl Iterator<Item = &File> {
        let device = disk.device();
        self.0.iter().filter(move |file| file.device == device)
    }

    /// What data and foreign files leave of a disk that had so much free before.
    pub(super) fn room(&self, disk: &Disk, free_before: u64) -> u64 {
        let (size, free) = disk.bytes();
        if !disk.is_image() {
            return size.saturating_sub(self.on(disk).map(File::lasting_bytes).sum());
        }
        // Metadata takes an unknown part of its size.
        free.min(free_before) + self.on(disk).map(|it| it.bytes - it.lasting_bytes()).sum::<u64>()
    }

    /// The used bytes of a tmpfs that belong to none of the files.
    pub(super) fn unexplained_bytes(&self, disk: &Disk) -> u64 {
        let (size, free) = disk.bytes();
        let explained = self.on(disk).map(|file| file.bytes).sum();
        if disk.is_image() { 0 } else { (size - free).saturating_sub(explained) }
    }

    /// The MiB of each row that has any.
    pub(super) fn summary(&self) -> String {
        use Row::*;
        let show = |row| {
            let bytes = self.bytes_of(row);
            (bytes >= MIB).then(|| format!("{row:?} {}", bytes / MIB))
        };
        let rows = [Database, OtherData, Foreign, Log, Wal, Incoming, Scratch, Unknown];
        Vec::from_iter(rows.into_iter().filter_map(show)).join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_found_in_the_inventory_by_their_names() {
        let rows = [
            ("db.sqlite", Row::Database),
            ("raft-wal/0000000000000001.wal", Row::Log),
            ("raft-wal/of-another-program", Row::Foreign),
            ("archive-trial-12/db", Row::Scratch),
            ("last-verify.tmp", Row::OtherData),
            ("raft-wal/other", Row::Unknown),
            ("disk-reserve", Row::Unknown),
        ];
        rows.iter().for_each(|(name, row)| assert_eq!(row_of(Path::new(name)), *row, "{name}"));
    }
}
