//! `GET /status`: the state of the node as one JSON object with sorted members. The parameter `key`
//! selects a part of it.
//!
//! Names and types are rqlite's, because scripts read them. Where rqlite reports facts about its Go
//! runtime, this server reports the most similar facts about its own process.

use super::{interfaces, store_status};
use crate::front::{Api, ApiCall};
use crate::params::Flag;
use crate::reply::{self, ApiReply};
use ferrolite_base::auth::Callers;
use ferrolite_base::config::build_info;
use ferrolite_base::sys::machine::process;
use ferrolite_base::sys::{admission, budget, descriptors};
use ferrolite_base::telemetry::vars;
use ferrolite_base::text::duration;
use ferrolite_base::text::time::{Digits, rfc3339_local};
use ferrolite_base::tls::NodeTls;
use ferrolite_replica::coordinator::status::ExtensionsStatus;
use ferrolite_sql::json::to_json;
use serde_json::{Map, Value, json};
use std::time::{Duration, SystemTime};

/// The default time limit of a request between nodes.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(30);
/// rqlite has two kinds of connections on the port between nodes, which begin with these bytes.
const MUX_HANDLERS: &str = "\u{1}\u{2}";

pub fn handle(call: ApiCall, reply: ApiReply) {
    let mut document = document(&call.api);
    let text = match call.params.key.as_deref().filter(|key| !key.is_empty()) {
        Some(key) => to_json(select(&document, key), false),
        None => {
            // A sound node's document begins with `build`, as rqlite's does.
            if let Some(members) = document.as_object_mut() {
                members.retain(|name, value| name != "alarms" || *value != json!([]));
            }
            to_json(&document, call.params.has(Flag::Pretty))
        }
    };
    reply.send(reply::json(text));
}

/// The part at a path such as `store.raft`. If a value on the path is not an object, that value is
/// the result. An unknown name gives an empty object.
fn select<'a>(document: &'a Value, key: &str) -> &'a Value {
    static NOTHING: std::sync::LazyLock<Value> =
        std::sync::LazyLock::new(|| Value::Object(Map::new()));
    let mut value = document;
    for name in key.split('.') {
        let Value::Object(members) = value else { return value };
        match members.get(name) {
            Some(member) => value = member,
            None => return &NOTHING,
        }
    }
    value
}

fn document(api: &Api) -> Value {
    let mut document = json!({
        "build": build(api),
        "descriptors": {
            "limit": descriptors::limit(),
            "client_share": descriptors::share(),
            "client_use": descriptors::used(),
        },
        "http": http(api),
        "memory": memory(),
        "node": node(api),
        "os": os(),
        "reload": reload(api),
        "runtime": runtime(api),
        "transaction_mode": transaction_mode(api),
    });
    let members = document.as_object_mut().expect("the document is an object");
    if let Some(time) = api.coordinator.last_backup() {
        members.insert("last_backup_time".to_owned(), json!(rfc3339_local(time, Digits::Nanos)));
    }
    if let Some(disco) = api.source.status() {
        members.insert("disco".to_owned(), disco);
    }
    for (name, status) in api.coordinator.services() {
        members.insert(name.to_owned(), status);
    }
    match api.coordinator.store_status() {
        None => {
            members.insert("store".to_owned(), json!({"open": false}));
        }
        Some(status) => {
            members.insert("store".to_owned(), store_status::store(api, &status));
            members.insert("cluster".to_owned(), cluster(api));
            members.insert("extensions".to_owned(), extensions(api, &status.extensions));
            members.insert("mux".to_owned(), mux(api));
            members.insert("network".to_owned(), json!({"interfaces": interfaces::interfaces()}));
        }
    }
    document
}

fn build(api: &Api) -> Value {
    json!({
        "build_time": api.program.build_time,
        "commit": api.program.commit,
        "compiler_command": build_info::COMPILER,
        "compiler_toolchain": api.program.toolchain,
        "version": build_info::VERSION,
    })
}

fn http(api: &Api) -> Value {
    let config = &api.config;
    let queue = &api.config.queue;
    let mut http = json!({
        "auth": if api.access.is_on() { "enabled" } else { "disabled" },
        "bind_addr": config.http.addr,
        "cluster": {
            "local_node_addr": config.raft.adv_addr,
            "timeout": duration::format(CLUSTER_TIMEOUT),
        },
        "queue": {"_default": {
            "batch_size": queue.batch_size,
            "max_size": queue.capacity,
            "sequence_number": api.queue.written_sequence(),
            "timeout": duration::format(queue.timeout.unwrap_or_default()),
        }},
        "tls": api.https.as_ref().map_or_else(|| json!({"enabled": "false"}), |https| https.status()),
    });
    if let Some(origin) = &config.http.allow_origin {
        http["allow_origin"] = json!(origin);
    }
    http
}

