//! `ferrolite hash-password`: prints the hash of a password for the credentials file. Runs on the
//! main thread.

use super::access::HiddenInput;
use super::command::{Command, ParsedArgs, failed};
use anyhow::{Context, Result, bail, ensure};
use ferrolite_base::auth::password::{Password, hash};
use ferrolite_base::auth::{CREDENTIAL_BYTES_MAX, Credentials};
use ferrolite_base::config::command_line::print;
use rustix::termios::{OptionalActions, isatty, tcgetattr, tcsetattr};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::io::{self, BufRead, Read, Write};

pub(super) const COMMAND: Command = Command {
    summary: "print the hash of a password for the -auth file",
    about: "Prints the hash of a password, for the key \"password\" of the -auth file.",
    notes: &[
        "It asks for the password twice and does not show it. If stdin is not a terminal, its \
              first line is the password: ferrolite hash-password < file",
    ],
    ..Command::new("hash-password", main)
};

fn main(args: &ParsedArgs) -> i32 {
    // It could be the password. Other users of the machine see it in the list of processes.
    if let Err(error) = args.operands::<0>() {
        let error = format!("{error}: it reads the password from the terminal or from stdin");
        return args.command.misused(error);
    }
    match read_password().and_then(|password| Ok(hash(&password)?)) {
        Ok(line) => print(&(line + "\n")),
        Err(error) => failed(format_args!("{error:#}")),
    }
}

pub(super) fn read_password() -> Result<String> {
    let password = if isatty(io::stdin()) {
        restore_terminal_on_signal()?;
        let _hidden = HiddenInput::start(io::stdin(), OptionalActions::Flush, |_| {})?;
        let first = ask("Password: ")?;
        ensure!(ask("Repeat the password: ")? == first, "the passwords do not match");
        first
    } else {
        read_line()?
    };
    ensure!(!password.is_empty(), "the password is empty");
    // The same limits as for those that clients send.
    if Credentials::new(String::new(), password.clone()).is_none() {
        bail!("the password is longer than {CREDENTIAL_BYTES_MAX} bytes");
    }
    match Password::parse(password.clone()) {
        Ok(Password::Plain(_)) => Ok(password),
        _ => bail!("this is a hash already, not a password"),
    }
}

fn ask(question: &str) -> Result<String> {
    let mut terminal = io::stderr();
    // The password is read even if the prompt cannot be written.
    let _ = terminal.write_all(question.as_bytes());
    let input = read_line();
    let _ = terminal.write_all(b"\n");
    input
}

/// Reads a line from stdin, without its end.
fn read_line() -> Result<String> {
    let mut line = Vec::new();
    let bytes_max = CREDENTIAL_BYTES_MAX as u64 + 3;
    io::stdin()
        .lock()
        .take(bytes_max)
        .read_until(b'\n', &mut line)
        .context("the password cannot be read")?;
    let line = line.strip_suffix(b"\n").unwrap_or(&line);
    let line = line.strip_suffix(b"\r").unwrap_or(line);
    String::from_utf8(line.to_vec()).ok().context("the password is not UTF-8 text")
}

/// Ctrl-C must not leave a terminal that shows nothing.
fn restore_terminal_on_signal() -> io::Result<()> {
    let before = tcgetattr(io::stdin())?;
    let mut signals = Signals::new([SIGINT, SIGTERM])?;
    std::thread::Builder::new().name("signals".into()).spawn(move || {
        if signals.forever().next().is_some() {
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, &before);
            std::process::exit(130);
        }
    })?;
    Ok(())
}
