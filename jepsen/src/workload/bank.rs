//! Transfers between accounts, and reads of the sum. Each transfer is one transaction and adds a
//! line to the table of transfers.
//!
//! If a transfer is applied twice, partly or not at all, this shows: the sum is constant, and each
//! balance follows from the lines.

use super::{BankRead, WRITE, Work, Worker};
use crate::client::rows;

pub const ACCOUNTS: u64 = 8;
pub const START_BALANCE: i64 = 1000;
const LEVELS: [&str; 4] = ["weak", "linearizable", "strong", "none"];

/// The client, its counter, the source, the target and the amount of a transfer.
pub(super) type Line = [i64; 5];

pub fn run(worker: &mut Worker) {
    run_with(worker, 40, read, transfer);
}

/// Reads in so many percent of all cases, and otherwise makes a random transfer.
pub(super) fn run_with(
    worker: &mut Worker,
    percent: u64,
    read: Work,
    transfer: fn(&mut Worker, Line),
) {
    let mut seq = 0;
    worker.repeat(|worker, _| {
        if worker.session.chance(percent) {
            return read(worker);
        }
        let rng = &mut worker.session.rng;
        let (source, amount) = (rng.between(1, ACCOUNTS), rng.between(1, 5));
        let target = (source + rng.between(1, ACCOUNTS - 1) - 1) % ACCOUNTS + 1;
        transfer(worker, [worker.number, seq, source, target, amount].map(|number| number as i64));
        seq += 1;
    });
}

fn transfer(worker: &mut Worker, [number, seq, source, target, amount]: Line) {
    let body = format!(
        r#"[["INSERT INTO transfers(client, seq, source, target, amount) VALUES(?,?,?,?,?)",{number},{seq},{source},{target},{amount}],
            ["UPDATE bank SET balance = balance - ? WHERE id = ?",{amount},{source}],
            ["UPDATE bank SET balance = balance + ? WHERE id = ?",{amount},{target}]]"#
    );
    let path = format!("{WRITE}&transaction");
    let keyed = worker.session.chance(70);
    let kind = if keyed { "keyed transfer" } else { "plain transfer" };
    let row = worker.write_once(kind, seq as u64, &path, &body, keyed);
    worker.history.transfers.push(row);
}

fn read(worker: &mut Worker) {
    let node = worker.session.any_node();
    let level = LEVELS[worker.session.rng.between(0, 3) as usize];
    let path = format!("/db/query?level={level}&timeout=5s");
    let body = r#"["SELECT sum(balance), count(*) FROM bank"]"#;
    let Some(answer) = worker.read("bank read", node, &path, body) else { return };
    let row = rows(&answer.json).into_iter().next().unwrap_or_default();
    let number = |at: usize| row.get(at).and_then(serde_json::Value::as_i64);
    worker.history.bank_reads.push(BankRead {
        node,
        level,
        total: number(0).unwrap_or(0),
        accounts: number(1).unwrap_or(0),
        began_us: answer.began_us,
    });
}
