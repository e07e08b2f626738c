//! The checks of edge replicas. What their clients read is judged at every moment. Where they end
//! is judged only while production is the one history with a leader.

use super::super::model::{Model, Rows};
use super::super::world::World;
use super::{Edge, READ_LIMIT};
use crate::operate::{Failure, failure};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Each hop may wait for the silence of its leader, for the end of an answer, and between attempts.
const FLEET_LIMIT: Duration = Duration::from_secs(90);
const POLL_PAUSE: Duration = Duration::from_millis(300);

/// What an edge shows at one moment.
struct Shown<'a> {
    edge: &'a Edge,
    /// `/status?key=edge`
    status: Value,
    /// It holds production's data.
    is_current: bool,
    /// Nothing proves to it that production is the history to follow.
    may_stop: bool,
}

impl Shown<'_> {
    fn is_stopped(&self) -> bool {
        self.status["state"] == "stopped"
    }

    fn alarms(&self) -> String {
        let reply = self.edge.machine.client(READ_LIMIT).get("/readyz?alarms");
        reply.map_or_else(|error| format!("[-]{error}"), |reply| reply.text().replace('\n', " "))
    }

    fn wrong(&self, kind: &'static str, more: &str) -> Result<(), Failure> {
        let (Edge { name, rows, .. }, status) = (self.edge, &self.status);
        failure(kind, format!("{name} has {rows:?}; {more}; {status}; {}", self.alarms()))
    }
}

impl World {
    /// Judges what the clients of the edges have read since the last call.
    pub(in super::super) fn watch_fleet(&mut self) -> Result<(), Failure> {
        let model = &self.model;
        let may_lead = |at: &usize| model.nodes[*at].is_up && !model.nodes[*at].is_replica;
        let has_rival = model.rivals().iter().any(may_lead);
        for edge in &mut self.fleet.edges {
            if let Some(status) = edge.machine.ended() {
                let text = format!("{} with {status}: {}", edge.name, edge.machine.last_words());
                return failure("a node ended", text);
            }
            // A relay may lack the entry by which a device would know an old copy.
            let is_blind = !edge.relays.is_empty() && model.rollback() != edge.past_rollback;
            edge.floor.take_if(|(of, _)| *of != model.production || has_rival || is_blind);
            let readings = std::mem::take(&mut *edge.readings.lock().expect("nobody panics"));
            for rows in readings {
                if let Some(rows) = &rows {
                    let is_known = |key: &u64| {
                        let family = self.fleet.origins.get(key);
                        family.is_some_and(|family| edge.known_families.contains(family))
                    };
                    let floor = edge.floor.as_ref().map(|(_, floor)| floor);
                    if let Some((kind, why)) = misreading(model, is_known, floor, rows) {
                        return failure(kind, format!("{} has served {rows:?}: {why}", edge.name));
                    }
                    edge.floor.iter_mut().for_each(|(_, floor)| floor.clone_from(rows));
                }
                edge.rows = rows;
            }
        }
        Ok(())
    }

    /// The cluster ID and the rows of production.
    fn living(&self) -> (String, Option<Rows>) {
        let at = self.model.running_voters(self.model.production)[0];
        (self.machines[at].cluster_id(), self.views[&at].rows.clone())
    }

