//! What operators should not do. A node may refuse any of it, but must not pass for production
//! without production's rows, nor take them from the next restore.

use super::step::{Step, Word};
use super::world::{LIMIT, SPARE, World};
use crate::cluster::retry;
use crate::machine::join_flags;
use crate::operate::{Failure, because, failure};
use crate::operator;
use serde_json::json;
use std::time::Duration;

/// How long clients try nodes that may refuse them. A slow machine finds less, but nothing wrong.
const EXPOSURE: Duration = Duration::from_secs(4);
/// The members' pauses between their calls to a lost node have then reached their limit.
const ABSENCE: Duration = Duration::from_secs(3);
const WITHOUT_DATA: &str = "a node begins without its data";

impl World {
    /// The first node loses its directory, and starts without `-join` and `-auto-backup`.
    pub(super) fn wipe_first(&mut self, step: &Step) -> Result<(), Failure> {
        if self.nodes.len() == 1 {
            return Ok(());
        }
        self.machines[0].kill();
        self.site.empty(&self.machines[0]);
        if step.has(Word::Late) {
            std::thread::sleep(ABSENCE);
        }
        self.start(0, &[]);
        let key = retry(LIMIT, || self.insert(0)).map_err(because("a wiped node stays out"))?;
        self.rows.insert(key);
        self.check_rows(&self.machines[1], "a wiped node takes writes of its own")?;
        self.settle()?;
        self.machines[0].kill();
        self.resume()?;
        self.back_up(0)
    }

    /// A copy of production runs beside it with the usual flags, and loses its rows. Then the power
    /// fails.
    pub(super) fn rehearse(&mut self, step: &Step) -> Result<(), Failure> {
        self.set_rivals_aside()?;
        let mut flags = vec![self.backup_flag()];
        match step.has(Word::Auto) {
            true => flags.push(format!("-auto-restore={}", self.backups.display())),
            false => self.restore(SPARE, &[]).map_err(because("a restore fails"))?,
        }
        self.start(SPARE, &flags);
        self.check_rows(&self.machines[SPARE], "a restore lacks production's rows")?;
        let port = self.machines[SPARE].http_port;
        operator::request(port, "/db/execute", None, &json!(["DELETE FROM rows"]))
            .map_err(because("a write fails"))?;
        self.leave_backup(SPARE)?;
        self.check_restore()?;
        self.resume()
    }

    /// A rival makes a backup, and then all nodes are killed.
    fn leave_backup(&mut self, at: usize) -> Result<(), Failure> {
        self.back_up(at)?;
        self.rivals.push(self.machines[at].cluster_id());
        self.kill_all();
        Ok(())
    }

    /// The first attempts after all directories are lost.
    pub(super) fn misstep(&mut self, step: &Step) -> Result<(), Failure> {
        if let Some(pinned) = self.pinned.take() {
            self.start_restoring(pinned);
            self.expose(&self.nodes.clone(), "a pinned restore loses later writes")?;
        }
        if step.has(Word::Forgetful) {
            self.start_usual();
            self.expose(&self.nodes.clone(), WITHOUT_DATA)?;
        }
        if step.has(Word::Unjoined) {
            self.start(0, &["-bootstrap-expect=3".to_owned()]);
            self.expose(&[0], "a founder forms a cluster alone")?;
        }
        if step.has(Word::Uneven) {
            self.set_rivals_aside()?;
            let flags = join_flags(&self.machines, &[0, 1, 2], true);
            let restore = format!("-auto-restore={}", self.backups.display());
            self.start(2, &[flags.clone(), vec![restore]].concat());
            (0..2).for_each(|at| self.start(at, &flags));
            self.expose(&[0, 1, 2], "a cluster forms empty beside a founder that restores")?;
        }
        if step.has(Word::Unbacked) {
            // Without the flag it cannot know of the backups. It gets the flag later.
            self.start(0, &[]);
            retry(LIMIT, || self.insert(0)).map_err(because("a new node does not serve"))?;
            self.machines[0].kill();
            self.start(0, &[self.backup_flag()]);
            self.leave_backup(0)?;
            self.lose_all();
        }
        self.check_restore()
    }

    /// Sends writes to nodes that began without directories. One that takes any must have all rows.
    fn expose(&mut self, nodes: &[usize], kind: &'static str) -> Result<(), Failure> {
        let taker = retry(EXPOSURE, || {
            let have_ended = nodes.iter().all(|at| self.machines[*at].ended().is_some());
            let taker = nodes.iter().copied().find(|at| self.insert(*at).is_ok());
            if taker.is_some() || have_ended { Ok(taker) } else { Err(()) }
        });
        if let Ok(Some(at)) = taker {
            self.check_rows(&self.machines[at], kind)?;
        }
        for machine in nodes.iter().map(|at| &self.machines[*at]) {
            if machine.log().contains("panicked") {
                return failure("a node panics", machine.last_words());
            }
        }
        self.lose_all();
        Ok(())
    }
}
