//! Runs the SQL of a large load, which earlier log entries have stored in parts (`load_parts`).
//! `entry` calls it outside of any transaction.
//!
//! One section (consecutive parts that hold whole statements) at a time is in memory. It runs like
//! the one string of a script, with a budget of its own, and a transaction may span any number of
//! them. For `partial_results`, each part is a string.

use super::RequestRun;
use crate::apply::applier::Applier;
use crate::apply::loads::load_parts::{self, TEXT_DAMAGED};
use crate::apply::observers::partial_results::{Lost, PartialString};
use crate::apply::result::{Applied, End};
use crate::apply::statement::BudgetUsage;
use crate::fatal::Fatal;
use ferrolite_base::command::{
    Command, LoadScript, Outcome, Repeat, Request, ScriptPart, Statement, StatementResult,
};
use ferrolite_sqlite::Connection;
use raft::LogId;
use std::time::Instant;

/// The script may occupy this many times its size, in addition to the limit of any write.
const GROWTH_MAX: u64 = 32;

struct Section {
    sql: String,
    lines_before: u64,
    /// The first part of the next section.
    next: u32,
}

/// Runs the load. Leaves a new transaction open, in which the parts are removed.
pub(in crate::apply) fn run(
    db: &mut Applier,
    id: LogId,
    command: &Command,
    load: &LoadScript,
) -> Result<Applied, Fatal> {
    let applied = run_sections(db, id, command, load)?;
    db.begin()?;
    db.unobserved(|db| db.observers.load_parts.forget_load(load.parts.load))?;
    Ok(applied)
}

fn run_sections(
    db: &mut Applier,
    id: LogId,
    command: &Command,
    load: &LoadScript,
) -> Result<Applied, Fatal> {
    let started = Instant::now();
    let empty = Request { vm_steps_max: load.vm_steps_max, ..Request::default() };
    // `whole` carries the state from one section to the next.
    let mut whole = RequestRun::new(db, id, command, &empty, true);
    let mut part = 0;
    if let Some(resumed) = whole.resume()? {
        // Only the last section has a result, so none can be lost.
        whole.db.observers.partial_results.resume(Lost::Nothing);
        part = resumed.strings as u32;
        whole.within = resumed.within;
    }
    loop {
        let Some(Section { sql, lines_before, next }) = read_section(&whole.db.connection, part)?
        else {
            whole.db.roll_back()?;
            return whole.end(Outcome::error(TEXT_DAMAGED, Repeat::First));
        };
        let statements = vec![Statement { sql, parameters: Vec::new() }];
        let request = Request { statements, ..empty.clone() };
        let mut run = RequestRun {
            db: &mut *whole.db,
            request: &request,
            string: Default::default(),
            ..whole
        };
        run.script.lines_before = lines_before;
        run.script.has_earlier = part > 0;
        run.script.has_later = next < load.parts.chunks;
        let extra = load.parts.bytes.saturating_mul(GROWTH_MAX);
        run.scope.used.bytes = run.scope.used.bytes.with_extra(extra);
        let result = run.run_section()?;
        if result.is_error() || !run.script.has_later {
            return run.end_script(result, started);
        }
        (part..next).for_each(|_| run.db.observers.partial_results.string_ended(None));
        part = next;
        run.script.leave(&request.statements[0].sql);
        if run.has_begun() {
            // The rows that follow can use the pages of these parts.
            run.db.unobserved(|db| load_parts::remove_before(&db.connection, part))?;
        }
        whole.scope = run.scope;
        whole.client = run.client;
        whole.script = run.script;
        whole.within = None;
        whole.has_committed = run.has_committed;
        whole.scope.used = BudgetUsage::nothing();
    }
}

/// Reads the section that begins with part `first`. `None`: its parts are missing or damaged.
fn read_section(connection: &Connection, first: u32) -> Result<Option<Section>, Fatal> {
    let mut text = Vec::new();
    let mut next = first;
    loop {
        let bytes = load_parts::part(connection, next)?;
        let Some(part) = bytes.as_deref().and_then(ScriptPart::decode) else { return Ok(None) };
        text.extend_from_slice(part.text);
        next += 1;
        if !part.is_continued {
            let sql = String::from_utf8(text).ok().filter(|sql| !sql.is_empty());
            return Ok(sql.map(|sql| Section { sql, lines_before: part.lines_before, next }));
        }
    }
}

impl RequestRun<'_> {
    fn run_section(&mut self) -> Result<StatementResult, Fatal> {
        if let Some(PartialString { failed: Some((text, is_read)), .. }) = &self.within {
            return Ok(StatementResult::Error { text: text.clone(), is_read: *is_read });
        }
        let request = self.request;
        match self.run_string(&request.statements[0])? {
            End::Result(result) | End::Failed(result) => Ok(result),
            End::Nothing | End::NeedsAlone => unreachable!("a section has text, and is alone"),
        }
    }

    fn end_script(
        &mut self,
        mut result: StatementResult,
        started: Instant,
    ) -> Result<Applied, Fatal> {
        if let StatementResult::Write { time, .. } = &mut result {
            *time = started.elapsed().as_secs_f64();
        }
        let mut outcome = Outcome { results: vec![result], ..Outcome::default() };
        self.end_request(&mut outcome)?;
        self.explain_script(&mut outcome)?;
        self.end(outcome)
    }
}
