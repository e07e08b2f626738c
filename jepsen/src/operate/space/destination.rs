//! The destination of continuous backups: how it fails, and what it must hold at the end.

use super::disk::{Disk, MIB};
use super::ledger::Ledger;
use super::step::Step;
use super::world::{LIMIT, World};
use crate::cluster::{Cluster, Plan, retry};
use crate::machine::entries;
use crate::names::named;
use crate::operate::{Failure, because, failure};
use crate::operator;
use crate::shim::Env;
use serde_json::Value;
use std::collections::BTreeMap;
use std::ffi::CString;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const BUCKET: &str = "bucket";
/// While the first file is missing, writes are slow. While the second exists, they hang.
const FAST: &str = "bucket-is-fast";
const HOLD: &str = "bucket-hangs";
/// The marks of a base backup that was restored, or, for lack of room, only read back.
const VERIFIED: [&str; 2] = ["passed", "hashed"];
const ALARM_LIMIT: Duration = Duration::from_secs(40);

named! {
    pub(crate) enum Health {
        Well = "well",
        Slow = "slow",
        Stalled = "stalled",
        Gone = "gone",
        Full = "full",
    }
}

pub(super) struct Destination {
    pub(super) configuration: PathBuf,
    pub(super) health: Health,
    /// It has not always kept up, or an older program had a part in it.
    pub(super) may_have_gaps: bool,
    /// Log indexes, each with the length of the ledger at that time.
    pub(super) moments: Vec<(u64, usize)>,
    pub(super) has_keep: bool,
    /// Only a destination with a size has one, and can be full.
    pub(super) disk: Option<Disk>,
}

/// The log index with which the name of a base backup begins.
fn index_of(base: &Path) -> Option<u64> {
    base.file_name()?.to_str()?.split('-').next()?.parse().ok()
}

impl Destination {
    pub(super) fn new(dir: &Path, steps: &[Step]) -> Result<Destination, String> {
        let (mut keys, mut disk) = (serde_json::json!({"continuous": true, "lag": "200ms"}), None);
        for step in steps {
            match *step {
                Step::Keep(seconds) => {
                    keys["keep"] = format!("{seconds}s").into();
                    keys["base_interval"] = keys["keep"].clone();
                }
                Step::Bucket(mib) if disk.is_none() => {
                    disk.insert(Disk::mount(dir.join("bucket-disk"))?).shrink(mib * MIB)?;
                    // A link can be exchanged for a file, and a mount point cannot.
                    let objects = dir.join("bucket-disk/objects");
                    fs::create_dir(&objects)
                        .and_then(|()| std::os::unix::fs::symlink(objects, dir.join(BUCKET)))
                        .map_err(|error| error.to_string())?;
                }
                _ => {}
            }
        }
        let has_keep = keys["keep"].is_string();
        let configuration = operator::configure_backups(dir.join("backups.json"), keys);
        fs::write(dir.join(FAST), "").expect("the directory is writable");
        let (health, may_have_gaps) = (Health::Well, disk.is_some());
        Ok(Destination { configuration, health, may_have_gaps, moments: vec![], has_keep, disk })
    }

    /// The log index of each complete base backup, and whether it is verified.
    pub(super) fn bases(&self) -> BTreeMap<u64, bool> {
        let files = entries(&self.file(BUCKET).join("bases")).flat_map(|it| entries(&it));
        let mut bases = BTreeMap::new();
        for file in files {
            let is_manifest = file.extension().is_some_and(|it| it == "json");
            if let Some(index) = index_of(&file).filter(|_| is_manifest) {
                let is_verified = VERIFIED.iter().any(|it| file.with_extension(it).exists());
                *bases.entry(index).or_default() |= is_verified;
            }
        }
        bases
    }

    /// The folder of the newest base backup and its number of parts, unless it is complete.
    pub(super) fn unfinished_base(&self) -> Option<(PathBuf, usize)> {
        let newest = entries(&self.file(BUCKET).join("pages")).flat_map(|it| entries(&it)).max()?;
        let parts = entries(&newest).count();
        (!self.bases().contains_key(&index_of(&newest)?)).then_some((newest, parts))
    }

    fn file(&self, name: &str) -> PathBuf {
        self.configuration.with_file_name(name)
    }

    /// The settings of `iofault.c`.
    pub(super) fn env(&self) -> Env {
        let texts = [("CALL", "write"), ("ERRNO", "0"), ("STICKY", "1"), ("DELAY", "1500")];
        let files = [("PATH", BUCKET), ("END", FAST), ("HOLD", HOLD)];
        let texts = texts.map(|(name, text)| (name, text.into()));
        let files = files.map(|(name, file)| (name, self.file(file).into_os_string()));
        texts.into_iter().chain(files).map(|(name, it)| (format!("IOFAULT_{name}"), it)).collect()
    }

