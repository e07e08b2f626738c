//! `ferrolite check`, and that a start comes to the same verdict.

use crate::support::group::LIMIT;
use crate::support::pki::{EC, Pki};
use crate::support::tools::{IPV6, ROOT, are_there};
use crate::support::{Launch, Node, TempDir, needs, poll};
use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

const BINARY: &str = env!("CARGO_BIN_EXE_ferrolite");
const NOBODY: u32 = 65534;

/// The exit status and all output.
fn outcome(command: &mut Command) -> (i32, String) {
    let output = command.output().expect("the binary starts");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
    (output.status.code().expect("no signal ended it"), text)
}

/// The command line of the node, with `flags` after its own.
fn words(launch: &Launch, flags: &[&str]) -> Vec<String> {
    let mut words = vec![
        "-node-id=n1".to_owned(),
        format!("-http-addr=127.0.0.1:{}", launch.http_port),
        format!("-raft-addr=127.0.0.1:{}", launch.raft_port),
    ];
    words.extend(flags.iter().map(ToString::to_string));
    words.push(launch.dir.display().to_string());
    words
}

fn check(launch: &Launch, flags: &[&str]) -> (i32, String) {
    outcome(Command::new(BINARY).arg("check").args(words(launch, flags)))
}

/// Writes a file, and gives the flag that names it.
fn file(dir: &TempDir, flag: &str, content: &str) -> String {
    let path = dir.path().join(flag);
    fs::write(&path, content).expect("writable");
    format!("-{flag}={}", path.display())
}

