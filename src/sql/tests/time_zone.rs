//! The modifiers `localtime` and `utc` use the zone of the cluster's settings.

use super::*;
use ferrolite_base::command::{FeatureLevel, Settings, Zone};

fn set_zone(node: &mut Node, name: &str) {
    let zone = Zone::named(name).unwrap();
    node.one(Action::Configure(Settings { zone, ..Settings::new(FeatureLevel::NINTH, false) }));
}

#[test]
fn local_time_is_that_of_the_logged_zone() {
    let mut node = Node::new();
    set_zone(&mut node, "CET-1CEST,M3.5.0,M10.5.0/3");
    let node = node.restart();
    for (utc, local) in [
        ("2024-03-31 00:59:59", "2024-03-31 01:59:59"),
        ("2024-03-31 01:00:00", "2024-03-31 03:00:00"),
        ("2024-10-27 02:00:00", "2024-10-27 03:00:00"),
        ("1900-01-01 23:30:00", "1900-01-02 00:30:00"),
        ("2500-07-01 00:00:00", "2500-07-01 02:00:00"),
    ] {
        let there = format!("datetime('{utc}', 'localtime') = '{local}'");
        let back = format!("datetime('{local}', 'utc') = '{utc}'");
        assert_eq!(node.integer(&format!("SELECT {there} AND {back}")), 1, "{utc}");
    }
}

/// SQLite refuses the modifier wherever a stored result would depend on it, in every zone.
#[test]
fn a_new_zone_changes_defaults_views_and_triggers_and_makes_nothing_fail() {
    let mut node = Node::new();
    node.one(Action::Configure(Settings::new(FeatureLevel::EIGHTH, false)));
    let hour = "strftime('%H', x, 'localtime')";
    node.execute(&[
        "CREATE TABLE t(x, by_default DEFAULT (strftime('%H', '00:00', 'localtime')), by_trigger)",
        &format!("CREATE TRIGGER a AFTER INSERT ON t BEGIN UPDATE t SET by_trigger = {hour}; END"),
        &format!("CREATE VIEW v AS SELECT by_default || by_trigger || {hour} AS hours FROM t"),
        &format!("CREATE TABLE checked(x CHECK({hour} = '00'))"),
        &format!("CREATE TABLE generated(x, y AS ({hour}) STORED)"),
        &format!("CREATE TABLE indexed(x); CREATE INDEX i ON indexed({hour})"),
    ]);
    for (zone, hours) in [(None, "000000"), (Some("JST-9"), "090909")] {
        zone.into_iter().for_each(|zone| set_zone(&mut node, zone));
        node.execute(&["DELETE FROM t", "INSERT INTO t(x) VALUES('00:00')"]);
        assert_eq!(node.integer(&format!("SELECT hours = '{hours}' FROM v")), 1, "{zone:?}");
        for table in ["checked", "generated", "indexed"] {
            let shown = node.execute(&[&format!("INSERT INTO {table}(x) VALUES('00:00')")]);
            assert!(shown[0].contains("non-deterministic use"), "{zone:?}: {shown:?}");
        }
    }
}
