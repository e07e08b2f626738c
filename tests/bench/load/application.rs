//! An application with 300 tables and a statement for each. `versus/data.py` has the tables.

use crate::client::Client;
use crate::transactions::Transaction;
use crate::{ensure, values};
use std::sync::LazyLock;

const TABLES: usize = 300;
/// A transaction updates one table and reads the others.
const TABLES_USED: usize = 5;
/// The number of different transactions.
pub const KINDS: usize = TABLES / TABLES_USED;
const ROWS_OF_OWNER: usize = 5;

static STATEMENTS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let statement = |table| match table % TABLES_USED {
        0 => format!("UPDATE app{table} SET version = version + 1 WHERE id = $1"),
        _ => format!("SELECT owner, id, name FROM app{table} WHERE owner = $1 ORDER BY created"),
    };
    (0..TABLES).map(statement).collect()
});

/// The transactions of different owners do not conflict.
pub fn transaction(kind: usize, owner: i64) -> Transaction {
    let statements = &STATEMENTS[kind * TABLES_USED..][..TABLES_USED];
    let body = Box::new(move |client: &mut Client| {
        for query in &statements[1..] {
            let rows = client.run(query, &values![owner])?;
            ensure!(rows.count == ROWS_OF_OWNER && rows.integer(0, 0)? == owner, "wrong: {query}");
        }
        client.one(&statements[0], &values![owner])?;
        Ok(Some(1))
    });
    Transaction { writes: true, body }
}
