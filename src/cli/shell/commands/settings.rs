//! The commands that change how the shell works: `.mode`, `.output`, `.timer` and the like.

use super::write;
use crate::cli::shell::format::Mode;
use crate::cli::shell::session::{Flavor, Session};
use crate::cli::shell::watch;
use anyhow::{Context, Result, bail};

/// The levels of `.consistency`.
const LEVELS: [&str; 4] = ["none", "weak", "linearizable", "strong"];

fn word(is_on: bool) -> &'static str {
    if is_on { "on" } else { "off" }
}

/// Shows a setting, or changes it.
fn switch(
    session: &mut Session,
    arguments: &[String],
    setting: fn(&mut Session) -> &mut bool,
) -> Result<()> {
    let setting = setting(session);
    match arguments.first().map(String::as_str) {
        None => {
            let text = word(*setting);
            return write(session, text);
        }
        Some("on") => *setting = true,
        Some("off") => *setting = false,
        Some(other) => bail!("invalid option '{other}'. Use 'on' or 'off' (default)"),
    }
    Ok(())
}

pub fn bail(session: &mut Session, arguments: &[String]) -> Result<()> {
    switch(session, arguments, |session| &mut session.settings.stops_at_error)
}

pub fn blob_array(session: &mut Session, arguments: &[String]) -> Result<()> {
    switch(session, arguments, |session| &mut session.settings.blob_array)
}

/// `on` and `off` are words of sqlite3 and rqlite. Everything else watches tables.
pub fn changes(session: &mut Session, arguments: &[String]) -> Result<()> {
    let is_switch = matches!(arguments, [word] if word == "on" || word == "off");
    if session.flavor == Flavor::Ferrolite && !is_switch {
        return watch::run(session, arguments);
    }
    switch(session, arguments, |session| &mut session.settings.changes)
}

pub fn force_writes(session: &mut Session, arguments: &[String]) -> Result<()> {
    switch(session, arguments, |session| &mut session.settings.force_writes)
}

pub fn timer(session: &mut Session, arguments: &[String]) -> Result<()> {
    switch(session, arguments, |session| &mut session.settings.timer)
}

pub fn headers(session: &mut Session, arguments: &[String]) -> Result<()> {
    switch(session, arguments, |session| &mut session.settings.with_header)
}

pub fn consistency(session: &mut Session, arguments: &[String]) -> Result<()> {
    let Some(wanted) = arguments.first() else {
        let level = level_in_effect(session);
        return write(session, level);
    };
    let level = LEVELS.into_iter().find(|level| level == wanted);
    let level = level.with_context(|| {
        format!("invalid consistency '{wanted}'. Use 'none', 'weak', 'linearizable', or 'strong'")
    })?;
    session.settings.consistency = Some(level);
    Ok(())
}

/// The level that the user has chosen, or else the node's default.
fn level_in_effect(session: &mut Session) -> &'static str {
    match session.settings.consistency {
        Some(level) => level,
        None if session.nodes.is_edge_replica() => "none",
        None => "weak",
    }
}

pub fn mode(session: &mut Session, arguments: &[String]) -> Result<()> {
    let Some(wanted) = arguments.first() else {
        return write(session, session.settings.mode.name());
    };
    let mode = Mode::named(wanted).with_context(|| match session.flavor {
        Flavor::Rqlite => {
            format!("invalid mode '{wanted}'. Use 'column', 'csv', 'json', or 'line'")
        }
        Flavor::Ferrolite => {
            let names = Mode::ALL.map(|mode| format!("'{}'", mode.name())).join(", ");
            format!("invalid mode '{wanted}'. Use one of {names}")
        }
    })?;
    session.settings.mode = mode;
    session.settings.mode_is_fixed = true;
    if let (Mode::Insert, Some(table)) = (mode, arguments.get(1)) {
        session.settings.table.clone_from(table);
    }
    Ok(())
}

pub fn null(session: &mut Session, arguments: &[String]) -> Result<()> {
    session.settings.null = arguments.first().cloned();
    Ok(())
}

pub fn rows_max(session: &mut Session, arguments: &[String]) -> Result<()> {
    let Some(wanted) = arguments.first() else {
        return write(session, &session.settings.rows_max.to_string());
    };
    session.settings.rows_max =
        wanted.parse().ok().with_context(|| format!("invalid number of rows: {wanted}"))?;
    Ok(())
}

/// A file, or a program with its arguments.
fn target(arguments: &[String]) -> Option<String> {
    let first = arguments.first()?;
    Some(if first.starts_with('|') { arguments.join(" ") } else { first.clone() })
}

pub fn output(session: &mut Session, arguments: &[String]) -> Result<()> {
    Ok(session.out.redirect(target(arguments).as_deref(), false)?)
}

pub fn once(session: &mut Session, arguments: &[String]) -> Result<()> {
    let name = target(arguments).context("please specify an output file")?;
    Ok(session.out.redirect(Some(&name), true)?)
}

pub fn show(session: &mut Session, _: &[String]) -> Result<()> {
    let level = level_in_effect(session);
    let settings = &session.settings;
    let lines = [
        ("blobarray", word(settings.blob_array)),
        ("changes", word(settings.changes)),
        ("consistency", level),
        ("forcewrites", word(settings.force_writes)),
        ("mode", settings.mode.name()),
        ("output", session.out.name()),
        ("timer", word(settings.timer)),
    ];
    let lines = lines.map(|(name, value)| format!("  {name}: {value}")).join("\n");
    write(session, &lines)
}

pub fn quit(session: &mut Session, arguments: &[String]) -> Result<()> {
    let status =
        |word: &String| word.parse().ok().with_context(|| format!("invalid exit status: {word}"));
    session.status = arguments.first().map(status).transpose()?;
    session.has_ended = true;
    Ok(())
}
