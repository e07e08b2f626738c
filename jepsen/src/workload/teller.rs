//! The bank, with interactive transactions. The client computes the new balances, so a lost update
//! changes the sum. It reads the accounts one by one, so read skew does too.

use super::bank::{ACCOUNTS, Line, run_with};
use super::stream::{Stream, first_value};
use super::{BankRead, Once, Worker};
use crate::client::{Outcome, Session};
use serde_json::{Value, json};
use std::time::Duration;

const READ: &str = "SELECT balance FROM bank WHERE id = ?";
const WRITE: &str = "UPDATE bank SET balance = ? WHERE id = ?";
const RECORD: &str = "INSERT INTO transfers(client, seq, source, target, amount) VALUES(?,?,?,?,?)";

pub(super) fn run(worker: &mut Worker) {
    run_with(worker, 30, audit, transfer);
}

fn balance(stream: &mut Stream, account: i64) -> Result<i64, String> {
    let result = stream.run(READ, &[account])?;
    // A missing account shows as missing money.
    Ok(first_value(&result).and_then(|text| text.parse().ok()).unwrap_or(0))
}

fn transfer(worker: &mut Worker, line: Line) {
    let (client, seq, began_us) = (worker.number, line[1] as u64, worker.session.context.now_us());
    let verdict = Outcome::Fail("no commit was sent".into());
    let mut once =
        Once { client, seq, verdict, keyed: false, rowid: None, tries: 1, began_us, ended_us: 0 };
    if worker.session.chance(60) {
        over_hrana(worker, line, &mut once);
    } else if let Some(path) = prepare_over_own_api(&mut worker.session, line, &mut once) {
        commit_until_known(&mut worker.session, &path, &mut once);
    }
    once.ended_us = worker.session.context.now_us();
    if once.verdict == Outcome::Ok {
        worker.history.acks_us.push(once.ended_us);
    }
    worker.history.transfers.push(once);
}

fn over_hrana(worker: &mut Worker, line: Line, once: &mut Once) {
    let [_, _, source, target, amount] = line;
    let mut stream = Stream::new(worker);
    let work = stream.begin(true).and_then(|()| {
        for (account, change) in [(source, -amount), (target, amount)] {
            let new = balance(&mut stream, account)? + change;
            stream.run(WRITE, &[new, account])?;
        }
        let result = stream.run(RECORD, &line)?;
        once.rowid = result["last_insert_rowid"].as_str().and_then(|text| text.parse().ok());
        Ok(())
    });
    once.verdict = stream.end(work);
}

/// Does everything but the commit. Returns the path of the transaction.
fn prepare_over_own_api(session: &mut Session, line: Line, once: &mut Once) -> Option<String> {
    let [client, seq, source, target, amount] = line;
    let mode = ["immediate", "deferred", "concurrent"][session.rng.below(3) as usize];
    let mut post = |kind, path: &str, body: Value| {
        let node = session.any_node();
        session.post(kind, node, &format!("{path}timeout=5s"), &body.to_string(), None)
    };
    let reads = json!([[READ, source], [READ, target]]);
    let read = post("api begin", &format!("/db/transactions?mode={mode}&"), reads);
    let path = format!("/db/transactions/{}", read.json["transaction"].as_str()?);
    if read.outcome == Outcome::Ok {
        let old = |at: usize| read.json["results"][at]["values"][0][0].as_i64().unwrap_or(0);
        let writes = json!([
            [RECORD, client, seq, source, target, amount],
            [WRITE, old(0) - amount, source],
            [WRITE, old(1) + amount, target]
        ]);
        let written = post("api statements", &format!("{path}?"), writes);
        once.rowid = written.json["results"][0]["last_insert_id"].as_i64();
        if written.outcome == Outcome::Ok {
            return Some(path);
        }
    }
    post("api rollback", &format!("{path}/rollback?"), json!([]));
    None
}

/// Repeats the commit through any node, at times while the first request is still running.
fn commit_until_known(session: &mut Session, path: &str, once: &mut Once) {
    let path = format!("{path}/commit?timeout=5s");
    (once.keyed, once.tries) = (true, 0);
    once.verdict = loop {
        once.tries += 1;
        let node = session.any_node();
        let answer = if session.chance(20) {
            let limit = Duration::from_millis(session.rng.between(1, 10));
            session.post_with_limit("api commit", node, &path, "", None, limit)
        } else {
            session.post("api commit", node, &path, "", None)
        };
        match answer.status {
            Some(200) => break Outcome::Ok,
            Some(409) => break Outcome::Fail(answer.json["error"].to_string()),
            _ if session.context.quitting() => break Outcome::Unknown("the run is over".into()),
            _ => session.think(),
        }
    };
}

/// A transaction sees one state, so the sum counts whether it commits or not.
fn audit(worker: &mut Worker) {
    let began_us = worker.session.context.now_us();
    let mut stream = Stream::new(worker);
    let total: Result<i64, String> = stream
        .begin(false)
        .and_then(|()| (1..=ACCOUNTS as i64).map(|account| balance(&mut stream, account)).sum());
    if let Ok(total) = total {
        let (node, accounts) = (stream.last_node, ACCOUNTS as i64);
        let read = BankRead { node, level: "transaction", total, accounts, began_us };
        stream.worker.history.bank_reads.push(read);
    }
    stream.end(total.map(drop));
}
