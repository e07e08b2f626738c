//! The result of a divergence check, for the caller and for the log.

use crate::node::repair::quarantine::Hash;
use raft::Index;
use std::collections::BTreeMap;

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub index: Index,
    /// Hash by node id; `None`: the node did not respond in time.
    pub hashes: BTreeMap<String, Option<Hash>>,
    /// The hash that has won (`votes`); `None`: none has.
    pub majority: Option<Hash>,
}

impl Report {
    /// The nodes whose hash differs from the majority's.
    pub fn diverged(&self) -> Vec<&str> {
        let Some(majority) = self.majority else { return Vec::new() };
        let wrong =
            self.hashes.iter().filter(|(_, hash)| hash.is_some_and(|hash| hash != majority));
        wrong.map(|(id, _)| id.as_str()).collect()
    }

    /// The nodes that did not respond.
    pub fn missing(&self) -> Vec<&str> {
        self.hashes.iter().filter(|(_, hash)| hash.is_none()).map(|(id, _)| id.as_str()).collect()
    }

    /// Whether all hashes are equal; `None`: fewer than two of several nodes have responded.
    pub fn equal(&self) -> Option<bool> {
        let seen: Vec<&Hash> = self.hashes.values().flatten().collect();
        match seen.as_slice() {
            [_] if self.hashes.len() == 1 => Some(true),
            [] | [_] => None,
            [first, others @ ..] => Some(others.iter().all(|hash| hash == first)),
        }
    }
}

/// The hash of more than half of the nodes that responded, and of two at least: one node alone
/// proves nothing.
pub(super) fn majority<'a>(hashes: impl Iterator<Item = &'a Hash>) -> Option<Hash> {
    let mut counts: BTreeMap<Hash, usize> = BTreeMap::new();
    let mut total = 0;
    for hash in hashes {
        *counts.entry(*hash).or_default() += 1;
        total += 1;
    }
    counts.into_iter().find(|(_, count)| *count >= 2 && 2 * count > total).map(|(hash, _)| hash)
}

pub(super) fn log_report(report: &Report) {
    let index = report.index;
    let missing = report.missing();
    let silent = match missing.is_empty() {
        true => String::new(),
        false => format!("; no answer in time from {}", missing.join(", ")),
    };
    match (report.equal(), report.majority) {
        (Some(true), _) if report.hashes.len() == 1 => {
            log::info!(target: "store", "divergence check at index {index}: this replica is the only one");
        }
        (Some(true), _) => {
            log::info!(target: "store", "divergence check at index {index}: all replicas that answered are equal{silent}");
        }
        (Some(false), Some(_)) => {
            let diverged = report.diverged().join(", ");
            log::error!(target: "store", "divergence check at index {index}: the replicas of {diverged} differ{silent}");
        }
        (Some(false), None) => log::error!(
            target: "store",
            "divergence check at index {index}: the replicas differ, and no majority of them is equal{silent}. Compare the nodes' \
             databases, empty the directory of the wrong one, and start it again with -join"
        ),
        (None, _) => {
            log::warn!(target: "store", "divergence check at index {index}: nothing to compare{silent}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_needs_two_equal_replicas_and_more_than_half() {
        let (a, b, c) = ([1; 32], [2; 32], [3; 32]);
        assert_eq!(majority([a].iter()), None);
        assert_eq!(majority([a, b].iter()), None);
        assert_eq!(majority([a, a].iter()), Some(a));
        assert_eq!(majority([a, b, a].iter()), Some(a));
        assert_eq!(majority([a, b, c].iter()), None);
        assert_eq!(majority([a, a, b, b].iter()), None);
    }

    #[test]
    fn a_report_says_what_is_known_and_who_is_missing() {
        let (a, b) = (Some([1; 32]), Some([2; 32]));
        let report = |hashes: &[Option<Hash>]| {
            let hashes: BTreeMap<_, _> =
                hashes.iter().zip(1..).map(|(hash, n)| (format!("n{n}"), *hash)).collect();
            let majority = majority(hashes.values().flatten());
            let report = Report { index: Index(1), hashes, majority };
            (report.equal(), report.diverged().join(" "), report.missing().join(" "))
        };
        let said =
            |equal, diverged: &str, missing: &str| (equal, diverged.to_owned(), missing.to_owned());
        assert_eq!(report(&[a]), said(Some(true), "", ""), "a node alone is equal to itself");
        assert_eq!(report(&[None]), said(None, "", "n1"));
        assert_eq!(report(&[a, None]), said(None, "", "n2"), "nothing to compare");
        assert_eq!(report(&[a, b]), said(Some(false), "", ""), "nobody knows which is right");
        assert_eq!(report(&[a, a, None]), said(Some(true), "", "n3"));
        assert_eq!(report(&[a, b, a]), said(Some(false), "n2", ""));
    }
}
