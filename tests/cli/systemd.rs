//! What a node tells systemd through `NOTIFY_SOCKET`.

use crate::support::TempDir;
use crate::support::node::Launch;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

fn receive(socket: &UnixDatagram) -> String {
    socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let mut bytes = [0; 512];
    let length = socket.recv(&mut bytes).expect("a notification");
    String::from_utf8_lossy(&bytes[..length]).into_owned()
}

#[test]
fn a_node_reports_its_start_and_its_stop() {
    let dir = TempDir::new("notify");
    let path = dir.path().join("s");
    let socket = UnixDatagram::bind(&path).unwrap();
    let mut node = Launch::new(&dir.path().join("data"), &[]).env("NOTIFY_SOCKET", path).start();
    assert!(receive(&socket).starts_with("STATUS="));
    let ready = receive(&socket);
    assert!(ready.starts_with("READY=1\n") && ready.ends_with(&node.port().to_string()), "{ready}");
    node.terminate();
    assert!(receive(&socket).starts_with("STOPPING=1\n"));
}

#[test]
fn a_node_that_cannot_start_is_never_ready() {
    let dir = TempDir::new("notify-failed");
    let name = format!("ferrolite-notify-{}", std::process::id());
    let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    let _owner_of_the_directory = Launch::new(&dir.path().join("data"), &[]).start();
    Launch::new(&dir.path().join("data"), &[])
        .env("NOTIFY_SOCKET", format!("@{name}"))
        .spawn()
        .wait_exit();
    assert!(receive(&socket).starts_with("STATUS="));
    socket.set_nonblocking(true).unwrap();
    assert!(socket.recv(&mut [0; 512]).is_err());
}

#[test]
fn a_missing_socket_is_only_a_warning() {
    let dir = TempDir::new("notify-missing");
    let mut node = Launch::new(&dir.path().join("data"), &[])
        .env("NOTIFY_SOCKET", dir.path().join("s"))
        .start();
    assert_eq!(node.number("SELECT 1"), 1);
    node.terminate();
    node.wait_for_log("cannot notify systemd at NOTIFY_SOCKET=");
}
