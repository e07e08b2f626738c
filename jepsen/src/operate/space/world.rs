//! Carries out one sequence on real processes.

use super::ambush::{Ambush, GLANCE};
use super::destination::{Destination, Health};
use super::disk::{self, Disk, MIB};
use super::fault::{ARMED, ENDED, FIRED, Fault};
use super::inventory::Row;
use super::ledger::{Answer, Ledger, Write};
use super::pressure::OCCUPIED_BYTES_MAX;
use super::retention::Queued;
use super::step::{EDGE, MACHINES, NON_VOTER, Place, Step, VOTERS, votes};
use crate::client::{ask, succeeded};
use crate::cluster::{retry, wait};
use crate::consumer::Webhook;
use crate::http::{Client, Reply};
use crate::machine::{Machine, join_flags};
use crate::operate::play::Site;
use crate::operate::{self, Failure, because};
use crate::operator;
use crate::ports::free_port;
use crate::shim::Clock;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

/// For what must happen. Transfers and hashes give way to all other work of the machine.
pub(super) const LIMIT: Duration = Duration::from_secs(120);
/// With less free space, a follower may take no entries.
const FULL_BYTES: u64 = 9 << 20;
/// After that, the outcome of a write is unknown.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);
/// A transaction that is too small to be cancelled must fit into `-disk-min-free`.
const MIN_FREE_MIB: u64 = 32;
/// A leader keeps its log for a member that has been silent for less.
const ABSENCE: Duration = Duration::from_secs(4);
/// Until a node has looked at its disk, it takes writes, and those would free space.
const DISK_POLL: Duration = Duration::from_millis(1500);
/// How long calls go on failing after the first.
const FAULT_TIME: Duration = Duration::from_secs(1);
/// A node that a failed sync ends does so within this time.
const EXIT_LIMIT: Duration = Duration::from_secs(10);

/// The file systems other than tmpfs, and the commands that make them.
const IMAGES: [(Step, &[&str]); 2] =
    [(Step::Btrfs, &["mkfs.btrfs"]), (Step::Ext4, &["mkfs.ext4", "-m0", "-N1024", "-Jsize=16"])];

pub(crate) struct World {
    pub(super) site: Rc<Site>,
    /// Before the disks, so that they are killed first.
    pub(super) machines: Vec<Machine>,
    pub(super) disks: BTreeMap<Place, Disk>,
    /// The machines that take part. The voters come first.
    pub(super) nodes: Vec<usize>,
    pub(super) ledger: Ledger,
    pub(super) backups: Option<Destination>,
    pub(super) webhook: Option<Webhook>,
    has_outbox: bool,
    /// The edge replica is started with a source that does not exist.
    pub(super) is_edge_cut_off: bool,
    /// `-disk-min-free` in MiB.
    pub(super) min_free: u64,
    flags: Vec<String>,
    /// Whether a machine has the program of `--old`.
    pub(super) is_old: [bool; MACHINES],
    /// For each machine: how often it was started, or given a reason to start again by itself.
    pub(super) starts: [usize; MACHINES],
    /// Whether it was behind, with an alarm, at the last check.
    pub(super) is_stalled: [bool; MACHINES],
    /// Only in sequences that need its library.
    pub(super) clock: Option<Clock>,
    faults: BTreeMap<usize, Fault>,
    /// The directories of the nodes whose faults begin with the next step.
    pub(super) failing: Vec<PathBuf>,
    pub(super) has_run_jobs: bool,
    pub(super) readers: Vec<TcpStream>,
    /// The abandoned ones, each with its node.
    pub(super) transactions: Vec<(usize, String)>,
    pub(super) creep: Option<(Option<usize>, i64)>,
    /// The files that belong to no row of the inventory.
    pub(super) strays: BTreeSet<String>,
    pub(super) crash: Option<usize>,
    is_once_full: bool,
    /// What the disk of each node holds without foreign files, if a step has made it small.
    pub(super) sizes: BTreeMap<usize, u64>,
    pub(super) queued: Option<Queued>,
    pub(super) ambush: Option<Ambush>,
    requests: usize,
}

