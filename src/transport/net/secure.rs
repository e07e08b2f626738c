//! The encrypted kind of a connection between nodes. `stream` uses it; any thread may call it.
//!
//! OpenSSL lets only one thread at a time use a session. So the session is behind a lock, which is
//! never held while a thread waits: a thread that can do nothing releases it and waits for the
//! socket.

use super::frame::MAGIC;
use super::limits::{IO_TICK, REFUSAL_LINGER_MAX};
use super::stream::wait;
use ferrolite_base::tls::{NodeTls, Session};
use parking_lot::Mutex;
use rustix::event::PollFlags;
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};
use std::io::{self, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Most bytes that are encrypted or decrypted while the lock is held, so that the other direction
/// goes on. It must hold a whole record, because an unfinished one is written again.
const LOCKED_BYTES_MAX: usize = 256 << 10;
/// Several parts of a message are put together up to this size, so that small ones need no record
/// of their own.
const GATHERED_BYTES: usize = 64 << 10;
/// How often a caller checks whether the connection is still needed.
const HANDSHAKE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// An encrypted connection.
pub struct Secure {
    /// The socket of the session, to wait for it without the lock.
    socket: Arc<TcpStream>,
    session: Mutex<Session>,
    tls: Arc<NodeTls>,
    has_called: bool,
}

/// Why an incoming connection is not encrypted.
#[derive(Debug)]
pub enum Unsecured {
    /// Nothing was sent. Someone has only checked whether the port is open.
    Closed,
    /// The other end is a node that does not encrypt. No TLS connection begins like a frame.
    Plain,
    Failed(io::Error),
}

impl Secure {
    /// Begins TLS on a connection to the node that was called as `host`. `attempt` chooses the key;
    /// see [`NodeTls::connect`].
    ///
    /// # Errors
    /// There is no memory, or the host name is not valid.
    pub fn call(
        tls: &Arc<NodeTls>,
        socket: TcpStream,
        host: &str,
        attempt: usize,
    ) -> io::Result<Secure> {
        let socket = Arc::new(socket);
        let session = Mutex::new(tls.connect(Arc::clone(&socket), host, attempt)?);
        Ok(Secure { socket, session, tls: Arc::clone(tls), has_called: true })
    }

    /// Begins TLS on a connection that was accepted.
    ///
    /// # Errors
    /// There is no memory.
    pub fn accept(tls: &Arc<NodeTls>, socket: TcpStream) -> io::Result<Secure> {
        let socket = Arc::new(socket);
        let session = Mutex::new(tls.accept(Arc::clone(&socket))?);
        Ok(Secure { socket, session, tls: Arc::clone(tls), has_called: false })
    }

    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    pub fn is_trusted(&self) -> bool {
        self.tls.trusts(&self.session.lock())
    }

    /// Makes the handshake. Stops at the deadline, or when `is_cancelled` returns true.
    ///
    /// # Errors
    /// What is wrong, and what to do about it.
    pub fn shake_hands(
        &self,
        deadline: Instant,
        is_cancelled: &dyn Fn() -> bool,
    ) -> io::Result<()> {
        loop {
            let wanted = {
                let mut session = self.session.lock();
                match session.handshake() {
                    // The files may have changed since the handshake began.
                    Ok(()) if self.tls.trusts(&session) => return Ok(()),
                    Ok(()) => return Err(io::Error::other("its key or its CA was just removed")),
                    Err(error) if error.kind() != io::ErrorKind::WouldBlock => {
                        return Err(self.tls.explain(self.has_called, error));
                    }
                    Err(_) if session.has_output() => PollFlags::IN | PollFlags::OUT,
                    Err(_) => PollFlags::IN,
                }
            };
            self.wait_in_handshake(wanted, deadline, is_cancelled)?;
        }
    }

    /// Makes the handshake of a connection that was accepted. After a failure, the other end has
    /// got the reason. Stops at the deadline, or when the connection is shut down.
    ///
    /// # Errors
    /// The other end may not talk to this node.
    pub fn admit(&self, deadline: Instant) -> Result<(), Unsecured> {
        let mut first = [0; 1];
        loop {
            match recv(&self.socket, &mut first, RecvFlags::PEEK | RecvFlags::DONTWAIT) {
                Ok((_, 0)) => return Err(Unsecured::Closed),
                Ok(_) => break,
                Err(Errno::AGAIN | Errno::INTR) => {}
                Err(error) => return Err(Unsecured::Failed(error.into())),
            }
            self.wait_in_handshake(PollFlags::IN, deadline, &|| false)
                .map_err(Unsecured::Failed)?;
        }
        if first[0] == MAGIC[0] {
            return Err(Unsecured::Plain);
        }
        self.shake_hands(deadline, &|| false).map_err(|error| {
            self.linger();
            Unsecured::Failed(error)
        })
    }

    fn wait_in_handshake(
        &self,
        wanted: PollFlags,
        deadline: Instant,
        is_cancelled: &dyn Fn() -> bool,
    ) -> io::Result<()> {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            let text = match self.has_called {
                true => "it accepts connections but does not answer",
                false => "timed out waiting for data",
            };
            return Err(io::Error::new(io::ErrorKind::TimedOut, text));
        }
        if is_cancelled() {
            return Err(io::Error::other("the connection was cancelled"));
        }
        // Strangers may begin hundreds of handshakes, whose threads must not wake up again and
        // again.
        let step = if self.has_called { left.min(HANDSHAKE_POLL_INTERVAL) } else { left };
        wait(&self.socket, wanted, step);
        Ok(())
    }

    /// Responds to a node that does not encrypt, without encryption.
    pub fn refuse_plain(&self, refusal: &[u8]) {
        // It only fails if the other end has gone.
        let _ = (&*self.socket).write_all(refusal);
        self.linger();
    }

    /// Ends the connection so that the other end gets what was sent last. If data were unread when
    /// the socket is closed, the kernel would reset the connection.
    fn linger(&self) {
        let until = Instant::now() + REFUSAL_LINGER_MAX;
        let _ = self.socket.shutdown(Shutdown::Write);
        let mut buffer = [0; 4096];
        loop {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            match recv(&self.socket, &mut buffer, RecvFlags::DONTWAIT) {
                Ok((_, 0)) => return,
                Ok(_) | Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => _ = wait(&self.socket, PollFlags::IN, left),
                Err(_) => return,
            }
        }
    }

    /// Reads what has arrived. Blocks for at most the read timeout of the socket.
    ///
    /// # Errors
    /// `WouldBlock` if nothing has arrived in this time.
    pub fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes_max = buffer.len().min(LOCKED_BYTES_MAX);
        let buffer = &mut buffer[..bytes_max];
        let mut deadline = None;
        loop {
            let error = match self.session.lock().read(buffer) {
                Ok(got) => return Ok(got),
                Err(error) => error,
            };
            if error.kind() != io::ErrorKind::WouldBlock {
                return Err(self.tls.explain(self.has_called, error));
            }
            let until = match deadline {
                Some(until) => until,
                None => Instant::now() + self.socket.read_timeout()?.unwrap_or(IO_TICK),
            };
            deadline = Some(until);
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(error);
            }
            wait(&self.socket, PollFlags::IN, left);
        }
    }

    /// Writes as much as the kernel takes without waiting. After a success, also one with 0 bytes,
    /// the rest must follow before anything else: a part of it may be encrypted already.
    ///
    /// # Errors
    /// Nothing of `bytes` was sent, or the connection is lost.
    pub fn write_some(&self, bytes: &[u8]) -> io::Result<usize> {
        let mut session = self.session.lock();
        match session.write(bytes) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock && session.holds_bytes() => {
                Ok(0)
            }
            written => written,
        }
    }

    /// Writes all `parts`. Fails if the kernel accepts nothing for `stall`.
    ///
    /// # Errors
    /// The number of bytes that can arrive, and the reason. No other byte can arrive.
    pub fn write_all(&self, parts: &[&[u8]], stall: Duration) -> Result<(), (usize, io::Error)> {
        if let [part] = parts {
            return self.write_part(part, stall);
        }
        let bytes = parts.iter().map(|part| part.len()).sum::<usize>();
        let mut gathered = Vec::with_capacity(bytes.min(GATHERED_BYTES));
        let mut taken = 0;
        for part in parts {
            let mut part = *part;
            while !part.is_empty() {
                let (head, tail) = part.split_at(part.len().min(GATHERED_BYTES - gathered.len()));
                gathered.extend_from_slice(head);
                part = tail;
                if gathered.len() == GATHERED_BYTES {
                    let written = self.write_part(&gathered, stall);
                    written.map_err(|(more, error)| (taken + more, error))?;
                    taken += gathered.len();
                    gathered.clear();
                }
            }
        }
        self.write_part(&gathered, stall).map_err(|(more, error)| (taken + more, error))
    }

    fn write_part(&self, bytes: &[u8], stall: Duration) -> Result<(), (usize, io::Error)> {
        let mut taken = 0;
        let mut deadline = Instant::now() + stall;
        while taken < bytes.len() {
            let piece = &bytes[taken..bytes.len().min(taken + LOCKED_BYTES_MAX)];
            let mut session = self.session.lock();
            match session.write(piece) {
                Ok(count) => {
                    taken += count;
                    deadline = Instant::now() + stall;
                    if count == piece.len() {
                        continue;
                    }
                }
                Err(error)
                    if error.kind() == io::ErrorKind::WouldBlock && Instant::now() < deadline => {}
                Err(error) => {
                    // With the lock still held: the rest of a record that was begun must never
                    // follow, because what it carries counts as not sent.
                    let _ = self.socket.shutdown(Shutdown::Write);
                    let error = match error.kind() {
                        io::ErrorKind::WouldBlock => {
                            io::Error::new(io::ErrorKind::TimedOut, "the peer has stopped reading")
                        }
                        _ => error,
                    };
                    return Err((taken, error));
                }
            }
            drop(session);
            let left = deadline.saturating_duration_since(Instant::now());
            wait(&self.socket, PollFlags::OUT, left.min(IO_TICK));
        }
        Ok(())
    }
}
