//! A data directory of rqlite, known by its names. To be asked before anything is made in a
//! directory.

use super::open::WAL_DIR;
use std::path::Path;

/// What rqlite keeps its log and its snapshots in, from version 7 on. This program makes none of
/// them.
const NAMES: [&str; 4] = ["raft.db", "snapshots", "rsnapshots", "wsnapshots"];

/// Why a node must not be started on this directory, if it is one of rqlite's: its log cannot be
/// read here, and a new database beside it would look as if all data were gone.
pub fn refusal(data_dir: &Path) -> Option<String> {
    if data_dir.join(WAL_DIR).exists() {
        return None;
    }
    let found: Vec<&str> = NAMES.into_iter().filter(|name| data_dir.join(name).exists()).collect();
    (!found.is_empty()).then(|| {
        format!(
            "{dir} is the data directory of an rqlite node (it has {}), and nothing in it was \
             changed. To import its data into a new directory: ferrolite import {dir} \
             NEW_DIRECTORY. Then start this program on the new directory",
            found.join(", "),
            dir = data_dir.display()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_of_rqlite_is_neither_taken_for_an_empty_one_nor_for_ours() {
        let dir = std::env::temp_dir().join(format!("ferrolite-foreign-{}", std::process::id()));
        assert_eq!(refusal(&dir), None, "it is still to be made");
        for name in NAMES {
            std::fs::create_dir_all(dir.join(name)).unwrap();
            std::fs::write(dir.join("db.sqlite"), "").unwrap();
            let text = refusal(&dir).unwrap();
            assert!(
                text.contains(&format!("(it has {name})")) && text.contains("ferrolite import"),
                "{text}"
            );
            std::fs::remove_dir_all(&dir).unwrap();
        }
        std::fs::create_dir_all(dir.join(WAL_DIR)).unwrap();
        std::fs::create_dir_all(dir.join("snapshots")).unwrap();
        assert_eq!(refusal(&dir), None, "a node of ours has lived here");
        std::fs::remove_dir_all(&dir).unwrap();
    }
}
