//! What `ferrolite status` concludes from the responses, as JSON and as text. It asks nothing.

use super::fleet;
use super::survey::{Member, Survey};
use ferrolite_base::text::time::parse_us;
use ferrolite_base::text::{columns, duration, escape_controls};
use serde::Serialize;
use serde_json::Value;
use std::fmt::{self, Write};
use std::time::Duration;

/// With fewer days left, a certificate gets a warning, as in the log and the alert rules.
const DAYS_LEFT_MIN: i64 = 14;

#[derive(Serialize)]
pub(super) struct Report {
    /// No person is needed.
    pub ok: bool,
    leader: Option<String>,
    /// Why a voter of higher priority does not lead yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    handover: Option<String>,
    feature_level: Option<u64>,
    foreign_keys: Option<bool>,
    /// That of the node that was named. Release 0.7.0 does not tell it.
    transaction_mode: Option<Value>,
    members: Vec<MemberState>,
    /// The part `edge` of `/status`, if the node is an edge replica.
    edge: Option<Value>,
    /// The part `outbox`, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    outbox: Option<Value>,
    /// The edge replicas that follow the cluster, as `GET /edges` lists them.
    edges: Vec<Value>,
    /// `None`: the leader could not be asked.
    backups: Option<Vec<Backup>>,
    alarms: Vec<Alarm>,
    /// Warnings do not affect `ok`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    /// What could not be found out.
    unknown: Vec<String>,
}

#[derive(Serialize)]
struct MemberState {
    id: String,
    role: &'static str,
    url: Option<String>,
    version: Option<String>,
    reachable: bool,
    /// Entries that it lacks of those that the leader has committed.
    lag_entries: Option<u64>,
    transaction_mode: Option<Value>,
}

#[derive(Serialize)]
struct Backup {
    kind: &'static str,
    destination: Option<String>,
    /// `None`: this leader has stored none yet, or none with a write in it.
    time: Option<String>,
}

#[derive(Serialize)]
struct Alarm {
    node: String,
    name: String,
    detail: String,
}

fn text(value: &Value) -> Option<String> {
    value.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}

fn alarms_of<'a>(node: &'a str, status: &'a Value) -> impl Iterator<Item = Alarm> + 'a {
    status["alarms"].as_array().into_iter().flatten().map(|alarm| Alarm {
        node: node.to_owned(),
        name: text(&alarm["name"]).unwrap_or_default(),
        detail: text(&alarm["detail"]).unwrap_or_default(),
    })
}

fn warnings_of(node: &str, status: &Value) -> Vec<String> {
    let expiry = |(flag, path)| {
        // One that has expired is an alarm.
        let days = status.pointer(path)?.as_i64().filter(|it| (0..DAYS_LEFT_MIN).contains(it))?;
        Some(format!(
            "the certificate of {flag}, or its CA, expires in {days} days: replace the file. For a \
             site of init, run ferrolite init -renew SITE"
        ))
    };
    let ends = [
        ("-http-cert", "/http/tls/cert_days_left"),
        ("-node-cert", "/mux/protection/certificate_days_left"),
    ];
    let all = status["warnings"].as_array().into_iter().flatten().filter_map(text);
    all.chain(ends.into_iter().filter_map(expiry)).map(|it| format!("{node}: {it}")).collect()
}

fn backups_of(status: &Value) -> Vec<Backup> {
    let kinds = [
        ("periodic", "auto_backups", "upload_destination", "last_upload_time"),
        ("continuous", "continuous_backups", "place", "sent_time"),
    ];
    let of_kind = |(kind, part, destination, time): (_, _, _, &str)| {
        let part: &Value = status.get::<&str>(part)?;
        let time = text(part.get("newest_backup_time").unwrap_or(&part[time]))
            .filter(|it| parse_us(it).is_some_and(|us| us > 0));
        Some(Backup { kind, destination: part.get::<&str>(destination).and_then(text), time })
    };
    kinds.into_iter().filter_map(of_kind).collect()
}

