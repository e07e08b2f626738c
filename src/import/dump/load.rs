//! The second pass over a dump: creates the missing tables, writes the rows, and checks the
//! foreign keys.

use super::engine::Engine;
use super::plan::DumpPlan;
use super::reader::{Head, Item, Literal, OnConflict, Reader, Row};
use super::time_form::TimeForm;
use super::value::Type;
use crate::batches::Insert;
use crate::message::{Message, TEXT_CHANGED, counted};
use crate::target::Database;
use ferrolite_base::command::Value;
use ferrolite_sql::language::quote::literal;
use std::collections::BTreeMap;
use std::sync::Arc;

/// How rows of one shape are written.
struct Shape {
    /// Which fields are `DEFAULT`.
    defaults: Vec<bool>,
    /// For each field, unless it is left out, and the same for the current time.
    conversions: Vec<Option<(Type, Type, Option<TimeForm>)>>,
    /// `None`: the table is not imported.
    insert: Option<Arc<Insert>>,
}

fn defaults(row: &Row) -> impl Iterator<Item = bool> {
    row.fields().map(|field| field.literal == Literal::Default)
}

impl Shape {
    fn of(plan: &DumpPlan, head: &Head, row: &Row, keeps_going: bool) -> Result<Shape, Message> {
        let defaults: Vec<bool> = defaults(row).collect();
        let table =
            plan.schema.find(&head.table).ok_or_else(|| Message::at(row.line, TEXT_CHANGED))?;
        let Some(destination) = &plan.destinations[plan.schema.root(table)] else {
            return Ok(Shape { defaults, conversions: Vec::new(), insert: None });
        };
        let route = plan.schema.route(head, row.fields().len(), row.line)?;
        let fields = route.columns.iter().zip(&defaults);
        let targets = fields.map(|(at, is_default)| {
            destination.columns[*at].as_ref().filter(|it| !is_default && it.computed.is_none())
        });
        let targets: Vec<_> = targets.collect();
        let mut names: Vec<&str> = targets.iter().flatten().map(|target| &*target.name).collect();
        // Unlike `DEFAULT VALUES`, a NULL for the rowid can be repeated in one statement.
        if names.is_empty() {
            names.push("_rowid_");
        }
        let mut insert = Insert::new(&destination.name, &names, keeps_going);
        insert.table = route.table;
        let table = &plan.schema.tables[route.table];
        // The PRAGMA makes a write slower, so it is left out where no key can matter.
        insert.ignores_foreign_keys = !destination.is_new()
            || !table.foreign_keys.is_empty()
            || matches!(table.on_conflict, OnConflict::Replace);
        match table.on_conflict {
            OnConflict::Fail => {}
            OnConflict::Ignore => insert.tail = " ON CONFLICT DO NOTHING",
            OnConflict::Replace => insert.head = insert.head.replacen("INSERT", "REPLACE", 1),
        }
        let columns = route.columns.iter().map(|at| &table.columns[*at]);
        let conversions = (targets.iter().zip(columns))
            .map(|(target, column)| target.map(|it| (it.conversion, it.clock(column), it.form)))
            .collect();
        Ok(Shape { defaults, conversions, insert: Some(Arc::new(insert)) })
    }
}

/// Hands all rows to `take`, with their lines, until it takes no more.
pub fn read_rows(
    engine: Engine,
    reader: &mut Reader,
    plan: &DumpPlan,
    keeps_going: bool,
    mut take: impl FnMut(&Arc<Insert>, u64, &mut dyn Iterator<Item = Value>) -> bool,
) -> Result<(), Message> {
    let mut last: Option<(Head, Shape)> = None;
    let mut rows: u64 = 0;
    while let Some(item) = reader.item()? {
        let Item::Rows(head) = item else { continue };
        let mut shape = last.take().filter(|(last, _)| *last == head).map(|(_, shape)| shape);
        while let Some(row) = reader.row()? {
            let shape = match &mut shape {
                Some(shape) if shape.defaults.iter().copied().eq(defaults(row)) => shape,
                other => other.insert(Shape::of(plan, &head, row, keeps_going)?),
            };
            let Some(insert) = &shape.insert else { continue };
            let fields = row.fields().zip(&shape.conversions);
            let values = fields.filter_map(|(field, of)| {
                let (of, clock, form) = (*of)?;
                let mut value = match field.literal {
                    Literal::Now => clock.now(field.bytes),
                    _ => of.value(engine, field),
                };
                if let (Some(form), Value::Text(time)) = (form, &mut value) {
                    form.fit(time);
                }
                Some(value)
            });
            let rowid = shape.conversions.iter().all(Option::is_none).then_some(Value::Null);
            let mut values = values.chain(rowid);
            if !take(insert, row.line, &mut values) {
                return Ok(());
            }
            rows += 1;
        }
        last = shape.map(|shape| (head, shape));
    }
    match rows == plan.rows {
        true => Ok(()),
        false => Err(Message::new(TEXT_CHANGED)),
    }
}

/// The rows are written without foreign keys, so that children can come before their parents.
pub fn check_foreign_keys(plan: &DumpPlan, database: &mut impl Database) -> Vec<Message> {
    let mut notes = Vec::new();
    for (_, table) in plan.tables().filter(|(_, table)| table.rows > 0) {
        let name = &table.name;
        let quoted = literal(&table.name);
        let sql = format!(
            "SELECT parent, CAST(count(*) AS TEXT) FROM pragma_foreign_key_check({quoted}) GROUP BY 1"
        );
        match database.query(&sql).or_else(|_| count_orphans(&quoted, database)) {
            Ok(rows) => notes.extend(rows.iter().filter_map(|row| {
                let parent = row.first()?;
                let rows = counted(row.get(1)?.parse().ok()?, "row");
                Some(Message::new(format!(
                    "{name} has {rows} without a parent in {parent}: PRAGMA foreign_key_check({quoted}) lists them"
                )))
            })),
            Err(error) => {
                notes.push(Message::new(format!("the foreign keys of {name} were not checked: {}", error.text)));
            }
        }
    }
    notes
}

/// Within a transaction, the PRAGMA cannot be read as a table.
fn count_orphans(table: &str, database: &mut impl Database) -> Result<Vec<Vec<String>>, Message> {
    let mut counts = BTreeMap::<String, u64>::new();
    for mut texts in database.query(&format!("PRAGMA foreign_key_check({table})"))? {
        *counts.entry(texts.pop().unwrap_or_default()).or_default() += 1;
    }
    Ok(counts.into_iter().map(|(parent, count)| vec![parent, count.to_string()]).collect())
}
