//! Clients that make a node keep something, and then do nothing. The node may refuse or drop them.

use super::routes::{array, batch, closing, execute, pipeline};
use super::shapes::{Statement, rows};
use super::step::Held;
use super::wire::{Wire, socket_request};
use crate::http::encode;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// After so long, a client stops waiting for the node, and keeps its connection.
const PATIENCE: Duration = Duration::from_secs(5);
/// Just below the limits of `store_sql`, for one text and for all texts of a stream.
const STORED_TEXT_BYTES: usize = 60 << 10;
const STORED_BYTES: usize = 2 << 20;
const PIPELINE: &str = "POST /v2/pipeline?level=none";
/// Only transactions that never commit write to it.
pub(super) const DRAFTS: &str = "CREATE TABLE drafts(a, b)";

pub(super) struct Holder {
    to: SocketAddr,
    wire: Wire,
    /// That of a stream, which outlives its connection.
    baton: Option<String>,
    /// Whether the node has neither refused it nor let it wait.
    pub(super) is_served: bool,
}

impl Holder {
    /// `number` makes its SQL differ from that of the others.
    pub(super) fn new(held: Held, bytes: usize, to: SocketAddr, number: usize) -> Option<Holder> {
        let wire = Wire::open(to, PATIENCE, false).ok()?;
        let mut holder = Holder { to, wire, baton: None, is_served: false };
        holder.is_served = holder.ask(held, bytes, number).unwrap_or(false);
        Some(holder)
    }

    fn ask(&mut self, held: Held, bytes: usize, number: usize) -> io::Result<bool> {
        let wire = &mut self.wire;
        let query = format!("SELECT *, {number} FROM ({}), one", rows(bytes));
        let statements = [Statement::from(query.clone())];
        let stores = (0..bytes.min(STORED_BYTES) / STORED_TEXT_BYTES).map(|id| {
            let sql = format!("SELECT {number}, '{}'", "x".repeat(STORED_TEXT_BYTES));
            format!(r#"{{"type":"store_sql","sql_id":{id},"sql":"{sql}"}}"#)
        });
        let is_socket = matches!(held, Held::Sockets | Held::SocketResponses | Held::SocketUploads);
        if is_socket && wire.upgrade("/?level=none")?.error().is_some() {
            return Ok(false);
        }
        match held {
            Held::Transactions => return self.open_stream(&[&execute("BEGIN"), &execute(&query)]),
            Held::Writers => {
                let insert = format!("INSERT INTO drafts {}", rows(bytes));
                let steps = batch(&["BEGIN CONCURRENT".to_owned().into(), insert.into()], true);
                return self.open_stream(&[&format!(r#"{{"type":"batch",{steps}}}"#)]);
            }
            Held::StoredSql => return self.open_stream(&[&Vec::from_iter(stores).join(",")]),
            Held::Sockets => {
                for store in stores {
                    if wire.exchange(&socket_request(&store))?.error().is_some() {
                        return Ok(false);
                    }
                }
                return Ok(true);
            }
            Held::Subscribers => wire.send("GET /db/changes", ""),
            Held::LiveQueries => wire.send(&format!("GET /db/changes?q={}", encode(&query)), ""),
            Held::Responses => wire.send("POST /db/query?level=none", &array(&statements)),
            Held::Cursors => {
                let body = format!(r#"{{"baton":null,{}}}"#, batch(&statements, false));
                wire.send("POST /v3/cursor?level=none", &body);
            }
            Held::SocketResponses => {
                let steps = batch(&statements, false);
                let request =
                    socket_request(&format!(r#"{{"type":"batch","stream_id":1,{steps}}}"#));
                (0..4).for_each(|_| wire.send_frame(&request));
            }
            Held::Uploads | Held::SocketUploads => {
                match is_socket {
                    true => wire.announce_frame(bytes + 1),
                    false => wire.announce("POST /db/query?level=none", bytes + 1),
                }
                wire.write(&vec![b' '; bytes]);
                return Ok(true);
            }
        }
        wire.accepts()
    }

    fn open_stream(&mut self, requests: &[&str]) -> io::Result<bool> {
        let response = self.wire.call(PIPELINE, &pipeline(None, requests))?;
        self.baton = response.field("baton");
        Ok(response.error().is_none())
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        if let Some(baton) = &self.baton {
            let wire = Wire::open(self.to, PATIENCE, false);
            // A stream that has expired, or whose node has ended, needs no closing.
            let _ = wire.and_then(|mut wire| wire.call(PIPELINE, &closing(baton)));
        }
    }
}
