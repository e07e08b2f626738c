//! Reads from and writes to a client's connection without blocking. An encrypted connection behaves
//! like a plain one: the same deadlines and limits apply.

use super::Encrypt;
use ferrolite_base::tls::Session;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fd::{AsFd, BorrowedFd};
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv, sockopt};
use std::io::{self, IoSlice, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

pub enum Socket {
    Plain(TcpStream),
    Tls(Box<Session>),
    /// The encryption could not be started. The connection is closed next.
    Failed,
}

/// How a client on a port for TLS begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Greeting {
    /// Nothing has arrived yet.
    None,
    Tls,
    /// A request without encryption.
    Http,
    /// The client has disconnected, or sends something else.
    Other,
}

/// The first byte of every TLS connection: a record of the handshake (RFC 8446 section 5.1).
const HANDSHAKE_RECORD: u8 = 22;

impl Socket {
    /// Peeks at the first byte and leaves it where it is.
    pub fn greeting(&self) -> Greeting {
        let Socket::Plain(stream) = self else { return Greeting::Tls };
        let mut first = [0u8; 1];
        match recv(stream, &mut first, RecvFlags::PEEK | RecvFlags::DONTWAIT) {
            Ok((_, 1)) if first[0] == HANDSHAKE_RECORD => Greeting::Tls,
            // All methods of HTTP begin with a capital letter.
            Ok((_, 1)) if first[0].is_ascii_uppercase() => Greeting::Http,
            Err(Errno::AGAIN | Errno::INTR) => Greeting::None,
            _ => Greeting::Other,
        }
    }

    /// Starts the encryption of a plain connection.
    ///
    /// # Errors
    /// There is no memory. The connection is then not usable.
    pub fn encrypt(&mut self, encryption: &dyn Encrypt) -> io::Result<()> {
        *self = match std::mem::replace(self, Socket::Failed) {
            Socket::Plain(stream) => Socket::Tls(Box::new(encryption.start(stream)?)),
            other => other,
        };
        Ok(())
    }

    /// Continues the handshake of an encrypted connection.
    ///
    /// # Errors
    /// `WouldBlock` until it is complete. After any other error the connection is not usable.
    pub fn handshake(&mut self) -> io::Result<()> {
        match self {
            Socket::Plain(_) => Ok(()),
            Socket::Tls(session) => session.handshake(),
            Socket::Failed => Err(io::ErrorKind::NotConnected.into()),
        }
    }

    /// Whether a part of the handshake waits until the socket is writable.
    pub fn has_output(&self) -> bool {
        matches!(self, Socket::Tls(session) if session.has_output())
    }

    /// Reads into `buffer` and returns the number of bytes. A smaller number than asked for means
    /// that there is no more now, except at the end (see [`Socket::is_ended`]).
    ///
    /// # Errors
    /// `WouldBlock` if there is nothing to read yet. After any other error the connection is not
    /// usable.
    pub fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Socket::Plain(stream) => retry(|| stream.read(buffer)),
            Socket::Tls(session) => session.read(buffer),
            Socket::Failed => Err(io::ErrorKind::NotConnected.into()),
        }
    }

    /// Whether the client has ended an encrypted connection. No event tells this, because the
    /// message may come together with data.
    pub fn is_ended(&mut self) -> bool {
        match self {
            Socket::Tls(session) => session.is_ended(),
            _ => false,
        }
    }

    /// Writes `head` and then `body`, as much as the socket takes, and returns the number of bytes.
    /// The next write must begin with the bytes that are left.
    ///
    /// # Errors
    /// As for `read`.
    pub fn write(&mut self, head: &[u8], body: &[u8]) -> io::Result<usize> {
        match self {
            Socket::Plain(stream) if body.is_empty() => retry(|| stream.write(head)),
            Socket::Plain(stream) if head.is_empty() => retry(|| stream.write(body)),
            Socket::Plain(stream) => {
                retry(|| stream.write_vectored(&[IoSlice::new(head), IoSlice::new(body)]))
            }
            Socket::Tls(session) => session.write(if head.is_empty() { body } else { head }),
            Socket::Failed => Err(io::ErrorKind::NotConnected.into()),
        }
    }

    /// The file descriptor for the poller.
    pub fn descriptor(&self) -> BorrowedFd<'_> {
        match self {
            Socket::Plain(stream) => stream.as_fd(),
            Socket::Tls(session) => session.socket().as_fd(),
            // No descriptor of a connection: the poller returns an error.
            Socket::Failed => rustix::fs::CWD,
        }
    }

    /// Tells the client of an encrypted connection that everything was sent. Without this, it could
    /// not tell a complete response from one that was cut off. A plain connection needs no such
    /// word.
    pub fn send_close_notify(&mut self) {
        if let Socket::Tls(session) = self {
            session.close_write();
        }
    }

    /// While this is on, closing the connection resets it, and so does the end of the process.
    pub fn reset_on_close(&self, is_on: bool) {
        // An error means that the connection is closed already.
        let _ = sockopt::set_socket_linger(self.descriptor(), is_on.then_some(Duration::ZERO));
    }

    /// Tells the client that nothing more will be sent. Reading is still possible.
    pub fn shutdown_write(&mut self) {
        self.send_close_notify();
        let stream = match self {
            Socket::Plain(stream) => stream,
            Socket::Tls(session) if !session.has_output() => session.socket(),
            _ => return,
        };
        // An error means that the connection is closed already.
        let _ = stream.shutdown(Shutdown::Write);
    }

    /// Blocks until the connection can be written to or is broken, for `timeout_ms` at most. Only
    /// for streams.
    pub fn wait_writable(&self, timeout_ms: u32) {
        let timeout = Timespec {
            tv_sec: i64::from(timeout_ms / 1000),
            tv_nsec: i64::from(timeout_ms % 1000) * 1_000_000,
        };
        // A Unix signal or an error ends the wait early. The caller then writes again and gets the
        // error.
        let _ = poll(&mut [PollFd::new(&self.descriptor(), PollFlags::OUT)], Some(&timeout));
    }
}

fn retry(mut call: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            done => return done,
        }
    }
}