fn memory() -> Value {
    let budget = budget::get();
    let shares = budget.list(admission::reserved_bytes()).map(|(name, bytes, used)| match used {
        Some(used) => (name.to_owned(), json!({"bytes": bytes, "used_bytes": used})),
        None => (name.to_owned(), json!({"bytes": bytes})),
    });
    json!({
        "budget_bytes": budget.total_bytes,
        "resident_bytes": process::usage().resident_bytes,
        "shares": Map::from_iter(shares),
        "source": budget.source,
    })
}

fn node(api: &Api) -> Value {
    json!({
        "current_time": rfc3339_local(SystemTime::now(), Digits::Nanos),
        "start_time": rfc3339_local(api.launch.started_at, Digits::Nanos),
        "uptime": duration::format(api.launch.started.elapsed()),
    })
}

/// For each part whose files are read again when they change: `ok`, or why the new files are not
/// used.
fn reload(api: &Api) -> Value {
    let state = |error: Option<String>| json!(error.unwrap_or_else(|| "ok".to_owned()));
    let parts = api.reloader.parts().into_iter();
    Value::Object(parts.map(|part| (part.name.to_owned(), state(part.error))).collect())
}

fn os() -> Value {
    let mut os = json!({
        "page_size": vars::page_bytes(),
        "pid": std::process::id(),
        "ppid": std::os::unix::process::parent_id(),
    });
    if let Ok(path) = std::env::current_exe() {
        os["executable"] = json!(path.to_string_lossy());
    }
    if let Ok(name) = std::fs::read_to_string("/proc/sys/kernel/hostname") {
        os["hostname"] = json!(name.trim_end());
    }
    os
}

fn runtime(api: &Api) -> Value {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = std::fs::read_dir("/proc/self/task").map_or(0, Iterator::count);
    json!({
        "GOARCH": build_info::arch(),
        "GOMAXPROCS": cpus,
        "GOOS": build_info::os(),
        "kubernetes_hint": std::env::var_os("KUBERNETES_SERVICE_HOST").is_some(),
        "num_cpu": cpus,
        "num_goroutine": threads,
        "version": api.program.toolchain,
    })
}

/// The mode of a user without one of their own, and how many users have each.
fn transaction_mode(api: &Api) -> Value {
    let default = api.access.transaction_mode(&Callers::default());
    json!({
        "default": default.unwrap_or(api.config.transaction_mode).name(),
        "users": api.access.users_by_transaction_mode(),
    })
}

fn cluster(api: &Api) -> Value {
    json!({
        "addr": api.config.raft.adv_addr,
        "api_addr": api.config.http.adv_addr,
        "https": if api.https.is_some() { "true" } else { "false" },
    })
}

/// `dir` and `names` are rqlite's.
fn extensions(api: &Api, status: &ExtensionsStatus) -> Value {
    let used = &status.used;
    let names: Vec<_> = used.libraries.iter().map(|library| &library.name).collect();
    let hex = |hash| json!(blake3::Hash::from_bytes(hash).to_hex().as_str());
    let hashes = used.libraries.iter().map(|library| (library.name.clone(), hex(library.hash)));
    let mut document = json!({
        "dir": api.config.data_dir.join("extensions").to_string_lossy(),
        "hashes": Value::Object(hashes.collect()),
        "names": names,
        "since_index": status.since.0,
        "trusted": used.trusted,
    });
    if let Some(wait) = &status.wait {
        document["wait"] = json!(wait);
    }
    document
}

fn mux(api: &Api) -> Value {
    let tls = api.coordinator.node_tls();
    json!({
        "addr": api.config.raft.addr,
        "handlers": MUX_HANDLERS,
        "protection": protection(tls),
        "timeout": duration::format(CLUSTER_TIMEOUT),
        "tls": if tls.is_some() { "enabled" } else { "disabled" },
    })
}

/// How the traffic between nodes is protected.
fn protection(tls: Option<&NodeTls>) -> Value {
    let Some(tls) = tls else {
        return json!({"by": "nothing", "callers_checked": false});
    };
    let mut protection = json!({
        "by": if tls.uses_key() { "cluster key" } else { "certificates" },
        "callers_checked": tls.checks_callers(),
    });
    if let Some(days) = tls.days_left() {
        protection["certificate_days_left"] = json!(days);
    }
    protection
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_selects_a_part_of_the_document() {
        let document: Value = serde_json::from_str(
            r#"{"a":{"b":{"c":1690000000000154139,"d":"x"},"e":[1]},"f":true}"#,
        )
        .expect("valid");
        for (key, expected) in [
            ("a.b.c", "1690000000000154139"),
            ("a.b.d", "\"x\""),
            ("a.b.d.more", "\"x\""),
            ("a.e.0", "[1]"),
            ("f", "true"),
            ("a.b", "{\"c\":1690000000000154139,\"d\":\"x\"}"),
            ("no.such", "{}"),
            ("a.nothing", "{}"),
            ("a.", "{}"),
        ] {
            assert_eq!(to_json(select(&document, key), false), expected, "{key}");
        }
    }
}
