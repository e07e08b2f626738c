//! Writes changes of the database.

use super::value::ObjectWriter;
use super::{blob, invalid_text, number, text, write_literal};
use crate::changes::ListedChange;
use ferrolite_base::command::ValueRef;
use ferrolite_base::command::change::{Change, ChangedTable, RowChange, RowState};

/// How the values of a changed row are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Values {
    /// They are left out. The row has only its rowid.
    None,
    /// As JSON. BLOBs are base64. Text that is not UTF-8 is left out, and named in an `error`.
    Json,
    /// As SQL literals.
    Exact,
}

/// Appends one change as an object: its entry, when that was written (milliseconds since the Unix
/// epoch), and what has changed.
pub fn write_change(out: &mut Vec<u8>, listed: &ListedChange, values: Values) {
    let mut object = ObjectWriter::new(out);
    object.u64("index", listed.place.index.0);
    object.i64("commit_timestamp", listed.time_us / 1000);
    write_members(&mut object, &listed.change, values);
    object.end();
}

/// Appends a change of rows in the form of rqlite's change data capture. Rows that are not listed
/// are an event with an `error`, which says what to do. Gives false, and appends nothing, for
/// changes that are not about rows.
pub fn write_event(out: &mut Vec<u8>, change: &Change, values: Values) -> bool {
    if let Change::Schema(_) = change {
        return false;
    }
    let mut object = ObjectWriter::new(out);
    match change {
        Change::Unlisted(table) => {
            object.string("table", table);
            object.string("error", "its changes are not listed one by one: read the table again");
        }
        Change::Replaced => {
            object.string("error", "another database was loaded: read all tables again");
        }
        _ => write_members(&mut object, change, values),
    }
    object.end();
    true
}

/// Appends the members that say what has changed.
fn write_members(object: &mut ObjectWriter<'_>, change: &Change, values: Values) {
    match change {
        Change::Row(row) => write_row(object, row, values),
        Change::Schema(sql) => {
            object.string("op", "SCHEMA");
            object.string("sql", sql);
        }
        Change::Unlisted(table) => {
            object.string("op", "UNLISTED");
            object.string("table", table);
        }
        Change::Replaced => object.string("op", "REPLACED"),
    }
}

fn write_row(object: &mut ObjectWriter<'_>, row: &RowChange, values: Values) {
    let RowChange { table, before, after } = row;
    let op = match (before, after) {
        (None, _) => "INSERT",
        (Some(_), Some(_)) => "UPDATE",
        (Some(_), None) => "DELETE",
    };
    object.string("op", op);
    object.string("table", &table.name);
    for (name, state) in [("new_row_id", after), ("old_row_id", before)] {
        if let Some(state) = state
            && table.has_rowids
        {
            object.i64(name, state.rowid);
        }
    }
    let mut left_out = None;
    for (name, state) in [("before", before), ("after", after)] {
        if let Some(state) = state
            && values != Values::None
        {
            object.with(name, |out| left_out = write_state(out, table, state, values).or(left_out));
        }
    }
    if let Some(column) = left_out {
        object.string("error", &invalid_text(column));
    }
}

/// Returns the name of a column that is left out, because its text is not UTF-8.
fn write_state<'a>(
    out: &mut Vec<u8>,
    table: &'a ChangedTable,
    state: &RowState,
    values: Values,
) -> Option<&'a str> {
    let mut left_out = None;
    let mut object = ObjectWriter::new(out);
    for (column, value) in table.columns.iter().zip(&state.values) {
        match value.as_ref() {
            _ if column.is_computed => {}
            value if values == Values::Exact => {
                object.with(&column.name, |out| write_literal(out, value));
            }
            ValueRef::Text(text) if str::from_utf8(text).is_err() => left_out = Some(&*column.name),
            value => object.with(&column.name, |out| write_value(out, value)),
        }
    }
    object.end();
    left_out
}

fn write_value(out: &mut Vec<u8>, value: ValueRef<'_>) {
    match value {
        ValueRef::Null => out.extend_from_slice(b"null"),
        ValueRef::Integer(integer) => number::write_i64(out, integer),
        ValueRef::Real(real) => number::write_f64(out, real),
        ValueRef::Text(bytes) => text::write_string(out, bytes),
        ValueRef::Blob(bytes) => blob::write_base64(out, bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::changes::Cursor;
    use ferrolite_base::command::Value;
    use ferrolite_base::command::change::ChangedColumn;
    use raft::Index;
    use std::sync::Arc;

    #[test]
    fn changes_are_objects_with_the_names_of_the_columns() {
        let column = |name: &str, is_computed| ChangedColumn { name: name.into(), is_computed };
        let table = Arc::new(ChangedTable {
            name: "t".into(),
            has_rowids: true,
            columns: vec![column("a", false), column("c", true), column("b", false)],
        });
        let state = |rowid, values: [Value; 3]| Some(RowState { rowid, values: values.into() });
        let one = state(0, [Value::Integer(1), Value::Null, Value::Text(b"x\ny".to_vec())]);
        let two = state(5, [Value::Real(1.5), Value::Null, Value::Blob(vec![0xff])]);
        let row = |before: &Option<RowState>, after: &Option<RowState>| {
            let (before, after) = (before.clone(), after.clone());
            Change::Row(RowChange { table: Arc::clone(&table), before, after })
        };
        for (change, values, expected) in [
            (
                row(&None, &one),
                Values::Json,
                r#""op":"INSERT","table":"t","new_row_id":0,"after":{"a":1,"b":"x\ny"}"#,
            ),
            (
                row(&one, &two),
                Values::Json,
                r#""op":"UPDATE","table":"t","new_row_id":5,"old_row_id":0,"before":{"a":1,"b":"x\ny"},"after":{"a":1.5,"b":"/w=="}"#,
            ),
            (
                row(&None, &one),
                Values::Exact,
                r#""op":"INSERT","table":"t","new_row_id":0,"after":{"a":"1","b":"'x\ny'"}"#,
            ),
            (row(&two, &None), Values::None, r#""op":"DELETE","table":"t","old_row_id":5"#),
            (
                Change::Schema("DROP TABLE t".into()),
                Values::Json,
                r#""op":"SCHEMA","sql":"DROP TABLE t""#,
            ),
            (Change::Unlisted("ft".into()), Values::Json, r#""op":"UNLISTED","table":"ft""#),
            (Change::Replaced, Values::Json, r#""op":"REPLACED""#),
        ] {
            let place = Cursor { index: Index(7), number: 1 };
            let mut out = Vec::new();
            write_change(&mut out, &ListedChange { place, time_us: 2_999, change }, values);
            let expected = format!(r#"{{"index":7,"commit_timestamp":2,{expected}}}"#);
            assert_eq!(String::from_utf8(out).expect("UTF-8"), expected);
        }
    }
}
