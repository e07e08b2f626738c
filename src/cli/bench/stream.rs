//! A connection to the server that never waits.

use ferrolite_base::tls::Session;
use std::io::{self, Read, Write};
use std::net::TcpStream;

pub enum Stream {
    Plain(TcpStream),
    Tls(Box<Session>),
}

impl Stream {
    pub fn socket(&self) -> &TcpStream {
        match self {
            Stream::Plain(socket) => socket,
            Stream::Tls(session) => session.socket(),
        }
    }

    /// Continues to make the connection.
    ///
    /// # Errors
    /// `WouldBlock` until it is made. Any other error is its end, as for the other calls.
    pub fn finish_opening(&mut self) -> io::Result<()> {
        if let Some(error) = self.socket().take_error()? {
            return Err(error);
        }
        match self {
            Stream::Plain(socket) => match socket.peer_addr() {
                Err(error) if error.kind() == io::ErrorKind::NotConnected => {
                    Err(io::ErrorKind::WouldBlock.into())
                }
                connected => connected.map(drop),
            },
            Stream::Tls(session) => session.handshake(),
        }
    }

    pub fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.read(buffer),
            Stream::Tls(session) => session.read(buffer),
        }
    }

    pub fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.write(bytes),
            Stream::Tls(session) => session.write(bytes),
        }
    }
}
