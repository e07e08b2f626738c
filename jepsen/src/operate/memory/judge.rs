//! What clients were told, and which of that is right.

use super::wire::Digest;
use crate::client::says_unknown;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

/// The latest refusal, after the end of the upload.
pub(super) const REFUSAL_LIMIT: Duration = Duration::from_secs(5);
/// A refusal names its cause with one of these.
const CAUSES: [&str; 14] = [
    "memory",
    "limit",
    "too large",
    "too big",
    "too long",
    "too many",
    "too much",
    "exceed",
    "larger than",
    "more than",
    "overloaded",
    "is full",
    "at most",
    "may have",
];
/// Refusals that have nothing to do with memory: conflicts, elections on a busy machine, and the
/// turns that imports, loads and backups wait for.
const OTHER_CAUSES: [&str; 8] = [
    "database is locked",
    "not leader",
    "leader not found",
    "leadership",
    "store not ready",
    "imports",
    "another load",
    "backups",
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Told {
    Done,
    /// With the time since the end of the upload.
    Refused(String, Duration),
    /// The node says that it does not know the outcome.
    Unknown(String),
    /// The connection has ended without a complete answer.
    Nothing(String),
}

impl Told {
    pub(super) fn of(response: io::Result<Digest>) -> Told {
        match response.map(|it| (it.error(), it.wait)) {
            Ok((None, _)) => Told::Done,
            Ok((Some(text), _)) if says_unknown(&text) || text.contains("queue wait timeout") => {
                Told::Unknown(text)
            }
            Ok((Some(text), wait)) => Told::Refused(text, wait),
            Err(e) => Told::Nothing(e.to_string()),
        }
    }

    /// The text and the wait of a refusal that the campaign is about.
    pub(super) fn refusal(&self) -> Option<(&str, Duration)> {
        match self {
            Told::Refused(text, wait) if !has_other_cause(text) => Some((text, *wait)),
            _ => None,
        }
    }

    /// The text of a refusal that does not say why. SQLite's bare words name no limit.
    pub(super) fn riddle(&self) -> Option<&str> {
        let is_clear = |text: &str| {
            !text.ends_with("out of memory") && CAUSES.iter().any(|cause| text.contains(cause))
        };
        self.refusal().map(|(text, _)| text).filter(|text| !is_clear(text))
    }
}

pub(super) fn has_other_cause(text: &str) -> bool {
    OTHER_CAUSES.iter().any(|cause| text.contains(cause))
}

/// The latest refusal, if it is late even without the time in which the machine held a node up.
pub(super) fn late(all: &[Told], held_up: Duration) -> Option<(&str, Duration)> {
    let latest = all.iter().filter_map(Told::refusal).max_by_key(|(_, wait)| *wait);
    latest.filter(|(_, wait)| *wait > REFUSAL_LIMIT + held_up)
}

/// A line for the script.
pub(super) fn summary(all: &[Told]) -> String {
    let mut kinds = BTreeMap::<String, (usize, Duration)>::new();
    for told in all {
        let (text, wait) = match told {
            Told::Done => ("done".into(), Duration::ZERO),
            Told::Refused(text, wait) => (format!("refused: {text:.240}"), *wait),
            Told::Unknown(text) => (format!("unknown: {text:.240}"), Duration::ZERO),
            Told::Nothing(text) => (format!("no answer: {text}"), Duration::ZERO),
        };
        let kind = kinds.entry(text).or_default();
        *kind = (kind.0 + 1, kind.1.max(wait));
    }
    let line = |(text, (count, wait)): (String, (usize, Duration))| match wait.is_zero() {
        true => format!("{count} {text}"),
        false => format!("{count} {text} (within {wait:.1?})"),
    };
    Vec::from_iter(kinds.into_iter().take(5).map(line)).join(" | ")
}

/// How many rows the table of a write may have.
pub(super) struct Account {
    pub(super) table: String,
    /// The rows of one request.
    rows: usize,
    is_atomic: bool,
    pub(super) acknowledged: usize,
    in_doubt: usize,
}

impl Account {
    pub(super) fn new(table: String, rows: usize, is_atomic: bool) -> Account {
        Account { table, rows, is_atomic, acknowledged: 0, in_doubt: 0 }
    }

    /// `is_final`: the cluster cannot reject the write after it was accepted.
    pub(super) fn record(&mut self, told: &Told, is_final: bool) {
        match told {
            Told::Done if is_final => self.acknowledged += 1,
            Told::Refused(..) if self.is_atomic => {}
            _ => self.in_doubt += 1,
        }
    }

    pub(super) fn check(&self, found: usize) -> Result<(), String> {
        let Account { table, rows, acknowledged, in_doubt, .. } = self;
        let range = acknowledged * rows..=(acknowledged + in_doubt) * rows;
        if range.contains(&found) && (!self.is_atomic || found.is_multiple_of(*rows)) {
            return Ok(());
        }
        Err(format!(
            "{table} has {found} rows, after {acknowledged} acknowledged writes of {rows} rows \
             and {in_doubt} in doubt"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(text: &str, seconds: u64) -> Told {
        Told::Refused(text.into(), Duration::from_secs(seconds))
    }

    #[test]
    fn a_table_has_whole_writes_with_all_that_are_acknowledged_and_none_that_is_refused() {
        let allowed = |is_atomic| {
            let mut account = Account::new("t".into(), 2, is_atomic);
            for told in [Told::Done, refused("too big", 0), Told::Nothing("reset".into())] {
                account.record(&told, true);
            }
            Vec::from_iter((0..9).filter(|rows| account.check(*rows).is_ok()))
        };
        assert_eq!(allowed(true), [2, 4]);
        assert_eq!(allowed(false), [2, 3, 4, 5, 6]);
    }

    #[test]
    fn a_refusal_is_late_only_by_the_fault_of_the_node() {
        let all = [Told::Done, refused("database is locked", 30), refused("too big", 7)];
        assert_eq!(late(&all, Duration::from_secs(1)), Some(("too big", Duration::from_secs(7))));
        assert_eq!(late(&all, Duration::from_secs(3)), None);
    }

    #[test]
    fn a_refusal_must_name_its_cause() {
        assert_eq!(refused("string or blob too big", 0).riddle(), None);
        assert_eq!(refused("out of memory", 0).riddle(), Some("out of memory"));
        assert_eq!(refused("500 internal error", 0).riddle(), Some("500 internal error"));
    }
}
