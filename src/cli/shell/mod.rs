//! `ferrolite shell`: an SQL shell for people and scripts, which imitates rqlite's when called as
//! `rqlite`. The way in is [`run`], on the main thread. It is an ordinary HTTP client of a node.
//!
//! | part | what it does |
//! |---|---|
//! | `flags` | the command line |
//! | `editor` | the prompt, with completion and history |
//! | `script` | cuts text into statements and dot commands |
//! | `session` | runs them; `commands` has the dot commands, `import` loads files into tables, `watch` shows changes |
//! | `errors` | the errors that decide how a script goes on |
//! | `transaction` | an interactive transaction |
//! | `held` | a script's transaction, buffered until COMMIT |
//! | `spelling` | `BEGIN WORK` and the like |
//! | `pragmas`, `counters`, `temporaries` | connection state that a node forgets between requests |
//! | `nodes` | sends requests, and fails over to other nodes |
//! | `server` | tells Ferrolite from rqlite, and refuses writes to a release that is too old |
//! | `results`, `ordered_object` | parse responses |
//! | `printer`, `format`, `sanitize`, `output` | print results |
//! | `interrupt` | Ctrl-C |

mod commands;
mod counters;
mod editor;
mod errors;
mod flags;
mod format;
mod held;
mod import;
pub(super) mod interrupt;
mod nodes;
mod ordered_object;
mod output;
mod pragmas;
mod printer;
mod results;
mod sanitize;
mod script;
mod server;
mod session;
mod spelling;
mod temporaries;
mod transaction;
mod watch;

use super::command::failed;
use crate::build_info;
use anyhow::Result;
use editor::{Editor, Typed};
use ferrolite_base::config::command_line::{FAILED, MISUSED, print};
use ferrolite_base::telemetry::logging::complain;
use ferrolite_base::text::suggest;
use flags::{Action, Flags};
use interrupt::Interrupt;
use nodes::{Call, Nodes};
use rustix::termios::isatty;
use script::Script;
use session::{Flavor, Session};
use std::io;

pub(super) use flags::COMMAND;
use flags::USAGE;

/// Runs the shell with what follows its name on the command line. `program`: the name under which
/// the program was called. Gives the exit status.
pub fn run(arguments: &[String], program: &str) -> i32 {
    let flavor = if program == "rqlite" { Flavor::Rqlite } else { Flavor::Ferrolite };
    let flags =
        match flags::parse(arguments, flavor == Flavor::Rqlite, |name| std::env::var(name).ok()) {
            Ok(Action::Run(flags)) => flags,
            Ok(Action::Help) => return print(USAGE),
            Ok(Action::Version) => {
                let version = build_info::VERSION;
                let commit = build_info::COMMIT;
                let time = build_info::BUILD_TIME;
                return print(&format!("Version {version}, commit {commit}, built on {time}\n"));
            }
            Err(error) => {
                complain(format_args!("{error:#}\n'ferrolite shell -h' explains every flag"));
                return if flavor == Flavor::Rqlite { FAILED } else { MISUSED };
            }
        };
    let is_interactive = flags.statements.is_empty() && isatty(io::stdin()) && isatty(io::stdout());
    let interrupt = Interrupt::default();
    let nodes = match Nodes::new(&flags, interrupt.clone()) {
        Ok(nodes) => nodes,
        Err(error) => return failed(format_args!("{error:#}")),
    };
    let mut session = Session::new(flavor, &flags, nodes, is_interactive);
    if let Err(error) = greet(&mut session) {
        session.report_error(&format!(
            "{error:#}\nNo node answers. To start one: ferrolite serve DIRECTORY"
        ));
        return FAILED;
    }
    let done = match is_interactive {
        true => run_interactive(&mut session, &interrupt),
        false => {
            // If the signal thread cannot start, Ctrl-C just ends the process.
            let _ = interrupt.listen(true);
            run_script(&mut session, &flags);
            if session.is_interrupted() {
                interrupt::end_process();
            }
            Ok(())
        }
    };
    if let Err(error) = session.out.redirect(None, false) {
        session.report_error(&error.to_string());
    }
    if let Err(error) = done {
        session.report_error(&format!("{error:#}"));
        return FAILED;
    }
    if flavor == Flavor::Rqlite {
        session.print_message("bye~");
        return if session.has_abandoned_script { FAILED } else { 0 };
    }
    // An interactive user has seen the errors, so only a script's errors set the exit status.
    let status = if session.has_failed && !is_interactive { FAILED } else { 0 };
    session.status.map_or(status, i32::from)
}

/// Finds a node that responds, and greets people.
fn greet(session: &mut Session) -> Result<()> {
    let is_rqlite = session.flavor == Flavor::Rqlite;
    if !session.is_interactive && !is_rqlite {
        // The first statement shows whether there is a node.
        return Ok(());
    }
    session.nodes.ask(&Call::get("status?key=build"))?;
    let url = session.nodes.url().to_owned();
    let version = session.nodes.version().to_owned();
    session.print_message(if is_rqlite {
        "Welcome to the rqlite CLI."
    } else {
        "Welcome to the Ferrolite shell."
    });
    session.print_message("Enter \".help\" for usage hints.");
    session.print_message(format_args!("Connected to {url} running version {version}"));
    Ok(())
}

/// Runs the statements of the command line, or else those of stdin.
fn run_script(session: &mut Session, flags: &Flags) {
    if flags.statements.is_empty() {
        session.script = Some("line ".to_owned());
        if let Err(error) = commands::run_lines(session, io::stdin().lock()) {
            session.note(Err(anyhow::anyhow!("stdin: {error}")));
        }
    }
    for text in &flags.statements {
        session.run(Script::whole(text));
        if session.has_failed && session.flavor == Flavor::Rqlite {
            break;
        }
    }
    session.end_script();
}

/// Reads and runs input at the prompt until the user quits.
fn run_interactive(session: &mut Session, interrupt: &Interrupt) -> Result<()> {
    interrupt.listen(false)?;
    session.nodes.discover();
    let mut editor = Editor::new(session.flavor, session.out.with_colours)?;
    while !session.has_ended {
        session.nodes.begin();
        editor.refresh_names(session);
        let text = match editor.read(&prompt(session))? {
            Typed::Text(text) => text,
            Typed::Nothing => continue,
            Typed::End => break,
        };
        editor.save();
        // A Ctrl-C from before this input must not cancel it.
        session.nodes.begin();
        let mut script = Script::new(session.flavor == Flavor::Rqlite);
        let was_in_transaction = session.is_in_transaction();
        session.run(script.lines(&text));
        session.end_input(was_in_transaction);
    }
    session.end_conversation();
    Ok(())
}

/// Builds a prompt such as `localhost:4001 leader> `. A star marks an open transaction.
fn prompt(session: &mut Session) -> String {
    let role = match session.flavor {
        Flavor::Rqlite => None,
        Flavor::Ferrolite => session.nodes.role(),
    };
    let role = role.map(|role| format!(" {role}")).unwrap_or_default();
    let star = if session.is_in_transaction() { "*" } else { "" };
    format!("{}{role}{star}> ", session.nodes.address())
}
