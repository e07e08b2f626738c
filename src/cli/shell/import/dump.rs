//! `.import` of a dump of PostgreSQL or MySQL.

use super::target::Destination;
use super::{finish, finish_dry_run, located, print_notes, progress};
use crate::cli::shell::held::Held;
use crate::cli::shell::results::Value;
use crate::cli::shell::session::Session;
use anyhow::{Result, anyhow};
use ferrolite_import::{Dump, DumpPlan};
use std::time::Instant;

/// `only` names the one table to import.
pub fn run(
    session: &mut Session,
    mut dump: Dump,
    file: &str,
    only: Option<&str>,
    is_dry: bool,
) -> Result<()> {
    let began = Instant::now();
    let mut bar = progress(session, "reading");
    let plan = dump.plan(only, &mut Destination::new(None, session), &mut bar);
    drop(bar);
    let plan = plan.map_err(|error| anyhow!(located(file, error)))?;
    let follows_writes = session.held.as_ref().is_some_and(Held::has_writes);
    if !is_dry {
        session.note_import();
    }
    print_notes(session, file, &plan.notes);
    let format = dump.format();
    if is_dry {
        for statement in &plan.statements {
            session.print_message(format_args!("{statement};"));
        }
        let tables = listed(&plan, |_, rows| rows);
        session.print_message(format_args!(
            "{} rows would go into the database: format {format}; {tables}",
            plan.rows
        ));
        return finish_dry_run(file, plan.check(), plan.refused);
    }
    session.schema_is_old = true;
    // Children may precede their parents, and a transaction cannot switch foreign keys off.
    let defers = session.held.is_some()
        && session.query("PRAGMA defer_foreign_keys", &[])? == [[Value::Number("0".into())]];
    if defers {
        session.query("PRAGMA defer_foreign_keys = ON", &[])?;
    }
    let mut bar = progress(session, "writing");
    let outcome = dump.load(&plan, &mut Destination::new(None, session), &mut bar);
    drop(bar);
    // This forgets all deferred violations, so also those of earlier writes.
    if defers && !follows_writes && outcome.error.is_none() {
        session.query("PRAGMA defer_foreign_keys = OFF", &[])?;
    }
    let tables = listed(&plan, |number, _| outcome.stored_in.get(&number).copied().unwrap_or(0));
    let details = format!("({:.1} s): format {format}; {tables}", began.elapsed().as_secs_f64());
    finish(session, outcome, file, None, &details)
}

/// `customers 4 (new), orders 3`. `count` gets the number of a table and its rows in the dump.
fn listed(plan: &DumpPlan, count: impl Fn(usize, u64) -> u64) -> String {
    let tables = plan.tables().map(|(number, table)| {
        let mark = if table.is_new() { " (new)" } else { "" };
        format!("{} {}{mark}", table.name, count(number, table.rows))
    });
    tables.collect::<Vec<_>>().join(", ")
}