    pub(super) fn set(&mut self, health: Health) {
        let mark = |name, exists: bool| match exists {
            true => fs::write(self.file(name), "").expect("the directory is writable"),
            false => drop(fs::remove_file(self.file(name))),
        };
        if (health == Health::Gone) != (self.health == Health::Gone) {
            // A file takes its place in one step, so that no node makes a new directory.
            mark("bucket-away", health == Health::Gone);
            let _ = fs::create_dir(self.file(BUCKET));
            exchange(&self.file(BUCKET), &self.file("bucket-away"));
        }
        mark(HOLD, health == Health::Stalled);
        mark(FAST, matches!(health, Health::Well | Health::Gone | Health::Full));
        if let Some(disk) = &self.disk {
            if health == Health::Full { disk.occupy(0) } else { disk.vacate() }
        }
        self.may_have_gaps |= health != Health::Well;
        self.health = health;
    }
}

fn exchange(one: &Path, other: &Path) {
    let [one, other] =
        [one, other].map(|it| CString::new(it.as_os_str().as_bytes()).expect("no NUL"));
    let (here, flags) = (libc::AT_FDCWD, libc::RENAME_EXCHANGE);
    // SAFETY: the strings outlive the call.
    let result = unsafe {
        libc::syscall(libc::SYS_renameat2, here, one.as_ptr(), here, other.as_ptr(), flags)
    };
    assert_eq!(result, 0, "both exist");
}

impl World {
    /// The ranges of log indexes that can be restored. Between them are gaps.
    fn restorable(&self, destination: &Destination) -> Result<Vec<(u64, u64)>, String> {
        let mut verify = self.site.program();
        let output = verify.args(["verify", "-json"]).arg(&destination.configuration).output();
        let output = output.map_err(|error| error.to_string())?;
        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let ranges = report["continuous"][0]["ranges"].as_array().into_iter().flatten();
        let range = |it: &Value| it["from_index"].as_u64().zip(it["to_index"].as_u64());
        let ranges = Vec::from_iter(ranges.filter_map(range));
        let mut problems = report["problems"].as_array().into_iter().flatten();
        let is_gap = |it: &Value| ranges.len() > 1 && it.to_string().contains("log is missing");
        if ranges.is_empty() || !problems.all(is_gap) {
            return Err(format!("{report} {}", String::from_utf8_lossy(&output.stderr)));
        }
        Ok(ranges)
    }

    fn check_moment(&self, from: &Destination, index: u64, writes: usize) -> Result<(), Failure> {
        let (server, dir) = (&self.site.setting.server, from.file(&format!("moment-{index}")));
        let mut restore = Command::new(server);
        restore.args(["restore", &format!("-to-index={index}")]).arg(&from.configuration);
        let restored = operator::run(restore.arg(dir.join("n1")))
            .and_then(|_| Cluster::form(Plan::new(server, &dir, 1, Vec::new()), &Vec::new()))
            .map_err(because("a restore fails"))?;
        let ledger = Ledger(self.ledger.0[..writes].to_vec());
        ledger.check(&format!("the restore to {index}"), restored.members[0].client(LIMIT), true)
    }

    /// The destination is well, and all nodes have applied this entry.
    pub(super) fn judge_backups(&self, index: u64) -> Result<(), Failure> {
        let Some(destination) = &self.backups else { return Ok(()) };
        let saved = || {
            self.machines.iter().filter(|it| it.runs()).filter_map(|it| it.backed_up(true)).max()
        };
        retry(LIMIT, || (saved() >= Some(index)).then_some(()).ok_or(()))
            .or_else(|()| failure("no backup is made", self.describe_all()))?;
        let server = &self.site.setting.server;
        // A base backup may expire while it is restored.
        let limit = if destination.has_keep { ALARM_LIMIT } else { Duration::ZERO };
        let restored = retry(limit, || operator::rehearse(server, &destination.configuration, &[]))
            .map_err(because("a restore fails"))?;
        self.ledger.check("the restored node", restored.members[0].client(LIMIT), true)?;
        drop(restored);
        if destination.has_keep {
            return Ok(());
        }
        let ranges = self.judge_gaps(destination)?;
        self.site.note(format!("# restorable: {ranges:?}"));
        // Each restore is costly. One from the middle is the most likely to be near a shortage.
        let is_kept = |it: &&(u64, usize)| ranges.iter().any(|to| (to.0..=to.1).contains(&it.0));
        let moments = Vec::from_iter(destination.moments.iter().filter(is_kept));
        let moment = moments.get(moments.len().saturating_sub(1) / 2);
        moment.map_or(Ok(()), |(index, writes)| self.check_moment(destination, *index, *writes))
    }

    fn judge_gaps(&self, destination: &Destination) -> Result<Vec<(u64, u64)>, Failure> {
        let restorable = || self.restorable(destination).map_err(because("a backup is damaged"));
        let has_alarm = |at: &usize| self.alarms(*at).iter().any(|alarm| alarm.contains("gap"));
        let mut ranges = restorable()?;
        // The leader may still close a gap with the log of another member.
        for _ in 0..4 {
            let is_told = || self.nodes.iter().any(has_alarm).then_some(()).ok_or(());
            if ranges.len() == 1 || retry(ALARM_LIMIT / 4, is_told).is_ok() {
                break;
            }
            ranges = restorable()?;
        }
        let text = || format!("restorable are {ranges:?}{}", self.describe_all());
        match ranges.len() {
            1 => Ok(ranges),
            _ if !destination.may_have_gaps => failure("a healthy destination has a gap", text()),
            _ if !self.nodes.iter().any(has_alarm) => failure("a gap has no alarm", text()),
            _ => Ok(ranges),
        }
    }
}
