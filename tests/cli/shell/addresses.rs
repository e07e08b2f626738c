//! One name has the addresses of three mock nodes, and the one that is asked first is faulty.

use crate::support::changes::read_head;
use crate::support::node::{free_port, program};
use crate::support::shell::{Outcome, run};
use crate::support::tools::ROOT;
use crate::support::{TempDir, needs};
use parking_lot::Mutex;
use std::io::{BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, OnceLock};

const ADDRESSES: [&str; 3] = ["127.0.0.11", "127.0.0.12", "127.0.0.13"];

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    None,
    /// It responds with 503 to everything.
    Unready,
    /// It accepts connections, and never responds.
    Frozen,
    /// It passes the probe, and then responds with 503.
    Refuses,
    /// It passes the probe, and then closes the connection after each request.
    Drops,
}

/// For each POST: whether the faulty node got it, and its key.
type Writes = Vec<(bool, Option<String>)>;

fn serve(stream: &TcpStream, is_first: bool, fault: Fault, writes: &Mutex<Writes>) -> Option<()> {
    let mut reader = BufReader::new(stream);
    let head = read_head(&mut reader).ok()?.to_lowercase();
    let header = |name| head.lines().find_map(|line| line.strip_prefix(name));
    let length = header("content-length: ").map_or(0, |it| it.parse().expect("a number"));
    reader.read_exact(&mut vec![0; length]).ok()?;
    // The shell asks for the feature level with an empty transaction.
    let is_question = head.contains("/db/transactions");
    if head.starts_with("post") && !is_question {
        writes.lock().push((is_first, header("idempotency-key: ").map(str::to_owned)));
    }
    let is_probe = is_question || head.contains("/readyz");
    let status = match (if is_first { fault } else { Fault::None }, is_probe) {
        (Fault::Frozen, _) => return reader.read_exact(&mut [0]).ok(),
        (Fault::Drops, false) => return None,
        (Fault::Unready, _) | (Fault::Refuses, false) => 503,
        _ => 200,
    };
    let body = r#"{"results":[{}],"index":1}"#;
    let head = format!("HTTP/1.1 {status} X\r\nX-Rqlite-Version: ferrolite\r\nConnection: close");
    let response = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    reader.get_mut().write_all(response.as_bytes()).ok()
}

fn command_against(fault: Fault, command: &str, arguments: &[&str]) -> (Outcome, Writes) {
    let (dir, port) = (TempDir::new("addresses"), free_port());
    let (first, writes) = (Arc::new(OnceLock::new()), Arc::new(Mutex::default()));
    for address in ADDRESSES {
        let listener = TcpListener::bind((address, port)).expect("the port is free");
        let (first, writes) = (Arc::clone(&first), Arc::clone(&writes));
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                serve(&stream, *first.get_or_init(|| address) == address, fault, &writes);
            }
        });
    }
    let hosts = ADDRESSES.map(|address| format!("{address} db.test\n")).concat();
    for (name, text) in [("hosts", &*hosts), ("load.sql", "INSERT INTO t VALUES(1);")] {
        std::fs::write(dir.path().join(name), text).expect("the directory is writable");
    }
    let mut process = Command::new("unshare");
    process.args(["-m", "sh", "-c", r#"mount --bind hosts /etc/hosts && exec "$0" "$@""#]);
    process.arg(program()).args([command, &format!("http://db.test:{port}")]).args(arguments);
    let outcome = run(process.current_dir(dir.path()).env("RESOLV_MULTI", "on"), "");
    (outcome, writes.lock().clone())
}

#[test]
fn a_write_that_is_sent_only_once_goes_to_a_ready_node() {
    needs!(ROOT);
    for fault in [Fault::None, Fault::Unready, Fault::Frozen] {
        for (command, arguments) in [("shell", &[".restore load.sql"][..]), ("backup-now", &[])] {
            let (outcome, writes) = command_against(fault, command, arguments);
            assert_eq!(outcome.status, 0, "{command}: {}", outcome.errors);
            let receivers = Vec::from_iter(writes.iter().map(|write| write.0));
            assert_eq!(receivers, [fault == Fault::None], "{command}");
        }
    }
}

#[test]
fn only_a_write_with_a_key_is_repeated_at_the_next_address() {
    needs!(ROOT);
    for fault in [Fault::Refuses, Fault::Drops] {
        let (outcome, writes) = command_against(fault, "shell", &["INSERT INTO t VALUES(1)"]);
        assert_eq!(outcome.status, 0, "{}", outcome.errors);
        let [(true, Some(key)), (false, Some(again))] = &writes[..] else { panic!("{writes:?}") };
        assert_eq!(key, again);
        for (command, arguments) in [("shell", &[".restore load.sql"][..]), ("backup-now", &[])] {
            let (outcome, writes) = command_against(fault, command, arguments);
            assert_eq!((outcome.status, writes.len()), (1, 1), "{command}: {}", outcome.errors);
        }
    }
}
