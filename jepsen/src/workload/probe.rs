//! One prober for each node. It uses only that node and never waits long. The times of its
//! acknowledgements show how long the cluster accepted no writes. Other clients cannot show this,
//! because they all end up waiting for a stopped node.

use super::Worker;
use crate::client::{Outcome, classify};
use crate::http::Client;
use crate::rng::Rng;
use std::time::Duration;

/// The timeout of the server. That of the client is longer.
const PATH: &str = "/db/execute?timeout=500ms";
const CLIENT_TIMEOUT: Duration = Duration::from_millis(700);
const BODY: &str = r#"["INSERT INTO probe(at) VALUES(1)"]"#;
const PAUSE_MS_MIN: u64 = 20;

/// The worker with number n uses node n.
pub fn run(worker: &mut Worker) {
    let node = worker.number as usize;
    let mut client = Client::new(worker.session.context.ports[node]).with_timeout(CLIENT_TIMEOUT);
    while worker.running() {
        if worker.session.context.active_nodes().contains(&node)
            && classify(client.post(PATH, BODY)).0 == Outcome::Ok
        {
            let context = &worker.session.context;
            context.acknowledged();
            worker.history.probes_us.push(context.now_us());
        }
        std::thread::sleep(Duration::from_millis(
            PAUSE_MS_MIN.max(worker.session.context.think_ms / 2),
        ));
    }
}

/// The body of a write with about this many bytes that no compression makes fewer.
pub(crate) fn bulk_write(bytes: usize, rng: &mut Rng) -> String {
    let words: Vec<String> = (0..bytes / 8).map(|_| format!("{:016x}", rng.next_u64())).collect();
    format!(r#"[["INSERT INTO probe(at) VALUES(?)", "x'{}'"]]"#, words.concat())
}
