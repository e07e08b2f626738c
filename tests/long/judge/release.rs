//! Compares this build with a release, at the feature level of that release.
//!
//! Two clusters run the program. Each has one node of either build, and they differ in which one
//! leads. So their answers come from different builds, and within a cluster both builds apply the
//! same entries, whose content and digest `replays` compares.

use crate::judge::answer::Answer;
use crate::judge::differences;
use crate::judge::program::{Call, Program, Route, starts_with_any};
use crate::judge::trial::{Check, Finding, Tally, contrast};
use crate::support::Launch;
use std::ffi::OsString;

/// The others are about reads, which have the results of this build's SQLite at every level.
pub const CHECKS: &[Check] = &[Check::Release, Check::Replays, Check::Commit, Check::Retry];

/// It changes nothing, but makes its request a write.
const WRITE: &str = "DROP TABLE IF EXISTS no_such_table";

/// The program of the release, if there is one to compare with.
pub fn server() -> Option<OsString> {
    std::env::var_os("FERROLITE_OLD_SERVER")
}

/// Starts the release in the place of this build.
pub fn instead(launch: Launch) -> Launch {
    let script = r#"shift && exec "$0" "$@""#;
    launch.starter(["sh".into(), "-c".into(), script.into(), server().expect("a release")])
}

fn is_read(sql: &str) -> bool {
    starts_with_any(sql, &["SELECT", "EXPLAIN", "PRAGMA"])
}

/// The same program, in which every query also goes through the log.
pub fn as_writes(program: &Program) -> Program {
    let mut calls = Vec::new();
    for call in &program.calls {
        calls.push(call.clone());
        let queries = call.statements().filter(|sql| sql.starts_with("SELECT"));
        let strings: Vec<_> = queries.map(|sql| vec![sql.to_owned()]).collect();
        if call.route.is_hrana() && !strings.is_empty() {
            calls.push(Call::plain(Route::Request, strings));
        }
    }
    for call in &mut calls {
        let writes = |sql| starts_with_any(sql, &["INSERT", "UPDATE", "DELETE"]);
        let may_be_read = matches!(call.route, Route::Request | Route::AtomicRequest);
        if may_be_read && !call.strings.is_empty() && !call.statements().any(writes) {
            call.strings.push(vec![WRITE.to_owned()]);
        }
    }
    Program { calls, ..program.clone() }
}

/// `ours` and `theirs` have the answers to each call, with this build and with the release leading.
pub fn compare(
    program: &Program,
    is_mode_concurrent: bool,
    [ours, theirs]: [&[Vec<Answer>]; 2],
    tally: &mut Tally,
) -> Result<(), Finding> {
    // After the largest rowid, each cluster draws its own.
    let is_extreme = |sql: &str| {
        program.omits_rowids && sql.replace("id - 922", "").contains("922337203685477580")
    };
    let predictable = &program.calls[..differences::predictable_calls(program, is_mode_concurrent)];
    let calls = predictable.iter().filter(|call| !call.strings.is_empty());
    let calls = calls.take_while(|call| !call.statements().any(is_extreme));
    for (call, (ours, theirs)) in calls.zip(ours.iter().zip(theirs)) {
        tally.compared += call.statements().count();
        compare_call(call, ours, theirs)?;
    }
    Ok(())
}

fn compare_call(call: &Call, ours: &[Answer], theirs: &[Answer]) -> Result<(), Finding> {
    let (texts, nothing) = (call.texts(), Answer::failed("no answer"));
    let mut in_transaction = false;
    for at in 0..ours.len().max(theirs.len()) {
        let [found, expected] = [ours, theirs].map(|all| all.get(at).unwrap_or(&nothing));
        let sql = texts.get(at).map_or("the end of the call", String::as_str);
        let is_local = differences::describes_node(sql) || sql.contains("'seen', * FROM noise");
        let is_excused = call.route.is_hrana() && !in_transaction && is_read(sql)
            || is_local && !found.is_failure() && !expected.is_failure();
        if found != expected && !is_excused {
            let symptom = format!("\"{}\" instead of \"{}\"", found.gist(), expected.gist());
            let detail = contrast(&format!("{:?}: {sql}", call.route), found, expected);
            return Err(Finding::new(Check::Release, symptom, detail));
        }
        in_transaction |= sql.starts_with("BEGIN");
        in_transaction &= !found.is_failure() && !differences::is_end(sql);
    }
    Ok(())
}
