//! `/db/sql`: checks the syntax of statements, and shows them with random and time functions
//! replaced by values, as rqlite's clients expect. Nothing runs, so the tables need not exist.
//!
//! With the parameter `split`, a string may contain several statements, and each of them has its
//! own result. So a client can split a text from a user at the right positions.

use super::json_statements;
use super::nodes::finish;
use crate::front::ApiCall;
use crate::params::Flag;
use crate::reply::{self, ApiReply};
use crate::rewrite::{self, Replacements};
use ferrolite_replica::coordinator::{SyntaxChecker, split_statements};
use ferrolite_sql::json::{ObjectWriter, write_array};
use std::hash::{BuildHasher, RandomState};
use std::time::{SystemTime, UNIX_EPOCH};

/// The Unix epoch as a Julian day number.
const UNIX_EPOCH_JULIAN_DAY: f64 = 2_440_587.5;
const DAY_S: f64 = 86_400.0;

pub fn handle(mut call: ApiCall, reply: ApiReply) {
    let texts: Vec<String> = if call.request.method == "GET" {
        match call.params.q.take() {
            Some(sql) => vec![sql],
            None => return reply.send(reply::text_error(400, "query not specified")),
        }
    } else {
        match json_statements(&mut call) {
            Ok(statements) => statements.into_iter().map(|statement| statement.sql).collect(),
            Err(response) => return reply.send(response),
        }
    };
    let Some(checker) = SyntaxChecker::new() else {
        return reply.send(reply::text_error(500, "out of memory"));
    };
    let mut out = Vec::new();
    let mut object = ObjectWriter::new(&mut out);
    object.with("results", |out| {
        let split =
            |text| if call.params.has(Flag::Split) { split_statements(text) } else { vec![text] };
        let statements = texts.iter().flat_map(|text| split(text.as_str()));
        write_array(out, statements, |out, sql| analyse(&call, &checker, sql, out));
    });
    if let Some(time) = call.time() {
        object.f64("time", time);
    }
    object.end();
    reply.send(reply::json(finish(&call, out)));
}

fn analyse(call: &ApiCall, checker: &SyntaxChecker, sql: &str, out: &mut Vec<u8>) {
    let mut object = ObjectWriter::new(out);
    object.string("original", sql);
    match checker.check(sql) {
        Ok(()) => object.string("rewritten", &rewrite(call, sql)),
        Err(error) => object.string("error", &error.to_string()),
    }
    object.end();
}

fn rewrite(call: &ApiCall, sql: &str) -> String {
    // These numbers are only shown, so that the random keys of a hash map are good enough.
    let mut random = || RandomState::new().hash_one(0);
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let julian_day = UNIX_EPOCH_JULIAN_DAY + since_epoch.as_secs_f64() / DAY_S;
    let keep_random = call.params.has(Flag::NoRewriteRandom);
    let keep_time = call.params.has(Flag::NoRewriteTime);
    rewrite::render(
        sql,
        Replacements {
            random: if keep_random { None } else { Some(&mut random) },
            julian_day: if keep_time { None } else { Some(julian_day) },
        },
    )
}
