//! Reads the statements in the archived log, for `ferrolite log`. It replays nothing, so it cannot
//! tell what they have changed, or whether they have failed, except for writes from outboxes.

use super::catalog::{Backups, Moment, Segment};
use super::inventory::{Choice, Inventory, RestoreTarget};
use super::output::Output;
use super::restore::{RestoreOptions, find_with};
use super::segment::{OBJECT_BYTES_MAX, Stored, time_after};
use crate::backup::destination::RestoreError;
use crate::backup::error::BackupError::{self, Failed};
use ferrolite_base::command::strict;
use ferrolite_base::command::{Action, Command, CommitSteps, Payload, Statement};
use ferrolite_base::text::size::friendly;
use raft::{ClusterId, EntryKind, Index};
use std::ops::{ControlFlow, RangeInclusive};

/// A log entry that writes.
pub struct LoggedWrite {
    pub index: u64,
    pub time_us: i64,
    statements: Vec<Statement>,
    /// A commit has these instead, because they may be too many to decode at once.
    steps: CommitSteps,
    /// The leader has cancelled or refused one of its statements, or the nodes have skipped it.
    pub is_cancelled: bool,
    /// Why this entry from an outbox has changed nothing: `rejected`, `repeated` or `postponed`.
    pub outbox_label: Option<String>,
}

impl LoggedWrite {
    pub fn statements(&self) -> impl Iterator<Item = Statement> {
        let writes = self.steps.iter().filter(|step| !step.is_read);
        self.statements.iter().cloned().chain(writes.map(|step| step.statement))
    }
}

/// The last entry in the archive.
#[derive(Clone, Copy)]
pub struct ArchiveEnd {
    pub index: u64,
    pub time_us: i64,
}

/// The continuous backups of one history.
pub(super) struct Archived {
    pub inventory: Inventory,
    pub cluster: ClusterId,
    pub backups: Backups,
}

impl Archived {
    /// Finds those of the newest cluster, unless the options name another.
    pub fn find(options: &RestoreOptions, report: &dyn Fn(&str)) -> Result<Archived, BackupError> {
        let notes = Output::new(true);
        let inventory = find_with(options, &notes);
        notes.into_notes().iter().for_each(|note| report(note));
        let inventory = inventory?;
        let none = || {
            let location = &inventory.location;
            Failed(format!("{location} has no continuous backups, and only those hold the log"))
        };
        if inventory.catalog.clusters.is_empty() {
            return Err(none());
        }
        // Unlike the newest state, a time never chooses a periodic backup.
        let wanted = RestoreTarget { moment: Moment::Time(i64::MAX), ..options.wanted.clone() };
        let Choice::Continuous(cluster, history) = inventory.choose(&wanted)? else {
            return Err(none());
        };
        let backups =
            history.or(inventory.catalog.clusters.get(&cluster)).ok_or_else(none)?.clone();
        Ok(Archived { inventory, cluster, backups })
    }

    pub fn end(&self) -> ArchiveEnd {
        let bases = self.backups.bases.iter().map(|it| (it.name.applied, it.name.time_us));
        let segments = self.backups.segments.iter().map(|it| (it.name.last, it.name.to_us));
        let (last, time_us) = bases.chain(segments).max().unwrap_or_default();
        ArchiveEnd { index: last.index.0, time_us }
    }

    /// Segments overlap, and a recovery may have abandoned the end of one. So this goes back from
    /// the last entry, and gives each segment with the first index that a later one has.
    fn segments(&self) -> Vec<(&Segment, Index)> {
        let mut all = Vec::from_iter(&self.backups.segments);
        all.sort_by_key(|it| std::cmp::Reverse(it.name.last));
        let mut chosen = Vec::new();
        let mut end = Index(u64::MAX);
        for segment in all {
            if segment.name.first() < end {
                chosen.push((segment, std::mem::replace(&mut end, segment.name.first())));
            }
        }
        chosen.reverse();
        chosen
    }

