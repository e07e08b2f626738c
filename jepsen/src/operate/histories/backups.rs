//! The steps with backups: restores beside old members, and what a restore gives after another
//! history has used the destination.

use super::mistakes::Trial;
use super::model::{CLONE, Rows};
use super::step::{Step, Word};
use super::view::View;
use super::world::{LIMIT, World};
use crate::client::succeeded;
use crate::cluster::retry;
use crate::http::Client;
use crate::machine::{Machine, remove};
use crate::names::name;
use crate::operate::{Failure, because, failure};
use crate::operator;
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};

impl World {
    pub(super) fn backup_configuration(&self) -> PathBuf {
        let keys = json!({"continuous": true, "lag": "100ms"});
        operator::configure_backups(self.site.dir.join("backup.json"), keys)
    }

    /// A voter of production, if that has a quorum.
    fn voter(&self) -> Option<usize> {
        let production = self.model.production;
        self.model.has_quorum(production).then(|| self.model.running_voters(production)[0])
    }

    /// The same, if production makes backups.
    fn archiving_voter(&self) -> Option<usize> {
        self.voter().filter(|_| self.has_backups && !self.model.current().is_trial)
    }

    pub(super) fn download(&mut self) -> Result<(), Failure> {
        let Some(at) = self.voter() else { return Ok(()) };
        self.save_backup(&self.machines[at], "backup.sqlite")?;
        self.download = Some((self.model.production, self.model.nodes[at].rows.clone()));
        Ok(())
    }

    pub(super) fn save_backup(&self, machine: &Machine, name: &str) -> Result<PathBuf, Failure> {
        let download = || succeeded(Client::new(machine.http_port).get("/db/backup"));
        let bytes = retry(LIMIT, download).map_err(because("no backup is made"))?.body;
        let path = self.site.dir.join(name);
        fs::write(&path, bytes).expect("the directory is writable");
        Ok(path)
    }

    /// Waits until one of the nodes reports an index as backed up. Returns false if they have an
    /// alarm about a rival at the destination instead.
    pub(super) fn wait_stored(&self, nodes: &[usize], index: u64) -> Result<bool, Failure> {
        let machines = || nodes.iter().map(|at| &self.machines[*at]);
        let is_stored = || machines().any(|machine| machine.backed_up(true) >= Some(index));
        retry(LIMIT, || {
            if is_stored() {
                return Ok(true);
            }
            let alarms: String = machines().filter_map(View::of).map(|view| view.alarms).collect();
            let has_stopped = nodes == [CLONE] && !alarms.is_empty();
            match has_stopped || self.has_rival && alarms.contains("backup") {
                true => Ok(is_stored()),
                false => failure("no backup is made", format!("index {index}; {alarms}")),
            }
        })
    }

    pub(super) fn check_backup_alarm(&self) -> Result<(), Failure> {
        let nodes = self.model.running(self.model.production);
        match nodes.iter().any(|at| self.views[at].alarms.contains("backup")) {
            true => Ok(()),
            false => failure("a destination with a rival raises no alarm", "production has none"),
        }
    }

    pub(super) fn restored(&self) -> PathBuf {
        self.site.dir.join("restored")
    }

    pub(super) fn run_restore(&self, source: &Path, flags: &[String]) -> Result<(), String> {
        let target = self.restored();
        remove(&target);
        let shown: String = flags.iter().flat_map(|flag| [flag, " "]).collect();
        self.site.note(format!("ferrolite restore {shown}{} restored", source.display()));
        operator::run(self.site.program().arg("restore").args(flags).args([source, &target]))
            .map(drop)
    }

    /// The rows in the restored directory. A copy of it is served, so that it stays unused.
    fn restored_rows(&self) -> Result<Rows, Failure> {
        let mut machine = Machine::new(&self.site.dir, CLONE + 1);
        self.site.copy(&self.restored(), &machine.dir);
        machine.start(&mut self.site.program(), &self.site.setting.flags);
        retry(LIMIT, || match View::of(&machine) {
            Some(View { serves: true, rows: Some(rows), .. }) => Ok(rows),
            _ => failure("a restored node does not serve", machine.last_words()),
        })
    }

