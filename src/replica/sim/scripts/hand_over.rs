//! Every planned change of the leader waits for open transactions, and fails no request.

use super::kit::{Client, cluster, run_clients};
use crate::cluster::before_stop;
use crate::coordinator::Consistency::{Linearizable, Strong, Weak};
use crate::sim::client::{Reply, options};
use crate::sim::world::{Setup, World};
use crate::sim::{ms, secs};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::clock;
use ferrolite_transport::net::call::{Call, CallAnswer};

const INSERT: &str = "INSERT INTO t VALUES(1)";

#[derive(Clone, Copy, Debug)]
enum Plan {
    Request { is_named: bool, wait: bool },
    Stop,
    Removal,
    Leave,
}

const PLANS: [Plan; 7] = [
    Plan::Request { is_named: true, wait: true },
    Plan::Request { is_named: true, wait: false },
    Plan::Request { is_named: false, wait: true },
    Plan::Request { is_named: false, wait: false },
    Plan::Stop,
    Plan::Removal,
    Plan::Leave,
];

impl Plan {
    /// The reply says whether it has succeeded.
    fn begin(self, world: &mut World, leader: usize) -> Reply<bool> {
        let [own, next] = [leader, (leader + 1) % 3].map(|at| world.hosts[at].id.to_string());
        world.request(leader, move |process, done| {
            let call = match self {
                Plan::Request { is_named, wait } => {
                    Call::StepDown { target: is_named.then_some(next), wait }
                }
                Plan::Removal => Call::Remove { id: own },
                Plan::Stop | Plan::Leave => {
                    process.cluster.spawn(clock::now(), |cx, jobs| match self {
                        Plan::Leave => jobs.leave(cx).map(cx, |_, left| done(left.is_ok())),
                        _ => before_stop(cx, cx.now + secs(3), Cancel::default(), None)
                            .map(cx, |_, ()| done(true)),
                    });
                    return;
                }
            };
            let done = Box::new(|response| done(response == CallAnswer::Done));
            process.cluster.handle_call(clock::now(), call, done);
        })
    }

    /// The nodes that are still members afterwards.
    fn members(self, world: &World, leader: usize) -> Vec<usize> {
        let stays = |at: &usize| *at != leader || !matches!(self, Plan::Removal | Plan::Leave);
        (0..world.hosts.len()).filter(stays).collect()
    }
}

/// Three voters and a read replica, whose leader has led for a while.
fn settled() -> (World, usize) {
    let (mut world, leader, _) = cluster(Setup { replicas: 1, ..Setup::voters(3) });
    world.run_for(secs(3));
    (world, leader)
}

fn await_successor(world: &mut World, old: usize) -> usize {
    world.until("a successor", |world| world.leader().filter(|it| *it != old))
}

#[test]
fn no_write_or_read_fails_on_any_member() {
    for plan in PLANS {
        let (mut world, leader) = settled();
        let (mut writes, mut reads) = (Vec::new(), Vec::new());
        let (began, moved) = (world.now, plan.begin(&mut world, leader));
        while world.leader().is_none_or(|it| it == leader) {
            assert!(world.now < began + secs(2), "{plan:?} must take place under the load");
            for at in plan.members(&world, leader) {
                writes.push(world.execute(at, &[INSERT], options(Weak)));
                let levels = [Weak, Linearizable, Strong];
                reads.extend(levels.map(|level| world.query(at, "SELECT 1", options(level))));
            }
            world.run_for(ms(if world.leader() == Some(leader) { 4 } else { 1 }));
        }
        assert!(world.wait(moved), "{plan:?}");
        let count = writes.len() as i64;
        writes.into_iter().for_each(|it| assert_eq!(world.wait(it).err(), None, "{plan:?}"));
        reads.into_iter().for_each(|it| assert_eq!(world.wait(it).err(), None, "{plan:?}"));
        assert_eq!(world.read(3, Strong, "SELECT count(*) FROM t"), [count], "{plan:?}");
    }
}