fn backup_to(dir: &Path) -> String {
    let sub = format!(r#"{{"dir":"{}","name":"db.gz"}}"#, dir.display());
    format!(r#"{{"version":1,"type":"file","interval":"1h","sub":{sub}}}"#)
}

fn names(dir: &Path) -> Vec<PathBuf> {
    let mut all: Vec<_> =
        fs::read_dir(dir).expect("it is there").flatten().map(|it| it.path()).collect();
    all.sort();
    all
}

#[test]
fn a_sound_configuration_passes_and_nothing_is_created() {
    let dir = TempDir::new("check-sound");
    let users = file(&dir, "auth", r#"[{"username":"a","password":"b","perms":["all"]}]"#);
    let backup = file(&dir, "auto-backup", &backup_to(&dir.path().join("backups")));
    let before = names(dir.path());
    let launch = Launch::new(&dir.path().join("new/data"), &[]);
    assert_eq!(check(&launch, &[&users, &backup]), (0, "ok\n".to_owned()));
    assert_eq!(names(dir.path()), before);
}

#[test]
fn all_errors_are_reported_in_the_words_of_a_start() {
    let dir = TempDir::new("check-errors");
    let launch = Launch::new(&dir.path().join("data"), &[]);
    let mistakes = [
        vec![file(&dir, "auth", "[{]")],
        vec![file(&dir, "cluster-key", "secret")],
        vec![file(&dir, "http-cert", "none"), file(&dir, "http-key", "none")],
        vec![file(&dir, "cdc-config", r#"{"endpiont":"stdout"}"#)],
        vec![
            file(&dir, "disco-config", "[]"),
            "-disco-mode=dns".into(),
            "-bootstrap-expect=1".into(),
        ],
        vec![file(&dir, "extensions-path", "no library")],
    ];
    let all: Vec<&str> = mistakes.iter().flatten().map(String::as_str).collect();
    let (status, report) = check(&launch, &all);
    assert!(status == 1 && report.contains("\n6 errors, "), "{report}");
    assert!(!launch.dir.exists());
    // The error of an extension names its copy, which is elsewhere.
    for flags in &mistakes[..5] {
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let exit = Launch::new(&launch.dir, &flags).spawn().wait_exit();
        let last = exit.log.lines().last().and_then(|line| Some(line.split_once(" [ERROR] ")?.1));
        let line = format!("error: {}\n", last.expect("a log line"));
        assert!(exit.code == Some(1) && report.contains(&line), "{line}{report}");
    }
    let blocked = file(&dir, "auto-backup", &backup_to(&dir.path().join("auth/backups")));
    let (status, report) = check(&launch, &[&blocked]);
    assert!(status == 1 && report.contains("error: -auto-backup: "), "{report}");
}

#[test]
fn a_node_with_slips_starts_and_logs_the_same_warnings() {
    let dir = TempDir::new("check-slips");
    let users = r#"[{"username":"a ","password":"b","perms":["all"]},
                    {"username":"*","perms":["all","reed"]}]"#;
    let flags = [
        &*file(&dir, "auth", users),
        &file(&dir, "cdc-config", r#"{"endpoint":"stdout","transmit_timeout":5}"#),
        "-changes-age=1h",
    ];
    let launch = Launch::new(&dir.path().join("data"), &flags);
    let node = launch.start();
    let (status, report) = check(&launch, &flags);
    assert!(status == 0 && report.ends_with("\n0 errors, 4 warnings\n"), "{report}");
    for warning in report.lines().filter_map(|line| line.strip_prefix("warning: ")) {
        node.wait_for_log(warning);
    }
    node.execute(r#"["CREATE TABLE t (x)"]"#);

    let (status, report) = check(&launch, &["-node-id=n2"]);
    assert!(status == 1 && report.contains("belongs to node n1"), "{report}");
    let mut second = launch.clone();
    second.dir = dir.path().join("second");
    assert!(check(&second, &[]).1.contains("is in use, and no node runs on this data directory"));
    // A node with data does not need its `-join`.
    assert_eq!(check(&launch, &[flags[0], "-join=http://localhost"]).0, 0);
}

#[test]
fn a_wrong_command_line_gives_2_and_a_missing_file_1() {
    let dir = TempDir::new("check-statuses");
    let launch = Launch::new(&dir.path().join("data"), &[]);
    for (flag, status) in [
        ("-xyz", 2),
        ("-join=http://localhost:4002", 2),
        ("-join=http://localhost", 2),
        ("-raft-non-voter", 2),
        ("-extensions-path=/nonexistent", 1),
        ("-auth=/nonexistent", 1),
    ] {
        let exit = Launch::new(&launch.dir, &[flag]).spawn().wait_exit();
        assert_eq!((check(&launch, &[flag]).0, exit.code), (status, Some(status)), "{flag}");
    }
    let (status, report) = check(&launch, &["-http-addr=203.0.113.1:4001"]);
    assert!(status == 1 && report.contains("not an address of this machine"), "{report}");
}

#[test]
fn certificates_that_others_would_refuse_are_reported() {
    needs!("openssl");
    let (dir, pki, foreign) = (TempDir::new("check-certificates"), Pki::new(), Pki::new());
    let launch = Launch::new(&dir.path().join("data"), &[]);
    let names = "subjectAltName=IP:127.0.0.1";
    let mismatched = {
        let mut pair = pki.server("one");
        pair.key = pki.server("other").key;
        pair
    };
    let only_server = format!("{names}\nextendedKeyUsage=serverAuth");
    for (pair, status, text) in [
        (pki.server("sound"), 0, "ok\n"),
        (mismatched, 1, "does not belong to the certificate"),
        (pki.issue("expired", "ca", EC, -1, names), 1, "has expired"),
        (pki.issue("soon", "ca", EC, 3, names), 0, "expires in "),
        (foreign.server("foreign"), 0, "refuse the certificate"),
        (pki.issue("named", "ca", EC, 30, "subjectAltName=DNS:db"), 0, "IP address mismatch"),
        (pki.issue("server", "ca", EC, 30, &only_server), 0, "when it calls them"),
    ] {
        let flags = [
            &*format!("-node-cert={}", pair.certificate),
            &format!("-node-key={}", pair.key),
            &format!("-node-ca-cert={}", pki.path("ca.pem")),
            "-node-verify-client",
        ];
        let (found, report) = check(&launch, &flags);
        assert!(found == status && report.contains(text), "{}: {report}", pair.certificate);
    }
}

#[test]
fn a_file_of_another_user_is_named_with_its_owner_and_the_remedy() {
    needs!(ROOT);
    let dir = TempDir::new("check-owner");
    let launch = Launch::new(&dir.path().join("data"), &[]);
    launch.start().terminate();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).expect("it is ours");
    // The way to the binary may be closed to other users.
    let binary = fs::File::open(BINARY).expect("it is there");
    let as_nobody = |command| {
        let mut program = Command::new("/proc/self/fd/0");
        program.stdin(binary.try_clone().expect("a descriptor is free"));
        outcome(program.uid(NOBODY).gid(NOBODY).arg(command).args(words(&launch, &[])))
    };
    let data = &launch.dir;
    let hand_over = |path: &PathBuf| chown(path, Some(NOBODY), None).expect("root may do it");
    let log = data.join("raft-wal");
    for path in [data.clone(), log.clone(), log.join("LOCK"), data.join("db.sqlite")] {
        let cause =
            format!("{}: Permission denied (os error 13). It belongs to user root", path.display());
        let remedy = format!("chown -R nobody: {}", data.display());
        for (status, text) in ["check", "serve"].map(as_nobody) {
            assert!(status == 1 && text.contains(&cause) && text.contains(&remedy), "{text}");
        }
        hand_over(&path);
    }
    let (status, report) = check(&launch, &[]);
    assert!(status == 0 && report.contains("seems meant for user nobody"), "{report}");
    assert!(report.contains(" belongs to root: chown -R nobody: "), "{report}");
    names(data).iter().chain(&names(&log)).for_each(hand_over);
    assert!(!check(&launch, &[]).1.contains("chown"));
    assert_eq!(as_nobody("check"), (0, "ok\n".to_owned()));
}

/// The image listens like this.
#[test]
fn an_address_without_a_host_covers_each_family_that_the_machine_has() {
    let dir = TempDir::new("both-families");
    let port = crate::support::node::free_port();
    let mut launch = Launch::new(&dir.path().join("data"), &[&format!("-http-addr=:{port}")])
        .flag("-trust-network");
    launch.http_port = port;
    let _node = launch.start();
    assert_eq!(TcpStream::connect(("::1", port)).is_ok(), are_there(&[IPV6]));
}

#[test]
fn the_pages_of_a_stopped_node_are_verified() {
    let dir = TempDir::new("check-pages");
    let launch = Launch::new(&dir.path().join("data"), &[]);
    let mut node = launch.start();
    node.execute(r#"["CREATE TABLE prices(x)", "INSERT INTO prices VALUES('costs ' || 100)"]"#);
    assert_eq!(node.terminate().code, Some(0));
    let before = names(&launch.dir);
    assert_eq!(check(&launch, &[]), (0, "ok\n".to_owned()));
    assert_eq!(names(&launch.dir), before);

    let path = launch.dir.join("db.sqlite");
    let mut bytes = fs::read(&path).expect("it is there");
    let at = bytes.windows(9).position(|it| it == b"costs 100").expect("the row is there");
    bytes[at + 6] = b'9';
    fs::write(&path, bytes).expect("writable");
    let (status, text) = check(&launch, &[]);
    assert!(status == 1 && text.contains("(table prices) fails its checksum"), "{text}");

    fs::remove_file(launch.dir.join("db.sqlite-sums")).expect("it is there");
    let (status, text) = check(&launch, &[]);
    assert!(status == 0 && text.contains("pages without a checksum"), "{text}");
}

#[test]
fn a_port_beyond_loopback_checks_its_callers_or_the_node_does_not_start() {
    needs!("openssl");
    let (dir, pki) = (TempDir::new("open-ports"), Pki::new());
    let (pair, ca) = (pki.server("node"), pki.path("ca.pem"));
    let tls = |side| format!("-{side}-cert={} -{side}-key={}", pair.certificate, pair.key);
    let users = file(&dir, "auth", "[]");
    let key = ferrolite_base::tls::ClusterKey::generate().expect("random").to_line();
    let key = file(&dir, "cluster-key", &key);
    let launch = Launch::new(&dir.path().join("data"), &[]);
    let api = format!("-http-addr=:{}", launch.http_port);
    let raft = format!("-raft-addr=0.0.0.0:{0} -raft-adv-addr=localhost:{0}", launch.raft_port);
    let (https, between) = (format!("{api} {}", tls("http")), format!("{raft} {}", tls("node")));
    for (flags, missing) in [
        (api.clone(), &["-auth"][..]),
        (format!("{api} -follow=http://localhost:1"), &["-auth"]),
        (https.clone(), &["-auth"]),
        (format!("{api} {raft}"), &["-auth", "-cluster-key"]),
        (format!("{api} {raft} {users}"), &["-cluster-key"]),
        (between.clone(), &["-node-ca-cert"]),
        (format!("{between} -node-ca-cert={ca} -node-verify-client=false"), &["-node-ca-cert"]),
        (format!("{between} -node-ca-cert={ca}"), &[]),
        (format!("{https} -http-ca-cert={ca}"), &[]),
        (format!("{api} {raft} {users} {key}"), &[]),
        (format!("{api} {raft} -trust-network"), &[]),
    ] {
        let flags = Vec::from_iter(flags.split(' '));
        let (status, report) = check(&launch, &flags);
        assert_eq!(status, i32::from(!missing.is_empty()), "{flags:?}: {report}");
        let Some(error) = report.lines().find_map(|it| it.strip_prefix("error: ")) else {
            continue;
        };
        for flag in ["-auth", "-cluster-key", "-node-ca-cert"] {
            assert_eq!(error.contains(flag), missing.contains(&flag), "{flags:?}: {error}");
        }
        assert!(error.contains("ferrolite init") && error.contains("-trust-network"), "{error}");
        let exit = Launch::new(&launch.dir, &flags).spawn().wait_exit();
        assert!(exit.code == Some(2) && exit.log.contains(error), "{}", exit.log);
        assert!(!launch.dir.exists());
    }
}

#[test]
fn only_the_owner_and_the_group_can_read_a_new_data_directory() {
    let dir = TempDir::new("data-mode");
    let open = |path: &Path| fs::set_permissions(path, fs::Permissions::from_mode(0o755));
    let mode_after_start = |path: &Path| {
        let umask = ["sh", "-c", r#"umask 022 && exec "$@""#, "sh"];
        Launch::new(path, &[]).starter(umask).start().terminate();
        path.metadata().expect("it is there").permissions().mode() & 0o777
    };
    let [missing, empty] = ["missing", "empty"].map(|name| dir.path().join(name));
    fs::create_dir(&empty).and_then(|()| open(&empty)).expect("writable");
    assert_eq!([mode_after_start(&missing), mode_after_start(&empty)], [0o750; 2]);
    open(&missing).expect("it is ours");
    assert_eq!(mode_after_start(&missing), 0o755, "a directory with data keeps its mode");
}

#[test]
fn check_finds_that_a_member_without_users_would_serve_nothing() {
    let dir = TempDir::new("check-users");
    let auth = file(&dir, "auth", r#"[{"username": "*", "perms": ["all"]}]"#);
    let launch = Launch::new(&dir.path().join("a?b %41#"), &[&auth]);
    let files = || {
        let names = ["db.sqlite", "db.sqlite-wal", "db.sqlite-shm"];
        names.map(|name| fs::read(launch.dir.join(name)).ok())
    };
    let is_refused = || {
        let (status, said) = check(&launch, &[]);
        status == 1 && said.contains("its cluster has users")
    };
    let mut node = launch.start();
    poll("a refusal beside the running node", LIMIT, || is_refused().then_some(()));
    for stop in [Node::kill9, |node: &mut Node| drop(node.terminate())] {
        stop(&mut node);
        let before = files();
        assert!(is_refused() && files() == before);
        for flag in [&auth, "-trust-network"] {
            assert_eq!(check(&launch, &[flag]).0, 0, "{flag}");
        }
        node = launch.start();
    }
}
