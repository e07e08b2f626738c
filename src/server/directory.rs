//! Whether a node can start on its data directory. Only reads.
//!
//! Beside the database, `raft-wal/` and `node-identity`, the directory may hold these files:
//!
//! | file | what it records |
//! |---|---|
//! | `applying` | how far the log was applied; a clean stop removes it |
//! | `last-build`, `last-verify`, `last-scrub` | what has last run here, and when |
//! | `quarantine`, `database-hash`, `snapshot-sender` | the state of divergence checks |
//! | `other-voters` | whom to ask if the files cannot be opened |
//! | `superseded`, `other-history`, `outlived`, `claimed` | other histories that the node has met |
//! | `reaped` | members that were removed for their silence |
//! | `raft/peers.json`, `raft/peers.info` | a recovery that is ordered, or done |
//! | `set-aside`, `put-back` | a move of the log and the database that has begun |
//! | `backup-origin`, `backup-directory`, `archive-rules` | ancestors, mount point, builds |
//! | `extensions/`, `extensions-kept/` | the extensions of the flags, and of the cluster |
//! | `disk-quota` | says that the disk grants less space than it reports |
//! | `imported.sqlite`, `db.sqlite.next` | a database that the next start puts in place |

use ferrolite_base::config::Config;
use ferrolite_base::sys::access;
use ferrolite_base::sys::machine::disk::{TEXT_NO_MAPPINGS, lacks_shared_mappings};
use ferrolite_replica::cluster::identity::IDENTITY_FILE;
use ferrolite_replica::cluster::recovery::peers_json::RECOVERY_DIR;
use ferrolite_replica::node::repair::crash_note;
use ferrolite_replica::node::startup::foreign;
use ferrolite_replica::node::startup::open::{DATABASE_FILE, WAL_DIR};
use ferrolite_replica::node::upgrade;
use ferrolite_services::backup::continuous;
use ferrolite_services::backup::rqlite::first_start;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The file in [`WAL_DIR`] that a running node has locked.
pub(super) const LOCK_FILE: &str = "LOCK";

/// Why the start would fail, or harm what is there.
pub(super) fn refusal(config: &Config) -> Option<String> {
    let dir = &config.data_dir;
    foreign::refusal(dir)
        .or_else(|| denial(config))
        .or_else(|| {
            lacks_shared_mappings(dir).then(|| format!("{}: {TEXT_NO_MAPPINGS}", dir.display()))
        })
        .or_else(|| continuous::refusal(dir))
        .or_else(|| upgrade::refusal(dir))
        .or_else(|| upgrade::flag_refusal(dir, config.level_max))
        .or_else(|| first_start::refusal(config))
}

/// The first file that the node needs and may not use.
fn denial(config: &Config) -> Option<String> {
    let dir = &config.data_dir;
    let log = dir.join(WAL_DIR);
    let mut needed = vec![log.join(LOCK_FILE)];
    let names = [DATABASE_FILE, "db.sqlite-wal", "db.sqlite-shm", crash_note::FILE];
    needed.extend(names.map(|name| dir.join(name)));
    needed.extend(entries(&log).filter(|path| path.extension().is_some_and(|it| it == "wal")));
    let of_file = |path: &PathBuf| match path.is_dir() {
        true => Some(format!("{} is a directory, and must be a file", path.display())),
        false => access::denial(path, dir),
    };
    let only_read = [IDENTITY_FILE, RECOVERY_DIR].map(|name| dir.join(name));
    access::denial_to_create(dir)
        .or_else(|| access::denial(&log, dir))
        .or_else(|| needed.iter().find_map(of_file))
        .or_else(|| only_read.iter().find_map(|path| access::denial_to_read(path, dir)))
}

/// What may fail later, or under the user of the service.
pub(super) fn warning(config: &Config) -> Option<String> {
    let dir = &config.data_dir;
    if let Some(user) = access::intended_user(dir) {
        let mut all =
            [dir.clone()].into_iter().chain(own_entries(dir)).chain(entries(&dir.join(WAL_DIR)));
        let of_root = all.find(|path| path.metadata().is_ok_and(|file| file.uid() == 0));
        let dir = dir.display();
        let remedy = of_root.map_or_else(String::new, |path| {
            format!(". {} belongs to root: chown -R {user}: {dir}", path.display())
        });
        return Some(format!(
            "this process runs as root, but {dir} seems meant for user {user}, who cannot use files of root. Run it as that user{remedy}"
        ));
    }
    if denial(config).is_some() {
        return None;
    }
    let of = |path: PathBuf| match path.is_dir() {
        true => access::denial(&path, dir),
        false => access::denial_to_read(&path, dir),
    };
    own_entries(dir).find_map(of)
}

/// Without the directory that the top of a file system has.
fn own_entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    entries(dir).filter(|path| !path.ends_with("lost+found"))
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}
