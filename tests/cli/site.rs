//! `ferrolite user` and `ferrolite retire`, and the commands that take a site for its backups.

use super::init::{shell, succeed, tree};
use crate::support::node::free_port_pair;
use crate::support::{TempDir, needs};
use std::fs;

fn read(dir: &TempDir, name: &str) -> String {
    fs::read_to_string(dir.path().join("site").join(name)).unwrap()
}

fn write(dir: &TempDir, name: &str, text: &str) {
    fs::write(dir.path().join("site").join(name), text).unwrap();
}

#[test]
fn a_refused_command_changes_nothing() {
    let dir = TempDir::new("site-refused");
    succeed(
        &dir,
        "ferrolite init one a; ferrolite init site a b; ferrolite user password site app
        ferrolite user add -perms all -expires 2099-01-01 site guest; touch site/taken.env
        for it in json yaml env spare; do cp -a site $it; done; cp -a site/a spare/a.bak
        echo , >> json/b/users.json; echo 'a: [' >> yaml/prometheus.yml
        echo 'RQLITE_HOST=\"' >> env/monitor.env",
    );
    let before = tree(dir.path());
    for (line, error) in [
        ("user", "needs list, add, password or remove"),
        ("user add site", "missing argument"),
        ("user add site bob s3cret", "add -ask"),
        ("user add site bob:s3cret", "add -ask"),
        ("user add none bob", "is not a site"),
        ("user add site app", "already a user app"),
        ("user add site ../bob", "invalid name"),
        ("user add site taken", "exists already"),
        ("user add -perms qeury site bob", "no permission \"qeury\""),
        ("user add -roles sensor site bob", "no role"),
        ("user add -expires 2001-01-01 site bob", "has expired"),
        ("user add -ask site bob </dev/null", "is empty"),
        ("user add json bob", "json/b/users.json: not JSON"),
        ("user remove site node", "the nodes join as"),
        ("user remove site admin", "the last admin"),
        ("user remove site bob", "no user bob"),
        ("user password site app", "app.v2 already replaces app"),
        ("user password -now site app", "end the old password: ferrolite user remove site app"),
        ("user add site api.v2", "Use api-v2"),
        ("retire spare a", "spare/a and spare/a.bak have the same node-id"),
        ("init spare c", "move the spare one out"),
        ("user password -perms all site admin", "cannot be used with"),
        ("user password yaml monitor", "invalid YAML"),
        ("retire site c", "no host c, only a, b"),
        ("retire one a", "the last voter"),
        ("retire env a", "monitor.env: line 9"),
        ("backups site", "has no backups"),
    ] {
        let (status, text) = shell(&dir, &format!("ferrolite {line}"));
        assert!(status != Some(0) && text.contains(error), "{line}: {text}");
        assert!(!text.contains("s3cret") && tree(dir.path()) == before, "{line}");
    }
}

#[test]
fn edits_of_the_operator_stay() {
    let dir = TempDir::new("site-edits");
    succeed(&dir, "ferrolite init site a b c");
    let users = r#"[
    {"role": "boss", "perms": ["all"]},
    {"_note": "é ] }", "Password": "old", "USERNAME": "monitor", "perms": [ "status" ]},
    {"username": "admin", "password": "x", "roles": ["boss"]}
]"#;
    ["a", "b", "c"].iter().for_each(|host| write(&dir, &format!("{host}/users.json"), users));
    let settings = "http-adv-addr = 'b:4001'\r\n# Ours\r\njoin = [\r\n  'z:4002', # far\r\n  'a:4002',\r\n  'c:4002', # near\r\n]\r\nauth = 'users.json'\r\n";
    write(&dir, "b/ferrolite.toml", settings);
    let jobs = r#"# Grüße
scrape_configs:
  - basic_auth: {username: monitor, password: other}
    static_configs: [{targets: ["a:9100", 'a:4001' , b:4001]}]
  - basic_auth:
      password: 'old' # é
      username: monitor
    static_configs:
      - targets:
          - a:4001
          - c:4001 # near
