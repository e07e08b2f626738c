//! Flags from the environment and from the file of `-config`, and how `check` reports them.

use crate::support::node::free_port;
use crate::support::{Launch, TempDir};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

const BINARY: &str = env!("CARGO_BIN_EXE_ferrolite");

type Variables<'a> = &'a [(&'a str, &'a str)];

/// The exit status and all output.
fn outcome(command: &mut Command, dir: &TempDir, variables: Variables) -> (i32, String) {
    let done = command.current_dir(dir.path()).envs(variables.iter().copied()).output();
    let done = done.expect("it starts");
    let text = String::from_utf8([done.stdout, done.stderr].concat()).expect("UTF-8");
    (done.status.code().expect("no signal ended it"), text)
}

fn run(dir: &TempDir, variables: Variables, line: &str) -> (i32, String) {
    outcome(Command::new(BINARY).args(line.split(' ')), dir, variables)
}

/// A directory with `f.toml`, which ends with free addresses.
fn with_file(name: &str, text: &str) -> TempDir {
    let (dir, http, raft) = (TempDir::new(name), free_port(), free_port());
    let text = format!("{text}\nhttp-addr = '127.0.0.1:{http}'\nraft-addr = '127.0.0.1:{raft}'\n");
    fs::write(dir.path().join("f.toml"), text).expect("writable");
    dir
}

#[test]
fn flags_override_the_environment_which_overrides_the_file() {
    let dir = with_file("sources", "node-id = 'file'\nslow-ms = 1\ndisk-min-free = '512Mi'");
    let variables = [
        ("FERROLITE_CONFIG", "f.toml"),
        ("FERROLITE_NODE_ID", "variable"),
        ("FERROLITE_SLOW_MS", "2s"),
        ("FERROLITE_DISK_MIN_FREE", ""),
    ];
    let (status, text) = run(&dir, &variables, "check -json -node-id flag data");
    let report: Value = serde_json::from_str(&text).expect(&text);
    assert_eq!((status, &report["ok"], &report["errors"]), (0, &json!(true), &json!([])));
    for (name, expected) in [
        ("node-id", json!({"value": "flag", "source": "flag"})),
        (
            "slow-ms",
            json!({"value": "2000", "source": "environment", "variable": "FERROLITE_SLOW_MS"}),
        ),
        (
            "disk-min-free",
            json!({"value": "512MiB", "source": "file", "file": "f.toml", "line": 3}),
        ),
        ("verify-int", json!({"value": "24h", "source": "default"})),
    ] {
        assert_eq!(report["settings"][name], expected);
    }
    let (_, text) = run(&dir, &variables, "check -node-id flag data");
    let text = text.split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
    for line in
        ["-node-id=flag command line\n", "=2000 FERROLITE_SLOW_MS\n", "MiB f.toml, line 3\n"]
    {
        assert!(text.contains(line), "{text}");
    }
}

#[test]
fn a_node_runs_with_its_file_and_logs_the_sources() {
    let dir = with_file("file-start", "fk = true\nchanges-size = '64Mi'\nchanges-age = '7d'");
    let file = dir.path().join("f.toml").display().to_string();
    let mut node = Launch::new(&dir.path().join("data"), &["-config", &file]).start();
    assert_eq!(node.number("SELECT foreign_keys FROM pragma_foreign_keys"), 1);
    let log = node.terminate().log;
    assert!(log.contains(&format!("-changes-age=7d is set by {file}, line 3\n")), "{log}");
}

#[test]
fn mistakes_name_their_source() {
    let dir = with_file("source-errors", "# A comment\nfk = true\nhttp-adr = 'a:1'");
    for (variables, flag, status, error) in [
        (
            &[][..],
            "-config=f.toml",
            2,
            "f.toml, line 3: unknown key \"http-adr\". Did you mean http-addr?",
        ),
        (&[], "-config=none", 1, "cannot read the configuration file none: No such file"),
        (
            &[("FERROLITE_FK", "yes")],
            "--",
            2,
            "FERROLITE_FK: invalid value \"yes\" for fk: expected true",
        ),
        (&[("FERROLITE_HTTP_WORKERS", "0")], "--", 2, "-http-workers must be between 1 and"),
        (&[("FERROLITE_HTTP_WORKERS", "0")], "--", 2, "FERROLITE_HTTP_WORKERS"),
    ] {
        for command in ["serve", "check"] {
            let found = run(&dir, variables, &format!("{command} {flag} data"));
            assert!(found.0 == status && found.1.contains(error), "{command}: {found:?}");
        }
        let found = run(&dir, variables, &format!("check -json {flag} data"));
        let report: Value = serde_json::from_str(&found.1).expect(&found.1);
        assert!(found.0 == status && report["ok"] == false && report["errors"][0].is_string());
    }
    assert!(!dir.path().join("data").exists());
}

