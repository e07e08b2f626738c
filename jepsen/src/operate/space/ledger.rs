//! The writes and their answers. Each write also deletes a token of its own, because a full cluster
//! takes only deletes. So the tokens tell which were applied, and those tell the rest of the content.

use super::disk::MIB;
use crate::client::{ask, rows, says_unknown};
use crate::http::{Client, Reply};
use crate::operate::{Failure, because, failure};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// Two rows fill a page.
const ROW_BYTES: u64 = 1900;
const ROWS_PER_MIB: u64 = MIB / 2048;
/// A sample takes a page of the table and an overflow page.
const SAMPLE_BYTES: u64 = 8000;
pub(super) const SAMPLES_PER_MIB: u64 = 128;
/// Spreads the samples that are spared over their batch.
const STRIDE: u64 = 37;
const TOKENS: u64 = 20_000;

#[derive(Clone, Copy, Debug)]
pub(super) enum Write {
    /// So many MiB of rows.
    Insert(u64),
    /// A MiB of rows that do not compress.
    Samples,
    /// The rows that the write with this token has added, but for so many in each 128.
    Expire(u64, u64),
    /// Every row.
    Update,
    /// Every second row, which changes every page.
    Delete,
    /// So many hundred documents, with a merge of the whole index.
    Text(u64),
    /// The first so many rows.
    Purge(usize),
    /// All rows, which changes few pages.
    Clear,
    /// Nothing else that the ledger knows of.
    Token,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Acknowledged,
    Refused,
    Unknown,
}

impl Answer {
    /// For a request that is one transaction.
    pub(super) fn of(reply: &io::Result<Reply>) -> Answer {
        match reply.as_ref().map(|reply| (reply.status, reply.text())) {
            Ok((200, text)) if !text.contains("\"error\"") => Answer::Acknowledged,
            Ok((200, text)) if !says_unknown(&text) => Answer::Refused,
            Ok((507, _)) => Answer::Refused,
            _ => Answer::Unknown,
        }
    }

    /// For each token whose [`Ledger::receipt`] was a transaction of the request.
    pub(super) fn of_receipts(reply: &io::Result<Reply>) -> impl Fn(usize) -> Answer + use<> {
        let text = reply.as_ref().map(Reply::text).unwrap_or_default();
        let token = |rest: &str| rest.split_once('"')?.0.parse::<usize>().ok();
        let seen = BTreeSet::from_iter(text.split("\"token ").filter_map(token));
        let is_known = Answer::of(reply) != Answer::Unknown && !says_unknown(&text);
        move |token| match seen.contains(&token) {
            true => Answer::Acknowledged,
            false if is_known => Answer::Refused,
            false => Answer::Unknown,
        }
    }
}

/// The token of a write is its position.
#[derive(Default)]
pub(super) struct Ledger(pub(super) Vec<(Write, Answer)>);

pub(super) fn numbers(count: u64) -> String {
    format!("WITH RECURSIVE s(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM s LIMIT {count})")
}

impl Ledger {
    pub(super) fn schema() -> [String; 5] {
        [
            "CREATE TABLE rows(id INTEGER PRIMARY KEY, version INT, body)".into(),
            "CREATE VIRTUAL TABLE texts USING fts5(body)".into(),
            "CREATE TABLE heap(body)".into(),
            "CREATE TABLE tokens(id INTEGER PRIMARY KEY)".into(),
            format!("INSERT INTO tokens {} SELECT i FROM s", numbers(TOKENS)),
        ]
    }

    /// Deletes a token, and names it in the response.
    pub(super) fn receipt(token: usize) -> String {
        format!("DELETE FROM tokens WHERE id = {token} RETURNING 'token ' || id")
    }

