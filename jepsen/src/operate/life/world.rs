//! Carries out one sequence on real processes. There is one client, so the content of the table is
//! known at every moment. New settings take effect, by a rolling restart, when a step needs the
//! cluster.

use super::ledger::Ledger;
use super::step::{Backup, Cdc, Step};
use crate::client::rows;
use crate::cluster::{Cluster, Plan, retry};
use crate::consumer::{Follower, Mirror, Table, Webhook, difference};
use crate::machine::{Machine, entries};
use crate::operate::play::Site;
use crate::operate::{self, Failure, because, failure};
use crate::operator;
use crate::shim::Clock;
use serde_json::json;
use std::fs;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, UNIX_EPOCH};

const LIMIT: Duration = Duration::from_secs(20);
const YEAR_S: i64 = 365 * 24 * 3600;
const SCHEMA: &str =
    "CREATE TABLE rows (id INTEGER PRIMARY KEY, seq INT, at DEFAULT (unixepoch()))";

#[derive(Clone, Copy, Default, PartialEq)]
struct Settings {
    backup: Option<Backup>,
    cdc: Option<Cdc>,
    changes: Option<bool>,
}

pub(crate) struct World {
    site: Rc<Site>,
    cluster: Cluster,
    clock: Clock,
    is_clock_right: bool,
    wanted: Settings,
    running: Settings,
    table: Table,
    /// The number of writes, and the log index of the last one.
    writes: i64,
    index: u64,
    ledger: Ledger,
    /// The kind of the last backup that was reported, while the bucket has it.
    saved: Option<Backup>,
    /// Since that report, the nodes have run with the other destination.
    has_switched: bool,
    webhook: Webhook,
    /// Whether the webhook has read the table and relies on getting all changes since.
    is_subscribed: bool,
    follower: Option<Follower>,
    /// Whether something has happened that justifies telling that consumer of a gap.
    webhook_may_miss: bool,
    follower_may_miss: bool,
}

impl operate::World<Step> for World {
    fn new(site: Rc<Site>, steps: &[Step]) -> Result<World, Failure> {
        let nodes = if steps.contains(&Step::ThreeNodes) { 3 } else { 1 };
        let clock = Clock::new(&site.dir).ok_or("cc cannot compile it");
        Ok(World {
            cluster: Cluster::new(Plan::new(&site.setting.server, &site.dir, nodes, Vec::new())),
            site,
            clock: clock.map_err(because("no shim for the clock"))?,
            is_clock_right: true,
            wanted: Settings::default(),
            running: Settings::default(),
            table: Table::new(),
            writes: 0,
            index: 0,
            ledger: Ledger::default(),
            saved: None,
            has_switched: false,
            webhook: Webhook::start(),
            is_subscribed: false,
            follower: None,
            webhook_may_miss: false,
            follower_may_miss: false,
        })
    }

    fn take(&mut self, &step: &Step, _: Option<&Step>) -> Result<(), Failure> {
        match step {
            Step::ThreeNodes => {}
            Step::Backup(backup) => self.wanted.backup = backup,
            Step::Cdc(cdc) => self.wanted.cdc = Some(cdc),
            Step::Changes(on) => self.wanted.changes = Some(on),
            Step::Clock(years) => {
                self.clock.shift(years * YEAR_S);
                self.is_clock_right = years == 0;
            }
            Step::Write => self.write()?,
            Step::Restart => self.restart()?,
            Step::Kill => {
                self.kill();
                self.restart()?;
            }
            Step::Rehearse => self.save().and_then(|()| self.rehearse())?,
            Step::Restore | Step::AutoRestore => self.restore(step == Step::AutoRestore)?,
            Step::Undo => self.undo()?,
            Step::LoseBucket => self.lose_bucket()?,
            Step::Follow => self.follow()?,
        }
        self.cluster.record_dead_nodes("after the step");
        self.cluster.deaths.pop().map_or(Ok(()), |death| failure("a node ended", death))
    }

    fn writes(&self) -> usize {
        self.writes as usize
    }

    fn state(&self) -> String {
        format!("{} rows at index {}", self.table.len(), self.index)
    }
}