impl operate::World<Step> for World {
    fn new(site: Rc<Site>, steps: &[Step]) -> Result<World, Failure> {
        disk::isolate().map_err(because("no disk can be mounted"))?;
        let (mut voters, mut min_free, mut is_old) = (1, MIN_FREE_MIB, [false; MACHINES]);
        let mut flags = vec!["-busy-poll=0".to_owned()];
        for step in steps {
            match *step {
                Step::ThreeNodes => voters = 3,
                Step::Voters(count) => voters = count as usize,
                Step::MinFree(mib) => min_free = mib,
                Step::Old(at) => is_old[at] = site.setting.old.is_some(),
                Step::SmallMemory => flags.push("-memory-budget=128MiB".into()),
                Step::Changes => flags.push("-changes-size=32MiB".into()),
                _ => {}
            }
        }
        flags.push(format!("-disk-min-free={min_free}MiB"));
        if !steps.contains(&Step::LargeSegments) {
            flags.push("-raft-wal-segment-size=262144".into());
        }
        let backups = steps.contains(&Step::Backups).then(|| Destination::new(&site.dir, steps));
        let mut backups = backups.transpose().map_err(because("no disk can be mounted"))?;
        backups.iter_mut().for_each(|it| it.may_have_gaps |= is_old.contains(&true));
        let others = [(Step::Edge, EDGE), (Step::NonVoter, NON_VOTER)];
        let others = others.iter().filter(|it| steps.contains(&it.0)).map(|it| it.1);
        let faults = steps.iter().rev().filter_map(|step| match *step {
            Step::Fail(at, fault) => Some((at, fault)),
            _ => None,
        });
        let has_shims = steps
            .iter()
            .any(|step| matches!(step, Step::Fail(..) | Step::Jobs(_) | Step::Destination(_)));
        let clock = has_shims.then(|| Clock::new(&site.dir).ok_or("it needs cc")).transpose();
        let mut world = World {
            clock: clock.map_err(because("a library cannot be compiled"))?,
            faults: faults.collect(),
            failing: Vec::new(),
            machines: (0..MACHINES).map(|at| Machine::new(&site.dir, at)).collect(),
            disks: BTreeMap::new(),
            nodes: VOTERS[..voters].iter().copied().chain(others).collect(),
            ledger: Ledger::default(),
            backups,
            webhook: steps.contains(&Step::Backlog).then(Webhook::start),
            has_outbox: steps.iter().any(|step| matches!(step, Step::Outbox(_))),
            is_edge_cut_off: false,
            site,
            min_free,
            flags,
            is_old,
            transactions: Vec::new(),
            creep: None,
            strays: BTreeSet::new(),
            starts: Default::default(),
            is_stalled: Default::default(),
            has_run_jobs: false,
            readers: Vec::new(),
            crash: None,
            is_once_full: steps.contains(&Step::OnceFull),
            sizes: BTreeMap::new(),
            queued: None,
            ambush: None,
            requests: 0,
        };
        for at in world.nodes.clone() {
            let dir = world.machines[at].dir.clone();
            let log = steps.contains(&Step::LogDisks).then(|| (true, dir.join("raft-wal")));
            for (is_log, path) in [(false, dir)].into_iter().chain(log) {
                let image = world.site.dir.join(format!("{}.image", world.disks.len()));
                let mount = |(step, mkfs): &(Step, &[&str])| {
                    let disk = Disk::mount_image(path.clone(), image, mkfs);
                    disk.inspect_err(|why| println!("LEFT OUT: {step}: {why}")).ok()
                };
                let disk = (IMAGES.iter().find(|it| steps.contains(&it.0)).and_then(mount))
                    .map_or_else(|| Disk::mount(path), Ok)
                    .map_err(because("no disk can be mounted"))?;
                world.disks.insert((at, is_log), disk);
            }
            world.start(at);
            retry(LIMIT, || succeeded(world.machines[at].client(LIMIT).get("/readyz")))
                .map_err(because("a node is not ready"))?;
        }
        let first = &world.machines[0];
        let vote =
            || first.members().filter(|all| all.values().filter(|it| it.1).count() == voters);
        wait(LIMIT, vote).ok_or("at the start").map_err(because("a node does not vote"))?;
        let schema = json!(Ledger::schema());
        operator::request(first.http_port, "/db/execute?transaction", Some("schema"), &schema)
            .map_err(because("a write fails"))?;
        Ok(world)
    }

