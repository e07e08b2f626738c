//! The edge replicas beside the cluster, and the steps that concern them. [`plan`] mixes those into
//! a sequence, [`judge`] has the checks, and [`balancer`] stands between an edge and its sources.

mod balancer;
mod judge;
pub(super) mod plan;

use super::model::Rows;
use super::step::{Step, Verb, Word};
use super::view;
use super::world::World;
use crate::http::Client;
use crate::machine::Machine;
use crate::operate::Failure;
use balancer::Balancer;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

const RELAYS: [Word; 2] = [Word::R1, Word::R2];
const DEVICES: [Word; 2] = [Word::D1, Word::D2];
/// Longer than the silence after which a device gives up its leader.
const LINGER: Duration = Duration::from_secs(13);
const READ_PAUSE: Duration = Duration::from_millis(150);
const READ_LIMIT: Duration = Duration::from_secs(10);

pub(super) struct Fleet {
    edges: Vec<Edge>,
    /// The nodes that the sequence names. Edges know the URLs of all, whatever runs there.
    members: BTreeSet<usize>,
    /// For each row that was sent to a node, the family of its history.
    pub(super) origins: BTreeMap<u64, usize>,
}

/// A relay or a device.
struct Edge {
    name: Word,
    machine: Machine,
    flags: Vec<String>,
    /// The relays that it follows. Empty: it follows the members.
    relays: Vec<Word>,
    uplinks: Vec<Balancer>,
    is_late: bool,
    /// The family of histories that it may follow, and those whose rows it may serve.
    family: usize,
    known_families: BTreeSet<usize>,
    /// The history whose rollback it has got over.
    past_rollback: Option<usize>,
    /// Each change in what its client has read, until it is judged.
    readings: Arc<Mutex<Vec<Option<Rows>>>>,
    /// The last of those. `None`: it has served nothing.
    rows: Option<Rows>,
    /// A history, and rows of it that it must go on serving.
    floor: Option<(usize, Rows)>,
}

impl Fleet {
    pub(super) fn new(steps: &[Step]) -> Fleet {
        let members = steps.iter().flat_map(|step| step.nodes.clone()).collect();
        Fleet { edges: Vec::new(), members, origins: BTreeMap::new() }
    }

    /// For the script.
    pub(super) fn state(&self) -> impl Iterator<Item = String> {
        let running = self.edges.iter().filter(|edge| edge.machine.runs());
        running.filter_map(|edge| Some(format!("{} has {:?}", edge.name, edge.rows.as_ref()?)))
    }
}

impl World {
    pub(super) fn take_fleet_step(&mut self, step: &Step) -> Result<(), Failure> {
        let named = self.fleet.edges.iter().position(|edge| step.has(edge.name));
        match (step.verb, named) {
            (Verb::Edge, None) => self.add_edge(step)?,
            (Verb::Off, Some(at)) => self.fleet.edges[at].machine.kill(),
            (Verb::On, Some(at)) => self.switch_on(at),
            (Verb::Late, Some(at)) => self.fleet.edges[at].set_late(true),
            _ if self.fleet.edges.is_empty() => {}
            (Verb::Linger, _) => thread::sleep(LINGER),
            (Verb::Follow, _) => self.await_fleet()?,
            (Verb::Adopt, _) => self.adopt()?,
            _ => {}
        }
        Ok(())
    }

    fn server_has(&self, flag: &str) -> bool {
        let help = self.site.program().args(["serve", "-h"]).output().expect("the server runs");
        String::from_utf8_lossy(&[help.stdout, help.stderr].concat()).contains(flag)
    }