impl World {
    fn path(&self, name: &str) -> PathBuf {
        self.site.dir.join(name)
    }

    /// The client asks the nodes in turn.
    fn port(&self) -> u16 {
        self.cluster.members[self.writes as usize % self.cluster.members.len()].http_port
    }

    /// Writes the configuration file for a kind of backup. The bucket holds two destinations: that
    /// of the periodic kinds, and that of the continuous ones.
    fn configuration(&self, backup: Backup) -> PathBuf {
        let mut keys = match backup {
            Backup::Single => json!({"verify": true}),
            Backup::Timestamped => json!({"timestamp": true}),
            Backup::Pruned => json!({"timestamp": true, "verify": true, "keep": 2}),
            Backup::Continuous => json!({"continuous": true}),
            Backup::ContinuousPruned => {
                json!({"continuous": true, "base_interval": "1s", "keep": "1h"})
            }
        };
        if backup.is_continuous() {
            keys["lag"] = json!("100ms");
        } else {
            (keys["interval"], keys["sub"]["name"]) = (json!("200ms"), json!("db.gz"));
        }
        operator::configure_backups(self.path(&format!("{backup:?}.json")), keys)
    }

    /// Makes the wanted settings those of every later start.
    fn configure(&mut self) {
        self.running = self.wanted;
        let Settings { backup, cdc, changes } = self.running;
        self.has_switched |= backup
            .zip(self.saved)
            .is_some_and(|(now, saved)| now.is_continuous() != saved.is_continuous());
        let mut flags = self.site.setting.flags.clone();
        flags.extend(
            backup.map(|backup| format!("-auto-backup={}", self.configuration(backup).display())),
        );
        flags.extend(changes.map(|on| format!("-changes-size={}", if on { "32MB" } else { "0" })));
        self.follower_may_miss |= changes == Some(false);
        match cdc {
            Some(Cdc::On) => {
                flags.push(self.webhook.flag(&self.site.dir));
                if !std::mem::replace(&mut self.is_subscribed, true) {
                    self.webhook.received().mirror = Mirror::of(&self.table);
                }
            }
            Some(Cdc::Off) => {
                flags.push("-cdc-config=off".into());
                (self.is_subscribed, self.webhook_may_miss) = (false, true);
            }
            Some(Cdc::Paused) | None => {}
        }
        self.cluster.plan.flags = flags;
    }

    /// Restarts the running nodes in turn, and starts the others.
    fn restart(&mut self) -> Result<(), Failure> {
        self.note_report();
        self.configure();
        for at in self.cluster.awake() {
            self.cluster.terminate(at, LIMIT).map_err(because("a node does not stop"))?;
            self.start()?;
        }
        self.start()?;
        if self.writes == 0 {
            self.execute(SCHEMA)?;
        }
        Ok(())
    }

    fn start(&mut self) -> Result<(), Failure> {
        for at in 0..self.cluster.members.len() {
            if !self.cluster.members[at].runs() {
                self.cluster.start(at, &self.clock.env());
            }
        }
        self.cluster.wait_ready(LIMIT).map_err(because("a node is not ready"))?;
        self.cluster.wait_voters(LIMIT).map_err(because("a node does not vote"))
    }

    fn kill(&mut self) {
        self.note_report();
        self.cluster.members.iter_mut().for_each(Machine::kill);
    }

    /// Brings the cluster up with the wanted settings.
    fn prepare(&mut self) -> Result<(), Failure> {
        if self.writes == 0 || self.running != self.wanted {
            self.restart()?;
        }
        if self.running.changes == Some(true) && self.follower.is_none() {
            let follower = retry(LIMIT, || {
                // "From now on" is the present of the node that is asked, so it must be up to date.
                let table = operator::table(self.port()).map_err(std::io::Error::other)?;
                Follower::begin(self.port(), &table, LIMIT)
            });
            self.follower = Some(follower.map_err(because("the stream does not begin"))?);
            self.follower_may_miss = false;
        }
        Ok(())
    }

