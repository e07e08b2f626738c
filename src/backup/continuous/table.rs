//! What a destination holds, as a table for people.

use super::catalog::{Backups, Point, Range};
use super::fingerprint::{Fingerprint, FingerprintDigest};
use crate::text::size::friendly;
use crate::text::time;
use raft::{ClusterId, Index};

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
}

/// Each part with the ranges of its log in which every moment can be restored. `damages`: all
/// that was found when every object was read; `None`: only names were read.
pub fn of_parts(parts: &[Part<'_>], damages: Option<&[Damage]>) -> String {
    let own =
        [false, true].map(|fk| Fingerprint::now(fk).map(|fingerprint| fingerprint.digest()).ok());
    let mut lines = Vec::new();
    for Part { cluster, history, backups } in parts {
        let history = history.map(|id| format!(", history {id}")).unwrap_or_default();
        lines.push(format!("cluster {cluster}{history}"));
        let is_in = |damage: &Damage, range: &Range| {
            damage.cluster == *cluster
                && damage.first <= range.to.index
                && damage.last >= range.from.index
        };
        let verified = |range: &Range| match damages {
            None => "no",
            Some(damages) if damages.iter().any(|damage| is_in(damage, range)) => "damaged",
            Some(_) => "yes",
        };
        let ranges = backups.ranges();
        let rows: Vec<_> = ranges.iter().map(|range| row(range, &own, verified(range))).collect();
        if rows.is_empty() {
            lines.push("  nothing that can be restored: no base backup is complete".to_owned());
            continue;
        }
        lines.extend(aligned(HEAD, &rows));
    }
    lines.join("\n")
}

/// Single backups: each with its name, the time when it was stored, its size, and whether it could
/// be restored.
pub fn of_singles(rows: &[[String; 4]]) -> String {
    aligned(["backup", "stored at", "size", "verified"], rows).join("\n")
}

fn row(range: &Range, own: &[Option<FingerprintDigest>], verified: &str) -> [String; COLUMNS] {
    let time = |point: Point| match point.time_us {
        0 => "-".to_owned(),
        time_us => time::utc_us(time_us),
    };
    let build = if own.contains(&Some(range.rules)) { "this" } else { "another" };
    [
        time(range.from),
        time(range.to),
        range.from.index.to_string(),
        range.to.index.to_string(),
        range.bases.to_string(),
        friendly(range.bytes),
        build.to_owned(),
        verified.to_owned(),
    ]
}

fn aligned<const N: usize>(head: [&str; N], rows: &[[String; N]]) -> Vec<String> {
    let head = head.map(str::to_owned);
    let all = || std::iter::once(&head).chain(rows);
    let width = |column: usize| all().map(|row| row[column].len()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..N).map(width).collect();
    let line = |row: &[String; N]| {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}"));
        format!("  {}", cells.collect::<Vec<_>>().join("  ")).trim_end().to_owned()
    };
    all().map(line).collect()
}
