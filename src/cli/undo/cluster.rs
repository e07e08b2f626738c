//! The cluster of `-apply`: whether it is that of the archive, how the archive catches up with it,
//! and how it runs the script. Only the permission `load` is needed.

use crate::cli::access::{Access, Unsuccessful, load_error};
use anyhow::{Context, Result, anyhow, bail, ensure};
use crossbeam_channel::{RecvTimeoutError, bounded};
use ferrolite_base::sys::random;
use ferrolite_base::telemetry::logging::complain;
use ferrolite_base::text::size::friendly;
use ferrolite_services::backup::continuous::{Meter, Undo};
use serde_json::Value;
use std::borrow::Cow;
use std::fs::File;
use std::io::Read;
use std::time::{Duration, Instant};

const LOAD_TIME_MAX: Duration = Duration::from_secs(3600);
const REQUEST_TIME_MAX: Duration = Duration::from_secs(20);
/// How long the archive may take if it cannot be asked to hurry.
const LAG_MAX: Duration = Duration::from_secs(70);
const PAUSE: Duration = Duration::from_millis(500);
/// A request may fail because the leader changes.
const ATTEMPTS: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Relation {
    /// The node has not shown its lineage, which needs the permission `status`.
    Unknown,
    Same,
    /// It has the archive's data, and a log of its own.
    Copy,
    Unrelated,
}

pub(super) struct Cluster<'a> {
    url: Cow<'a, str>,
    access: Access,
    /// `-other-cluster`.
    may_be_unrelated: bool,
    relation: Relation,
}

impl<'a> Cluster<'a> {
    pub fn new(url: Cow<'a, str>, access: Access, may_be_unrelated: bool) -> Cluster<'a> {
        Cluster { url, access, may_be_unrelated, relation: Relation::Unknown }
    }

    pub fn identify(&mut self, undo: &Undo<'_>) -> Result<()> {
        let status =
            self.access.send("GET", (&self.url, "/status?key=lineage"), None, REQUEST_TIME_MAX);
        let lineage: Value = serde_json::from_str(&status.unwrap_or_default()).unwrap_or_default();
        let archived = Value::from(undo.cluster());
        self.relation = match lineage["ancestors"].as_array() {
            None => Relation::Unknown,
            Some(_) if lineage["cluster"] == archived => Relation::Same,
            Some(ancestors) if ancestors.contains(&archived) => Relation::Copy,
            Some(_) => Relation::Unrelated,
        };
        self.refuse_if_unrelated()
    }

    pub fn refuse_if_unrelated(&self) -> Result<()> {
        ensure!(
            self.relation != Relation::Unrelated || self.may_be_unrelated,
            "the node of -apply belongs to another cluster than this archive. If that has a copy of \
             the same database, add -other-cluster and -by-values"
        );
        Ok(())
    }

    /// Brings the archive up to date with all acknowledged writes.
    pub fn catch_up(&mut self, undo: &mut Undo<'_>) -> Result<()> {
        if self.relation == Relation::Unknown {
            let (index, sql) = self.probe()?;
            self.archive(undo, Some(index))
                .context("it is not known whether the node belongs to its cluster")?;
            let mut is_found = false;
            undo.read(index..=index, |it| {
                is_found = it.statements().any(|it| it.sql.contains(&sql))
            })?;
            self.relation = if is_found { Relation::Same } else { Relation::Unrelated };
        } else if self.relation == Relation::Same {
            self.archive(undo, None)?;
        }
        ensure!(self.relation == Relation::Same, "it is that of another cluster");
        Ok(())
    }

    /// Makes the archive reach this entry, or else the last write.
    pub fn archive(&self, undo: &mut Undo<'_>, entry: Option<u64>) -> Result<()> {
        if entry.is_some_and(|it| undo.reaches(it)) {
            return Ok(());
        }
        let (index, patience) = match self.back_up()? {
            Some(index) => (entry.unwrap_or(index), Duration::ZERO),
            None => {
                let index = entry.map_or_else(|| self.probe().map(|it| it.0), Ok)?;
                complain(
                    "Waiting for the archive. With the permission \"backup\", this would be faster ...",
                );
                (index, LAG_MAX)
            }
        };
        let began = Instant::now();
        while !undo.reaches(index) {
            ensure!(began.elapsed() < patience, "entry {index} has not arrived there");
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }

    /// `None`: the user may not ask for it.
    fn back_up(&self) -> Result<Option<u64>> {
        let began = Instant::now();
        let mut attempts = 1..ATTEMPTS;
        loop {
            match crate::cli::backup_now::ask(&self.url, &self.access, REQUEST_TIME_MAX) {
                Err(error) if matches!(error.downcast_ref(), Some(Unsuccessful(401 | 403, _))) => {
                    return Ok(None);
                }
                Err(_) if attempts.next().is_some() && began.elapsed() < REQUEST_TIME_MAX => {
                    std::thread::sleep(PAUSE)
                }
                result => return result.map(Some),
            }
        }
    }

    /// Logs a statement that changes nothing, and that no other cluster has. Gives its index too.
    fn probe(&self) -> Result<(u64, String)> {
        let sql = format!("SELECT 'undo {:016x}'", random::u64()?);
        Ok((self.load(&mut sql.as_bytes(), sql.len() as u64, REQUEST_TIME_MAX)?, sql))
    }

    fn load(&self, sql: &mut dyn Read, bytes: u64, timeout: Duration) -> Result<u64> {
        let route = format!("/db/load?raft_index&timeout={}s", timeout.as_secs());
        let response = self.access.send(
            "POST",
            (&self.url, &route),
            Some((sql, bytes)),
            timeout + Duration::from_secs(5),
        )?;
        if let Some(error) = load_error(&response) {
            bail!("{error}");
        }
        let response: Value = serde_json::from_str(&response).unwrap_or_default();
        response["raft_index"].as_u64().context("the server does not answer as a node does")
    }

    /// Gives the index of the script's entry.
    pub fn run(&self, script: &mut File) -> Result<u64> {
        let bytes = script.metadata()?.len();
        complain(format_args!("Running {} of SQL ...", friendly(bytes)));
        let (running, ended) = bounded::<()>(0);
        std::thread::scope(|scope| {
            scope.spawn(move || {
                let mut meter = Meter::new(0);
                let began = Instant::now();
                while ended.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
                    meter.show(format_args!("{} s", began.elapsed().as_secs()));
                }
            });
            let _running = running;
            self.load(script, bytes, LOAD_TIME_MAX)
                .map_err(|error| anyhow!("{error:#}\n{}", super::ATOMIC))
        })
    }
}
