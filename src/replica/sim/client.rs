//! Requests to a node, as its HTTP front passes them to the coordinator. Each returns a [`Reply`]
//! at once, so that a script can have several under way.

use super::process::Process;
use super::secs;
use super::world::{Pid, World};
use crate::coordinator::{
    Answer, Consistency, Error, Progress, ReadPermit, RequestOptions, Written,
};
use crate::node::NodeHandle;
use ferrolite_base::command::{Request, SessionState, Statement, Step, StepResult, Value};
use ferrolite_base::sys::clock;
use parking_lot::Mutex;
use std::sync::Arc;

pub type Rows = Vec<Vec<Value>>;
pub type Respond<T> = Box<dyn FnOnce(T) + Send>;

/// The response to a request, once it is there.
#[must_use]
pub struct Reply<T> {
    response: Arc<Mutex<Option<T>>>,
    /// `None`: the connection was refused.
    process: Option<Pid>,
}

/// Why there is no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gone {
    /// No node ran, so the request had no effect.
    Refused,
    /// The node has ended meanwhile.
    Lost,
}

impl<T> Reply<T> {
    pub fn has_response(&self) -> bool {
        self.response.lock().is_some()
    }

    /// `None`: it is still under way.
    pub fn take(&self, world: &World) -> Option<Result<T, Gone>> {
        let Some(process) = self.process else { return Some(Err(Gone::Refused)) };
        let is_lost = world.pid(process.host) != self.process;
        self.response.lock().take().map(Ok).or(is_lost.then_some(Err(Gone::Lost)))
    }
}

/// A session on one node, such as a stream of a libSQL driver.
#[derive(Clone, Copy)]
pub struct Stream {
    process: Option<Pid>,
    id: u64,
}

/// The defaults of the API, with a level for reads.
pub fn options(level: Consistency) -> RequestOptions {
    RequestOptions {
        level,
        timeout: secs(30),
        linearizable_timeout: secs(1),
        ..RequestOptions::default()
    }
}

fn statement(sql: impl AsRef<str>) -> Statement {
    Statement { sql: sql.as_ref().to_owned(), parameters: Vec::new() }
}

impl World {
    /// Runs `handle` on a worker of the node.
    pub fn request<T: Send + 'static>(
        &mut self,
        at: usize,
        handle: impl FnOnce(&mut Process, Respond<T>) + 'static,
    ) -> Reply<T> {
        // A node that is still starting is not offered to clients.
        let reply = Reply { response: Arc::default(), process: self.node(at).and(self.pid(at)) };
        if reply.process.is_none() {
            return reply;
        }
        let response = Arc::clone(&reply.response);
        let (respond, delay) = (move |value| *response.lock() = Some(value), self.wake_up_time());
        self.on(at, delay, move |world| handle(world.process(at), Box::new(respond)));
        reply
    }

    /// Runs the world until the response is there.
    #[track_caller]
    pub fn wait<T>(&mut self, reply: Reply<T>) -> T {
        self.until("a response", |world| reply.take(world)).expect("the node responds")
    }

    /// `/db/execute` of these statements as one transaction.
    pub fn execute(
        &mut self,
        at: usize,
        sql: &[impl AsRef<str>],
        options: RequestOptions,
    ) -> Reply<Result<Written, Error>> {
        let statements = sql.iter().map(statement).collect();
        let request = Request { statements, transaction: true, ..Request::default() };
        self.request(at, move |process, done| process.coordinator.execute(request, &options, done))
    }

    /// `/db/query`. An error of SQLite becomes `Error::Request`.
    pub fn query(
        &mut self,
        at: usize,
        sql: &str,
        options: RequestOptions,
    ) -> Reply<Result<Rows, Error>> {
        let statement = statement(sql);
        self.request(at, move |process, respond| {
            let (worker, again) = (process.worker(at), options.clone());
            let permitted = move |permit| match permit {
                Ok(permit) => worker(Box::new(move |process| {
                    process.read(at, permit, statement, again, respond);
                })),
                Err(error) => respond(Err(error)),
            };
            process.coordinator.permit_read(&options, Box::new(permitted));
        })
    }

    pub fn open_stream(&mut self, at: usize) -> Stream {
        Stream { process: self.pid(at), id: self.serial() }
    }

    /// Runs the statements as the steps of one request. A stream takes one request at a time.
    pub fn pipeline(
        &mut self,
        stream: Stream,
        sql: &[impl AsRef<str>],
        options: RequestOptions,
    ) -> Reply<Vec<StepResult>> {
        let Some(at) = self.host_of(stream) else {
            return Reply { response: Arc::default(), process: None };
        };
        let steps = sql.iter().map(|sql| Step::new(statement(sql))).collect();
        self.request(at, move |process, respond| {
            let open =
                || process.coordinator.open_session(&process.access, SessionState::default());
            let session = process.sessions.remove(&stream.id).unwrap_or_else(open);
            process.advance(at, stream.id, session.run(steps, options), respond);
        })
    }

    /// Rolls back what is open. No request of the stream may be under way.
    pub fn close_stream(&mut self, stream: Stream) {
        if let Some(at) = self.host_of(stream) {
            drop(
                self.request::<()>(at, move |process, _| drop(process.sessions.remove(&stream.id))),
            );
        }
    }

    fn host_of(&self, stream: Stream) -> Option<usize> {
        stream.process.map(|it| it.host).filter(|at| self.pid(*at) == stream.process)
    }

    // ---- for scripts: requests with the default options that must succeed

    #[track_caller]
    pub fn write(&mut self, at: usize, sql: &str) -> Written {
        let reply = self.execute(at, &[sql], options(Consistency::Weak));
        let written = self.wait(reply).unwrap();
        assert!(!written.results[0].is_error(), "{sql}: {:?}", written.results);
        written
    }

    /// The first column, of integers.
    #[track_caller]
    pub fn read(&mut self, at: usize, level: Consistency, sql: &str) -> Vec<i64> {
        let reply = self.query(at, sql, options(level));
        integers(&self.wait(reply).unwrap(), 0)
    }

    /// One step of a stream, which may fail.
    #[track_caller]
    pub fn run(&mut self, stream: Stream, sql: &str) -> StepResult {
        let reply = self.pipeline(stream, &[sql], options(Consistency::Weak));
        self.wait(reply).remove(0)
    }
}