    fn add_edge(&mut self, step: &Step) -> Result<(), Failure> {
        let Some(name) = RELAYS.into_iter().chain(DEVICES).find(|it| step.has(*it)) else {
            return Ok(());
        };
        // An empty directory takes whatever it finds first.
        if !self.model.is_whole() || !self.server_has("-follow") {
            return Ok(());
        }
        let is_relay = |edge: &&Edge| step.has(Word::Relayed) && RELAYS.contains(&edge.name);
        let (relays, mut ports): (Vec<_>, Vec<_>) =
            self.fleet.edges.iter().filter(is_relay).map(|it| (it.name, it.port())).unzip();
        if relays.is_empty() {
            ports.extend(self.fleet.members.iter().map(|at| self.machines[*at].http_port));
        }
        if step.has(Word::Reversed) {
            ports.reverse();
        }
        let mut uplinks = Vec::new();
        if step.has(Word::PerConnection) || step.has(Word::PerRequest) {
            uplinks.push(Balancer::new(&ports, step.has(Word::PerRequest)));
        } else if RELAYS.contains(&name) {
            uplinks.extend(ports.iter().map(|port| Balancer::new(&[*port], false)));
        }
        if !uplinks.is_empty() {
            let own = Vec::from_iter(uplinks.iter().map(|uplink| uplink.port));
            self.site.note(format!("# the ports {own:?} lead to {ports:?}"));
            ports = own;
        }
        let urls = Vec::from_iter(ports.iter().map(|port| format!("http://127.0.0.1:{port}")));
        let mut machine = Machine::new(&self.site.dir, 0);
        (machine.name, machine.dir) = (name.to_string(), self.site.dir.join(name.to_string()));
        let (family, known_families) = (self.model.current().family, self.production_families());
        self.fleet.edges.push(Edge {
            name,
            flags: vec![format!("-node-id={name}"), format!("-follow={}", urls.join(","))],
            relays,
            uplinks,
            is_late: false,
            family,
            known_families,
            past_rollback: self.model.rollback(),
            readings: keep_reading(machine.http_port),
            machine,
            rows: None,
            floor: None,
        });
        self.switch_on(self.fleet.edges.len() - 1);
        self.await_fleet()
    }

    /// The families from which production has its rows.
    fn production_families(&self) -> BTreeSet<usize> {
        let (production, origins) = (self.model.current(), &self.fleet.origins);
        let inherited = production.rows.iter().filter_map(|key| origins.get(key).copied());
        inherited.chain([production.family]).collect()
    }

    fn switch_on(&mut self, at: usize) {
        let edge = &mut self.fleet.edges[at];
        edge.set_late(false);
        if !edge.machine.runs() {
            self.site.note(edge.machine.start(&mut self.site.program(), &edge.flags));
        }
    }

    /// The end of the operator's procedure: all edges run, and those that may not follow
    /// production by themselves are told to.
    fn adopt(&mut self) -> Result<(), Failure> {
        if !self.model.is_whole() {
            return Ok(());
        }
        let all = 0..self.fleet.edges.len();
        all.clone().for_each(|at| self.switch_on(at));
        self.write()?;
        self.await_fleet()?;
        let stranded = self.stranded();
        let is_ordered = !stranded.is_empty() && self.server_has("-adopt-edges");
        if is_ordered {
            self.check_fleet_list()?;
        }
        self.watch_fleet()?;
        let (family, families) = (self.model.current().family, self.production_families());
        for edge in &mut self.fleet.edges {
            (edge.family, edge.floor) = (family, None);
            edge.known_families.extend(&families);
            edge.past_rollback = self.model.rollback();
        }
        if is_ordered {
            let clusters = BTreeSet::from_iter(stranded.into_values());
            let clusters = Vec::from_iter(clusters).join(",");
            self.restart_members(&[format!("-adopt-edges={clusters}")])?;
            self.await_fleet()?;
            // The flag stays until the last device has returned, also one behind a relay.
            self.await_calm_fleet()?;
            self.restart_members(&[])?;
            self.write()?;
        } else if !stranded.is_empty() {
            // The only way of release 0.4.0.
            for edge in &mut self.fleet.edges {
                edge.machine.kill();
                self.site.empty(&edge.machine);
            }
            all.for_each(|at| self.switch_on(at));
        }
        self.await_fleet()?;
        self.await_calm_fleet()
    }

    fn restart_members(&mut self, flags: &[String]) -> Result<(), Failure> {
        for at in self.model.running(self.model.production) {
            self.stop(at)?;
            self.start(at, flags);
            self.settle()?;
        }
        Ok(())
    }
}

impl Edge {
    fn port(&self) -> u16 {
        self.machine.http_port
    }

    fn set_late(&mut self, is_late: bool) {
        self.is_late = is_late && !self.uplinks.is_empty();
        self.uplinks.iter().for_each(|uplink| uplink.set_down(is_late));
    }
}

/// Starts a client that reads all rows again and again, until the result is dropped.
fn keep_reading(port: u16) -> Arc<Mutex<Vec<Option<Rows>>>> {
    let readings = Arc::new(Mutex::new(Vec::new()));
    let weak = Arc::downgrade(&readings);
    thread::spawn(move || {
        let (mut client, mut last) = (Client::new(port).with_timeout(READ_LIMIT), None);
        loop {
            let rows = view::read(&mut client, "/db/query?level=none").ok();
            let Some(readings) = weak.upgrade() else { return };
            if rows != last {
                readings.lock().expect("nobody panics with the lock").push(rows.clone());
            }
            last = rows;
            drop(readings);
            thread::sleep(READ_PAUSE);
        }
    });
    readings
}
