//! Decides which history an edge replica follows. No IO; the threads `follow` and `scout` share it.
//!
//! What a source says of another history is a hint, because a relay may be late. The proof is a
//! leader of that history that was heard after this replica first met it. On that proof it moves:
//!
//! - at once, if an operator has ordered it or the other history takes [`precedence`];
//! - to any other related history, once that one's leader has outlived its own.
//!
//! The replica's own leader must have been silent for 11 s, or 100 s behind a metered link. For a
//! history that `-auto-restore` has made from its own, 2 s or 91 s are enough the first time. An
//! unrelated history, or an old copy of its own, needs `-adopt-edges`. `-adopt-edges own` names the
//! old copy, which reuses indexes, so that an earlier `min_index` or change id is then misread.

use super::frame::Description;
use super::log_stream::pace;
use ferrolite_replica::node::history::epoch::{Epoch, is_of_later_epoch};
use parking_lot::Mutex;
use raft::{ClusterId, Index};
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// How long the own leader may be silent while another is heard, beyond two heartbeats.
const PATIENCE: Duration = Duration::from_secs(10);
/// The same before the first move to a cluster that `-auto-restore` has made of the own one.
const PATIENCE_FOR_SUCCESSOR: Duration = Duration::from_secs(1);

/// The history of the database.
pub(super) struct OwnHistory {
    pub cluster: ClusterId,
    /// After a crash during a move, that of the history to which it was moving.
    pub epoch: Option<Epoch>,
    /// The clusters that it has followed before.
    pub left: Vec<ClusterId>,
    pub index: Index,
}

impl OwnHistory {
    fn epoch(&self) -> Option<&Epoch> {
        self.epoch.as_ref().filter(|it| it.cluster == self.cluster)
    }

    fn descends_from(&self, cluster: ClusterId) -> bool {
        self.epoch().is_some_and(|it| it.descends_from(cluster))
    }

    fn is_related_to(&self, other: &Description) -> bool {
        let lineage = |cluster: ClusterId, epoch: Option<&Epoch>| {
            let named =
                epoch.map(|it| it.ancestors.keys().cloned().chain([it.cluster.to_string()]));
            Vec::from_iter(named.into_iter().flatten().chain([cluster.to_string()]))
        };
        let own = lineage(self.cluster, self.epoch.as_ref());
        lineage(other.cluster, other.epoch.as_ref()).iter().any(|it| own.contains(it))
    }

    /// Whether the change stream of the other history tells what became of this one.
    pub fn is_continued_by(&self, other: &Description) -> bool {
        self.is_related_to(other) && !self.descends_from(other.cluster) && other.index >= self.index
    }
}