    fn take(&mut self, &step: &Step, next: Option<&Step>) -> Result<(), Failure> {
        self.keeping_copies(|world| world.take_and_judge(step, next))
    }

    fn finish(&mut self) -> Result<(), Failure> {
        self.keeping_copies(|world| {
            world.calm_down()?;
            if world.is_once_full {
                return world.judge_recovery();
            }
            world.judge_idle_files()?;
            world.judge_outbox()?;
            world.judge_with_ample_disks()
        })?;
        self.judge_strays()
    }

    fn writes(&self) -> usize {
        self.ledger.0.iter().filter(|(_, answer)| *answer == Answer::Acknowledged).count()
    }

    fn state(&self) -> String {
        let show = |(&(at, is_log), disk): (&Place, &Disk)| {
            let ((size, free), log) = (disk.bytes(), if is_log { "-log" } else { "" });
            let stalled = if self.is_stalled[at] && !is_log { ", stalled" } else { "" };
            let files = format!(" ({})", self.inventory(at).summary());
            let files = if is_log { "" } else { &files };
            format!(
                "{}{log} has {} of {} free{stalled}{files}",
                self.machines[at].name,
                free / MIB,
                size / MIB
            )
        };
        Vec::from_iter(self.disks.iter().map(show)).join("; ")
    }
}

impl World {
    fn take_and_judge(&mut self, step: Step, next: Option<&Step>) -> Result<(), Failure> {
        match step {
            _ if self.is_once_full => {
                self.with_faults(step)?;
                self.judge_processes()
            }
            Step::ThreeNodes | Step::Edge | Step::LogDisks | Step::Backups | Step::Ext4 => Ok(()),
            Step::NonVoter | Step::Btrfs | Step::Voters(_) | Step::MinFree(_) => Ok(()),
            Step::LargeSegments | Step::SmallMemory | Step::Changes | Step::Old(_) => Ok(()),
            Step::Disk(..) | Step::Fail(..) | Step::Creep(..) => self.carry_out(step),
            // The insert of the checks would leave something to compact.
            Step::Snapshot => self.carry_out(step),
            // These come while the nodes still deal with the step.
            _ if matches!(
                next,
                Some(Step::Restart(..) | Step::PowerCut(..) | Step::Interrupt(..))
            ) =>
            {
                self.with_faults(step)
            }
            Step::Foreign(..) | Step::Squeeze(..) | Step::Borrow(..) => {
                self.with_faults(step)?;
                sleep(DISK_POLL);
                self.judge()
            }
            _ => self.with_faults(step).and_then(|()| self.judge()),
        }
    }

