//! Asks other nodes which history they have, and answers that question. `histories` judges the
//! answers.
//!
//! ```text
//! question = {"entry": index or null, "conflict": the caller's address or null}
//! answer   = {"address", "epoch", "leader", "voters", "replicas", "seeks", "entry"}
//!            only the first two while the store is closed
//! ```
//!
//! Earlier releases refuse the call. Of them, only `Call::Meta` is known.

use super::step::{Context, Step, ask_all, read_entry};
use crate::net::call::{Call, CallAnswer, NodeInfo};
use crate::net::handshake::printable;
use crate::node::epoch::{Epoch, Mark};
use raft::{Index, Member, NodeId, Suffrage};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

/// What another node says of itself.
#[derive(Clone, Debug, Default)]
pub(super) struct Neighbour {
    /// Where it has answered.
    pub address: String,
    pub info: NodeInfo,
    /// Its own idea of its address.
    pub advertised: Option<String>,
    /// The address of its leader.
    pub leader: Option<String>,
    /// As its directory has it, also while its store is closed.
    pub epoch: Option<Epoch>,
    /// The members of its cluster; learners count as voters.
    pub voters: Vec<String>,
    pub replicas: Vec<String>,
    /// It would give up its unused cluster for one that it finds.
    pub seeks: bool,
    /// Its entry at the index in the question.
    pub entry: Option<Mark>,
}

impl Neighbour {
    fn new(address: String, info: NodeInfo, answer: &Value) -> Neighbour {
        let text = |key: &str| answer[key].as_str().map(printable);
        let ids = |key: &str| serde_json::from_value(answer[key].clone()).unwrap_or_default();
        let epoch = Epoch::from_json(&answer["epoch"]);
        Neighbour {
            advertised: text("address"),
            leader: text("leader"),
            epoch: epoch.filter(|epoch| info.cluster.is_none_or(|it| it == epoch.cluster)),
            voters: ids("voters"),
            replicas: ids("replicas"),
            seeks: answer["seeks"] == true,
            entry: answer["entry"].as_str().and_then(Mark::parse),
            address,
            info,
        }
    }

    pub fn lists(&self, node: &NodeId) -> bool {
        self.voters.iter().chain(&self.replicas).any(|id| **id == *node.0)
    }

    /// Whether it has the id or the address of this member.
    pub fn stands_for(&self, member: &Member) -> bool {
        *member.id.0 == *self.info.id || *member.address == *self.address
    }

    /// For messages.
    pub fn name(&self) -> String {
        format!("node {} at {}", printable(&self.info.id), self.address)
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Question {
    pub entry: Option<Index>,
    /// The caller has found another history there, and wants that node to check it too.
    pub is_conflict: bool,
}

impl Context<'_> {
    /// Returns the nodes that answer at these addresses.
    pub(super) fn inquire(
        &self,
        addresses: Vec<String>,
        question: Question,
        timeout: Duration,
    ) -> Step<Vec<Neighbour>> {
        if addresses.is_empty() {
            return Step::Done(Vec::new());
        }
        let conflict = question.is_conflict.then_some(&self.settings.address);
        let text = json!({"entry": question.entry.map(|index| index.0), "conflict": conflict});
        let calls = addresses.iter().flat_map(|address| {
            [Call::Meta, Call::History(text.to_string())].map(|call| (address.clone(), call))
        });
        ask_all(calls.collect(), timeout).map(self, |_, answers| {
            let neighbour = |(address, answers): (String, &[_])| {
                let Ok(CallAnswer::Meta(info)) = &answers[0] else { return None };
                let answer = match &answers[1] {
                    Ok(CallAnswer::History(text)) => serde_json::from_str(text).ok(),
                    _ => None,
                };
                Some(Neighbour::new(address, info.clone(), &answer.unwrap_or_default()))
            };
            addresses.into_iter().zip(answers.chunks(2)).filter_map(neighbour).collect()
        })
    }

    /// As `inquire`, and also asks the leaders that those nodes name.
    pub(super) fn inquire_with_leaders(
        &self,
        addresses: Vec<String>,
        timeout: Duration,
    ) -> Step<Vec<Neighbour>> {
        let mut asked = BTreeSet::from_iter(addresses);
        asked.remove(&self.settings.address);
        let first = self.inquire(asked.iter().cloned().collect(), Question::default(), timeout);
        first.then(self, move |cx, first| {
            let mut leaders: BTreeSet<_> =
                first.iter().filter_map(|it| it.leader.clone()).collect();
            leaders.retain(|it| !asked.contains(it) && *it != cx.settings.address);
            let more = cx.inquire(Vec::from_iter(leaders), Question::default(), timeout);
            more.map(cx, move |cx, mut all| {
                all.splice(..0, first);
                // This node may be among the targets, under another name of its address.
                all.retain(|it| it.advertised.as_ref() != Some(&cx.settings.address));
                all
            })
        })
    }

    pub(super) fn on_history(&self, question: &str) -> Step<CallAnswer> {
        let question: Value = serde_json::from_str(question).unwrap_or_default();
        if let Some(address) = question["conflict"].as_str() {
            self.suspect(printable(address));
        }
        let epoch = Epoch::read_any(&self.settings.data_dir).map(|epoch| epoch.to_json());
        let mut answer = json!({"address": self.settings.address, "epoch": epoch});
        let Some(own) = self.own_history() else {
            return Step::Done(CallAnswer::History(answer.to_string()));
        };
        let (replicas, voters): (Vec<_>, Vec<_>) =
            own.members.iter().partition(|member| member.suffrage == Suffrage::NonVoter);
        for (key, members) in [("voters", voters), ("replicas", replicas)] {
            answer[key] = members.iter().map(|member| &*member.id.0).collect();
        }
        answer["leader"] = json!(own.leader);
        answer["seeks"] = json!(own.seeks(&self.settings));
        let entry = question["entry"].as_u64().map_or(Step::Done(None), |it| read_entry(Index(it)));
        entry.map(self, move |_, entry| {
            answer["entry"] = json!(entry.map(|entry| entry.to_string()));
            CallAnswer::History(answer.to_string())
        })
    }
}