    /// The edges that run and have an uplink.
    fn shown(&self) -> Vec<Shown<'_>> {
        let (cluster, rows) = self.living();
        let online = self.fleet.edges.iter().filter(|edge| edge.machine.runs() && !edge.is_late);
        let mut all = Vec::new();
        for edge in online {
            let status = edge.machine.status("edge").unwrap_or_default();
            // Release 0.4.0 does not name its cluster.
            let has_id = status["cluster"].as_str().is_none_or(|id| id == cluster);
            let is_related = edge.family == self.model.current().family;
            let may_be_ahead =
                self.model.rollback().is_some_and(|it| Some(it) != edge.past_rollback);
            let may_stop = !is_related || has_id && may_be_ahead;
            let is_current = is_related && has_id && !status.is_null() && edge.rows == rows;
            all.push(Shown { edge, status, is_current, may_stop });
        }
        all
    }

    /// Waits until `check` holds. The members are not asked meanwhile, which saves processor time.
    /// The inner result is that of `check`.
    fn await_edges(
        &mut self,
        check: impl Fn(&Self) -> Result<(), Failure>,
    ) -> Result<Result<(), Failure>, Failure> {
        self.settle()?;
        let end = Instant::now() + FLEET_LIMIT;
        loop {
            self.watch_fleet()?;
            match check(self) {
                Err(_) if Instant::now() < end => std::thread::sleep(POLL_PAUSE),
                verdict => return Ok(verdict),
            }
        }
    }

    /// Waits until each edge that can reach production holds its data, or has stopped with a right.
    pub(super) fn await_fleet(&mut self) -> Result<(), Failure> {
        if !self.leads_alone() {
            return Ok(());
        }
        if let Err(failure) = self.await_edges(World::check_fleet)? {
            // A rival that had just started may have elected a leader since it was asked.
            self.settle()?;
            if self.leads_alone() {
                return Err(failure);
            }
            self.site.note("# the devices are not judged here, because a rival has a leader");
            return Ok(());
        }
        let current = self.shown().into_iter().filter(|it| it.is_current);
        let current = Vec::from_iter(current.map(|it| it.edge.name));
        for edge in self.fleet.edges.iter_mut().filter(|edge| current.contains(&edge.name)) {
            edge.floor = edge.rows.clone().map(|rows| (self.model.production, rows));
        }
        Ok(())
    }

    /// Whether production was the only history with a leader when the members were last asked.
    fn leads_alone(&self) -> bool {
        let leads = |at: &usize| self.views.get(at).is_some_and(|view| view.serves);
        self.model.has_quorum(self.model.production) && !self.model.rivals().iter().any(leads)
    }

    fn check_fleet(&self) -> Result<(), Failure> {
        let ((cluster, rows), all) = (self.living(), self.shown());
        let living = format!("production is {cluster} with {rows:?}");
        for it in all.iter().filter(|it| !it.is_current && reaches_production(it, &all)) {
            if !it.may_stop {
                return it.wrong("a device is stranded", &living);
            }
            if !it.is_stopped() || !it.alarms().contains("[-]") {
                return it.wrong("a stranded device has no alarm", &living);
            }
        }
        Ok(())
    }

    /// The edges that need the operator, each with the cluster that it follows.
    pub(super) fn stranded(&self) -> BTreeMap<String, String> {
        let stranded = self.shown().into_iter().filter(|it| !it.is_current && it.may_stop);
        let cluster = |it: &Shown<'_>| it.status["cluster"].as_str().unwrap_or_default().to_owned();
        stranded.map(|it| (it.edge.name.to_string(), cluster(&it))).collect()
    }

    /// `GET /edges` shows the edges that have stopped at production, and whom they follow.
    pub(super) fn check_fleet_list(&mut self) -> Result<(), Failure> {
        self.await_edges(|world| {
            let member = &world.machines[world.model.running_voters(world.model.production)[0]];
            let reply = member.client(READ_LIMIT).get("/edges").map(|reply| reply.body);
            let list: Value =
                serde_json::from_slice(&reply.unwrap_or_default()).unwrap_or_default();
            let (entries, all) = (flatten(&list["edges"]), world.shown());
            let living = Value::from(member.cluster_id());
            for it in all.iter().filter(|it| !it.is_current && reaches_production(it, &all)) {
                let shows = |entry: &&Value| {
                    let cluster =
                        if entry["cluster"].is_null() { &living } else { &entry["cluster"] };
                    entry["name"] == it.edge.name.to_string()
                        && entry["state"] == "stopped"
                        && entry["alarms"][0]["name"].is_string()
                        && *cluster == it.status["cluster"]
                };
                if !entries.iter().any(shows) {
                    return it
                        .wrong("the list of edges hides a stranded device", &list.to_string());
                }
            }
            Ok(())
        })?
    }

    /// At the end of the procedure, all edges follow production without an alarm.
    pub(super) fn await_calm_fleet(&mut self) -> Result<(), Failure> {
        self.await_edges(|world| {
            world.shown().iter().try_for_each(|it| {
                if !it.is_current {
                    it.wrong("a device is stranded", "the procedure has ended")
                } else if it.status["state"] != "following" || it.alarms().contains("[-]") {
                    it.wrong("a device's alarm outlasts its cause", "the procedure has ended")
                } else {
                    Ok(())
                }
            })
        })?
    }
}

/// Whether one of its sources has production's data, and gets more.
fn reaches_production(it: &Shown<'_>, all: &[Shown<'_>]) -> bool {
    let serves = |relay: &Shown<'_>| {
        it.edge.relays.contains(&relay.edge.name) && relay.is_current && !relay.is_stopped()
    };
    it.edge.relays.is_empty() || all.iter().any(serves)
}

/// The entries of a list of edges, and of their followers.
fn flatten(list: &Value) -> Vec<&Value> {
    let entries = list.as_array().into_iter().flatten();
    entries.flat_map(|entry| [vec![entry], flatten(&entry["followers"])].concat()).collect()
}

/// What is wrong with one read of an edge.
fn misreading(
    model: &Model,
    is_known: impl Fn(&u64) -> bool,
    floor: Option<&Rows>,
    rows: &Rows,
) -> Option<(&'static str, String)> {
    if let Some(key) = rows.iter().find(|key| !is_known(key)) {
        return Some(("a device serves a stranger's rows", format!("row {key}")));
    }
    if let Some(key) = model.misplaced(rows) {
        let why = format!("row {key} made {:?}", model.ledger[&key]);
        return Some(("two histories mix on a device", why));
    }
    let floor = floor.filter(|floor| !floor.is_subset(rows))?;
    Some(("a device goes back", format!("it had {floor:?}, and no other history has a leader")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_of_a_stranger_of_a_mix_or_of_a_dead_history_is_found() {
        let ledger = (1..).zip([vec![1], vec![1, 2], vec![1, 3]].map(Rows::from_iter)).collect();
        let (model, floor) = (Model { ledger, ..Model::default() }, Rows::from([1, 3]));
        for (rows, floor, wanted) in [
            (vec![1, 3], Some(&floor), None),
            (vec![1, 2], None, None),
            (vec![1, 2], Some(&floor), Some("a device goes back")),
            (vec![1, 2, 3], None, Some("two histories mix on a device")),
            (vec![4], None, Some("a device serves a stranger's rows")),
        ] {
            let found = misreading(&model, |key| *key < 4, floor, &Rows::from_iter(rows));
            assert_eq!(found.map(|(kind, _)| kind), wanted);
        }
    }
}
