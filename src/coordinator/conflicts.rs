//! The statements over which this node's transactions conflict. Any thread.
//!
//! A statement that keeps losing is hot for a while: concurrent transactions take the write lock
//! before they run it, so that nobody starves. That is only advice, because the leader validates
//! every commit. Statements are counted by their shape, which is their text without its values.

use crate::command::Statement;
use crate::db::tokens::{Token, Tokens};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

/// A statement is hot after so many losses with the same values, each soon after the one before.
const LOSSES_MAX: u32 = 3;
/// A shape is hot after so many losses with different values, and no commit between them.
const SHAPE_LOSSES_MAX: u32 = 4;
/// What "soon" means, and how long a statement stays hot: this time for a client's pause, and some
/// times that of the transaction, whose retries may go to other nodes first.
const PAUSE: Duration = Duration::from_secs(2);
const DURATIONS: u32 = 8;
const HOT_MAX: Duration = Duration::from_secs(120);

const STATEMENTS_MAX: usize = 1024;
const SHAPES_MAX: usize = 50;
const SHAPE_BYTES_MAX: usize = 256;

/// See the module.
#[derive(Default)]
pub(crate) struct Conflicts(Mutex<State>);

#[derive(Default)]
struct State {
    /// By a hash of text and parameters.
    statements: BTreeMap<u64, Streak>,
    shapes: BTreeMap<String, Shape>,
    /// Later, nothing is hot, and no shape has a streak.
    hot_until: Option<Instant>,
    streaks_until: Option<Instant>,
}

/// Losses in a row.
#[derive(Clone, Copy)]
struct Streak {
    losses: u32,
    until: Instant,
}

struct Shape {
    conflicts: u64,
    streak: Streak,
    /// Until then it is hot with some values, or with all.
    locks_until: Instant,
}

impl Streak {
    fn extend(&mut self, losses: u32, now: Instant, until: Instant) -> u32 {
        let earlier = if now < self.until { self.losses } else { 0 };
        *self = Streak { losses: earlier.saturating_add(losses), until: until.max(self.until) };
        self.losses
    }

    fn has_reached(self, losses: u32, now: Instant) -> bool {
        self.losses >= losses && now < self.until
    }
}

fn key(statement: &Statement) -> u64 {
    let mut hasher = DefaultHasher::new();
    statement.sql.hash(&mut hasher);
    for parameter in &statement.parameters {
        use crate::command::Value::{Blob, Integer, Null, Real, Text};
        match &parameter.value {
            Null => {}
            Integer(number) => number.hash(&mut hasher),
            Real(number) => number.to_bits().hash(&mut hasher),
            Text(bytes) | Blob(bytes) => bytes.hash(&mut hasher),
        }
    }
    hasher.finish()
}

/// The start of the text, without comments, and with `?` for each literal.
fn shape(sql: &str) -> String {
    let (mut tokens, mut shape) = (Tokens::new(sql), String::new());
    let mut start = sql;
    while shape.len() < SHAPE_BYTES_MAX
        && let Some(token) = tokens.next()
    {
        let text = &start[..start.len() - tokens.rest().len()];
        start = tokens.rest();
        let bytes = match token {
            Token::Word(word) => word.len(),
            // The closing quote may be missing.
            Token::Quoted(inner)
                if text.as_bytes().as_ptr_range().end == inner.as_bytes().as_ptr_range().end =>
            {
                inner.len() + 1
            }
            Token::Quoted(inner) => inner.len() + 2,
            Token::Symbol(symbol) => symbol.len_utf8(),
        };
        let (blanks, text) =
            text.split_at(text.floor_char_boundary(text.len().saturating_sub(bytes)));
        if !blanks.is_empty() && !shape.is_empty() {
            shape.push(' ');
        }
        let is_literal = match token {
            Token::Word(word) => word.starts_with(|first: char| first.is_ascii_digit()),
            Token::Quoted(_) => !text.starts_with(['"', '`', '[']),
            Token::Symbol(_) => false,
        };
        shape.push_str(if is_literal { "?" } else { text });
    }
    shape.truncate(shape.floor_char_boundary(SHAPE_BYTES_MAX));
    shape
}

/// Removes the entry that ends first if the map has no capacity for `key`.
fn evict<K: Ord + Clone, V>(map: &mut BTreeMap<K, V>, key: &K, max: usize, end: fn(&V) -> Instant) {
    if map.len() >= max
        && !map.contains_key(key)
        && let Some(oldest) = map.iter().min_by_key(|(_, it)| end(it)).map(|(key, _)| key.clone())
    {
        map.remove(&oldest);
    }
}

