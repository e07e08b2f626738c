//! What earlier releases stored opens whole in this build, and their logs still give the same
//! content. `tests/fixtures/releases/README.md` describes the archives.

use super::frozen::{Frozen, list, text};
use crate::support::{Node, TempDir, poll};
use ferrolite_base::command::{self, DecodeError};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_services::backup::continuous::catalog::{BadObjects, Catalog, Moment};
use ferrolite_services::backup::continuous::replay;
use ferrolite_services::backup::destination::Destination;
use ferrolite_services::backup::storage::Location;
use ferrolite_sql::integrity::hash;
use raft::Index;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(60);
const BACKUPS: [&str; 2] = ["backup.json", "continuous.json"];
/// The releases that have automatic backups and a change stream.
const WITH_SERVICES: [&str; 11] = [
    "3bd25ad", "5a7f6da", "level-4", "05fca375", "level-5", "ed90ac11", "9125ac51", "ec1be476",
    "bae9ac86", "level-9", "13643cef",
];
const SINCE_LEVEL_5: [&str; 7] =
    ["level-5", "ed90ac11", "9125ac51", "ec1be476", "bae9ac86", "level-9", "13643cef"];
/// Only the archives from level 5 on have these.
const ENCRYPTED_BACKUPS: [&str; 2] = ["encrypted-backup.json", "encrypted-continuous.json"];

/// Up to 0.7.0, the error of a whole request did not stand in each result too.
fn without_repeated_error(mut answer: Value) -> Value {
    if let Some(error) = answer.get("error").cloned() {
        let results = answer["results"].as_array_mut().unwrap();
        results.retain(|result| result["error"] != error);
    }
    answer
}

/// The events of `/db/changes` after a position. HTTP/1.0 has no chunks.
fn changes(node: &Node, since: &str) -> impl Iterator<Item = Value> {
    let mut stream = TcpStream::connect(("127.0.0.1", node.port())).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    write!(stream, "GET /db/changes?since={since} HTTP/1.0\r\n\r\n").unwrap();
    let mut id = String::new();
    BufReader::new(stream).lines().map(Result::unwrap).filter_map(move |line| {
        if let Some(position) = line.strip_prefix("id: ") {
            id = position.to_owned();
        }
        let data: Value = serde_json::from_str(line.strip_prefix("data: ")?).unwrap();
        Some(json!({"id": id, "data": data}))
    })
}

