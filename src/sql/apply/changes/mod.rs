//! Keeps what entries change, row by row, for clients that follow the changes.
//!
//! Applier thread only. The list of changes is part of the replicated state: it depends only on the
//! log, and it is written in the transaction of its cause. So all nodes have the same list, and no
//! crash can separate a change from its position in it. An entry of the log begins and ends the
//! list ([`KeepChanges`]). Without a list there is no hook, and nothing here costs time.
//!
//! # How a change gets into the list
//!
//! 1. While a statement runs, the hook notes its rows in `policy::captured_rows`.
//! 2. When it has ended, [`Changes::statement_ended`] adds the columns' names and keeps the records
//!    in memory, where savepoints can undo them.
//! 3. With the commit, or at the end of the entry, they are packed into chunks, and the chunks are
//!    written. Where a chunk ends depends only on the changes of the entry, and not on the commits
//!    in between.
//!
//! # What is not listed row by row
//!
//! Virtual tables have no rows for SQLite, and an entry can list at most [`ENTRY_BYTES_MAX`]. In
//! both cases the list names the table, and its readers must read it again. Our own SQL must never
//! fail because of what a client writes: without a list, the same entry would succeed.

pub(super) mod changed_tables;
pub(super) mod entry_changes;
pub(crate) mod row_journal;
pub(super) mod written_tables;

use crate::apply::changes::changed_tables::ChangedTables;
use crate::apply::changes::entry_changes::{DOING, EntryChanges, Listed, damaged, failed};
use crate::apply::observers::observer::{EntryEnd, EntryStart, Observer};
use crate::apply::observers::schema::{StatementInfo, may_fail_partly};
use crate::apply::rules::Rules;
use crate::fatal::Fatal;
use crate::own_table::changes::{
    Chunks, ENTRY_BYTES_MAX, ROW_CHUNK_BEHIND, ROW_CHUNK_FIRST, ROW_SETTING, Setting, index_of,
    row_behind, row_of,
};
use crate::policy::authorizer::RESERVED_TABLE;
use crate::policy::captured_rows::{self, on_row};
use crate::statement_cache::Cached;
use crate::{own_table, table_info};
use ferrolite_base::command::change::{ChunkHead, encode_replaced, encode_schema, split_record};
use ferrolite_base::command::{KeepChanges, time};
use ferrolite_sqlite::{Connection, PreparedStatement};
use raft::Index;
use std::collections::BTreeSet;

/// Most old chunks that one entry removes, so that an entry never takes long because of them. One
/// entry writes fewer.
const TRIM_ROWS_MAX: u64 = 2048;
const US_PER_SECOND: i64 = 1_000_000;

#[derive(Default)]
pub struct Changes {
    /// `None`: changes are not captured.
    list: Option<List>,
    entry: EntryChanges,
    /// The open transaction has written the list.
    is_written: bool,
}

/// What was true before a statement.
#[derive(Default)]
pub struct BeforeStatement {
    /// `total_changes` of the connection.
    total_changes: i64,
    /// The version of the schema, if the statement copies rows into a new table.
    schema: i64,
}

/// What has become of the rows of a statement.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RowsOutcome {
    Succeeded,
    /// The rows before its error remain.
    FailedPartly,
    FailedWholly,
    /// Up to feature level 4, where [`remains`] guesses.
    FailedSomehow,
}

struct List {
    setting: Setting,
    /// Entry time of the oldest chunk, if it is known.
    oldest_us: Option<i64>,
    put: PreparedStatement,
    tables: ChangedTables,
}

impl Changes {
    /// Continues the list that the database holds, if it holds one.
    pub fn open(connection: &Connection) -> Result<Changes, Fatal> {
        let mut changes = Changes::default();
        changes.follow_setting(connection)?;
        Ok(changes)
    }

    /// For the private connection of an open transaction, which keeps no list. SQLite runs some
    /// statements differently if there is a hook, so it gets one whenever the applier has one.
    pub(crate) fn of_overlay(connection: &Connection, rules: Rules) -> Result<Changes, Fatal> {
        if rules.is_reproducible && Setting::read(connection).map_err(failed)?.is_some() {
            connection.set_row_hook(Some(|_| ()));
        }
        Ok(Changes::default())
    }

    /// Reads from the database whether there is a list, and prepares the connection for it.
    fn follow_setting(&mut self, connection: &Connection) -> Result<(), Fatal> {
        let setting = Setting::read(connection).map_err(failed)?;
        match (setting, &mut self.list) {
            (Some(setting), Some(list)) => {
                list.setting = setting;
                list.oldest_us = None;
            }
            (Some(setting), None) => {
                connection.set_row_hook(Some(on_row));
                self.list = Some(List::new(connection, setting)?);
            }
            (None, _) => {
                connection.set_row_hook(None);
                self.list = None;
            }
        }
        Ok(())
    }

