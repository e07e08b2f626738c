//! What several scripts share: a cluster with a table, and clients that run transactions.

use crate::coordinator::{Consistency, Error, RequestOptions, Written};
use crate::sim::client::{Reply, Stream, integers, options};
use crate::sim::world::{Setup, World};
use ferrolite_base::command::{Code, SqlError, StatementResult, StepResult};
use std::collections::VecDeque;
use std::time::Duration;

/// A cluster with the table `t(n)`, its leader, and the host after that.
pub fn cluster(setup: Setup) -> (World, usize, usize) {
    let mut world = World::new(1, setup);
    let leader = world.await_leader();
    world.write(leader, "CREATE TABLE t(n)");
    world.await_replicas();
    let next = (leader + 1) % world.hosts.len();
    (world, leader, next)
}

pub fn within(timeout: Duration, level: Consistency) -> RequestOptions {
    RequestOptions { timeout, linearizable_timeout: timeout, ..options(level) }
}

impl World {
    /// Runs statements that must succeed, each as a request of its own.
    #[track_caller]
    pub fn run_all(&mut self, stream: Stream, statements: &[&str]) {
        for sql in statements {
            let result = self.run(stream, sql);
            assert!(result.is_ok(), "{sql}: {result:?}");
        }
    }

    /// Waits for an insert that must succeed.
    #[track_caller]
    pub fn rowid(&mut self, insert: Reply<Result<Written, Error>>) -> i64 {
        match &self.wait(insert).unwrap().results[0] {
            StatementResult::Write { last_insert_id, .. } => *last_insert_id,
            other => panic!("{other:?}"),
        }
    }

    pub fn last_log_index(&self, at: usize) -> u64 {
        self.node(at).unwrap().shared().raft_status().last_log_index
    }
}

/// Runs a transaction again and again, one statement in each request.
pub struct Client {
    stream: Stream,
    /// `$` stands for the last number that a statement has returned.
    transaction: Vec<&'static str>,
    unsent: VecDeque<&'static str>,
    reply: Option<Reply<Vec<StepResult>>>,
    commits_left: usize,
    /// The numbers that its statements have returned.
    pub numbers: Vec<i64>,
    pub conflicts: usize,
    /// Conflicts since its last commit, and the most of those.
    losses: usize,
    pub losses_max: usize,
}

impl Client {
    /// It ends after so many commits.
    pub fn new(stream: Stream, commits: usize, transaction: &[&'static str]) -> Client {
        Client {
            stream,
            transaction: transaction.to_vec(),
            unsent: transaction.iter().copied().collect(),
            reply: None,
            commits_left: commits,
            numbers: Vec::new(),
            conflicts: 0,
            losses: 0,
            losses_max: 0,
        }
    }

    fn advance(&mut self, world: &mut World) {
        if let Some(reply) = &self.reply {
            let Some(results) = reply.take(world) else { return };
            let is_commit = self.unsent.is_empty();
            match results.unwrap().remove(0) {
                Ok(_) if is_commit => (self.commits_left, self.losses) = (self.commits_left - 1, 0),
                Ok(result) => self.numbers.extend(integers(&result.rows, 0)),
                Err(error) if is_conflict(&error) => {
                    self.conflicts += 1;
                    self.losses += 1;
                    self.losses_max = self.losses_max.max(self.losses);
                    self.unsent =
                        ["ROLLBACK"].into_iter().chain(self.transaction.clone()).collect();
                }
                Err(error) => panic!("{error:?} before {:?}", self.unsent),
            }
            if self.unsent.is_empty() && self.commits_left > 0 {
                self.unsent.extend(&self.transaction);
            }
        }
        self.reply = self.unsent.pop_front().map(|sql| {
            let sql = sql.replace('$', &self.numbers.last().unwrap_or(&0).to_string());
            world.pipeline(self.stream, &[sql], options(Consistency::Weak))
        });
    }
}

pub fn is_conflict(error: &SqlError) -> bool {
    error.code == Code::BUSY
}

/// Runs the clients side by side until all have ended.
pub fn run_clients(world: &mut World, clients: &mut [Client]) {
    world.until("all clients to end", |world| {
        clients.iter_mut().for_each(|client| client.advance(world));
        clients.iter().all(|client| client.commits_left == 0).then_some(())
    });
}
