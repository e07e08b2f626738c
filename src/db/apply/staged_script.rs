//! Runs SQL whose parts were stored (`command::script`). The entry is alone.
//!
//! One section at a time is in memory. It runs like the one string of a script, with a budget of
//! its own, and a transaction may span any number of them. For `partial_results`, each part is
//! a string.

use crate::command::{
    Command, LoadScript, Outcome, Repeat, Request, ScriptPart, Statement, StatementResult,
};
use crate::db::apply::applier::Applier;
use crate::db::apply::disk_limit::Bytes;
use crate::db::apply::load_parts::{self, TEXT_DAMAGED};
use crate::db::apply::partial_results::{self, Lost, Within};
use crate::db::apply::result::End;
use crate::db::apply::run::{ClientState, Run};
use crate::db::apply::script_errors::ScriptRun;
use crate::db::fatal::Fatal;
use raft::LogId;
use std::time::Instant;

/// The script may occupy this many times its size, in addition to the limit of any write.
const GROWTH_MAX: u64 = 32;

/// What one section hands to the next.
#[derive(Default)]
struct Carried {
    statements: u64,
    changes_set: bool,
    client: ClientState,
    script: ScriptRun,
}

struct Section {
    sql: String,
    lines_before: u64,
    /// The first part of the next section.
    next: u32,
}

impl Applier {
    /// Leaves a new transaction open, in which the parts are removed.
    pub fn run_staged(
        &mut self,
        id: LogId,
        command: &Command,
        load: &LoadScript,
    ) -> Result<Outcome, Fatal> {
        let outcome = self.run_sections(id, command, load)?;
        self.begin()?;
        self.unnoticed(|applier| applier.observers.load_parts.forget_load(load.parts.load))?;
        Ok(outcome)
    }

    fn run_sections(
        &mut self,
        id: LogId,
        command: &Command,
        load: &LoadScript,
    ) -> Result<Outcome, Fatal> {
        let (started, progress) = (Instant::now(), self.record.progress);
        let (mut part, mut within) = (0, None);
        if progress.statements > 0 {
            let resumed = partial_results::resume(&self.connection)?;
            // Only the last section has a result, so none can be lost.
            self.observers.partial_results.resume(Lost::Nothing);
            (part, within) = (resumed.strings as u32, resumed.within);
        }
        let mut carried = Carried { statements: progress.statements, ..Carried::default() };
        let mut used = (progress.steps_used, progress.bytes_written());
        loop {
            let Some(Section { sql, lines_before, next }) = self.read_section(part)? else {
                self.roll_back()?;
                self.switch_settings(Default::default())?;
                return Ok(Outcome::error(TEXT_DAMAGED, Repeat::First));
            };
            let statements = vec![Statement { sql, parameters: Vec::new() }];
            let vm_steps_max = load.vm_steps_max;
            let request = Request { statements, vm_steps_max, ..Request::default() };
            let mut run = Run::new(id, command, &request, true);
            (run.statements, run.changes_set) = (carried.statements, carried.changes_set);
            (run.client, run.script) = (carried.client, carried.script);
            (run.script.is_staged, run.script.lines_before) = (true, lines_before);
            (run.script.has_earlier, run.script.has_later) = (part > 0, next < load.parts.chunks);
            let (steps, bytes) = std::mem::take(&mut used);
            let extra = load.parts.bytes.saturating_mul(GROWTH_MAX);
            (run.used.steps, run.used.bytes) = (steps, Bytes::begin(bytes).with_extra(extra));
            let result = self.run_section(&mut run, within.take())?;
            if result.is_error() || !run.script.has_later {
                return self.end_script(&mut run, result, started);
            }
            (part..next).for_each(|_| self.observers.partial_results.string_ended(None));
            part = next;
            run.script.leave(&request.statements[0].sql);
            if run.has_begun() {
                // The rows that follow can use the pages of these parts.
                self.unnoticed(|applier| load_parts::remove_before(&applier.connection, part))?;
            }
            let Run { statements, changes_set, client, script, .. } = run;
            carried = Carried { statements, changes_set, client, script };
        }
    }

    /// `None`: the parts from this one on are not a section.
    fn read_section(&self, first: u32) -> Result<Option<Section>, Fatal> {
        let (mut text, mut next) = (Vec::new(), first);
        loop {
            let bytes = load_parts::part(&self.connection, next)?;
            let Some(part) = bytes.as_deref().and_then(ScriptPart::decode) else { return Ok(None) };
            text.extend_from_slice(part.text);
            next += 1;
            if !part.is_continued {
                let sql = String::from_utf8(text).ok().filter(|sql| !sql.is_empty());
                return Ok(sql.map(|sql| Section { sql, lines_before: part.lines_before, next }));
            }
        }
    }

    fn run_section(
        &mut self,
        run: &mut Run<'_>,
        within: Option<Within>,
    ) -> Result<StatementResult, Fatal> {
        if let Some(Within { failed: Some((text, is_read)), .. }) = within {
            return Ok(StatementResult::Error { text, is_read });
        }
        run.within = within;
        let request = run.entry.request;
        match self.run_string(run, &request.statements[0])? {
            End::Result(result) | End::Failed(result) => Ok(result),
            End::Nothing | End::NeedsAlone => unreachable!("a section has text, and is alone"),
        }
    }

    fn end_script(
        &mut self,
        run: &mut Run<'_>,
        mut result: StatementResult,
        started: Instant,
    ) -> Result<Outcome, Fatal> {
        if let StatementResult::Write { time, .. } = &mut result {
            *time = started.elapsed().as_secs_f64();
        }
        let mut outcome = Outcome { results: vec![result], ..Outcome::default() };
        self.end_request(run, &mut outcome)?;
        self.explain_script(run, &mut outcome)?;
        self.end_run(run)?;
        Ok(outcome)
    }

    /// Writes the reserved table so that the counters of the script do not show it.
    fn unnoticed(
        &mut self,
        write: impl FnOnce(&mut Applier) -> Result<(), Fatal>,
    ) -> Result<(), Fatal> {
        let (counters, changes) = (self.save_counters(), self.connection.changes());
        self.with_foreign_keys_off(write)?;
        self.restore_counters(&counters);
        self.connection.set_changes(changes);
        Ok(())
    }
}
