//! Members whose users differ. The alarm takes a minute.

use crate::support::group::Group;
use crate::support::node::program;
use crate::support::{TempDir, poll};
use serde_json::json;
use std::process::Command;
use std::time::Duration;

#[test]
fn status_reports_the_member_with_another_password_until_it_gets_the_same_file() {
    let dir = TempDir::new("users-differ");
    let write = |at: usize, password: &str| {
        let mut users = [
            json!({"username": "*", "perms": ["ready", "status", "join", "join-read-only"]}),
            json!({"username": "annabel", "password": password, "perms": ["query"]}),
        ];
        users.rotate_left(at % 2);
        let file = dir.path().join(format!("{at}.json"));
        std::fs::write(&file, json!(users).to_string()).expect("writable");
        format!("-auth={}", file.display())
    };
    let mut group = Group::start("users-differ-nodes", 1, &[&write(0, "first")]);
    group.add(&[&write(1, "first"), "-raft-non-voter"]);
    group.add(&[&write(2, "second"), "-raft-non-voter"]);
    let report_with = |code: i32, part: &str| {
        poll(part, Duration::from_secs(180), || {
            std::thread::sleep(Duration::from_secs(1));
            let mut command = Command::new(program());
            command.env_clear().args(["status", &format!("127.0.0.1:{}", group.node(1).port())]);
            let output = command.output().expect("the program runs");
            let text = String::from_utf8(output.stdout).expect("text");
            (output.status.code() == Some(code) && text.contains(part)).then_some(text)
        })
    };
    let text = report_with(1, "node n3 differ from those of node n1 in a password");
    assert!(!text.contains("node n2") && !text.contains("annabel"), "{text}");
    group.node(0).wait_for_log(r#"Compare the users ["annabel"]"#);
    write(2, "first");
    report_with(0, "Alarms:        none");
}
