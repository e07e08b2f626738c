//! What other entries have done to a row, from the journal of the replay.
//!
//! The rows stay in the file. Memory holds only the position of each write, and a hash of its key.

use super::schema::{Storage, Table};
use super::{Entries, UndoError, script};
use crate::apply::changes::row_journal::{Event, Journal, Row, first_words};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::ops::RangeInclusive;

/// What later entries have done to the damaged columns of a row, from harmless to final.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fate {
    Untouched,
    /// An earlier undo has put the deleted row back.
    Restored,
    /// They were written back unchanged along with all others, as ORMs do.
    Saved,
    Rewritten,
    /// The key belongs to another row.
    Reused,
}

/// A row before and after the entries.
pub(super) type Change = (Option<Row>, Option<Row>);

/// A write of another entry meets a column that the listed entries have changed in its row.
pub(super) struct Meeting {
    pub column: usize,
    /// The write has changed that column too.
    pub is_changed: bool,
    /// Otherwise it has inserted or deleted the row.
    pub is_update: bool,
}

type Matters<'a> = dyn Fn(Meeting) -> bool + 'a;

pub(super) struct History<'a> {
    journal: &'a Journal,
    entries: &'a Entries,
    /// The script knows the entries up to this one. Later ones have arrived while it was made.
    pub known_until: u64,
    /// The script runs right after those, on the same cluster.
    pub is_current: bool,
    /// The position, the entry and the statement of each write, by table.
    writes: BTreeMap<String, Vec<(u64, u64, u64)>>,
    /// The entry and the first words of each change of the schema.
    definitions: Vec<(u64, Vec<String>)>,
    /// The undos that still stand, and what they have taken back, if they say it.
    undos: BTreeMap<u64, Option<Entries>>,
    /// A part of the log is missing, or a load has replaced the database.
    pub has_gap: bool,
}

impl<'a> History<'a> {
    pub fn read(
        journal: &'a Journal,
        entries: &'a Entries,
        (known_until, is_current): (u64, bool),
    ) -> io::Result<History<'a>> {
        let (writes, definitions, undos, has_gap) = Default::default();
        let mut history = History {
            journal,
            entries,
            known_until,
            is_current,
            writes,
            definitions,
            undos,
            has_gap,
        };
        let mut position = 0;
        let end = journal.flush()?;
        while position < end {
            let (Event { index, statement, subject, old, new, .. }, next) =
                Event::read(&journal.file, position)?;
            if old.or(new).is_some() {
                history.writes.entry(subject).or_default().push((position, index, statement));
            } else if let Some((_, rest)) = subject.split_once(script::SIGNATURE) {
                let undone = rest.split('\'').nth(1).and_then(Entries::parse);
                history
                    .undos
                    .retain(|undo, _| undone.as_ref().is_none_or(|it| !it.contains(*undo)));
                history.undos.insert(index, undone);
            } else {
                history.has_gap |= subject.is_empty();
                history.definitions.push((index, first_words(&subject)));
            }
            position = next;
        }
        Ok(history)
    }

    /// Whether the listed entries, or else the others, have written a row of the table.
    pub fn has_written(&self, is_listed: bool, table: &str) -> bool {
        self.writes_to(table).iter().any(|it| self.entries.contains(it.1) == is_listed)
    }

    /// Like `has_written`, for statements that have written none of the `sources`.
    pub fn has_written_without(&self, is_listed: bool, table: &str, sources: &[&str]) -> bool {
        let is_apart = |statement: u64| {
            let find = |it: &&str| self.writes_to(it).binary_search_by_key(&statement, |it| it.2);
            sources.iter().all(|it| find(it).is_err())
        };
        let mut writes = self.writes_to(table).iter();
        writes.any(|it| self.entries.contains(it.1) == is_listed && is_apart(it.2))
    }

    fn writes_to(&self, table: &str) -> &[(u64, u64, u64)] {
        self.writes.get(&table.to_ascii_lowercase()).map_or(&[], Vec::as_slice)
    }

    /// Like `has_written`, for DDL that begins with all of these words, in any order.
    pub fn has_defined(&self, is_listed: bool, words: &[&str]) -> bool {
        self.definitions.iter().any(|(index, all)| {
            self.entries.contains(*index) == is_listed
                && words.iter().all(|word| all.iter().any(|it| it.eq_ignore_ascii_case(word)))
        })
    }

    pub fn is_rebuilt(&self, table: &str) -> bool {
        ["drop", "rename"].iter().any(|verb| self.has_defined(false, &[verb, "table", table]))
    }

    /// The writes to a table, by these columns. Without `updates`, only inserts and deletions.
    pub fn of(&'a self, table: &Table, key: &[usize], updates: bool) -> io::Result<Writes<'a>> {
        let is_full_text = table.storage == Storage::FullText;
        let name = table.name.to_ascii_lowercase() + if is_full_text { "_content" } else { "" };
        let mut writes = Writes {
            history: self,
            all: self.writes_to(&name),
            key: key.to_vec(),
            skipped: usize::from(is_full_text || !table.has_rowid),
            width: table.columns.len(),
            added: table.added.clone(),
            values: (usize::from(table.has_rowid)..table.columns.len())
                .filter(|at| !key.contains(at))
                .collect(),
            // A rebuild gives new rowids to the same rows.
            is_by_rowid: table.is_rowid(key) && !(table.has_rowid && self.is_rebuilt(&table.name)),
            knows_deletions: updates && !self.has_gap && !self.is_rebuilt(&table.name),
            index: Vec::new(),
            reused: RefCell::default(),
        };
        for &(position, index, _) in writes.all {
            let event = writes.read(position)?;
            let [old, new] = [event.old, event.new].map(|row| Some(hash(&writes.key_of(&row?))));
            let keys = if old == new { [old.filter(|_| updates), None] } else { [old, new] };
            writes.index.extend(keys.into_iter().flatten().map(|key| (key, position, index)));
        }
        writes.index.sort_unstable();
        Ok(writes)
    }
}

