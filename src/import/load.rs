//! The second pass over a file with one table: creates the table and writes the rows.

use crate::batches::{Insert, Outcome, write_rows};
use crate::first_pass::Progress;
use crate::message::Message;
use crate::plan::Plan;
use crate::read::TableReader;
use crate::target::{Database, run_all};
use ferrolite_sql::language::quote::identifier;
use std::sync::Arc;

/// A longer definition of a table has a line for each column.
const DEFINITION_BYTES_MAX: usize = 100;

/// Makes the table if it is new, and writes the rows. `progress` counts rows.
pub fn load<T: Database>(
    reader: &mut TableReader,
    plan: &Plan,
    target: &mut T,
    progress: &mut Progress,
) -> Outcome {
    let mut outcome = Outcome::default();
    let mut work = || -> Result<(), Message> {
        plan.check()?;
        if plan.is_new {
            run_all(target, vec![definition(plan)])?;
            outcome.has_created = true;
        }
        let names: Vec<&str> = plan.columns.iter().map(|column| &*column.name).collect();
        let insert = Arc::new(Insert::new(&plan.table, &names, plan.options.keeps_going));
        write_rows(target, &mut outcome, plan.rows, progress, |batcher| {
            plan.read(reader, &mut |record| {
                Ok(batcher.push(&insert, record.line, plan.values(record)))
            })
        })
    };
    outcome.error = work().err();
    outcome
}

fn definition(plan: &Plan) -> String {
    let columns: Vec<String> = plan
        .columns
        .iter()
        .map(|column| format!("{} {}", identifier(&column.name), column.type_name))
        .collect();
    let table = identifier(&plan.table);
    let text = format!("CREATE TABLE {table}({})", columns.join(", "));
    match text.len() > DEFINITION_BYTES_MAX {
        true => format!("CREATE TABLE {table}(\n  {}\n)", columns.join(",\n  ")),
        false => text,
    }
}
