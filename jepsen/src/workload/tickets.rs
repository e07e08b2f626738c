//! Rows whose ids the database chooses, from transactions of every mode and from plain writes.

use super::stream::{Stream, first_value};
use super::{Once, WRITE, Worker};
use crate::client::Outcome;
use serde_json::json;

/// The name and the definition of each table.
pub(crate) const TABLES: [(&str, &str); 2] = [
    ("tickets", "CREATE TABLE tickets (client INT, seq INT, id INTEGER PRIMARY KEY)"),
    ("serials", "CREATE TABLE serials (client INT, seq INT, id INTEGER PRIMARY KEY AUTOINCREMENT)"),
];

/// One insert. In a transaction, it has the times and the outcome of the whole.
#[derive(Clone, Debug)]
pub(crate) struct Ticket {
    pub(crate) table: &'static str,
    /// Whether the client has chosen the id.
    pub(crate) is_explicit: bool,
    pub(crate) row: Once,
}

pub(super) fn run(worker: &mut Worker) {
    let mut last_ids = [0; TABLES.len()];
    worker.repeat(|worker, _| {
        let at = worker.session.rng.below(TABLES.len() as u64) as usize;
        let table = TABLES[at].0;
        match worker.session.rng.below(10) {
            // An open transaction may have been given this id.
            0 => {
                let id = last_ids[at] + worker.session.rng.between(1, 4) as i64;
                plain(worker, table, Some(id));
            }
            1..4 => plain(worker, table, None),
            _ => transaction(worker, table),
        }
        let last = worker.history.tickets.last().and_then(|ticket| ticket.row.rowid);
        last_ids[at] = last.unwrap_or(last_ids[at]);
    });
}

fn plain(worker: &mut Worker, table: &'static str, id: Option<i64>) {
    let seq = worker.history.tickets.len() as u64;
    let body = json!([[format!("INSERT INTO {table} VALUES(?, ?, ?)"), worker.number, seq, id]]);
    // A write with a key is repeated until it succeeds, which one with a taken id never does.
    let keyed = id.is_none() && worker.session.chance(50);
    let row = worker.write_once("ticket", seq, WRITE, &body.to_string(), keyed);
    worker.history.tickets.push(Ticket { table, is_explicit: id.is_some(), row });
}

fn transaction(worker: &mut Worker, table: &'static str) {
    let (client, first) = (worker.number, worker.history.tickets.len() as u64);
    let (began_us, count) = (worker.session.context.now_us(), worker.session.rng.between(1, 3));
    let sql = format!("INSERT INTO {table}(client, seq) VALUES(?, ?) RETURNING id");
    let mut ids = Vec::new();
    let mut stream = Stream::new(worker);
    let work = stream.begin(true).and_then(|()| {
        (first..first + count).try_for_each(|seq| {
            let result = stream.run(&sql, &[client as i64, seq as i64])?;
            // No row has the id 0, so a missing id is found as a wrong one.
            ids.push(first_value(&result).and_then(|text| text.parse().ok()).unwrap_or(0));
            stream.worker.session.think();
            Ok(())
        })
    });
    let verdict = stream.end(work);
    let ended_us = worker.session.context.now_us();
    if verdict == Outcome::Ok {
        worker.history.acks_us.push(ended_us);
    }
    for (at, seq) in (first..first + count).enumerate() {
        let (verdict, rowid) = (verdict.clone(), ids.get(at).copied());
        let row = Once { client, seq, verdict, keyed: false, rowid, tries: 1, began_us, ended_us };
        worker.history.tickets.push(Ticket { table, is_explicit: false, row });
    }
}
