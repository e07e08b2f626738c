//! `.restore` of SQL where a node's load would not do what the script says. A load is a transaction
//! of its own, so within a script's transaction the statements of the file join that one.

use crate::cli::shell::script::{Input, Script};
use crate::cli::shell::session::Session;
use crate::cli::shell::temporaries::Temporaries;
use anyhow::{Context, Result, bail, ensure};
use ferrolite_base::command::FeatureLevel;
use ferrolite_base::text::script::decode;
use ferrolite_sql::language::tokens::{Tokens, begins_with, mentions};
use ferrolite_sql::load::{has_magic, unpacked_stream};
use ferrolite_sql::policy::pragma;
use ferrolite_sql::policy::settings::PragmaSetting;
use ferrolite_sql::session::kind::{Control, Kind};
use std::fs::File;
use std::io::{Read, Seek};

/// A larger file would hardly fit into one request with the rest of the transaction.
const BYTES_MAX: usize = 64 << 20;

/// The statements of the first `BYTES_MAX` bytes, and whether that is all. `None`: a database.
fn read(mut file: &File) -> Result<Option<(Vec<Input>, bool)>> {
    let mut bytes = Vec::new();
    file.rewind()?;
    let read =
        unpacked_stream(file).and_then(|it| it.take(BYTES_MAX as u64).read_to_end(&mut bytes));
    file.rewind().and(read)?;
    if has_magic(&bytes) {
        return Ok(None);
    }
    let is_whole = bytes.len() < BYTES_MAX;
    let text = if is_whole { decode(bytes)? } else { String::from_utf8_lossy(&bytes).into_owned() };
    Ok(Some((Script::whole(&text), is_whole)))
}

pub fn join(session: &mut Session, name: &str, file: &File) -> Result<()> {
    let inputs = statements(session, file).with_context(|| {
        format!("{name} cannot be a part of the transaction. Restore it before BEGIN")
    })?;
    let before = session.script.replace(format!("{name}:"));
    session.run(inputs);
    session.script = before;
    Ok(())
}

/// The statements without the file's BEGIN and COMMIT, if they do the same as in a load.
fn statements(session: &mut Session, file: &File) -> Result<Vec<Input>> {
    let (all, is_whole) = read(file)?.context("it is a database file")?;
    ensure!(is_whole, "it has over {} MiB", BYTES_MAX >> 20);
    // Children may precede their parents, and a transaction cannot switch foreign keys off.
    let mut inputs = vec![Input::Sql("PRAGMA defer_foreign_keys = ON".to_owned(), 1)];
    let mut is_open = false;
    let mut has_other_keys = false;
    for input in all {
        let Input::Sql(sql, line) = &input else { bail!("it has a dot command") };
        match (Kind::of(sql), pragma::assignment(sql)) {
            (Kind::Control(Control::Begin(_)), _) if !is_open => is_open = true,
            (Kind::Control(Control::Commit), _) if is_open => is_open = false,
            (_, Some((PragmaSetting::ForeignKeys, on))) => {
                has_other_keys = session.has_foreign_keys()? != (on != 0)
            }
            (_, Some((PragmaSetting::DeferForeignKeys, _))) => {}
            (Kind::Control(_) | Kind::Vacuum, _) | (_, Some(_)) => bail!("see its line {line}"),
            _ => {
                let edits = begins_with(sql, &["pragma"]) && mentions(sql, "writable_schema");
                ensure!(!edits, "see its line {line}");
                let changes = ["delete", "update", "replace"];
                let acts = !begins_with(sql, &["create"])
                    && !mentions(sql, "sqlite_sequence")
                    && Tokens::new(sql).any(|it| changes.iter().any(|word| it.is(word)));
                ensure!(!(has_other_keys && acts), "line {line} needs its PRAGMA foreign_keys");
                inputs.push(input);
            }
        }
    }
    ensure!(!is_open, "its COMMIT is missing");
    Ok(inputs)
}

/// Fails if a load below feature level 9 could run the ON DELETE actions of a table that it drops,
/// or discard temporary objects.
pub fn check_old_load(session: &mut Session, name: &str, file: &File) -> Result<()> {
    // A small file is examined sooner than the node is asked.
    if file.metadata()?.len() >= 1 << 16 && !session.lacks(FeatureLevel::protects_children) {
        return Ok(());
    }
    let (inputs, is_whole) = match read(file) {
        Err(error) if session.lacks(FeatureLevel::protects_children) => return Err(error),
        read => read.ok().flatten().unwrap_or((Vec::new(), true)),
    };
    let texts = inputs.iter().filter_map(|input| match input {
        Input::Sql(sql, _) => Some(sql.as_str()),
        Input::Command(_) => None,
    });
    let mut temporaries = Temporaries::default();
    // What runs with the cluster's setting, and what with foreign keys on.
    let (mut unset, mut on) = (Vec::new(), Vec::new());
    let (mut keys, mut has_begun) = (None, false);
    // The rest may have any statement.
    for sql in texts.chain((!is_whole).then_some("DROP TABLE any")) {
        temporaries.note(sql);
        match (pragma::assignment(sql), keys) {
            // Within a transaction, OFF would have no effect.
            (Some((PragmaSetting::ForeignKeys, it)), _) if it != 0 || !has_begun => keys = Some(it),
            // A child counts wherever it is created.
            _ if begins_with(sql, &["create", "alter"]) => on.push(sql),
            (_, None) => unset.push(sql),
            (_, Some(0)) => {}
            _ => on.push(sql),
        }
        has_begun |= Kind::of(sql).writes() && !begins_with(sql, &["pragma"]);
    }
    ensure!(
        !(temporaries.are_left() && session.lacks(FeatureLevel::protects_temporary)),
        "the temporary tables and triggers of {name} would end with the load: drop them in it"
    );
    // A user who may only load cannot ask, and a load ignores the PRAGMAs of the shell.
    let drops = unset.iter().chain(&on).any(|sql| begins_with(sql, &["drop"]));
    let lacks = drops && session.lacks(FeatureLevel::protects_children);
    if lacks && session.cluster_has_foreign_keys().unwrap_or(false) {
        on.extend(unset);
    }
    ensure!(
        !(lacks && session.may_drop_parent(&on)),
        "below feature level 9, a DROP TABLE in {name} could delete child rows: run it with .read"
    );
    Ok(())
}
