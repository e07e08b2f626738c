//! Clients that write, retry, read at every level and run transactions, each on any node, and
//! record what they see.

use super::client::{Gone, Reply, Rows, Stream, integers, options};
use super::history::{Item, Operation, Outcome};
use super::world::World;
use super::{ms, secs};
use crate::coordinator::{Consistency, Error, RequestOptions, Written};
use ferrolite_base::command::{Code, StatementResult, StepResult};
use std::collections::VecDeque;
use std::time::Duration;

/// A write to `items` has no result that depends on other writes, and one to `ids` only its rowid.
/// `noise` and `time` must be the same on all replicas, whatever their clocks say.
pub const SCHEMA: [&str; 4] = [
    "CREATE TABLE ids(id INTEGER PRIMARY KEY, value)",
    "CREATE TABLE items(seq INTEGER PRIMARY KEY, list, value, noise, time) WITHOUT ROWID",
    "CREATE VIRTUAL TABLE docs USING fts5(body)",
    "INSERT INTO docs VALUES('hello')",
];
/// Makes every seventh write long, after it has changed a table.
pub const LONG_WRITES: &str = "CREATE TRIGGER long AFTER INSERT ON items WHEN new.value % 7 = 0 BEGIN \
     SELECT count(*) FROM json_each('[' || replace(hex(zeroblob(3000)), '0', '1,') || '1]'); END";
pub const ALL_ITEMS: &str = "SELECT list, value FROM items ORDER BY seq";
pub const ALL_IDS: &str = "SELECT id, value FROM ids";
pub const PROBE: &str = "SELECT * FROM items ORDER BY seq DESC LIMIT 1";
/// In stock SQLite it counts the queries of the connection, and would differ between replicas.
const UNSTABLE_READ: &str = "SELECT docs % 2 FROM docs WHERE docs MATCH 'hello'";
const LISTS: u64 = 6;
const ATTEMPTS_MAX: u32 = 4;
/// So many clients work at a time. Another steps in for one that has waited for `STUCK_TIME`, or a
/// node that is cut off would soon hold all of them.
const CLIENTS: usize = 5;
const SPARE_CLIENTS: usize = 15;
const STUCK_TIME: Duration = ms(250);

/// Some are long, so that log segments fill up and narrow links matter.
fn append((list, value): Item) -> String {
    let padding = " ".repeat(if value % 3 == 0 { 3000 } else { 1 });
    format!(
        "INSERT INTO items{padding}VALUES((SELECT coalesce(max(seq), 0) + 1 FROM items), {list}, {value}, \
         random(), unixepoch('subsec'))"
    )
}

/// Inserts a row with an automatic rowid.
fn number(value: i64) -> String {
    format!("INSERT INTO ids(value) VALUES({value})")
}

/// The statements of a plain write.
fn plain(item: Item) -> Vec<String> {
    [append(item)].into_iter().chain((item.1 % 2 == 0).then(|| number(item.1))).collect()
}

fn select(list: i64) -> String {
    format!("SELECT value FROM items WHERE list = {list} ORDER BY seq")
}