    /// Begins or ends the list, or changes its size, inside the open transaction. Statements that
    /// are prepared must be prepared again.
    pub fn keep(
        &mut self,
        connection: &Connection,
        index: Index,
        wanted: KeepChanges,
    ) -> Result<(), Fatal> {
        self.is_written = true;
        let chunks = format!("id >= {ROW_CHUNK_FIRST} AND id < {ROW_CHUNK_BEHIND}");
        if wanted.bytes_max == 0 {
            let sql = format!("DELETE FROM {RESERVED_TABLE} WHERE {chunks} OR id = {ROW_SETTING}");
            connection.execute(&sql).map_err(failed)?;
            return self.follow_setting(connection);
        }
        let before = self.list.as_ref().map(|list| list.setting);
        let setting = Setting {
            bytes_max: wanted.bytes_max,
            age_us_max: i64::from(wanted.age_max) * US_PER_SECOND,
            ..before.unwrap_or(Setting::new(index))
        };
        write_setting(&mut own_table::prepare_put(connection)?, &setting)?;
        self.follow_setting(connection)
    }

    /// Notes that the changes up to this entry were delivered, so that they may be trimmed.
    pub fn note_sent(&mut self, upto: Index) {
        if let Some(list) = &mut self.list {
            list.setting.sent = upto;
            self.is_written = true;
        }
    }

    /// How many bytes of changed rows the next statement may list.
    pub(super) fn capacity(&self) -> usize {
        match self.list {
            Some(_) => ENTRY_BYTES_MAX.saturating_sub(self.entry.listed().bytes),
            None => 0,
        }
    }

    /// To be called before each statement of a client.
    pub fn statement_begins(
        &self,
        connection: &Connection,
        info: StatementInfo,
    ) -> Result<BeforeStatement, Fatal> {
        if self.list.is_none() {
            return Ok(BeforeStatement::default());
        }
        let copies = info.facts.creates_table_as_select();
        Ok(BeforeStatement {
            total_changes: connection.total_changes(),
            schema: if copies { schema_version(connection)? } else { 0 },
        })
    }

    /// Adds what the statement has changed.
    pub(crate) fn statement_ended(
        &mut self,
        connection: &Connection,
        began: &BeforeStatement,
        compiled: &Cached<StatementInfo>,
        captured: captured_rows::Captured,
        fate: RowsOutcome,
        rules: Rules,
    ) -> Result<(), Fatal> {
        let Some(list) = &mut self.list else { return Ok(()) };
        let statement = &compiled.statement;
        let info = &compiled.meta;
        let has_failed = fate != RowsOutcome::Succeeded;
        if fate == RowsOutcome::FailedWholly || has_failed && connection.is_autocommit() {
            return Ok(());
        }
        let mut listed = self.entry.listed().clone();
        let capacity = ENTRY_BYTES_MAX.saturating_sub(listed.bytes);
        let mut records = Vec::new();
        if info.ddl {
            list.tables.forget();
            // ANALYZE changes nothing that a client can see.
            let analyzes = info.facts.gathers_statistics() && !info.facts.drops;
            if has_failed || statement.is_explain() || analyzes || info.facts.temporary {
                return Ok(());
            }
            if !info.facts.creates_table_as_select() {
                changed_tables::encode_statement(&mut records, statement.sql(), capacity);
            } else if schema_version(connection)? != began.schema {
                let unlisted = changed_tables::encode_copied(connection, &mut records, capacity)?;
                unlisted.iter().for_each(|table| listed.add_unlisted(&mut records, table));
            }
            // DROP TABLE runs the actions of foreign keys, and with them triggers.
            if rules.knows_effects && info.facts.drops {
                let tables = captured.runs.iter().map(|run| &run.table).chain(&captured.unlisted);
                for table in tables.collect::<BTreeSet<_>>() {
                    if !table_info::columns(connection, table).map_err(failed)?.is_empty() {
                        listed.add_unlisted(&mut records, table);
                    }
                }
            }
        } else {
            let without_capacity;
            (records, without_capacity) = list.tables.describe(connection, &captured, capacity)?;
            if fate == RowsOutcome::FailedSomehow
                && !remains(connection, began, statement.sql(), &records)?
            {
                records.clear();
            }
            // Also after a failure: to read a table once too often does no harm.
            let unlisted = without_capacity.iter().chain(&captured.unlisted);
            unlisted.for_each(|table| listed.add_unlisted(&mut records, table));
        }
        if !records.is_empty() {
            self.entry.add(records, listed);
        }
        Ok(())
    }

