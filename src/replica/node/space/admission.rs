//! Decides whether a proposal gets into the leader's log, as far as disk space is concerned. Pure.
//!
//! A small write cannot be refused once it is in the log. So only as many are proposed as would fit
//! at their largest, and the others wait until the disk is measured again. If none would fit, they
//! go one by one with a *mark*, which makes replicas await the leader's decision whether the write
//! fits. A *crowd*, a queue too long for two measurements, gets marks instead of waiting.

use super::log_files::LogRoom;
use ferrolite_base::command::{Command, Tag, codec};
use ferrolite_sql::{
    REFUSABLE_BYTES, announces_delete, is_one_transaction, is_only_vacuum, may_grow, steps_may_grow,
};
use raft::Index;

/// To count transactions takes time. So with room for this many writes, or beyond this size, a
/// write is charged as if it had several.
const AMPLE_WRITES: u64 = 1024;
const INSPECTED_BYTES_MAX: usize = 16 << 10;
/// A crowd is admitted only if the disk has room for this many unmarked writes.
const CROWD_ROOM_MIN: u64 = 4;
/// The largest write that is admitted with a crowd, because the log needs disk space too.
const CROWD_BYTES_MAX: usize = 16 << 10;
/// No crowd is admitted while this many entries are unapplied.
const CROWD_ENTRIES_MAX: u64 = 1024;

/// What the thread `disk` has published of the disks of the leader and its voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Measurement {
    /// The applied index when the disks were measured.
    pub at: Index,
    /// So many small writes fit after that entry at their largest.
    pub writes: u64,
    pub shortage: Option<Shortage>,
    /// The applier waits for space.
    pub is_stalled: bool,
}

/// The disks of a quorum are short of space, so the leader refuses writes that grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shortage {
    /// Deletes are refused too, because the change stream would have to keep their rows.
    pub deletes_grow: bool,
    /// The space that the leader and a quorum still have.
    pub quorum_bytes: u64,
}

/// What the raft thread knows of the entries and proposals around this one.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::node) struct Backlog {
    pub last: Index,
    pub applied: Index,
    /// What the writes since the measurement may take beyond [`REFUSABLE_BYTES`] each.
    pub surcharged: u64,
    /// The proposals that waited when this round began.
    pub waiting: u64,
    /// A new leader has not heard of the disks of a quorum yet.
    pub awaits_reports: bool,
    /// The next measurement is late, because reads hold all connections.
    pub is_overdue: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::node) enum Verdict {
    Propose,
    /// Propose it, so that the leader can still refuse it.
    Mark,
    Wait,
    Refuse(Lack),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::node) enum Lack {
    /// See [`Shortage`].
    OfDatabase,
    /// The leader's log needs so many free bytes.
    OfLog(u64),
}

/// `log_room` may cost a system call, so it is asked only about a proposal that is otherwise due.
pub(in crate::node) fn admit(
    measured: &Measurement,
    backlog: &Backlog,
    payload: &[u8],
    log_room: impl FnOnce() -> LogRoom,
) -> Verdict {
    let is_measured = backlog.last <= measured.at;
    let mut verdict = Verdict::Propose;
    if codec::is_write(payload) {
        if measured.refuses(payload) {
            return Verdict::Refuse(Lack::OfDatabase);
        }
        if backlog.awaits_reports {
            return Verdict::Wait;
        }
        if !measured.fits(backlog, payload) {
            let is_of_crowd = (CROWD_ROOM_MIN..backlog.waiting / 2).contains(&measured.writes)
                && payload.len() <= CROWD_BYTES_MAX
                && backlog.last.0 < backlog.applied.0 + CROWD_ENTRIES_MAX;
            let is_overdue = backlog.is_overdue && backlog.applied >= backlog.last;
            if !(is_measured || is_of_crowd || is_overdue) {
                return Verdict::Wait;
            }
            verdict = Verdict::Mark;
        }
    }
    match log_room() {
        LogRoom::Free => verdict,
        LogRoom::Lacking(needed) if is_measured || measured.is_stalled => {
            Verdict::Refuse(Lack::OfLog(needed))
        }
        // The entries before it will become caches.
        LogRoom::Lacking(_) | LogRoom::Reclaimable(_) => Verdict::Wait,
    }
}

/// A disk that is never short.
impl Default for Measurement {
    fn default() -> Measurement {
        Measurement { at: Index(0), writes: u64::MAX, shortage: None, is_stalled: false }
    }
}

impl Measurement {
    /// The entries up to this index fit unless they are large.
    pub(super) fn fits_to(&self) -> u64 {
        self.at.0.saturating_add(self.writes)
    }

    /// Whether the shortage keeps this command out of the log.
    pub(in crate::node) fn refuses(&self, payload: &[u8]) -> bool {
        let Some(shortage) = self.shortage else { return false };
        let Ok((Command { action, .. }, steps)) = Command::decode_apart(payload) else {
            return false;
        };
        // Writes that hold up a delete may use the space down to the next threshold.
        let grows = (may_grow(&action) || steps_may_grow(steps)) && !announces_delete(&action);
        // A VACUUM gives space back. One that needs more than this can still be refused.
        let shrinks = || is_only_vacuum(&action) && shortage.quorum_bytes > REFUSABLE_BYTES;
        let refuses_all = shortage.deletes_grow || self.is_stalled;
        grows && !shrinks() || refuses_all && Tag::of(&action).has_sql()
    }

    /// Whether this write is known to fit at its largest as the next entry, without a mark.
    pub(in crate::node) fn fits(&self, backlog: &Backlog, payload: &[u8]) -> bool {
        let fits = |own: u64| {
            backlog.last.0 + (backlog.surcharged + own) / REFUSABLE_BYTES < self.fits_to()
        };
        // Only a write at the limit is worth an inspection.
        fits(payload.len() as u64 + REFUSABLE_BYTES) || fits(0) && fits(self.surcharge(payload))
    }

