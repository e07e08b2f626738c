//! The faults of a seeded run. Each undoes itself after a while.

use super::host::Host;
use super::network::Link;
use super::world::World;
use super::{ms, secs};
use raft::Change;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Stop,
    Kill,
    PowerCut,
    /// All hosts at once.
    Blackout,
    Partition,
    /// One direction of one link.
    OneWay,
    BrokenConnections,
    Pause,
    NarrowLink,
    SlowDisk,
    SlowApplier,
    WrongClock,
    Transfer,
    /// The last voter is removed, or added again, by the leader's replica alone. This is quick
    /// enough for many promotions in one run.
    Membership,
    /// An operator removes a node, and restarts it later.
    Removal,
    /// A node leaves its cluster, stops, and starts again.
    Leave,
    /// A node comes back with an empty disk.
    LostDisk,
    /// All nodes are recovered by `peers.json`, some with empty disks.
    LostQuorum,
}

impl Fault {
    /// Those that change no membership.
    pub const PHYSICAL: [Fault; 13] = {
        use Fault::*;
        [
            Stop,
            Kill,
            PowerCut,
            Blackout,
            Partition,
            OneWay,
            BrokenConnections,
            Pause,
            NarrowLink,
            SlowDisk,
            SlowApplier,
            WrongClock,
            Transfer,
        ]
    };
}

impl World {
    /// Asks the node to cancel the long statement that it runs. False: there is none.
    pub fn cancel_write(&mut self, at: usize) -> bool {
        let applying = self.node(at).map(|node| Arc::clone(&node.shared().applying));
        let Some((case, applying)) = applying.and_then(|it| Some((it.undecided_statement()?, it)))
        else {
            return false;
        };
        self.note(format!("n{at} is asked to cancel {:?}", case.statement));
        self.on(at, Duration::ZERO, move |_| applying.ask_to_cancel(case.statement));
        true
    }

    pub fn inject(&mut self, fault: Fault) {
        let count = self.hosts.len();
        let at =
            self.leader().filter(|_| self.rng.percent(60)).unwrap_or_else(|| self.rng.index(count));
        let other = (at + 1 + self.rng.index(count.max(2) - 1)) % count;
        let most = self.rng.pick(&[ms(300), secs(1), secs(3)]);
        let time = self.rng.time(ms(10), most);
        self.note(format!("{fault:?} at n{at} (n{other}) for {time:?}"));
        match fault {
            Fault::Stop | Fault::Kill | Fault::PowerCut => {
                match fault {
                    Fault::Stop => self.stop(at),
                    Fault::Kill => self.kill(at),
                    _ => self.cut_power(at),
                }
                self.after(time, move |world| world.start(at));
            }
            Fault::Blackout => {
                for at in 0..count {
                    self.cut_power(at);
                    let time = self.rng.time(ms(10), ms(500));
                    self.after(time, move |world| world.start(at));
                }
            }
            Fault::Partition => {
                let side =
                    if count > 3 && self.rng.percent(50) { vec![at, other] } else { vec![at] };
                match time.as_micros().is_multiple_of(2) {
                    true => self.isolate(&side),
                    false => self.isolate_with_resets(&side),
                }
                self.after(time, |world| world.network.heal());
            }
            Fault::OneWay => {
                let (from, to) = self.rng.pick(&[(at, other), (other, at)]);
                self.network.link(from, to).is_up = false;
                self.after(time, move |world| world.network.link(from, to).is_up = true);
            }
            Fault::BrokenConnections => {
                for _ in 0..10 {
                    let delay = self.rng.time(Duration::ZERO, time);
                    self.after(delay, move |world| world.break_connections(at, other));
                }
            }
            Fault::Pause => self.pause(at, time),
            Fault::NarrowLink => {
                let (rate, latency) =
                    (self.rng.pick(&[2_000, 16_000, 128_000]), self.rng.time(ms(1), ms(150)));
                self.set_link(at, other, Some(rate), latency);
                self.after(2 * time, move |world| world.set_link(at, other, None, Link::LATENCY));
            }
            Fault::SlowDisk => {
                self.hosts[at].sync_time = self.rng.pick(&[ms(20), ms(200), ms(1500)]);
                self.after(time, move |world| world.hosts[at].sync_time = Host::SYNC_TIME);
            }
            Fault::SlowApplier => {
                self.hosts[at].apply_time = self.rng.pick(&[ms(20), ms(300)]);
                self.after(time, move |world| world.hosts[at].apply_time = Duration::ZERO);
            }
            Fault::WrongClock => {
                let (clock, year_us) = (&mut self.hosts[at].clock, 365 * 86_400_000_000);
                clock.wall_error_us =
                    self.rng.pick(&[-50 * year_us, -year_us, -5_000_000, 5_000_000, year_us]);
                clock.skip(self.rng.time(Duration::ZERO, time));
                clock.set_speed(self.now, self.rng.pick(&[500, 900, 1100, 2000]));
                self.after(2 * time, move |world| world.hosts[at].clock.set_speed(world.now, 1000));
            }
            Fault::Transfer => {
                drop(self.request(at, |process, done| process.node.transfer(None, done)));
            }
            Fault::Membership => self.set_member(self.setup.voters - 1, None),
            Fault::Removal | Fault::Leave => {
                let gone = self.rng.pick(&[at, other]);
                match fault {
                    Fault::Removal => drop(self.remove(at, gone)),
                    _ => drop(self.leave(gone)),
                }
                self.after(time, move |world| world.restart(gone));
            }
            // The cluster survives the loss of a disk only if no other one is missing.
            Fault::LostDisk | Fault::LostQuorum if !self.is_complete() => {}
            Fault::LostDisk => {
                self.lose_disk(at);
                self.after(time, move |world| world.start(at));
            }
            Fault::LostQuorum => {
                let lost = match self.sole_survivor().filter(|_| self.rng.percent(75)) {
                    Some(survivor) => (0..count).filter(|at| *at != survivor).collect(),
                    None => Vec::from_iter(self.rng.percent(50).then_some(at)),
                };
                self.lose_volumes(&lost);
                for at in 0..count {
                    let delay = self.rng.time(Duration::ZERO, time);
                    self.after(delay, move |world| world.start(at));
                }
            }
        }
    }

    /// The leader, if it has certainly applied every write that a client may have seen.
    fn sole_survivor(&self) -> Option<usize> {
        let at = self.leader()?;
        let leader = self.node(at)?;
        let is_current = leader.applied().0 == leader.shared().raft_status().last_log_index;
        let agreeing = self.nodes().filter(|(_, node)| node.term() == leader.term()).count();
        (is_current && agreeing == self.hosts.len()).then_some(at)
    }

    /// Sets both directions.
    pub fn set_link(&mut self, one: usize, other: usize, rate: Option<u32>, latency: Duration) {
        for (from, to) in [(one, other), (other, one)] {
            let link = self.network.link(from, to);
            (link.bytes_per_second, link.latency) = (rate, latency);
        }
    }

    /// Asks the leader once to make the host a member or none; `None`: what it is not now.
    pub fn set_member(&mut self, at: usize, wanted: Option<bool>) {
        let (Some(leader), member) = (self.leader(), self.member(at)) else { return };
        drop(self.request(leader, move |process, done| {
            let is_member = process.node.members().iter().any(|it| it.id == member.id);
            let adds = wanted.unwrap_or(!is_member);
            let change = if adds { Change::Add(member) } else { Change::Remove(member.id) };
            process.node.change_membership(change, done);
        }));
    }
}
