//! Carries out one sequence on real processes. A node that ends, or a wrong table, fails it at
//! once. A wrong answer fails it at its end, so that it hides nothing worse.

use super::holders::{DRAFTS, Holder};
use super::judge::{self, Account, Told};
use super::nodes::{LIMIT, Node, Nodes};
use super::routes::Request;
use super::shapes;
use super::step::{Crowd, Held, Route, Size, Step, Verb, Who, Work};
use crate::client::{Outcome, ask, executed, rows, succeeded};
use crate::http::Client;
use crate::modes::health;
use crate::operate::play::Site;
use crate::operate::{self, Failure, because, failure};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::RwLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

/// Held for reading by each step, and for writing by one that is repeated alone.
static TURN: RwLock<()> = RwLock::new(());
const WATCH_PAUSE: Duration = Duration::from_millis(20);
/// No limit stands in the way of one such request, on a node that has nothing else to do.
const MODEST: Size = Size(128);
/// So many clients that stay arrive at the same time.
const ARRIVALS: usize = 25;
const ORDINARY: &str = "CREATE TABLE ordinary(a)";

/// The clients of one step, before they begin.
struct Volley {
    step: Step,
    request: Request,
    crowd: Crowd,
    /// The position of its account, if it writes.
    account: Option<usize>,
    /// See [`Account::record`].
    is_final: bool,
    must_succeed: bool,
}

pub(crate) struct World {
    site: Rc<Site>,
    /// They come before the holders, whose farewell then waits for no node.
    nodes: Nodes,
    holders: Vec<Holder>,
    waiting: Vec<Volley>,
    /// The last step that wrote.
    last_write: Option<Volley>,
    accounts: Vec<Account>,
    /// How many names of tables are taken.
    names: usize,
    /// A large schema may leave no room even for a modest request.
    has_large_schema: bool,
    wrong_answer: Option<Failure>,
}

impl operate::World<Step> for World {
    fn new(site: Rc<Site>, steps: &[Step]) -> Result<World, Failure> {
        let has_changes = steps.iter().any(|it| matches!(it, Step::Hold(Held::Subscribers, ..)));
        let mut world = World {
            nodes: Nodes::new(Rc::clone(&site), has_changes),
            site,
            holders: Vec::new(),
            waiting: Vec::new(),
            last_write: None,
            accounts: Vec::new(),
            names: 0,
            has_large_schema: false,
            wrong_answer: None,
        };
        let voters = steps.iter().find_map(|step| match step {
            Step::Voters(all) => Some(all.as_slice()),
            _ => None,
        });
        for mib in voters.unwrap_or(&[256]) {
            world.nodes.add(Who::Follower, *mib)?;
        }
        world.insist("/db/execute", "schema", &json!([shapes::ONE, DRAFTS, ORDINARY]))?;
        Ok(world)
    }

    fn take(&mut self, step: &Step, _: Option<&Step>) -> Result<(), Failure> {
        match step {
            Step::Voters(_) => return Ok(()),
            Step::Join(who, mib) => self.nodes.add(*who, *mib)?,
            Step::Away(who) => self.nodes.kill(*who)?,
            Step::Restart => {
                self.crash()?;
                self.holders.clear();
                self.nodes.start_all()?;
            }
            Step::Schema(tables) => {
                let name = self.name();
                self.has_large_schema = true;
                self.prepare(&shapes::schema(*tables, &name))?;
            }
            Step::Send(work, crowd) => self.enlist(step, *work, *crowd)?,
            Step::Backup(format, crowd) => self.waiting.push(Volley {
                step: step.clone(),
                request: Request::backup(*format),
                crowd: *crowd,
                account: None,
                is_final: true,
                must_succeed: self.is_undisturbed(*crowd),
            }),
            Step::Reload => self.reload()?,
            Step::Hold(held, size, crowd) => self.hold(*held, *size, *crowd)?,
            Step::Release => self.holders.clear(),
        }
        if self.waiting.last().is_some_and(|it| !it.crowd.is_beside) {
            self.send_waiting()?;
        }
        self.check_tables(self.accounts.len().saturating_sub(2))
    }

    fn finish(&mut self) -> Result<(), Failure> {
        self.send_waiting()?;
        self.holders.clear();
        self.nodes.start_all()?;
        self.check_large_row()?;
        self.check_tables(0)?;
        self.check_replicas()?;
        self.wrong_answer.take().map_or(Ok(()), Err)
    }

    fn writes(&self) -> usize {
        self.accounts.iter().map(|it| it.acknowledged).sum()
    }

    fn state(&self) -> String {
        self.nodes.peaks()
    }
}

