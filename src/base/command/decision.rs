//! The leader's decision about a long statement (feature level 4) or a large transaction (level 6),
//! and its bytes. Pure functions.
//!
//! Layout (integers little-endian): entry u64, statement u32, ending u8 (0 done, 1 cancelled,
//! 2 timed out, 3 no space, 4 fits, 5 exempt, 6 no memory).

use super::DecodeError;
use super::bytes::Input;
use raft::Index;

/// A statement of a log entry. Ids rise in the order in which statements are applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct StatementId {
    pub entry: Index,
    pub number: u32,
}

/// How a long statement ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// It keeps the result that it has by itself, which may be an error.
    Done = 0,
    /// Somebody has asked for that.
    Cancelled = 1,
    /// It has run for longer than `-db-write-timeout`.
    TimedOut = 2,
    /// The disks have no room for its transaction, so it does not run. The number 0 stands for the
    /// whole entry, unless that holds queued writes.
    NoSpace = 3,
    /// It says nothing about this statement. The transactions that end before it may commit.
    Fits = 4,
    /// Level 7. It says nothing about this statement. The later transactions of its entry that
    /// begin before it need no decision unless they are large. It replaces an earlier exemption.
    Exempt = 5,
    /// Level 9. It has passed the memory limit on the leader, so it fails without being compiled.
    NoMemory = 6,
}

impl Ending {
    pub fn from_code(code: u8) -> Option<Ending> {
        let all = [
            Ending::Done,
            Ending::Cancelled,
            Ending::TimedOut,
            Ending::NoSpace,
            Ending::Fits,
            Ending::Exempt,
            Ending::NoMemory,
        ];
        all.into_iter().find(|it| *it as u8 == code)
    }

    /// Replicas may have run the statement already, and must roll back and begin anew.
    pub fn restarts(self) -> bool {
        matches!(self, Ending::NoSpace | Ending::NoMemory)
    }

    /// The statement fails, so a replay must know the decision.
    pub fn cancels(self) -> bool {
        !matches!(self, Ending::Done | Ending::Fits | Ending::Exempt)
    }
}

/// How a long statement of an earlier entry ends. All statements before it that have no decision
/// of their own are done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision {
    pub statement: StatementId,
    pub ending: Ending,
}

impl Decision {
    /// The transactions that end before this statement may commit.
    pub fn fits_to(&self) -> Option<StatementId> {
        let is_applied = self.ending == Ending::Done && self.statement.number == u32::MAX;
        (is_applied || matches!(self.ending, Ending::Fits | Ending::NoSpace))
            .then_some(self.statement)
    }

    /// Whether replicas may have committed this statement, so that it is too late for
    /// [`Ending::NoSpace`]. A cancellation stops some of them before their transaction is large.
    pub fn rules_out_refusal(&self, of: StatementId) -> bool {
        self.fits_to() > Some(of)
            || self.ending.cancels()
                && self.ending != Ending::NoMemory
                && self.statement.entry == of.entry
                && self.statement >= of
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.statement.entry.0.to_le_bytes());
        out.extend_from_slice(&self.statement.number.to_le_bytes());
        out.push(self.ending as u8);
    }

    pub(super) fn decode(input: &mut Input<'_>) -> Result<Decision, DecodeError> {
        let statement = StatementId { entry: Index(input.u64()?), number: input.u32()? };
        let code = input.u8()?;
        Ok(Decision { statement, ending: Ending::from_code(code).ok_or(DecodeError::Tag(code))? })
    }
}
