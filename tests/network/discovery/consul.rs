//! `-disco-mode=consul-kv`. The server here follows Consul's public description of its API and
//! refuses whatever that does not allow.

use super::registry::{Service, forms_and_follows_its_leader};
use crate::support::{Launch, TempDir};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

const TOKEN: &str = "b1gs33cr3t";

/// A value with its index.
type Value = (Vec<u8>, u64);

#[derive(Default)]
struct Store {
    keys: BTreeMap<String, Value>,
    index: u64,
    /// The next write happens, and the service goes down before the answer.
    loses_answer: bool,
    is_down: bool,
    writes: u64,
}

struct Consul {
    store: Arc<Mutex<Store>>,
    port: u16,
}

impl Consul {
    /// The server lives until the test process ends.
    fn start() -> Consul {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let port = listener.local_addr().expect("it is bound").port();
        let store = Arc::<Mutex<Store>>::default();
        let shared = Arc::clone(&store);
        std::thread::spawn(move || {
            for client in listener.incoming() {
                let (client, store) = (client.expect("a connection"), Arc::clone(&shared));
                std::thread::spawn(move || serve(client, &store));
            }
        });
        Consul { store, port }
    }
}

impl Service for Consul {
    fn read(&self, key: &str) -> Option<String> {
        let store = self.store.lock().expect("no thread panics");
        let (value, _) = store.keys.get(key)?;
        Some(String::from_utf8(value.clone()).expect("text"))
    }
}

/// Answers requests until the client has no more.
fn serve(client: TcpStream, store: &Mutex<Store>) {
    let mut reader = BufReader::new(client.try_clone().expect("a descriptor is free"));
    let mut client = client;
    loop {
        let mut lines = Vec::new();
        loop {
            let mut line = String::new();
            if reader.read_line(&mut line).unwrap_or(0) == 0 {
                return;
            }
            match line.trim_end() {
                "" => break,
                line => lines.push(line.to_owned()),
            }
        }
        let header = |name: &str| {
            let fields = lines[1..].iter().filter_map(|line| line.split_once(": "));
            fields.clone().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
        };
        let length = header("content-length").map_or(0, |text| text.parse().expect("a number"));
        let mut body = vec![0; length];
        reader.read_exact(&mut body).expect("the whole body");
        let words: Vec<&str> = lines[0].split(' ').collect();
        let answer = match header("x-consul-token") {
            Some(TOKEN) => answer(words[0], words[1], body, store),
            _ => Some((403, "Permission denied".to_owned())),
        };
        let Some((status, text)) = answer else { return };
        let reply = format!("HTTP/1.1 {status} -\r\nContent-Length: {}\r\n\r\n{text}", text.len());
        if client.write_all(reply.as_bytes()).is_err() {
            return;
        }
    }
}

/// `None`: the connection breaks.
fn answer(
    method: &str,
    target: &str,
    body: Vec<u8>,
    store: &Mutex<Store>,
) -> Option<(u16, String)> {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let Some(key) = path.strip_prefix("/v1/kv/").filter(|key| !key.starts_with('/')) else {
        return Some((400, format!("no such endpoint: {path}")));
    };
    let key = key.replace("%20", " ");
    let parameters: BTreeMap<&str, &str> =
        query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, ""))).collect();
    let is_known = |name: &&str| ["cas", "dc", "consistent"].contains(name);
    if let Some(unknown) = parameters.keys().find(|name| !is_known(name)) {
        return Some((400, format!("unknown parameter {unknown}")));
    }
    if parameters.get("dc") != Some(&"dc 1".replace(' ', "%20").as_str()) {
        return Some((500, "No path to datacenter".to_owned()));
    }
    let mut store = store.lock().expect("no thread panics");
    if store.is_down {
        return None;
    }
    match method {
        "GET" => Some(match store.keys.get(&key) {
            None => (404, String::new()),
            Some((value, index)) => {
                let entry = json!([{
                    "LockIndex": 0, "Key": key, "Flags": 0, "Value": STANDARD.encode(value),
                    "CreateIndex": 1, "ModifyIndex": index,
                }]);
                (200, entry.to_string())
            }
        }),
        "PUT" => {
            let cas: u64 = parameters.get("cas")?.parse().ok()?;
            if store.keys.get(&key).map_or(0, |(_, index)| *index) != cas {
                return Some((200, "false".to_owned()));
            }
            store.index += 1;
            store.writes += 1;
            let index = store.index;
            store.keys.insert(key, (body, index));
            store.is_down = std::mem::take(&mut store.loses_answer);
            (!store.is_down).then(|| (200, "true\n".to_owned()))
        }
        _ => Some((405, String::new())),
    }
}

fn config(consul: &Consul) -> String {
    let address = format!("127.0.0.1:{}", consul.port);
    json!({"address": address, "datacenter": "dc 1", "token": TOKEN}).to_string()
}

#[test]
fn a_cluster_forms_and_follows_its_leader() {
    let consul = Consul::start();
    forms_and_follows_its_leader(&consul, "consul-kv", &config(&consul));
}

/// The node has won, and does not know it. It must neither wait for itself nor found two clusters.
#[test]
fn a_node_recognises_its_own_record_after_a_lost_answer() {
    let consul = Consul::start();
    consul.store.lock().expect("no thread panics").loses_answer = true;
    let dir = TempDir::new("consul-lost");
    let flags = ["-disco-mode=consul-kv", &format!("-disco-config={}", config(&consul))];
    let mut node = Launch::new(&dir.path().join("n1"), &flags).spawn();
    node.wait_for_log("failed to initialize as Leader: ");
    // It also recognises its record when its process has ended meanwhile.
    node.kill9();
    consul.store.lock().expect("no thread panics").is_down = false;
    let mut node = node.launch().spawn();
    node.wait_ready();
    node.wait_for_log("node registered as leader using discovery service");
    let log = node.log();
    assert!(!log.contains(TOKEN), "{log}");
    assert_eq!(consul.store.lock().expect("no thread panics").keys.len(), 1);
}

#[test]
fn a_member_needs_no_service_and_reports_later() {
    let consul = Consul::start();
    let dir = TempDir::new("consul-down");
    let flags = ["-disco-mode=consul-kv", &format!("-disco-config={}", config(&consul))];
    let mut node = Launch::new(&dir.path().join("n1"), &flags).start();
    node.kill9();
    consul.store.lock().expect("no thread panics").is_down = true;
    let node = node.launch().start();
    node.execute(r#"["CREATE TABLE t(x)"]"#);
    node.wait_for_log("failed to update discovery service with Leader details: ");
    consul.store.lock().expect("no thread panics").is_down = false;
    node.wait_for_log("updated Leader API address to http://127.0.0.1:");
}