    /// Sends a write whose effect is in `self.table` already. Returns its first value.
    fn execute(&mut self, sql: &str) -> Result<Option<i64>, Failure> {
        self.writes += 1;
        let key = self.writes.to_string();
        let answer =
            operator::request(self.port(), "/db/execute?raft_index", Some(&key), &json!([sql]))
                .map_err(because("a write fails"))?;
        self.index = answer["raft_index"]
            .as_u64()
            .ok_or(&answer)
            .map_err(because("a write has no index"))?;
        self.ledger.written(self.index, &self.table);
        Ok(rows(&answer).first().and_then(|row| row[0].as_i64()))
    }

    /// Inserts a row with an id that no history has used, and returns that.
    fn insert(&mut self) -> Result<i64, Failure> {
        self.prepare()?;
        let now = || UNIX_EPOCH.elapsed().map_or(0, |time| time.as_secs() as i64);
        let (id, began) = (self.writes, now());
        self.table.insert(id, 0);
        let at = self
            .execute(&format!("INSERT INTO rows(id, seq) VALUES({id}, 0) RETURNING at"))?
            .unwrap_or(0);
        if self.is_clock_right && !(began - 2..=now() + 2).contains(&at) {
            return failure(
                "a write has the wrong time",
                format!("it is off by {} s with right clocks", at - began),
            );
        }
        Ok(id)
    }

    fn write(&mut self) -> Result<(), Failure> {
        let (first, _, _) = (self.insert()?, self.insert()?, self.insert()?);
        self.table.insert(first, first);
        self.execute(&format!("UPDATE rows SET seq = id WHERE id = {first}"))?;
        self.table.pop_first();
        self.execute("DELETE FROM rows WHERE id = (SELECT min(id) FROM rows)").map(drop)
    }

    /// Takes the nodes at their word about what is backed up, and returns that index.
    fn note_report(&mut self) -> u64 {
        let Some(backup) = self.running.backup else { return 0 };
        let index = operator::backed_up(&self.cluster, backup.is_continuous());
        if self.ledger.reported(index) {
            (self.saved, self.has_switched) = (Some(backup), false);
        }
        index
    }

    /// Waits until the table is reported as backed up, if backups are on.
    fn save(&mut self) -> Result<(), Failure> {
        self.prepare()?;
        // A node reports a periodic backup only if it has had something new to upload.
        if !self.running.backup.is_some_and(Backup::is_continuous) {
            self.insert()?;
        }
        retry(LIMIT, || match self.note_report() {
            saved if saved >= self.index || self.running.backup.is_none() => Ok(()),
            saved => Err(format!("index {saved} of {}", self.index)),
        })
        .or_else(|text| {
            failure("no backup is made", format!("{text}; {}", operator::alarms(&self.cluster)))
        })
    }

    fn rehearse(&self) -> Result<(), Failure> {
        let Some(backup) = self.saved else { return Ok(()) };
        let table = operator::rehearse(&self.site.setting.server, &self.configuration(backup), &[])
            .and_then(|restored| operator::table(restored.members[0].http_port))
            .map_err(because("a restore fails"))?;
        self.ledger.check(&table).map_err(because("a restore lacks reported writes"))
    }

    fn restore(&mut self, at_start: bool) -> Result<(), Failure> {
        self.note_report();
        if self.saved.is_some() {
            self.rebuild(at_start, None)?;
            self.ledger.check(&self.table).map_err(because("a restore lacks reported writes"))?;
            self.ledger.restored(self.index, &self.table);
        }
        Ok(())
    }

    fn undo(&mut self) -> Result<(), Failure> {
        if self.wanted.backup != Some(Backup::Continuous) {
            return Ok(());
        }
        self.save()?;
        self.insert()?;
        let (index, before) = (self.index, std::mem::take(&mut self.table));
        self.execute("DELETE FROM rows")?;
        // The consumers and the bucket see the history that is then abandoned.
        self.write()?;
        self.follow()?;
        self.save()?;
        self.rebuild(false, Some(index))?;
        self.ledger.restored(self.index, &self.table);
        match self.table == before {
            true => Ok(()),
            false => failure("-to-index gives another state", difference(&self.table, &before)),
        }
    }

