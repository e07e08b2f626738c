//! Unique rows (client, seq): with an `Idempotency-Key` and repeated, without a key and sent once,
//! and through the queue.

use super::{WRITE, Worker};
use crate::client::Outcome;

/// Writes are repeated with the same key until they are acknowledged.
pub fn keyed(worker: &mut Worker) {
    run(worker, "keyed insert", true);
}

/// Writes are sent once.
pub fn plain(worker: &mut Worker) {
    run(worker, "plain insert", false);
}

fn run(worker: &mut Worker, kind: &'static str, keyed: bool) {
    let how = if keyed { "keyed" } else { "plain" };
    worker.repeat(|worker, seq| {
        let body = statement(worker.number, seq, how);
        let row = worker.write_once(kind, seq, WRITE, &body, keyed);
        worker.history.rows.push(row);
    });
}

/// Two of three writes wait for their batch. The third does not, so its response promises nothing.
pub fn queued(worker: &mut Worker) {
    worker.repeat(|worker, seq| {
        let wait = worker.session.chance(66);
        let (kind, path) = match wait {
            true => ("queued insert, wait", "/db/execute?queue&wait&timeout=5s"),
            false => ("queued insert", "/db/execute?queue&timeout=5s"),
        };
        let body = statement(worker.number, seq, "queued");
        let mut row = worker.write_once(kind, seq, path, &body, false);
        row.rowid = None;
        if !wait && row.verdict == Outcome::Ok {
            row.verdict = Outcome::Unknown("only queued".into());
        }
        worker.history.rows.push(row);
    });
}

fn statement(client: u64, seq: u64, how: &str) -> String {
    format!(
        r#"[["INSERT INTO rows(client, seq, how, filler) VALUES(?,?,?,?)",{client},{seq},"{how}","some text that fills the row"]]"#
    )
}
