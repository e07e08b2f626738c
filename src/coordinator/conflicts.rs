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
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::time::{Duration, Instant};

/// A statement is hot after so many losses with the same values, each soon after the one before.
const LOSSES_MAX: u32 = 3;
/// Some values differ in each retry, such as a time. So the shape as a whole and each single value
/// have a score too: a loss adds to it, a commit takes 1 away, and at the maximum they are hot.
const LOSS_SCORE: u32 = 4;
const SCORE_MAX: u32 = 6 * LOSS_SCORE;
const SCORED_VALUES_MAX: usize = 8;
/// What "soon" means, and how long a statement stays hot: this time for a client's pause, and some
/// times that of the transaction, whose retries may go to other nodes first.
const PAUSE: Duration = Duration::from_secs(2);
const DURATIONS: u32 = 8;
const HOT_MAX: Duration = Duration::from_secs(120);

const STREAKS_MAX: usize = 1024;
const SHAPES_MAX: usize = 50;
const SHAPE_BYTES_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct Conflicts(Mutex<State>);

#[derive(Default)]
struct State {
    /// By the hashes of [`Keys`].
    streaks: BTreeMap<u64, Streak>,
    shapes: BTreeMap<String, Shape>,
    /// Later, nothing is hot, and there is no streak.
    hot_until: Option<Instant>,
    streaks_until: Option<Instant>,
}

/// Losses in quick succession, or their score.
#[derive(Clone, Copy)]
struct Streak {
    count: u32,
    until: Instant,
}

struct Shape {
    conflicts: u64,
    last: Instant,
    /// Until then it is hot with some values, or with all.
    hot_until: Instant,
}

