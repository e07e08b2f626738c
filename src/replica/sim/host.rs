//! A machine: its clocks and its disk, and the start and the end of the node on it.

use super::files::Image;
use super::joining::PEERS_FILE;
use super::process::Process;
use super::world::World;
use super::{ms, secs, us};
use crate::node::NodeOptions;
use crate::node::repair::crash_note;
use ferrolite_base::sys::clock::simulated::{self, Time};
use ferrolite_sqlite::HAS_SYNCED;
use ferrolite_transport::net::Profile;
use raft::disk::SimDisk;
use raft::{Incarnation, Member, NodeId, Suffrage};
use std::ffi::OsStr;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// Far ahead of the real clock, so that no virtual deadline passes in real time.
static EPOCH: LazyLock<Instant> = LazyLock::new(|| Instant::now() + secs(10_000_000));
const WALL_EPOCH_US: i64 = 1_800_000_000_000_000;

pub struct Clock {
    /// Its speed; 1000 is right.
    permille: u32,
    /// It showed `shown` at the true time `at`.
    shown: Duration,
    at: Duration,
    /// How wrong the wall clock is besides.
    pub wall_error_us: i64,
    /// How long the machine has slept, which it does not show.
    suspended: Duration,
}

impl Clock {
    fn elapsed(&self, now: Duration) -> Duration {
        self.shown + (now - self.at) * self.permille / 1000
    }

    pub fn instant(&self, now: Duration) -> Instant {
        *EPOCH + self.elapsed(now)
    }

    /// The true time from `now` until it shows `instant`.
    pub fn time_until(&self, now: Duration, instant: Instant) -> Duration {
        instant.saturating_duration_since(self.instant(now)) * 1000 / self.permille + us(1)
    }

    pub fn skip(&mut self, time: Duration) {
        self.shown += time;
    }

    pub fn set_speed(&mut self, now: Duration, permille: u32) {
        (self.shown, self.at, self.permille) = (self.elapsed(now), now, permille);
    }
}

pub struct Host {
    pub id: NodeId,
    pub address: String,
    /// Those about its cluster, for the next start.
    pub flags: Vec<String>,
    /// With a fitness, the node tells that instead of its own judgement.
    pub profile: Profile,
    /// A fault that only this node has (`sys::mutant`).
    pub mutant: Option<&'static str>,
    /// Known once the node has opened its store.
    pub incarnation: Incarnation,
    /// A start may fail for other reasons than that no cluster was found.
    pub may_fail: bool,
    /// Why the last failed start has failed.
    pub failure: Option<String>,
    pub clock: Clock,
    pub process: Option<Process>,
    /// Counts the starts.
    pub run: u64,
    pub paused_until: Duration,
    /// Without power it does not even refuse connections.
    pub has_power: bool,
    /// The longest sync of the log, and the longest delay of the applier.
    pub sync_time: Duration,
    pub apply_time: Duration,
    /// A long statement runs for a quarter of this at least.
    pub statement_time: Duration,
    /// How long the hash for a divergence check takes.
    pub hash_time: Duration,
    /// Its disk has room for a snapshot only in place of the database.
    pub vacates: bool,
    pub log: SimDisk,
    /// Each run has a new one, so that nothing that is left of a process can touch it.
    pub dir: PathBuf,
    /// What the next start finds.
    pub files: Image,
    /// The files when SQLite last synced.
    synced: Image,
}

impl Host {
    pub const SYNC_TIME: Duration = us(2000);

    pub fn new(at: usize) -> Host {
        Host {
            id: NodeId(format!("n{at}").into()),
            address: format!("n{at}:4002"),
            flags: Vec::new(),
            profile: Profile::default(),
            mutant: None,
            incarnation: Incarnation(0),
            may_fail: false,
            failure: None,
            clock: Clock {
                permille: 1000,
                shown: secs(at as u64),
                at: secs(0),
                wall_error_us: 0,
                suspended: secs(0),
            },
            process: None,
            run: 0,
            paused_until: Duration::ZERO,
            has_power: true,
            sync_time: Host::SYNC_TIME,
            apply_time: Duration::ZERO,
            statement_time: ms(300),
            hash_time: ms(50),
            vacates: false,
            log: SimDisk::new(),
            dir: PathBuf::new(),
            files: Image::default(),
            synced: Image::default(),
        }
    }

    pub fn member(&self, suffrage: Suffrage) -> Member {
        let (id, address) = (self.id.clone(), self.address.as_str().into());
        Member { id, incarnation: self.incarnation, suffrage, address }
    }

    /// False while it searches for its cluster, or has a `peers.json` for its next start.
    pub fn is_settled(&self) -> bool {
        match &self.process {
            Some(process) => process.node.get().is_some(),
            None => !self.files.0.contains_key(OsStr::new(PEERS_FILE)),
        }
    }

    /// An image of the disk of a node that does not run.
    pub fn image(&self) -> (SimDisk, Image) {
        (self.log.fork(), self.files.clone())
    }

