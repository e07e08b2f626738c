//! `ferrolite init`, and nodes that start from its folders. `tests/packaging/first_cluster.py`
//! follows the printed steps.

use crate::support::node::free_port_pair;
use crate::support::{TempDir, needs};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Runs a script, and returns its exit status and all output.
pub(super) fn shell(dir: &TempDir, script: &str) -> (Option<i32>, String) {
    let script = format!("exec 2>&1; ferrolite() {{ \"$0\" \"$@\"; }}; {script}");
    let words = ["-ec", &script, env!("CARGO_BIN_EXE_ferrolite")];
    let done = Command::new("bash").args(words).current_dir(dir.path()).output().unwrap();
    (done.status.code(), String::from_utf8(done.stdout).unwrap())
}

pub(super) fn succeed(dir: &TempDir, script: &str) -> String {
    let (status, text) = shell(dir, script);
    assert_eq!(status, Some(0), "{script}: {text}");
    text
}

/// Everything below a folder, with the contents of the files.
pub(super) fn tree(folder: &Path) -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(folder).into_iter().flatten().map(|it| it.unwrap().path()) {
        found.extend(tree(&path));
        found.insert(path.clone(), fs::read_to_string(path).unwrap_or_default());
    }
    found
}

#[test]
fn bad_input_writes_nothing() {
    let dir = TempDir::new("init-bad");
    succeed(&dir, "ferrolite init -backup file:///nas old a; touch old/taken");
    succeed(&dir, "cp -r old keyless; rm keyless/ca.key; cp -r old bare; rm -r bare/a");
    succeed(&dir, "cp -r old wrong; echo 'fkk = 1' >> wrong/a/ferrolite.toml");
    let before = tree(dir.path());
    for (line, error) in [
        ("new", "missing argument"),
        ("new a b A", "would share a port"),
        ("new ::1 [0::1]:4002", "would share a port"),
        ("new a,b", "a space between two hosts"),
        ("new ../a", "invalid host"),
        ("new https://a", "invalid host"),
        ("new 10.0.0.256", "invalid host"),
        ("new 0.0.0.0", "nobody can connect"),
        ("new a:65535", "the port must be"),
        ("new/deep a ca.key", "cannot write new/deep/ca.key"),
        ("-backup /nas new a", "expected s3://"),
        ("-backup file://nas new a", "must be absolute"),
        ("-backup file:///nas?keep=soon new a", "keep"),
        ("-backup file:///other old b", "has other backups"),
        ("-name db:4001 new a", "without a port"),
        ("-name a,b old", "invalid -name"),
        ("-name '' -renew old", "invalid -name"),
        ("-name db new", "has no hosts"),
        ("-renew new", "has no hosts"),
        ("-renew old b", "has no host b:4001"),
        ("old b taken", "cannot write old/taken"),
        ("keyless b", "keyless/ca.key"),
        ("bare b", "copy the folders back"),
        ("wrong b", "unknown key \"fkk\""),
    ] {
        let (status, text) = shell(&dir, &format!("ferrolite init {line}"));
        assert!(status != Some(0) && text.contains(error), "{line}: {text}");
        assert!(tree(dir.path()) == before, "{line}");
    }
}

#[test]
fn secrets_are_private_with_any_umask_and_stay_out_of_the_folders() {
    let dir = TempDir::new("init-secrets");
    let text = succeed(&dir, "umask 0; ferrolite init site a; umask 77; ferrolite init site b");
    assert!(text.contains("warning: the cluster has no backups"), "{text}");
    let secrets =
        "for f in site/*.env; do . $f; echo ${RQLITE_USER#*:}; done; sed -n 3p site/ca.key";
    let secrets = succeed(&dir, secrets);
    let site = dir.path().join("site");
    for (path, content) in tree(&site) {
        let mode = match path.extension() {
            None => 0o700,
            Some(extension) if extension == "pem" => 0o644,
            Some(_) => 0o600,
        };
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, mode, "{path:?}");
        let has_secret = secrets.lines().any(|it| content.contains(it) || text.contains(it));
        let is_in_folder = ["a", "b"].iter().any(|host| path.starts_with(site.join(host)));
        assert!(!(has_secret && is_in_folder), "{path:?}");
    }
}

