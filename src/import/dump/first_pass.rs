//! The first pass over a dump: it follows the definitions and sees every value.

use super::ddl::Definitions;
use super::engine::Engine;
use super::indexes::ROW_BYTES;
use super::reader::{Head, Item, Literal, OnConflict, Reader};
use super::schema::Route;
use crate::message::Message;
use ferrolite_sql::load::ADVICE_JOINED;

/// The values of a whole dump that a report can name.
const NAMED_VALUES_MAX: usize = 10_000;
/// Rows and statements between two reports of progress.
const PROGRESS_STEPS: u64 = 1000;

pub fn scan(
    engine: Engine,
    reader: &mut Reader,
    progress: &mut dyn FnMut() -> Result<(), Message>,
) -> Result<Definitions, Message> {
    let mut found = Definitions::default();
    let mut allowance = NAMED_VALUES_MAX;
    let mut steps = 0u64;
    let mut step = || {
        steps += 1;
        if steps % PROGRESS_STEPS == 1 { progress() } else { Ok(()) }
    };
    // `pg_dump --inserts` repeats the same head for each row.
    let mut last: Option<(Head, Route)> = None;
    while let Some(item) = reader.item()? {
        step()?;
        let head = match item {
            Item::Statement(statement) => {
                found.follow(engine, &statement, &reader.namespace)?;
                last = None;
                continue;
            }
            Item::Rows(head) => head,
        };
        let mut route = last.take().filter(|(last, _)| *last == head).map(|(_, route)| route);
        let is_copied = reader.is_in_copy();
        // A table without rows still claims its name.
        let declared = head.columns.as_ref().filter(|_| is_copied).map(Vec::len);
        let line = reader.line().saturating_sub(1);
        let unfit = declared.and_then(|width| found.schema.declare(&head, width, line).err());
        if let Some(fault) = reader.fault.clone().or(unfit) {
            found.schema.refuse(&head, fault);
        }
        while let Some(row) = reader.row()? {
            step()?;
            found.longest_row = found.longest_row.max(row.bytes());
            found.stored_bytes += ROW_BYTES + row.bytes() as u64;
            let width = row.fields().len();
            let route = match &mut route {
                Some(route) if route.columns.len() == width => route,
                other => {
                    let declared = found.schema.declare(&head, width, row.line);
                    match declared.and_then(|()| found.schema.route(&head, width, row.line)) {
                        Ok(route) => other.insert(route),
                        // The end of the rows is missing, so those of the next table would be lost.
                        Err(fault) if is_copied && row.bytes.starts_with(b"COPY ") => {
                            return Err(fault);
                        }
                        Err(fault) => {
                            found.schema.refuse(&head, fault);
                            continue;
                        }
                    }
                }
            };
            if found.schema.tables[route.table].defined_columns.is_none()
                && row.fields().all(|field| field.literal == Literal::Default)
            {
                let fault = Message::at(row.line, format!("a row of {} has no value", head.table));
                found.schema.refuse(&head, fault);
            }
            let table = &mut found.schema.tables[route.table];
            table.rows += 1;
            table.is_copied = is_copied;
            for (field, at) in row.fields().zip(&route.columns) {
                let column = &mut table.columns[*at];
                column.seen.add(column.declared, field, row.line, &mut allowance);
            }
            for cast in &row.casts {
                let Some(column) = route.columns.get(cast.field) else { continue };
                let column = &mut table.columns[*column];
                if cast.matters_in(column.declared) && !column.seen.has_cast {
                    column.seen.has_cast = true;
                    let name = &column.name;
                    let what = format!("the casts of values for {name}, which may change them");
                    table.lose_data(row.line, what);
                }
            }
        }
        if let Some(fault) = reader.fault.take() {
            found.schema.refuse(&head, fault);
        }
        if let Some(route) = &route {
            found.schema.tables[route.table].date_rows(found.time);
        }
        if let Some(route) = route.as_ref().filter(|_| reader.on_conflict != OnConflict::Fail) {
            found.schema.tables[route.table].on_conflict = reader.on_conflict;
        }
        last = route.map(|route| (head, route));
    }
    if found.schema.tables.is_empty() && reader.line() == 1 {
        return Err(Message::new(format!("the dump has no line ends. {ADVICE_JOINED}")));
    }
    reader.check_end()?;
    found.keeps_zeros = reader.keeps_zeros;
    found.has_encoding = reader.has_encoding;
    Ok(found)
}
