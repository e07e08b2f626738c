//! What the figures of a disk mean: its level, and how much caches and loans must give back. Pure.

use super::{Disk, DiskState};
use ferrolite_base::sys::machine::loans;

/// The bytes that a disk has, or can get back.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Room {
    pub free: u64,
    pub cached: u64,
    /// A `-wal` file that reads hold. They are ended before it takes much (`sql::DiskSpace`).
    pub held: u64,
    pub lent: u64,
    /// Free pages, which only the database can use.
    pub reusable: u64,
    /// The part of them that holes would give to other files.
    pub punchable: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Deficit {
    pub of_caches: u64,
    /// What must come back after all the caches.
    pub of_loans: u64,
    /// Writes fail or wait meanwhile, or soon will.
    pub is_blocking: bool,
}

impl Room {
    /// The level after `before`. To avoid flapping, it improves only with an eighth to spare.
    pub fn level(self, disk: &Disk, before: DiskState) -> DiskState {
        let min = disk.min_bytes;
        let enough = |level: DiskState, bytes: u64| loans::enough(bytes, before >= level);
        let at_once = self.free + self.cached;
        // Loans come back only after a while, and growth cannot wait for them.
        let later = if at_once >= min / 2 { self.held + self.lent } else { 0 };
        if at_once < enough(DiskState::Full, min / 4) {
            DiskState::Full
        } else if at_once + later + self.reusable < enough(DiskState::Low, min) {
            DiskState::Low
        } else if self.free < disk.ample_bytes() {
            DiskState::Tight
        } else {
            DiskState::Ample
        }
    }

    /// The free bytes up to which holes are punched; 0: none are. They are punched only for the
    /// log, or for a `demand` that the other caches cannot meet and that will then be met.
    pub fn goal_of_holes(self, disk: &Disk, demand: u64) -> u64 {
        let at_once = self.free + self.cached;
        let is_cure = (at_once + 1..=at_once + self.punchable + self.lent).contains(&demand);
        let for_log = at_once < loans::enough(disk.min_bytes / 4, true);
        let goals = [(is_cure, demand), (for_log, disk.min_bytes / 2)];
        let goals = goals.into_iter().filter(|it| it.0 && self.punchable > 0);
        goals.map(|it| it.1).max().unwrap_or(0)
    }

    /// What must be given back at this `level`, if something waits for `demand` free bytes. Loans
    /// are recalled only if that meets the demand, or ends a shortage.
    pub fn deficit(self, disk: &Disk, level: DiskState, demand: u64) -> Deficit {
        let at_once = self.free + self.cached;
        // Holes come before loans.
        let demand = demand - self.punchable.min(demand.saturating_sub(at_once));
        let is_short = Room { lent: 0, ..self }.level(disk, level) >= DiskState::Low;
        let enough = disk.enough_bytes().saturating_sub(self.reusable + self.held);
        let goals = [demand, if is_short { enough.max(disk.min_bytes / 2) } else { 0 }];
        let goal = goals.into_iter().filter(|goal| *goal <= at_once + self.lent).max();
        Deficit {
            of_caches: disk.ample_bytes().max(demand).saturating_sub(self.free),
            of_loans: goal.unwrap_or(0).saturating_sub(at_once),
            is_blocking: level >= DiskState::Low
                || at_once < loans::floor(disk.min_bytes)
                || demand > self.free,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use DiskState::{Ample, Full, Low, Tight};
    use std::path::Path;

    fn disk() -> Disk {
        Disk::new(Path::new("/"), 80)
    }

    fn room([free, cached, lent, reusable]: [u64; 4]) -> Room {
        Room { free, cached, lent, reusable, ..Room::default() }
    }

    fn level(before: DiskState, figures: [u64; 4]) -> DiskState {
        room(figures).level(&disk(), before)
    }

    #[test]
    fn the_level_follows_the_free_space_and_gets_better_later_than_worse() {
        let level = |before, free| level(before, [free, 0, 0, 0]);
        assert_eq!([level(Ample, 160), level(Ample, 159)], [Ample, Tight]);
        assert_eq!([level(Tight, 80), level(Tight, 79)], [Tight, Low]);
        assert_eq!([level(Low, 89), level(Low, 90)], [Low, Tight]);
        assert_eq!([level(Low, 20), level(Low, 19)], [Low, Full]);
        assert_eq!([level(Full, 21), level(Full, 22)], [Full, Low]);
    }

    #[test]
    fn free_pages_of_the_database_count_unless_the_log_has_no_space() {
        assert_eq!(level(Low, [20, 0, 0, 70]), Tight);
        assert_eq!(level(Low, [19, 0, 0, 100]), Full);
        assert_eq!(level(Low, [40, 0, 0, 49]), Low);
    }

    #[test]
    fn caches_count_as_room_and_loans_as_long_as_growth_need_not_wait_for_them() {
        assert_eq!(level(Tight, [0, 80, 0, 0]), Tight);
        assert_eq!(level(Tight, [30, 10, 40, 0]), Tight);
        assert_eq!(level(Tight, [30, 9, 200, 0]), Low);
    }

    #[test]
    fn loans_are_recalled_only_if_that_ends_a_shortage_or_meets_a_demand() {
        let recalled = |room: Room, demand| room.deficit(&disk(), Tight, demand).of_loans;
        assert_eq!(recalled(room([70, 10, 500, 0]), 0), 0, "a healthy node");
        assert_eq!(recalled(room([60, 10, 500, 0]), 0), 20);
        assert_eq!(recalled(room([60, 10, 19, 0]), 0), 0, "it would stay short");
        assert_eq!(recalled(room([60, 10, 19, 0]), 75), 5);
        assert_eq!(recalled(room([200, 10, 19, 0]), 230), 0, "the demand is too large");
        assert_eq!(recalled(room([30, 0, 500, 100]), 0), 0, "free pages make up for them");
        assert_eq!(recalled(Room { held: 20, ..room([60, 0, 500, 0]) }, 0), 0);
    }

    #[test]
    fn holes_are_punched_before_loans_are_recalled_and_only_if_that_helps() {
        let room = Room { punchable: 100, ..room([70, 10, 30, 100]) };
        let goal = |room: Room, demand| room.goal_of_holes(&disk(), demand);
        assert_eq!([0, 80, 81, 210, 211].map(|demand| goal(room, demand)), [0, 0, 81, 210, 0]);
        let recalled = |demand| room.deficit(&disk(), Tight, demand).of_loans;
        assert_eq!([180, 190, 211].map(recalled), [0, 10, 0]);
        assert_eq!([11, 12].map(|free| goal(Room { free, ..room }, 0)), [40, 0], "for the log");
        assert_eq!(goal(Room { free: 0, punchable: 0, ..room }, 20), 0);
    }

    #[test]
    fn without_a_limit_the_disk_is_never_short() {
        assert_eq!(Room::default().level(&Disk::new(Path::new("/"), 0), Ample), Ample);
    }
}
