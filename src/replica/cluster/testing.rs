//! Helpers for the tests of this module.

use super::membership::changes::step_down;
use super::membership::readmit::Removals;
use super::membership::service::handle_call;
use super::runtime::control::LeadershipDone;
use super::runtime::jobs::Jobs;
use super::runtime::state::ClusterState;
use super::runtime::step::{Context, Step};
use super::runtime::tasks::Tasks;
use super::{Ask, Asked, ClusterSettings, CurrentMembership, Formation, NodeControl};
use crate::node::Origin;
use crate::node::PeerContact;
use crate::node::handle::{AdminError, ChangeDone, TransferDone};
use ferrolite_base::config::Config;
use ferrolite_base::sys::testing::Scratch;
use ferrolite_transport::net::CallError;
use ferrolite_transport::net::call::{
    Call, CallAnswer, CallFailure, FailureKind, JoinRequest, LeaderHint, NodeInfo,
};
use parking_lot::Mutex;
use raft::{
    Change, ClusterId, Incarnation, Index, LogId, Member, Membership, NodeId, Suffrage, Term,
};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A directory that is removed at the end of its test.
pub struct TempDir(Scratch);

impl TempDir {
    pub fn new(name: &str) -> TempDir {
        TempDir(Scratch::named(name))
    }

    pub fn path(&self) -> &Path {
        self.0.dir()
    }
}

/// A model of a node. It changes its membership at once, unless a test wants something else.
pub struct FakeNode(Mutex<FakeState>);

struct FakeState {
    me: String,
    cluster: ClusterId,
    members: Vec<Member>,
    committed: bool,
    leader: String,
    changes: Vec<Change>,
    refusals: usize,
    forgets: bool,
    contacts: Vec<PeerContact>,
    age: Duration,
}

impl FakeNode {
    /// The first member is the node itself and leads. Each member has an id, an address and an
    /// incarnation.
    pub fn leading(members: &[(&str, &str, u64)]) -> Arc<FakeNode> {
        let member = |(id, address, incarnation): &(&str, &str, u64)| Member {
            id: NodeId((*id).into()),
            incarnation: Incarnation(*incarnation),
            suffrage: Suffrage::Voter,
            address: (*address).into(),
        };
        let id = members[0].0;
        FakeNode::new(id, ClusterId(77), id, members.iter().map(member).collect())
    }

    /// A member of a cluster that `leader` has just formed.
    pub fn formed(
        me: &str,
        cluster: ClusterId,
        membership: &Membership,
        leader: &str,
    ) -> Arc<FakeNode> {
        FakeNode::new(me, cluster, leader, membership.members().to_vec())
    }

    fn new(me: &str, cluster: ClusterId, leader: &str, members: Vec<Member>) -> Arc<FakeNode> {
        Arc::new(FakeNode(Mutex::new(FakeState {
            me: me.to_owned(),
            cluster,
            leader: leader.to_owned(),
            members,
            committed: true,
            changes: Vec::new(),
            refusals: 0,
            forgets: false,
            contacts: Vec::new(),
            age: Duration::ZERO,
        })))
    }

    pub fn changes(&self) -> Vec<Change> {
        self.0.lock().changes.clone()
    }

    pub fn configuration_of(&self, id: &str) -> Option<Member> {
        self.0.lock().members.iter().find(|member| *member.id.0 == *id).cloned()
    }

    pub fn suffrage(&self, id: &str) -> Option<Suffrage> {
        self.0
            .lock()
            .members
            .iter()
            .find(|member| *member.id.0 == *id)
            .map(|member| member.suffrage)
    }

    pub fn set_suffrage(&self, id: &str, suffrage: Suffrage) {
        for member in self.0.lock().members.iter_mut().filter(|member| *member.id.0 == *id) {
            member.suffrage = suffrage;
        }
    }

    pub fn set_committed(&self, committed: bool) {
        self.0.lock().committed = committed;
    }

    pub fn set_leader(&self, id: &str) {
        self.0.lock().leader = id.to_owned();
    }

    /// The next `refusals` changes are refused as not ready.
    pub fn set_refusals(&self, refusals: usize) {
        self.0.lock().refusals = refusals;
    }

    /// A member has acknowledged the log up to `index`, to the leader of term 1, and still
    /// responds.
    pub fn set_matched(&self, id: &str, index: u64) {
        let matched = LogId { term: Term(1), index: Index(index) };
        let contact = PeerContact {
            id: id.to_owned(),
            voter: true,
            last_contact_ms: 0,
            matched,
            behind_ms: 0,
        };
        let mut state = self.0.lock();
        state.contacts.retain(|known| known.id != id);
        state.contacts.push(contact);
    }

    /// No member has responded for this time.
    pub fn set_silent(&self, time: Duration) {
        for contact in &mut self.0.lock().contacts {
            contact.last_contact_ms = time.as_millis() as u64;
        }
    }