    /// Notes a write, and returns its statements.
    pub(super) fn begin(&mut self, write: Write) -> Vec<String> {
        let token = self.0.len() as u64;
        assert!(token < TOKENS, "a sequence is short");
        self.0.push((write, Answer::Unknown));
        let mut statements = match write {
            Write::Insert(mib) => vec![format!(
                "INSERT INTO rows {} SELECT {} + i, 0, zeroblob({ROW_BYTES}) FROM s",
                numbers(mib * ROWS_PER_MIB),
                token * MIB
            )],
            Write::Samples => vec![format!(
                "INSERT INTO rows {} SELECT {} + i, 0, randomblob({SAMPLE_BYTES}) FROM s",
                numbers(SAMPLES_PER_MIB),
                token * MIB
            )],
            Write::Expire(batch, spared) => vec![format!(
                "DELETE FROM rows WHERE id >= {} AND id < {} \
                 AND id * {STRIDE} % {SAMPLES_PER_MIB} >= {spared}",
                batch * MIB,
                (batch + 1) * MIB
            )],
            Write::Update => vec!["UPDATE rows SET version = version + 1".into()],
            Write::Delete => vec![format!("DELETE FROM rows WHERE id % 2 = {}", token % 2)],
            Write::Text(hundreds) => vec![
                format!(
                    "INSERT INTO texts {} SELECT replace(hex(randomblob(1000)), 'A', ' ') FROM s",
                    numbers(hundreds * 100)
                ),
                "INSERT INTO texts(texts) VALUES('optimize')".into(),
            ],
            Write::Purge(count) => vec![format!(
                "DELETE FROM rows WHERE id IN (SELECT id FROM rows ORDER BY id LIMIT {count})"
            )],
            Write::Clear => vec!["DELETE FROM rows".into()],
            Write::Token => Vec::new(),
        };
        statements.push(format!("DELETE FROM tokens WHERE id = {token}"));
        statements
    }

    pub(super) fn answered(&mut self, answer: Answer) {
        self.0.last_mut().expect("a write has begun").1 = answer;
    }

    /// The most that a write adds which may still be applied.
    pub(super) fn largest_open_bytes(&self) -> u64 {
        let bytes = |write: &(Write, Answer)| match *write {
            (Write::Insert(mib), Answer::Unknown) => mib * MIB,
            _ => 0,
        };
        self.0.iter().map(bytes).max().unwrap_or(0)
    }

    /// Checks a replica that has applied the last write. With `content`, all rows are read.
    pub(super) fn check(&self, name: &str, mut node: Client, content: bool) -> Result<(), Failure> {
        let mut read = |sql: &str| {
            let answer = ask(&mut node, "/db/query?level=none", &json!([sql]), None);
            let answer = answer.map_err(|outcome| format!("{name}: {outcome:?}"));
            let values = rows(&answer.map_err(because("a read fails"))?).concat();
            Ok::<_, Failure>(Vec::from_iter(values.iter().map(|it| it.as_u64().unwrap_or(0))))
        };
        let left = BTreeSet::from_iter(read(&format!(
            "SELECT id FROM tokens WHERE id < {}",
            self.0.len()
        ))?);
        let (mut versions, mut texts) = (BTreeMap::<u64, u64>::new(), 0);
        for (token, &(write, answer)) in (0..).zip(&self.0) {
            let text = || format!("{name}: write {token}, {write:?}");
            match (answer, left.contains(&token)) {
                (Answer::Acknowledged, true) => return failure("a write is lost", text()),
                (Answer::Refused, false) => return failure("a refused write is applied", text()),
                (_, false) if content => match write {
                    Write::Insert(mib) => {
                        versions.extend((0..mib * ROWS_PER_MIB).map(|i| (token * MIB + i, 0)))
                    }
                    Write::Samples => {
                        versions.extend((0..SAMPLES_PER_MIB).map(|i| (token * MIB + i, 0)))
                    }
                    Write::Expire(batch, spared) => versions.retain(|id, _| {
                        id / MIB != batch || id * STRIDE % SAMPLES_PER_MIB < spared
                    }),
                    Write::Update => versions.values_mut().for_each(|version| *version += 1),
                    Write::Delete => versions.retain(|id, _| id % 2 != token % 2),
                    Write::Text(hundreds) => texts += hundreds * 100,
                    Write::Purge(count) => (0..count).for_each(|_| _ = versions.pop_first()),
                    Write::Clear => versions.clear(),
                    Write::Token => {}
                },
                _ => {}
            }
        }
        if !content {
            return Ok(());
        }
        // SQLite does not notice a hole in place of the last overflow page of a row.
        let zeroed = read(&format!(
            "SELECT id FROM rows WHERE length(body) = {SAMPLE_BYTES} \
             AND substr(body, -16) = zeroblob(16) LIMIT 5"
        ))?;
        if !zeroed.is_empty() {
            return failure("a row has lost its content", format!("{name}: {zeroed:?}"));
        }
        let expected =
            [versions.len() as u64, versions.keys().sum(), versions.values().sum(), texts];
        match read(
            "SELECT count(*), sum(id), sum(version), (SELECT count(*) FROM texts) FROM rows",
        )? {
            found if found == expected => Ok(()),
            found => {
                failure("a write is half applied", format!("{name}: {found:?}, not {expected:?}"))
            }
        }
    }
}