fn hash(key: &Row) -> u64 {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish()
}

pub(super) struct Writes<'a> {
    history: &'a History<'a>,
    /// The position, the entry and the statement of each write, in their order.
    all: &'a [(u64, u64, u64)],
    key: Vec<usize>,
    /// Which cells of an event are the columns of the [`Table`].
    skipped: usize,
    width: usize,
    /// The values of the last columns in the events from before those were added.
    added: Row,
    /// The columns beside the key and the rowid.
    values: Vec<usize>,
    is_by_rowid: bool,
    /// Otherwise an insert without a deletion before it may have put the same row back.
    knows_deletions: bool,
    /// The hash of the key, the position and the entry of each write, sorted.
    index: Vec<(u64, u64, u64)>,
    /// The answers of `is_reused` for keys with many writes, as each child asks again.
    reused: RefCell<HashMap<(Row, RangeInclusive<u64>), bool>>,
}

impl Writes<'_> {
    fn read(&self, position: u64) -> io::Result<Event> {
        let (mut event, _) = Event::read(&self.history.journal.file, position)?;
        event.set.drain(..self.skipped);
        for row in event.old.iter_mut().chain(&mut event.new) {
            row.drain(..self.skipped);
            // This keeps the number of columns that the table had then.
            event.set.resize(row.len().min(self.width), 0);
            row.resize_with(row.len().max(self.width - self.added.len()), Default::default);
            let missing = self.width.saturating_sub(row.len());
            row.extend_from_slice(&self.added[self.added.len() - missing..]);
            row.truncate(self.width);
        }
        event.is_assigned &= self.is_by_rowid;
        Ok(event)
    }

    pub fn key_of(&self, row: &Row) -> Row {
        self.key.iter().map(|at| row[*at].clone().shortened()).collect()
    }

    /// The parts of `index` for each key.
    fn rows(&self) -> impl Iterator<Item = &[(u64, u64, u64)]> {
        self.index.chunk_by(|one, other| one.0 == other.0)
    }

    /// The key of an element of `index`.
    fn key_at(&self, (wanted, position, _): &(u64, u64, u64)) -> io::Result<Row> {
        let Event { old, new, .. } = self.read(*position)?;
        let mut keys = old.iter().chain(&new).map(|it| self.key_of(it));
        Ok(keys.find(|it| hash(it) == *wanted).unwrap_or_default())
    }

    fn find(&self, key: &Row) -> &[(u64, u64, u64)] {
        let hash = hash(key);
        let rest = &self.index[self.index.partition_point(|it| it.0 < hash)..];
        &rest[..rest.partition_point(|it| it.0 == hash)]
    }

    /// Visits the writes under a key in their order. A change of the key shows as a deletion or an
    /// insert, and a REPLACE as an update of all columns.
    fn visit(&self, key: &Row, mut visit: impl FnMut(Event)) -> io::Result<()> {
        let mut held: Option<Event> = None;
        for (_, position, _) in self.find(key) {
            let mut event = self.read(*position)?;
            event.old.take_if(|row| self.key_of(row) != *key);
            event.new.take_if(|row| self.key_of(row) != *key);
            let is_plain = |it: &Event| !it.is_assigned && !it.set.contains(&1);
            match held.take() {
                Some(last)
                    if last.statement == event.statement
                        && last.new.is_none()
                        && is_plain(&last)
                        && is_plain(&event) =>
                {
                    event.old = last.old;
                    event.set.fill(1);
                }
                last => last.into_iter().for_each(&mut visit),
            }
            held = Some(event);
        }
        held.into_iter().for_each(visit);
        Ok(())
    }

    /// The first of the listed entries that has written under this key. 0 unless they have gaps.
    pub fn damaged_at(&self, key: &Row) -> u64 {
        let mut indexes = self.find(key).iter().map(|it| it.2);
        indexes.find(|it| self.history.entries.contains(*it)).unwrap_or(0)
    }

    /// Whether the key of a parent has gone to another row in the `span`.
    pub fn is_reused(&self, key: &Row, span: &RangeInclusive<u64>) -> io::Result<bool> {
        let question = (self.find(key).len() > 2).then(|| (key.clone(), span.clone()));
        let mut known = self.reused.borrow_mut();
        if let Some(answer) = question.as_ref().and_then(|it| known.get(it)) {
            return Ok(*answer);
        }
        let answer = self.fate(key, &[], span)? == Fate::Reused;
        known.extend(question.zip(Some(answer)));
        Ok(answer)
    }

    /// For each column, whether an entry after this one has changed it in a row.
    pub fn updated_after(&self, entry: u64) -> io::Result<Vec<bool>> {
        let mut all = vec![false; self.width];
        let lasts = self.rows().filter_map(<[_]>::last);
        for (_, position, _) in lasts.filter(|it| it.2 > entry) {
            let Some(row) = self.read(*position)?.new else { continue };
            self.visit(&self.key_of(&row), |Event { index, old, new, .. }| {
                if let Some((old, new)) = old.zip(new).filter(|_| index > entry) {
                    (0..self.width).for_each(|at| all[at] |= old[at] != new[at]);
                }
            })?;
        }
        Ok(all)
    }

    /// Whether a statement of another entry has written both under this key and to the table.
    pub fn is_written_with(&self, key: &Row, table: &str) -> io::Result<bool> {
        let others = self.history.writes_to(table);
        let mut found = false;
        self.visit(key, |Event { index, statement, .. }| {
            found |= !self.history.entries.contains(index)
                && index > self.damaged_at(key)
                && others.binary_search_by_key(&statement, |it| it.2).is_ok()
        })?;
        Ok(found)
    }

    /// The statements that have written only under these keys.
    pub fn statements_within(&self, keys: &[Row]) -> BTreeSet<u64> {
        let within = BTreeSet::from_iter(keys.iter().flat_map(|it| self.find(it)).map(|it| it.1));
        let statements = self.all.chunk_by(|one, other| one.2 == other.2);
        let chosen = statements.filter(|writes| writes.iter().all(|it| within.contains(&it.0)));
        chosen.map(|writes| writes[0].2).collect()
    }

    /// The statements of other entries that have written under this key since the listed ones.
    pub fn statements_since(&self, key: &Row) -> io::Result<BTreeSet<u64>> {
        let mut all = BTreeSet::new();
        self.visit(key, |it| match self.history.entries.contains(it.index) {
            true => all.clear(),
            false => _ = all.insert(it.statement),
        })?;
        Ok(all)
    }

    /// Whether these writes to one row have one of another entry between two listed ones.
    fn has_unlisted_between(&self, writes: &[(u64, u64, u64)]) -> bool {
        let is_listed = writes.iter().map(|it| self.history.entries.contains(it.2));
        is_listed.skip_while(|it| !it).skip_while(|it| *it).any(|it| it)
    }

    /// Whether a write that `matters` lies between two listed ones under this key.
    pub fn is_interleaved(&self, key: &Row, matters: &Matters<'_>) -> io::Result<bool> {
        if !self.has_unlisted_between(self.find(key)) {
            return Ok(false);
        }
        let mut damaged = vec![false; self.width];
        let (mut has_met, mut found) = (false, false);
        self.visit(key, |event| {
            let changed = differing(event.old.as_ref(), event.new.as_ref(), self.width);
            if self.history.entries.contains(event.index) {
                found |= has_met;
                damaged.iter_mut().zip(changed).for_each(|(all, it)| *all |= it);
            } else {
                let is_update = event.old.is_some() && event.new.is_some();
                let meeting = |column| Meeting { column, is_changed: changed[column], is_update };
                has_met |= (0..self.width).any(|at| damaged[at] && matters(meeting(at)));
            }
        })?;
        Ok(found)
    }

    /// Like `is_interleaved`, for any row.
    pub fn has_interleaved(&self, matters: &Matters<'_>) -> io::Result<bool> {
        for writes in self.rows().filter(|it| self.has_unlisted_between(it)) {
            if self.is_interleaved(&self.key_at(&writes[0])?, matters)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a listed entry has made a new row with this rowid.
    pub fn is_renewed(&self, key: &Row) -> io::Result<bool> {
        let mut found = false;
        self.visit(key, |it| found |= it.is_assigned && self.history.entries.contains(it.index))?;
        Ok(found)
    }

    /// Whether another entry in the `span` has given a row this key.
    pub fn is_given(&self, key: &Row, span: &RangeInclusive<u64>) -> io::Result<bool> {
        let mut found = false;
        self.visit(key, |Event { index, old, .. }| {
            found |= old.is_none() && span.contains(&index) && !self.history.entries.contains(index)
        })?;
        Ok(found)
    }

    /// What was last done under the key of a deleted row. An insert that was given its rowid has
    /// made a new row, whatever the values. Another key names a row, which may be deleted again.
    pub fn fate_of_deleted(
        &self,
        key: &Row,
        span: &RangeInclusive<u64>,
        if_none: Fate,
    ) -> io::Result<Fate> {
        let History { entries, undos, .. } = self.history;
        let mut fate = if_none;
        self.visit(key, |event| {
            fate = match undos.get(&event.index) {
                _ if entries.contains(event.index) => if_none,
                _ if !span.contains(&event.index) => fate,
                None if event.new.is_none() && !self.is_by_rowid => Fate::Rewritten,
                _ if event.old.is_some() => fate,
                _ if event.is_assigned => Fate::Reused,
                Some(Some(undone))
                    if undone.contains(entries.first().max(self.damaged_at(key))) =>
                {
                    Fate::Restored
                }
                _ => Fate::Untouched,
            };
        })?;
        Ok(fate)
    }

    /// What an update means for each column, if the `damaged` ones are to be restored.
    fn fates(&self, set: &[u8], old: &Row, new: &Row, damaged: &[bool]) -> Vec<Fate> {
        let values = || self.values.iter().filter(|at| **at < set.len());
        let is_save =
            values().all(|at| set[*at] == 1) && values().any(|at| damaged.get(*at) == Some(&false));
        let fate = |at: usize| match set.get(at) {
            None | Some(0) => Fate::Untouched,
            _ if is_save && old[at] == new[at] => Fate::Saved,
            _ => Fate::Rewritten,
        };
        (0..self.width).map(fate).collect()
    }

    /// What the other entries in the `span` have done to the row with this key. Another undo does
    /// not count, nor does what it has taken back. `damaged` is empty for a mere parent.
    pub fn fate(
        &self,
        key: &Row,
        damaged: &[bool],
        span: &RangeInclusive<u64>,
    ) -> io::Result<Fate> {
        let History { entries, undos, .. } = self.history;
        let indexes = self.find(key).iter().map(|it| it.2).filter(|it| span.contains(it));
        let undone = Vec::from_iter(indexes.filter_map(|it| undos.get(&it)?.as_ref()));
        let mut of_row = Fate::Untouched;
        let mut of_columns = vec![Fate::Untouched; self.width];
        let mut deleted = None;
        let mut is_inserted = false;
        self.visit(key, |Event { index, old, new, set, is_assigned, .. }| {
            let is_listed = entries.contains(index);
            let is_undo = undos.contains_key(&index);
            match (old, new) {
                _ if !span.contains(&index) || undone.iter().any(|it| it.contains(index)) => {}
                // What was written before this is the old value.
                (Some(old), Some(new)) if is_listed && !is_inserted => {
                    let changed = (0..self.width).filter(|at| old[*at] != new[*at]);
                    changed.for_each(|at| of_columns[at] = Fate::Untouched);
                }
                (old, _) if is_listed => is_inserted |= old.is_none(),
                (None, Some(new)) => {
                    // To its children, a row that one entry deletes and inserts is only replaced.
                    let is_same = |(old, entry): (Row, u64)| {
                        damaged.is_empty() && entry == index
                            || self.values.iter().all(|at| old[*at] == new[*at])
                    };
                    of_row = of_row.max(match deleted.take().map(is_same) {
                        _ if is_assigned => Fate::Reused,
                        None | Some(true) if is_undo => Fate::Untouched,
                        None if !self.knows_deletions => Fate::Untouched,
                        Some(true) => Fate::Rewritten,
                        _ => Fate::Reused,
                    });
                }
                _ if is_undo => {}
                (old, None) => deleted = old.zip(Some(index)),
                (Some(old), Some(new)) => {
                    let fates = self.fates(&set, &old, &new, damaged);
                    self.values
                        .iter()
                        .for_each(|at| of_columns[*at] = fates[*at].max(of_columns[*at]));
                    // A row may have nothing but its key.
                    if self.values.iter().all(|at| *at >= set.len()) && !damaged.contains(&false) {
                        of_row = of_row.max(Fate::Rewritten);
                    }
                }
            }
        })?;
        Ok(of_columns
            .into_iter()
            .zip(damaged)
            .filter(|it| *it.1)
            .fold(of_row, |all, it| all.max(it.0)))
    }

    /// Visits what the listed entries have done to each row, without what the entries between them
    /// have done. False: they have changed two rows under one key, or a value that a save between
    /// them may have meant.
    pub fn changes(
        &self,
        visit: &mut dyn FnMut(Change) -> Result<(), UndoError>,
    ) -> Result<bool, UndoError> {
        let is_listed = |it: &&(u64, u64, u64)| self.history.entries.contains(it.2);
        let mut firsts = Vec::from_iter(self.rows().filter_map(|it| it.iter().find(is_listed)));
        firsts.sort_unstable_by_key(|it| it.1);
        for first in firsts {
            let Some(change) = self.change(&self.key_at(first)?)? else { return Ok(false) };
            if change.0 != change.1 {
                visit(change)?;
            }
        }
        Ok(true)
    }

    fn change(&self, key: &Row) -> io::Result<Option<Change>> {
        let (mut old, mut new): Change = (None, None);
        let mut since = vec![Fate::Untouched; self.width];
        let mut is_replaced = false;
        let mut is_clear = true;
        self.visit(key, |event| {
            let damaged = differing(old.as_ref(), new.as_ref(), self.width);
            if !self.history.entries.contains(event.index) {
                let Some((from, to)) = event.old.zip(event.new) else { return is_replaced = true };
                let fates = self.fates(&event.set, &from, &to, &damaged);
                return since.iter_mut().zip(fates).for_each(|(it, fate)| *it = fate.max(*it));
            }
            let changed = differing(event.old.as_ref(), event.new.as_ref(), self.width);
            let is_other_row = std::mem::take(&mut is_replaced);
            let Event { old: from, new: mut to, .. } = event;
            match (&mut old, &new, from) {
                (Some(_), None, from) => is_clear &= from.is_none(),
                (old, new, from) if is_other_row || new.is_none() => *old = from,
                (Some(old), Some(new), Some(from)) => {
                    for (at, value) in from.into_iter().enumerate() {
                        is_clear &= !(damaged[at] && changed[at] && since[at] == Fate::Saved);
                        if !damaged[at] || changed[at] && since[at] > Fate::Saved {
                            old[at] = value;
                        } else if let Some(to) = to.as_mut().filter(|_| !changed[at]) {
                            to[at] = new[at].clone();
                        }
                    }
                }
                _ => {}
            }
            (0..self.width).filter(|at| changed[*at]).for_each(|at| since[at] = Fate::Untouched);
            new = to;
        })?;
        Ok(is_clear.then_some((old, new)))
    }
}

/// For each column, whether it differs. All do if a row is missing.
pub(super) fn differing(old: Option<&Row>, new: Option<&Row>, width: usize) -> Vec<bool> {
    (0..width).map(|at| old.zip(new).is_none_or(|(old, new)| old[at] != new[at])).collect()
}