    pub fn set_age(&self, age: Duration) {
        self.0.lock().age = age;
    }

    /// Changes are made, but their results are not reported.
    pub fn forget_outcomes(&self) {
        self.0.lock().forgets = true;
    }

    fn make(&self, change: Change) -> Result<LogId, AdminError> {
        let mut state = self.0.lock();
        if state.refusals > 0 {
            state.refusals -= 1;
            return Err(AdminError::NotReady);
        }
        let known =
            |state: &FakeState, id: &NodeId| state.members.iter().any(|member| member.id == *id);
        match change.clone() {
            Change::Add(member) if known(&state, &member.id) => {
                return Err(AdminError::AlreadyMember);
            }
            Change::Add(mut member) => {
                if member.suffrage == Suffrage::Voter {
                    member.suffrage = Suffrage::Learner;
                }
                state.members.push(member);
            }
            Change::Remove(id) if !known(&state, &id) => return Err(AdminError::NotMember),
            Change::Remove(_) if state.members.len() == 1 => return Err(AdminError::LastVoter),
            Change::Remove(id) => state.members.retain(|member| member.id != id),
            Change::SetAddress { id, address } => {
                for member in state.members.iter_mut().filter(|member| member.id == id) {
                    member.address = address.clone();
                }
            }
        }
        state.changes.push(change);
        if state.forgets { Err(AdminError::Unknown) } else { Ok(LogId::default()) }
    }
}

impl NodeControl for FakeNode {
    fn cluster(&self) -> ClusterId {
        self.0.lock().cluster
    }

    fn configuration(&self) -> CurrentMembership {
        let state = self.0.lock();
        CurrentMembership { members: state.members.clone(), committed: state.committed }
    }

    fn is_leader(&self) -> bool {
        let state = self.0.lock();
        state.leader == state.me
    }

    fn age(&self) -> Duration {
        self.0.lock().age
    }

    fn term(&self) -> u64 {
        1
    }

    fn leader(&self) -> Option<LeaderHint> {
        let state = self.0.lock();
        let member = state.members.iter().find(|member| *member.id.0 == *state.leader)?;
        Some(LeaderHint { id: member.id.to_string(), address: member.address.to_string() })
    }

    fn contacts(&self) -> Vec<PeerContact> {
        self.0.lock().contacts.clone()
    }

    fn change(&self, change: Change, done: ChangeDone) {
        done(self.make(change));
    }

    fn confirm_leadership(&self, done: LeadershipDone) {
        done(self.is_leader());
    }

    fn transfer(&self, target: Option<NodeId>, done: TransferDone) {
        let other = {
            let state = self.0.lock();
            state.members.iter().map(|member| member.id.clone()).find(|id| *id.0 != *state.me)
        };
        done(target.or(other).ok_or_else(|| AdminError::Invalid("cannot find peer".to_owned())));
    }
}

/// No call reaches any node.
pub struct Nowhere;

impl Ask for Nowhere {
    fn ask(
        &self,
        _address: &str,
        _call: Call,
        _timeout: Duration,
    ) -> Result<CallAnswer, CallError> {
        Err(CallError::NotSent("connection refused".to_owned()))
    }

    fn ask_then(&self, _address: &str, _call: Call, _timeout: Duration, done: Asked) {
        done(Err(CallError::NotSent("connection refused".to_owned())));
    }
}

/// Virtual time. Each reading is a little later than the one before.
pub struct Clock(Mutex<Instant>);

impl Default for Clock {
    fn default() -> Clock {
        Clock(Mutex::new(Instant::now()))
    }
}

impl Clock {
    pub fn now(&self) -> Instant {
        let mut now = self.0.lock();
        *now += Duration::from_micros(1);
        *now
    }

    pub fn advance_to(&self, time: Instant) {
        let mut now = self.0.lock();
        *now = time.max(*now);
    }
}

/// Nodes that only say who they are, and whether they may be added.
#[derive(Default)]
pub struct FakePeers {
    clock: Clock,
    responses: Mutex<BTreeMap<String, NodeInfo>>,
    /// The response of every node to `Call::History`. Without one, they are of an early release.
    pub history: Mutex<Option<Result<CallAnswer, CallError>>>,
    processes: Mutex<BTreeMap<String, Arc<Removals>>>,
    meanwhile: Mutex<Option<Box<dyn Fn() + Send>>>,
}

impl FakePeers {
    pub fn open(&self, address: &str, meta: NodeInfo) {
        self.responses.lock().insert(address.to_owned(), meta);
    }

    /// A node with this process responds from now on.
    pub fn run(&self, address: &str, meta: NodeInfo, process: &Process) {
        self.processes.lock().insert(address.to_owned(), process.removals());
        self.open(address, meta);
    }

