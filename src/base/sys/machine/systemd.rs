//! Tells systemd the state of a service with `Type=notify`: one datagram to `$NOTIFY_SOCKET`, as
//! sd_notify(3) defines it. Does nothing without that variable. Any thread.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// A manager that does not read its socket must not hold up the node.
const SEND_TIME_MAX: Duration = Duration::from_secs(10);

/// Explains in `systemctl status` what a slow start waits for.
pub fn starting() {
    notify("STATUS=Finding the cluster and opening the database");
}

/// The database is open. A leader is not required: after a power cut, the boot of one machine must
/// not wait for the others.
pub fn ready(url: &str) {
    notify(&format!("READY=1\nSTATUS=Serving at {url}"));
}

/// Only when the process is going to exit: systemd kills it if it does not.
pub fn stopping() {
    notify("STOPPING=1\nSTATUS=Stopping");
}

fn notify(state: &str) {
    if let Some(name) = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty())
        && let Err(error) = send(&name, state)
    {
        log::warn!(target: "rqlited", "cannot notify systemd at NOTIFY_SOCKET={}: {error}", name.display());
    }
}

fn send(name: &OsStr, state: &str) -> io::Result<()> {
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(SEND_TIME_MAX))?;
    socket.send_to_addr(state.as_bytes(), &address).map(drop)
}
