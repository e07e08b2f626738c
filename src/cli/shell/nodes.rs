//! The node that the shell talks to. If it goes away, the shell asks another one.

use super::flags::Flags;
use super::interrupt::Interrupt;
use crate::cli::access::reason;
use anyhow::{Context, Result, bail, ensure};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::random;
use ferrolite_transport::client::{
    Addresses, Answer, Client, ClientSettings, Error, ErrorKind, TlsSettings,
};
use serde_json::Value;
use std::fs::File;
use std::io::Seek;
use std::path::Path;
use std::time::{Duration, Instant};

/// How long a statement waits for a new leader. An election takes a second or two.
const ELECTION_MAX: Duration = Duration::from_secs(10);
const ELECTION_PAUSE: Duration = Duration::from_millis(200);
/// For small questions between two statements, such as who leads.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// No node is replaced in a shorter time without a request that fails.
const CHECK_LASTS: Duration = Duration::from_millis(100);
const REDIRECTS_MAX: u32 = 21;
/// Large backups and loads take their time. A silent connection ends earlier.
const TRANSFER_MAX: Duration = Duration::from_secs(24 * 3600);
const STREAM_SILENCE_MAX: Duration = Duration::from_secs(40);

/// Status 401: a permission is missing, or the password is wrong.
#[derive(Debug, thiserror::Error)]
#[error("unauthorized{}{}", if .0.is_empty() { "" } else { ": " }, .0)]
pub struct Unauthorized(String);

/// Any other status than 200, and its text.
#[derive(Debug, thiserror::Error)]
#[error("server responded with {0}: {1}")]
pub struct Refused(pub u16, pub String);

/// A request to whichever node responds.
#[derive(Default)]
pub struct Call<'a> {
    method: &'static str,
    /// Behind the prefix, with the query.
    path: String,
    body: Body<'a>,
    content_type: &'static str,
    /// With it, a node runs the statements once, however often they arrive.
    key: Option<String>,
    /// When the key was drawn. It is short-lived, so the node must know how late a retry is.
    drawn_at: Option<Instant>,
    /// The key is only there to cancel the request.
    is_once: bool,
    /// It changes nothing, so another node may be asked too.
    is_question: bool,
    timeout: Option<Duration>,
    /// Most time without a byte, if it is not that of the settings.
    silence_max: Option<Duration>,
}

#[derive(Default)]
enum Body<'a> {
    #[default]
    None,
    Text(String),
    File(&'a File),
}

impl<'a> Call<'a> {
    fn new(method: &'static str, path: impl Into<String>, body: Body<'a>) -> Call<'a> {
        let content_type = "application/json";
        let is_question = method == "GET";
        Call { method, path: path.into(), body, content_type, is_question, ..Call::default() }
    }

    pub fn get(path: impl Into<String>) -> Call<'a> {
        Call::new("GET", path, Body::None)
    }

    pub fn post(path: impl Into<String>, json: String) -> Call<'a> {
        Call::new("POST", path, Body::Text(json))
    }

    /// A POST that changes nothing.
    pub fn question(path: impl Into<String>, json: String) -> Call<'a> {
        Call { is_question: true, ..Call::post(path, json) }
    }

    pub fn delete(path: impl Into<String>, json: String) -> Call<'a> {
        Call::new("DELETE", path, Body::Text(json))
    }

    pub fn upload(path: impl Into<String>, file: &'a File, content_type: &'static str) -> Call<'a> {
        Call { body: Body::File(file), content_type, ..Call::once(path, String::new()).bulk() }
    }

    /// A transfer of the whole database, which may take long to make and to send.
    pub fn bulk(self) -> Call<'a> {
        Call { timeout: Some(TRANSFER_MAX), silence_max: Some(TRANSFER_MAX), ..self }
    }

    /// The response may take so long to begin, even if the user's timeout is shorter.
    pub fn patient(self, nodes: &Nodes, time: Duration) -> Call<'a> {
        Call { silence_max: Some(time.max(nodes.timeout)), ..self }
    }

    /// A response without end. The node sends a heartbeat every 15 seconds.
    pub fn stream(path: impl Into<String>) -> Call<'a> {
        let silence_max = Some(STREAM_SILENCE_MAX);
        Call { timeout: Some(TRANSFER_MAX), silence_max, ..Call::get(path) }
    }

    /// SQL that must not be sent twice.
    pub fn once(path: impl Into<String>, json: String) -> Call<'a> {
        Call { is_once: true, ..Call::statements(path, json) }
    }

    fn may_repeat(&self) -> bool {
        self.key.is_some() && !self.is_once
    }

    /// Nobody wants to wait for it.
    pub fn brief(self) -> Call<'a> {
        Call { timeout: Some(PROBE_TIMEOUT), ..self }
    }

    /// SQL: it waits for a new leader, and may be sent twice.
    pub fn statements(path: impl Into<String>, json: String) -> Call<'a> {
        let key = random::u128().ok().map(|key| format!("shell-{key:032x}"));
        // There is no limit for all rows, but one for the time in which no row arrives.
        Call {
            key,
            drawn_at: Some(Instant::now()),
            timeout: Some(TRANSFER_MAX),
            ..Call::post(path, json)
        }
    }
}

