//! How a client sends statements by each route, and what it learns. Each route but an import
//! stores all of them or none.

use super::judge::Told;
use super::shapes::{Program, Statement, layout};
use super::step::{Format, Route, Verb, Work};
use super::wire::{Digest, Wire, socket_request};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// Longer than the `timeout` of the requests. A node may let work wait for so long.
const ANSWER_LIMIT: Duration = Duration::from_secs(150);
const CLOSE: &str = r#"{"type":"close"}"#;

/// A request that many clients can send.
pub(super) struct Request {
    route: Option<Route>,
    /// The method and the URL.
    target: String,
    body: String,
}

fn joined<T>(items: impl IntoIterator<Item = T>, text: impl Fn(T) -> String) -> String {
    Vec::from_iter(items.into_iter().map(text)).join(",")
}

/// The body of rqlite's protocol.
pub(super) fn array(statements: &[Statement]) -> String {
    let one = |it: &Statement| match it.parameters.is_empty() {
        true => format!("\"{}\"", it.sql),
        false => format!("[\"{}\",\"{}\"]", it.sql, it.parameters.join("\",\"")),
    };
    format!("[{}]", joined(statements, one))
}

fn stmt(statement: &Statement) -> String {
    let args = joined(&statement.parameters, |it| format!(r#"{{"type":"text","value":"{it}"}}"#));
    format!(r#""stmt":{{"sql":"{}","args":[{args}]}}"#, statement.sql)
}

/// A batch of Hrana that ends at its first error. Several statements get a transaction, unless they
/// are in one.
pub(super) fn batch(statements: &[Statement], is_in_transaction: bool) -> String {
    let word = |sql: &str| Statement::from(sql.to_owned());
    let (begin, commit) = (word("BEGIN"), word("COMMIT"));
    let wraps = statements.len() > 1 && !is_in_transaction;
    let all = wraps.then_some(&begin).into_iter().chain(statements).chain(wraps.then_some(&commit));
    let ok = |at: usize| format!(r#"{{"type":"ok","step":{at}}}"#);
    let mut steps = joined(all.enumerate(), |(at, it)| match at {
        0 => format!("{{{}}}", stmt(it)),
        _ => format!(r#"{{"condition":{},{}}}"#, ok(at - 1), stmt(it)),
    });
    if wraps {
        let (committed, rollback) = (ok(statements.len() + 1), stmt(&word("ROLLBACK")));
        steps += &format!(r#",{{"condition":{{"type":"not","cond":{committed}}},{rollback}}}"#);
    }
    format!(r#""batch":{{"steps":[{steps}]}}"#)
}

pub(super) fn execute(sql: &str) -> String {
    format!(r#"{{"type":"execute","stmt":{{"sql":"{sql}"}}}}"#)
}

pub(super) fn pipeline(baton: Option<&str>, requests: &[&str]) -> String {
    let baton = baton.map_or("null".into(), |it| format!("\"{it}\""));
    format!(r#"{{"baton":{baton},"requests":[{}]}}"#, requests.join(","))
}

/// The body that ends a stream, and its transaction.
pub(super) fn closing(baton: &str) -> String {
    pipeline(Some(baton), &[CLOSE])
}

fn file(work: Work) -> String {
    let (rows, each) = layout(work.shape, work.size.bytes());
    let text = "x".repeat(each);
    match work.route {
        Route::Csv => format!("a,b\n{}", format!("1,{text}\n").repeat(rows)),
        _ => format!("{{\"a\":1,\"b\":\"{text}\"}}\n").repeat(rows),
    }
}

impl Request {
    pub(super) fn of(work: Work, program: &Program, table: &str, is_to_edge: bool) -> Request {
        let statements = &program.statements;
        let hrana = |inside| match statements.as_slice() {
            [only] => format!(r#""type":"execute",{}"#, stmt(only)),
            _ => format!(r#""type":"batch",{}"#, batch(statements, inside)),
        };
        let body = match work.route {
            Route::Load => statements.iter().flat_map(|it| [&it.sql, ";\n"]).collect(),
            Route::Csv | Route::Json => file(work),
            Route::Pipeline => pipeline(None, &[&format!("{{{}}}", hrana(false)), CLOSE]),
            Route::Session => {
                let begin = if work.verb == Verb::Read { "BEGIN" } else { "BEGIN CONCURRENT" };
                // If the transaction does not begin, nothing may run outside it.
                let all = [&[Statement::from(begin.to_owned())], &statements[..]].concat();
                pipeline(None, &[&format!(r#"{{"type":"batch",{}}}"#, batch(&all, true))])
            }
            Route::Cursor => format!(r#"{{"baton":null,{}}}"#, batch(statements, false)),
            Route::Socket => socket_request(&format!(r#"{{"stream_id":1,{}}}"#, hrana(false))),
            _ => array(statements),
        };
        let level = if is_to_edge { "level=none&" } else { "" };
        let path = match work.route {
            Route::Execute => "/db/execute?".into(),
            Route::Queue => "/db/execute?queue&wait&".into(),
            Route::Load => "/db/load?".into(),
            Route::Csv => format!("/db/import?table={table}&format=csv&header=1&"),
            Route::Json => format!("/db/import?table={table}&format=json&"),
            Route::None | Route::Weak | Route::Linearizable | Route::Strong => {
                format!("/db/query?level={}&", work.route)
            }
            Route::Exact => format!("/db/query?exact&{level}"),
            Route::Request => format!("/db/request?{level}"),
            Route::StrongRequest => "/db/request?level=strong&".into(),
            Route::Transaction => "/db/transactions?mode=concurrent&".into(),
            Route::Pipeline | Route::Session => format!("/v2/pipeline?{level}"),
            Route::Cursor => format!("/v3/cursor?{level}"),
            Route::Socket => format!("/?{level}"),
            Route::Outbox => "/db/outbox".into(),
            Route::Check => "/db/sql".into(),
        };
        let target = match work.route {
            Route::Socket => path + "timeout=120s",
            Route::Outbox | Route::Check => format!("POST {path}"),
            _ => format!("POST {path}timeout=120s"),
        };
        Request { route: Some(work.route), target, body }
    }

    pub(super) fn backup(format: Format) -> Request {
        let query = match format {
            Format::File => "fmt=delete",
            Format::Sql => "fmt=sql",
            Format::Compressed => "compress",
            Format::Vacuumed => "vacuum",
        };
        let target = format!("GET /db/backup?{query}&timeout=120s");
        Request { route: None, target, body: String::new() }
    }

    pub(super) fn send(&self, to: SocketAddr, is_slow: bool) -> Told {
        Told::of(self.converse(to, is_slow))
    }

    /// Returns the response that decides.
    fn converse(&self, to: SocketAddr, is_slow: bool) -> io::Result<Digest> {
        let mut wire = Wire::open(to, ANSWER_LIMIT, is_slow)?;
        if self.route == Some(Route::Socket) {
            let greeting = wire.upgrade(&self.target)?;
            return if greeting.error().is_some() {
                Ok(greeting)
            } else {
                wire.exchange(&self.body)
            };
        }
        let first = wire.call(&self.target, &self.body)?;
        let is_fine = first.error().is_none();
        let (target, body) = match (self.route, first.field("transaction"), first.field("baton")) {
            (Some(Route::Transaction), Some(id), _) => {
                let end = if is_fine { "commit?timeout=120s" } else { "rollback" };
                (format!("POST /db/transactions/{id}/{end}"), String::new())
            }
            (Some(Route::Session), _, Some(baton)) if is_fine => {
                (self.target.clone(), pipeline(Some(&baton), &[&execute("COMMIT"), CLOSE]))
            }
            (Some(Route::Session), _, Some(baton)) => (self.target.clone(), closing(&baton)),
            _ => return Ok(first),
        };
        let last = Wire::open(to, ANSWER_LIMIT, false).and_then(|mut it| it.call(&target, &body));
        if is_fine { last } else { Ok(first) }
    }
}
