//! What a destination holds, as a table for people, or as JSON.

use super::catalog::{Backups, Point, Range};
use super::fingerprint::Fingerprint;
use crate::backup::restore_test::Depth;
use ferrolite_base::text::columns::aligned;
use ferrolite_base::text::size::friendly;
use ferrolite_base::text::time;
use raft::{ClusterId, Index};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const COLUMNS: usize = 8;
const HEAD: [&str; COLUMNS] =
    ["from", "to", "from index", "to index", "base backups", "size", "build", "verified"];

/// Entries that a damaged object should hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Damage {
    pub cluster: ClusterId,
    pub first: Index,
    pub last: Index,
}

/// The objects of a cluster, or of one of its histories.
pub struct Part<'a> {
    pub cluster: ClusterId,
    pub history: Option<&'a str>,
    pub backups: &'a Backups,
    /// The objects that say which base backups have passed their restore tests.
    pub passed: &'a BTreeSet<String>,
}

/// Each part with the ranges of its log in which every moment can be restored. `damages`: all
/// that was found when every object was read; `None`: only names were read.
pub fn of_parts(parts: &[Part<'_>], damages: Option<&[Damage]>) -> String {
    let mut lines = Vec::new();
    for part in parts {
        let history = part.history.map(|id| format!(", history {id}")).unwrap_or_default();
        lines.push(format!("cluster {}{history}", part.cluster));
        let rows: Vec<_> = part.rows(damages).iter().map(Row::cells).collect();
        if rows.is_empty() {
            lines.push("  nothing that can be restored: no base backup is complete".to_owned());
            continue;
        }
        lines.extend(indented(HEAD, &rows));
    }
    lines.join("\n")
}

pub(super) fn parts_as_json(parts: &[Part<'_>], damages: Option<&[Damage]>) -> Value {
    let of_part = |part: &Part<'_>| {
        let ranges: Value = part.rows(damages).iter().map(Row::as_json).collect();
        json!({"cluster": part.cluster.to_string(), "history": part.history, "ranges": ranges})
    };
    parts.iter().map(of_part).collect()
}

/// Periodic backups: each with its name, the time when it was stored, its size, and whether it
/// could be restored.
pub fn of_periodic(rows: &[[String; 4]]) -> String {
    indented(["backup", "stored at", "size", "verified"], rows).join("\n")
}

struct Row {
    range: Range,
    build: &'static str,
    verified: &'static str,
}

impl Part<'_> {
    fn rows(&self, damages: Option<&[Damage]>) -> Vec<Row> {
        let own = [false, true].map(|fk| Fingerprint::now(fk).map(|it| it.digest()).ok());
        let row = |range: Range| {
            let is_within = |damage: &Damage| {
                damage.cluster == self.cluster
                    && damage.first <= range.to.index
                    && damage.last >= range.from.index
            };
            let bases = self.backups.bases.iter().rev().map(|base| &base.name);
            let newest_test = bases
                .filter(|base| (range.from.index..=range.to.index).contains(&base.applied.index))
                .find_map(|base| {
                    Depth::ALL.into_iter().find(|it| self.passed.contains(&base.passed(*it)))
                });
            let verified = match damages {
                None => newest_test.map_or("no", Depth::word),
                Some(damages) if damages.iter().any(is_within) => "damaged",
                Some(_) => "yes",
            };
            let build = if own.contains(&Some(range.rules)) { "this" } else { "another" };
            Row { range, build, verified }
        };
        self.backups.ranges().into_iter().map(row).collect()
    }
}

fn time_of(point: Point) -> Option<String> {
    (point.time_us != 0).then(|| time::utc_us(point.time_us))
}

impl Row {
    fn cells(&self) -> [String; COLUMNS] {
        let Row { range, build, verified } = self;
        let [from, to] = [range.from, range.to].map(|it| time_of(it).unwrap_or("-".to_owned()));
        [
            from,
            to,
            range.from.index.to_string(),
            range.to.index.to_string(),
            range.bases.to_string(),
            friendly(range.bytes),
            (*build).to_owned(),
            (*verified).to_owned(),
        ]
    }

    fn as_json(&self) -> Value {
        let Row { range, build, verified } = self;
        json!({
            "from_time": time_of(range.from), "to_time": time_of(range.to),
            "from_index": range.from.index.0, "to_index": range.to.index.0,
            "base_backups": range.bases, "bytes": range.bytes, "build": build, "verified": verified,
        })
    }
}

fn indented<const N: usize>(head: [&str; N], rows: &[[String; N]]) -> Vec<String> {
    aligned(head, rows).into_iter().map(|line| format!("  {line}")).collect()
}
