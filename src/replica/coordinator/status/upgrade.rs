//! The part `upgrade` of `/status`, and its alarms: the feature level and each member's build.

use crate::coordinator::Service;
use crate::node::NodeHandle;
use crate::node::upgrade::Roster;
use ferrolite_base::command::FeatureLevel;
use ferrolite_transport::net::{NetHandle, Profile};
use serde_json::{Map, Value, json};
use std::sync::atomic::Ordering;

pub struct UpgradeReport {
    pub node: NodeHandle,
    pub net: NetHandle,
    pub own_id: String,
}

impl Service for UpgradeReport {
    fn name(&self) -> &'static str {
        "upgrade"
    }

    fn status(&self) -> Value {
        let state = &self.node.shared().upgrade;
        state.is_watched.store(true, Ordering::Release);
        let roster = Roster::read(&self.node, &self.net, &self.own_id);
        let silent = state.silent.lock().clone();
        let mut held_by = roster.holds(silent.as_ref().map(|id| &*id.0));
        held_by.extend(state.obstacle.lock().clone());
        let nodes = roster.entries.iter().map(|entry| {
            (
                entry.member.id.to_string(),
                entry.profile.as_ref().map_or(Value::Null, Profile::to_json),
            )
        });
        json!({
            "level": roster.in_force.level.0,
            "level_newest": FeatureLevel::NEWEST.0,
            "held_by": held_by,
            "foreign_keys": roster.in_force.foreign_keys,
            "asks_about_foreign_keys": roster.in_force.asks_about_keys(),
            "requires_users": roster.in_force.requires_users,
            "time_zone": roster.in_force.zone.name(),
            "mixed_engines": roster.has_mixed_engines(),
            "nodes": nodes.collect::<Map<_, _>>(),
        })
    }

    fn alarms(&self) -> Vec<String> {
        let state = &self.node.shared().upgrade;
        let flags = Roster::read(&self.node, &self.net, &self.own_id).flag_warnings();
        // The warning may rest on an old profile.
        state.is_watched.fetch_or(!flags.is_empty(), Ordering::AcqRel);
        flags
    }
}