/// The nodes of the command line, and later the others of their cluster.
#[derive(Clone)]
pub struct Nodes {
    urls: Vec<String>,
    /// The one that responded last.
    at: usize,
    /// How many of them the user has named.
    named: usize,
    /// The ID of the first cluster that has responded.
    cluster: Option<String>,
    /// The node that has passed `check_cluster`, and has not failed since.
    checked: Option<usize>,
    answered_at: Instant,
    addresses: Addresses,
    prefix: String,
    user: Option<(String, String)>,
    timeout: Duration,
    settings: ClientSettings,
    client: Client,
    interrupt: Interrupt,
    /// The node's version, from its last response.
    version: String,
    /// The node that got the last request, and its key.
    last_sent: Option<(usize, String)>,
}

impl Nodes {
    pub fn new(flags: &Flags, interrupt: Interrupt) -> Result<Nodes> {
        let read = |path| std::fs::read(path).with_context(|| Path::display(path).to_string());
        let authorities_pem = flags.authorities.as_deref().map(read).transpose()?;
        let tls = TlsSettings {
            authorities_pem,
            certificate: flags.certificate.clone(),
            server_name: None,
            accepts_any: flags.accepts_any_certificate,
        };
        let settings = ClientSettings {
            tls,
            silence_max: flags.timeout,
            cancel: interrupt.current(),
            ..ClientSettings::default()
        };
        let addresses = Addresses::probing(flags.user.as_ref());
        let client = addresses.client(settings.clone())?;
        Ok(Nodes {
            urls: flags.nodes.clone(),
            at: 0,
            named: flags.nodes.len(),
            cluster: None,
            checked: None,
            answered_at: Instant::now(),
            addresses,
            prefix: flags.prefix.clone(),
            user: flags.user.clone(),
            timeout: flags.timeout,
            settings,
            client,
            interrupt,
            version: "unknown".to_owned(),
            last_sent: None,
        })
    }

    /// The same nodes for another thread. Ctrl-C has no effect on it.
    pub fn try_clone(&self) -> Result<Nodes> {
        self.clone_with(Cancel::default())
    }

    /// The same nodes for cleaning up after Ctrl-C. A second one ends that too.
    pub fn after_interrupt(&self) -> Result<Nodes> {
        self.clone_with(self.interrupt.current())
    }

    fn clone_with(&self, cancel: Cancel) -> Result<Nodes> {
        let settings = ClientSettings { cancel, ..self.settings.clone() };
        let client = self.addresses.client(settings.clone())?;
        let interrupt = Interrupt::default();
        Ok(Nodes { client, settings, interrupt, last_sent: None, ..self.clone() })
    }

    /// Such as `http://localhost:4001`.
    pub fn url(&self) -> &str {
        &self.urls[self.at]
    }

    /// Such as `localhost:4001`.
    pub fn address(&self) -> &str {
        let url = self.url();
        url.split_once("://").map_or(url, |(_, address)| address)
    }

    pub fn version(&self) -> &str {
        &self.version
    }