/// Such as "standard, exclusive for 1 user".
fn describe_mode(mode: &Value) -> String {
    let counts = mode["users"].as_object().into_iter().flatten();
    let others = counts.filter(|(name, _)| mode["default"] != **name).map(|(name, count)| {
        format!(", {name} for {count} {}", if *count == 1 { "user" } else { "users" })
    });
    text(&mode["default"]).into_iter().chain(others).collect()
}

impl Member {
    fn known_status(&self) -> Option<&Value> {
        self.status.as_ref()?.as_ref().ok()
    }

    fn state(&self, leader: Option<&Member>) -> MemberState {
        let entry = &self.entry;
        let applied =
            self.known_status().and_then(|it| it["store"]["raft"]["applied_index"].as_u64());
        let committed = leader.and_then(|leader| leader.entry["raft_index"].as_u64());
        let index = applied.or(entry["raft_index"].as_u64());
        let version = text(&entry["version"]);
        MemberState {
            id: text(&entry["id"]).unwrap_or_default(),
            role: match (entry["leader"] == true, entry["voter"] == true) {
                (true, _) => "leader",
                (_, true) => "follower",
                _ => "read replica",
            },
            url: text(&entry["api_addr"]),
            version: version.map(|it| it.rsplit("+ferrolite.").next().unwrap_or(&it).to_owned()),
            reachable: entry["reachable"] == true,
            lag_entries: committed.zip(index).map(|(all, own)| all.saturating_sub(own)),
            transaction_mode: self
                .known_status()
                .and_then(|it| it.get("transaction_mode"))
                .cloned(),
        }
    }
}

impl Report {
    pub fn of(Survey { own, members, edges }: &Survey) -> Report {
        let leader =
            members.iter().find(|it| it.entry["leader"] == true && it.entry["reachable"] == true);
        let states: Vec<_> = members.iter().map(|member| member.state(leader)).collect();
        let own_id = text(&own["store"]["node_id"]).unwrap_or_else(|| "this node".to_owned());
        let edge = own.get("edge").cloned();
        // The node may be no member, because it has not joined yet or was removed.
        let mut alarms: Vec<_> = alarms_of(&own_id, own).collect();
        let mut warnings = warnings_of(&own_id, own);
        let mut unknown = Vec::new();
        let mut raise = |node: &str, name: &str, detail: String| {
            alarms.push(Alarm { node: node.to_owned(), name: name.to_owned(), detail });
        };
        // Nodes raise these two only after a while.
        if leader.is_none() && edge.is_none() {
            let why = match own["store"]["open"] == false {
                true => "its database is not open: it is starting, restoring a backup, or barred",
                false => "this node cannot reach a leader",
            };
            raise(&own_id, "no_leader", text(&own["store"]["no_leader"]).unwrap_or(why.to_owned()));
        }
        for (member, MemberState { id, .. }) in members.iter().zip(&states) {
            if member.status.is_none() && member.entry["voter"] == true {
                let why = text(&member.entry["error"]).unwrap_or_else(|| "no answer".to_owned());
                raise(id, "unreachable", why);
            }
        }
        for (member, MemberState { id, .. }) in members.iter().zip(&states) {
            match &member.status {
                Some(Ok(status)) if *id != own_id => {
                    alarms.extend(alarms_of(id, status));
                    warnings.extend(warnings_of(id, status));
                }
                Some(Err(why)) => unknown.push(format!("the alarms of {id}: {why}")),
                None if member.entry["voter"] != true => {
                    unknown.push(format!("the alarms of {id}: the cluster cannot reach it"));
                }
                _ => {}
            }
        }
        let mut has_no_leader = false;
        alarms.retain(|it| it.name != "no_leader" || !std::mem::replace(&mut has_no_leader, true));
        Report {
            ok: alarms.is_empty() && unknown.is_empty(),
            leader: leader.and_then(|leader| text(&leader.entry["id"])),
            handover: leader.and_then(|it| text(&it.known_status()?["leadership"]["reason"])),
            feature_level: own["upgrade"]["level"].as_u64(),
            foreign_keys: own["store"]["db_conf"]["fk_constraints"].as_bool(),
            transaction_mode: own.get("transaction_mode").cloned(),
            members: states,
            edge,
            outbox: own.get("outbox").cloned(),
            edges: edges.clone(),
            backups: leader.and_then(Member::known_status).map(backups_of),
            alarms,
            warnings,
            unknown,
        }
    }

