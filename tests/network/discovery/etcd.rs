//! `-disco-mode=etcd-kv`, with a real etcd.

use super::registry::{Service, comes_back_after_all_have_moved, forms_and_follows_its_leader};
use super::tool::{Tool, wait_for_alarm};
use crate::support::group::LIMIT;
use crate::support::pki::Pki;
use crate::support::{Client, Launch, TempDir, needs, poll};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};

struct Etcd {
    _tool: Tool,
    _dir: TempDir,
    port: u16,
}

impl Etcd {
    fn start() -> Etcd {
        Etcd::start_with(&[])
    }

    fn start_with(more: &[String]) -> Etcd {
        let etcd = Etcd::run("http", more);
        poll("etcd", LIMIT, || {
            let answer = etcd.try_ask("kv/range", &json!({"key": "eA=="}))?;
            answer.get("header").is_some().then_some(())
        });
        etcd
    }

    fn run(scheme: &str, more: &[String]) -> Etcd {
        let dir = TempDir::new("etcd");
        let (port, peer) = (crate::support::node::free_port(), crate::support::node::free_port());
        let client = format!("{scheme}://127.0.0.1:{port}");
        let peer = format!("http://127.0.0.1:{peer}");
        // URLs among the flags are further addresses for clients.
        let (more, urls): (Vec<_>, Vec<_>) = more.iter().partition(|word| word.starts_with("--"));
        let also: String = urls.iter().flat_map(|url| [",", url.as_str()]).collect();
        let mut command = Command::new("etcd");
        command
            .args(["--name=e", "--unsafe-no-fsync", "--log-level=error", "--data-dir"])
            .arg(dir.path())
            .arg(format!("--listen-client-urls={client}{also}"))
            .arg(format!("--advertise-client-urls={client}"))
            .args([format!("--listen-peer-urls={peer}"), format!("--initial-cluster=e={peer}")])
            .arg(format!("--initial-advertise-peer-urls={peer}"))
            .args(more)
            .stdout(Stdio::null())
            .stderr(File::create(dir.path().join("log")).expect("writable"));
        Etcd { _tool: Tool::start(&mut command), _dir: dir, port }
    }

    fn enable_authentication(&self) {
        self.ask("auth/user/add", &json!({"name": "root", "password": "s3cret"}));
        self.ask("auth/role/add", &json!({"name": "root"}));
        self.ask("auth/user/grant", &json!({"user": "root", "role": "root"}));
        self.ask("auth/enable", &json!({}));
    }

    fn try_ask(&self, path: &str, question: &Value) -> Option<Value> {
        let path = format!("/v3/{path}");
        Some(Client::new(self.port).post(&path, &question.to_string()).ok()?.json())
    }

    fn ask(&self, path: &str, question: &Value) -> Value {
        self.try_ask(path, question).expect("etcd answers")
    }
}

impl Service for Etcd {
    fn read(&self, key: &str) -> Option<String> {
        let answer = self.ask("kv/range", &json!({"key": STANDARD.encode(format!("/{key}"))}));
        let value = answer["kvs"][0]["value"].as_str()?;
        Some(String::from_utf8(STANDARD.decode(value).expect("base64")).expect("text"))
    }
}

#[test]
fn a_cluster_forms_and_follows_its_leader() {
    needs!("etcd");
    let etcd = Etcd::start();
    // Nobody answers at the first address.
    let dead = crate::support::node::free_port();
    let config =
        json!({"endpoints": [format!("127.0.0.1:{dead}"), format!("127.0.0.1:{}", etcd.port)]});
    forms_and_follows_its_leader(&etcd, "etcd-kv", &config.to_string());
}

#[test]
fn a_cluster_comes_back_after_all_nodes_have_moved() {
    needs!("etcd");
    let etcd = Etcd::start();
    let config = json!({"endpoints": [format!("127.0.0.1:{}", etcd.port)]});
    comes_back_after_all_have_moved(&etcd, "etcd-kv", &config.to_string());
}

