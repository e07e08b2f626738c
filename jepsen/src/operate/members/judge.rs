//! Checks whether the cluster is in the expected state: after each step which nodes are ready, who
//! the members are and which data they have, and at the end whether all databases are equal.

use super::load::{ANSWER_LIMIT, read};
use super::model::{Data, NODES, Role};
use super::world::World;
use crate::client::{classify, rows};
use crate::cluster::{poll, wait};
use crate::machine::{Machine, Members};
use crate::modes::health;
use crate::names::name;
use crate::operate::{Failure, World as _, failure};
use std::collections::BTreeMap;
use std::time::Duration;

/// If a majority of the members is running, all running members must be ready within this time.
const READY_LIMIT: Duration = Duration::from_secs(20);
const VERIFY_LIMIT: Duration = Duration::from_secs(30);
const COUNTS: &str = "SELECT count(*), count(DISTINCT k) FROM done";

impl World {
    /// Checks the cluster after a step. The model learns which nodes were reaped when they were
    /// started.
    pub fn look(&mut self) -> Result<(), Failure> {
        self.nobody_has_ended()?;
        // The inner error ends the waiting.
        poll(READY_LIMIT, || {
            for at in 0..NODES {
                if self.model.nodes[at].returns && self.was_reaped(at) {
                    self.model.reaped_at_return(at);
                }
            }
            let complete = self.model.ready().into_iter().try_for_each(|at| self.check_member(at));
            match self.nobody_has_ended() {
                Ok(()) => complete.map(Ok),
                died => Ok(died),
            }
        })
        .or_else(|Failure { kind, text }| {
            self.no_alarm()?;
            failure(kind, format!("after {READY_LIMIT:?}: {text}"))
        })??;
        for at in 0..NODES {
            if self.model.nodes[at].data == Data::Doubtful && self.model.nodes[at].up {
                self.check_doubtful(at)?;
            }
        }
        Ok(())
    }

    fn nobody_has_ended(&mut self) -> Result<(), Failure> {
        for (node, machine) in self.model.nodes.iter().zip(&mut self.machines) {
            if let Some(status) = machine.ended().filter(|_| node.data != Data::Doubtful) {
                let words = machine.last_words();
                return failure("died", format!("{} ended with {status}: {words}", machine.name));
            }
        }
        Ok(())
    }

    /// A member must be ready, and know the members.
    fn check_member(&self, at: usize) -> Result<(), Failure> {
        let (machine, name) = (&self.machines[at], name(at));
        match machine.client(ANSWER_LIMIT).get("/readyz?sync&timeout=2s") {
            Ok(reply) if reply.status == 200 => {}
            Ok(reply) => {
                let text = reply.text().replace('\n', ", ");
                let kind = match () {
                    () if text.contains("leader does not exist") => "no leader",
                    () if text.contains("leader not contactable") => "leader out of reach",
                    () => "not ready",
                };
                return failure(kind, format!("{name} is not ready: {text}"));
            }
            Err(error) => return failure("no answer", format!("{name} does not answer: {error}")),
        }
        let Some(mut found) = machine.members() else {
            return failure(
                "no answer",
                format!("{name} does not tell who belongs to the cluster"),
            );
        };
        let mut wanted = Members::new();
        for at in self.model.members() {
            let (node, machine) = (&self.model.nodes[at], &self.machines[at]);
            if node.overdue || node.data == Data::Doubtful {
                // It may be a member or not.
                found.remove(&machine.name);
            } else {
                let votes = node.role == Some(Role::Voter);
                wanted.insert(machine.name.clone(), (machine.raft_address(), votes));
            }
        }
        let kind = match () {
            () if found == wanted => return Ok(()),
            () if !found.keys().eq(wanted.keys()) => "other members",
            () if found.iter().any(|(id, (_, votes))| wanted[id].1 != *votes) => "other votes",
            () => "other addresses",
        };
        failure(kind, format!("{name} knows the members {found:?} instead of {wanted:?}"))
    }

