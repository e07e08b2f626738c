//! The plan of a run as plain data: the size of the cluster, what the clients do, and which fault
//! happens when.
//!
//! A seed gives a plan, and a plan gives a run. The seed in the plan also decides all smaller
//! things (delays, timeouts, what a power cut keeps). `shrink` makes plans smaller by removing
//! faults; `text` saves them as text.

use super::network::Quality;
use super::random::Chance;

/// The node that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Node(u8),
    /// The leader at that moment (the one with the highest term).
    Leader,
    /// All nodes except the leader.
    Others,
}

/// One fault or other action. Times are simulated milliseconds; `for_ms` is how long it lasts,
/// `down_ms` how long the node is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Cuts the power of a machine. Any part of the data that was not synced may be kept or lost.
    Power {
        who: Target,
        down_ms: u64,
    },
    /// Cuts the power during a disk operation of the log, `ops` operations from now.
    PowerAtOp {
        who: Target,
        ops: u64,
        down_ms: u64,
    },
    /// Cuts the power, and again during the next start, at disk operation `ops` of the recovery.
    PowerAtStart {
        who: Target,
        ops: u64,
        down_ms: u64,
    },
    /// Ends the process, but not the machine.
    Kill {
        who: Target,
        down_ms: u64,
    },
    /// Stops the process for a while (SIGSTOP).
    Pause {
        who: Target,
        for_ms: u64,
    },
    /// A disk operation fails with EIO, `ops` operations from now.
    DiskError {
        who: Target,
        ops: u64,
    },
    /// A write stores half of its data and fails, `ops` operations from now.
    ShortWrite {
        who: Target,
        ops: u64,
    },
    DiskFull {
        who: Target,
        for_ms: u64,
    },
    /// The disk does not finish any operation.
    DiskHang {
        who: Target,
        for_ms: u64,
    },
    /// Every sync takes up to `sync_ms` longer.
    DiskSlow {
        who: Target,
        sync_ms: u64,
        for_ms: u64,
    },
    /// Every step of the applier takes up to `apply_ms` longer.
    ApplySlow {
        who: Target,
        apply_ms: u64,
        for_ms: u64,
    },
    /// The log drops all entries that are applied, as far as its segments allow.
    Purge {
        who: Target,
    },
    /// Cuts the power, and damages a part of the log.
    Rot {
        who: Target,
        seed: u64,
    },
    /// The node loses all its data and returns with a new incarnation.
    Wipe {
        who: Target,
    },
    /// Separates the nodes whose bit is set in `side` from the others.
    Partition {
        side: u8,
        for_ms: u64,
    },
    /// The node can receive but not send.
    CutOut {
        who: Target,
        for_ms: u64,
    },
    /// The node can send but not receive.
    CutIn {
        who: Target,
        for_ms: u64,
    },
    /// One directed link.
    CutLink {
        from: u8,
        to: u8,
        for_ms: u64,
    },
    /// Cuts and repairs one directed link `times` times.
    Flap {
        from: u8,
        to: u8,
        every_ms: u64,
        times: u64,
    },
    /// All links become bad.
    Rough {
        loss_percent: u64,
        late_ms: u64,
        for_ms: u64,
    },
    /// From now on, the node's clock runs at this rate, in thousandths.
    ClockRate {
        who: Target,
        permille: u64,
    },
    ClockJump {
        who: Target,
        ms: u64,
    },
    Add {
        node: u8,
        votes: bool,
    },
    Remove {
        who: Target,
    },
    /// Ends the process and starts it at another address. With `join`, the node announces that
    /// address itself.
    Move {
        who: Target,
        down_ms: u64,
        join: bool,
    },
    /// The node is down for so long that it is removed. It is added again when it returns.
    Reap {
        who: Target,
        down_ms: u64,
    },
    /// All nodes whose bit is set in `lost` are lost permanently. An operator lets the others
    /// continue without them (recovery by hand).
    ByHand {
        lost: u8,
    },
    /// Transfers the leadership to a node, or to one that the leader chooses.
    Transfer {
        to: Option<u8>,
    },
    Campaign {
        who: Target,
    },
    /// Sends many commands at once to the leader.
    Burst {
        writes: u64,
    },
}