#[test]
fn later_runs_change_only_their_own_files_and_keep_edits() {
    let dir = TempDir::new("init-later");
    succeed(&dir, "ferrolite init first a; mv first site; echo >> site/a/users.json");
    succeed(&dir, "printf 'slow-ms = 7 # ours\\r\\nrejoin = true' >> site/a/ferrolite.toml");
    let site = dir.path().join("site");
    for (line, expected) in [
        ("site A", &[][..]),
        ("-backup file:///nas site", &["a/ferrolite.toml", "admin.env"]),
        (
            "site [fd00::2]:5001",
            &[
                "a/ferrolite.toml",
                "admin.env",
                "app.dotenv",
                "app.env",
                "monitor.env",
                "prometheus.yml",
            ],
        ),
        ("-renew site a", &["a/node.pem"]),
        ("-renew site", &["a/node.pem", "fd00__2_5001/node.pem"]),
    ] {
        let mut changed = tree(&site);
        succeed(&dir, &format!("ferrolite init {line}"));
        let after = tree(&site);
        changed.retain(|path, content| after[path] != *content);
        let expected = Vec::from_iter(expected.iter().map(|name| site.join(name)));
        assert_eq!(Vec::from_iter(changed.into_keys()), expected, "{line}");
    }
    succeed(&dir, "cmp site/*/users.json; cmp site/*/cluster.key");
    let both = "slow-ms = 7 # ours\nauto-backup = \"file:///nas?keep=30d\"";
    for (folder, own) in [
        ("a", "join = [\"[fd00::2]:5002\"]\nhttp-addr = \":4001\""),
        ("fd00__2_5001", "join = [\"a:4002\"]\nhttp-addr = \"[fd00::2]:5001\""),
    ] {
        let text = succeed(&dir, &format!("cat site/{folder}/ferrolite.toml"));
        assert!(both.lines().chain(own.lines()).all(|line| text.contains(line)), "{text}");
        assert_eq!(text.contains("rejoin"), folder == "a");
    }
}

/// The sorted names in the certificate of a host, without the local ones that all have.
fn names(dir: &TempDir, host: &str) -> String {
    let file = format!("site/{host}/node.pem");
    succeed(dir, &format!("openssl verify -CAfile site/ca.pem -verify_hostname localhost {file}"));
    let text =
        succeed(dir, &format!("openssl x509 -noout -ext subjectAltName -in {file} | sed 1d"));
    let mut names = Vec::from_iter(text.trim().split(", ").map(|it| it.split_once(':').unwrap().1));
    names.retain(|name| !["localhost", "127.0.0.1", "0:0:0:0:0:0:0:1"].contains(name));
    names.sort();
    names.join(" ")
}

#[test]
fn shared_names_reach_all_hosts_and_stay() {
    needs!("openssl");
    let dir = TempDir::new("init-names");
    for (line, hosts, shared) in [
        ("-name X.test -name 10.0.0.9 -name x.test site a", "a", "10.0.0.9 @ x.test"),
        ("site b", "a b", "10.0.0.9 @ x.test"),
        ("-renew site", "a b", "10.0.0.9 @ x.test"),
        ("-renew -name '*.test' site a", "a b", "*.test 10.0.0.9 @ x.test"),
        ("-name y site c", "a b c", "*.test 10.0.0.9 @ x.test y"),
        ("-name z site", "a b c", "*.test 10.0.0.9 @ x.test y z"),
    ] {
        succeed(&dir, &format!("ferrolite init {line}"));
        for host in hosts.split(' ') {
            assert_eq!(names(&dir, host), shared.replace('@', host), "{line}");
        }
    }
    assert!(succeed(&dir, "ferrolite init -name z site").contains("The site is unchanged"));
}

#[test]
fn a_renewal_keeps_the_names_that_an_operator_gave_to_one_host() {
    needs!("openssl");
    let dir = TempDir::new("init-own-names");
    succeed(&dir, "ferrolite init site a b");
    let more = "-addext subjectAltName=DNS:own,IP:fd00::7,URI:spiffe://s/a,email:me@s";
    for (host, subject) in [("a", format!("/CN=a {more}")), ("b", "/CN=common".to_owned())] {
        let script = format!(
            "openssl req -new -key site/{host}/node.key -subj {subject} | openssl x509 -req \
             -CA site/ca.pem -CAkey site/ca.key -copy_extensions copy -out site/{host}/node.pem"
        );
        succeed(&dir, &script);
    }
    succeed(&dir, "ferrolite init -renew site; ferrolite init site c");
    let expected = ["FD00:0:0:0:0:0:0:7 a me@s own spiffe://s/a", "b common", "c"];
    assert_eq!(["a", "b", "c"].map(|host| names(&dir, host)), expected);
}

#[test]
fn after_a_growth_only_a_majority_of_at_least_three_can_form_a_cluster() {
    for (first, added, founders) in
        [("a", "b c", 0), ("a b", "c", 0), ("a b c", "d e", 3), ("a b c", "d e f", 0)]
    {
        let dir = TempDir::new("init-founders");
        succeed(&dir, &format!("ferrolite init site {first}; ferrolite init site {added}"));
        let text = succeed(&dir, "cat site/*/ferrolite.toml");
        assert_eq!(text.matches("bootstrap-expect =").count(), founders, "{first}, {added}");
    }
}

#[test]
fn paths_start_at_a_moved_folder_but_not_at_a_file() {
    let dir = TempDir::new("init-paths");
    succeed(&dir, "ferrolite init \"it's\" 127.0.0.1; mv it?s 'my site'");
    succeed(&dir, "echo 'cdc-config = \"stdout\"' >> my*/127.0.0.1/ferrolite.toml");
    succeed(&dir, "ferrolite check -config my*/127.0.0.1 data");
    for config in ["my*/127.0.0.1/ferrolite.toml", "my*/127.0.0.1 -auth users.json"] {
        let (_, text) = shell(&dir, &format!("ferrolite check -config {config} data"));
        assert!(text.contains("store: users.json: No such file"), "{text}");
    }
    succeed(&dir, ". my*/app.env; cd /; test -r \"$FERROLITE_CA_CERT\"");
}

