//! Prevents: clients use up the file descriptors, and the node ends at its next log segment.

use crate::kit::{LIMIT, Socket, create_table, execute};
use crate::support::{Launch, TempDir, poll};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use std::net::TcpStream;

/// `None`: the node refuses the connection.
fn try_open(port: u16) -> Option<Socket> {
    let stream = TcpStream::connect(("127.0.0.1", port)).expect("the node listens");
    stream.set_read_timeout(Some(LIMIT)).expect("a socket");
    let mut socket = Socket(tungstenite::client(format!("ws://127.0.0.1:{port}/"), stream).ok()?.0);
    socket.send(&json!({"type": "hello", "jwt": null}));
    socket.next();
    Some(socket)
}

#[test]
fn the_log_and_probes_go_on_while_clients_use_up_their_descriptors() {
    let most = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: most, maximum: most }).expect("it is allowed");
    let dir = TempDir::new("descriptors");
    let mut node = Launch::new(&dir.path().join("data"), &["-raft-wal-segment-size=65536"])
        .starter(["sh", "-c", r#"ulimit -n 1024 && exec "$@""#, "sh"])
        .start();
    create_table(&node);
    let mut writer = Socket::open(node.port());
    let mut sockets: Vec<Socket> = (0..950).filter_map(|_| try_open(node.port())).collect();
    assert!((700..950).contains(&sockets.len()), "{} were accepted", sockets.len());
    // More transactions than there are descriptors: each works, or is refused with the reason.
    for socket in &mut sockets[..200] {
        socket.ask(0, json!({"type": "open_stream"}));
        for sql in ["BEGIN", "SELECT count(*) FROM t"] {
            socket.request(1, 0, execute(sql));
            let answer = socket.next().to_string();
            assert!(answer.contains("response_ok") || answer.contains("ulimit -n"), "{answer}");
        }
    }
    let segments = node.log_segments();
    for number in 0..8 {
        let sql = format!("INSERT INTO t VALUES('{number}{}')", "x".repeat(40_000));
        writer.ask(0, execute(&sql));
    }
    assert_ne!(node.log_segments(), segments);
    writer.ask(0, execute("SELECT count(*) FROM t"));
    poll("a probe is answered and a request is refused with the limit", LIMIT, || {
        sockets.extend(try_open(node.port()));
        let probe = node.client().get("/readyz").ok()?;
        let refusal = node.client().get("/status").ok()?;
        let names_limit = refusal.status == 503 && refusal.text().contains("ulimit -n is 1024");
        (probe.status == 200 && names_limit).then_some(())
    });
    drop(sockets);
    poll("the descriptors are free again", LIMIT, || {
        let reply = node.client().get("/status?key=descriptors.client_use").ok()?;
        reply.text().parse().ok().filter(|used: &u32| *used < 20)
    });
    assert_eq!(node.number("SELECT count(*) FROM t"), 8);
    assert_eq!(node.terminate().code, Some(0));
}
