//! A cache of prepared statements by their text. It removes the least recently used statements
//! first. Also walks through a string of several statements.
//!
//! A statement is removed from the cache while it runs and put back afterwards, so that it cannot
//! run twice at the same time.
//!
//! Many texts have literals and never come again, so only the latest few are kept. A text is
//! *recurring* if it has parameters, or returns after its eviction. Only bytes limit those, as in
//! the 2Q algorithm.
//!
//! Only read connections keep the bound integers on which a plan depends, such as that of
//! `LIMIT ?`. A kept value that the next request does not bind becomes NULL before it runs.

use crate::language::tokens::{self, Leading};
use ferrolite_sqlite::{Connection, PreparedStatement, SqliteError, nul_in_sql};
use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::ffi::{CStr, CString};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// Longer strings (bulk inserts with literals) are rarely repeated and would use much memory.
const CACHED_SQL_BYTES_MAX: usize = 4096;

/// A larger compiled statement is not cached. A short text may use views that compile into
/// megabytes.
const CACHED_STATEMENT_BYTES_MAX: usize = 64 * 1024;

/// A recurring statement may be so many times as large, like an ORM's query of a wide table.
const RECURRING_FACTOR: usize = 8;

/// A cache remembers so many evicted texts, in 20 kB.
const EVICTED_MAX: usize = 3500;

/// A statement, and what its owner remembers about it. Return it with [`StatementCache::put`], or
/// drop it.
pub struct Cached<M> {
    /// The key in the cache: the text of the statement and everything after it in its string.
    /// `None`: the statement is not to be cached, or the cache has the key.
    key: Option<Box<str>>,
    pub statement: PreparedStatement,
    /// The number of bytes of the string that the statement uses.
    used: usize,
    /// Its memory in the cache.
    bytes: usize,
    /// `times_reprepared` when `bytes` was measured. A new plan may hold copies of large values.
    measured_at: Option<i32>,
    used_at: u64,
    is_recurring: bool,
    pub meta: M,
}

/// A string of `;`-separated statements, and how much of it has run. SQLite decides where a
/// statement ends.
pub struct Script<'a> {
    sql: &'a str,
    at: usize,
    /// The string with a NUL at its end. It is copied for that when a statement must be prepared.
    terminated: Option<Cow<'a, CStr>>,
}

