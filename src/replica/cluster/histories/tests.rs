//! The table of who gives way. This node is `a`, and node `x` has the address `x:1`.

use super::super::testing::settings;
use super::*;
use ferrolite_transport::net::call::NodeInfo;
use raft::{Incarnation, LogId, NodeId, Term};

const OLD: ClusterId = ClusterId(1);
const NEW: ClusterId = ClusterId(2);

fn address(id: &str) -> String {
    format!("{}:1", id.trim_end_matches(":1"))
}

/// `text` has the voters, `+` before each read replica, and words for the state of the node.
fn own(text: &str) -> Own {
    let has = |word| text.split(' ').any(|it| it == word);
    let member = |word: &str| {
        let id = word.trim_start_matches('+');
        let suffrage = if id == word { Suffrage::Voter } else { Suffrage::NonVoter };
        let address = address(if id == "a" && has("moved") { "y" } else { id }).into();
        Member { id: NodeId(id.into()), incarnation: Incarnation(1), suffrage, address }
    };
    let members: Vec<_> = text.split(' ').filter(|word| word.len() < 4).map(member).collect();
    let end = LogId { term: Term(1), index: Index(10) };
    let files = Inventory {
        cluster: OLD,
        epoch: None,
        members: members.clone(),
        log_end: end,
        last_write: end,
        last_time_us: 0,
        is_unused: has("unused"),
        is_vacated: false,
    };
    let leader = has("leads").then(|| address("a")).or(has("follows").then(|| address("c")));
    let (is_unused, rivals) = (files.is_unused, Vec::from_iter(has("alarmed").then_some(NEW)));
    let files = (leader.is_none() && !has("runs")).then_some(files);
    let epoch = neighbour("x unrelated").epoch.filter(|_| has("restored"));
    let epoch = epoch.map(|epoch| Epoch { cluster: OLD, ..epoch });
    Own {
        cluster: OLD,
        epoch,
        members,
        log_end: if has("lags") { Index(9) } else { end.index },
        is_unused,
        leader,
        files,
        rivals,
    }
}

/// `text` has its id, and how it differs from the leader of a successor that has all writes.
fn neighbour(text: &str) -> Neighbour {
    let (has, id) = (|word| text.split(' ').any(|it| it == word), text.split(' ').next().unwrap());
    let address = address(text.split_once('@').map_or(id, |(_, at)| at));
    let ancestor = if has("unrelated") { ClusterId(9) } else { OLD }.to_string();
    let epoch = Epoch {
        cluster: NEW,
        forks: [(ancestor.clone(), (if has("lacks") { 9 } else { 10 }, None))].into(),
        ancestors: if has("file") { [].into() } else { [(ancestor, 10)].into() },
        file: None,
        cause: if has("auto") {
            Cause::AutoRestore
        } else if has("recovered") {
            Cause::Recovery { parent: OLD, start: LogId::default(), is_pending: false }
        } else {
            Cause::Restore
        },
    };
    let info = NodeInfo {
        id: id.to_owned(),
        cluster: (!has("closed")).then_some(if has("old") { OLD } else { NEW }),
        is_leader: has("leads"),
        commit_index: Index(if has("ahead") { 11 } else { 10 }),
        ..NodeInfo::default()
    };
    let voters = [(!has("replica")).then_some(id), has("lists").then_some("a")];
    Neighbour {
        epoch: (!has("old") && !has("new")).then_some(epoch),
        voters: voters.into_iter().flatten().map(String::from).collect(),
        leader: (!has("leaderless")).then(|| address.clone()),
        is_blank: has("blank"),
        outlived_by: Vec::from_iter(has("outlived").then_some(OLD)),
        advertised: Some(address.clone()),
        address,
        info,
        ..Neighbour::default()
    }
}