    /// What Ctrl-C cancels now.
    pub fn cancel(&self) -> Cancel {
        self.settings.cancel.clone()
    }

    /// Whether the last response came from Ferrolite, and not from rqlite.
    pub fn is_ferrolite(&self) -> bool {
        is_ferrolite(&self.version)
    }

    /// This node has gone: the next request goes to another one first.
    pub fn leave(&mut self) {
        self.at = (self.at + 1) % self.urls.len();
        self.leave_address();
    }

    fn leave_address(&mut self) {
        self.checked = None;
        if self.addresses.nodes() > 1 {
            self.addresses.leave();
            self.renew_client();
        }
    }

    /// Closes the kept connections. The settings were good at the start. If the certificates have
    /// gone since then, the old client stays, and may report that it is cancelled.
    fn renew_client(&mut self) {
        if let Ok(client) = self.addresses.client(self.settings.clone()) {
            self.client = client;
        }
    }

    /// How many attempts it takes to ask every node. It grows when a name has several addresses.
    fn count(&self) -> usize {
        self.urls.len() * self.addresses.nodes()
    }

    /// Begins a new command: a Ctrl-C before it has no effect on it.
    pub fn begin(&mut self) {
        let cancel = self.interrupt.current();
        if self.settings.cancel.is_cancelled() {
            self.settings.cancel = cancel;
            self.renew_client();
        }
    }

    /// Sends a request and demands the status 200.
    pub fn send(&mut self, call: &Call) -> Result<Answer> {
        let response = self.ask(call).map_err(|error| self.withdraw(call, error))?;
        match response.status() {
            200 => Ok(response),
            _ => Err(refusal(response)),
        }
    }

    /// After Ctrl-C, a load or a batch of an import may still wait for the write lock.
    fn withdraw(&mut self, call: &Call, error: anyhow::Error) -> anyhow::Error {
        let is_write = ["db/execute", "db/load"].iter().any(|path| call.path.starts_with(path));
        if is_write && self.settings.cancel.is_cancelled() && self.cancel_last(false).is_err() {
            return anyhow::anyhow!("interrupted, but the write may take effect");
        }
        error
    }

    /// Sends a request and takes any status.
    pub fn ask(&mut self, call: &Call) -> Result<Answer> {
        let until = Instant::now() + ELECTION_MAX;
        let mut refusals = 0;
        loop {
            let response = self.ask_each(call)?;
            if response.status() != 503 || call.path == "readyz" {
                return Ok(response);
            }
            refusals += 1;
            let has_others = refusals < self.count() && (call.may_repeat() || call.is_question);
            let waits = call.may_repeat() && Instant::now() < until;
            self.leave();
            if !has_others && !waits {
                return Ok(response);
            }
            ensure!(!self.settings.cancel.sleep(ELECTION_PAUSE), "interrupted");
        }
    }

    fn ask_each(&mut self, call: &Call) -> Result<Answer> {
        // While the shell waits, another node may take over the address, as with a tunnel.
        self.checked.take_if(|_| self.answered_at.elapsed() > CHECK_LASTS);
        let mut failure = None;
        let mut has_perhaps_run = false;
        for step in 0.. {
            if step >= self.count() {
                break;
            }
            let at = (self.at + step) % self.urls.len();
            // A write must not run twice.
            if has_perhaps_run && !(call.may_repeat() && self.knows_keys(at)) {
                continue;
            }
            if self.checked != Some(at) && (self.urls.len() > 1 || self.cluster.is_some()) {
                match self.check_cluster(&self.urls[at]) {
                    Ok(id) => self.cluster = self.cluster.take().or(id),
                    Err(error) => {
                        failure.get_or_insert(error);
                        continue;
                    }
                }
                self.checked = Some(at);
            }
            self.last_sent = call.key.clone().map(|key| (at, key));
            self.interrupt.set_awaits_statement(call.key.is_some());
            let response = self.follow(&self.urls[at], call);
            self.interrupt.set_awaits_statement(false);
            match response {
                Ok(response) => {
                    (self.at, self.answered_at) = (at, Instant::now());
                    self.version = version_of(&response);
                    return Ok(response);
                }
                Err(error) => {
                    let kind = error.kind();
                    failure.get_or_insert(error.into());
                    match kind {
                        ErrorKind::Cancelled => bail!("interrupted"),
                        ErrorKind::Connect => {}
                        // The node is well, but the statement is slow. It would be so elsewhere.
                        ErrorKind::Timeout if self.probe(at).is_ok() => break,
                        ErrorKind::Broken | ErrorKind::Timeout => {
                            has_perhaps_run |= !call.is_question;
                        }
                        _ => break,
                    }
                    self.leave_address();
                }
            }
        }
        if has_perhaps_run {
            // The next command does not wait for the same node again.
            self.leave();
        }
        Err(failure.context("no node is available")?)
    }