    /// Runs `act` before each response.
    pub fn when_asked(&self, act: impl Fn() + Send + 'static) {
        *self.meanwhile.lock() = Some(Box::new(act));
    }
}

impl Ask for FakePeers {
    fn ask(&self, address: &str, call: Call, timeout: Duration) -> Result<CallAnswer, CallError> {
        if let Some(act) = &*self.meanwhile.lock() {
            act();
        }
        match (self.responses.lock().get(address), call) {
            (Some(meta), Call::Meta) => Ok(CallAnswer::Meta(meta.clone())),
            (Some(_), Call::Readmit(question)) => Ok(match self.processes.lock().get(address) {
                Some(removals) => removals.on_readmission(&question, self.clock.now()),
                None => CallAnswer::Readmissible { running: Duration::ZERO },
            }),
            (Some(_), Call::History(_)) => self.history.lock().clone().unwrap_or_else(|| {
                let text = "the call is not understood".to_owned();
                Ok(CallAnswer::Failed(CallFailure { kind: FailureKind::Refused, text }))
            }),
            (_, call) => Nowhere.ask(address, call, timeout),
        }
    }

    fn ask_then(&self, address: &str, call: Call, timeout: Duration, done: Asked) {
        done(self.ask(address, call, timeout));
    }
}

/// The settings of a node with these command-line flags.
pub fn settings(id: &str, dir: &Path, flags: &[&str]) -> ClusterSettings {
    let dir = dir.to_str().expect("the path is text");
    let words: Vec<&str> = ["-node-id", id].iter().chain(flags).copied().chain([dir]).collect();
    ClusterSettings::from_config(&Config::from_words(&words).expect("valid flags"))
}

/// The machines of one process, in the virtual time of its `FakePeers`.
pub struct Process {
    tasks: RefCell<Tasks>,
    fake_peers: Arc<FakePeers>,
    cancelled_at: Cell<Option<Instant>>,
}

impl Process {
    /// The time for a membership change.
    pub const CHANGE_TIME: Duration = Duration::from_secs(2);

    pub fn state(&self) -> Arc<ClusterState> {
        Arc::clone(&self.tasks.borrow().state)
    }

    pub fn removals(&self) -> Arc<Removals> {
        Arc::clone(&self.tasks.borrow().jobs.removals)
    }

    pub fn cancel_after(&self, time: Duration) {
        self.cancelled_at.set(Some(self.fake_peers.clock.now() + time));
    }

    /// Runs a machine until it has its result.
    pub fn run<T: Send + 'static>(&self, start: impl FnOnce(&Context, &Jobs) -> Step<T>) -> T {
        let (mut tasks, clock) = (self.tasks.borrow_mut(), &self.fake_peers.clock);
        let result = tasks.spawn(clock.now(), start);
        loop {
            let now = clock.now();
            tasks.is_cancelled = self.cancelled_at.get().is_some_and(|at| at <= now);
            tasks.poll(now);
            if let Some(result) = result.lock().take() {
                return result;
            }
            clock.advance_to(tasks.next_deadline().expect("the machine waits"));
        }
    }

    pub fn admit(&self, request: &JoinRequest) -> CallAnswer {
        self.run(|cx, jobs| {
            jobs.admission.admit(cx, request.clone(), cx.now + Process::CHANGE_TIME)
        })
    }

    pub fn remove(&self, id: &str) -> CallAnswer {
        self.run(|cx, jobs| {
            jobs.removals.remove(
                cx,
                NodeId(id.into()),
                super::membership::quorum::Removal::Checked,
                cx.now + Process::CHANGE_TIME,
            )
        })
    }

    pub fn handle_call(&self, call: Call) -> CallAnswer {
        self.run(|cx, jobs| handle_call(cx, jobs, call))
    }

    pub fn step_down(&self, target: Option<NodeId>, wait: bool) -> CallAnswer {
        self.run(|cx, _| step_down(cx, target, wait))
    }
}

/// A member of a running cluster, or a node that is starting.
pub fn cluster_of(id: &str, dir: &Path, node: Option<Arc<FakeNode>>) -> Process {
    cluster_among(Arc::default(), id, dir, node)
}

/// As `cluster_of`, but other nodes can be called.
pub fn cluster_among(
    fake_peers: Arc<FakePeers>,
    id: &str,
    dir: &Path,
    node: Option<Arc<FakeNode>>,
) -> Process {
    let now = fake_peers.clock.now();
    let mut tasks = Tasks::new(settings(id, dir, &[]), Arc::clone(&fake_peers) as _, 0, now);
    if let Some(node) = node {
        tasks.attach(now, node, &Formation { origin: Origin::Existing, incarnation: None });
    }
    Process { tasks: RefCell::new(tasks), fake_peers, cancelled_at: Cell::new(None) }
}
