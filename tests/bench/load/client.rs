//! A connection to either server. SQL is written for PostgreSQL, and adapted for Ferrolite.

use crate::{Fallible, ferrolite::Ferrolite, postgres::Postgres};
use std::io::{self, BufReader};
use std::net::TcpStream;
use std::ops::Range;
use std::time::Duration;

#[derive(Clone, Debug)]
pub enum Value {
    Integer(i64),
    /// Without characters that JSON escapes.
    Text(String),
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Self::Integer(number)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.into())
    }
}

#[macro_export]
macro_rules! values {
    ($($value:expr),*) => { [$($crate::client::Value::from($value)),*] };
}

/// The error after which a transaction is repeated.
#[derive(Debug)]
pub struct Conflict;

impl std::fmt::Display for Conflict {
    fn fmt(&self, formatter: &mut std::fmt::Formatter) -> std::fmt::Result {
        formatter.write_str("conflict")
    }
}

impl std::error::Error for Conflict {}

/// A response, split into cells. NULL is an empty cell.
#[derive(Default)]
pub struct Rows {
    pub bytes: Vec<u8>,
    pub cells: Vec<Range<usize>>,
    pub count: usize,
    pub changed: i64,
}

impl Rows {
    pub fn cell(&self, row: usize, column: usize) -> Fallible<&[u8]> {
        let width = self.cells.len().checked_div(self.count).ok_or("no rows")?;
        let range = self.cells.get(row * width + column).ok_or("too few rows")?;
        Ok(&self.bytes[range.clone()])
    }

    pub fn text(&self, row: usize, column: usize) -> Fallible<&str> {
        Ok(str::from_utf8(self.cell(row, column)?)?)
    }

    pub fn integer(&self, row: usize, column: usize) -> Fallible<i64> {
        Ok(self.text(row, column)?.parse()?)
    }
}

pub type Socket = BufReader<TcpStream>;

pub trait Protocol: Send {
    /// The request for a statement. The server runs several in one transaction.
    fn encode(&mut self, statements: &[(&'static str, &[Value])], out: &mut Vec<u8>);
    fn receive(&mut self, socket: &mut Socket, rows: &mut Rows) -> Fallible<()>;
}

pub struct Client {
    pub socket: Socket,
    protocol: Box<dyn Protocol>,
    request: Vec<u8>,
    rows: Rows,
    /// Before each statement of [`Self::run`].
    pub pause: Duration,
}

pub fn connect(port: u16) -> io::Result<TcpStream> {
    let socket = TcpStream::connect(("127.0.0.1", port))?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

impl Client {
    pub fn open(protocol: &str, port: u16, pause: Duration) -> Fallible<Self> {
        let socket = connect(port)?;
        socket.set_read_timeout(Some(Duration::from_secs(60)))?;
        let mut socket = BufReader::with_capacity(1 << 16, socket);
        let protocol: Box<dyn Protocol> = match protocol {
            "postgres" => Box::new(Postgres::start(&mut socket)?),
            other => Box::new(Ferrolite::new(other == "hrana")),
        };
        Ok(Self { socket, protocol, request: Vec::new(), rows: Rows::default(), pause })
    }

    pub fn send(&mut self, statements: &[(&'static str, &[Value])]) -> io::Result<()> {
        self.request.clear();
        self.protocol.encode(statements, &mut self.request);
        io::Write::write_all(self.socket.get_mut(), &self.request)
    }

    pub fn receive(&mut self) -> Fallible<&Rows> {
        self.rows.cells.clear();
        (self.rows.count, self.rows.changed) = (0, 0);
        self.protocol.receive(&mut self.socket, &mut self.rows)?;
        Ok(&self.rows)
    }

    pub fn run(&mut self, sql: &'static str, values: &[Value]) -> Fallible<&Rows> {
        std::thread::sleep(self.pause);
        self.send(&[(sql, values)])?;
        self.receive()
    }

    /// Runs a statement that must return or change exactly one row.
    pub fn one(&mut self, sql: &'static str, values: &[Value]) -> Fallible<&Rows> {
        let rows = self.run(sql, values)?;
        crate::ensure!(rows.count == 1 || rows.changed == 1, "not one row: {sql} {values:?}");
        Ok(rows)
    }
}