    /// Visits the writes with these indexes that are not older than `since_us`, in log order.
    pub fn read(
        &self,
        indexes: &RangeInclusive<u64>,
        since_us: i64,
        report: &dyn Fn(&str),
        visit: &mut dyn FnMut(LoggedWrite) -> ControlFlow<()>,
    ) -> Result<(), RestoreError> {
        let destination = &self.inventory.destination;
        let mut next = None;
        for (Segment { name, .. }, end) in self.segments() {
            if name.from_us.max(name.to_us) < since_us
                || name.last.index.0 < *indexes.start()
                || name.first().0 > *indexes.end()
            {
                continue;
            }
            if let Some(next) = next.replace(name.last.index.next()).filter(|it| *it < name.first())
            {
                report(&format!(
                    "Warning: the archive has no entries from {next} to {}.",
                    name.before.index
                ));
            }
            let object = destination.read(&name.text(), OBJECT_BYTES_MAX)?;
            let segment = Stored::open(name, object)?.decrypt(&destination.keys)?;
            let mut time_us = name.from_us;
            for entry in segment.entries()? {
                let entry = entry?;
                let head = &segment.head;
                let index = entry.id.index;
                time_us = time_after(time_us, &entry);
                if entry.kind != EntryKind::Command
                    || index >= end
                    || time_us < since_us
                    || !indexes.contains(&index.0)
                {
                    continue;
                }
                let mut steps = CommitSteps::default();
                let statements = match Command::from_payload(Payload::Shared(entry.payload)) {
                    Ok(Command { action: Action::Commit(commit), .. }) => {
                        steps = commit.steps;
                        Vec::new()
                    }
                    Ok(command) => labelled_statements(command),
                    Err(error) => comment(&format!("this release cannot read the entry: {error}")),
                };
                let is_cancelled = head.skipped.contains(&entry.id)
                    || head.cancelled.iter().any(|it| it.statement.entry == index);
                let outbox_label = head.outbox_labels.get(&index.0).cloned();
                let logged = LoggedWrite {
                    index: index.0,
                    time_us,
                    statements,
                    steps,
                    is_cancelled,
                    outbox_label,
                };
                if logged.statements().next().is_some() && visit(logged).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

/// Visits the writes since a time, and tells where the archive ends. `report` takes warnings.
pub fn read_log(
    options: &RestoreOptions,
    since_us: i64,
    report: &dyn Fn(&str),
    visit: &mut dyn FnMut(LoggedWrite) -> ControlFlow<()>,
) -> Result<ArchiveEnd, BackupError> {
    let archived = Archived::find(options, report)?;
    archived.read(&(0..=u64::MAX), since_us, report, visit)?;
    Ok(archived.end())
}

fn comment(text: &str) -> Vec<Statement> {
    vec![Statement { sql: format!("-- {text}"), parameters: Vec::new() }]
}

/// A device may send a write several times. The log has each attempt, and a comment shows which
/// belong together.
fn labelled_statements(command: Command) -> Vec<Statement> {
    let Some(id) = command.outbox() else { return statements_of(command.action) };
    let label = format!("/* outbox {}, write {} */ ", hex::encode(&id.stream[..4]), id.number);
    let mut statements = statements_of(command.action);
    statements.iter_mut().for_each(|statement| statement.sql.insert_str(0, &label));
    statements
}

fn statements_of(action: Action) -> Vec<Statement> {
    match action {
        Action::Execute(request) | Action::Request(request) | Action::Script(request) => {
            let headers = usize::from(strict::has_header(&request.statements));
            request.statements.into_iter().skip(headers).collect()
        }
        Action::Batch(batch) => batch.steps.into_iter().map(|step| step.statement).collect(),
        Action::LoadScript(script) => {
            comment(&format!("a load of {} of SQL", friendly(script.parts.bytes)))
        }
        Action::LoadCommit(load) => {
            comment(&format!("a load of a database of {}", friendly(load.bytes)))
        }
        Action::Vacuum => comment("the scheduled VACUUM"),
        _ => Vec::new(),
    }
}