    /// The ID of a node's cluster, which must be ours. Only a node that the user has named may keep
    /// it to itself, since an advertised address can lead elsewhere on this machine.
    fn check_cluster(&self, node: &str) -> Result<Option<String>> {
        let ask = |key| -> Result<Option<String>> {
            let text =
                self.follow(node, &Call::get(format!("status?key={key}")).brief())?.text()?;
            // A node that has not joined yet has only zeros.
            Ok(serde_json::from_str(&text).ok().filter(|id: &String| id.contains(|c| c != '0')))
        };
        let id = ask("lineage.cluster")
            .and_then(|id| id.map_or_else(|| ask("edge.cluster"), |id| Ok(Some(id))));
        let is_named = self.urls[..self.named].iter().any(|url| url == node);
        let id = if is_named { id.unwrap_or_default() } else { id? };
        let is_ours = self.cluster.is_none() || id == self.cluster || id.is_none() && is_named;
        ensure!(
            is_ours,
            "{node} is not in the cluster with which this shell began. To use it, start a new shell"
        );
        Ok(id)
    }

    /// From now on, only nodes of this node's cluster are asked.
    pub fn learn_cluster(&mut self) {
        self.cluster = self.cluster.take().or_else(|| self.check_cluster(self.url()).ok()?);
    }

    /// After Ctrl-C: has the statements of the last request cancelled. Their random key names them,
    /// so no other client's can be hit.
    pub fn cancel_last(&mut self, is_brief: bool) -> Result<()> {
        let Some((at, key)) = self.last_sent.clone() else { return Ok(()) };
        let call = Call { key: Some(key), ..Call::new("DELETE", "db/activity", Body::None) };
        let call = if is_brief { call.brief() } else { call };
        let nodes = self.after_interrupt()?;
        let response = nodes.follow(&self.urls[at], &call)?;
        let status = response.status();
        let text = response.text().unwrap_or_default();
        match (status, text.trim()) {
            (200, _) => {
                self.last_sent = None;
                Ok(())
            }
            (_, "") => bail!("the node refused to cancel (status {status})"),
            (_, text) => bail!("{text}"),
        }
    }

    /// Sends a request to which a node can always respond at once.
    fn probe(&self, at: usize) -> Result<Answer, Error> {
        self.follow(&self.urls[at], &Call::get("status?key=build").brief())
    }

    /// Whether a statement that was sent with its key before does not run again on this node.
    fn knows_keys(&self, at: usize) -> bool {
        self.probe(at).is_ok_and(|response| is_ferrolite(&version_of(&response)))
    }

    /// Asks one node, and follows it to the leader if it says so.
    fn follow(&self, node: &str, call: &Call) -> Result<Answer, Error> {
        let mut url = format!("{node}{}{}", self.prefix, call.path);
        for _ in 0..REDIRECTS_MAX {
            let response = self.attempt(&url, call)?;
            let next = response.header("location").filter(|_| response.status() == 301);
            // The password must not leave an encrypted connection for an open one.
            let next = next.filter(|next| !url.starts_with("https:") || next.starts_with("https:"));
            match next {
                Some(next) if next.contains("://") => url = next.to_owned(),
                _ => return Ok(response),
            }
        }
        self.attempt(&url, call)
    }