/// What a statement is counted under.
struct Keys {
    /// The start of its text, without comments, and with `?` for each literal.
    shape: String,
    /// Its text with all parameters.
    exact: u64,
    /// Its shape, and its shape with each of its first values.
    scored: Vec<u64>,
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

impl Keys {
    fn of(statement: &Statement) -> Keys {
        use crate::command::Value::{Blob, Integer, Null, Real, Text};
        let (shape, literals) = split_literals(&statement.sql);
        let parameters = statement.parameters.iter().map(|parameter| match &parameter.value {
            Null => 0,
            Integer(number) => *number as u64,
            Real(number) => number.to_bits(),
            Text(bytes) | Blob(bytes) => hash(bytes),
        });
        let values: Vec<u64> = parameters.chain(literals.into_iter().map(hash)).collect();
        let of_shape = hash(&shape);
        let of_values = values.iter().take(SCORED_VALUES_MAX).enumerate();
        let scored = of_values.map(|value| hash((of_shape, value))).chain([of_shape]).collect();
        Keys { shape, exact: hash((&statement.sql, &values)), scored }
    }
}

/// The shape of a text, and its literals.
fn split_literals(sql: &str) -> (String, Vec<&str>) {
    let (mut tokens, mut shape, mut literals) = (Tokens::new(sql), String::new(), Vec::new());
    let mut start = sql;
    while shape.len() < SHAPE_BYTES_MAX
        && let Some(token) = tokens.next()
    {
        let text = &start[..start.len() - tokens.rest().len()];
        start = tokens.rest();
        let begin = match token {
            Token::Word(word) => text.len() - word.len(),
            // Counted from the start, because the closing quote may be missing.
            Token::Quoted(inner) => inner.as_ptr().addr() - text.as_ptr().addr() - 1,
            Token::Symbol(symbol) => text.len() - symbol.len_utf8(),
        };
        if begin > 0 && !shape.is_empty() {
            shape.push(' ');
        }
        let text = &text[begin..];
        let is_literal = text.starts_with(|first: char| first == '\'' || first.is_ascii_digit());
        literals.extend(is_literal.then_some(text));
        shape.push_str(if is_literal { "?" } else { text });
    }
    shape.truncate(shape.floor_char_boundary(SHAPE_BYTES_MAX));
    (shape, literals)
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

impl State {
    /// Gives the count of the streak.
    fn extend(&mut self, key: u64, more: u32, now: Instant, until: Instant) -> u32 {
        evict(&mut self.streaks, &key, STREAKS_MAX, |it| it.until);
        let streak = self.streaks.entry(key).or_insert(Streak { count: 0, until });
        let earlier = if now < streak.until { streak.count } else { 0 };
        *streak = Streak { count: earlier.saturating_add(more), until: until.max(streak.until) };
        streak.count
    }

    fn has_reached(&self, key: u64, count: u32, now: Instant) -> bool {
        self.streaks.get(&key).is_some_and(|streak| streak.count >= count && now < streak.until)
    }
}

impl Conflicts {
    /// A transaction that took `duration` has lost over this statement. With `needs_lock`, it
    /// cannot win without the write lock.
    pub fn lose(&self, statement: &Statement, needs_lock: bool, duration: Duration, now: Instant) {
        let Keys { shape, exact, scored } = Keys::of(statement);
        let until = now + (PAUSE + duration.saturating_mul(DURATIONS)).min(HOT_MAX);
        let state = &mut *self.0.lock();
        let losses = state.extend(exact, if needs_lock { LOSSES_MAX } else { 1 }, now, until);
        let mut is_hot = losses >= LOSSES_MAX;
        // One hot row must not make the statement hot for all other rows.
        for key in scored.into_iter().filter(|_| losses == 1) {
            is_hot |= state.extend(key, LOSS_SCORE, now, until) >= SCORE_MAX;
        }
        evict(&mut state.shapes, &shape, SHAPES_MAX, |it| it.last);
        let new = Shape { conflicts: 0, last: now, hot_until: now };
        let shape = state.shapes.entry(shape).or_insert(new);
        (shape.conflicts, shape.last) = (shape.conflicts + 1, now);
        if is_hot {
            shape.hot_until = shape.hot_until.max(until);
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
        let (keys, mut state) = (Keys::of(statement), self.0.lock());
        for key in keys.scored {
            if let Some(streak) = state.streaks.get_mut(&key).filter(|it| it.count < SCORE_MAX) {
                streak.count = streak.count.saturating_sub(1);
            }
        }
    }

    pub fn is_hot(&self, statement: &Statement, now: Instant) -> bool {
        if self.0.lock().hot_until <= Some(now) {
            return false;
        }
        let (keys, state) = (Keys::of(statement), self.0.lock());
        state.has_reached(keys.exact, LOSSES_MAX, now)
            || keys.scored.into_iter().any(|key| state.has_reached(key, SCORE_MAX, now))
    }

    /// The shapes that have conflicted last, as `/db/activity` lists them.
    pub fn list(&self, now: Instant) -> Vec<Value> {
        let row = |(sql, shape): (&String, &Shape)| json!({"sql": sql, "count": shape.conflicts, "takes_lock": now < shape.hot_until});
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
        let shape = |sql: &str| split_literals(sql).0;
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
    fn a_statement_that_mostly_loses_is_hot_with_all_values_and_one_that_mostly_wins_is_not() {
        for (wins, is_hot) in [(1, true), (4, false)] {
            let (conflicts, now) = (Conflicts::default(), Instant::now());
            for id in 0..50 {
                conflicts.lose(&read(id), false, Duration::ZERO, now);
                (0..wins).for_each(|_| conflicts.win(&read(id)));
            }
            assert_eq!(conflicts.is_hot(&read(99), now), is_hot);
        }
    }

    #[test]
    fn a_row_gets_hot_although_another_value_differs_in_each_retry() {
        let (conflicts, now) = (Conflicts::default(), Instant::now());
        let read = |id: u32, time: u32| Statement {
            sql: format!("SELECT n FROM t WHERE id = {id} AND expires > {time} LIMIT 1"),
            parameters: Vec::new(),
        };
        for time in 0..6 {
            assert!(!conflicts.is_hot(&read(1, time), now));
            conflicts.lose(&read(1, time), false, Duration::ZERO, now);
            (2..50).for_each(|id| conflicts.win(&read(id, time)));
        }
        assert!(conflicts.is_hot(&read(1, 6), now) && !conflicts.is_hot(&read(2, 6), now));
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
        assert_eq!(conflicts.0.lock().streaks.len(), STREAKS_MAX);
    }
}