/// Whether a related history goes before the own one while both have a leader. A successor does,
/// unless it comes from `-auto-restore`: then nobody has decided that its ancestor is lost.
fn precedence(own: &OwnHistory, other: &Description) -> bool {
    match (other.epoch.as_ref().filter(|it| it.descends_from(own.cluster)), own.epoch()) {
        (Some(successor), _) => successor.is_decided(),
        (_, Some(epoch)) if epoch.descends_from(other.cluster) => !epoch.is_decided(),
        _ => is_of_later_epoch(other.index, own.index),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RivalStatus {
    Follow,
    /// Nothing shows that it has a leader.
    Unproven,
    /// It has a leader, but the own one goes first. True: that one has been silent for a while.
    Outranked(bool),
    Stranger,
}

struct Rival {
    met: Instant,
    seen: Instant,
    /// Its leader, if that was after `met`.
    heard: Option<Instant>,
    url: String,
}

/// All moments are of `clock::boot_now`.
pub(super) struct Rivals {
    is_metered: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    own: Option<OwnHistory>,
    /// The leader of the own history.
    heard: Option<Instant>,
    /// The news of that leader come through a metered link of a relay.
    is_paced: bool,
    /// The clusters whose edge replicas the own one adopts.
    adopted: Vec<ClusterId>,
    rivals: HashMap<ClusterId, Rival>,
    /// Rises with each move and each new rival.
    events: u64,
}

impl Rivals {
    pub fn new(is_metered: bool) -> Rivals {
        Rivals { is_metered, state: Mutex::default() }
    }

    pub fn set_own(&self, own: OwnHistory) {
        let mut state = self.state.lock();
        if state.own.as_ref().is_some_and(|before| before.cluster != own.cluster) {
            *state = State { events: state.events + 1, ..State::default() };
        }
        state.own = Some(own);
    }

    pub fn with_own<T>(&self, look: impl FnOnce(&OwnHistory) -> T) -> Option<T> {
        self.state.lock().own.as_ref().map(look)
    }

    /// Whether the own history has taken the place of this cluster, by descent or by adoption.
    pub fn own_succeeds(&self, cluster: ClusterId) -> bool {
        let state = self.state.lock();
        let follows = |own: &OwnHistory| own.left.contains(&cluster) || own.descends_from(cluster);
        state.adopted.contains(&cluster) || state.own.as_ref().is_some_and(follows)
    }

    pub fn set_adopted(&self, adopted: Vec<ClusterId>) {
        self.state.lock().adopted = adopted;
    }

    pub fn set_paced(&self, is_paced: bool) {
        self.state.lock().is_paced = is_paced;
    }

    /// The time between two pieces of news of the own leader.
    pub fn interval(&self) -> Duration {
        pace(self.is_metered || self.state.lock().is_paced).0
    }

    pub fn own_heard(&self) -> Option<Instant> {
        self.state.lock().heard
    }

    /// The leader of the own history was at this index at this moment.
    pub fn hear_own(&self, index: Index, moment: Instant) {
        let mut state = self.state.lock();
        state.heard = state.heard.max(Some(moment));
        if let Some(own) = &mut state.own {
            own.index = own.index.max(index);
        }
    }

    /// Judges what the source at `url` has sent in response to a request that was sent at `asked`.
    pub fn judge(&self, found: &Description, url: &str, asked: Instant) -> RivalStatus {
        let heartbeats = 2 * self.interval();
        let state = &mut *self.state.lock();
        let heard = found.leader_age.and_then(|age| asked.checked_sub(age));
        let Some(own) = state.own.as_ref().filter(|own| own.cluster != found.cluster) else {
            state.heard = state.heard.max(heard);
            return RivalStatus::Follow;
        };
        let is_ordered = found.adopted.contains(&own.cluster);
        if !is_ordered && !own.is_related_to(found) {
            return RivalStatus::Stranger;
        }
        let goes_first =
            (is_ordered || precedence(own, found)) && !state.adopted.contains(&found.cluster);
        let is_new_successor = !own.left.contains(&found.cluster)
            && found.epoch.as_ref().is_some_and(|it| it.descends_from(own.cluster));

        state.rivals.retain(|_, rival| asked < rival.seen + self.memory());
        let rival = state.rivals.entry(found.cluster).or_insert_with(|| {
            state.events += 1;
            Rival { met: asked, seen: asked, heard: None, url: String::new() }
        });
        rival.seen = rival.seen.max(asked);
        let Some(heard) = heard.filter(|it| *it >= rival.met) else {
            return RivalStatus::Unproven;
        };
        rival.heard = rival.heard.max(Some(heard));
        rival.url = url.to_owned();
        let own_heard = state.heard.map_or(rival.met, |it| it.max(rival.met));
        let outlived = heard.saturating_duration_since(own_heard);
        let patience =
            heartbeats + if is_new_successor { PATIENCE_FOR_SUCCESSOR } else { PATIENCE };
        match goes_first || outlived >= patience {
            true => RivalStatus::Follow,
            false => RivalStatus::Outranked(outlived >= PATIENCE_FOR_SUCCESSOR + heartbeats),
        }
    }

    /// How long a history counts as a rival after it was last seen.
    fn memory(&self) -> Duration {
        4 * pace(self.is_metered).1
    }

    /// The count of events, and whether there is reason to look for other histories often.
    pub fn unrest(&self, now: Instant) -> (u64, bool) {
        let silence_max = 6 * self.interval();
        let state = self.state.lock();
        let has_rivals = state.rivals.values().any(|rival| now < rival.seen + self.memory());
        let is_silent = state.heard.is_none_or(|at| now > at + silence_max);
        (state.events, state.own.is_some() && (has_rivals || is_silent))
    }

    /// The alarm while two histories have a leader.
    pub fn alarm(&self, now: Instant) -> Option<String> {
        let state = self.state.lock();
        let own = state.own.as_ref()?.cluster;
        let own_heard = state.heard?;
        let is_alive = |rival: &Rival| {
            let both = rival.heard.map(|heard| heard.min(own_heard));
            both.is_some_and(|at| at >= rival.met && now < at + self.memory())
        };
        let (other, Rival { url, .. }) = state.rivals.iter().find(|(_, rival)| is_alive(rival))?;
        Some(format!(
            "this replica follows cluster {own}, but {url} leads to another history, cluster \
             {other}, which has a leader too. Stop the cluster that is not meant"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::RivalStatus::*;
    use super::*;
    use ferrolite_base::command::FeatureLevel;
    use ferrolite_replica::node::history::epoch::Cause;

    /// The indexes of cluster N begin at N millions.
    fn history(id: u128, cause: Cause, ancestors: &[u128]) -> Description {
        let named = ancestors.iter().map(|it| (ClusterId(*it).to_string(), 1)).collect();
        let epoch =
            Epoch { cluster: ClusterId(id), ancestors: named, forks: [].into(), file: None, cause };
        Description {
            cluster: epoch.cluster,
            epoch: (!ancestors.is_empty()).then_some(epoch),
            level: FeatureLevel::NEWEST,
            extensions: None,
            index: Index(id as u64 * 1_000_000),
            hash: None,
            page_bytes: 4096,
            pages: 1,
            data_bytes: 4096,
            voters: 1,
            leader_age: Some(Duration::ZERO),
            adopted: Vec::new(),
        }
    }

    fn restored(id: u128, ancestors: &[u128]) -> Description {
        history(id, Cause::Restore, ancestors)
    }

    struct Device(Rivals, Instant);

    impl Device {
        fn on(Description { cluster, epoch, index, .. }: Description) -> Device {
            let rivals = Rivals::new(false);
            rivals.set_own(OwnHistory { cluster, epoch, left: Vec::new(), index });
            Device(rivals, Instant::now() + Duration::from_secs(3600))
        }

        fn at(&self, second: u64) -> Instant {
            self.1 + Duration::from_secs(second)
        }

        fn sees(&self, found: &Description, second: u64) -> RivalStatus {
            self.0.judge(found, "url", self.at(second))
        }
    }

    fn aged(found: &Description, seconds: u64) -> Description {
        Description { leader_age: Some(Duration::from_secs(seconds)), ..found.clone() }
    }

    #[test]
    fn a_leader_that_was_heard_before_the_first_meeting_is_no_proof() {
        let (device, old) = (Device::on(history(2, Cause::AutoRestore, &[1])), restored(1, &[]));
        for second in 0..30 {
            assert_eq!(device.sees(&aged(&old, second + 1), second), Unproven);
        }
        let never = Description { leader_age: None, ..old.clone() };
        assert_eq!(device.sees(&never, 30), Unproven);
        assert_eq!(device.sees(&aged(&old, 30), 31), Follow, "relays may be slow");
    }

    #[test]
    fn precedence_holds_while_both_have_a_leader_and_ends_with_one_of_them() {
        let pairs = [
            (restored(2, &[1]), restored(1, &[])),
            (restored(1, &[]), history(2, Cause::AutoRestore, &[1])),
            (restored(3, &[1]), restored(2, &[1])),
            (restored(40, &[1, 39]), restored(5, &[1, 4])),
        ];
        for (first, second) in pairs {
            assert_eq!(Device::on(second.clone()).sees(&first, 0), Follow);
            let device = Device::on(first.clone());
            for moment in 0..60 {
                assert_eq!(device.sees(&second, moment), Outranked(false));
                device.sees(&first, moment);
                assert!(device.0.alarm(device.at(moment)).is_some());
            }
            assert_eq!(device.sees(&second, 70), Follow);
            assert_eq!(device.0.alarm(device.at(120)), None);
        }
    }

    #[test]
    fn a_relay_stays_related_if_its_last_pages_come_from_a_member_that_has_just_joined() {
        let (device, successor) = (Device::on(restored(1, &[])), restored(2, &[1]));
        let unaware = successor.epoch.clone().map(|it| Epoch { ancestors: [].into(), ..it });
        for epoch in [unaware, None] {
            let last = Description { epoch, ..successor.clone() };
            assert_eq!(device.sees(&last, 0), Stranger);
            assert_eq!(last.clone().keeping_ancestors(restored(3, &[1]).epoch), last);
            assert_eq!(device.sees(&last.keeping_ancestors(successor.epoch.clone()), 0), Follow);
        }
        let newer = restored(2, &[1, 0]);
        assert_eq!(newer.clone().keeping_ancestors(successor.epoch), newer);
    }

    #[test]
    fn a_device_that_was_away_gives_its_own_leader_time() {
        let (device, old) = (Device::on(restored(2, &[1])), restored(1, &[]));
        assert_eq!(device.sees(&old, 0), Outranked(false));
        let verdicts = [9000, 9005, 9011].map(|second| device.sees(&old, second));
        assert_eq!(verdicts, [Outranked(false), Outranked(true), Follow]);
        assert_eq!(device.0.alarm(device.at(9011)), None);
    }

    #[test]
    fn behind_a_metered_relay_the_own_leader_may_be_silent_for_longer() {
        for other in [restored(1, &[]), history(3, Cause::AutoRestore, &[1, 2])] {
            let device = Device::on(restored(2, &[1]));
            device.0.set_paced(true);
            (0..90).for_each(|second| assert_eq!(device.sees(&other, second), Outranked(false)));
            assert_eq!(device.sees(&other, 100), Follow);
        }
    }

    #[test]
    fn only_an_order_moves_it_to_a_stranger_or_against_precedence() {
        let own = restored(2, &[1]);
        for other in [restored(7, &[]), restored(8, &[7]), restored(1, &[])] {
            let device = Device::on(own.clone());
            let ordered = Description { adopted: vec![own.cluster], ..other.clone() };
            assert_ne!(device.sees(&other, 0), Follow);
            assert_eq!(device.sees(&aged(&ordered, 5), 1), Unproven);
            assert_eq!(device.sees(&ordered, 2), Follow);
        }
        let device = Device::on(restored(1, &[]));
        assert_eq!(device.sees(&restored(7, &[]), 9000), Stranger);
        device.0.set_adopted(vec![own.cluster]);
        assert_eq!(device.sees(&own, 9000), Outranked(false));
    }
}