impl Action {
    /// The target, if the action affects a single node.
    pub(super) fn who(&self) -> Option<Target> {
        { *self }.who_mut().copied()
    }

    pub(super) fn with_who(mut self, other: Target) -> Action {
        if let Some(who) = self.who_mut() {
            *who = other;
        }
        self
    }

    fn who_mut(&mut self) -> Option<&mut Target> {
        match self {
            Action::Power { who, .. }
            | Action::PowerAtOp { who, .. }
            | Action::PowerAtStart { who, .. }
            | Action::Kill { who, .. }
            | Action::Pause { who, .. }
            | Action::DiskError { who, .. }
            | Action::ShortWrite { who, .. }
            | Action::DiskFull { who, .. }
            | Action::DiskHang { who, .. }
            | Action::DiskSlow { who, .. }
            | Action::ApplySlow { who, .. }
            | Action::Purge { who }
            | Action::Rot { who, .. }
            | Action::Wipe { who }
            | Action::CutOut { who, .. }
            | Action::CutIn { who, .. }
            | Action::ClockRate { who, .. }
            | Action::ClockJump { who, .. }
            | Action::Remove { who }
            | Action::Move { who, .. }
            | Action::Reap { who, .. }
            | Action::Campaign { who } => Some(who),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) at_ms: u64,
    pub(super) action: Action,
}

impl Event {
    /// Whether all nodes that the event names are among the first `nodes`.
    pub(super) fn names_only(&self, nodes: u8) -> bool {
        match self.action {
            Action::CutLink { from, to, .. } | Action::Flap { from, to, .. } => {
                from < nodes && to < nodes
            }
            Action::Add { node, .. } => node < nodes,
            Action::Transfer { to } => to.is_none_or(|to| to < nodes),
            action => !matches!(action.who(), Some(Target::Node(at)) if at >= nodes),
        }
    }
}

/// The plan of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// Decides everything that the other fields leave open.
    pub seed: u64,
    /// The number of first voters. Node 0 creates the cluster.
    pub(super) voters: u8,
    /// The number of other nodes. They belong to no cluster at first.
    pub(super) strangers: u8,
    pub(super) clients: u8,
    /// A client waits up to twice this long between two requests.
    pub(super) think_ms: u64,
    pub(super) duration_ms: u64,
    pub(super) loss_percent: u64,
    /// The leader lease: a leader without a quorum steps down after this time.
    pub(super) lease_ms: u64,
    /// Which incarnations are unknown in the first membership, as after a recovery by hand. 0:
    /// none. 1: all except that of node 0. 2: all.
    pub(super) by_hand: u8,
    /// If not 0, logs are never purged, so that new members read them from the start.
    pub(super) whole_logs: u8,
    /// The size of one Append message in bytes. The limit for bytes in flight is three times as
    /// much.
    pub(super) batch_bytes: u64,
    /// If not 0, replicas expect ordered Appends, as in the server. Bad links still reorder them.
    pub(super) ordered: u8,
    /// The pause between heartbeats that non-voters ask for. If it is not 0, they also get a
    /// snapshot instead of a long log.
    pub(super) pause_ms: u64,
    /// The bandwidth of each link for Appends; 0: no limit.
    pub(super) bytes_per_s: u64,
    pub(super) events: Vec<Event>,
}

pub(super) const NODES_MAX: u8 = 7;

