//! `-disco-mode=etcd-kv`, with a real etcd.

use super::registry::{Service, forms_and_follows_its_leader};
use super::tool::Tool;
use crate::support::group::LIMIT;
use crate::support::{Client, TempDir, needs, poll};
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
        let etcd = Etcd::run("http", &[]);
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
        let mut command = Command::new("etcd");
        command
            .args(["--name=e", "--unsafe-no-fsync", "--log-level=error", "--data-dir"])
            .arg(dir.path())
            .arg(format!("--listen-client-urls={client}"))
            .arg(format!("--advertise-client-urls={client}"))
            .args([format!("--listen-peer-urls={peer}"), format!("--initial-cluster=e={peer}")])
            .arg(format!("--initial-advertise-peer-urls={peer}"))
            .args(more)
            .stdout(Stdio::null())
            .stderr(File::create(dir.path().join("log")).expect("writable"));
        Etcd { _tool: Tool::start(&mut command), _dir: dir, port }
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
fn a_user_with_a_password_is_logged_in() {
    needs!("etcd");
    let etcd = Etcd::start();
    let user = json!({"name": "root", "password": "s3cret"});
    etcd.ask("auth/user/add", &user);
    etcd.ask("auth/role/add", &json!({"name": "root"}));
    etcd.ask("auth/user/grant", &json!({"user": "root", "role": "root"}));
    etcd.ask("auth/enable", &json!({}));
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
    poll("the refusal", LIMIT, || node.log().contains("failed to get leader: ").then_some(()));
    assert!(!node.log().contains("wrong"), "{}", node.log());
    let exit = node.terminate();
    assert_eq!(exit.code, Some(1));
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