impl Conflicts {
    /// A transaction that took `duration` has lost over this statement. With `needs_lock`, it
    /// cannot win without the write lock.
    pub fn lose(&self, statement: &Statement, needs_lock: bool, duration: Duration, now: Instant) {
        let (key, shape) = (key(statement), shape(&statement.sql));
        let until = now + (PAUSE + duration.saturating_mul(DURATIONS)).min(HOT_MAX);
        let (state, none) = (&mut *self.0.lock(), Streak { losses: 0, until: now });
        evict(&mut state.statements, &key, STATEMENTS_MAX, |it| it.until);
        evict(&mut state.shapes, &shape, SHAPES_MAX, |it| it.streak.until);
        let weight = if needs_lock { LOSSES_MAX } else { 1 };
        let losses = state.statements.entry(key).or_insert(none).extend(weight, now, until);
        let new = Shape { conflicts: 0, streak: none, locks_until: now };
        let shape = state.shapes.entry(shape).or_insert(new);
        shape.conflicts += 1;
        // One hot row does not make the statement hot for all other rows.
        let of_shape = shape.streak.extend(u32::from(losses == weight), now, until);
        if losses >= LOSSES_MAX || of_shape >= SHAPE_LOSSES_MAX {
            shape.locks_until = shape.locks_until.max(until);
            state.hot_until = state.hot_until.max(Some(until));
        }
        state.streaks_until = state.streaks_until.max(Some(until));
    }

    /// Whether [`Conflicts::win`] has any effect now.
    pub fn has_streaks(&self, now: Instant) -> bool {
        self.0.lock().streaks_until > Some(now)
    }

    /// A transaction with this statement has committed without the write lock.
    pub fn win(&self, statement: &Statement) {
        let shape = shape(&statement.sql);
        if let Some(shape) = self.0.lock().shapes.get_mut(&shape)
            && shape.streak.losses < SHAPE_LOSSES_MAX
        {
            shape.streak.losses = 0;
        }
    }

    pub fn is_hot(&self, statement: &Statement, now: Instant) -> bool {
        if self.0.lock().hot_until <= Some(now) {
            return false;
        }
        let (key, shape) = (key(statement), shape(&statement.sql));
        let state = self.0.lock();
        state.statements.get(&key).is_some_and(|it| it.has_reached(LOSSES_MAX, now))
            || state
                .shapes
                .get(&shape)
                .is_some_and(|it| it.streak.has_reached(SHAPE_LOSSES_MAX, now))
    }

    /// The shapes that have conflicted last, as `/db/activity` lists them.
    pub fn list(&self, now: Instant) -> Vec<Value> {
        let row = |(sql, shape): (&String, &Shape)| json!({"sql": sql, "count": shape.conflicts, "takes_lock": now < shape.locks_until});
        self.0.lock().shapes.iter().map(row).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(id: u32) -> Statement {
        Statement { sql: format!("SELECT n FROM t WHERE id = {id}"), parameters: Vec::new() }
    }

    #[test]
    fn a_shape_has_no_values() {
        let sql = "/* secret */ UPDATE \"t 1\"\n SET a = 'it''s', b=x'0f', c = -1.5e3 -- secret\n WHERE [d2] = :e";
        assert_eq!(shape(sql), "UPDATE \"t 1\" SET a = ?, b=x?, c = -?.? WHERE [d2] = :e");
        assert_eq!(shape("SELECT 1,'never closed ä"), "SELECT ?,?");
        assert_eq!(shape(&"ä".repeat(999)).len(), SHAPE_BYTES_MAX);
    }

    #[test]
    fn a_row_that_keeps_losing_is_hot_for_a_while_and_other_rows_are_not() {
        let (conflicts, start) = (Conflicts::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        for second in [0, 3, 6, 7, 8] {
            assert!(!conflicts.is_hot(&read(1), at(second)));
            conflicts.win(&read(1));
            conflicts.lose(&read(1), false, Duration::ZERO, at(second));
        }
        (0..20).for_each(|_| conflicts.lose(&read(1), false, Duration::ZERO, at(8)));
        assert!(conflicts.is_hot(&read(1), at(9)) && !conflicts.is_hot(&read(2), at(9)));
        let listed =
            json!({"sql": "SELECT n FROM t WHERE id = ?", "count": 25, "takes_lock": true});
        assert_eq!(conflicts.list(at(9)), [listed]);
        assert!(
            !conflicts.is_hot(&read(1), at(10)) && conflicts.list(at(10))[0]["takes_lock"] == false
        );
    }

    #[test]
    fn a_statement_that_loses_with_all_values_is_hot_with_all() {
        let (conflicts, now) = (Conflicts::default(), Instant::now());
        for id in 0..10 {
            assert!(!conflicts.is_hot(&read(99), now));
            conflicts.lose(&read(id), false, Duration::ZERO, now);
            if id < 6 {
                conflicts.win(&read(id));
            }
        }
        assert!(conflicts.is_hot(&read(99), now));
    }

    #[test]
    fn the_memory_is_bounded() {
        let (conflicts, now) = (Conflicts::default(), Instant::now());
        for id in 0..1100 {
            let statement = Statement { sql: format!("DELETE FROM t{id}"), parameters: Vec::new() };
            conflicts.lose(&statement, true, Duration::from_millis(id), now);
            assert!(conflicts.is_hot(&statement, now));
        }
        assert_eq!(conflicts.list(now).len(), SHAPES_MAX);
        assert_eq!(conflicts.0.lock().statements.len(), STATEMENTS_MAX);
    }
}
