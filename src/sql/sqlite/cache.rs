//! A cache of prepared statements by their text. It removes the least recently used statements
//! first. Also walks through a string of several statements.
//!
//! A statement is removed from the cache while it runs and put back afterwards, so that it cannot
//! run twice at the same time.

use super::{Connection, PreparedStatement, SqliteError, connection::nul_in_sql};
use crate::language::tokens::{self, Leading};
use std::collections::HashMap;
use std::ffi::{CStr, CString};

/// Longer strings (bulk inserts with literals) are rarely repeated and would use much memory.
const CACHED_SQL_BYTES_MAX: usize = 4096;

/// A larger compiled statement is not cached. A short text may use views that compile into
/// megabytes.
const CACHED_STATEMENT_BYTES_MAX: usize = 64 * 1024;

/// A statement, and what its owner remembers about it. Return it with [`StatementCache::put`], or
/// drop it.
pub struct Cached<M> {
    /// The key in the cache: the text of the statement and everything after it in its string.
    /// `None`: the statement is not cached.
    key: Option<Box<str>>,
    pub statement: PreparedStatement,
    /// The number of bytes of the string that the statement uses.
    used: usize,
    /// Its memory in the cache.
    bytes: usize,
    pub meta: M,
}

/// A string of `;`-separated statements, and how much of it has run. SQLite decides where a
/// statement ends.
pub struct Script<'a> {
    sql: &'a str,
    at: usize,
    /// A copy of the string that ends with NUL. It is made when a statement must be prepared.
    copy: Option<CString>,
}

impl<'a> Script<'a> {
    pub fn new(sql: &'a str) -> Script<'a> {
        Script { sql, at: 0, copy: None }
    }

    /// The part that has not run yet.
    pub fn rest(&self) -> &'a str {
        &self.sql[self.at..]
    }

    /// The number of bytes that the statements so far have used.
    pub fn position(&self) -> usize {
        self.at
    }

    /// Continues at this byte, after the statements that have run. If no statement can end there,
    /// it returns false and changes nothing.
    pub fn resume(&mut self, position: usize) -> bool {
        let fits = self.sql.is_char_boundary(position);
        if fits {
            self.at = position;
        }
        fits
    }

    fn rest_nul_terminated(&mut self) -> Result<&CStr, SqliteError> {
        if self.copy.is_none() {
            self.copy = Some(CString::new(self.sql).map_err(|_| nul_in_sql())?);
        }
        let copy = self.copy.as_ref().expect("made above");
        // SAFETY: a CString has one NUL, its last byte, so every suffix of it is NUL-terminated
        // too. Looking for the NUL again with each statement would make a long script quadratic.
        Ok(unsafe { CStr::from_bytes_with_nul_unchecked(&copy.as_bytes_with_nul()[self.at..]) })
    }
}

/// Prepared statements by their SQL text. It holds a limited number of statements.
pub struct StatementCache<M> {
    slots: HashMap<Box<str>, Slot<M>>,
    capacity: usize,
    clock: u64,
}

struct Slot<M> {
    used_at: u64,
    statement: PreparedStatement,
    used: usize,
    bytes: usize,
    meta: M,
}

impl<M> StatementCache<M> {
    pub fn new(capacity: usize) -> StatementCache<M> {
        StatementCache { slots: HashMap::new(), capacity, clock: 0 }
    }

    /// The next statement of the script, from the cache or newly prepared. `describe` makes what is
    /// remembered about a new one. `None`: there is nothing left but white space, comments and
    /// semicolons.
    ///
    /// # Errors
    /// SQLite's message if it refuses the SQL. The script then does not move on.
    pub fn next(
        &mut self,
        connection: &Connection,
        script: &mut Script<'_>,
        mut describe: impl FnMut(&PreparedStatement) -> M,
    ) -> Result<Option<Cached<M>>, SqliteError> {
        let worth_keeping = self.capacity > 0 && script.sql.len() <= CACHED_SQL_BYTES_MAX;
        loop {
            let rest = script.rest();
            if rest.bytes().all(|b| b == b';' || b.is_ascii_whitespace()) {
                return Ok(None);
            }
            if worth_keeping && let Some((key, slot)) = self.slots.remove_entry(rest) {
                script.at += slot.used;
                let Slot { statement, used, bytes, meta, .. } = slot;
                return Ok(Some(Cached { key: Some(key), statement, used, bytes, meta }));
            }
            let (statement, used) =
                connection.prepare_nul_terminated(script.rest_nul_terminated()?, worth_keeping)?;
            script.at += used;
            if let Some(statement) = statement {
                let meta = describe(&statement);
                let bytes = (worth_keeping && is_reusable(&statement))
                    .then(|| statement.kept_bytes())
                    .filter(|bytes| *bytes <= CACHED_STATEMENT_BYTES_MAX);
                let (key, bytes) = (bytes.map(|_| rest.into()), bytes.unwrap_or(0) + rest.len());
                return Ok(Some(Cached { key, statement, used, bytes, meta }));
            }
            // This was a comment or a single semicolon. SQLite has consumed it, and more may
            // follow.
            if used == 0 {
                return Ok(None);
            }
        }
    }

    /// Puts a statement back into the cache. It is reset, and its bindings are cleared.
    pub fn put(&mut self, cached: Cached<M>) {
        let Cached { key, mut statement, used, bytes, meta } = cached;
        let Some(key) = key else { return };
        statement.reset();
        statement.clear_bindings();
        if self.slots.len() >= self.capacity && !self.slots.contains_key(&key) {
            self.evict_oldest();
        }
        self.clock += 1;
        self.slots.insert(key, Slot { used_at: self.clock, statement, used, bytes, meta });
    }

    /// The approximate memory of its statements.
    pub(crate) fn bytes(&self) -> usize {
        self.slots.values().map(|slot| slot.bytes).sum()
    }

    /// Finalises all statements.
    pub fn clear(&mut self) {
        self.slots.clear();
    }

    /// Removes an eighth at once, so that not every new statement costs a scan.
    fn evict_oldest(&mut self) {
        let mut times: Vec<u64> = self.slots.values().map(|slot| slot.used_at).collect();
        times.sort_unstable();
        if let Some(&limit) = times.get(self.capacity / 8) {
            self.slots.retain(|_, slot| slot.used_at > limit);
        }
    }
}

/// Whether the statement can be used again after a change of the schema. SQLite prepares most
/// statements again, but not these two: EXPLAIN shows a program with pointers into the old schema,
/// and many PRAGMAs compute their result when they are compiled.
fn is_reusable(statement: &PreparedStatement) -> bool {
    !statement.is_explain() && tokens::leading(statement.sql()) != Leading::Pragma
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_in_use_outlasts_any_number_of_others() {
        let connection = Connection::in_memory().unwrap();
        let (mut cache, mut prepared) = (StatementCache::new(16), 0);
        for number in 1..=100 {
            for sql in ["SELECT 0", &format!("SELECT {number}")] {
                let next = cache.next(&connection, &mut Script::new(sql), |_| prepared += 1);
                cache.put(next.unwrap().unwrap());
                assert!(cache.slots.len() <= 16);
            }
        }
        assert_eq!(prepared, 101);
    }
}