#[test]
fn check_hides_secrets() {
    let dir = with_file("source-secrets", r#"disco-config = '{"token": "s3cret"}'"#);
    let variables = [("FERROLITE_CDC_CONFIG", "https://user:s3cret@localhost/s3cret?key=s3cret")];
    for line in ["check -config f.toml data", "check -json -config f.toml data"] {
        let (_, text) = run(&dir, &variables, line);
        assert!(text.contains("https://<hidden>@localhost/") && !text.contains("s3cret"), "{text}");
    }
}

#[test]
fn each_unknown_variable_gets_a_warning_unless_kubernetes_sets_it() {
    let dir = with_file("other-variables", "");
    let mut names = Vec::new();
    for service in ["", "HTTP_", "RAFT_", "HEADLESS_", "CONFIG_", "AUTH_", "NODE_", "0_"] {
        let injected =
            "PORT SERVICE_HOST SERVICE_PORT SERVICE_PORT_HTTP PORT_4001_TCP PORT_4001_TCP_ADDR";
        names.extend(injected.split(' ').map(|end| format!("FERROLITE_{service}{end}")));
    }
    let ours = "VERSION FOLLOW_CREDENTIALS TOKEN HOSTS";
    names.extend(ours.split(' ').map(|end| format!("FERROLITE_{end}")));
    let variables: Vec<_> = names.iter().map(|name| (&**name, "tcp://127.0.0.1:1")).collect();
    let line = "check -config f.toml data";
    let plain = run(&dir, &[], line);
    assert!(plain.1.ends_with("\nok\n"), "{plain:?}");
    assert_eq!(run(&dir, &variables, line), plain);
    let (status, text) = run(&dir, &[("FERROLITE_NODEID", "a")], line);
    let warning = "FERROLITE_NODEID is ignored. Did you mean FERROLITE_NODE_ID?";
    assert!(status == 0 && text.contains(warning), "{text}");
    for (name, value, is_named) in [
        ("FERROLITE_USERS", "s3cret", true),
        ("FERROLITE_HTTP_PORT", "4001", true),
        ("FERROLITE_SERVICE_NAME", "db", true),
        ("FERROLITE_FLAGS", "-auth users.json", true),
        ("FERROLITE_FLAGS", "-config f.toml", false),
        ("FERROLITE_DATA_DIR", "/mnt/db", true),
        ("FERROLITE_DATA_DIR", "data", false),
    ] {
        let (status, text) = run(&dir, &[(name, value)], line);
        assert_eq!((status, text.contains(name)), (0, is_named), "{name}={value}: {text}");
        assert!(!text.contains("s3cret"), "{text}");
    }
}

/// The image passes its defaults as flags, which would override everything else.
#[test]
fn the_defaults_of_the_image_yield_to_variables_and_the_file() {
    let dir = TempDir::new("entrypoint");
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("packaging/container");
    let at = |name: &str| dir.path().join(name);
    symlink(scripts.join("docker-entrypoint.sh"), at("entrypoint")).expect("writable");
    symlink(scripts.join("ferrolite-settings.sh"), at("ferrolite-settings.sh")).expect("writable");
    symlink(BINARY, at("ferrolite")).expect("writable");

    let (http, raft) = (free_port(), free_port());
    let (http, raft) = (format!("localhost:{http}"), format!("localhost:{raft}"));
    fs::write(at("f.toml"), format!("node-id = 'file'\nhttp-addr = \"{http}\" # API\n"))
        .expect("writable");
    let path = format!("{}:{}", dir.path().display(), std::env::var("PATH").expect("it is set"));
    let always = [("PATH", &*path), ("DATA_DIR", "data"), ("FERROLITE_RAFT_ADDR", &raft)];
    for (variables, id) in [
        (&[][..], "file"),
        (&[("NODE_ID", "image")], "image"),
        (&[("NODE_ID", "image"), ("FERROLITE_NODE_ID", "ours")], "ours"),
    ] {
        let mut bash = Command::new("bash");
        bash.args(["entrypoint", "check", "-json", "-config", "f.toml"]).envs(always);
        let (_, text) = outcome(&mut bash, &dir, variables);
        let report: Value = serde_json::from_str(&text).expect(&text);
        let names = ["node-id", "http-addr", "raft-addr"];
        let values = names.map(|name| report["settings"][name]["value"].as_str().expect(name));
        assert_eq!(values, [id, &http, &raft]);
        for (name, address) in [("http-adv-addr", &http), ("raft-adv-addr", &raft)] {
            let advertised = report["settings"][name]["value"].as_str().expect(name);
            assert!(advertised.ends_with(address.trim_start_matches("localhost")), "{advertised}");
        }
    }
}
