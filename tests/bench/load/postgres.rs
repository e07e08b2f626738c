//! PostgreSQL's extended protocol. A connection prepares each statement once.

use crate::Fallible;
use crate::client::{Conflict, Protocol, Rows, Socket, Value};
use std::io::{Read, Write};

#[derive(Default)]
pub struct Postgres {
    prepared: Vec<&'static str>,
}

/// Appends what `body` writes, after its length plus `extra`.
fn counted(out: &mut Vec<u8>, extra: usize, body: impl FnOnce(&mut Vec<u8>)) {
    let at = out.len();
    out.extend([0; 4]);
    body(out);
    let length = (out.len() - at - 4 + extra) as u32;
    out[at..at + 4].copy_from_slice(&length.to_be_bytes());
}

fn message(out: &mut Vec<u8>, kind: &str, body: impl FnOnce(&mut Vec<u8>)) {
    out.extend(kind.bytes());
    counted(out, 4, body);
}

impl Postgres {
    pub fn start(socket: &mut Socket) -> Fallible<Self> {
        let (mut this, mut out) = (Self::default(), Vec::new());
        message(&mut out, "", |out| out.extend(b"\0\x03\0\0user\0bench\0database\0postgres\0\0"));
        socket.get_mut().write_all(&out)?;
        this.receive(socket, &mut Rows::default())?;
        Ok(this)
    }
}

impl Protocol for Postgres {
    fn encode(&mut self, statements: &[(&'static str, &[Value])], out: &mut Vec<u8>) {
        for &(sql, values) in statements {
            let name = self.prepared.iter().position(|&known| known == sql).unwrap_or_else(|| {
                let name = self.prepared.len();
                message(out, "P", |out| crate::put!(out, "{name}\0{sql}\0\0\0"));
                self.prepared.push(sql);
                name
            });
            message(out, "B", |out| {
                crate::put!(out, "\0{name}\0\0\0");
                out.extend((values.len() as u16).to_be_bytes());
                for value in values {
                    counted(out, 0, |out| match value {
                        Value::Integer(number) => crate::put!(out, "{number}"),
                        Value::Text(text) => out.extend(text.bytes()),
                    });
                }
                out.extend([0, 0]);
            });
            message(out, "E", |out| out.extend([0; 5]));
        }
        message(out, "S", |_| {});
    }

    fn receive(&mut self, socket: &mut Socket, rows: &mut Rows) -> Fallible<()> {
        let (mut error, mut end) = (None::<String>, 0);
        loop {
            let mut head = [0; 5];
            socket.read_exact(&mut head)?;
            let start = end;
            end += u32::from_be_bytes(head[1..].try_into()?) as usize - 4;
            rows.bytes.resize(rows.bytes.len().max(end), 0);
            socket.read_exact(&mut rows.bytes[start..end])?;
            let text = || String::from_utf8_lossy(&rows.bytes[start..end]);
            match head[0] {
                b'D' => {
                    let mut at = start + 2;
                    while at < end {
                        let length = i32::from_be_bytes(rows.bytes[at..at + 4].try_into()?);
                        let cell = at + 4..at + 4 + length.max(0) as usize;
                        at = cell.end;
                        rows.cells.push(cell);
                    }
                    rows.count += 1;
                }
                b'C' if !rows.bytes[start..].starts_with(b"SELECT") => {
                    let count = text().rsplit([' ', '\0']).nth(1).and_then(|n| n.parse().ok());
                    rows.changed += count.unwrap_or(0);
                }
                b'E' => error = Some(text().replace('\0', " ")),
                b'Z' => break,
                _ => {}
            }
        }
        match error {
            Some(deadlock) if deadlock.contains("C40P01") => Err(Conflict.into()),
            Some(other) => Err(other.into()),
            None => Ok(()),
        }
    }
}
