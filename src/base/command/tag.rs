//! The kinds of commands, as the log numbers them. No match here has a wildcard, so the compiler
//! asks each question about a new kind.

use super::Action;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Tag {
    Execute = 1,
    Request = 2,
    Barrier = 3,
    Vacuum = 4,
    Optimize = 5,
    Hash = 6,
    Verdict = 7,
    Script = 8,
    LoadChunk = 9,
    LoadCommit = 10,
    Skip = 11,
    KeepChanges = 12,
    ChangesSent = 13,
    UseExtensions = 14,
    Configure = 15,
    Batch = 16,
    Commit = 17,
    LoadScript = 19,
    Decide = 20,
    Reserve = 21,
}

impl Tag {
    pub fn of(action: &Action) -> Tag {
        match action {
            Action::Execute(_) => Tag::Execute,
            Action::Request(_) => Tag::Request,
            Action::Barrier => Tag::Barrier,
            Action::Vacuum => Tag::Vacuum,
            Action::Optimize { .. } => Tag::Optimize,
            Action::Hash => Tag::Hash,
            Action::Verdict { .. } => Tag::Verdict,
            Action::Script(_) => Tag::Script,
            Action::LoadChunk(_) => Tag::LoadChunk,
            Action::LoadCommit(_) => Tag::LoadCommit,
            Action::LoadScript(_) => Tag::LoadScript,
            Action::Skip { .. } => Tag::Skip,
            Action::KeepChanges(_) => Tag::KeepChanges,
            Action::ChangesSent(_) => Tag::ChangesSent,
            Action::UseExtensions(_) => Tag::UseExtensions,
            Action::Configure(_) => Tag::Configure,
            Action::Batch(_) => Tag::Batch,
            Action::Commit(_) => Tag::Commit,
            Action::Decide(_) => Tag::Decide,
            Action::Reserve(_) => Tag::Reserve,
        }
    }

    pub fn from_byte(byte: u8) -> Option<Tag> {
        const ALL: [Tag; 20] = [
            Tag::Execute,
            Tag::Request,
            Tag::Barrier,
            Tag::Vacuum,
            Tag::Optimize,
            Tag::Hash,
            Tag::Verdict,
            Tag::Script,
            Tag::LoadChunk,
            Tag::LoadCommit,
            Tag::Skip,
            Tag::KeepChanges,
            Tag::ChangesSent,
            Tag::UseExtensions,
            Tag::Configure,
            Tag::Batch,
            Tag::Commit,
            Tag::LoadScript,
            Tag::Decide,
            Tag::Reserve,
        ];
        ALL.into_iter().find(|tag| *tag as u8 == byte)
    }

    /// The tag of an encoded command. Nothing else of it is checked.
    pub fn peek(command: &[u8]) -> Option<Tag> {
        Tag::from_byte(*command.get(1)?)
    }

    /// The command runs a client's statements.
    pub fn has_sql(self) -> bool {
        match self {
            Tag::Execute
            | Tag::Request
            | Tag::Script
            | Tag::LoadScript
            | Tag::Batch
            | Tag::Commit => true,
            Tag::Barrier
            | Tag::Vacuum
            | Tag::Optimize
            | Tag::Hash
            | Tag::Verdict
            | Tag::LoadChunk
            | Tag::LoadCommit
            | Tag::Skip
            | Tag::KeepChanges
            | Tag::ChangesSent
            | Tag::UseExtensions
            | Tag::Configure
            | Tag::Decide
            | Tag::Reserve => false,
        }
    }

    /// The command may change what a transaction reads or how it runs.
    pub fn is_write(self) -> bool {
        match self {
            Tag::Execute
            | Tag::Request
            | Tag::Vacuum
            | Tag::Optimize
            | Tag::Script
            | Tag::LoadCommit
            | Tag::Skip
            | Tag::UseExtensions
            | Tag::Configure
            | Tag::Batch
            | Tag::Commit
            | Tag::LoadScript
            // While changes are kept, SQLite empties a table row by row, with another row hash.
            | Tag::KeepChanges
            | Tag::Reserve => true,
            Tag::Decide
            | Tag::Barrier
            | Tag::Hash
            | Tag::Verdict
            | Tag::LoadChunk
            | Tag::ChangesSent => false,
        }
    }
}
