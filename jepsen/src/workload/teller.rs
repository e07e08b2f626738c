//! The bank, with interactive transactions. The client computes the new balances, so a lost update
//! changes the sum. It reads the accounts one by one, so read skew does too.

use super::bank::ACCOUNTS;
use super::stream::{Stream, first_value};
use super::{BankRead, Once, Worker};
use crate::client::Outcome;

pub(super) fn run(worker: &mut Worker) {
    let mut seq = 0;
    while worker.running() {
        if worker.session.chance(30) {
            audit(worker);
        } else {
            transfer(worker, seq);
            seq += 1;
        }
        worker.session.think();
    }
}

fn balance(stream: &mut Stream, account: u64) -> Result<i64, String> {
    let result = stream.run("SELECT balance FROM bank WHERE id = ?", &[account as i64])?;
    // A missing account shows as missing money.
    Ok(first_value(&result).and_then(|text| text.parse().ok()).unwrap_or(0))
}

fn transfer(worker: &mut Worker, seq: u64) {
    let (client, began_us) = (worker.number, worker.session.context.now_us());
    let rng = &mut worker.session.rng;
    let (source, amount) = (rng.between(1, ACCOUNTS), rng.between(1, 5));
    let target = (source + rng.between(1, ACCOUNTS - 1) - 1) % ACCOUNTS + 1;
    let (mut stream, mut rowid) = (Stream::new(worker), None);
    let work = stream.begin(true).and_then(|()| {
        for (account, change) in [(source, -(amount as i64)), (target, amount as i64)] {
            let new = balance(&mut stream, account)? + change;
            stream.run("UPDATE bank SET balance = ? WHERE id = ?", &[new, account as i64])?;
        }
        let line = [client, seq, source, target, amount].map(|number| number as i64);
        let sql = "INSERT INTO transfers(client, seq, source, target, amount) VALUES(?,?,?,?,?)";
        rowid =
            stream.run(sql, &line)?["last_insert_rowid"].as_str().and_then(|it| it.parse().ok());
        Ok(())
    });
    let verdict = stream.end(work);
    let ended_us = worker.session.context.now_us();
    if verdict == Outcome::Ok {
        worker.history.acks_us.push(ended_us);
    }
    let line = Once { client, seq, verdict, keyed: false, rowid, tries: 1, began_us, ended_us };
    worker.history.transfers.push(line);
}

/// A transaction sees one state, so the sum counts whether it commits or not.
fn audit(worker: &mut Worker) {
    let began_us = worker.session.context.now_us();
    let mut stream = Stream::new(worker);
    let total: Result<i64, String> = stream
        .begin(false)
        .and_then(|()| (1..=ACCOUNTS).map(|account| balance(&mut stream, account)).sum());
    if let Ok(total) = total {
        let (node, accounts) = (stream.last_node, ACCOUNTS as i64);
        let read = BankRead { node, level: "transaction", total, accounts, began_us };
        stream.worker.history.bank_reads.push(read);
    }
    stream.end(total.map(drop));
}