impl Drop for World {
    fn drop(&mut self) {
        let name = self.site.dir.file_name().unwrap_or_default();
        println!("{}: {}", name.display(), self.nodes.peaks());
    }
}

/// Runs a job for each item at the same time, and watches the nodes meanwhile. If one of them ends,
/// the others are killed, so that no client waits any longer.
fn watched<I: Sync, T: Send>(
    nodes: &mut Nodes,
    items: &[I],
    job: impl Fn(&I) -> T + Sync,
) -> Result<Vec<T>, Failure> {
    scope(|scope| {
        let threads = Vec::from_iter(items.iter().map(|item| scope.spawn(|| job(item))));
        while !threads.iter().all(|it| it.is_finished()) {
            sleep(WATCH_PAUSE);
            nodes.watch().inspect_err(|_| nodes.kill_all())?;
        }
        Ok(threads.into_iter().map(|it| it.join().expect("no client panics")).collect())
    })
}

/// Sends small writes and reads until `is_over`. Returns a refusal that has lasted too long.
fn ordinary_client(to: SocketAddr, is_over: &AtomicBool) -> Option<String> {
    let mut client = Client::of(to).with_timeout(LIMIT);
    let mut refused_since = None;
    while !is_over.load(Ordering::Relaxed) {
        let both =
            ask(&mut client, "/db/execute", &json!(["INSERT INTO ordinary VALUES(1)"]), None)
                .and_then(|_| ask(&mut client, "/db/query", &json!(["SELECT * FROM one"]), None));
        match both {
            Err(Outcome::Fail(text)) if !judge::has_other_cause(&text) => {
                if refused_since.get_or_insert_with(Instant::now).elapsed() > judge::REFUSAL_LIMIT {
                    return Some(text);
                }
            }
            _ => refused_since = None,
        }
        sleep(Duration::from_millis(100));
    }
    None
}

impl World {
    fn name(&mut self) -> String {
        self.names += 1;
        format!("t{}", self.names)
    }

    fn blame(&mut self, kind: &'static str, text: String) {
        self.site.note(format!("#   WRONG: {kind}: {text:.400}"));
        self.wrong_answer.get_or_insert(Failure { kind, text });
    }

    fn is_undisturbed(&self, crowd: Crowd) -> bool {
        let is_alone = crowd.clients == 1 && !crowd.is_beside && self.waiting.is_empty();
        is_alone && self.holders.is_empty() && !self.has_large_schema
    }

    /// Repeats an ordinary request until the leader carries it out.
    fn insist(&mut self, path: &str, key: &str, body: &Value) -> Result<Value, Failure> {
        let mut client = Client::of(self.nodes.address(Who::Leader)?).with_timeout(LIMIT);
        let key = Some(key).filter(|it| !it.is_empty());
        self.nodes.until("an ordinary request fails", |_| {
            ask(&mut client, path, body, key)
                .map_err(|outcome| format!("{:.80}: {outcome:?}", body.to_string()))
        })
    }

    /// Changes the schema. Returns false if the cluster has refused a part.
    fn prepare(&mut self, requests: &[String]) -> Result<bool, Failure> {
        let to = self.nodes.address(Who::Leader)?;
        let send = |sql: &String| {
            let body = json!([sql]).to_string();
            executed(Client::of(to).with_timeout(LIMIT).post("/db/execute?timeout=120s", &body))
        };
        let mut results = watched(&mut self.nodes, &[()], |()| requests.iter().try_for_each(send))?;
        let result = results.remove(0);
        Ok(result.inspect_err(|why| self.site.note(format!("#   no schema: {why:.300}"))).is_ok())
    }

    fn enlist(&mut self, step: &Step, work: Work, mut crowd: Crowd) -> Result<(), Failure> {
        let is_outbox = work.route == Route::Outbox;
        if is_outbox {
            crowd.via = Who::Edge;
        }
        let at = self.nodes.find(crowd.via)?;
        let is_to_edge = self.nodes.all[at].role == Who::Edge;
        let table = self.name();
        let program = shapes::program(work, &table);
        self.has_large_schema |= program.setup.iter().map(String::len).sum::<usize>() > 256 << 10;
        if is_outbox && !is_to_edge || !self.prepare(&program.setup)? {
            return Ok(());
        }
        // Each node must know the table before it is asked.
        self.check_tables(self.accounts.len())?;
        let request = Request::of(work, &program, &table, is_to_edge);
        let account = (work.verb != Verb::Read).then(|| {
            let is_atomic = !matches!(work.route, Route::Csv | Route::Json);
            self.accounts.push(Account::new(table, program.rows, is_atomic));
            self.accounts.len() - 1
        });
        let must_succeed = work.size <= MODEST && self.is_undisturbed(crowd);
        let (step, is_final) = (step.clone(), !is_outbox);
        self.waiting.push(Volley { step, request, crowd, account, is_final, must_succeed });
        Ok(())
    }