    /// Adds a change of the schema that no statement of a client has made.
    pub fn add_schema(&mut self, sql: &str) {
        if let Some(list) = &mut self.list {
            list.tables.forget();
            let mut records = Vec::new();
            encode_schema(&mut records, sql);
            let listed = self.entry.listed().clone();
            self.entry.add(records, listed);
        }
    }

    /// Adds an `ALTER COLUMN ... TO`, and its table if values in it were converted.
    pub fn add_altered(&mut self, sql: &str, converted: Option<&str>) {
        if let Some(list) = &mut self.list {
            list.tables.forget();
            let mut records = Vec::new();
            let mut listed = self.entry.listed().clone();
            let capacity = ENTRY_BYTES_MAX.saturating_sub(listed.bytes);
            changed_tables::encode_statement(&mut records, sql, capacity);
            if let Some(table) = converted {
                listed.add_unlisted(&mut records, table);
            }
            self.entry.add(records, listed);
        }
    }

    /// `None`: there is no list.
    pub fn setting(&self) -> Option<Setting> {
        self.list.as_ref().map(|list| list.setting)
    }

    /// Lists that the database was replaced at `index`, without a log entry.
    pub fn add_replaced(&mut self, index: Index, time_us: i64) {
        let mut records = Vec::new();
        encode_replaced(&mut records);
        self.entry = EntryChanges { index, time_us, ..EntryChanges::default() };
        self.entry.add(records, Listed::default());
    }

    /// Copies the list into a database that replaces this one with the entry `index`, and adds that
    /// change to it.
    pub fn carry_over(
        &self,
        from: &Connection,
        to: &Connection,
        index: Index,
        time_us: i64,
    ) -> Result<(), Fatal> {
        let Some(list) = &self.list else { return Ok(()) };
        let mut put = own_table::prepare_put(to)?;
        let mut chunks =
            Chunks::between(from, ROW_CHUNK_FIRST, ROW_CHUNK_BEHIND).map_err(failed)?;
        while let Some((row, chunk)) = chunks.next().map_err(failed)? {
            own_table::write_row(&mut put, row, chunk, DOING)?;
        }
        let mut chunk = ChunkHead { first: 0, time_us }.encode().to_vec();
        encode_replaced(&mut chunk);
        own_table::write_row(&mut put, row_of(index, 0), &chunk, DOING)?;
        let bytes = list.setting.bytes + chunk.len() as u64;
        write_setting(&mut put, &Setting { bytes, ..list.setting })
    }

    /// Packs all records and writes them inside the open transaction.
    fn write(&mut self) -> Result<(), Fatal> {
        let Some(list) = &mut self.list else { return Ok(()) };
        let entry = &mut self.entry;
        let listed = entry.listed().clone();
        let records = entry.records.take();
        let _ = entry.listed.take();
        if records.is_empty() {
            return Ok(());
        }
        self.is_written = true;
        entry.packed = listed;
        for records in &records {
            let mut rest = &records[..];
            while let Some(record) = split_record(&mut rest) {
                if record.is_table() {
                    entry.chunk.table_follows(record);
                    continue;
                }
                if entry.chunk.is_full() {
                    list.write_chunk(entry)?;
                    entry.chunk.begin_next();
                }
                entry.chunk.add(record);
            }
        }
        list.write_chunk(entry)
    }
}

impl List {
    fn new(connection: &Connection, setting: Setting) -> Result<List, Fatal> {
        Ok(List {
            setting,
            oldest_us: None,
            put: own_table::prepare_put(connection)?,
            tables: ChangedTables::default(),
        })
    }

    /// Writes the open chunk of the entry.
    fn write_chunk(&mut self, entry: &mut EntryChanges) -> Result<(), Fatal> {
        let chunk = &mut entry.chunk;
        if chunk.is_complete {
            return Ok(());
        }
        let head = ChunkHead { first: chunk.first, time_us: entry.time_us };
        let value = [&head.encode()[..], &chunk.records].concat();
        own_table::write_row(&mut self.put, row_of(entry.index, chunk.number), &value, DOING)?;
        self.setting.bytes += (value.len() - chunk.written_bytes) as u64;
        chunk.written_bytes = value.len();
        chunk.is_complete = true;
        Ok(())
    }

