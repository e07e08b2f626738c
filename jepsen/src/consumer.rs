//! Consumers of the change stream, written as `docs/changes.md` advises: a webhook receiver, which
//! has threads of its own, and a follower of `/db/changes`. Each replays one table.

use crate::operator::file_flag;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// The column `seq` of the table `rows`, by rowid.
pub(crate) type Table = BTreeMap<i64, i64>;

/// Names the rows in which two tables differ.
pub(crate) fn difference(found: &Table, wanted: &Table) -> String {
    let only = |a: &Table, b: &Table| -> Vec<i64> {
        a.keys().filter(|id| a.get(id) != b.get(id)).take(10).copied().collect()
    };
    let (missing, extra) = (only(wanted, found), only(found, wanted));
    format!("{} rows for {}; missing {missing:?}, unexpected {extra:?}", found.len(), wanted.len())
}

/// What a consumer knows.
#[derive(Clone, Default)]
pub(crate) struct Mirror {
    pub table: Table,
    /// It was told to read the table again.
    pub gap: bool,
}

impl Mirror {
    pub(crate) fn of(table: &Table) -> Mirror {
        Mirror { table: table.clone(), gap: false }
    }

    fn apply(&mut self, event: &Value) {
        if event["table"].as_str().is_some_and(|table| table != "rows") {
            return;
        }
        self.gap |=
            event["error"].is_string() || event["op"] == "REPLACED" || event["op"] == "UNLISTED";
        if let Some(id) = event["old_row_id"].as_i64() {
            self.table.remove(&id);
        }
        self.table.extend(event["new_row_id"].as_i64().zip(event["after"]["seq"].as_i64()));
    }
}

#[derive(Default)]
pub(crate) struct Received {
    pub mirror: Mirror,
    /// The receiver takes nothing meanwhile.
    pub refuses: bool,
    /// Entries up to this index are dropped as repeats.
    index: u64,
}

impl Received {
    fn take(&mut self, message: &Value) {
        for entry in message["payload"].as_array().into_iter().flatten() {
            let Some(index) = entry["index"].as_u64().filter(|index| *index > self.index) else {
                continue;
            };
            self.index = index;
            entry["events"]
                .as_array()
                .into_iter()
                .flatten()
                .for_each(|event| self.mirror.apply(event));
        }
    }
}

/// A receiver for `-cdc-config`. It listens until it is dropped.
pub(crate) struct Webhook {
    address: SocketAddr,
    received: Arc<Mutex<Received>>,
}

impl Webhook {
    pub(crate) fn start() -> Webhook {
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback can be bound");
        let address = listener.local_addr().expect("it is bound");
        let received = Arc::default();
        let shared = Arc::downgrade(&received);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let Some(received) = shared.upgrade() else { return };
                std::thread::spawn(move || receive(&stream, &received));
            }
        });
        Webhook { address, received }
    }

    /// Writes a configuration file into `dir`, and returns the flag that names it.
    pub(crate) fn flag(&self, dir: &Path) -> String {
        let keys = serde_json::json!({"endpoint": format!("http://{}/", self.address),
            "max_batch_delay": "20ms", "max_batch_size": 100});
        file_flag("-cdc-config", &dir.join("cdc.json"), keys.to_string())
    }

    pub(crate) fn received(&self) -> MutexGuard<'_, Received> {
        self.received.lock().expect("nobody panics with the lock")
    }
}

impl Drop for Webhook {
    fn drop(&mut self) {
        // Wakes the listener, which then finds its state gone.
        self.received = Arc::default();
        let _ = TcpStream::connect(self.address);
    }
}

fn receive(mut stream: &TcpStream, received: &Mutex<Received>) -> io::Result<()> {
    let mut input = BufReader::new(stream);
    loop {
        let mut length = 0;
        for line in input.by_ref().lines() {
            match line?.to_ascii_lowercase().split_once(' ') {
                Some(("content-length:", value)) => {
                    length = value.parse().map_err(io::Error::other)?
                }
                Some(_) => {}
                None => break,
            }
        }
        let message = serde_json::from_reader(input.by_ref().take(length))?;
        let mut received = received.lock().expect("nobody panics with the lock");
        if received.refuses {
            return stream.write_all(b"HTTP/1.1 503 Unavailable\r\nConnection: close\r\n\r\n");
        }
        received.take(&message);
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")?;
    }
}

/// A client of `/db/changes` that is away between its calls.
#[derive(Default)]
pub(crate) struct Follower {
    pub mirror: Mirror,
    /// The last id that it has seen.
    pub position: Option<String>,
}

impl Follower {
    /// Begins at the present, when the table has this content.
    pub(crate) fn begin(port: u16, table: &Table, limit: Duration) -> io::Result<Follower> {
        let mut follower = Follower { mirror: Mirror::of(table), position: None };
        follower.read_until(port, limit, |_| true)?;
        Ok(follower)
    }

    /// Reads events until `done` holds or it is told of a gap.
    pub(crate) fn read_until(
        &mut self,
        port: u16,
        limit: Duration,
        done: impl Fn(&Table) -> bool,
    ) -> io::Result<()> {
        let end = Instant::now() + limit;
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(limit))?;
        let since = self.position.as_ref().map_or(String::new(), |id| format!("&since={id}"));
        // HTTP/1.0 has no chunks.
        stream
            .write_all(format!("GET /db/changes?tables=rows{since} HTTP/1.0\r\n\r\n").as_bytes())?;
        let mut lines = BufReader::new(stream).lines();
        let status = lines.next().unwrap_or(Ok(String::new()))?;
        if status.contains(" 410") {
            self.mirror.gap = true;
            return Ok(());
        }
        if !status.contains(" 200") {
            let text = lines.map_while(Result::ok).last().unwrap_or_default();
            return Err(io::Error::other(format!("{status}: {text}")));
        }
        for line in lines.take_while(|_| Instant::now() < end) {
            match line?.split_once(": ") {
                Some(("id", id)) => self.position = Some(id.to_owned()),
                Some(("data", event)) => self.mirror.apply(&serde_json::from_str(event)?),
                None if self.position.is_some()
                    && (self.mirror.gap || done(&self.mirror.table)) =>
                {
                    return Ok(());
                }
                _ => {}
            }
        }
        Err(io::Error::other("the awaited change did not come"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::Client;
    use serde_json::json;

    #[test]
    fn the_webhook_replays_changes_and_drops_indexes_that_it_has_seen() {
        let webhook = Webhook::start();
        let mut client = Client::of(webhook.address);
        let mut send = |index: u64, event: Value| {
            let message = json!({"payload": [{"index": index, "events": [event]}]});
            assert_eq!(client.post("/", &message.to_string()).expect("an answer").status, 200);
            webhook.received().mirror.clone()
        };
        let insert = |table, id| json!({"table": table, "new_row_id": id, "after": {"seq": 7}});
        send(4, insert("rows", 1));
        send(5, insert("rows", 2));
        send(5, insert("rows", 3));
        send(6, insert("other", 4));
        assert_eq!(send(7, json!({"table": "rows", "old_row_id": 1})).table, Table::from([(2, 7)]));
        assert!(!send(7, json!({"error": "read again"})).gap);
        assert!(send(8, json!({"error": "read again"})).gap);
    }
}
