//! Workloads of interactive transactions, and the loop of tests/outside/drivers/examples/retry.py.

use crate::client::{Client, Conflict, Value};
use crate::{Fallible, Random, application, tpcc, values};
use std::time::Duration;

const ATTEMPTS_MAX: u32 = 40;

/// The statements between BEGIN and COMMIT. Returns how much they add to the sum that the script
/// checks afterwards, or nothing to roll back.
pub type Body = Box<dyn Fn(&mut Client) -> Fallible<Option<i64>>>;

pub struct Transaction {
    pub writes: bool,
    pub body: Body,
}

fn rewrite(id: i64, inserts: bool) -> Body {
    Box::new(move |client| {
        let row = client.one("SELECT balance FROM own WHERE id = $1 FOR UPDATE", &values![id])?;
        let balance = row.integer(0, 0)? + 1;
        client.one("UPDATE own SET balance = $1 WHERE id = $2", &values![balance, id])?;
        if inserts {
            client.one("INSERT INTO events (name) VALUES ($1) RETURNING id", &values!["paid"])?;
        }
        Ok(Some(1))
    })
}

/// A transaction like TPC-B's at scale 1, and its amount.
pub fn tpcb(random: &mut Random) -> (Vec<(&'static str, Vec<Value>)>, i64) {
    let [account, teller, sum] = [100_000, 10, 5000].map(|highest| random.between(1, highest));
    let statements = vec![
        ("UPDATE accounts SET balance = balance + $1 WHERE id = $2", values![sum, account].into()),
        ("SELECT balance FROM accounts WHERE id = $1", values![account].into()),
        ("UPDATE tellers SET balance = balance + $1 WHERE id = $2", values![sum, teller].into()),
        ("UPDATE branches SET balance = balance + $1 WHERE id = 1", values![sum].into()),
        (
            "INSERT INTO history VALUES ($1, $2, $3, CURRENT_TIMESTAMP)",
            values![teller, account, sum].into(),
        ),
    ];
    (statements, sum)
}

/// Clients are numbered from 0. Returns nothing if the workload has no transactions.
pub fn next(workload: &str, client: i64, random: &mut Random) -> Option<Transaction> {
    let body: Body = match workload {
        "tpcc" => return Some(tpcc::next(client, random)),
        "application" => {
            let kind = random.0.below(application::KINDS as u64) as usize;
            return Some(application::transaction(kind, client + 1));
        }
        "own" => rewrite(client + 1, false),
        "own-insert" => rewrite(client + 1, true),
        "hot" => rewrite(if client < 4 { 1 } else { client + 1 }, false),
        "one-row" => rewrite(1, false),
        "tpcb" => {
            let (statements, sum) = tpcb(random);
            Box::new(move |client| {
                statements
                    .iter()
                    .try_for_each(|(sql, values)| client.one(sql, values).map(drop))?;
                Ok(Some(sum))
            })
        }
        _ => return None,
    };
    Some(Transaction { writes: true, body })
}

impl Transaction {
    fn attempt(&self, client: &mut Client, begin: &'static str) -> Fallible<i64> {
        let only_reads = !self.writes && begin == "BEGIN IMMEDIATE";
        client.run(if only_reads { "BEGIN" } else { begin }, &[])?;
        let adds = (self.body)(client)?;
        client.run(if adds.is_some() { "COMMIT" } else { "ROLLBACK" }, &[])?;
        Ok(adds.unwrap_or(0))
    }

    /// Returns what it has added, and the number of retries.
    pub fn run(
        &self,
        client: &mut Client,
        begin: &'static str,
        random: &mut Random,
    ) -> Fallible<(i64, u32)> {
        for attempt in 1..=ATTEMPTS_MAX {
            match self.attempt(client, begin) {
                Err(error) if error.is::<Conflict>() => {}
                outcome => return Ok((outcome?, attempt - 1)),
            }
            match client.run("ROLLBACK", &[]) {
                Err(error) if !error.is::<Conflict>() => return Err(error),
                _ => {}
            }
            std::thread::sleep(Duration::from_micros(random.between(0, 50_000) as u64) * attempt);
        }
        Err(format!("a transaction has starved: {ATTEMPTS_MAX} conflicts").into())
    }
}