    fn write_members(&self, out: &mut String) -> fmt::Result {
        let row =
            |MemberState { id, role, url, version, reachable, lag_entries, .. }: &MemberState| {
                let lag = match lag_entries {
                    _ if !reachable => "unreachable".to_owned(),
                    Some(entries) => entries.to_string(),
                    None => "-".to_owned(),
                };
                let [url, version] = [url, version].map(|it| it.as_deref().unwrap_or("-"));
                [id, *role, url, version, &lag].map(|it| escape_controls(it, &[]).into_owned())
            };
        let rows: Vec<_> = self.members.iter().map(row).collect();
        let lines = columns::aligned(["id", "role", "url", "version", "lag"], &rows);
        writeln!(out, "{}\n", lines.join("\n"))
    }

    /// Each member has its own, so those that differ are named.
    fn transaction_modes(&self) -> Vec<String> {
        let own = self.transaction_mode.as_ref().map(describe_mode);
        let other = |member: &MemberState| {
            let mode = describe_mode(member.transaction_mode.as_ref()?);
            (own.as_ref() != Some(&mode)).then(|| format!("on {}: {mode}", member.id))
        };
        own.iter().cloned().chain(self.members.iter().filter_map(other)).collect()
    }

    pub fn write(&self, out: &mut String) -> fmt::Result {
        if !self.members.is_empty() {
            self.write_members(out)?;
        }
        let mut line = |label: &str, text: &str| {
            writeln!(out, "{:<15}{}", format!("{label}:"), escape_controls(text, &[]))
        };
        if let Some(edge) = &self.edge {
            let field = |key: &str| text(&edge[key]).unwrap_or_default();
            line("Edge replica", &format!("{}, source {}", field("state"), field("source")))?;
            let age =
                edge["age_seconds"].as_f64().and_then(|it| Duration::try_from_secs_f64(it).ok());
            line("Age", &age.map_or("unknown".to_owned(), duration::format))?;
            text(&edge["error"]).iter().try_for_each(|error| line("Last error", error))?;
            self.outbox.iter().try_for_each(|it| line("Outbox", &fleet::outbox_counts(it)))?;
        } else {
            line("Leader", self.leader.as_deref().unwrap_or("none"))?;
            self.handover.iter().try_for_each(|reason| line("Handover", reason))?;
            self.feature_level.iter().try_for_each(|it| line("Feature level", &it.to_string()))?;
            self.transaction_modes().iter().try_for_each(|mode| line("Transactions", mode))?;
            if let Some(are_on) = self.foreign_keys {
                line("Foreign keys", if are_on { "on" } else { "off" })?;
            }
            match self.backups.as_deref() {
                None => line("Last backup", "unknown")?,
                Some([]) => line("Last backup", "no automatic backups are configured")?,
                Some(backups) => {
                    backups.iter().try_for_each(|Backup { kind, destination, time }| {
                        let time =
                            time.as_deref().unwrap_or("no write was backed up by this leader yet");
                        let destination = destination.as_deref().unwrap_or("-");
                        line("Last backup", &format!("{time} ({kind}, to {destination})"))
                    })?
                }
            }
        }
        self.unknown.iter().try_for_each(|text| line("Unknown", text))?;
        self.warnings.iter().try_for_each(|text| line("Warning", text))?;
        for Alarm { node, name, detail } in &self.alarms {
            line("Alarm", &format!("{node}: {name}: {detail}"))?;
        }
        if self.ok {
            line("Alarms", "none")?;
        }
        fleet::write(&self.edges, out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::text::time::ZERO;
    use serde_json::json;

    fn member(id: &str, is_voter: bool, status: Option<Result<Value, String>>) -> Member {
        let entry = json!({
            "id": id, "voter": is_voter, "leader": id == "a", "reachable": status.is_some(),
            "raft_index": 9, "version": "v10.3.0+ferrolite.0.4.0",
        });
        Member { entry, status }
    }

    fn report(other: Member) -> (Value, String) {
        let own = json!({
            "store": {"node_id": "a"}, "auto_backups": {"last_upload_time": ZERO},
            "continuous_backups": {"sent_time": "1970-01-01T00:00:00Z"},
        });
        let members = vec![member("a", true, Some(Ok(own.clone()))), other];
        let (report, mut text) =
            (Report::of(&Survey { own, members, edges: Vec::new() }), String::new());
        report.write(&mut text).unwrap();
        (serde_json::to_value(report).unwrap(), text)
    }

    #[test]
    fn a_person_is_needed_for_an_alarm_of_any_member_and_for_a_lost_voter() {
        let alarmed = json!({"alarms": [{"name": "clock", "detail": "it has\u{1b}[2J jumped"}]});
        let (found, text) = report(member("b", false, Some(Ok(alarmed))));
        assert_eq!((&found["ok"], &found["alarms"][0]["node"]), (&json!(false), &json!("b")));
        assert!(text.contains("b: clock: it has") && !text.contains('\u{1b}'), "{text}");
        assert_eq!(report(member("b", true, None)).0["ok"], false);
        // Unknown alarms are not the same as none.
        assert_eq!(report(member("b", false, None)).0["ok"], false);
        let (found, text) = report(member("b", true, Some(Err("no route".to_owned()))));
        assert!(found["ok"] == false && text.contains("the alarms of b: no route"), "{text}");
    }

    #[test]
    fn the_time_of_a_backup_is_shown_as_the_node_gives_it() {
        for time in ["2026-12-29T10:00:22Z", "2026-12-29T11:00:22+01:00", "2026-12-29T10:00:22.5Z"]
        {
            let backups = backups_of(&json!({"auto_backups": {"last_upload_time": time}}));
            assert_eq!(backups[0].time.as_deref(), Some(time));
        }
    }

    #[test]
    fn a_certificate_that_expires_soon_is_a_warning_and_no_alarm() {
        for (days, count) in [(-1, 0), (0, 2), (13, 2), (14, 0)] {
            let status = json!({
                "http": {"tls": {"cert_days_left": days}},
                "mux": {"protection": {"certificate_days_left": days}},
            });
            let (found, text) = report(member("b", true, Some(Ok(status))));
            assert_eq!(text.matches("b: the certificate of -").count(), count, "{text}");
            assert_eq!(found["ok"], true);
        }
    }

    #[test]
    fn a_member_with_another_transaction_mode_is_named() {
        let users = json!({"concurrent": 2, "exclusive": 1, "standard": 5});
        let status = json!({"transaction_mode": {"default": "standard", "users": users}});
        let (found, text) = report(member("b", true, Some(Ok(status))));
        let line = "Transactions:  on b: standard, concurrent for 2 users, exclusive for 1 user\n";
        assert!(found["ok"] == true && text.contains(line), "{text}");
    }

    #[test]
    fn lag_counts_what_a_member_has_not_applied() {
        let status = json!({"store": {"raft": {"applied_index": 2}}});
        let (found, text) = report(member("b", true, Some(Ok(status))));
        assert_eq!(found["members"][1]["lag_entries"], 7);
        assert_eq!(found["members"][1]["version"], "0.4.0");
        assert_eq!(text.matches("no write was backed up").count(), 2, "{text}");
    }
}