pub fn integers(rows: &Rows, column: usize) -> Vec<i64> {
    let integer = |row: &Vec<Value>| match row[column] {
        Value::Integer(number) => number,
        ref other => panic!("{other:?} is no integer"),
    };
    rows.iter().map(integer).collect()
}

type Work = Box<dyn FnOnce(&mut Process) + Send>;

fn rows(node: &NodeHandle, statement: &Statement) -> Result<Rows, Error> {
    let result = node.readers().step(statement, Some(usize::MAX), clock::now() + secs(60))?;
    result.map(|result| result.rows).map_err(|error| Error::Request(error.message))
}

impl Process {
    /// Does what `Coordinator::read` does, which would block. The leader responds without delay.
    fn read(
        &self,
        at: usize,
        permit: ReadPermit,
        statement: Statement,
        options: RequestOptions,
        respond: Respond<Result<Rows, Error>>,
    ) {
        let Some(index) = self.coordinator.replica.leaves_to_leader(&permit) else {
            return respond(rows(&self.node, &statement));
        };
        let (coordinator, worker) = (Arc::clone(&self.coordinator), self.worker(at));
        self.post.send(move |world| {
            world.forwarded += 1;
            let leader = permit.served_by.and_then(|it| world.node(world.host_at(&it)?));
            if let Some(leader) = leader.filter(|it| it.applied() >= index && !it.is_quarantined())
            {
                return respond(rows(leader, &statement));
            }
            let read = move |own: Result<(), Error>| {
                worker(Box::new(move |it| respond(own.and_then(|()| rows(&it.node, &statement)))));
            };
            coordinator.await_own_replica(index, &options, Box::new(read));
        });
    }

    /// Lets a continuation hand work to a worker.
    fn worker(&self, at: usize) -> impl FnOnce(Work) + Send + use<> {
        let post = self.post.clone();
        move |work| {
            post.send(move |world| {
                let delay = world.wake_up_time();
                world.on(at, delay, move |world| work(world.process(at)));
            });
        }
    }

    fn advance(
        &mut self,
        at: usize,
        id: u64,
        progress: Progress,
        respond: Respond<Vec<StepResult>>,
    ) {
        match progress {
            Progress::Done(session, Answer::Steps { results, .. }) => {
                self.sessions.insert(id, session);
                respond(results.into_iter().map(|it| it.expect("it has no condition")).collect());
            }
            Progress::Done(..) => unreachable!("nothing is described"),
            Progress::Waits(waiting) => {
                let worker = self.worker(at);
                waiting.then(move |ready| {
                    worker(Box::new(move |process| {
                        process.advance(at, id, ready.resume(), respond)
                    }));
                });
            }
        }
    }
}