    /// Writes a row, waits for its backup, and restores the newest state. Returns its rows, if
    /// they are all of production's.
    pub(super) fn rehearse(&mut self) -> Result<Option<Rows>, Failure> {
        let Some(at) = self.archiving_voter() else { return Ok(None) };
        let index = self.insert(at)?.expect("production must serve");
        let voters = self.model.running_voters(self.model.production);
        let wanted = self.model.current().rows.clone();
        self.wait_stored(&voters, index)?;
        // With an alarm, production may still be storing its rows. What it reports must be there.
        let mut gave = String::new();
        let restored = retry(LIMIT, || {
            let is_stored = self.wait_stored(&voters, index)?;
            if let Err(text) = self.run_restore(&self.backup_configuration(), &[]) {
                let is_empty = !self.restored().join("db.sqlite").exists();
                let lists = text.contains("-cluster") || text.contains("-history");
                return Ok(match self.has_rival && is_empty && lists {
                    true => Ok(None),
                    false => failure("a restore fails", text),
                });
            }
            let rows = self.restored_rows()?;
            gave = format!("it gives {rows:?}, and production holds {wanted:?}");
            match (rows.is_superset(&wanted), is_stored) {
                (true, _) => Ok(Ok(Some(rows))),
                (false, true) => Ok(failure("a restore lacks production's rows", &gave)),
                (false, false) => failure("a restore lacks production's rows", &gave),
            }
        })??;
        if restored.is_none() {
            self.site.note("# it lists the choices");
            self.settle_until(World::check_backup_alarm)?;
        }
        self.settle().map(|()| restored)
    }

    /// Writes rows, waits for their backup, and restores the state before the last one.
    fn restore_earlier(&mut self, at: usize) -> Result<Rows, Failure> {
        let voters = self.model.running_voters(self.model.production);
        let write = |world: &mut Self| {
            let index = world.insert(at)?.expect("production must serve");
            world.wait_stored(&voters, index).map(|_| index)
        };
        // The first base backup must be older than that state.
        write(self)?;
        let (index, rows) = (write(self)?, self.model.current().rows.clone());
        write(self)?;
        let moment = self.machines[at].moment_flags(index);
        self.run_restore(&self.backup_configuration(), &moment)
            .map_err(because("a restore fails"))?;
        self.settle().map(|()| rows)
    }

    /// What a node replaces that does not prove where its data comes from. A read replica has nobody
    /// else to follow if it was the only voter, but an ID that is merely an address proves nothing.
    fn replaced_by_id(&self, at: usize) -> Vec<usize> {
        let is_only_voter = self.model.current().voters.iter().eq([&at]);
        let is_known = is_only_voter && self.model.nodes[at].id_flag.is_some();
        Vec::from_iter(is_known.then_some(self.model.production))
    }

    pub(super) fn restore(&mut self, step: &Step) -> Result<(), Failure> {
        let (at, old) = (step.nodes[0], self.model.production);
        if !self.model.is_in_production(at) {
            return Ok(());
        }
        let (rows, ancestors) = if step.has(Word::File) {
            let Some((_, rows)) = self.download.clone().filter(|(of, _)| *of == old) else {
                return Ok(());
            };
            let file = self.site.dir.join("backup.sqlite");
            self.run_restore(&file, &[]).map_err(because("a restore fails"))?;
            // A plain SQLite file need not say where it comes from.
            self.has_rival = true;
            (rows, self.replaced_by_id(at))
        } else if let Some(voter) =
            self.archiving_voter().filter(|_| step.has(Word::Earlier) && !self.has_rival)
        {
            (self.restore_earlier(voter)?, self.model.lineage(old))
        } else {
            let Some(rows) = self.rehearse()? else { return Ok(()) };
            // The old members are ahead of the backup.
            self.write()?;
            self.settle()?;
            (rows, self.model.lineage(old))
        };
        self.kill_all();
        let node = self.model.nodes[at].clone();
        let is_trial = step.has(Word::Trial) && self.model.current().voters.iter().eq([&at]);
        if is_trial {
            self.site.copy(&self.machines[at].dir, &self.site.dir.join("original"));
        }
        self.empty(at);
        self.site.note(format!("mv restored {}", name(at)));
        fs::rename(self.restored(), &self.machines[at].dir).expect("the directory is writable");
        self.model.nodes[at].is_replica = false;
        if step.has(Word::Bare) {
            self.set_join(at, &[], false);
        }
        self.succeed(&[at], rows, ancestors);
        if step.has(Word::File) {
            self.model.begin_family();
        }
        if is_trial {
            self.begin_trial(Trial { at, node, has_original: true });
        }
        self.start(at, &[]);
        Ok(())
    }

    /// A voter loses its directory, and starts with `-auto-restore` and without `-join`.
    pub(super) fn auto_restore(&mut self, step: &Step) -> Result<(), Failure> {
        let (at, voters) = (step.nodes[0], self.model.current().voters.clone());
        // One of two voters would take the quorum with it.
        if !self.model.is_whole() || !voters.contains(&at) || voters.len() == 2 {
            return Ok(());
        }
        let Some(rows) = self.rehearse()? else { return Ok(()) };
        if step.has(Word::Unseen) {
            self.kill_all();
        }
        self.kill(at);
        self.empty(at);
        self.copies.remove(&at);
        self.set_join(at, &[], false);
        if voters.len() == 1 {
            self.succeed(&[at], rows, self.replaced_by_id(at));
        } else {
            self.model.begin(&[at], rows, Vec::new());
        }
        self.start(at, &[format!("-auto-restore={}", self.backup_configuration().display())]);
        Ok(())
    }
}