    /// Lets at most so many clients of each volley send. Returns what they were told, and for how
    /// long the machine has held a node up.
    fn fire(
        &mut self,
        volleys: &[Volley],
        clients_max: usize,
    ) -> Result<(Vec<Vec<Told>>, Duration), Failure> {
        let mut clients = Vec::new();
        for (at, Volley { crowd, .. }) in volleys.iter().enumerate() {
            let to = self.nodes.address(crowd.via)?;
            clients.extend(vec![(at, to); crowd.clients.min(clients_max)]);
        }
        let (leader, is_over) = (self.nodes.address(Who::Leader)?, AtomicBool::new(false));
        let before = self.nodes.delays();
        let (answers, starved) = scope(|scope| {
            let ordinary = scope.spawn(|| ordinary_client(leader, &is_over));
            let answers = watched(&mut self.nodes, &clients, |(at, to)| {
                (*at, volleys[*at].request.send(*to, volleys[*at].crowd.is_slow))
            });
            is_over.store(true, Ordering::Relaxed);
            (answers, ordinary.join().expect("no client panics"))
        });
        let mut told = vec![Vec::new(); volleys.len()];
        answers?.into_iter().for_each(|(at, answer)| told[at].push(answer));
        let held_up = self.nodes.delays().since(&before, clients.len() == 1);
        for (volley, all) in volleys.iter().zip(&told) {
            self.site.note(format!("#   {}", judge::summary(all)));
            if let Some(at) = volley.account {
                all.iter().for_each(|it| self.accounts[at].record(it, volley.is_final));
            }
        }
        // The connections of a killed node close before its end can be seen.
        self.check_tables(self.accounts.len())?;
        if let Some(text) = starved {
            self.blame("ordinary requests are refused beside the load", text);
        }
        Ok((told, held_up))
    }

    fn send_waiting(&mut self) -> Result<(), Failure> {
        let volleys = std::mem::take(&mut self.waiting);
        let turn = TURN.read();
        let (told, held_up) = self.fire(&volleys, usize::MAX)?;
        drop(turn);
        for (Volley { step, must_succeed, .. }, all) in volleys.iter().zip(&told) {
            if let Some(text) = all.iter().find_map(Told::riddle) {
                self.blame("a refusal does not name its cause", format!("{step}: {text}"));
            }
            if let Some(Told::Nothing(why)) = all.iter().find(|it| matches!(it, Told::Nothing(_))) {
                self.blame("a request gets no answer", format!("{step}: {why}"));
            }
            if let Some((text, _)) = all[0].refusal().filter(|_| *must_succeed) {
                self.blame("a modest request is refused", format!("{step}: {text}"));
            }
        }
        if let Some(at) = told.iter().position(|all| judge::late(all, held_up).is_some()) {
            self.repeat_late(&volleys, at)?;
        }
        let write = volleys.into_iter().rfind(|it| it.account.is_some());
        self.last_write = write.or(self.last_write.take());
        Ok(())
    }

    /// Kills all nodes while the leader applies the last write once more, so that they replay it.
    fn crash(&mut self) -> Result<(), Failure> {
        let (leader, _turn) = (self.nodes.find(Who::Leader)?, TURN.read());
        if let Some(Volley { request, crowd, account: Some(at), is_final, .. }) = &self.last_write {
            let (to, nodes) = (self.nodes.address(crowd.via)?, &mut self.nodes);
            let told = scope(|scope| {
                let client = scope.spawn(|| request.send(to, false));
                let mut watch = nodes.watch();
                while watch.is_ok() && !client.is_finished() && !nodes.all[leader].is_applying() {
                    sleep(WATCH_PAUSE);
                    watch = nodes.watch();
                }
                nodes.kill_all();
                watch.map(|()| client.join().expect("no client panics"))
            })?;
            self.site.note(format!("#   the last write again: {told:?}"));
            self.accounts[*at].record(&told, *is_final);
        }
        self.site.note("# SIGKILL for all");
        self.nodes.kill_all();
        Ok(())
    }

    /// Repeats a late refusal while no other sequence sends. If a client alone is refused at once,
    /// the others have only waited for their turn. If it is served, the crowd was the cause.
    fn repeat_late(&mut self, volleys: &[Volley], at: usize) -> Result<(), Failure> {
        let _turn = TURN.write();
        self.site.note("#   a refusal was late, and is repeated alone");
        let (mut told, mut held_up) = self.fire(&volleys[at..=at], 1)?;
        let mut all = told.remove(0);
        if all == [Told::Done] {
            (told, held_up) = self.fire(volleys, usize::MAX)?;
            all = told.remove(at);
        }
        if let Some((text, wait)) = judge::late(&all, held_up) {
            let times = format!("after {wait:.1?}, of which {held_up:.1?} without a processor");
            self.blame("a refusal is late", format!("{}: {times}: {text}", volleys[at].step));
        }
        Ok(())
    }

