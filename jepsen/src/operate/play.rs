//! Runs one sequence in a directory of its own, and records it as a script.

use super::{Failure, Step, World, because};
use crate::machine::{Machine, remove};
use crate::operator;
use crate::settings::Settings;
use serde_json::Value;
use std::cell::RefCell;
use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// The program, and the flags of all its nodes. In a [`Site`], these begin with the drawn ones.
#[derive(Clone)]
pub(crate) struct Setting {
    pub(crate) server: PathBuf,
    /// The program of every second node, for stops of a mixed cluster.
    pub(crate) old: Option<PathBuf>,
    pub(crate) flags: Vec<String>,
}

/// The result of a sequence.
#[derive(Default)]
pub(crate) struct Played {
    pub(crate) failure: Option<Failure>,
    /// How many steps were done, including the one that failed.
    pub(crate) done: usize,
    /// The command lines of these steps.
    pub(crate) script: String,
    /// How many writes were acknowledged.
    pub(crate) writes: usize,
    /// The longest time from the start of a step until the cluster was complete again.
    pub(crate) slowest: Duration,
}

/// Runs the steps in `dir`, which is removed if nothing failed.
pub(crate) fn play<S: Step>(
    steps: &[S],
    setting: &Setting,
    drawn: &Settings,
    dir: &Path,
) -> Played {
    // Files of another run with the same name would be taken for data.
    remove(dir);
    fs::create_dir_all(dir).expect("the directory of the run can be made");
    let flags =
        match drawn.flags(&setting.server, dir, S::OWN_FLAGS).map_err(because("no settings")) {
            Ok(flags) => [flags, setting.flags.clone()].concat(),
            Err(failure) => return Played { failure: Some(failure), ..Played::default() },
        };
    let setting = Setting { flags, ..setting.clone() };
    let site = Rc::new(Site { setting, dir: dir.into(), script: RefCell::default() });
    site.note(format!("# {drawn}"));
    let mut played = Played::default();
    let result = S::World::new(Rc::clone(&site), steps).and_then(|mut world| {
        for (at, step) in steps.iter().enumerate() {
            site.note(format!("# {step}"));
            let began = Instant::now();
            let result = world.take(step, steps.get(at + 1));
            site.note(format!("#   after {:.1?}: {}", began.elapsed(), world.state()));
            played.slowest = played.slowest.max(began.elapsed());
            (played.done, played.writes) = (at + 1, world.writes());
            result?;
        }
        world.finish()
    });
    if result.is_ok() {
        remove(dir);
    }
    Played { failure: result.err(), script: site.script.take(), ..played }
}

/// Where a sequence is played. What an operator does to files there goes into the script.
pub(crate) struct Site {
    pub(super) setting: Setting,
    pub(super) dir: PathBuf,
    script: RefCell<String>,
}

impl Site {
    pub(super) fn note(&self, line: impl Display) {
        *self.script.borrow_mut() += &format!("{line}\n");
    }

    pub(super) fn program(&self) -> Command {
        Command::new(&self.setting.server)
    }

    /// Takes the directory of a stopped node away.
    pub(super) fn empty(&self, machine: &Machine) {
        self.note(format!("rm -r {}", machine.name));
        machine.wipe();
    }

    /// Replaces `target` with a copy of the directory `source`.
    pub(super) fn copy(&self, source: &Path, target: &Path) {
        self.note(format!("rm -rf {1}; cp -a {0} {1}", source.display(), target.display()));
        remove(target);
        operator::run(Command::new("cp").args(["-a", "--sparse=always"]).args([source, target]))
            .expect("the directory of the run is writable");
    }

    /// Prepares a stopped node for a recovery to these members.
    pub(super) fn write_peers(&self, machine: &Machine, peers: &Value) {
        self.note(format!("echo '{peers}' >{}/raft/peers.json", machine.name));
        let dir = machine.dir.join("raft");
        fs::create_dir_all(&dir)
            .and_then(|()| fs::write(dir.join("peers.json"), peers.to_string()))
            .expect("the directory of the run is writable");
    }
}