    /// A node without data was started as if there were no cluster. It must join the existing one,
    /// or serve no requests and say what to do.
    fn check_doubtful(&mut self, at: usize) -> Result<(), Failure> {
        let (wanted, machine) = (self.writes() as u64, &mut self.machines[at]);
        let must_tell_the_way = |machine: &Machine, otherwise: String| {
            let tells = |line: &str| line.contains("-join") && !line.contains("launch command");
            if machine.log().lines().any(tells) { Ok(()) } else { Err(otherwise) }
        };
        poll(READY_LIMIT, || {
            if machine.ended().is_some() {
                return must_tell_the_way(machine, format!("it ended: {}", machine.last_words()));
            }
            let ready = machine.client(ANSWER_LIMIT).get("/readyz").map_err(|e| e.to_string())?;
            if ready.status != 200 {
                let text = ready.text().replace('\n', ", ");
                let text = format!("it is not ready and does not say what to do: {text}");
                return must_tell_the_way(machine, text);
            }
            match read(machine.http_address(), COUNTS).and_then(|row| row[0].as_u64()) {
                count if count >= Some(wanted) => Ok(()),
                count => Err(format!(
                    "it serves {count:?} rows instead of {wanted}, with the members {:?}",
                    machine.members()
                )),
            }
        })
        .or_else(|last| {
            failure("second cluster", format!("{} was started without its data: {last}", name(at)))
        })
    }

    /// One member is read: every acknowledged row exists once.
    pub fn check_rows(&self) -> Result<(), Failure> {
        if let Some(text) = self.book.blind.lock().expect("nobody panics with the lock").first() {
            return failure("rows", text.clone());
        }
        let (acknowledged, ready) = (self.writes(), self.model.ready());
        let Some(at) = ready.get(acknowledged % ready.len().max(1)) else { return Ok(()) };
        let node = self.machines[*at].http_address();
        let Some(row) = wait(READY_LIMIT, || read(node, COUNTS)) else {
            return failure("no reads", format!("{node} answers no linearizable read"));
        };
        let (all, distinct) = (row[0].as_u64().unwrap_or(0), row[1].as_u64().unwrap_or(0));
        if all == distinct && distinct >= acknowledged as u64 {
            return Ok(());
        }
        let found = format!("there are {all}, {distinct} of them different");
        failure("rows", format!("{acknowledged} rows were acknowledged; {found}"))
    }

    /// For the end, when there are no more writes: every database has every acknowledged row once,
    /// and the nodes themselves find no difference.
    pub fn check_copies(&self) -> Result<(), Failure> {
        let (acknowledged, ready) = (self.book.acknowledged(), self.model.ready());
        self.await_same_index(&ready)?;
        for machine in ready.iter().map(|at| &self.machines[*at]) {
            let Some(held) = held(machine) else {
                return failure("no reads", format!("{} does not show its copy", machine.name));
            };
            let missing = acknowledged.iter().find(|key| !held.contains_key(key));
            let doubled = held.iter().find(|(_, count)| **count != 1);
            if missing.is_some() || doubled.is_some() {
                let text =
                    format!("row {missing:?} is missing, row {doubled:?} is there more than once");
                return failure("rows", format!("the copy of {}: {text}", machine.name));
            }
        }
        if ready.len() > 1 {
            verify(&self.machines[ready[0]], ready.len()).or_else(|text| {
                failure("verify", format!("POST /verify through {}: {text}", name(ready[0])))
            })?;
        }
        self.no_alarm()?;
        match self.machines.iter().find(|it| it.runs() && it.dir.join("quarantine").exists()) {
            Some(machine) => failure("alarm", format!("{} is in quarantine", machine.name)),
            None => Ok(()),
        }
    }

    fn no_alarm(&self) -> Result<(), Failure> {
        for machine in &self.machines {
            if let Some(line) = machine.logged(&health::ALARMS).first() {
                return failure("alarm", format!("{}: {line}", machine.name));
            }
        }
        Ok(())
    }
}

/// How often each row occurs in the database of a node.
fn held(machine: &Machine) -> Option<BTreeMap<u64, u64>> {
    let body = r#"["SELECT k, count(*) FROM done GROUP BY k"]"#;
    let (_, json) = classify(machine.client(ANSWER_LIMIT).post("/db/query?level=none", body));
    json["results"].as_array()?;
    Some(rows(&json).iter().filter_map(|row| row[0].as_u64().zip(row[1].as_u64())).collect())
}

fn verify(machine: &Machine, count: usize) -> Result<(), String> {
    let report = health::ask(machine, VERIFY_LIMIT)?;
    // A member that is down has no hash.
    match health::equal_hashes(&report) {
        Some((told, asked)) if told >= count && (report["equal"] == true || told < asked) => Ok(()),
        _ => Err(report.to_string()),
    }
}