"#;
    write(&dir, "prometheus.yml", jobs);
    let script = "# RQLITE_USER=monitor:old\nexport RQLITE_USER=\"monitor:old\" # ours\nRQLITE_HOST=https://a:4001/; X=1\n";
    write(&dir, "cron.env", script);
    write(&dir, "staging.env", "RQLITE_USER=monitor:other\n");
    succeed(&dir, "chmod 640 site/b/*; mv site/c/users.json .; ln -s $PWD/users.json site/c");

    succeed(&dir, "ferrolite user add site bob; ferrolite user remove site bob");
    assert_eq!(read(&dir, "b/users.json"), users);
    succeed(
        &dir,
        "echo new | ferrolite user password -ask -now site monitor; ferrolite retire site a",
    );
    let changed = read(&dir, "c/users.json");
    let hash = changed.split('"').find(|it| it.starts_with("$argon2id$")).unwrap();
    assert_eq!(changed, users.replace("old", hash));
    assert_eq!(read(&dir, "b/ferrolite.toml"), settings.replace("  'a:4002',\r\n", ""));
    let jobs = jobs.replace("'a:4001' , ", "").replace("          - a:4001\n", "");
    assert_eq!(read(&dir, "prometheus.yml"), jobs.replace("'old'", "\"new\""));
    assert_eq!(
        read(&dir, "cron.env"),
        script.replace("old\"", "new\"").replace("a:4001/", "b:4001")
    );
    assert_eq!(read(&dir, "staging.env"), "RQLITE_USER=monitor:other\n");
    succeed(&dir, "test -L site/c/users.json; test $(stat -c %a site/b/* | sort -u) = 640");
    succeed(&dir, "ls site/a/retired site/set-aside/*/{bob.env,prometheus.yml}");
}

#[test]
fn a_chosen_password_survives_the_quotes_of_a_shell() {
    let dir = TempDir::new("site-quotes");
    succeed(&dir, "ferrolite init site a");
    for (action, password) in [("add", "it's $a \"b\" #é \\"), ("password -now", "`x`;'")] {
        fs::write(dir.path().join("typed"), password).unwrap();
        succeed(&dir, &format!("ferrolite user {action} -ask site bob <typed"));
        let login = ". site/bob.env; echo \"$RQLITE_USER\"; echo $FERROLITE_TOKEN | base64 -d";
        assert_eq!(succeed(&dir, login), format!("bob:{password}\nbob:{password}"));
    }
}

#[test]
fn a_crash_or_a_full_disk_at_any_step_changes_all_folders_or_none() {
    needs!("strace");
    let dir = TempDir::new("site-crash");
    succeed(&dir, "ferrolite init old a b; cp -a old new; ferrolite retire new a");
    for fault in
        ["/^rename:signal=KILL", "fsync:signal=KILL", "/^rename:error=EIO", "write:error=ENOSPC"]
    {
        let script = format!(
            r#"same() {{ diff -r -x set-aside $1 site; }}
            for step in $(seq 99); do
                rm -rf site; cp -a old site
                strace -o trace -e inject={fault}:when=$step "$0" retire site a && break
                ferrolite user list site
                same old || same new
            done
            same new; test $step -gt 5"#
        );
        succeed(&dir, &script);
    }
}