#[test]
fn a_node_gives_way_only_on_proof() {
    let table = [
        // Healthy clusters.
        ("a b c", "b old, c old", "serve"),
        ("a b c leads", "b old, c old", "resume"),
        // Only a running voter of a successor, with a member's id, is evidence.
        ("a b c", "b", "bar b"),
        ("a b c", "b @x", "bar b"),
        ("a b c", "x @b", "serve"),
        ("a b c", "b closed", "serve"),
        ("a b c", "b unrelated", "serve"),
        ("a b c", "b new", "serve"),
        ("a +b", "b replica lists", "serve"),
        ("a +b", "b replica lists, a @x", "bar a"),
        // A clone that was recovered elsewhere has taken no member.
        ("a b c", "a @x", "serve"),
        ("a b c", "b old, b @x", "serve"),
        ("a b c alarmed", "b @x", "serve"),
        ("a b c alarmed", "b", "bar b"),
        // Without ancestors or an operator's command, it takes the chosen id of the only voter.
        ("+a b", "b file", "follow b"),
        ("+a b", "b auto", "follow b"),
        ("+a b", "b auto blank", "serve"),
        ("+a b", "b auto unrelated", "serve"),
        ("+a b", "x file @b", "serve"),
        ("+a b:1", "b:1 file", "serve"),
        ("+a b:1", "b:1", "follow b:1"),
        ("+a b c", "b auto", "serve"),
        ("a +b", "b file", "serve"),
        ("a +b", "b file replica, a file @x", "serve"),
        ("+a b restored", "b unrelated", "follow b"),
        ("+a b restored", "b unrelated @x", "serve"),
        // A replica follows an unknown voter that has taken the quorum, or whose join it missed.
        ("+a b alarmed", "b replica, x outlived", "follow x"),
        ("+a b c d", "b replica, x", "serve"),
        ("+a b lags", "x recovered", "follow x"),
        ("+a b lags", "x recovered outlived", "serve"),
        ("+a b lags", "x", "serve"),
        ("+a b", "x recovered", "serve"),
        ("a b lags", "x recovered", "serve"),
        // A removed replica stays out until its next start.
        ("b runs", "b", "serve"),
        ("b", "b", "follow b"),
        // A leader with a quorum removes the member, and nobody gives way.
        ("a b c leads", "b, c old", "remove b"),
        ("a +b leads", "b replica", "remove b"),
        ("a b leads", "b", "resume"),
        ("a b c leads", "b", "resume"),
        ("a +b leads", "b @x", "resume"),
        ("a +b leads", "x @b", "resume"),
        ("a +b leads", "b auto", "resume"),
        ("a b c follows", "b, c old", "resume"),
        ("+a b c", "b, c old leads", "resume"),
        ("+a +b c", "b outlived", "resume"),
        ("a b c", "b, x outlived", "bar b"),
        // Files move only for a live leader, and those of a voter only if nothing is lost.
        ("+a b c", "b lacks", "follow b"),
        ("+a b c", "b leaderless", "serve"),
        ("a b c", "b lists", "follow b"),
        ("a b c d", "b lists lacks, c lists leads, d lists lacks", "follow c"),
        ("a b c", "b lists lacks", "bar b"),
        ("a b c", "b lists leaderless", "bar b"),
        ("a b c runs", "b lists", "bar b"),
        // Clones, old copies and unused nodes.
        ("a b c", "a old", "clone a"),
        ("a b c", "a old @x", "serve"),
        ("a +b", "a old leads", "clone a"),
        ("a b c moved", "b old leads, b closed @x", "cloned with b"),
        ("a b c moved", "c old, b closed @x", "serve"),
        ("a b c", "b old, b closed @x", "serve"),
        ("a", "a old leads", "resume"),
        ("a +b", "b old ahead", "behind b"),
        ("a b c", "b old ahead", "serve"),
        ("a unused", "b new", "unite"),
        ("a unused", "a old leads @x", "clone a"),
    ];
    let settings = settings("a", "data".as_ref(), &["-join=b:1", "-raft-non-voter"]);
    let settings = ClusterSettings { address: address("a"), ..settings };
    for (here, there, expected) in table {
        let (own, found) = (own(here), Vec::from_iter(there.split(", ").map(neighbour)));
        let verdict = match decide(&settings, &own, &found) {
            HistoryDecision::Serve => "serve".to_owned(),
            HistoryDecision::Resume => "resume".to_owned(),
            HistoryDecision::Unite => "unite".to_owned(),
            HistoryDecision::Remove(member) => format!("remove {}", member.id),
            HistoryDecision::Follow(other) => format!("follow {}", other.info.id),
            HistoryDecision::RefuseRequests(other) => format!("bar {}", other.info.id),
            HistoryDecision::CloneOf(other) => format!("clone {}", other.info.id),
            HistoryDecision::ClonedWith(other) => format!("cloned with {}", other.info.id),
            HistoryDecision::Behind(other) => format!("behind {}", other.info.id),
        };
        assert_eq!(verdict, expected, "{here} finds {there}");
    }
}

#[test]
fn a_replica_that_waits_for_its_first_snapshot_does_not_take_its_leader_for_a_clone() {
    let settings = settings("a", "data".as_ref(), &[]);
    let is_foreign = |text| own("follows").is_foreign(&settings, &neighbour(text));
    assert!(!is_foreign("c old leads") && is_foreign("b old leads"));
}
