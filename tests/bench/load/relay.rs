//! A TCP relay that delays what it carries, to set the nodes of a cluster apart.

use crate::{Fallible, client::connect};
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// Copies one direction of a connection, each byte `delay` later.
fn carry(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let (sender, receiver) = mpsc::sync_channel(4096);
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            if sender.send((Instant::now() + delay, buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (due, bytes) in receiver {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}

pub fn run(listen: u16, port: u16, delay: Duration) -> Fallible<()> {
    let listener = TcpListener::bind(("127.0.0.1", listen))?;
    writeln!(io::stdout(), "listening")?;
    loop {
        let near = listener.accept()?.0;
        near.set_nodelay(true)?;
        if let Ok(far) = connect(port) {
            carry(near.try_clone()?, far.try_clone()?, delay);
            carry(far, near, delay);
        }
    }
}