fn assert_directories_open(release: &str) {
    let frozen = Frozen::unpack(release);
    for name in ["stopped", "killed", "stopped-fk", "killed-fk"] {
        let expected = &frozen.expected[name];
        let flags: Vec<&str> = list(&expected["flags"]).iter().map(text).collect();
        let launch = frozen.launch(name, &flags);
        let mut node = launch.start();
        frozen.assert_content(&node, name);

        // The second start opens what this build has made of the directory.
        node.kill9();
        let node = launch.start();
        frozen.assert_keys_repeat(&node, name);
        frozen.assert_content(&node, name);

        let orphan = r#"["INSERT INTO child (parent, n) VALUES (4800, 1)"]"#;
        let answer = node.client().post("/db/execute", orphan).unwrap().text();
        assert_eq!(answer.contains("FOREIGN KEY"), flags.contains(&"-fk"), "{name}: {answer}");
        node.execute(r#"["INSERT INTO seen VALUES ('upgraded', 1)"]"#);
        if let [first, rest @ ..] = list(&expected["changes"]) {
            let events: Vec<Value> = changes(&node, text(&first["id"]))
                .take_while(|event| event["data"]["after"]["what"] != "upgraded")
                .collect();
            assert_eq!(events.get(..rest.len()), Some(rest), "{name}");
            assert!(events.iter().all(|event| event["data"]["op"] != "REPLACED"), "{events:?}");
        }
    }
}

#[test]
fn data_directories_of_123f80a_open() {
    assert_directories_open("123f80a");
}

#[test]
fn data_directories_of_3bd25ad_open() {
    assert_directories_open("3bd25ad");
}

#[test]
fn data_directories_of_5a7f6da_open() {
    assert_directories_open("5a7f6da");
}

#[test]
fn data_directories_of_level_4_open() {
    assert_directories_open("level-4");
}

#[test]
fn data_directories_of_05fca375_open() {
    assert_directories_open("05fca375");
}

#[test]
fn data_directories_of_level_5_open() {
    assert_directories_open("level-5");
}

#[test]
fn data_directories_of_ed90ac11_open() {
    assert_directories_open("ed90ac11");
}

#[test]
fn data_directories_of_9125ac51_open() {
    assert_directories_open("9125ac51");
}

#[test]
fn data_directories_of_ec1be476_open() {
    assert_directories_open("ec1be476");
}

#[test]
fn data_directories_of_bae9ac86_open() {
    assert_directories_open("bae9ac86");
}

#[test]
fn data_directories_of_level_9_open() {
    assert_directories_open("level-9");
}

#[test]
fn data_directories_of_13643cef_open() {
    assert_directories_open("13643cef");
}

/// A new cluster would ask about foreign keys, and take the time zone of the machine.
#[test]
fn a_cluster_from_before_time_zones_keeps_its_foreign_keys_and_utc() {
    let frozen = Frozen::unpack("bae9ac86");
    for (name, foreign_keys) in [("stopped", false), ("stopped-fk", true)] {
        let node = frozen.launch(name, &["-node-id=n1"]).env("TZ", "JST-9").start();
        let settings = poll("the newest level", LIMIT, || {
            let it = node.client().get("/status?key=upgrade").unwrap().json();
            (it["level"] == it["level_newest"]).then_some(it)
        });
        let found =
            ["foreign_keys", "asks_about_foreign_keys", "time_zone"].map(|it| &settings[it]);
        assert_eq!(json!(found), json!([foreign_keys, false, "UTC"]));
        node.execute(r#"["CREATE TABLE at AS SELECT time('2020-01-01 00:00', 'localtime')"]"#);
        assert_eq!(node.rows("SELECT * FROM at"), [[json!("00:00:00")]]);
    }
}

#[test]
fn a_restored_directory_keeps_its_ancestry_keys_and_backup_directory() {
    ["9125ac51", "ec1be476", "bae9ac86", "level-9", "13643cef"]
        .into_iter()
        .for_each(assert_successor_carries_over);
}

fn assert_successor_carries_over(release: &str) {
    let frozen = Frozen::unpack(release);
    let backup = "-auto-backup=file:///proc/self/cwd/vanished";
    let output = frozen.run(&["check", "-node-id=n1", backup, "successor"]);
    assert!(format!("{output:?}").contains("has vanished"), "{output:?}");
    assert_requests_repeat(&frozen, "successor", &[]);
}

#[test]
fn edge_replicas_of_ed90ac11_serve_offline_and_resume_from_the_log() {
    assert_edge_replicas_resume("ed90ac11");
}

#[test]
fn edge_replicas_of_9125ac51_serve_offline_and_resume_from_the_log() {
    assert_edge_replicas_resume("9125ac51");
}

#[test]
fn edge_replicas_of_ec1be476_serve_offline_and_resume_from_the_log() {
    assert_edge_replicas_resume("ec1be476");
}

#[test]
fn edge_replicas_of_bae9ac86_serve_offline_and_resume_from_the_log() {
    assert_edge_replicas_resume("bae9ac86");
}

#[test]
fn edge_replicas_of_level_9_serve_offline_and_resume_from_the_log() {
    assert_edge_replicas_resume("level-9");
}

#[test]
fn edge_replicas_of_13643cef_serve_offline_and_resume_from_the_log() {
    assert_edge_replicas_resume("13643cef");
}

fn assert_edge_replicas_resume(release: &str) {
    let frozen = Frozen::unpack(release);
    let assert_content = |edge: &Node, name: &str| frozen.assert_read(edge, "", name);
    let flags: Vec<&str> = list(&frozen.expected["hub"]["flags"]).iter().map(text).collect();
    let hub = frozen.launch("hub", &flags);
    let follow = format!("-follow=http://127.0.0.1:{}", hub.http_port);
    let names = ["edge-stopped", "edge-killed"];
    let markers = || names.map(|name| fs::read(frozen.path(name).join("edge-replica")).unwrap());
    let recorded = markers();
    let edges = names.map(|name| frozen.launch(name, &[&follow]).start());
    edges.iter().for_each(|edge| assert_content(edge, "edge"));

    let hub = hub.start();
    frozen.assert_content(&hub, "hub");
    let goal = hub.client().get("/status?key=store.raft.applied_index").unwrap().json();
    for edge in &edges {
        let status = poll("the write that it has missed", LIMIT, || {
            let status = edge.client().get("/status?key=edge").unwrap().json();
            (status["applied_index"].as_u64()? >= goal.as_u64().unwrap()).then_some(status)
        });
        assert_eq!(status["snapshots"], 0, "{status}");
        assert_content(edge, "hub");
    }
    // A replica that cannot read its marker writes one with a new identity.
    assert_eq!(markers(), recorded);
}

#[test]
fn an_outbox_of_level_7_delivers_each_write_once() {
    ["level-7", "ec1be476", "bae9ac86", "level-9", "13643cef"]
        .into_iter()
        .for_each(assert_outbox_delivers);
}

/// The writes have the values 1 to 9, and 2, 5 and 8 are negated to violate a constraint. The
/// device knows the outcomes of the first three, and the hub has run the first six.
fn assert_outbox_delivers(archive: &str) {
    let frozen = Frozen::unpack(archive);
    let expected = &frozen.expected["device"];
    let hub = frozen.launch("device-hub", &[]);
    let follow = format!("-follow=http://127.0.0.1:{}", hub.http_port);
    let device = frozen.launch("device", &[follow.as_str(), "-outbox=1MiB"]).start();
    for request in list(&expected["keyed"]) {
        let key = [("Idempotency-Key", text(&request["key"]))];
        let body = text(&request["body"]).as_bytes();
        let reply = device.client().call("POST", "/db/outbox", &key, body).unwrap();
        assert_eq!(reply.json(), request["answer"], "{key:?}");
    }
    let outbox = || device.client().get("/db/outbox").unwrap().json();
    assert_eq!(outbox(), expected["outbox"]);

    let hub = hub.start();
    let drained = poll("the delivery", LIMIT, || Some(outbox()).filter(|it| it["waiting"] == 0));
    let rejected = list(&drained["writes"]);
    let ids: Vec<u64> = rejected.iter().map(|write| write["id"].as_u64().unwrap()).collect();
    assert_eq!(ids, [2, 5, 8]);
    assert!(rejected.iter().all(|write| text(&write["error"]).contains("CHECK")), "{drained}");
    // Each write inserts a zero first, which a rejection rolls back.
    let values = hub.rows("SELECT group_concat(value ORDER BY rowid) FROM sensed");
    assert_eq!(values[0][0], "0,1,0,3,0,4,0,6,0,7,0,9");
}

#[test]
fn page_checksums_of_level_5_still_find_damage() {
    SINCE_LEVEL_5.into_iter().for_each(assert_checksums_find_damage);
}

fn assert_checksums_find_damage(archive: &str) {
    let frozen = Frozen::unpack(archive);
    let check = ["check", "-node-id=n1", "stopped"];
    frozen.succeed(&check);
    let path = frozen.path("stopped/db.sqlite");
    let mut bytes = fs::read(&path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&path, bytes).unwrap();
    let output = frozen.run(&check);
    let report = [output.stdout, output.stderr].concat();
    let report = String::from_utf8_lossy(&report);
    assert!(!output.status.success() && report.contains("fails its checksum"), "{report}");
}

#[test]
fn keys_of_level_5_keep_their_users_and_transactions() {
    SINCE_LEVEL_5.into_iter().for_each(assert_keys_keep_their_owners);
}

fn assert_keys_keep_their_owners(archive: &str) {
    let frozen = Frozen::unpack(archive);
    assert_requests_repeat(&frozen, "roles", &[&frozen.flag("-auth", "roles.json")]);
}

/// The recorded requests of a directory get the same answers again, and change nothing.
fn assert_requests_repeat(frozen: &Frozen, name: &str, flags: &[&str]) {
    let mut node = frozen.launch(name, flags).start();
    for request in list(&frozen.expected[name]["repeated"]) {
        let headers = request["headers"].as_object().unwrap();
        let headers: Vec<(&str, &str)> =
            headers.iter().map(|(name, value)| (name.as_str(), text(value))).collect();
        let body = text(&request["body"]).as_bytes();
        let reply = node.client().call("POST", text(&request["path"]), &headers, body).unwrap();
        assert_eq!(json!(reply.status), request["status"], "{request}: {}", reply.text());
        // An answer is recorded only with status 200.
        if !request["answer"].is_null() && reply.json() != request["answer"] {
            assert_eq!(without_repeated_error(reply.json()), request["answer"], "{request}");
        }
    }
    node.kill9();
    frozen.assert_content(&frozen.launch(name, &["-trust-network"]).start(), name);
}

/// Each kind of backup of each release that has them.
fn backups() -> impl Iterator<Item = (Frozen, &'static str)> {
    let of = |release| BACKUPS.into_iter().map(move |backup| (Frozen::unpack(release), backup));
    let encrypted = |release| ENCRYPTED_BACKUPS.map(|backup| (Frozen::unpack(release), backup));
    WITH_SERVICES.into_iter().flat_map(of).chain(SINCE_LEVEL_5.into_iter().flat_map(encrypted))
}

#[test]
fn backups_of_releases_verify_and_restore() {
    for (frozen, backup) in backups() {
        frozen.succeed(&["verify", backup]);
        frozen.succeed(&["restore", backup, "restored"]);
        frozen.assert_content(&frozen.launch("restored", &[]).start(), backup);
        let node = frozen.launch("new", &[&frozen.flag("-auto-restore", backup)]).start();
        frozen.assert_content(&node, backup);
    }
}

#[test]
fn a_cluster_restored_from_a_release_continues_its_backups() {
    for (frozen, backup) in backups() {
        frozen.succeed(&["restore", backup, "restored"]);
        let node = frozen.launch("restored", &[&frozen.flag("-auto-backup", backup)]).start();
        let write = r#"["INSERT INTO seen VALUES ('upgraded', 1)"]"#;
        let written = node.client().post("/db/execute?raft_index", write).unwrap().json();
        poll("a backup of the write", LIMIT, || {
            let status = node.client().get("/status").unwrap().json();
            let continuous = &status["continuous_backups"];
            let saved = match status["auto_backups"]["last_index"].as_str() {
                Some(index) => index.parse().unwrap(),
                None => continuous["copy_index"].as_u64().and(continuous["sent_index"].as_u64())?,
            };
            (saved >= written["raft_index"].as_u64().unwrap()).then_some(())
        });
        frozen.succeed(&["restore", backup, "again"]);
        let all = "SELECT * FROM seen";
        assert_eq!(frozen.launch("again", &[]).start().rows(all), node.rows(all), "{backup}");
    }
}

#[test]
fn configuration_and_undelivered_changes_of_releases_carry_over() {
    WITH_SERVICES.into_iter().for_each(assert_configuration_carries_over);
}

fn assert_configuration_carries_over(release: &str) {
    let frozen = Frozen::unpack(release);
    let flags =
        [("-cdc-config", "cdc.json"), ("-auth", "users.json"), ("-cluster-key", "cluster.key")]
            .map(|(flag, file)| frozen.flag(flag, file));
    let node = frozen.launch("backlog", &flags.each_ref().map(String::as_str)).start();
    node.wait_for_log("waiting row");
    node.wait_for_log(r#""service_id":"frozen""#);
    assert!(!node.log().contains("delivered row"));
    // app:frozen and app:wrong
    for (credentials, status) in [("Basic YXBwOmZyb3plbg==", 200), ("Basic YXBwOndyb25n", 401)] {
        let reply = node.client().call("GET", "/status", &[("Authorization", credentials)], b"");
        assert_eq!(reply.unwrap().status, status);
    }
}

fn place(dir: &Path) -> Destination {
    let cancel = Cancel::default();
    let location = Location::from_text(dir.to_str().unwrap()).unwrap();
    Destination {
        storage: location.open_directory(&cancel).unwrap(),
        cancel,
        keys: Default::default(),
    }
}

fn assert_log_gives_its_hashes(archive: &str) {
    let frozen = Frozen::unpack(archive);
    let place = place(&frozen.path("continuous"));
    let (_, mut backups) = Catalog::read(&*place.storage).unwrap().clusters.pop_first().unwrap();
    // A later base would spare the replay the entries that it is here to apply.
    backups.bases.truncate(1);
    let rules: Vec<_> = backups.segments.iter().map(|segment| segment.name.rules).collect();
    let (scratch, mut replay) = (TempDir::new("recorded"), None);
    for recorded in list(&frozen.expected["continuous.json"]["hashes"]) {
        let moment = Moment::Index(Index(recorded["index"].as_u64().unwrap()));
        let mut plan = backups.plan(moment, &rules, &BadObjects::new()).unwrap();
        let replay = replay.get_or_insert_with(|| {
            replay::run(&place, &plan, moment, BTreeMap::new(), scratch.path(), &mut |_| {})
                .unwrap()
        });
        plan.segments.retain(|segment| segment.name.last.index > replay.applied().index);
        replay.advance(&place, &plan.segments, moment, &BTreeMap::new(), &mut |_| {}).unwrap();
        let found = hash::of_connection(replay.database.connection()).unwrap();
        assert_eq!(
            blake3::Hash::from(found).to_hex().as_str(),
            recorded["hash"],
            "{} is applied differently than in {archive}: such a change needs a new feature level",
            recorded["after"]
        );
    }
}

#[test]
fn level_1_applies_its_recorded_log_unchanged() {
    assert_log_gives_its_hashes("3bd25ad");
}

#[test]
fn level_2_applies_its_recorded_log_unchanged() {
    assert_log_gives_its_hashes("level-2");
}

#[test]
fn level_3_applies_its_recorded_log_unchanged() {
    assert_log_gives_its_hashes("level-3");
    assert_log_gives_its_hashes("5a7f6da");
}

#[test]
fn level_4_applies_its_recorded_log_unchanged() {
    assert_log_gives_its_hashes("level-4");
}

#[test]
fn level_4_repeats_its_recorded_defects() {
    assert_log_gives_its_hashes("05fca375");
}

#[test]
fn level_5_applies_its_recorded_log_unchanged() {
    assert_log_gives_its_hashes("level-5");
    assert_log_gives_its_hashes("ed90ac11");
}

/// A restore fails if its result digests differ from those in the segments.
#[test]
fn level_5_computes_its_recorded_result_digests() {
    assert_log_gives_its_digests("level-5");
    assert_log_gives_its_digests("ed90ac11");
}

#[test]
fn level_6_applies_its_recorded_log_unchanged_and_computes_its_digests() {
    for archive in ["level-6", "9125ac51"] {
        assert_log_gives_its_hashes(archive);
        assert_log_gives_its_digests(archive);
    }
}

#[test]
fn level_7_applies_its_recorded_log_unchanged_and_computes_its_digests() {
    for archive in ["level-7", "ec1be476"] {
        assert_log_gives_its_hashes(archive);
        assert_log_gives_its_digests(archive);
    }
}

#[test]
fn level_8_applies_its_recorded_log_unchanged_and_computes_its_digests() {
    for archive in ["level-8", "bae9ac86"] {
        assert_log_gives_its_hashes(archive);
        assert_log_gives_its_digests(archive);
    }
}

#[test]
fn level_9_applies_its_recorded_log_unchanged_and_computes_its_digests() {
    for archive in ["level-9", "13643cef"] {
        assert_log_gives_its_hashes(archive);
        assert_log_gives_its_digests(archive);
    }
}

fn assert_log_gives_its_digests(archive: &str) {
    let frozen = Frozen::unpack(archive);
    let hashes = list(&frozen.expected["continuous.json"]["hashes"]);
    // The load of a file comes next, and starts another base.
    let last = hashes.iter().find(|recorded| recorded["after"] == "repeated requests").unwrap();
    let moment = format!("-to-index={}", last["index"]);
    frozen.succeed(&["restore", moment.as_str(), "continuous.json", "restored"]);
}

/// If this fails for a new kind of entry, that kind needs a new level with a recorded log.
#[test]
fn the_log_of_the_newest_level_has_every_kind_of_entry() {
    const COMMAND: u8 = 1;
    let frozen = Frozen::unpack("level-9");
    let place = place(&frozen.path("continuous"));
    let (_, backups) = Catalog::read(&*place.storage).unwrap().clusters.pop_first().unwrap();
    let mut kinds = BTreeMap::new();
    for segment in &backups.segments {
        // The layout is in `backup/continuous/segment.rs`. A command's second byte is its kind.
        let object = fs::read(frozen.path("continuous").join(segment.name.text())).unwrap();
        let head = object.iter().position(|byte| *byte == b'\n').unwrap();
        let entries = zstd::decode_all(&object[head + 1..object.len() - 32]).unwrap();
        let mut rest = &entries[..];
        while let Some((head, after)) = rest.split_first_chunk::<13>() {
            let payload;
            (payload, rest) =
                after.split_at(u32::from_le_bytes(*head.last_chunk().unwrap()) as usize);
            if head[8] == COMMAND {
                kinds.insert(payload[1], payload.to_vec());
            }
        }
    }
    let mut sample = kinds[&1].clone();
    let known = (0..=u8::MAX).filter(|kind| {
        sample[1] = *kind;
        command::Command::decode(&sample).err() != Some(DecodeError::Tag(*kind))
    });
    assert_eq!(kinds.into_keys().collect::<Vec<_>>(), known.collect::<Vec<_>>());
}
