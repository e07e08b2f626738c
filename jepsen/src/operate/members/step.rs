//! The steps of an operator, as data and as text: `start n2 join=n1; lead n2; kill n1`.

use super::model::{Model, NODES};
use crate::names::{name, named};
use crate::operate::text::{list, node, nodes};
use crate::operate::{self, Outline};
use std::fmt;
use std::str::FromStr;

named! {
    /// Flags that all nodes of a sequence always have.
    pub enum Habit {
        /// The default timings.
        PlainTimings = "plain-timings",
        /// The log is purged early and in small parts.
        ShortLog = "short-log",
        /// `-raft-reap-node-timeout`, and the same for read replicas.
        Reap = "reap",
        /// `-raft-remove-shutdown`
        Retire = "retire",
        /// `-raft-cluster-remove-shutdown`
        Leave = "leave",
    }
}

named! {
    /// The host in the addresses of a node. All three lead to the same machine.
    #[derive(Default)]
    pub enum Host {
        #[default]
        Loopback = "127.0.0.1",
        Name = "localhost",
        /// An address of its own, such as 127.0.0.2 for `n1`.
        Own = "own-ip",
    }
}

/// The new address of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Place {
    pub host: Host,
    /// Also use new ports.
    pub ports: bool,
}

/// The part of the command line about other nodes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Join {
    /// The same as at the last start.
    Same,
    /// No `-join`.
    Nobody,
    /// `-bootstrap-expect 3 -join` with the first three nodes.
    Expect,
    /// `-join` with these nodes.
    Through(Vec<usize>),
}

/// The file to damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Part {
    Log,
    Database,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    Flag(Habit),
    /// The node has this `-raft-leader-priority` from its next start on.
    Priority(usize, u64),
    Start {
        node: usize,
        join: Join,
        /// `-raft-non-voter`
        replica: bool,
        to: Option<Place>,
    },
    /// SIGTERM
    Stop(usize),
    /// SIGKILL
    Kill(usize),
    /// The node loses its directory.
    Empty(usize),
    Damage(usize, Part),
    /// Waits until the reaper has removed a member that is down.
    Reaped(usize),
    /// Waits this many milliseconds.
    Wait(u64),
    /// `DELETE /remove`
    Remove {
        node: usize,
        via: usize,
    },
    /// A `DELETE /remove` that would end the quorum, and must be refused.
    WrongRemove {
        node: usize,
        via: usize,
    },
    /// `POST /leader`
    Lead {
        node: usize,
        via: usize,
    },
    /// `POST /snapshot`
    Snapshot(usize),
    /// Writes so much that old files of a short log can be removed.
    Fill,
    /// Downloads a backup and loads it.
    Restore(usize),
    /// All other nodes are lost permanently. `raft/peers.json` makes these nodes the cluster.
    Recover(Vec<usize>),
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Flag(habit) => write!(f, "flag {habit}"),
            Step::Start { node, join, replica, to } => {
                write!(f, "start {}", name(*node))?;
                match join {
                    Join::Same => {}
                    Join::Nobody => f.write_str(" alone")?,
                    Join::Expect => f.write_str(" expect")?,
                    Join::Through(nodes) => write!(f, " join={}", list(nodes))?,
                }
                f.write_str(if *replica { " replica" } else { "" })?;
                let Some(Place { host, ports }) = to else { return Ok(()) };
                write!(f, " at={host}{}", if *ports { "+ports" } else { "" })
            }
            Step::Stop(node) => write!(f, "stop {}", name(*node)),
            Step::Kill(node) => write!(f, "kill {}", name(*node)),
            Step::Empty(node) => write!(f, "empty {}", name(*node)),
            Step::Damage(node, Part::Log) => write!(f, "damage-log {}", name(*node)),
            Step::Damage(node, Part::Database) => write!(f, "damage-db {}", name(*node)),
            Step::Reaped(node) => write!(f, "reaped {}", name(*node)),
            Step::Wait(ms) => write!(f, "wait {ms}"),
            Step::Remove { node, via } => write!(f, "remove {} via={}", name(*node), name(*via)),
            Step::WrongRemove { node, via } => {
                write!(f, "wrong-remove {} via={}", name(*node), name(*via))
            }
            Step::Priority(node, priority) => write!(f, "priority {} {priority}", name(*node)),
            Step::Lead { node, via } => write!(f, "lead {} via={}", name(*node), name(*via)),
            Step::Snapshot(node) => write!(f, "snapshot {}", name(*node)),
            Step::Fill => f.write_str("fill"),
            Step::Restore(via) => write!(f, "restore {}", name(*via)),
            Step::Recover(nodes) => write!(f, "recover {}", list(nodes)),
        }
    }
}

impl FromStr for Step {
    type Err = String;

    fn from_str(text: &str) -> Result<Step, String> {
        let mut words = text.split_whitespace();
        let verb = words.next().ok_or("a step without a verb")?;
        let object = words.next().unwrap_or_default();
        let rest: Vec<&str> = words.collect();
        let via = rest.iter().find_map(|word| word.strip_prefix("via=")).ok_or("via=nK is missing");
        let node = |word| node(word, NODES);
        Ok(match verb {
            "flag" => Step::Flag(object.parse()?),
            "start" => start(node(object)?, &rest)?,
            "stop" => Step::Stop(node(object)?),
            "kill" => Step::Kill(node(object)?),
            "empty" => Step::Empty(node(object)?),
            "damage-log" => Step::Damage(node(object)?, Part::Log),
            "damage-db" => Step::Damage(node(object)?, Part::Database),
            "reaped" => Step::Reaped(node(object)?),
            "wait" => Step::Wait(object.parse().or(Err("no milliseconds"))?),
            "remove" => Step::Remove { node: node(object)?, via: node(via?)? },
            "wrong-remove" => Step::WrongRemove { node: node(object)?, via: node(via?)? },
            "priority" => {
                Step::Priority(node(object)?, rest.concat().parse().or(Err("no priority"))?)
            }
            "lead" => Step::Lead { node: node(object)?, via: node(via?)? },
            "snapshot" => Step::Snapshot(node(object)?),
            "fill" => Step::Fill,
            "restore" => Step::Restore(node(object)?),
            "recover" => Step::Recover(nodes(object, NODES)?),
            _ => return Err("not known".into()),
        })
    }
}