#[test]
fn no_transaction_of_any_mode_conflicts() {
    let transactions: [&[&str]; 3] = [
        &["BEGIN IMMEDIATE", "SELECT n FROM c", "UPDATE c SET n = $ + 1", "COMMIT"],
        &["BEGIN", "UPDATE c SET n = n + 1 RETURNING n", INSERT, "COMMIT"],
        &["BEGIN CONCURRENT", INSERT, INSERT, "COMMIT"],
    ];
    for plan in PLANS {
        let (mut world, leader) = settled();
        world.write(leader, "CREATE TABLE c AS SELECT 0 AS n");
        let members = plan.members(&world, leader);
        let mut clients = Vec::new();
        for at in &members {
            clients.extend(transactions.map(|it| Client::new(world.open_stream(*at), 6, it)));
        }
        world.after(ms(30), move |world| drop(plan.begin(world, leader)));
        run_clients(&mut world, &mut clients);
        assert_ne!(world.leader(), Some(leader), "{plan:?} must take place under the load");
        assert!(clients.iter().all(|it| it.conflicts == 0), "{plan:?}");
        assert_eq!(world.read(3, Strong, "SELECT n FROM c"), [12 * members.len() as i64]);
    }
}

#[test]
fn the_holder_of_the_lock_is_awaited_but_not_for_ever() {
    for (plan, ends) in PLANS.into_iter().flat_map(|plan| [(plan, true), (plan, false)]) {
        let (mut world, leader) = settled();
        let holder = world.open_stream(3);
        world.run_all(holder, &["BEGIN IMMEDIATE", INSERT]);
        let moved = plan.begin(&mut world, leader);
        world.run_for(secs(2));
        assert_eq!(world.leader(), Some(leader), "{plan:?}");
        assert_eq!(moved.has_response(), matches!(plan, Plan::Request { wait: false, .. }));
        world.run_all(holder, &[if ends { "COMMIT" } else { "SELECT 1" }]);
        world.run_for(ms(if ends { 300 } else { 3500 }));
        assert!(world.leader().is_some_and(|it| it != leader), "{plan:?}");
        assert!(world.wait(moved), "{plan:?}");
    }
}

#[test]
fn a_leader_that_is_removed_lets_its_own_transactions_end() {
    for begin in ["BEGIN", "BEGIN CONCURRENT"] {
        let (mut world, leader) = settled();
        let open = world.open_stream(leader);
        world.run_all(open, &[begin, "SELECT 1"]);
        let removed = Plan::Removal.begin(&mut world, leader);
        world.run_for(secs(2));
        world.run_all(open, &[INSERT, "COMMIT"]);
        assert!(world.wait(removed));
        let next = await_successor(&mut world, leader);
        assert_eq!(world.read(next, Strong, "SELECT n FROM t"), [1]);
    }
}

#[test]
fn requests_outlast_a_transfer_that_fails() {
    let (mut world, leader) = settled();
    world.cut_power((leader + 1) % 3);
    let moved = PLANS[0].begin(&mut world, leader);
    world.run_for(ms(200));
    let write = world.execute(leader, &[INSERT], options(Weak));
    assert_eq!(world.read(leader, Strong, "SELECT 1"), [1]);
    assert_eq!((world.rowid(write), world.wait(moved)), (1, false));
}

#[test]
fn a_stopping_leader_passes_over_stopping_voters_and_stays_if_all_are() {
    for (stopping, successor) in [(vec![1], 2), (vec![2], 1), (vec![1, 2], 0)] {
        let (mut world, leader) = settled();
        for offset in stopping {
            let at = (leader + offset) % 3;
            world.introduce(at);
            world.process(at).cluster.is_cancelled = true;
        }
        world.run_for(secs(2));
        let (began, stopped) = (world.now, Plan::Stop.begin(&mut world, leader));
        world.wait(stopped);
        assert!(world.now - began < ms(200), "{:?}", world.now - began);
        assert_eq!(world.leader(), Some((leader + successor) % 3));
    }
}
