//! Temporary files on a disk that runs short. Prevents: a silent client that keeps a node from
//! taking writes; a wrong result after its file is gone; a short node that cannot read or back up.

use crate::support::fault::SmallDisk;
use crate::support::group::LIMIT;
use crate::support::hrana::Stream;
use crate::support::space::{FLAG, accepts, free_bytes, take};
use crate::support::tools::MOUNT;
use crate::support::{Node, needs, poll};
use std::io::{Read, Write};
use std::net::TcpStream;

const MIB: u64 = 1 << 20;
const INSERT: &str = r#"["INSERT INTO t VALUES(1)"]"#;

fn start(name: &str) -> (SmallDisk, Node) {
    let disk = SmallDisk::mount(name, 400 * MIB);
    let node = Node::start(&disk.path().join("data"), &[FLAG]);
    node.execute(r#"["CREATE TABLE t(x)"]"#);
    (disk, node)
}

fn fill(mib: u64) -> String {
    format!(
        "INSERT INTO t WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s LIMIT {}) \
         SELECT randomblob(4000) FROM s",
        mib * 256
    )
}

/// The node has dropped its caches by then.
fn make_short(disk: &SmallDisk, node: &Node) {
    poll("a shortage", LIMIT, || {
        take(disk.path(), free_bytes(disk.path()).saturating_sub(20 * MIB));
        (!accepts(node, INSERT)).then_some(())
    });
}

/// Another program takes so much that only a recall ends the shortage.
fn expect_recall(disk: &SmallDisk, node: &Node) {
    take(disk.path(), free_bytes(disk.path()) - 10 * MIB);
    node.wait_for_log("ending a job whose temporary files");
    poll("the space to come back", LIMIT, || (free_bytes(disk.path()) > 36 * MIB).then_some(()));
    poll("a write", LIMIT, || accepts(node, INSERT).then_some(()));
}

fn send(node: &Node, head: &str) -> TcpStream {
    let mut socket = TcpStream::connect(("127.0.0.1", node.port())).expect("it listens");
    socket.set_read_timeout(Some(LIMIT)).expect("a socket");
    write!(socket, "{head}\r\nHost: test\r\nConnection: close\r\n\r\n").expect("it is sent");
    socket
}

fn rest_of(mut socket: TcpStream) -> Vec<u8> {
    let mut rest = Vec::new();
    // The node may reset the connection.
    let _ = socket.read_to_end(&mut rest);
    rest
}

#[test]
fn an_idle_transaction_gives_its_spill_back_and_fails() {
    needs!(MOUNT);
    let (disk, node) = start("loan-spill");
    let mut stream = Stream::of(&node);
    stream.run("BEGIN");
    stream.run(&fill(50));
    expect_recall(&disk, &node);
    let error = stream.error("SELECT sum(length(hex(x))) FROM t");
    assert!(error["code"] == "SQLITE_FULL" && error.to_string().contains("-disk-min-free"));
    assert_eq!(node.number("SELECT count(*) FROM t WHERE x != 1"), 0);
}

#[test]
fn a_stalled_upload_gives_its_file_back_and_fails() {
    needs!(MOUNT);
    let (disk, node) = start("loan-upload");
    let before = free_bytes(disk.path());
    let mut socket =
        send(&node, &format!("POST /db/load HTTP/1.1\r\nContent-Length: {}", 50 * MIB + 1));
    socket.write_all(&vec![b' '; 50 << 20]).expect("it is sent");
    poll("the body on disk", LIMIT, || (free_bytes(disk.path()) < before - 45 * MIB).then_some(()));
    expect_recall(&disk, &node);
    socket.write_all(b" ").expect("it is sent");
    let reply = String::from_utf8(rest_of(socket)).expect("text");
    assert!(reply.starts_with("HTTP/1.1 503") && reply.contains("-disk-min-free"), "{reply}");
}

#[test]
fn a_stalled_download_gives_its_vacuumed_copy_back_and_is_cut_off() {
    needs!(MOUNT);
    let (disk, node) = start("loan-download");
    (0..25).for_each(|_| drop(node.execute(&format!("[\"{}\"]", fill(2)))));
    // Otherwise the old log would give enough space back.
    make_short(&disk, &node);
    std::fs::remove_file(disk.path().join("of-another-program")).expect("it is there");
    poll("a write", LIMIT, || accepts(&node, INSERT).then_some(()));
    let mut socket = send(&node, "GET /db/backup?vacuum HTTP/1.1");
    socket.read_exact(&mut [0; 4096]).expect("the backup begins");
    expect_recall(&disk, &node);
    let rest = rest_of(socket);
    assert!(rest.len() < 45 << 20 && !rest.ends_with(b"\r\n0\r\n\r\n"));
}

#[test]
fn a_node_that_is_short_anyway_still_lends() {
    needs!(MOUNT);
    let (disk, node) = start("loan-short");
    node.execute(&format!("[\"{}\"]", fill(3)));
    make_short(&disk, &node);
    let backup = node.client().get("/db/backup?vacuum").expect("an answer");
    assert!(backup.status == 200 && backup.body.len() > 3 << 20, "{}", backup.status);
}