pub fn is_cancelled(result: &StatementResult) -> bool {
    matches!(result, StatementResult::Error { text, .. } if text.contains("was cancelled"))
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Control(&'static str),
    Read(i64),
    Append(Item),
    Number(i64),
}

/// What a client does or waits for.
enum ClientState {
    Resting,
    /// With a key it is sent again, to any node, until it succeeds.
    Write {
        reply: Reply<Result<Written, Error>>,
        options: RequestOptions,
        attempts: u32,
    },
    Read {
        reply: Reply<Result<Rows, Error>>,
        list: i64,
    },
    Transaction(Transaction),
}

struct Transaction {
    stream: Stream,
    steps: VecDeque<Step>,
    /// How many steps go into one request.
    together: usize,
    /// `None` while the client thinks.
    reply: Option<Reply<Vec<StepResult>>>,
    /// It holds the write lock from its beginning.
    is_immediate: bool,
}

struct Client {
    doing: ClientState,
    operation: Operation,
    began: Duration,
    rests_until: Duration,
    /// The last acknowledged plain write, and its index.
    written: Option<(Item, u64)>,
    /// That was its last operation.
    has_just_written: bool,
}

pub struct Workload {
    clients: Vec<Client>,
    /// Nothing is wrong with the cluster. Then nothing may fail but a transaction that began
    /// without the write lock.
    is_calm: bool,
    /// Leases hold, so weak reads see all acknowledged writes.
    has_steady_clocks: bool,
    /// The longest time between two requests of a client.
    think: Duration,
    pub history: Vec<Operation>,
}

impl Workload {
    pub fn new(think: Duration, is_calm: bool, has_steady_clocks: bool) -> Workload {
        let client = |_| Client {
            doing: ClientState::Resting,
            operation: Operation::default(),
            began: Duration::ZERO,
            rests_until: Duration::ZERO,
            written: None,
            has_just_written: false,
        };
        Workload {
            clients: (0..CLIENTS + SPARE_CLIENTS).map(client).collect(),
            is_calm,
            has_steady_clocks,
            think,
            history: Vec::new(),
        }
    }

    pub fn is_idle(&self) -> bool {
        self.clients.iter().all(|client| matches!(client.doing, ClientState::Resting))
    }

    /// Lets every client go on that can. Call it after each event.
    pub fn poll(&mut self, world: &mut World, may_begin: bool) {
        let mut working = 0;
        for client in &mut self.clients {
            let is_resting = matches!(client.doing, ClientState::Resting);
            working += usize::from(is_resting || world.now < client.began + STUCK_TIME);
            if client.rests_until > world.now {
                continue;
            }
            if is_resting {
                if may_begin && working <= CLIENTS {
                    client.begin(world, self.has_steady_clocks);
                }
                continue;
            }
            let Some(end) = client.advance(world, self.think) else { continue };
            let mut operation = std::mem::take(&mut client.operation);
            world.note(format!("{} ends: {:?} {end:?}", operation.name, operation.outcome));
            if let End::Failed { why, is_excused: false } = &end {
                assert!(
                    !self.is_calm,
                    "availability: {} fails without a fault: {why}",
                    operation.name
                );
            }
            operation.ended = world.serial();
            self.history.push(operation);
            client.doing = ClientState::Resting;
            let has_failed = matches!(end, End::Failed { .. });
            client.rest(world, if has_failed { ms(200) } else { self.think });
        }
    }
}

#[derive(Debug)]
enum End {
    Succeeded,
    /// `is_excused`: a conflict of a transaction without the write lock.
    Failed {
        why: String,
        is_excused: bool,
    },
}

impl Client {
    fn rest(&mut self, world: &mut World, most: Duration) {
        let time = world.rng.time(Duration::ZERO, most);
        self.rests_until = world.now + time;
        world.after(time, |_| {});
    }

    fn begin(&mut self, world: &mut World, has_steady_clocks: bool) {
        let (began, at) = (world.serial(), world.rng.index(world.hosts.len()));
        self.began = world.now;
        self.operation = Operation { began, outcome: Outcome::Failed, ..Operation::default() };
        let what = match world.rng.below(10) {
            _ if std::mem::take(&mut self.has_just_written) => {
                self.read_back(world, at, has_steady_clocks)
            }
            0..3 => self.begin_write(world, at),
            3..8 => self.begin_read(world, at, has_steady_clocks),
            _ => self.begin_transaction(world, at),
        };
        self.operation.name = format!("#{began} ({what} on n{at})");
        world.note(format!("{} begins", self.operation.name));
    }

    fn new_item(&mut self, world: &mut World) -> Item {
        let item = (world.rng.below(LISTS) as i64, world.serial() as i64);
        self.operation.writes.push(item);
        item
    }

    fn begin_write(&mut self, world: &mut World, at: usize) -> String {
        let item = self.new_item(world);
        let key = world.rng.percent(35).then(|| item.1.to_string().into_bytes().into());
        let what = format!("write of {item:?}{}", if key.is_some() { " with a key" } else { "" });
        let timeout = world.rng.pick(&[secs(2), secs(30)]);
        let options =
            RequestOptions { idempotency_key: key, timeout, ..options(Consistency::Weak) };
        let reply = world.execute(at, &plain(item), options.clone());
        self.doing = ClientState::Write { reply, options, attempts: 1 };
        what
    }

    fn begin_read(&mut self, world: &mut World, at: usize, has_steady_clocks: bool) -> String {
        use Consistency::{Auto, Linearizable, None, Strong, Weak};
        let level = world.rng.pick(&[
            None,
            None,
            Auto,
            Weak,
            Linearizable,
            Linearizable,
            Linearizable,
            Strong,
        ]);
        let written = self.written.filter(|_| level == None && world.rng.percent(50));
        self.operation.follows = written.map(|(item, _)| item);
        self.operation.is_linearizable = matches!(level, Linearizable | Strong);
        self.operation.sees_acknowledged = has_steady_clocks && level == Weak;
        // The list that has just been written is the likeliest to be stale.
        let list = match self.written {
            Some(((list, _), _)) if world.rng.percent(70) => list,
            _ => world.rng.below(LISTS) as i64,
        };
        let min_index = written.map_or(0, |(_, index)| index);
        let options = RequestOptions { min_index, timeout: secs(3), ..options(level) };
        self.doing = ClientState::Read { reply: world.query(at, &select(list), options), list };
        format!("read of list {list} at level {level:?}")
    }

    /// A read right after an acknowledgement is the likeliest to be stale, most of all a weak one
    /// on a leader that has been replaced.
    fn read_back(&mut self, world: &mut World, at: usize, has_steady_clocks: bool) -> String {
        let ((list, _), _) = self.written.expect("it has written");
        let replaced = world.nodes().find(|(at, it)| it.is_leader() && world.leader() != Some(*at));
        let (at, level) = match replaced.filter(|_| has_steady_clocks) {
            Some((replaced, _)) => (replaced, Consistency::Weak),
            None => (at, Consistency::Linearizable),
        };
        self.operation.is_linearizable = level == Consistency::Linearizable;
        self.operation.sees_acknowledged = true;
        let options = RequestOptions { timeout: secs(3), ..options(level) };
        self.doing = ClientState::Read { reply: world.query(at, &select(list), options), list };
        format!("read of list {list} after its write")
    }

    fn begin_transaction(&mut self, world: &mut World, at: usize) -> String {
        let begin = world.rng.pick(&["BEGIN", "BEGIN IMMEDIATE", "BEGIN CONCURRENT"]);
        let mut steps = VecDeque::from([Step::Control(begin)]);
        for _ in 0..2 + world.rng.below(3) {
            steps.push_back(match world.rng.below(10) {
                0 => Step::Control(UNSTABLE_READ),
                1..6 => Step::Read(world.rng.below(LISTS) as i64),
                _ => Step::Append(self.new_item(world)),
            });
        }
        // Only a transaction that appends counts as a write in the history.
        for (_, value) in self.operation.writes.iter().filter(|(_, value)| value % 2 == 0) {
            steps.insert(1 + *value as usize / 2 % steps.len(), Step::Number(*value));
        }
        steps.push_back(Step::Control("COMMIT"));
        self.operation.is_linearizable = true;
        let what = format!("{steps:?}");
        let is_stable = !steps.iter().any(|step| matches!(step, Step::Control(UNSTABLE_READ)));
        // Steps without a condition would go on outside of a transaction that has failed.
        let is_one_entry = is_stable && !self.operation.writes.is_empty() && world.rng.percent(15);
        self.doing = ClientState::Transaction(Transaction {
            stream: world.open_stream(at),
            together: if is_one_entry { steps.len() } else { 1 },
            steps,
            reply: None,
            is_immediate: begin == "BEGIN IMMEDIATE" && is_stable,
        });
        world.after(Duration::ZERO, |_| {});
        what
    }

    /// `None`: the operation goes on.
    fn advance(&mut self, world: &mut World, think: Duration) -> Option<End> {
        let operation = &mut self.operation;
        let failed = |why: String| Some(End::Failed { why, is_excused: false });
        match &mut self.doing {
            ClientState::Resting => return None,
            ClientState::Write { reply, options, attempts } => match reply.take(world)? {
                Ok(Ok(written)) if is_cancelled(&written.results[0]) => {
                    operation.is_cancelled = true;
                    return failed(format!("{:?}", written.results));
                }
                Ok(Ok(written)) => {
                    assert!(!written.results[0].is_error(), "{:?}", written.results);
                    self.written = Some((operation.writes[0], written.raft_index.0));
                    self.has_just_written = true;
                    if let [_, StatementResult::Write { last_insert_id, .. }] = written.results[..]
                    {
                        operation.ids.push((last_insert_id, operation.writes[0].1));
                    }
                }
                error => {
                    let error = error.map(|written| written.err().expect("it has failed"));
                    if matches!(
                        error,
                        Ok(Error::OutcomeUnknown { .. } | Error::LeadershipLost) | Err(Gone::Lost)
                    ) {
                        operation.outcome = Outcome::Unknown;
                    }
                    if options.idempotency_key.is_none() || *attempts == ATTEMPTS_MAX {
                        return failed(format!("{error:?}"));
                    }
                    *attempts += 1;
                    let at = world.rng.index(world.hosts.len());
                    *reply = world.execute(at, &plain(operation.writes[0]), options.clone());
                    self.rest(world, ms(300));
                    return None;
                }
            },
            ClientState::Read { reply, list } => match reply.take(world)? {
                Ok(Ok(rows)) => operation.reads.push((*list, integers(&rows, 0))),
                error => return failed(format!("{error:?}")),
            },
            ClientState::Transaction(transaction) => {
                let Some(reply) = &transaction.reply else {
                    transaction.send(world);
                    return None;
                };
                let results = reply.take(world)?;
                let end = transaction.take(results, operation);
                if end.is_none() && !transaction.steps.is_empty() {
                    self.rest(world, think / 4);
                    return None;
                }
                world.close_stream(transaction.stream);
                if end.is_some() {
                    return end;
                }
            }
        }
        operation.outcome = Outcome::Succeeded;
        Some(End::Succeeded)
    }
}

impl Transaction {
    fn send(&mut self, world: &mut World) {
        let sql = self.steps.iter().take(self.together).map(|step| match *step {
            Step::Control(sql) => sql.to_owned(),
            Step::Read(list) => select(list),
            Step::Append(item) => append(item),
            Step::Number(value) => number(value),
        });
        let options = RequestOptions { timeout: secs(6), ..options(Consistency::Weak) };
        self.reply = Some(world.pipeline(self.stream, &sql.collect::<Vec<_>>(), options));
    }

    /// Records the results of a request. `Some`: the transaction has failed.
    fn take(
        &mut self,
        results: Result<Vec<StepResult>, Gone>,
        operation: &mut Operation,
    ) -> Option<End> {
        self.reply = None;
        let steps: Vec<_> = self.steps.drain(..self.together).collect();
        let results = match results {
            Ok(results) => results,
            Err(gone) => {
                if gone == Gone::Lost && self.steps.is_empty() {
                    operation.outcome = Outcome::Unknown;
                }
                return Some(End::Failed { why: format!("{gone:?}"), is_excused: false });
            }
        };
        for (step, result) in steps.into_iter().zip(results) {
            match (step, result) {
                (Step::Read(list), Ok(result)) => {
                    let mut values = integers(&result.rows, 0);
                    values.retain(|value| !operation.writes.contains(&(list, *value)));
                    operation.reads.push((list, values));
                }
                (Step::Number(value), Ok(result)) => {
                    operation.ids.push((result.last_insert_rowid.expect("an insert"), value));
                }
                (_, Ok(_)) => {}
                (_, Err(error)) => {
                    if error.code == Code::OUTCOME_UNKNOWN {
                        operation.outcome = Outcome::Unknown;
                    }
                    operation.is_cancelled = error.code == Code::INTERRUPT;
                    let is_excused = error.code == Code::BUSY && !self.is_immediate;
                    return Some(End::Failed { why: error.message, is_excused });
                }
            }
        }
        None
    }
}