#[test]
fn the_plain_file_has_the_variables_of_the_script() {
    let dir = TempDir::new("init-dotenv");
    succeed(&dir, "ferrolite init site ::1 b; ferrolite init site c");
    let exported = ". site/app.env; env | grep -E '^(RQLITE_|FERROLITE_(HOSTS|TOKEN|CA))' | sort";
    let plain = succeed(&dir, "sort site/app.dotenv");
    assert_eq!(succeed(&dir, exported), plain);
    let hosts = "FERROLITE_HOSTS=https://c:4001,https://[::1]:4001,https://b:4001\n";
    assert!(plain.contains(hosts) && plain.contains("RQLITE_HOST=https://[::1]:4001\n"), "{plain}");
}

#[test]
fn only_a_node_without_data_needs_its_backup_storage_to_start() {
    for before in ["", "ferrolite init site a >/dev/null;"] {
        let dir = TempDir::new("init-unit");
        let text =
            succeed(&dir, &format!("{before} ferrolite init -backup file://$PWD/nas site a"));
        let step = &text[text.find("printf").unwrap()..text.find(" | \\").unwrap()];
        let unit = succeed(&dir, step);
        let nas = dir.path().canonicalize().unwrap().join("nas");
        assert!(unit.contains(&format!("\nReadWritePaths=\"-{}\"\n", nas.display())), "{unit}");
        let (_, guard) = unit.split_once("ExecStartPre=").unwrap();
        for (state, status) in
            [("mkdir data", 1), ("mkdir nas", 0), ("rmdir nas; touch data/db.sqlite", 0)]
        {
            let script = format!("{state}; FERROLITE_DATA_DIR=data; {guard}");
            assert_eq!(shell(&dir, &script).0, Some(status), "{state}");
        }
    }
}

#[test]
fn the_curl_of_the_log_works_and_commands_pass_over_a_host_that_is_down() {
    needs!("curl");
    let dir = TempDir::new("init-clients");
    let (up, down) = (free_port_pair(), free_port_pair());
    let script = format!(
        r#"ferrolite init -backup file://$PWD/nas site localhost:{down} localhost:{up} >/dev/null
        . site/admin.env
        timeout 120 "$0" serve -config site/*_{up} -join= -bootstrap-expect 0 -busy-poll 0 data 2>log &
        trap "kill $!; wait" EXIT
        until ferrolite shell 'CREATE TABLE IF NOT EXISTS t (n)'; do kill -0 $!; sleep 0.2; done
        until grep -q 'try it with' log; do kill -0 $!; sleep 0.2; done
        eval "$(sed -n 's/.*try it with: //p' log)"
        ferrolite shell 'INSERT INTO t VALUES (7)' 'DELETE FROM t'
        until ferrolite backup-now; do kill -0 $!; sleep 0.2; done
        ferrolite status -json | grep -q localhost_{up}
        ferrolite bench -get /status -duration 50ms -connections 1
        entry=$(ferrolite log -match 'delete from t' file://$PWD/nas | awk '/DELETE/ {{print $1}}')
        ferrolite undo -apply $RQLITE_HOST file://$PWD/nas $entry
        ferrolite shell "SELECT format('<%d>', n) FROM t"
        ferrolite shell $RQLITE_HOST 'SELECT 1' || echo named host stays
        RQLITE_HOST=https://127.0.0.1:{down} ferrolite shell 'SELECT 1' || echo other cluster stays"#
    );
    let text = succeed(&dir, &script);
    for part in [r#""values":[[1]]"#, "<7>", "named host stays", "other cluster stays"] {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn check_warns_of_a_reachable_address_without_users_or_https() {
    let dir = TempDir::new("init-open");
    succeed(&dir, "ferrolite init site localhost");
    for (flags, expected) in [
        ("", [false, false]),
        ("-http-addr :4001 -trust-network", [true, true]),
        ("-http-addr :4001 -auth site/localhost/users.json", [false, true]),
        ("-config site/localhost", [false, false]),
    ] {
        let text = succeed(&dir, &format!("ferrolite check {flags} data"));
        assert_eq!(["no users", "no HTTPS"].map(|it| text.contains(it)), expected, "{text}");
    }
}

#[test]
fn a_setting_that_overrides_the_folder_gets_a_warning() {
    let dir = TempDir::new("init-overridden");
    succeed(&dir, "ferrolite init site localhost");
    let settings = "http-shutdown-delay = '20s'\notlp-interval = '9s'";
    succeed(&dir, &format!("echo \"{settings}\" >> site/*/ferrolite.toml"));
    for (command, warns) in [
        ("ferrolite check -http-shutdown-delay=5s", true),
        ("FERROLITE_OTLP_METRICS_INTERVAL=1s ferrolite check", true),
        ("ferrolite check -http-shutdown-delay=20s -http-addr :5001", false),
    ] {
        let text = succeed(&dir, &format!("{command} -config site/localhost data"));
        assert_eq!(text.contains("overrides the value"), warns, "{text}");
    }
}
