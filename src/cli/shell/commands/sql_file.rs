//! `.restore` of SQL where a node's load would not do what the script says. A load is a transaction
//! of its own, so within a script's transaction the statements of the file join that one.

use crate::cli::shell::script::{Input, Script};
use crate::cli::shell::session::Session;
use anyhow::{Context, Result, bail, ensure};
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

fn read(mut file: &File) -> Result<Vec<Input>> {
    let mut bytes = Vec::new();
    file.rewind()?;
    unpacked_stream(file)?.take(BYTES_MAX as u64).read_to_end(&mut bytes)?;
    ensure!(!has_magic(&bytes), "it is a database file");
    ensure!(bytes.len() < BYTES_MAX, "it has over {} MiB", BYTES_MAX >> 20);
    Ok(Script::whole(&decode(bytes)?))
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
    // Children may precede their parents, and a transaction cannot switch foreign keys off.
    let mut inputs = vec![Input::Sql("PRAGMA defer_foreign_keys = ON".to_owned(), 1)];
    let mut is_open = false;
    let mut has_other_keys = false;
    for input in read(file)? {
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