    fn hold(&mut self, held: Held, size: Size, crowd: Crowd) -> Result<(), Failure> {
        let (to, _turn) = (self.nodes.address(crowd.via)?, TURN.read());
        let arrive = |lane: &usize| {
            let numbers = (*lane..crowd.clients).step_by(ARRIVALS);
            Vec::from_iter(numbers.filter_map(|at| Holder::new(held, size.bytes(), to, at)))
        };
        let lanes = watched(&mut self.nodes, &Vec::from_iter(0..ARRIVALS), arrive)?;
        let served = lanes.iter().flatten().filter(|it| it.is_served).count();
        self.site.note(format!("#   {served} are served"));
        self.holders.extend(lanes.into_iter().flatten());
        Ok(())
    }

    fn reload(&mut self) -> Result<(), Failure> {
        let (to, _turn) = (self.nodes.address(Who::Leader)?, TURN.read());
        let mut results = watched(&mut self.nodes, &[()], |()| {
            let mut client = Client::of(to).with_timeout(LIMIT);
            let file = succeeded(client.get("/db/backup"))?.body;
            executed(client.call("POST", "/db/load?timeout=120s", &[], &file))
        })?;
        if let Err(why) = results.remove(0) {
            self.site.note(format!("#   not loaded: {why:.300}"));
        }
        Ok(())
    }

    /// The cluster takes an ordinary write, and every running node applies it. Each then has the
    /// right rows for the accounts from `first` on.
    fn check_tables(&mut self, first: usize) -> Result<(), Failure> {
        let key = self.name();
        self.insist("/db/execute", &key, &json!([["INSERT INTO ordinary VALUES(?)", key]]))?;
        let accounts = &self.accounts[first..];
        let counts = accounts.iter().map(|it| format!(", (SELECT count(*) FROM {})", it.table));
        let sql = format!("SELECT 1{} FROM ordinary WHERE a = '{key}'", String::from_iter(counts));
        let read = |Node { machine, .. }: &Node| {
            let answer =
                ask(&mut machine.client(LIMIT), "/db/query?level=none", &json!([sql]), None);
            let row = answer.map(|it| rows(&it).pop());
            let name = machine.name.clone();
            match row {
                Ok(Some(row)) => Ok((name, row)),
                Ok(None) => Err(format!("{name} lacks the last write: {}", machine.last_words())),
                Err(outcome) => Err(format!("{name}: {outcome:?}")),
            }
        };
        let found: Vec<_> = self
            .nodes
            .until("a node does not catch up or serve", |it| it.running().map(read).collect())?;
        for (name, row) in found {
            for (account, count) in accounts.iter().zip(&row[1..]) {
                let checked = account.check(count.as_u64().unwrap_or(u64::MAX) as usize);
                checked.map_err(|why| format!("{name}: {why}")).map_err(because("wrong rows"))?;
            }
        }
        Ok(())
    }

    /// What has always worked in 256 MiB.
    fn check_large_row(&mut self) -> Result<(), Failure> {
        if self.has_large_schema {
            return Ok(());
        }
        let text = "x".repeat(15 << 20);
        let insert = json!(["CREATE TABLE large(a)", ["INSERT INTO large VALUES(?)", text]]);
        self.insist("/db/execute?timeout=120s", "large", &insert)?;
        match rows(&self.insist("/db/query", "", &json!(["SELECT a FROM large"]))?) == [[text]] {
            true => Ok(()),
            false => failure("wrong rows", "a row of 15 MiB has changed"),
        }
    }

    fn check_replicas(&mut self) -> Result<(), Failure> {
        let members = self.nodes.all.iter().filter(|it| it.role != Who::Edge).count();
        let leader = self.nodes.find(Who::Leader)?;
        let report = health::ask(&self.nodes.all[leader].machine, LIMIT);
        self.nodes.watch()?;
        let report = report.map_err(because("the replicas cannot be compared"))?;
        if health::equal_hashes(&report) != Some((members, members)) {
            return failure("the replicas differ", report.to_string());
        }
        let alarms = [&health::ALARMS[..], &health::EDGE_REPAIRS[..1]].concat();
        match self.nodes.all.iter().find_map(|it| it.machine.logged(&alarms).pop()) {
            Some(line) => failure("the replicas differ", line),
            None => Ok(()),
        }
    }
}
