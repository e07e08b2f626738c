//! The decoded content of a Raft log entry. The applier thread builds an [`Item`] for each entry,
//! and uses its methods to cut the log into batches for `Writer::apply_batch`.

use super::long_entry::LongEntry;
use crate::fatal::Fatal;
use ferrolite_base::command::{Action, Command, DecodeError, Payload, Tag, codec};
use ferrolite_base::sys::{budget, long_writes};
use raft::{Entry, EntryKind, LogId};
use std::borrow::Cow;
use std::sync::Arc;

/// What a log entry holds for the state machine.
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant, reason = "a box would cost each command an allocation")]
pub enum Item {
    Command(Command),
    /// A command with SQL, still encoded. It is decoded for its application and dropped before the
    /// next one, so that all of them reuse the same memory.
    Encoded(Arc<[u8]>),
    /// See [`Item::unpacked`].
    Long(Arc<LongEntry>),
    /// A leader's first entry; only moves the applied index.
    Noop,
    /// A membership configuration, opaque here; kept with the applied index.
    Membership(Arc<[u8]>),
}

impl Item {
    /// Decodes a log entry. A command with SQL stays encoded until [`Item::open`].
    ///
    /// # Errors
    /// This build does not understand the command. It must not be skipped: this replica of the
    /// database would differ from the others for good. A command with SQL is checked only when it
    /// is applied.
    pub fn decode(entry: &Entry) -> Result<Item, DecodeError> {
        Ok(match entry.kind {
            EntryKind::Noop => Item::Noop,
            EntryKind::Membership => Item::Membership(Arc::clone(&entry.payload)),
            EntryKind::Command if codec::has_sql(&entry.payload) => {
                Item::Encoded(Arc::clone(&entry.payload))
            }
            EntryKind::Command => Item::Command(Command::decode(&entry.payload)?),
        })
    }

    /// Decodes a long command that is about to be applied, so that it is in memory only once. A
    /// commit needs no copy anyway, and this node may have no room for one of a still longer entry.
    #[must_use]
    pub fn unpacked(self) -> Item {
        if let Item::Encoded(bytes) = &self
            && bytes.len() > long_writes::LONG_BYTES
            && bytes.len() <= budget::get().write_bytes_max()
            && !codec::is_commit(bytes)
            && let Ok(command) = Command::decode(bytes)
        {
            return Item::Long(Arc::new(LongEntry::new(command, bytes.len())));
        }
        self
    }

    /// Gives the item with its command decoded. `id` is for the error message.
    pub fn open(&self, id: LogId) -> Result<Cow<'_, Item>, Fatal> {
        let bytes = match self {
            Item::Encoded(bytes) => bytes,
            Item::Long(long) => return Ok(Cow::Borrowed(long.item())),
            _ => return Ok(Cow::Borrowed(self)),
        };
        let command = Command::from_payload(Payload::Shared(Arc::clone(bytes))).map_err(|error| {
            let advice = "start a version of this program that knows such entries: nothing of it was applied";
            Fatal::new(format!("log entry {id} cannot be read: {error}")).with_advice(advice)
        })?;
        Ok(Cow::Owned(Item::Command(command)))
    }

    /// The command, if the item holds one and it is decoded.
    pub fn command(&self) -> Option<&Command> {
        match self {
            Item::Command(command) => Some(command),
            Item::Encoded(_) | Item::Long(_) | Item::Noop | Item::Membership(_) => None,
        }
    }

    /// The entry runs a client's statements.
    pub fn has_sql(&self) -> bool {
        match self {
            Item::Command(command) => Tag::of(&command.action).has_sql(),
            Item::Encoded(_) | Item::Long(_) => true,
            Item::Noop | Item::Membership(_) => false,
        }
    }

    /// The leader has marked the entry, so its commit waits for a check of disk space (`marks`).
    pub(super) fn is_marked(&self) -> bool {
        match self {
            Item::Command(command) => codec::is_marked_seed(command.seed),
            Item::Encoded(bytes) => codec::is_marked(bytes),
            Item::Long(long) => long.item().is_marked(),
            Item::Noop | Item::Membership(_) => false,
        }
    }

    /// The entry may exchange the database for another one. It must be alone in its batch, and
    /// [`Writer::take_load`](crate::Writer::take_load) must be called first.
    pub fn may_exchange(&self) -> bool {
        matches!(self, Item::Command(Command { action: Action::LoadCommit(_), .. }))
    }

    /// The entry changes which extensions of SQLite are used.
    pub fn changes_extensions(&self) -> bool {
        matches!(self, Item::Command(Command { action: Action::UseExtensions(_), .. }))
    }

    /// The entries after this one need a connection with other extensions or settings.
    pub fn reconnects(&self) -> bool {
        self.changes_extensions()
            || matches!(self, Item::Command(Command { action: Action::Configure(_), .. }))
    }

    /// The result of the entry may depend on extensions of SQLite.
    pub fn needs_extensions(&self) -> bool {
        let rebuilds = |action: &Action| matches!(action, Action::Vacuum | Action::Optimize { .. });
        self.has_sql() || matches!(self, Item::Command(command) if rebuilds(&command.action))
    }

    /// The entry must be the last of its batch, because something is done with exactly the database
    /// that it leaves.
    pub fn ends_batch(&self) -> bool {
        matches!(self, Item::Command(command) if command.action.ends_batch())
    }
}
