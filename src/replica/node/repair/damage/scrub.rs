//! The thread `scrub`: reads every page once a day, slowly, so that damage is found while other
//! replicas and backups are still sound. It also runs after a divergence check, whose hash leaves
//! out the indexes.
//!
//! Pages without a checksum get one here. An integrity check must not have failed before: then the
//! checksums stay incomplete, so that the next start finds the damage again.

use crate::node::NodeHandle;
use crate::node::repair::check_schedule::CheckSchedule;
use ferrolite_base::sys::machine::threads::work_in_background;
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_sql::check_structure;
use ferrolite_sql::integrity::checksums;
use ferrolite_sql::transfer::swap::dir_of;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::park_timeout;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(24 * 3600);
const SCHEDULE_FILE: &str = "last-scrub";
const BYTES_PER_SECOND: f64 = 8_000_000.0;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// After a pass it rests so many times as long, however often clients give cause for another.
const REST_FACTOR: u32 = 9;
const SUBJECT: &str = "scrub";

pub(in crate::node) fn run(node: &NodeHandle) {
    work_in_background();
    let state = node.shared();
    let database = node.readers().path();
    let damage = &state.damage;
    let mut check_schedule = CheckSchedule::open(dir_of(database), SCHEDULE_FILE);
    // The generation of the database at the last pass.
    let mut examined = None;
    let mut pause = POLL_INTERVAL;
    while !state.is_stopping() {
        park_timeout(std::mem::replace(&mut pause, POLL_INTERVAL));
        let began = Instant::now();
        let generation = damage.generation.load(Ordering::Acquire);
        if node.is_quarantined() || state.is_stopping() {
            continue;
        }
        let is_suspected =
            damage.wants_integrity_check.swap(false, Ordering::AcqRel) && !damage.is_proven();
        let is_wanted = damage.wants_scrub.swap(false, Ordering::AcqRel);
        let has_unknown = checksums::has_unknown(database);
        let is_new = has_unknown && examined != Some(generation);
        if !(is_suspected || is_wanted || is_new || check_schedule.is_due(INTERVAL)) {
            continue;
        }
        let is_sound =
            (is_suspected || has_unknown || damage.is_unguarded()) && check_integrity(node);
        if damage.is_unguarded() || read_all(node, generation) {
            check_schedule.restart();
            examined = checksums::has_unknown(database).then_some(generation);
        }
        if is_sound {
            state.alarms.clear(Alarm::Damaged, "");
        }
        pause = (began.elapsed() * REST_FACTOR).clamp(POLL_INTERVAL, INTERVAL);
    }
}

/// Returns whether the database has passed.
fn check_integrity(node: &NodeHandle) -> bool {
    let Ok(permit) = node.permit_snapshot() else { return false };
    let integrity_error =
        match check_structure(node.readers().path(), Arc::clone(&permit.may_go_on)) {
            Ok(()) => None,
            Err(fatal) if fatal.is_damage() && !fatal.is_bad_page() => Some(fatal.text),
            Err(fatal) => {
                log::info!(target: "store", "the integrity check has ended early: {fatal}");
                return false;
            }
        };
    let is_sound = integrity_error.is_none();
    // SQLite also reports a page that has failed its checksum as a flaw.
    if is_sound || !node.shared().review_damage(node.readers().path()) {
        node.shared().damage.update(|found| found.integrity_error = integrity_error);
    }
    is_sound
}

/// `false`: the node stops, or gets another database.
fn read_all(node: &NodeHandle, generation: u64) -> bool {
    let state = node.shared();
    let began = Instant::now();
    let is_same = || state.damage.generation.load(Ordering::Acquire) == generation;
    let take_pin = || state.copy.pins.take().filter(|_| is_same() && !state.is_stopping());
    let mut pin = take_pin();
    if pin.is_none() {
        return false;
    }
    let scrubbed = checksums::scrub(node.readers().path(), &mut |bytes| {
        pin = None;
        std::thread::sleep(Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND));
        pin = take_pin();
        pin.is_some()
    });
    match scrubbed {
        Ok(scrubbed) if !scrubbed.is_complete => return false,
        Ok(_) => {
            log::info!(target: "store", "the scrub has read all pages in {:?}", began.elapsed());
            state.alarms.clear(Alarm::Damaged, SUBJECT);
        }
        Err(fatal) if pin.is_some() && !state.review_damage(node.readers().path()) => {
            let text = format!("the scrub cannot read the database: {fatal}");
            log::warn!(target: "store", "{text}");
            state.alarms.raise(Alarm::Damaged, SUBJECT, text);
        }
        Err(_) => {}
    }
    true
}