fn start(node: usize, words: &[&str]) -> Result<Step, String> {
    let (mut join, mut replica, mut to) = (Join::Same, false, None);
    for word in words {
        match word.split_once('=') {
            None if *word == "alone" => join = Join::Nobody,
            None if *word == "expect" => join = Join::Expect,
            None if *word == "replica" => replica = true,
            Some(("join", list)) => join = Join::Through(nodes(list, NODES)?),
            Some(("at", place)) => {
                let host = place.strip_suffix("+ports");
                to = Some(Place { host: host.unwrap_or(place).parse()?, ports: host.is_some() });
            }
            _ => return Err(format!("{word:?}: not understood")),
        }
    }
    Ok(Step::Start { node, join, replica, to })
}

impl Step {
    /// Whether the next step comes at once, whatever the state of the cluster: a supervisor
    /// restarts a process immediately.
    pub fn is_followed_at_once_by(&self, next: Option<&Step>) -> bool {
        if matches!(self, Step::Wait(_)) || matches!(next, Some(Step::Wait(_))) {
            return true;
        }
        let Some(Step::Start { node, .. }) = next else { return false };
        match self {
            Step::Stop(at)
            | Step::Kill(at)
            | Step::Empty(at)
            | Step::Damage(at, _)
            | Step::Reaped(at) => at == node,
            _ => false,
        }
    }
}

impl operate::Step for Step {
    type World = super::world::World;
    const OWN_FLAGS: &[&str] = &["raft-snap", "raft-wal"];

    fn sequence(seed: u64) -> Vec<Step> {
        super::plan::sequence(seed)
    }

    fn legal_part(steps: &[Step]) -> Vec<Step> {
        let mut model = Model::default();
        steps.iter().filter(|step| model.apply(step).is_ok()).cloned().collect()
    }

    /// No node may wait for a cluster that will never exist.
    fn must_pass(steps: &[Step]) -> bool {
        let mut model = Model::default();
        steps.iter().all(|step| model.apply(step).is_ok()) && model.is_settled()
    }

    fn simpler(&self) -> Vec<Step> {
        let (node, join, replica, to) = match self {
            Step::Start { node, join, replica, to } => (node, join, replica, to),
            Step::Lead { node, via } if node != via => {
                return vec![Step::Lead { node: *node, via: *node }];
            }
            Step::Remove { node, via } if node != via => {
                return vec![Step::Remove { node: *node, via: *node }];
            }
            Step::Stop(node) => return vec![Step::Kill(*node)],
            _ => return Vec::new(),
        };
        let start =
            |join: &Join, replica, to| Step::Start { node: *node, join: join.clone(), replica, to };
        let mut forms = Vec::new();
        if to.is_some() {
            forms.push(start(join, *replica, None));
            forms.push(start(join, *replica, Some(Place { host: Host::Name, ports: false })));
        }
        if *replica {
            forms.push(start(join, false, *to));
        }
        if let Join::Through(others) = join {
            forms.push(start(&Join::Same, *replica, *to));
            if others.len() > 1 {
                forms.extend(
                    others.iter().map(|other| start(&Join::Through(vec![*other]), *replica, *to)),
                );
            }
        }
        forms
    }

    /// Two failures are the same if they differ only in the node that was asked, or in the signal.
    fn outline(&self) -> Outline {
        let (what, nodes) = match self {
            Step::Start { node, join, replica, to } => {
                let how = match join {
                    Join::Same => "same",
                    Join::Nobody => "alone",
                    Join::Expect => "expect",
                    Join::Through(_) => "join",
                };
                return (format!("start {how} {replica} {}", to.is_some()), vec![*node]);
            }
            Step::Stop(node) | Step::Kill(node) => ("end", vec![*node]),
            Step::Remove { node, .. } => ("remove", vec![*node]),
            Step::WrongRemove { node, .. } => ("wrong-remove", vec![*node]),
            Step::Priority(node, _) => ("priority", vec![*node]),
            Step::Lead { node, .. } => ("lead", vec![*node]),
            Step::Empty(node) => ("empty", vec![*node]),
            Step::Damage(node, _) => ("damage", vec![*node]),
            Step::Reaped(node) => ("reaped", vec![*node]),
            Step::Recover(nodes) => ("recover", nodes.clone()),
            Step::Wait(_) => ("wait", Vec::new()),
            Step::Flag(_) | Step::Snapshot(_) | Step::Fill | Step::Restore(_) => {
                return (self.to_string(), Vec::new());
            }
        };
        (what.to_owned(), nodes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operate::text::{line, parse};

    #[test]
    fn steps_are_read_back_from_their_text() {
        let text = "flag reap; start n1 alone at=localhost; start n2 join=n1,n3 replica; start n3 expect at=own-ip+ports; start n1; \
                    stop n2; kill n1; empty n1; damage-log n2; damage-db n2; reaped n1; wait 50; remove n2 via=n1; lead n3 via=n2; \
                    snapshot n1; fill; restore n2; recover n1,n2; wrong-remove n1 via=n2; priority n1 0";
        let steps = parse::<Step>(text).expect("well formed");
        assert_eq!(line(&steps), text);
    }
}