    /// Replaces the cluster with one that begins with a backup, and reads its table.
    fn rebuild(&mut self, at_start: bool, index: Option<u64>) -> Result<(), Failure> {
        self.kill();
        let moment = index.map(|index| self.cluster.members[0].moment_flags(index));
        self.cluster.members.iter().for_each(Machine::wipe);
        let saved = self.saved.expect("a backup was reported");
        if std::mem::take(&mut self.has_switched) {
            self.clear_other_destination(saved);
        }
        self.configure();
        let source = self.configuration(saved);
        self.cluster.has_founder = !at_start;
        if at_start {
            self.cluster.plan.flags.push(format!("-auto-restore={}", source.display()));
        } else {
            let mut command = self.site.program();
            command.arg("restore").args(moment.iter().flatten());
            command.arg(source).arg(&self.cluster.members[0].dir).envs(self.clock.env());
            operator::run(&mut command).map_err(because("a restore fails"))?;
            self.cluster.start(0, &self.clock.env());
            self.cluster.wait_ready(LIMIT).map_err(because("a node is not ready"))?;
        }
        self.start()?;
        self.table = operator::table(self.port()).map_err(because("a restore fails"))?;
        self.index = self.cluster.newest_applied().unwrap_or(u64::MAX);
        (self.webhook_may_miss, self.follower_may_miss) = (true, true);
        // A new cluster without the flag cannot know of the receiver.
        self.is_subscribed &= self.running.cdc == Some(Cdc::On);
        Ok(())
    }

    /// It may hold a backup that no node lived to report. A cluster that is restored without
    /// knowing it would rightly be asked later which of the two is wanted.
    fn clear_other_destination(&self, saved: Backup) {
        for path in entries(&self.path("bucket")) {
            let removed = match (path.is_dir(), saved.is_continuous()) {
                (true, false) => fs::remove_dir_all(path),
                (false, true) => fs::remove_file(path),
                _ => Ok(()),
            };
            removed.expect("the directory of the run is writable");
        }
    }

    /// Empties the bucket under an idle cluster, which must fill it again.
    fn lose_bucket(&mut self) -> Result<(), Failure> {
        self.save()?;
        let lost = self.path(&format!("bucket-lost-{}", self.writes));
        if fs::rename(self.path("bucket"), lost).is_ok() {
            fs::create_dir_all(self.path("bucket")).expect("the directory of the run is writable");
        }
        self.saved = self.running.backup;
        retry(LIMIT, || {
            self.rehearse().inspect_err(|_| std::thread::sleep(Duration::from_millis(500)))
        })
        .or_else(|Failure { text, .. }| {
            failure(
                "a lost bucket stays empty",
                format!("{text}; alarms: {:?}", operator::alarms(&self.cluster)),
            )
        })
    }

    /// Lets the consumers read up to a new row. One that was told of a gap reads the table again.
    fn follow(&mut self) -> Result<(), Failure> {
        let last = self.insert()?;
        let has_last = |table: &Table| table.contains_key(&last);
        if self.running.cdc == Some(Cdc::On) {
            let kind = "the webhook misses changes";
            retry(LIMIT, || match &self.webhook.received().mirror.table {
                table if has_last(table) => Ok(()),
                table => failure(kind, difference(table, &self.table)),
            })?;
            let mirror =
                std::mem::replace(&mut self.webhook.received().mirror, Mirror::of(&self.table));
            self.compare(&mirror, self.webhook_may_miss).map_err(because(kind))?;
            self.webhook_may_miss = false;
        }
        if let Some(mut follower) = self.follower.take_if(|_| self.running.changes == Some(true)) {
            let kind = "the stream misses changes";
            let read = retry(LIMIT, || follower.read_until(self.port(), LIMIT, has_last));
            self.compare(&follower.mirror, self.follower_may_miss)
                .map_err(|text| format!("{text}; {read:?}"))
                .map_err(because(kind))?;
            self.follower = Some(follower).filter(|follower| !follower.mirror.gap);
            self.follower_may_miss = false;
        }
        self.prepare()
    }

    fn compare(&self, mirror: &Mirror, may_miss: bool) -> Result<(), String> {
        match mirror.gap {
            true if !may_miss => Err("it was told of a gap without a cause".into()),
            false if mirror.table != self.table => Err(difference(&mirror.table, &self.table)),
            _ => Ok(()),
        }
    }
}
