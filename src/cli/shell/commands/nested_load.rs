//! `.restore` and `.boot` within a script's transaction. A node loads a file in a transaction of
//! its own, so the load waits for the script's COMMIT, and then runs first. If the order matters,
//! the statements of the file join the script's transaction instead.

use crate::cli::shell::held::{Held, Need};
use crate::cli::shell::refusals::destroys;
use crate::cli::shell::script::{Input, Script};
use crate::cli::shell::session::Session;
use crate::cli::shell::steps::{self, Action, lower};
use anyhow::{Result, ensure};
use ferrolite_base::text::script::decode;
use ferrolite_sql::language::tokens::{Token, Tokens, mentions};
use ferrolite_sql::load::unpacked_stream;
use ferrolite_sql::policy::pragma;
use ferrolite_sql::policy::settings::PragmaSetting;
use ferrolite_sql::session::kind::{Control, Kind};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};

/// A larger file would hardly fit into one request with the rest of the transaction.
const BYTES_MAX: u64 = 64 << 20;

pub fn run(
    session: &mut Session,
    name: &str,
    replaces_all: bool,
    command: fn(&mut Session, &[String]) -> Result<()>,
) -> Result<()> {
    let obstacle = format!("{name} cannot be loaded within a transaction");
    let (mut tables, mut copies) = (Vec::new(), false);
    if session.held.as_ref().is_some_and(Held::has_writes) {
        ensure!(!replaces_all, "{obstacle} that has written");
        (tables, copies) = named_tables(name)?;
    } else {
        session.catch_up(Need::Command)?;
    }
    let must_follow = copies || session.has_used(&tables);
    if must_follow && let Some(inputs) = as_statements(session, name, &tables)? {
        session.print_message(format_args!("The statements of {name} join the transaction."));
        let before = session.script.replace(format!("{name}:"));
        session.run(inputs);
        session.script = before;
        return Ok(());
    }
    session.fall_back(obstacle)?;
    let arguments = [name.to_owned()];
    session.admit(tables, Box::new(move |it| command(it, &arguments)))?;
    if let Some(held) = &mut session.held {
        held.is_divisible |= must_follow;
    }
    Ok(())
}

/// The tables that the file names, in lower case, and whether it copies rows. A copy may read any
/// table, as through a view.
fn named_tables(name: &str) -> Result<(Vec<String>, bool)> {
    let (mut named, mut copies) = (BTreeSet::new(), false);
    let mut note = |input: Input| {
        let Input::Sql(sql, _) = input else { return };
        let step = steps::step(&sql);
        let is_update = step.action == Action::Update;
        let runs_now = !matches!(step.action, Action::Other | Action::CreateTrigger(_));
        let mut is_table = false;
        for token in Tokens::new(&sql) {
            copies |= runs_now && token.is("select") || token.is("from") && is_update;
            // These may stand between the keyword and the name.
            let is_filler = is_table
                && ["if", "not", "exists", "or", "replace", "ignore", "main", "."]
                    .iter()
                    .any(|word| token.name().eq_ignore_ascii_case(word));
            let is_name = is_table && !is_filler && !matches!(token, Token::Symbol(_));
            named.extend(is_name.then(|| lower(token)));
            is_table = is_filler
                || ["into", "table", "update", "from"].iter().any(|it| token.is(it))
                || token.is("on") && step.action == Action::Other;
        }
        named.insert(step.table);
    };
    let mut script = Script::new(false);
    for line in BufReader::new(unpacked_stream(File::open(name)?)?).split(b'\n') {
        // That also finds the names in UTF-16.
        let line = String::from_utf8_lossy(&line?).replace(['\0', '\u{fffd}'], "");
        script.line(&line).into_iter().for_each(&mut note);
    }
    script.end().into_iter().for_each(note);
    named.remove("");
    Ok((Vec::from_iter(named), copies))
}

/// The statements of the file without its BEGIN and COMMIT. `None`: they are too many, or would do
/// something else in the script's transaction than in a load.
fn as_statements(
    session: &mut Session,
    name: &str,
    tables: &[String],
) -> Result<Option<Vec<Input>>> {
    let mut bytes = Vec::new();
    if unpacked_stream(File::open(name)?)?.take(BYTES_MAX).read_to_end(&mut bytes)? as u64
        == BYTES_MAX
    {
        return Ok(None);
    }
    let mut script = Script::new(false);
    let mut all = script.lines(&decode(bytes)?);
    all.extend(script.end());
    // Children may precede their parents, and a transaction cannot switch foreign keys off.
    let mut inputs = vec![Input::Sql("PRAGMA defer_foreign_keys = ON".to_owned(), 1)];
    let mut is_open = false;
    let mut foreign_keys = None;
    let mut may_cascade = false;
    let mut parents = Vec::new();
    for input in all {
        let Input::Sql(sql, _) = &input else { return Ok(None) };
        match (Kind::of(sql), pragma::assignment(sql)) {
            (Kind::Control(Control::Begin(_)), _) if !is_open => is_open = true,
            (Kind::Control(Control::Commit), _) if is_open => is_open = false,
            (_, Some((PragmaSetting::ForeignKeys, on))) => _ = foreign_keys.get_or_insert(on != 0),
            (_, Some((PragmaSetting::DeferForeignKeys, _))) => {}
            (Kind::Control(_) | Kind::Vacuum, _) | (_, Some(_)) => return Ok(None),
            _ if mentions(sql, "writable_schema") => return Ok(None),
            _ => {
                may_cascade |= destroys(sql);
                parents.extend(steps::parents(sql));
                inputs.push(input);
            }
        }
    }
    parents.extend(session.parents());
    may_cascade &= parents.iter().any(|parent| tables.contains(parent));
    let fits = session.held.as_ref().is_some_and(|held| held.has_room_for(inputs.len()));
    let differs = may_cascade && !session.has_foreign_keys_as(foreign_keys);
    Ok((fits && !is_open && !differs).then_some(inputs))
}