    /// Replaces the disk of a node that does not run.
    pub fn put_image(&mut self, (log, files): &(SimDisk, Image)) {
        (self.log, self.files, self.synced) = (log.fork(), files.clone(), files.clone());
    }

    /// Call it after code of the node has run.
    pub fn note_syncs(&mut self) {
        if HAS_SYNCED.take() {
            self.synced = Image::of(&self.dir);
        }
    }
}

impl World {
    /// The code that runs next sees the clocks of this host.
    pub fn show_clock(&self, at: usize) {
        let clock = &self.hosts[at].clock;
        let wall_us = WALL_EPOCH_US + self.now.as_micros() as i64 + clock.wall_error_us;
        simulated::set(Some(Time { now: clock.instant(self.now), wall_us, step: Duration::ZERO }));
        simulated::SUSPENDED.set(clock.suspended);
    }

    pub fn node_options(&self, at: usize) -> NodeOptions {
        let host = &self.hosts[at];
        NodeOptions {
            data_dir: host.dir.clone(),
            node_id: host.id.to_string(),
            raft_address: host.address.clone(),
            foreign_keys: false,
            readers_max: 0,
            read_timeout: secs(60),
            wal_segment_bytes: raft::wal::SEGMENT_BYTES_MIN,
            apply_timeout: Duration::ZERO,
            retires_when_removed: false,
            timing: self.setup.timing,
            snapshot: self.setup.snapshot,
            skip_entry: None,
            is_archived: false,
            disk_free_min: 0,
        }
    }

    /// Starts the node, unless it runs. One that has a log is open at once.
    pub fn start(&mut self, at: usize) {
        if self.hosts[at].process.is_some() {
            return;
        }
        self.note(format!("n{at} starts"));
        if !std::mem::replace(&mut self.hosts[at].has_power, true) {
            self.close_connections(at);
        }
        let host = &mut self.hosts[at];
        host.run += 1;
        host.dir = self.root.0.join(format!("n{at}-{}", host.run));
        host.files.write_to(&host.dir);
        self.show_clock(at);
        let seed = self.rng.below(u64::MAX);
        self.hosts[at].process = Some(Process::start(self, at, seed));
        self.open(at);
        self.settle(at);
    }

    /// Ends the node in order, as a signal does.
    pub fn stop(&mut self, at: usize) {
        self.note(format!("n{at} stops"));
        self.show_clock(at);
        if let Some(process) = &mut self.hosts[at].process {
            process.stop();
            self.settle(at);
        }
        self.end_process(at);
        self.close_connections(at);
    }

    /// Kills the process. What it has written survives in the kernel.
    pub fn kill(&mut self, at: usize) {
        self.note(format!("n{at} is killed"));
        self.end_process(at);
        self.close_connections(at);
    }

    /// Cuts the power. Of the log, any part of what was not synced is lost. The database loses all
    /// or nothing of it.
    pub fn cut_power(&mut self, at: usize) {
        self.note(format!("n{at} loses power"));
        self.end_process(at);
        let (host, rng) = (&mut self.hosts[at], &mut self.rng);
        host.has_power = false;
        let kept = rng.pick(&[0, 0, 50, 100]);
        host.log.crash(&mut |_| rng.percent(kept));
        if rng.percent(75) {
            host.files.set_back_to(&host.synced);
        }
        host.synced = host.files.clone();
        // The note is never synced. An empty one tells of another boot, as the real one would.
        host.files.0.entry(crash_note::FILE.into()).and_modify(Vec::clear);
    }

    /// Kills the process and empties its disk.
    pub fn lose_disk(&mut self, at: usize) {
        self.kill(at);
        self.note(format!("n{at} loses its disk"));
        let host = &mut self.hosts[at];
        (host.log, host.files, host.synced) = (SimDisk::new(), Image::default(), Image::default());
        // No member has this one.
        host.incarnation = Incarnation(u64::MAX);
    }

    /// Nothing of the node runs for this time, as under `SIGSTOP`.
    pub fn pause(&mut self, at: usize, time: Duration) {
        self.note(format!("n{at} is paused for {time:?}"));
        self.hosts[at].paused_until = self.now + time;
    }

    /// The same, and the monotonic clock stands still. What is sent meanwhile waits in the sockets.
    pub fn suspend(&mut self, at: usize, time: Duration) {
        self.pause(at, time);
        let clock = &mut self.hosts[at].clock;
        let permille = clock.permille;
        clock.set_speed(self.now, 0);
        self.after(time, move |world| {
            let clock = &mut world.hosts[at].clock;
            clock.set_speed(world.now, permille);
            clock.suspended += time;
        });
    }

    fn end_process(&mut self, at: usize) {
        let Some(pid) = self.pid(at) else { return };
        self.show_clock(at);
        let host = &mut self.hosts[at];
        // Before SQLite can tidy up as its connections close.
        host.files = Image::of(&host.dir);
        host.paused_until = Duration::ZERO;
        host.process = None;
        self.forget_events_of(pid);
        HAS_SYNCED.set(false);
        let _ = std::fs::remove_dir_all(&self.hosts[at].dir);
    }
}