#[test]
fn a_user_with_a_password_is_logged_in() {
    needs!("etcd");
    let etcd = Etcd::start();
    etcd.enable_authentication();
    let endpoint = format!("127.0.0.1:{}", etcd.port);
    let config = |password: &str| {
        let config = json!({"endpoints": [endpoint], "username": "root", "password": password});
        format!("-disco-config={config}")
    };
    let dir = TempDir::new("etcd-user");
    let data = dir.path().join("n1");
    let launch = |password| {
        crate::support::Launch::new(&data, &["-disco-mode=etcd-kv", config(password).as_str()])
    };
    let mut node = launch("wrong").spawn();
    node.wait_for_log("failed to get leader: ");
    assert!(!node.log().contains("wrong"), "{}", node.log());
    let exit = node.terminate();
    assert_eq!(exit.code, Some(0));
    assert!(exit.log.contains("failed to join cluster: join operation canceled"), "{}", exit.log);
    drop(node);
    launch("s3cret").start().execute(r#"["CREATE TABLE t(x)"]"#);
}

/// Server and node show the same certificate, which signs itself.
#[test]
fn both_sides_show_certificates() {
    needs!("etcd", "openssl");
    let dir = TempDir::new("etcd-tls");
    let (certificate, key) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
    let mut command = Command::new("openssl");
    command.args("req -x509 -newkey rsa:2048 -nodes -subj /CN=etcd -days 2".split(' '));
    command.args(["-addext", "subjectAltName=IP:127.0.0.1", "-keyout"]);
    command.arg(&key).arg("-out").arg(&certificate).stderr(Stdio::null());
    let made = Tool::start(&mut command).0.wait().expect("it ends");
    assert!(made.success());
    let file = |name: &str, path: &Path| format!("--{name}={}", path.display());
    let etcd = Etcd::run(
        "https",
        &[
            file("cert-file", &certificate),
            file("key-file", &key),
            file("trusted-ca-file", &certificate),
            "--client-cert-auth".to_owned(),
        ],
    );
    let pem = |path: &Path| STANDARD.encode(std::fs::read(path).expect("it was just made"));
    let tls = json!({"ca_file": certificate, "cert_pem": pem(&certificate), "key_pem": pem(&key)});
    let config = json!({"endpoints": [format!("127.0.0.1:{}", etcd.port)], "tls_config": tls});
    let flags = ["-disco-mode=etcd-kv", &format!("-disco-config={config}")];
    let node = crate::support::Launch::new(&dir.path().join("n1"), &flags).start();
    node.execute(r#"["CREATE TABLE t(x)"]"#);
}

fn launch(dir: &TempDir, config: &Value) -> Launch {
    let flags = ["-disco-mode=etcd-kv", &format!("-disco-config={config}")];
    Launch::new(&dir.path().join("n1"), &flags)
}

#[test]
fn a_needless_user_and_a_tiny_timeout_do_no_harm_and_neither_does_an_outage() {
    needs!("etcd");
    let (etcd, dir) = (Etcd::start(), TempDir::new("etcd-lenient"));
    let config = json!({
        "endpoints": [format!("127.0.0.1:{}", etcd.port)],
        "username": "root", "password": "s3cret", "dial-timeout": 30000,
    });
    let mut node = launch(&dir, &config).start();
    assert!(etcd.read("rqlite/leader").is_some());
    node.kill9();
    drop(etcd);
    let node = node.launch().start();
    node.execute(r#"["CREATE TABLE t(x)"]"#);
    wait_for_alarm(&node, "[-]discovery: ");
}

#[test]
fn a_missing_user_is_named() {
    needs!("etcd");
    let (etcd, dir) = (Etcd::start(), TempDir::new("etcd-no-user"));
    etcd.enable_authentication();
    let node = launch(&dir, &json!({"endpoints": [format!("127.0.0.1:{}", etcd.port)]})).spawn();
    node.wait_for_log("etcd has authentication on");
}

#[test]
fn a_gateway_that_is_off_is_named() {
    needs!("etcd");
    let etcd = Etcd::run("http", &["--enable-grpc-gateway=false".to_owned()]);
    let dir = TempDir::new("etcd-gateway");
    let node = launch(&dir, &json!({"endpoints": [format!("127.0.0.1:{}", etcd.port)]})).spawn();
    node.wait_for_log("--enable-grpc-gateway=true");
}

#[test]
fn a_common_name_that_the_gateway_refuses_is_named() {
    needs!("etcd", "openssl");
    let (pki, dir) = (Pki::new(), TempDir::new("etcd-name"));
    let (server, client) = (pki.server("etcd"), pki.client("root"));
    let url = format!("https://127.0.0.1:{}", crate::support::node::free_port());
    let etcd = Etcd::start_with(&[
        url.clone(),
        format!("--cert-file={}", server.certificate),
        format!("--key-file={}", server.key),
        format!("--trusted-ca-file={}", pki.path("ca.pem")),
        "--client-cert-auth".to_owned(),
    ]);
    etcd.enable_authentication();
    let tls = json!({
        "ca_file": pki.path("ca.pem"), "cert_file": client.certificate, "key_file": client.key,
    });
    let node = launch(&dir, &json!({"endpoints": [url], "tls_config": tls})).spawn();
    node.wait_for_log("refuses a client certificate that has a common name");
}
