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
        for it in json yaml env; do cp -a site $it; done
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
    succeed(&dir, "test ! -e site/a; ls site/set-aside/*/{a/node.key,bob.env,prometheus.yml}");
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
        FERROLITE_BACKUPS= ferrolite backups; FERROLITE_CA_CERT= ferrolite backups
        FERROLITE_BACKUPS=file:///other ferrolite backups 2>&1 | grep 'but the hosts of'
        ferrolite restore file://$PWD/nas 2>&1 | grep 'missing argument'"#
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
    for line in [
        "@",
        &serve,
        "check @",
        "recover @",
        "import @ new",
        "restore b.db @",
        "init @ a",
        "user list @",
        "retire @ a",
    ] {
        for (file, way) in [("app.db", "'.restore app.db'"), ("a.csv", "'.import a.csv TABLE'")] {
            let (status, text) = shell(&dir, &format!("ferrolite {}", line.replace('@', file)));
            assert!(status != Some(0) && text.contains(way), "{line}: {text}");
        }
    }
}