    fn attempt(&self, url: &str, call: &Call) -> Result<Answer, Error> {
        let (mut file, own_client);
        let mut client = &self.client;
        if let Some(silence_max) = call.silence_max {
            let settings = ClientSettings { silence_max, ..self.settings.clone() };
            own_client = self.addresses.client(settings)?;
            client = &own_client;
        }
        let mut request = client.request(call.method, url).attempts(1);
        request = request.answer_bytes_max(u64::MAX).timeout(call.timeout.unwrap_or(self.timeout));
        if let Some((name, password)) = &self.user {
            request = request.basic(name, password);
        }
        if let Some(key) = &call.key {
            request = request.header("idempotency-key", key).header("x-ferrolite-codes", "1");
        }
        if let Some(age) = call.drawn_at.map(|at| at.elapsed().as_secs().to_string()) {
            request = request.header("idempotency-key-lifetime", "short");
            request = request.header("idempotency-key-age", &age);
        }
        match &call.body {
            Body::None => request.send(),
            Body::Text(text) => {
                request.header("content-type", call.content_type).body(text.as_bytes()).send()
            }
            Body::File(opened) => {
                file = *opened;
                file.rewind()?;
                let length = file.metadata()?.len();
                let request = request.header("content-type", call.content_type);
                request.stream(&mut file, Some(length)).send()
            }
        }
    }

    /// Reads a JSON document, such as `status`.
    pub fn json(&mut self, path: impl Into<String>) -> Result<Value> {
        let text = self.send(&Call::get(path))?.text()?;
        serde_json::from_str(&text)
            .ok()
            .with_context(|| format!("unexpected response from the server: {text:.200}"))
    }

    /// `leader`, `follower` and the like; `None` if the node does not say it at once.
    pub fn role(&mut self) -> Option<String> {
        match self.status_part("store.raft.state")? {
            Value::String(state) => Some(state.to_lowercase()),
            _ => self.is_edge_replica().then(|| "edge".to_owned()),
        }
    }

    pub fn is_edge_replica(&mut self) -> bool {
        self.status_part("edge.state").is_some_and(|state| state.is_string())
    }

    /// A part of the node's status: `{}` if it lacks that part, `None` if it does not say at once.
    fn status_part(&mut self, key: &str) -> Option<Value> {
        let call = Call::get(format!("status?key={key}")).brief();
        let text = self.send(&call).ok()?.text().ok()?;
        serde_json::from_str(&text).ok()
    }

    /// Learns the other nodes of the cluster, to ask them when this one goes away.
    pub fn discover(&mut self) {
        self.learn_cluster();
        if self.cluster.is_none() {
            return;
        }
        let Ok(found) = self.json("nodes?nonvoters&ver=2&timeout=1s") else { return };
        let scheme = self.url().split("//").next().unwrap_or_default().to_owned();
        for node in found["nodes"].as_array().into_iter().flatten() {
            let Some(url) = node["api_addr"].as_str() else { continue };
            // A node that is reached in another way than this one may see the password.
            if url.starts_with(&scheme) && !self.urls.iter().any(|known| known == url) {
                self.urls.push(url.to_owned());
            }
        }
    }

    /// Reads a JSON document from one certain node.
    pub fn json_of(&self, node: &str, path: &str) -> Option<Value> {
        self.check_cluster(node).ok()?;
        let response = self.follow(node, &Call::get(path).brief()).ok()?.ok().ok()?;
        serde_json::from_str(&response.text().ok()?).ok()
    }

    /// The status and the text of a certain node's response.
    pub fn text_of(&self, node: &str, path: &str) -> Result<(u16, String)> {
        self.check_cluster(node)?;
        let response = self.follow(node, &Call::get(path))?;
        Ok((response.status(), response.text()?))
    }
}

/// The error for a response with an unwanted status.
pub fn refusal(response: Answer) -> anyhow::Error {
    match response.status() {
        401 => Unauthorized(reason(response)).into(),
        status => Refused(status, reason(response)).into(),
    }
}

fn version_of(response: &Answer) -> String {
    response.header("x-rqlite-version").unwrap_or("unknown").to_owned()
}

fn is_ferrolite(version: &str) -> bool {
    version.contains("ferrolite")
}