impl<'a> Script<'a> {
    pub fn new(sql: &'a str) -> Script<'a> {
        Script { sql, at: 0, terminated: None }
    }

    /// Spares the string its copy if `with_nul` knows of a NUL behind it.
    pub fn share(&mut self, with_nul: impl FnOnce(&'a str) -> Option<&'a CStr>) {
        if self.terminated.is_none() {
            self.terminated = with_nul(self.sql).map(Cow::Borrowed);
        }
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
        if self.terminated.is_none() {
            self.terminated = Some(Cow::Owned(CString::new(self.sql).map_err(|_| nul_in_sql())?));
        }
        Ok(&self.terminated.as_ref().expect("made above")[self.at..])
    }
}

/// Prepared statements by their SQL text. It holds a limited number of statements.
pub struct StatementCache<M> {
    /// Each run hashes its text twice. The limits bound what collisions can cost.
    slots: HashMap<Box<str>, Cached<M>, foldhash::fast::RandomState>,
    /// The number of statements that are not recurring, and its limit.
    recent: usize,
    capacity: usize,
    /// The memory of all statements, and its limit.
    bytes: usize,
    bytes_max: usize,
    /// The hashes of evicted texts. `None`: no statement becomes recurring.
    evicted: Option<HashSet<u32>>,
    /// Whether `RECURRING_FACTOR` applies.
    keeps_large: bool,
    clock: u64,
}

impl<M> StatementCache<M> {
    pub fn new(capacity: usize) -> StatementCache<M> {
        StatementCache {
            slots: HashMap::default(),
            recent: 0,
            capacity,
            bytes: 0,
            bytes_max: usize::MAX,
            evicted: None,
            keeps_large: false,
            clock: 0,
        }
    }

    /// A cache of at most `bytes_max`, which keeps recurring statements beyond its `capacity`.
    pub(crate) fn growing(capacity: usize, bytes_max: usize, keeps_large: bool) -> Self {
        let evicted = Some(HashSet::new());
        StatementCache { bytes_max, evicted, keeps_large, ..StatementCache::new(capacity) }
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
        let is_short = script.sql.len() <= CACHED_SQL_BYTES_MAX;
        loop {
            let rest = script.rest();
            if rest.bytes().all(|b| b == b';' || b.is_ascii_whitespace()) {
                return Ok(None);
            }
            // Keys for all statements of a long string would take quadratic time and memory.
            let is_first_of_long = self.keeps_large
                && script.at == 0
                && rest.len() <= CACHED_SQL_BYTES_MAX * RECURRING_FACTOR;
            let has_key = self.capacity > 0 && (is_short || is_first_of_long);
            if has_key && let Some((key, mut cached)) = self.slots.remove_entry(rest) {
                script.at += cached.used;
                self.uncount(&cached);
                cached.key = Some(key);
                return Ok(Some(cached));
            }
            // A long text must come twice, because lists of parameters vary in length.
            let has_returned =
                has_key && self.evicted.as_mut().is_some_and(|all| all.remove(&hash(rest)));
            let is_long_lived = has_key && (is_short || has_returned);
            let (statement, used) =
                connection.prepare_nul_terminated(script.rest_nul_terminated()?, is_long_lived)?;
            script.at += used;
            if let Some(statement) = statement {
                let may_recur = is_short && self.evicted.is_some();
                return Ok(Some(Cached {
                    meta: describe(&statement),
                    key: (has_key && is_reusable(&statement)).then(|| rest.into()),
                    is_recurring: has_returned || may_recur && statement.parameter_count() > 0,
                    statement,
                    used,
                    bytes: 0,
                    measured_at: None,
                    used_at: 0,
                }));
            }
            // This was a comment or a single semicolon. SQLite has consumed it, and more may
            // follow.
            if used == 0 {
                return Ok(None);
            }
        }
    }

    /// Puts a statement back into the cache. It is reset, and its bindings are cleared.
    pub fn put(&mut self, mut cached: Cached<M>) {
        let Some(key) = cached.key.take() else { return };
        if key.len() > CACHED_SQL_BYTES_MAX && !cached.is_recurring {
            return self.note_evicted(&key);
        }
        cached.statement.reset();
        cached.statement.clear_bindings();
        let compilations = cached.statement.times_reprepared();
        if cached.measured_at.replace(compilations) != Some(compilations) {
            cached.bytes = cached.statement.kept_bytes() + key.len();
        }
        let factor = if cached.is_recurring && self.keeps_large { RECURRING_FACTOR } else { 1 };
        if cached.bytes > (CACHED_STATEMENT_BYTES_MAX * factor).min(self.bytes_max / 2) {
            return self.note_evicted(&key);
        }
        self.clock += 1;
        cached.used_at = self.clock;
        self.recent += usize::from(!cached.is_recurring);
        self.bytes += cached.bytes;
        if let Some(replaced) = self.slots.insert(key, cached) {
            self.uncount(&replaced);
        }
        if self.recent > self.capacity {
            self.evict_oldest(|slot| !slot.is_recurring);
        }
        while self.bytes > self.bytes_max {
            self.evict_oldest(|_| true);
        }
    }

    fn uncount(&mut self, slot: &Cached<M>) {
        self.recent -= usize::from(!slot.is_recurring);
        self.bytes -= slot.bytes;
    }

    /// The approximate memory of its statements.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Finalises all statements.
    pub fn clear(&mut self) {
        self.slots = HashMap::default();
        self.recent = 0;
        self.bytes = 0;
    }

    /// Removes an eighth of the candidates at once, so that not every new statement costs a scan.
    fn evict_oldest(&mut self, is_candidate: impl Fn(&Cached<M>) -> bool) {
        let candidates = self.slots.values().filter(|slot| is_candidate(slot));
        let mut times: Vec<u64> = candidates.map(|slot| slot.used_at).collect();
        times.sort_unstable();
        let Some(&limit) = times.get(times.len() / 8) else { return };
        let oldest = self.slots.extract_if(|_, slot| slot.used_at <= limit && is_candidate(slot));
        for (text, slot) in oldest.collect::<Vec<_>>() {
            self.uncount(&slot);
            self.note_evicted(&text);
        }
    }

    fn note_evicted(&mut self, text: &str) {
        let Some(evicted) = &mut self.evicted else { return };
        if evicted.len() == EVICTED_MAX {
            evicted.clear();
        }
        evicted.insert(hash(text));
    }
}

fn hash(text: &str) -> u32 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(text) as u32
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

    #[test]
    fn a_cache_grows_only_for_recurring_statements_and_within_its_bytes() {
        let connection = Connection::in_memory().unwrap();
        let mut cache = StatementCache::growing(16, 1 << 20, true);
        let mut run = |numbers: std::ops::Range<u32>| {
            let mut prepared = 0;
            for sql in numbers.map(|number| format!("SELECT {number}")) {
                let next = cache.next(&connection, &mut Script::new(&sql), |_| prepared += 1);
                cache.put(next.unwrap().unwrap());
            }
            assert_eq!(cache.bytes(), cache.slots.values().map(|slot| slot.bytes).sum::<usize>());
            assert!(cache.bytes() <= 1 << 20);
            (prepared, cache.slots.len())
        };
        run(0..300);
        assert!(run(1000..2000).1 <= 16);
        run(0..300);
        assert!(run(2000..7000).1 <= 316);
        assert_eq!(run(0..300).0, 0);
        assert!(run(5000..7000).1 > 316);
    }
}