    /// Beyond [`REFUSABLE_BYTES`], a write may take its entry and a second transaction. After that
    /// it marks itself (`sql::apply::limits::marks`).
    pub(in crate::node) fn surcharge(&self, payload: &[u8]) -> u64 {
        let is_one = self.writes < AMPLE_WRITES
            && payload.len() <= INSPECTED_BYTES_MAX
            && Command::decode_apart(payload).is_ok_and(|it| is_one_transaction(&it.0.action));
        payload.len() as u64 + if is_one { 0 } else { REFUSABLE_BYTES }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use LogRoom::{Free, Lacking, Reclaimable};
    use Verdict::{Mark, Propose, Refuse, Wait};
    use ferrolite_base::command::{Action, Request, Statement};

    fn write(sql: &str) -> Vec<u8> {
        let statements = vec![Statement { sql: sql.to_owned(), parameters: Vec::new() }];
        let request = Request { statements, ..Request::default() };
        Command::encode_unstamped(&Action::Execute(request), None)
    }

    #[test]
    fn each_proposal_gets_its_verdict() {
        let insert = &write("INSERT INTO t VALUES(1)");
        let two = &write("INSERT INTO t VALUES(1); INSERT INTO t VALUES(2)");
        let long = &write(&format!("INSERT INTO t VALUES('{}')", "x".repeat(CROWD_BYTES_MAX)));
        let (delete, vacuum) = (&write("DELETE FROM t"), &write("VACUUM"));
        let statements = vec![Statement { sql: "INSERT".to_owned(), parameters: Vec::new() }];
        let mut queued = Request { statements, queued: true, ..Request::default() };
        ferrolite_sql::announce_delete(&mut queued.statements);
        let before_delete = &Command::encode_unstamped(&Action::Execute(queued), None);
        let barrier = &Command::encode_unstamped(&Action::Barrier, None);

        let room = |writes| Measurement { at: Index(10), writes, ..Measurement::default() };
        let short = |deletes_grow, quorum_bytes| Measurement {
            shortage: Some(Shortage { deletes_grow, quorum_bytes }),
            ..room(0)
        };
        let stalled = Measurement { is_stalled: true, ..short(false, 0) };
        let log = |applied, last| Backlog {
            applied: Index(applied),
            last: Index(last),
            ..Backlog::default()
        };
        let idle = log(10, 10);
        let new_leader = Backlog { awaits_reports: true, ..idle };
        let charged = Backlog { surcharged: 2 * REFUSABLE_BYTES, ..log(10, 12) };
        let crowd = |waiting, last| Backlog { waiting, ..log(10, last) };
        let overdue = |applied| Backlog { is_overdue: true, ..log(applied, 14) };
        let no_growth = Refuse(Lack::OfDatabase);

        let table = [
            ("no limit", Measurement::default(), log(10, 9000), insert, Free, Propose),
            ("the last that fits", room(4), log(10, 13), insert, Free, Propose),
            ("the first that may not", room(4), log(10, 14), insert, Free, Wait),
            ("two transactions count twice", room(4), log(10, 13), two, Free, Wait),
            ("and so do earlier ones", room(4), charged, insert, Free, Wait),
            ("none fits", room(0), idle, insert, Free, Mark),
            ("one by one", room(0), log(11, 11), insert, Free, Wait),
            ("a barrier needs no room", room(0), log(10, 14), barrier, Free, Propose),
            ("a crowd", room(4), crowd(10, 14), insert, Free, Mark),
            ("too few for a crowd", room(4), crowd(9, 14), insert, Free, Wait),
            ("too little room for a crowd", room(3), crowd(99, 14), insert, Free, Wait),
            ("too long for a crowd", room(4), crowd(10, 14), long, Free, Wait),
            ("a crowd is under way", room(4), crowd(10, 1034), insert, Free, Wait),
            ("no measurement comes", room(4), overdue(14), insert, Free, Mark),
            ("the applier is behind", room(4), overdue(13), insert, Free, Wait),
            ("unknown voters", room(4), new_leader, insert, Free, Wait),
            ("they hold up no barrier", room(4), new_leader, barrier, Free, Propose),
            ("nor a refusal", short(false, 0), new_leader, insert, Free, no_growth),
            ("a shortage", short(false, u64::MAX), idle, insert, Free, no_growth),
            ("a delete ends it", short(false, 0), idle, delete, Free, Mark),
            ("writes before it", short(false, 0), idle, before_delete, Free, Mark),
            ("unless its rows are kept", short(true, 0), idle, delete, Free, no_growth),
            ("or nothing is applied", stalled, idle, delete, Free, no_growth),
            ("reads go on", stalled, idle, barrier, Free, Propose),
            ("a VACUUM", short(false, REFUSABLE_BYTES + 1), idle, vacuum, Free, Mark),
            ("without room", short(false, REFUSABLE_BYTES), idle, vacuum, Free, no_growth),
            ("caches are dropped", room(4), idle, insert, Reclaimable(7), Wait),
            ("entries become caches", room(4), log(10, 11), insert, Lacking(7), Wait),
            ("a full log", room(4), idle, insert, Lacking(7), Refuse(Lack::OfLog(7))),
            ("that stays full", stalled, log(10, 11), barrier, Lacking(7), Refuse(Lack::OfLog(7))),
        ];
        for (case, measured, backlog, payload, log_room, verdict) in table {
            assert_eq!(admit(&measured, &backlog, payload, || log_room), verdict, "{case}");
        }
    }
}
