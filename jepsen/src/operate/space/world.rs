//! Carries out one sequence on real processes.

use super::disk::{self, Disk, MIB};
use super::fault::{ARMED, ENDED, FIRED, Fault};
use super::ledger::{Answer, Ledger, Write};
use super::step::{EDGE, MACHINES, NON_VOTER, Place, Step};
use crate::client::{ask, succeeded};
use crate::cluster::{retry, wait};
use crate::http::{Client, Reply};
use crate::machine::{Machine, join_flags};
use crate::operate::play::Site;
use crate::operate::{self, Failure, because};
use crate::operator;
use crate::shim::Clock;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{self, Read, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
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
const FLAGS: [&str; 3] = ["-disk-min-free=32MiB", "-raft-wal-segment-size=262144", "-busy-poll=0"];
/// A leader keeps its log for a member that has been silent for less.
const ABSENCE: Duration = Duration::from_secs(4);
/// How long calls go on failing after the first.
const FAULT_TIME: Duration = Duration::from_secs(1);

pub(crate) struct World {
    pub(super) site: Rc<Site>,
    /// Before the disks, so that they are killed first.
    pub(super) machines: Vec<Machine>,
    pub(super) disks: BTreeMap<Place, Disk>,
    /// The machines that take part. The voters come first.
    pub(super) nodes: Vec<usize>,
    pub(super) ledger: Ledger,
    /// The configuration of continuous backups.
    pub(super) backups: Option<PathBuf>,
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
    readers: Vec<TcpStream>,
    pub(super) crash: Option<usize>,
    requests: usize,
}

impl operate::World<Step> for World {
    fn new(site: Rc<Site>, steps: &[Step]) -> Result<World, Failure> {
        disk::isolate().map_err(because("no disk can be mounted"))?;
        let voters = if steps.contains(&Step::ThreeNodes) { 3 } else { 1 };
        let keys = json!({"continuous": true, "lag": "200ms"});
        let backups = || operator::configure_backups(site.dir.join("backups.json"), keys);
        let others = [(Step::Edge, EDGE), (Step::NonVoter, NON_VOTER)];
        let others = others.iter().filter(|it| steps.contains(&it.0)).map(|it| it.1);
        let faults = steps.iter().rev().filter_map(|step| match *step {
            Step::Fail(at, fault) => Some((at, fault)),
            _ => None,
        });
        let has_shims = steps.iter().any(|step| matches!(step, Step::Fail(..) | Step::Jobs(_)));
        let clock = has_shims.then(|| Clock::new(&site.dir).ok_or("it needs cc")).transpose();
        let mut world = World {
            clock: clock.map_err(because("a library cannot be compiled"))?,
            faults: faults.collect(),
            failing: Vec::new(),
            machines: (0..MACHINES).map(|at| Machine::new(&site.dir, at)).collect(),
            disks: BTreeMap::new(),
            nodes: (0..voters).chain(others).collect(),
            ledger: Ledger::default(),
            backups: steps.contains(&Step::Backups).then(backups),
            site,
            starts: Default::default(),
            is_stalled: Default::default(),
            has_run_jobs: false,
            readers: Vec::new(),
            crash: None,
            requests: 0,
        };
        for at in world.nodes.clone() {
            let dir = world.machines[at].dir.clone();
            let log = steps.contains(&Step::LogDisks).then(|| (true, dir.join("raft-wal")));
            for (is_log, path) in [(false, dir)].into_iter().chain(log) {
                let btrfs = steps.contains(&Step::Btrfs).then(|| Disk::mount_btrfs(path.clone()));
                let btrfs = btrfs
                    .and_then(|it| it.inspect_err(|why| println!("LEFT OUT: btrfs: {why}")).ok());
                let disk = btrfs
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

    fn take(&mut self, &step: &Step, _: Option<&Step>) -> Result<(), Failure> {
        match step {
            Step::ThreeNodes
            | Step::Edge
            | Step::NonVoter
            | Step::Btrfs
            | Step::LogDisks
            | Step::Backups
            | Step::Disk(..)
            | Step::Fail(..) => self.carry_out(step),
            _ => self.with_faults(step).and_then(|()| self.judge()),
        }
    }

    fn finish(&mut self) -> Result<(), Failure> {
        self.calm_down()?;
        self.judge_with_ample_disks()
    }

    fn writes(&self) -> usize {
        self.ledger.0.iter().filter(|(_, answer)| *answer == Answer::Acknowledged).count()
    }

    fn state(&self) -> String {
        let show = |(&(at, is_log), disk): (&Place, &Disk)| {
            let ((size, free), log) = (disk.bytes(), if is_log { "-log" } else { "" });
            let stalled = if self.is_stalled[at] && !is_log { ", stalled" } else { "" };
            format!(
                "{}{log} has {} of {} free{stalled}",
                self.machines[at].name,
                free / MIB,
                size / MIB
            )
        };
        Vec::from_iter(self.disks.iter().map(show)).join("; ")
    }
}

impl World {
    fn carry_out(&mut self, step: Step) -> Result<(), Failure> {
        match step {
            Step::ThreeNodes | Step::Edge | Step::LogDisks | Step::Backups => {}
            Step::NonVoter | Step::Btrfs => {}
            Step::Fail(at, _) => self.failing.push(self.machines[at].dir.clone()),
            Step::Disk(place, mib) => self.shrink(place, mib)?,
            Step::Foreign(place, mib) => {
                // On an ample disk, that would take gigabytes of memory.
                if let Some(disk) = self.disks.get(&place).filter(|it| it.bytes().1 < 1024 * MIB) {
                    disk.occupy(mib * MIB);
                    self.starts[place.0] += 1;
                }
            }
            Step::Reader(at) => {
                let reader = self.begin_download(at);
                self.readers.extend(reader.ok());
            }
            Step::Clean => {
                self.readers.clear();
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
                self.machines[at].kill();
                if self.voters().len() < 2 && at < EDGE {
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
                && self.machines[at].wait_exit(FAULT_TIME).is_some()
            {
                self.start(at);
            }
        }
        result
    }

    fn calm_down(&mut self) -> Result<(), Failure> {
        self.disks.values().for_each(Disk::vacate);
        self.start_all();
        self.judge()?;
        self.readers.clear();
        Ok(())
    }

    fn start(&mut self, at: usize) {
        let mut flags = [self.site.setting.flags.clone(), FLAGS.map(String::from).into()].concat();
        flags.push(format!("-node-id={}", self.machines[at].name));
        if at == EDGE {
            let url = |at: &usize| format!("http://{}", self.machines[*at].http_address());
            let sources = Vec::from_iter(self.nodes.iter().filter(|at| **at < EDGE).map(url));
            flags.push(format!("-follow={}", sources.join(",")));
        } else {
            flags.extend(join_flags(
                &self.machines,
                &Vec::from_iter(self.nodes.iter().copied().filter(|it| *it < at.min(EDGE))),
                false,
            ));
            flags.extend((at == NON_VOTER).then(|| "-raft-non-voter".into()));
            flags
                .extend(self.backups.iter().map(|file| format!("-auto-backup={}", file.display())));
        }
        let mut program = self.site.program();
        // Temporary files belong on the small disk.
        program.env_remove("TMPDIR").env_remove("SQLITE_TMPDIR");
        program.envs(self.clock.iter().flat_map(Clock::env));
        program
            .envs(self.faults.get(&at).into_iter().flat_map(|it| it.env(&self.machines[at].dir)));
        let line = self.machines[at].start(&mut program, &flags);
        self.site.note(line);
        self.starts[at] += 1;
        self.is_stalled[at] = false;
    }

    fn start_all(&mut self) {
        for at in self.nodes.clone() {
            if !self.machines[at].runs() {
                self.start(at);
            }
        }
    }

    /// Those that run.
    pub(super) fn voters(&self) -> Vec<usize> {
        (0..EDGE).filter(|at| self.machines[*at].runs()).collect()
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
            request.join().expect("a request does not panic")
        });
        self.site.note(match &reply {
            Ok(reply) if reply.status == 200 && !reply.text().contains("\"error\"") => {
                "#   done".into()
            }
            Ok(reply) => format!("#   {} {:.300}", reply.status, reply.text().trim()),
            Err(error) => format!("#   {error}"),
        });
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
    fn shrink(&self, place: Place, mib: u64) -> Result<(), Failure> {
        let Some(disk) = self.disks.get(&place) else { return Ok(()) };
        let is_current = self.machines[place.0].runs() && !self.is_stalled[place.0];
        let shrunk = if is_current && self.is_calm() { disk.shrink(mib * MIB) } else { Ok(()) };
        shrunk.map_err(because("a disk cannot be resized"))
    }

    fn begin_download(&self, at: usize) -> io::Result<TcpStream> {
        if !self.machines[at].runs() {
            return Err(io::ErrorKind::NotConnected.into());
        }
        let address = self.machines[at].http_address();
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(Duration::from_secs(2)))?;
        write!(stream, "GET /db/backup?noleader HTTP/1.1\r\nHost: {address}\r\n\r\n")?;
        stream.read_exact(&mut [0; 16]).map(|()| stream)
    }

    fn compact(&mut self) {
        // Only whole segments are dropped. These entries change nothing, and do not compress.
        let mut rng = crate::rng::Rng::new(1);
        let padding: String = (0..20_000).map(|_| format!("{:x}", rng.next_u64())).collect();
        let padded = json!([["DELETE FROM tokens WHERE id = length(?)", padding]]);
        let _ =
            (0..4).all(|_| ask(&mut self.client(PATIENCE), "/db/execute", &padded, None).is_ok());
        sleep(ABSENCE);
        self.write(Write::Token);
        for at in self.voters() {
            let _ = self.machines[at].client(PATIENCE).post("/snapshot?trailing_logs=1", "");
        }
    }
}
