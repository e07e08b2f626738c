//! Whether a process holds a port or a lock. Asks the kernel's tables, because an attempt to take
//! them could disturb a node that starts. What the kernel does not tell counts as free.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The state of a listening socket in `/proc/net/tcp`.
const LISTEN: &str = "0A";

pub fn is_locked(file: &Path) -> bool {
    let Ok(file) = file.metadata() else { return false };
    // Only the inode: on Btrfs and OverlayFS, the table names another device than `stat`.
    let inode = format!(":{} ", file.ino());
    // The kernel skips lines if other locks end while the table is read.
    (0..5).any(|_| fs::read_to_string("/proc/locks").is_ok_and(|table| table.contains(&inode)))
}

pub fn has_listener(wanted: &SocketAddr) -> bool {
    // These tables skip lines too.
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].repeat(3).into_iter().map(fs::read_to_string);
    let covers = |one: IpAddr, other: IpAddr| {
        one == other || one.is_unspecified() && (one.is_ipv6() || other.is_ipv4())
    };
    let listeners = |table: String| table.lines().filter_map(listener).collect::<Vec<_>>();
    tables.flatten().flat_map(listeners).any(|taken| {
        taken.port() == wanted.port()
            && (covers(taken.ip(), wanted.ip()) || covers(wanted.ip(), taken.ip()))
    })
}

fn listener(line: &str) -> Option<SocketAddr> {
    let fields: Vec<&str> = line.split_whitespace().take(4).collect();
    let [_, local, _, LISTEN] = fields[..] else { return None };
    let (ip, port) = local.split_once(':')?;
    // The address is printed as 32-bit numbers of this machine.
    let printed = hex::decode(ip).ok()?;
    let words = printed.as_chunks().0.iter();
    let bytes: Vec<u8> = words.flat_map(|word| u32::from_be_bytes(*word).to_ne_bytes()).collect();
    let v4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
    let ip = v4.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok()?;
    Some(SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}