#[test]
fn backups_are_found_by_the_site_or_by_the_variables_of_its_admin() {
    let dir = TempDir::new("site-backups");
    let port = free_port_pair();
    let script = format!(
        r#"ferrolite init -backup file://$PWD/nas site localhost:{port} >steps
        grep -x '    ferrolite serve -config site/localhost_{port} .* &' steps
        grep -x 'http-addr = "localhost:{port}"' site/*/ferrolite.toml
        start() {{ timeout 120 "$0" serve -config site/localhost_* -busy-poll 0 "$@" data 2>log & }}
        poll() {{ until (. site/admin.env; ferrolite "$@"); do kill -0 $!; sleep 0.2; done; }}
        trap 'kill $!; wait' EXIT
        start -auto-backup=; poll shell 'CREATE TABLE IF NOT EXISTS t (n)'; kill $!; wait
        start; poll backup-now
        for source in site site/admin.env site/localhost_*; do ferrolite backups $source; done
        ferrolite restore -to-time 2001-01-01T00:00:00Z site early 2>error || grep 'The earliest is' error
        ferrolite restore $(grep -o -- '-to-time .*Z' error) site early
        . site/admin.env
        ferrolite shell 'INSERT INTO t VALUES (7)' 'DELETE FROM t'; ferrolite backup-now
        ferrolite undo $(ferrolite log -match 'delete from t' | awk '/DELETE/ {{print $1}}') | grep INSERT
        ferrolite verify; ferrolite restore newest
        for source in file://$PWD/nas nas site; do
            ferrolite restore $source 2>&1 | grep 'missing argument'
        done"#
    );
    succeed(&dir, &script);
}

#[test]
fn a_file_in_place_of_a_directory_gets_the_way_to_load_it() {
    let dir = TempDir::new("site-files");
    let database = rusqlite::Connection::open(dir.path().join("app.db")).unwrap();
    database.execute_batch("CREATE TABLE t (n)").unwrap();
    succeed(&dir, "echo a,b > a.csv; cp app.db b.db");
    let serve = format!(
        "serve -http-addr localhost:{0} -raft-addr localhost:{1} @",
        free_port_pair(),
        free_port_pair()
    );
    for line in ["@", &serve, "check @", "recover @", "import @ new"] {
        for (file, way) in [("app.db", "'.restore app.db'"), ("a.csv", "'.import a.csv TABLE'")] {
            let (status, text) = shell(&dir, &format!("ferrolite {}", line.replace('@', file)));
            assert!(status != Some(0) && text.contains(way), "{line}: {text}");
        }
    }
    succeed(&dir, "ferrolite init site a");
    for (line, error) in [
        ("check site/a/ferrolite.toml", "-config site/a DIRECTORY"),
        ("import site/a/users.json new", "Not a directory"),
        ("retire site/admin.env a", "a site is a directory"),
        ("init app.db a", "a site is a directory"),
        ("restore b.db app.db", "app.db"),
    ] {
        let (status, text) = shell(&dir, &format!("ferrolite {line}"));
        assert!(status != Some(0) && text.contains(error), "{line}: {text}");
        assert!(!text.contains("ferrolite shell"), "{line}: {text}");
    }
}

/// Runs a script that must succeed, and print all the parts.
fn prints(dir: &TempDir, script: &str, parts: &[&str]) -> String {
    let text = succeed(dir, script);
    assert!(parts.iter().all(|part| text.contains(part)), "{script}: {text}");
    text
}

#[test]
fn a_host_that_keeps_its_old_users_is_named() {
    let dir = TempDir::new("site-left-out");
    succeed(&dir, "ferrolite init site a b c d:5001; mv site/d_5001 .; cp -a site/a before");
    let warning = "d_5001 has no folder in site, so it keeps its old users";
    prints(&dir, "ferrolite user remove site monitor", &[warning]);
    prints(&dir, "ferrolite retire site d_5001", &[".remove d_5001"]);
    succeed(&dir, "! grep -r --exclude-dir set-aside d:500 site");

    // A node may still run from the folder.
    succeed(&dir, "rm -r before; cp -a site/a before");
    prints(&dir, "ferrolite retire site a", &["kill it", "    rm -r site/a\n"]);
    prints(&dir, "ferrolite user password -now site app", &["site/a is retired, so it keeps"]);
    prints(&dir, "! ferrolite init site a", &["delete the folder first"]);
    succeed(&dir, "ferrolite init site e; diff -r -x retired before site/a; rm -r site/a");
    succeed(&dir, "! grep -r --exclude-dir set-aside a:400 site");
    assert!(!succeed(&dir, "ferrolite user add site bob").contains("warning"));
}

#[test]
fn each_step_of_a_change_of_password_names_what_remains() {
    let dir = TempDir::new("site-change");
    succeed(&dir, "ferrolite init site a");
    prints(&dir, "ferrolite user password site app", &["change the name to app.v2"]);
    prints(&dir, "ferrolite user password -now site app.v2", &["app keeps its own password"]);
    let parts = ["set aside: site/app.dotenv, site/app.env", "app remains", "Copy its files back"];
    prints(&dir, "ferrolite user remove site app.v2", &parts);
    prints(&dir, "ferrolite user password site app", &["site/app.env, site/app.dotenv"]);
    prints(&dir, "ferrolite user remove site app", &["app.v2 remains"]);
}

#[test]
fn independent_users_are_no_change_of_password() {
    let dir = TempDir::new("site-versions");
    succeed(&dir, "ferrolite init site a");
    let users = [("api.v1", "query"), ("api.v2", "query"), ("api.v3", "all")].map(|(name, it)| {
        format!(r#"{{"username": "{name}", "password": "x", "perms": ["{it}"]}}"#)
    });
    write(&dir, "a/users.json", &format!("[{}]", users.join(",")));
    prints(&dir, "ferrolite user password site api.v1", &["new name api.v1.v2"]);
    prints(&dir, "ferrolite user password site api.v2", &["new name api.v4"]);
}

#[test]
fn another_admin_takes_the_place_of_the_first() {
    let dir = TempDir::new("site-admin");
    succeed(&dir, "ferrolite init -backup file:///nas site a b; ferrolite user add site ann");
    succeed(&dir, "ferrolite user add -perms all site bob; ferrolite user remove site admin");
    for line in ["retire site a", "init site c"] {
        prints(&dir, &format!("ferrolite {line}"), &["    . site/bob.env\n"]);
    }
    let has_backups = |name| read(&dir, name).contains("file:///nas");
    assert_eq!(["ann.env", "bob.env"].map(has_backups), [false, true]);
}

#[test]
fn the_default_file_of_compose_follows_and_has_no_needless_quotes() {
    let dir = TempDir::new("site-dotenv");
    succeed(&dir, "ferrolite init site a; cp site/app.dotenv site/.env");
    for (password, word) in [("a!b", "app:a!b"), ("a b", "'app:a b'"), ("ab", "app:ab")] {
        succeed(&dir, &format!("echo '{password}' | ferrolite user password -ask -now site app"));
        assert!(read(&dir, ".env").contains(&format!("RQLITE_USER={word}\n")), "{password}");
        assert_eq!(read(&dir, ".env"), read(&dir, "app.dotenv"));
    }
    prints(&dir, "ferrolite user remove site app", &["site/.env logs in as app"]);
}

#[test]
fn the_backups_of_another_cluster_are_never_the_default() {
    let dir = TempDir::new("site-other");
    succeed(
        &dir,
        "mkdir nas-a nas-b far-a far-c; ferrolite init c a
        for it in a b; do ferrolite init -backup file://$PWD/nas-$it $it $it; done
        sed -i /BACKUPS/d b/admin.env; cp c/admin.env b/other.env; cp -a b edited
        echo FERROLITE_BACKUPS=file:///other >> edited/admin.env
        for it in a c; do mv $it/admin.env $it/ca.pem far-$it; rm -r $it; done",
    );
    for (line, expected) in [
        ("ferrolite backups", "nas-a"),
        (". b/admin.env; ferrolite backups", "nas-b"),
        (". far-c/admin.env; ferrolite backups", "missing argument"),
        ("RQLITE_HOST=https://b:4001 ferrolite backups", "missing argument"),
        ("FERROLITE_CA_CERT=b/ca.pem ferrolite backups", "missing argument"),
        ("ferrolite backups b/other.env", "names no backups"),
        ("ferrolite backups edited/admin.env", "but the hosts of"),
    ] {
        let (_, text) = shell(&dir, &format!("set -a; . far-a/admin.env; {line}"));
        assert!(text.contains(expected), "{line}: {text}");
        assert_eq!(text.contains("nas-a"), expected == "nas-a", "{line}: {text}");
    }
}

#[test]
fn a_group_that_cannot_be_kept_passes_no_rights_to_another() {
    needs!("strace");
    let dir = TempDir::new("site-group");
    succeed(&dir, "ferrolite init site a b; chmod 640 site/a/users.json");
    let script = r#"strace -o trace -e inject=fchown:error=EPERM "$0" user add site bob"#;
    let text = prints(&dir, script, &["site/a/users.json loses its group"]);
    assert!(!text.contains("b/users.json loses") && read(&dir, "b/users.json").contains("bob"));
    assert_eq!(succeed(&dir, "stat -c %a site/*/users.json"), "600\n600\n");
}
