//! The two functions of SQLite's geopoly that compute coordinates, with one NaN for all processors.
//!
//! They are registered on every connection and run on its thread inside a step. If infinities
//! cancel out, x86 gives a NaN with a sign and ARM one without. Polygons are stored as their bytes,
//! so the replicas would differ. The work is still done by SQLite's own functions, on a database in
//! memory that is used for nothing else.

use ferrolite_base::command::ValueRef;
use ferrolite_sqlite::{Arguments, Connection, PreparedStatement, SqliteError, Step, Volatility};
use std::cell::RefCell;

/// Bytes of a polygon before its coordinates, which are `f32` in the machine's order.
const HEADER_BYTES: usize = 4;

thread_local! {
    static ORIGINALS: RefCell<Option<Originals>> = const { RefCell::new(None) };
}

struct Originals {
    transform: PreparedStatement,
    regular: PreparedStatement,
    /// The last field: statements of a closed connection cannot be prepared again.
    connection: Connection,
}

impl Originals {
    fn open() -> Result<Originals, SqliteError> {
        let connection = Connection::in_memory()?;
        let transform = connection.prepare_internal("SELECT geopoly_xform(?, ?, ?, ?, ?, ?, ?)")?;
        let regular = connection.prepare_internal("SELECT geopoly_regular(?, ?, ?, ?)")?;
        Ok(Originals { transform, regular, connection })
    }
}

/// Registers both in place of SQLite's own.
pub fn install(connection: &Connection) -> Result<(), SqliteError> {
    connection.create_function(c"geopoly_xform", 7, Volatility::Constant, |arguments| {
        call_original(arguments, |originals| &mut originals.transform);
    })?;
    connection.create_function(c"geopoly_regular", 4, Volatility::Constant, |arguments| {
        call_original(arguments, |originals| &mut originals.regular);
    })
}

fn call_original(arguments: &Arguments<'_>, choose: fn(&mut Originals) -> &mut PreparedStatement) {
    let outcome = ORIGINALS.with_borrow_mut(|originals| {
        if originals.is_none() {
            *originals = Some(Originals::open()?);
        }
        let originals = originals.as_mut().expect("set above");
        originals.connection.use_old_results(arguments.has_old_results());
        let statement = choose(originals);
        let outcome = compute(arguments, statement);
        statement.reset();
        statement.clear_bindings();
        outcome
    });
    match outcome {
        Ok(Some(polygon)) => arguments.return_blob(&polygon),
        // A function without a result returns NULL. SQLite does the same for a value that is no
        // polygon.
        Ok(None) => {}
        Err(error) => arguments.return_error(&error),
    }
}

fn compute(
    arguments: &Arguments<'_>,
    statement: &mut PreparedStatement,
) -> Result<Option<Vec<u8>>, SqliteError> {
    arguments.bind_to(statement)?;
    if statement.step()? == Step::Done {
        return Ok(None);
    }
    let ValueRef::Blob(polygon) = statement.column(0) else { return Ok(None) };
    let mut polygon = polygon.to_vec();
    for coordinate in polygon.get_mut(HEADER_BYTES..).unwrap_or_default().as_chunks_mut().0 {
        if f32::from_ne_bytes(*coordinate).is_nan() {
            *coordinate = f32::NAN.to_ne_bytes();
        }
    }
    Ok(Some(polygon))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(connection: &Connection, sql: &str) -> String {
        connection.query_texts(&format!("SELECT quote({sql})")).unwrap().remove(0)
    }

    #[test]
    fn a_polygon_with_nan_has_the_same_bytes_on_every_processor() {
        let connection = Connection::in_memory().unwrap();
        let original = |sql| ask(&connection, sql);
        let ordinary = [
            "geopoly_xform('[[1,1],[2,1],[2,2],[1,1]]', 1, 0.5, 0, 1, 3, 4)",
            "geopoly_regular(1, 2, 3, 5)",
            "geopoly_xform('nonsense', 1, 0, 0, 1, 0, 0)",
            "geopoly_regular(1, 2, -3, 5)",
        ];
        let expected = ordinary.map(original);
        install(&connection).unwrap();
        assert_eq!(ordinary.map(|sql| ask(&connection, sql)), expected);
        assert_eq!(expected[2], "NULL");

        let lost = "geopoly_xform('[[1,1],[2,1],[2,2],[1,1]]', 1e999, -1e999, 1, 1, 0, 0)";
        assert_eq!(
            ask(&connection, lost),
            "X'010000030000C07F000000400000C07F000040400000C07F00008040'"
        );
        connection.execute("CREATE TABLE p(a, b AS (geopoly_xform(a, 1, 0, 0, 1, 1, 1)))").unwrap();
    }
}