impl Plan {
    /// The plan for a seed.
    pub fn of(seed: u64) -> Plan {
        let mut chance = Chance::new(seed ^ 0x706c_616e);
        let voters = chance.pick(&[1, 2, 3, 3, 3, 3, 3, 3, 4, 5, 5, 5, 7]);
        let strangers = chance.pick(&[0, 0, 1, 1, 2]).min(NODES_MAX - voters);
        let duration_ms = chance.between(45, 90) * 1000;
        let mut plan = Plan {
            seed,
            voters,
            strangers,
            clients: chance.between(2, 5) as u8,
            think_ms: chance.between(60, 250),
            duration_ms,
            loss_percent: chance.pick(&[0, 0, 1, 3, 8]),
            lease_ms: chance.pick(&[500, 500, 1000]),
            by_hand: Chance::new(seed ^ 0x6279_6861).pick(&[0, 0, 0, 0, 1, 1, 2]),
            whole_logs: Chance::new(seed ^ 0x7768_6f6c).pick(&[0, 0, 1]),
            batch_bytes: chance.pick(&[100, 300, 900, 3000]),
            ordered: Chance::new(seed ^ 0x6f72_6465).pick(&[0, 1, 1, 1]),
            pause_ms: Chance::new(seed ^ 0x7061_7573).pick(&[0, 500, 500, 10_000]),
            bytes_per_s: Chance::new(seed ^ 0x7261_7465).pick(&[0, 0, 8_000, 100_000]),
            events: Vec::new(),
        };
        let mix = FaultMix::new(&mut chance);
        let mut at_ms = chance.between(500, 4000);
        while at_ms < duration_ms {
            let action = mix.action(voters + strangers, &mut chance);
            plan.events.push(Event { at_ms, action });
            // Faults come in groups. The worst cases happen while another fault is being repaired.
            at_ms +=
                if chance.percent(40) { chance.between(1, 400) } else { chance.between(500, 5000) };
        }
        plan
    }

    /// A plan without clients and faults, on good links.
    pub(super) fn calm(seed: u64, voters: u8, strangers: u8) -> Plan {
        Plan {
            seed,
            voters,
            strangers,
            clients: 0,
            think_ms: 100,
            duration_ms: 0,
            loss_percent: 0,
            lease_ms: 500,
            by_hand: 0,
            whole_logs: 0,
            batch_bytes: 900,
            ordered: 1,
            pause_ms: 0,
            bytes_per_s: 0,
            events: Vec::new(),
        }
    }

    /// The number of nodes.
    pub fn nodes(&self) -> usize {
        usize::from(self.voters + self.strangers)
    }

    pub(super) fn quality(&self) -> Quality {
        let rough = self.loss_percent > 0;
        Quality {
            loss_percent: self.loss_percent,
            duplicate_percent: self.loss_percent,
            late_percent: if rough { 5 } else { 0 },
            late_us_max: 400_000,
            delay_us_max: if rough { 12_000 } else { 2_000 },
        }
    }
}

/// How often each kind of fault occurs in a plan. If every plan had all kinds, a harmful
/// combination of two would be rare.
struct FaultMix {
    weights: [u64; 5],
}

impl FaultMix {
    fn new(chance: &mut Chance) -> FaultMix {
        let mut weights = [0; 5];
        for weight in &mut weights {
            *weight = chance.pick(&[0, 1, 1, 3]);
        }
        weights[chance.below(5) as usize] += 3;
        FaultMix { weights }
    }

    fn action(&self, nodes: u8, chance: &mut Chance) -> Action {
        let mut ticket = chance.below(self.weights.iter().sum());
        let kind = self.weights.iter().position(|weight| {
            let hit = ticket < *weight;
            ticket = ticket.saturating_sub(*weight);
            hit
        });
        match kind.expect("some weight is not zero") {
            0 => crash(nodes, chance),
            1 => disk(nodes, chance),
            2 => network(nodes, chance),
            3 => time(nodes, chance),
            _ => membership(nodes, chance),
        }
    }
}