    fn carry_out(&mut self, step: Step) -> Result<(), Failure> {
        match step {
            Step::ThreeNodes | Step::Edge | Step::LogDisks | Step::Backups | Step::Ext4 => {}
            Step::NonVoter | Step::Btrfs | Step::Voters(_) | Step::MinFree(_) => {}
            Step::LargeSegments | Step::SmallMemory | Step::Changes | Step::Old(_) => {}
            Step::OnceFull | Step::Keep(_) | Step::Bucket(_) => {}
            Step::Sample(mib) => _ = self.sample(Some(mib))?,
            Step::Flood => _ = self.sample(None)?,
            Step::FloodQueue => self.flood_queue()?,
            Step::Retain(percent, expiry) => self.retain(percent, expiry)?,
            Step::Rest(seconds) => self.rest(seconds)?,
            Step::Settle => _ = self.settle()?,
            Step::Ambush(node, moment, ms) => {
                self.ambush = Some(Ambush::new(node, moment, ms));
                self.spring()?;
            }
            Step::Vacuum if self.is_once_full => self.vacuum()?,
            Step::Upgrade => self.upgrade(),
            Step::Snapshot => {
                for at in self.nodes.iter().filter(|at| **at != EDGE && self.is_up(**at)) {
                    let _ = self.machines[*at].client(PATIENCE).post("/snapshot", "");
                }
            }
            Step::Clear => _ = self.write(Write::Clear),
            Step::Rewrite(mib) => self.rewrite(mib)?,
            Step::Trickle(mib) => self.trickle(mib)?,
            Step::Entry(mib) => _ = self.replace_row("length(?)", mib.max(1) * MIB),
            Step::Squeeze(node, spare) => {
                self.squeeze(node, spare, 1);
                self.nodes.iter().for_each(|at| self.starts[*at] += 1);
            }
            Step::Creep(node, spare) => self.creep = Some((node, spare)),
            Step::Borrow(at, loan, mib) if self.is_up(at) => self.borrow(at, loan, mib),
            Step::Reader(at) if self.is_up(at) => {
                let _ = self.stop_reading(at, "GET /db/backup?noleader", "");
            }
            Step::Borrow(..) | Step::Reader(_) => {}
            Step::Destination(health) => self.backups.iter_mut().for_each(|it| it.set(health)),
            Step::Restart(node, after_ms) => self.restart(node, after_ms),
            Step::PowerCut(node, after_ms) => self.cut_power(node, after_ms)?,
            Step::Interrupt(at, mishap) => self.interrupt(at, mishap)?,
            Step::Backlog => self.set_webhook_refusing(true),
            Step::Outbox(mib) => self.fill_outbox(mib),
            Step::Fail(at, _) => self.failing.push(self.machines[at].dir.clone()),
            Step::Disk(place, mib) => self.shrink(place, mib)?,
            Step::Foreign(place, mib) => {
                let is_small = |disk: &&Disk| disk.bytes().1 < OCCUPIED_BYTES_MAX;
                if let Some(disk) = self.disks.get(&place).filter(is_small) {
                    disk.occupy(mib * MIB);
                    self.starts[place.0] += 1;
                }
            }
            Step::Clean => {
                self.dismiss_clients();
                self.set_webhook_refusing(false);
                self.disks.values().for_each(Disk::vacate);
            }
            Step::Fill(mib) => {
                let _ = (0..mib / 4).all(|_| self.write(Write::Insert(4)) == Answer::Acknowledged);
            }
            Step::Insert(mib) => _ = self.write(Write::Insert(mib)),
            Step::Update => _ = self.write(Write::Update),
            Step::Delete => _ = self.write(Write::Delete),
            Step::Text(hundreds) => _ = self.write(Write::Text(hundreds)),
            Step::Vacuum => _ = self.send("/db/execute", br#"["VACUUM"]"#, PATIENCE),
            Step::Load => {
                if let Ok(backup) = succeeded(self.client(PATIENCE).get("/db/backup")) {
                    // It must have ended before the next write, which it would undo.
                    let _ = self.send("/db/load?timeout=5s", &backup.body, LIMIT);
                }
            }
            Step::Compact => self.compact(),
            Step::Kill(at) if self.machines[at].runs() => {
                let stays_down = self.can_spare(at);
                self.machines[at].kill();
                if !stays_down {
                    self.start(at);
                }
            }
            Step::Kill(_) => {}
            Step::Crash(at) => self.crash = Some(at),
            Step::Start => self.start_all(),
            Step::Sql(seed, kib) => self.run_program(seed, kib),
            Step::Upserts => self.upsert()?,
            Step::Audit => self.audit(),
            Step::Many(count) => self.send_many(count as usize),
            Step::Jobs(count) => self.run_jobs(count as usize)?,
            Step::Remedy => {
                self.calm_down()?;
                // The remedy removes the evidence. But a node that its last entry has filled cannot
                // take that of a divergence check.
                let is_full = |disk: &Disk| disk.bytes().1 < FULL_BYTES;
                if !self.is_stalled.contains(&true) && !self.disks.values().any(is_full) {
                    self.compare_replicas()?;
                }
                self.remedy()?;
            }
        }
        Ok(())
    }

    fn with_faults(&mut self, step: Step) -> Result<(), Failure> {
        let is_done = &AtomicBool::new(false);
        let result = std::thread::scope(|scope| {
            for dir in self.failing.clone() {
                let [armed, fired, ended] = [ARMED, FIRED, ENDED].map(|it| dir.with_extension(it));
                let mark = |file| std::fs::write(file, "").expect("the directory is writable");
                mark(armed);
                scope.spawn(move || {
                    wait(LIMIT, || {
                        (fired.exists() || is_done.load(Ordering::Relaxed)).then_some(())
                    });
                    sleep(FAULT_TIME);
                    mark(ended);
                });
            }
            let result = self.carry_out(step);
            is_done.store(true, Ordering::Relaxed);
            result
        });
        self.failing.clear();
        for (at, fault) in self.faults.clone() {
            let file = |extension| self.machines[at].dir.with_extension(extension);
            if !file(ENDED).exists() {
                continue;
            }
            self.faults.remove(&at);
            let fired = std::fs::read_to_string(file(FIRED));
            self.site.note(format!(
                "#   failed on {}: {:?}",
                self.machines[at].name,
                fired.as_ref().ok()
            ));
            // A failed sync is never tried again, so the node may end, and its supervisor starts it.
            if fired.is_ok()
                && fault.call == "sync"
                && self.machines[at].wait_exit(EXIT_LIMIT).is_some()
            {
                self.start(at);
            }
        }
        result
    }

    fn calm_down(&mut self) -> Result<(), Failure> {
        self.disks.values().for_each(Disk::vacate);
        self.backups.iter_mut().for_each(|it| it.set(Health::Well));
        self.set_webhook_refusing(false);
        self.upgrade();
        self.start_all();
        if !self.is_once_full {
            self.judge()?;
        }
        self.dismiss_clients();
        Ok(())
    }

    pub(super) fn start(&mut self, at: usize) {
        let mut flags = [self.site.setting.flags.clone(), self.flags.clone()].concat();
        flags.push(format!("-node-id={}", self.machines[at].name));
        if at == EDGE {
            let url = |at: &usize| format!("http://{}", self.machines[*at].http_address());
            let sources = Vec::from_iter(self.nodes.iter().filter(|at| votes(**at)).map(url));
            let absent = self.is_edge_cut_off.then(|| format!("http://127.0.0.1:{}", free_port()));
            flags.push(format!("-follow={}", absent.unwrap_or(sources.join(","))));
            flags.extend(self.has_outbox.then(|| "-outbox=256MiB".into()));
        } else {
            flags.extend(join_flags(
                &self.machines,
                &Vec::from_iter(self.nodes.iter().copied().filter(|it| votes(*it) && *it < at)),
                false,
            ));
            flags.extend((at == NON_VOTER).then(|| "-raft-non-voter".into()));
            let webhook = self.webhook.as_ref().filter(|_| votes(at));
            flags.extend(webhook.map(|it| it.flag(&self.site.dir)));
            let file = self.backups.as_ref().map(|it| it.configuration.display());
            flags.extend(file.map(|file| format!("-auto-backup={file}")));
        }
        let old = self.site.setting.old.as_ref().filter(|_| self.is_old[at]);
        let mut program = old.map_or_else(|| self.site.program(), Command::new);
        // Temporary files belong on the small disk.
        program.env_remove("TMPDIR").env_remove("SQLITE_TMPDIR");
        program.envs(self.clock.iter().flat_map(Clock::env));
        // The library makes only one kind of call fail.
        let fault = self.faults.get(&at).map(|it| it.env(&self.machines[at].dir));
        program.envs(fault.or(self.backups.as_ref().map(Destination::env)).unwrap_or_default());
        let line = self.machines[at].start(&mut program, &flags);
        self.site.note(line);
        self.starts[at] += 1;
        self.is_stalled[at] = false;
    }

    fn start_all(&mut self) {
        for at in self.nodes.clone() {
            if !self.machines[at].runs() {
                self.start(at);
            } else if self.machines[at].paused {
                self.machines[at].resume();
            }
        }
    }

    pub(super) fn is_up(&self, at: usize) -> bool {
        self.machines[at].runs() && !self.machines[at].paused
    }

    /// Those that are up.
    pub(super) fn voters(&self) -> Vec<usize> {
        VOTERS.into_iter().filter(|at| self.is_up(*at)).collect()
    }

    pub(super) fn quorum(&self) -> usize {
        self.nodes.iter().filter(|at| votes(**at)).count() / 2 + 1
    }

    /// Whether the others have a quorum.
    pub(super) fn can_spare(&self, at: usize) -> bool {
        self.voters().iter().filter(|it| **it != at).count() >= self.quorum()
    }

    /// The client asks the voters in turn.
    pub(super) fn client(&mut self, limit: Duration) -> Client {
        let voters = self.voters();
        self.requests += 1;
        self.machines[voters[self.requests % voters.len()]].client(limit)
    }

    pub(super) fn crash_if_due(&mut self) {
        if let Some(at) = self.crash.take().filter(|at| self.machines[*at].runs()) {
            sleep(Duration::from_millis(10 + 37 * self.requests as u64 % 150));
            self.machines[at].kill();
            self.start(at);
        }
    }

    pub(super) fn send(&mut self, path: &str, body: &[u8], limit: Duration) -> io::Result<Reply> {
        let mut client = self.client(limit);
        let kind =
            if body.starts_with(b"[") { "application/json" } else { "application/octet-stream" };
        let reply = std::thread::scope(|scope| {
            let request =
                scope.spawn(move || client.call("POST", path, &[("Content-Type", kind)], body));
            self.crash_if_due();
            while self.ambush.is_some() && !request.is_finished() {
                self.spring().expect("a disk can be mounted again");
                sleep(GLANCE);
            }
            request.join().expect("a request does not panic")
        });
        match &reply {
            Ok(reply) if reply.status == 200 && !reply.text().contains("\"error\"") => {}
            Ok(reply) => {
                self.site.note(format!("#   {} {:.300}", reply.status, reply.text().trim()))
            }
            Err(error) => self.site.note(format!("#   {error}")),
        }
        reply
    }

    pub(super) fn write(&mut self, write: Write) -> Answer {
        self.write_after(&[], write)
    }

    /// The same in one transaction with other statements.
    pub(super) fn write_after(&mut self, others: &[String], write: Write) -> Answer {
        let body = json!([others, &self.ledger.begin(write)].concat()).to_string();
        let answer = Answer::of(&self.send("/db/execute?transaction", body.as_bytes(), PATIENCE));
        self.ledger.answered(answer);
        answer
    }

    /// Only the disk of a node that has everything: it might have got so full by itself.
    fn shrink(&mut self, place: Place, mib: u64) -> Result<(), Failure> {
        let Some(disk) = self.disks.get(&place) else { return Ok(()) };
        let is_current = self.machines[place.0].runs() && !self.is_stalled[place.0];
        if !is_current || !self.is_calm() {
            return Ok(());
        }
        disk.shrink(mib * MIB).map_err(because("a disk cannot be resized"))?;
        if !place.1 {
            let files = self.inventory(place.0);
            let own: u64 =
                files.0.iter().filter(|it| it.row != Row::Foreign).map(|it| it.bytes).sum();
            self.sizes.insert(place.0, disk.bytes().1 + own);
        }
        Ok(())
    }

    fn compact(&mut self) {
        // Only whole segments are dropped. These entries change nothing, and do not compress.
        let mut rng = crate::rng::Rng::new(1);
        let padding: String = (0..20_000).map(|_| format!("{:x}", rng.next_u64())).collect();
        let padded = json!([["DELETE FROM tokens WHERE id = length(?)", padding]]);
        let count = if self.flags.iter().any(|it| it.contains("segment-size")) { 4 } else { 28 };
        let _ = (0..count)
            .all(|_| ask(&mut self.client(PATIENCE), "/db/execute", &padded, None).is_ok());
        sleep(ABSENCE);
        self.write(Write::Token);
        for at in self.voters() {
            let _ = self.machines[at].client(PATIENCE).post("/snapshot?trailing_logs=1", "");
        }
    }
}
