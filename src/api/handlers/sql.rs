//! `/db/sql`: checks the syntax of statements, and shows them with random and time functions
//! replaced by values, as rqlite's clients expect. Nothing runs, so the tables need not exist.
//!
//! With the parameter `split`, a string may contain several statements, and each of them has its
//! own result. So a client can split a text from a user at the right positions.

use super::json_statements;
use super::nodes::finish;
use crate::engine::Response;
use crate::front::ApiCall;
use crate::params::Flag;
use crate::reply::{self, ApiReply};
use crate::rewrite::{self, Replacements};
use ferrolite_base::command::{ResponseLimit, ValueRef};
use ferrolite_base::sys::{admission, budget, held};
use ferrolite_replica::coordinator::{SyntaxChecker, split_statements};
use ferrolite_sql::json::ObjectWriter;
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
    let mut written = Ok(());
    object.with("results", |out| written = write_results(&call, &checker, &texts, out));
    if let Some(time) = call.time() {
        object.f64("time", time);
    }
    object.end();
    reply.send(match written {
        Ok(()) => reply::json(finish(&call, out)),
        Err(refusal) => refusal,
    });
}

fn write_results(
    call: &ApiCall,
    checker: &SyntaxChecker,
    texts: &[String],
    out: &mut Vec<u8>,
) -> Result<(), Response> {
    // The request has reserved memory for two more copies of its text.
    let reserved_bytes = 2 * texts.iter().map(String::len).sum::<usize>();
    let copies = if call.params.has(Flag::Pretty) { 3 } else { 1 };
    let make_room = |bytes: usize| {
        let bytes_max = budget::get().read_bytes_max;
        if copies * bytes > bytes_max {
            let text = format_args!(
                "the result needs more than {} MiB of memory: check less SQL at once, or raise \
                 -memory-budget",
                bytes_max >> 20
            );
            return Err(reply::text_error(413, text));
        }
        match held::reserve((copies * bytes).saturating_sub(reserved_bytes)) {
            true => Ok(()),
            false => Err(reply::text_error(503, admission::TEXT_RESULTS_BUSY)),
        }
    };
    let is_split = call.params.has(Flag::Split);
    let parts = texts.iter().filter(|_| is_split).flat_map(|text| split_statements(text));
    let whole = texts.iter().filter(|_| !is_split).map(String::as_str);
    out.push(b'[');
    for (at, sql) in parts.chain(whole).enumerate() {
        out.extend((at > 0).then_some(b','));
        let with_original = out.len() + json_bytes(sql);
        // The rewritten text is about as long, and takes memory before it can be measured.
        make_room(with_original + sql.len())?;
        let (name, text) = match checker.check(sql) {
            Ok(()) => ("rewritten", rewrite(call, sql)),
            Err(error) => ("error", error.to_string()),
        };
        make_room(with_original + json_bytes(&text))?;
        let mut object = ObjectWriter::new(out);
        object.string("original", sql);
        object.string(name, &text);
        object.end();
    }
    out.push(b']');
    Ok(())
}

fn json_bytes(text: &str) -> usize {
    ResponseLimit::of_any_size().bytes_of("", ValueRef::Text(text.as_bytes())) as usize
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
