//! Two parts of `node::consensus` in their released form, which carries out each effect at once.

use crate::node::consensus::{Effect, Effects};
use crate::node::outbox::Outbox;

fn at_once<T>(mut outbox: Option<&mut Outbox>, work: impl FnOnce(&mut Effects) -> T) -> T {
    let mut effects = Effects::default();
    let result = work(&mut effects);
    for effect in effects.drain() {
        match (effect, &mut outbox) {
            (Effect::Answer(answer), _) => answer(),
            (Effect::Log(input), Some(outbox)) => outbox.send_wal(input),
            (Effect::Apply(input), Some(outbox)) => outbox.send_applier(input),
            _ => unreachable!("these parts have no other effects"),
        }
    }
    result
}

pub mod pending {
    use super::at_once;
    use crate::node::handle::{ApplyDone, NodeError};
    use raft::{Index, LogId};
    use std::time::Instant;

    #[derive(Default)]
    pub struct Pending(crate::node::consensus::pending::Pending);

    impl Pending {
        pub fn push(&mut self, id: LogId, done: ApplyDone, now: Instant) {
            at_once(None, |effects| self.0.push(id, done, now, effects));
        }

        pub fn take(&mut self, committed: LogId, now: Instant) -> Option<ApplyDone> {
            at_once(None, |effects| self.0.take(committed, now, effects))
        }

        pub fn pass(&mut self, index: Index) {
            at_once(None, |effects| self.0.pass(index, effects));
        }

        pub fn give_until(&mut self, deadline: Instant) {
            self.0.give_until(deadline);
        }

        pub fn expire(&mut self, now: Instant) {
            at_once(None, |effects| self.0.expire(now, effects));
        }

        pub fn fail_all(&mut self, error: &NodeError) {
            at_once(None, |effects| self.0.fail_all(error, effects));
        }
    }
}

pub mod replay {
    use super::at_once;
    use crate::node::applier_thread::ApplierInput;
    use crate::node::handle::NodeError;
    use crate::node::outbox::Outbox;
    use crate::sys::clock;
    use raft::{Entry, Index, LogRange};

    #[derive(Default)]
    pub struct Replay(crate::node::consensus::replay::Replay);

    impl Replay {
        pub fn send(&mut self, input: ApplierInput, outbox: &mut Outbox) {
            at_once(Some(outbox), |effects| self.0.send(input, effects));
        }

        pub fn read_back(&mut self, range: LogRange) {
            self.0.read_back(range);
        }

        pub fn took(&mut self, entries: Vec<Entry>, outbox: &mut Outbox) {
            at_once(Some(outbox), |effects| self.0.took(entries, clock::now(), effects));
        }

        pub fn go_on(&mut self, applied: Index, outbox: &mut Outbox) {
            at_once(Some(outbox), |effects| self.0.go_on(applied, effects));
        }

        pub fn refuse(mut self, error: &NodeError) {
            at_once(None, |effects| self.0.refuse(error, effects));
        }

        pub fn waits_for_applied(&self) -> bool {
            self.0.waits_for_applied()
        }
    }
}