    /// Removes the oldest changes until the rest is small and young enough. An entry's changes are
    /// removed together, and those of `newest` stay.
    fn trim(&mut self, connection: &Connection, newest: Index, now_us: i64) -> Result<(), Fatal> {
        let Setting { bytes_max, age_us_max, .. } = self.setting;
        // A change from a clock that was far ahead must not keep all later ones for years.
        let ahead_us_max = age_us_max.max(time::JUMP_US.cast_signed());
        let is_too_old = |time_us: i64| {
            age_us_max > 0 && !(-ahead_us_max..=age_us_max).contains(&(now_us - time_us))
        };
        let mut removed = 0;
        while removed < TRIM_ROWS_MAX {
            if self.setting.bytes <= bytes_max && self.oldest_us.is_some_and(|t| !is_too_old(t)) {
                return Ok(());
            }
            let mut chunks =
                Chunks::between(connection, ROW_CHUNK_FIRST, row_of(newest, 0)).map_err(failed)?;
            let Some((row, chunk)) = chunks.next().map_err(failed)? else { return Ok(()) };
            let time_us = ChunkHead::decode(chunk).map_err(damaged)?.0.time_us;
            self.oldest_us = Some(time_us);
            if self.setting.bytes <= bytes_max && !is_too_old(time_us) {
                return Ok(());
            }
            let index = index_of(row);
            if index > self.setting.sent {
                return Ok(());
            }
            let mut rows = 1;
            let mut bytes = chunk.len() as u64;
            while let Some((row, chunk)) = chunks.next().map_err(failed)? {
                if index_of(row) != index {
                    break;
                }
                rows += 1;
                bytes += chunk.len() as u64;
            }
            drop(chunks);
            let delete = format!(
                "DELETE FROM {RESERVED_TABLE} WHERE id >= {row} AND id < {}",
                row_behind(index)
            );
            connection.execute(&delete).map_err(failed)?;
            self.setting.bytes -= bytes;
            self.setting.after = index;
            self.oldest_us = None;
            removed += rows;
        }
        Ok(())
    }
}

/// Whether the changes of a statement that has failed are in force.
fn remains(
    connection: &Connection,
    began: &BeforeStatement,
    sql: &str,
    records: &[u8],
) -> Result<bool, Fatal> {
    if records.is_empty() || connection.changes() > 0 {
        return Ok(!records.is_empty());
    }
    // SQLite counts the changes of triggers even if they are undone, so only the rows can tell.
    // Reading them takes far longer than the statement, so it is done only in doubt.
    let is_uncertain = connection.total_changes() != began.total_changes
        || may_fail_partly(connection, [sql].into_iter())?;
    Ok(is_uncertain && changed_tables::are_in_force(connection, records)?)
}

fn schema_version(connection: &Connection) -> Result<i64, Fatal> {
    own_table::number(connection, "PRAGMA schema_version")
}

fn write_setting(put: &mut PreparedStatement, setting: &Setting) -> Result<(), Fatal> {
    own_table::write_row(put, ROW_SETTING, &setting.encode(), DOING)
}

impl Observer for Changes {
    fn entry_began(
        &mut self,
        connection: &Connection,
        entry: &EntryStart<'_>,
    ) -> Result<(), Fatal> {
        if self.list.is_some() {
            self.entry = EntryChanges {
                index: entry.index,
                time_us: entry.time_us,
                ..EntryChanges::default()
            };
            if entry.progress.statements > 0 {
                self.entry.read_packed(connection)?;
            }
        }
        Ok(())
    }

    fn entry_ended(&mut self, connection: &Connection, entry: &EntryEnd<'_>) -> Result<(), Fatal> {
        self.write()?;
        let Some(list) = &mut self.list else { return Ok(()) };
        let before = list.setting;
        list.trim(connection, entry.id.index, entry.time_us)?;
        self.is_written |= before != list.setting;
        Ok(())
    }

    fn committing(&mut self, _: &Connection) -> Result<(), Fatal> {
        self.write()?;
        match &mut self.list {
            Some(list) if self.is_written => write_setting(&mut list.put, &list.setting),
            _ => Ok(()),
        }
    }

    fn committed(&mut self, _: &Connection) -> Result<(), Fatal> {
        self.is_written = false;
        self.entry.records.clear();
        self.entry.listed.clear();
        Ok(())
    }

    fn rolled_back(&mut self, connection: &Connection) -> Result<(), Fatal> {
        self.entry.records.clear();
        self.entry.listed.clear();
        if let Some(list) = &mut self.list {
            list.tables.forget();
        }
        if std::mem::take(&mut self.is_written) {
            self.follow_setting(connection)?;
            if self.list.is_some() {
                self.entry.read_packed(connection)?;
            }
        }
        Ok(())
    }

    fn savepoint_set(&mut self) {
        self.entry.records.savepoint_set();
        self.entry.listed.savepoint_set();
    }

    fn rolled_back_to(&mut self, _: &Connection, number: usize) -> Result<(), Fatal> {
        self.entry.records.rolled_back_to(number);
        self.entry.listed.rolled_back_to(number);
        if let Some(list) = &mut self.list {
            list.tables.forget();
        }
        Ok(())
    }

    fn savepoint_released(&mut self, number: usize) {
        self.entry.records.savepoint_released(number);
        self.entry.listed.savepoint_released(number);
    }
}