fn who(nodes: u8, chance: &mut Chance) -> Target {
    if chance.percent(45) {
        Target::Leader
    } else if chance.percent(6) {
        Target::Others
    } else {
        Target::Node(chance.below(u64::from(nodes)) as u8)
    }
}

fn crash(nodes: u8, chance: &mut Chance) -> Action {
    let who = who(nodes, chance);
    let down_ms = chance.pick(&[20, 200, 1500, 4000, 9000]);
    let ops = chance.between(0, 12);
    match chance.below(10) {
        0..=2 => Action::Power { who, down_ms },
        3..=6 => Action::PowerAtOp { who, ops, down_ms },
        7 => Action::PowerAtStart { who, ops: chance.between(0, 30), down_ms },
        _ => Action::Kill { who, down_ms },
    }
}

fn disk(nodes: u8, chance: &mut Chance) -> Action {
    let who = who(nodes, chance);
    let for_ms = chance.pick(&[300, 1200, 2500, 6000]);
    let ops = chance.between(0, 20);
    match chance.below(10) {
        0 => Action::DiskError { who, ops },
        1 => Action::ShortWrite { who, ops },
        2 => Action::DiskFull { who, for_ms },
        3..=5 => Action::DiskHang { who, for_ms },
        6 | 7 => {
            Action::DiskSlow { who, sync_ms: chance.pick(&[30, 200, 900]), for_ms: for_ms * 2 }
        }
        8 => Action::Rot { who, seed: chance.below(1 << 32) },
        _ => Action::Wipe { who },
    }
}

fn network(nodes: u8, chance: &mut Chance) -> Action {
    let who = who(nodes, chance);
    let for_ms = chance.pick(&[100, 700, 1800, 4000, 8000]);
    let (from, to) = (chance.below(u64::from(nodes)) as u8, chance.below(u64::from(nodes)) as u8);
    match chance.below(10) {
        0..=2 => Action::Partition { side: chance.below(1 << nodes) as u8, for_ms },
        3 | 4 => Action::CutOut { who, for_ms },
        5 => Action::CutIn { who, for_ms },
        6 | 7 => Action::CutLink { from, to, for_ms },
        8 => Action::Flap {
            from,
            to,
            every_ms: chance.between(20, 700),
            times: chance.between(3, 15),
        },
        _ => Action::Rough {
            loss_percent: chance.between(5, 40),
            late_ms: chance.between(10, 1500),
            for_ms,
        },
    }
}

fn time(nodes: u8, chance: &mut Chance) -> Action {
    let who = who(nodes, chance);
    match chance.below(8) {
        0..=3 => Action::Pause { who, for_ms: chance.pick(&[50, 600, 1300, 3000, 7000]) },
        4 => Action::ClockRate { who, permille: chance.pick(&[300, 800, 900, 1100, 1250, 3000]) },
        5 => {
            let who = if chance.percent(40) { Target::Others } else { who };
            Action::ClockJump { who, ms: chance.pick(&[100, 900, 5000]) }
        }
        6 => Action::Campaign { who },
        _ => Action::Burst { writes: chance.between(10, 300) },
    }
}

fn membership(nodes: u8, chance: &mut Chance) -> Action {
    let who = who(nodes, chance);
    let node = chance.below(u64::from(nodes)) as u8;
    match chance.below(15) {
        0..=2 => Action::Add { node, votes: chance.percent(80) },
        3 | 4 => Action::Remove { who },
        5..=7 => Action::Move {
            who,
            down_ms: chance.pick(&[20, 200, 1500, 4000]),
            join: chance.percent(50),
        },
        8 => Action::Reap { who, down_ms: chance.between(3000, 9000) },
        9 | 10 => Action::Transfer { to: chance.percent(50).then_some(node) },
        11 => Action::Campaign { who },
        12 => Action::ByHand { lost: chance.below(1 << nodes) as u8 },
        _ => Action::Wipe { who },
    }
}
