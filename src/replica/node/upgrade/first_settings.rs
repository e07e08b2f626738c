//! The settings that a cluster begins with where no flag chooses them. A new cluster asks about
//! foreign keys and takes the time zone of its leader. A restored one keeps what its source had.
//!
//! A restored database has data before it has settings, just as one of release 0.1.0. So a file
//! tells them apart until the settings are logged. It is empty if the source has recorded none.

use crate::node::NodeHandle;
use crate::node::repair::verify;
use ferrolite_base::command::{Action, FeatureLevel, Settings, Zone};
use ferrolite_base::sys::durable;
use ferrolite_base::sys::files::if_found;
use std::io;
use std::path::Path;
use std::time::Instant;

pub const FILE: &str = "restored-settings";

pub(super) fn of_new_cluster() -> Settings {
    let zone = Zone::of_machine().unwrap_or_else(|error| {
        log::warn!(target: "store", "{error}. The cluster uses UTC unless -time-zone sets another");
        Zone::default()
    });
    Settings { lacks_fk_choice: true, zone, ..Settings::new(FeatureLevel::NEWEST, false) }
}

/// Notes that the database in `dir` comes from a backup. `source`: the settings that this records.
pub fn note_restore(dir: &Path, source: Option<&Settings>) -> io::Result<()> {
    let level = FeatureLevel::NEWEST;
    // Its own voters decide whether the new cluster has users, so that a rehearsal needs none.
    let newest = |it: &Settings| Settings {
        level,
        keys_max: Settings::KEYS_UNLIMITED,
        requires_users: false,
        write_memory: None,
        ..it.clone()
    };
    durable::replace(dir, FILE, &source.map(newest).as_ref().map_or(Vec::new(), Settings::encode))
}

/// `None`: the database in `dir` was not restored.
pub(super) fn of_restore(dir: &Path) -> io::Result<Option<Settings>> {
    let decode = |bytes: Vec<u8>| match bytes.is_empty() {
        true => Ok(of_new_cluster()),
        false => Settings::decode(&bytes).map_err(io::Error::other),
    };
    if_found(std::fs::read(dir.join(FILE)))?.map(decode).transpose()
}

impl NodeHandle {
    /// Waits briefly until the level is one that takes writes, and returns the level.
    pub(crate) fn await_served_level(&self) -> FeatureLevel {
        let deadline = Instant::now() + super::RISING_WAIT_MAX;
        while self.state.upgrade.is_rising() && Instant::now() < deadline {
            std::thread::sleep(super::RISING_INTERVAL);
        }
        self.level()
    }

    /// Gives an empty cluster that is about to load a backup the settings of its `source`, apart
    /// from those that this node's flags choose. `dir` is the data directory.
    pub(crate) fn inherit_settings(&self, dir: &Path, source: Option<&Settings>) -> io::Result<()> {
        let deadline = Instant::now() + super::PROPOSE_TIMEOUT;
        let in_force = self.settings();
        if !in_force.level.logs_settings() {
            return note_restore(dir, source);
        }
        let Some((source, flags)) = source.zip(self.state.upgrade.flags.get()) else {
            return Ok(());
        };
        let mut wanted = in_force.clone();
        if flags.foreign_keys.is_none() {
            wanted.foreign_keys = source.foreign_keys;
            wanted.lacks_fk_choice = source.lacks_fk_choice;
        }
        if flags.zone.is_none() {
            wanted.zone = source.zone.clone();
        }
        let wanted = wanted.within_level();
        if wanted == in_force {
            return Ok(());
        }
        let proposed = verify::propose(self, Action::Configure(wanted), deadline);
        proposed.map(drop).map_err(io::Error::other)
    }
}
