//! Schedules, retention and point-in-time recovery across restarts and wrong clocks.

use crate::support::destinations::{
    LIMIT, Site, back_up, backed_up, backups, continuous, now, now_us, wait_for_alarm, write,
};
use crate::support::fault::shift_clock;
use crate::support::poll;
use ferrolite_base::text::time::utc_us;
use serde_json::json;

const DAY_S: i64 = 24 * 3600;

#[test]
fn an_overdue_backup_is_made_at_the_start_and_is_the_newest() {
    let site = Site::new(&json!({"interval": "24h", "timestamp": true, "keep": 2}));
    // That is overdue too, and a change of the database. It may come after the backup.
    let launch = site.launch("node").flag("-auto-optimize-int=0s");
    write(&launch.start(), 1);
    let to_1970_s = 60 - now_us() / 1_000_000;
    for (rows, shift_s) in (1..).zip([0, 2 * DAY_S, 3650 * DAY_S, to_1970_s, 0]) {
        let node = shift_clock(launch.clone(), shift_s).start();
        backed_up(&node);
        write(&node, rows + 1);
        let count = || site.files("nas").iter().filter(|name| name.ends_with("_db")).count();
        poll("retention", LIMIT, || (count() <= 2).then_some(()));
        assert_eq!(site.restore(&[]), Ok(rows), "{shift_s} s");
    }
    let older = site.files("nas").into_iter().find(|name| name.starts_with("nas/1970"));
    assert_eq!(site.restore(&["-backup", &older.expect("it has stayed")[4..]]), Ok(4));
}

#[test]
fn times_after_a_corrected_clock_can_be_restored() {
    let site = Site::new(&continuous());
    let (launch, mut times) = (site.launch("node"), Vec::new());
    for (rows, shift_s) in (1..).zip([0, 3650 * DAY_S, 0, 0]) {
        back_up(&shift_clock(launch.clone(), shift_s).start(), rows);
        times.push(now());
    }
    for rows in [1, 3, 4] {
        assert_eq!(site.restore(&["-to-time", &times[rows as usize - 1]]), Ok(rows));
    }
}

#[test]
fn a_time_that_the_clock_has_shown_twice_leaves_the_choice() {
    let site = Site::new(&continuous());
    let launch = site.launch("node");
    for (rows, days) in (1..).zip([0, 2, 0, 2]) {
        back_up(&shift_clock(launch.clone(), days * DAY_S).start(), rows);
    }
    let said =
        site.restore(&["-to-time", &utc_us(now_us() + DAY_S * 1_000_000)]).expect_err("twice");
    assert_eq!(said.matches("  -to-index ").count(), 2, "{said}");
}

#[test]
fn a_write_from_the_future_raises_an_alarm_until_the_next_write() {
    let site = Site::new(&continuous());
    let launch = site.launch("node");
    back_up(&shift_clock(launch.clone(), DAY_S).start(), 1);
    let node = launch.start();
    wait_for_alarm(&node, "continuous_backups", "a clock was ahead");
    back_up(&node, 2);
    poll("the alarm to end", LIMIT, || backups(&node)["error"].is_null().then_some(()));
}
