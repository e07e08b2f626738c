//! An interactive transaction. A node rolls a silent one back after a while, so a thread sends
//! keep-alives while the person thinks or a file is read.

use super::errors::OfSqlite;
use super::nodes::{Call, Nodes, refusal};
use super::pragmas::Pragmas;
use super::session::{has_word, json};
use anyhow::{Context, Result, anyhow, bail, ensure};
use crossbeam_channel::{RecvTimeoutError, Sender, bounded};
use ferrolite_transport::client::Answer;
use parking_lot::Mutex;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

pub const PATH: &str = "db/transactions";
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);

pub struct Transaction {
    path: String,
    /// A transaction takes one request at a time.
    in_use: Arc<Mutex<()>>,
    /// The thread ends when this is dropped.
    _alive: Sender<()>,
}

impl Transaction {
    /// `settings` ends the query string. `None`: the node knows no such transactions.
    pub fn begin(nodes: &mut Nodes, sql: &str, settings: &str) -> Result<Option<Transaction>> {
        let path = format!("{PATH}?{}{settings}", query_of(sql));
        let response = nodes.ask(&Call::once(path, String::new()))?;
        if response.status() == 404 {
            return Ok(None);
        }
        let text = accepted(response)?.text()?;
        let begun: Value = serde_json::from_str(&text).unwrap_or_default();
        let id = begun["transaction"].as_str().context("the node did not begin a transaction")?;
        let path = format!("{PATH}/{id}");
        let in_use = Arc::new(Mutex::new(()));
        let (alive, ended) = bounded(0);
        let mut nodes = nodes.try_clone()?;
        let lock = Arc::clone(&in_use);
        let ping = Call::post(path.clone(), String::new()).brief();
        let keep_alive = move || {
            while ended.recv_timeout(KEEP_ALIVE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let _in_use = lock.lock();
                // If the transaction is lost, the person's next statement says so.
                let _ = nodes.ask(&ping).map(Answer::text);
            }
        };
        std::thread::Builder::new().spawn(keep_alive)?;
        Ok(Some(Transaction { path, in_use, _alive: alive }))
    }

    /// Sends statements, as JSON.
    pub fn send(&self, nodes: &mut Nodes, options: &str, json: String) -> Result<Answer> {
        let response = self.ask(nodes, options, json)?;
        accepted(response).map_err(|error| anyhow!("{error:#}. Leave it with ROLLBACK"))
    }

    /// Like `send`, but returns the response whatever its HTTP status is.
    pub fn ask(&self, nodes: &mut Nodes, options: &str, json: String) -> Result<Answer> {
        let _in_use = self.in_use.lock();
        nodes.ask(&Call::once(format!("{}?keep_going&{options}", self.path), json))
    }

    pub fn commit(self, nodes: &mut Nodes) -> Result<()> {
        let _in_use = self.in_use.lock();
        let call = Call::statements(format!("{}/commit", self.path), String::new());
        let response = nodes.ask(&call)?;
        if response.status() != 409 {
            return accepted(response).map(drop);
        }
        let failure: Value = serde_json::from_str(&response.text()?)?;
        let text = failure["error"].as_str().unwrap_or_default().to_owned();
        ensure!(failure["results"][0]["code"] == "REFUSED", OfSqlite(text));
        bail!(text)
    }

    /// After Ctrl-C: rolls back, whether or not the last statement has ended. False: the node has
    /// not confirmed that.
    pub fn abort(&self, nodes: &mut Nodes) -> bool {
        let _in_use = self.in_use.lock();
        let call = Call::post(format!("{}/rollback", self.path), String::new()).brief();
        nodes.cancel_last(false).is_ok()
            || (nodes.after_interrupt().and_then(|mut nodes| nodes.ask(&call)))
                .is_ok_and(|response| matches!(response.status(), 200 | 404))
    }

    /// If the node cannot be reached, it rolls back by itself.
    pub fn roll_back(self, nodes: &mut Nodes) {
        let _in_use = self.in_use.lock();
        let _ = nodes.ask(&Call::post(format!("{}/rollback", self.path), String::new()).brief());
    }
}

/// Runs statements and rolls them back, in one request.
pub fn rehearse(
    nodes: &mut Nodes,
    texts: &[&str],
    options: &str,
    pragmas: &Pragmas,
) -> Result<Answer> {
    let path = format!("{PATH}?mode=deferred&keep_going&{options}{}", pragmas.parameters());
    nodes.ask(&Call::once(path, json(&[texts, &["ROLLBACK"]].concat())))
}

/// The parameters with which a transaction begins as it would with this BEGIN through a driver.
fn query_of(begin: &str) -> &'static str {
    let queries = [
        ("concurrent", "mode=concurrent"),
        ("exclusive", "mode=immediate"),
        ("immediate", "mode=immediate&overridable"),
        ("readonly", "mode=deferred"),
    ];
    let found = queries.into_iter().find(|(word, _)| has_word(begin, word));
    found.map_or("mode=deferred&overridable", |(_, query)| query)
}

/// The response if its status is 200, or else the node's reason.
pub fn accepted(response: Answer) -> Result<Answer> {
    let status = response.status();
    if status == 200 {
        return Ok(response);
    }
    ensure!(status != 401, refusal(response));
    bail!(reason(response))
}

pub fn reason(response: Answer) -> String {
    let status = response.status();
    let text = crate::cli::access::reason(response);
    let refusal: Value = serde_json::from_str(&text).unwrap_or_default();
    match refusal["error"].as_str() {
        Some(error) => error.to_owned(),
        None => format!("server responded with {status}: {}", text.trim()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mode_of_the_node_applies_to_the_same_statements_as_for_a_driver() {
        for (begin, query) in [
            ("BEGIN -- exclusive", "mode=deferred&overridable"),
            ("begin immediate;", "mode=immediate&overridable"),
            ("BEGIN EXCLUSIVE TRANSACTION", "mode=immediate"),
            ("BEGIN READONLY", "mode=deferred"),
            ("BEGIN CONCURRENT", "mode=concurrent"),
        ] {
            assert_eq!(query_of(begin), query);
        }
    }
}
