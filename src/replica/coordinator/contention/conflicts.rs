//! Scores the statements over which this node's transactions conflict, and tells sessions which
//! locks to take. A transaction wins if it commits, and loses if it conflicts. Any thread.
//!
//! A statement that has lost is hot for a while: concurrent transactions take its lock before they
//! run it. If it keeps losing nevertheless, it starves, and they take the write lock too. That is
//! only advice, because the leader validates every commit.
//!
//! A transaction that has taken such a lock and has not written shows that the statement does not
//! tell writers from readers. It is then suspended: nobody takes locks for it until its next loss.
//!
//! A statement's shape is its text without its values. Its context is the name of its transaction,
//! if BEGIN gives one, and the shape of the first statement. That tells most transactions that only
//! read from those that lose.
//!
//! A statement becomes hot after one conflict, and starves after three more if over a fifth of its
//! attempts fail. So a retry loop succeeds at its fifth attempt. A value such as a timestamp may
//! differ in each retry. Conflicts are therefore also counted for the shape alone, and for each of
//! the first eight values; by those counts a statement is hot after three conflicts and starves
//! after nine. A shape can also get one lock for all its values (`shape_locks`).

use super::shape_locks::ShapeLocks;
use super::texts::{TextCache, TextHashes, hash, split_literals};
use ferrolite_base::command::Statement;
use ferrolite_sql::monitor::slow::without_values;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::cell::LazyCell;
use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, Instant};

/// A loss adds this to a score, and a commit takes 1 away.
pub(super) const LOSS_SCORE: u32 = 4;
/// The limits for the score of a statement with all its values.
const EXACT: Limits = Limits { hot: LOSS_SCORE, starving: 4 * LOSS_SCORE };
/// The limits for the scores of a shape and of each single value. They catch statements in which
/// some value, such as a time, differs in each retry.
const PARTIAL: Limits = Limits { hot: 3 * LOSS_SCORE, starving: 9 * LOSS_SCORE };
const SCORED_VALUES_MAX: usize = 8;
/// A score lasts for `PAUSE`, a client's pause before a retry, plus `DURATIONS` times the duration
/// of the transaction, whose retries may go to other nodes first. `HOT_MAX` caps the sum.
const PAUSE: Duration = Duration::from_secs(2);
const DURATIONS: u32 = 8;
pub(super) const HOT_MAX: Duration = Duration::from_secs(120);
/// [`ConflictStats::grace`] is this time plus twice the duration of the transaction.
const GRACE: Duration = Duration::from_millis(100);
/// See [`Conflicts::are_rare`].
const WINS_MIN: u32 = 100;

const STREAKS_MAX: usize = 1024;
const SHAPES_MAX: usize = 50;

#[derive(Default)]
pub(crate) struct Conflicts {
    state: Mutex<State>,
    texts: TextCache,
}

#[derive(Default)]
struct State {
    /// By the hashes of [`Keys`].
    streaks: BTreeMap<u64, Streak>,
    /// The shapes that [`Conflicts::list`] shows, by their hashes.
    shapes: BTreeMap<u64, Shape>,
    /// When the last streak of each shape ends. Statements of other shapes need no [`Keys`].
    shape_hot_until: BTreeMap<u64, Instant>,
    /// When the last of all streaks ends.
    hot_until: Option<Instant>,
    /// Commits since the last loss.
    wins: u32,
    shape_locks: ShapeLocks,
}

/// The scores at which a statement becomes hot, and begins to starve.
#[derive(Clone, Copy)]
struct Limits {
    hot: u32,
    starving: u32,
}

/// The recent losses under one key. The streak is forgotten at `until`.
#[derive(Clone, Copy)]
struct Streak {
    score: u32,
    until: Instant,
    starves_until: Instant,
    /// The duration of the longest transaction that has lost.
    duration: Duration,
    is_suspended: bool,
    /// When a loss has last ended a suspension.
    resumed_at: Option<Instant>,
}

/// What is known of a statement that has a streak.
pub(crate) struct ConflictStats {
    pub keys: Keys,
    /// How long a transaction may hold the statement's lock without writing before it is taken for
    /// a reader. `None`: the statement is not hot.
    pub grace: Option<Duration>,
    pub is_starving: bool,
}

/// A transaction that has committed or lost.
pub(crate) struct Attempt<'a> {
    pub context: u64,
    /// The locks that it has asked for, and whether another transaction had each.
    pub asked: &'a BTreeMap<u64, bool>,
    /// How long the transaction ran, without its waits for locks.
    pub duration: Duration,
    pub now: Instant,
}

impl Attempt<'_> {
    pub(super) fn hot_time(&self) -> Duration {
        (PAUSE + self.duration.saturating_mul(DURATIONS)).min(HOT_MAX)
    }
}

struct Shape {
    sql: String,
    conflicts: u64,
    last: Instant,
}

/// The hashes under which a statement is locked and scored.
#[derive(Clone)]
pub(crate) struct Keys {
    /// Hash of the text without comments, and of all parameters, or `shape` if that has a lock.
    /// Nodes that hash differently only miss each other's locks.
    pub lock: u64,
    /// Hash of the text, all parameters and the context.
    exact: u64,
    /// Hashes of the shape with the context: first alone, then with each of the first values.
    partial: Vec<u64>,
    /// Hash of the shape alone, for contexts that differ in each retry, like a numbered savepoint.
    shape: u64,
}

impl Keys {
    fn of(statement: &Statement, text: &TextHashes, context: u64) -> Keys {
        use ferrolite_base::command::Value::{Blob, Integer, Null, Real, Text};
        let parameters = statement.parameters.iter().map(|parameter| match &parameter.value {
            Null => 0,
            Integer(number) => *number as u64,
            Real(number) => number.to_bits(),
            Text(bytes) | Blob(bytes) => hash(bytes),
        });
        let values: Vec<u64> = parameters.chain(text.literals.iter().copied()).collect();
        let of_shape = hash((text.shape, context));
        let of_values = values.iter().take(SCORED_VALUES_MAX).enumerate();
        let partial = [of_shape].into_iter().chain(of_values.map(|it| hash((of_shape, it))));
        let lock = hash((text.tokens(&statement.sql), &values));
        Keys { lock, exact: hash((lock, context)), partial: partial.collect(), shape: text.shape }
    }

    fn locks_shape(&self) -> bool {
        self.lock == self.shape
    }

    fn all(&self) -> impl Iterator<Item = (u64, Limits)> {
        let partial = self.partial.iter().chain([&self.shape]).map(|key| (*key, PARTIAL));
        [(self.exact, EXACT)].into_iter().chain(partial)
    }
}

/// Removes the entry that ends first if the map has no capacity for `key`.
pub(super) fn evict<V>(map: &mut BTreeMap<u64, V>, key: &u64, max: usize, end: fn(&V) -> Instant) {
    if map.len() >= max
        && !map.contains_key(key)
        && let Some(oldest) = map.iter().min_by_key(|(_, it)| end(it)).map(|(key, _)| *key)
    {
        map.remove(&oldest);
    }
}

impl State {
    fn streak(&mut self, key: u64, now: Instant) -> Option<&mut Streak> {
        self.streaks.get_mut(&key).filter(|streak| now < streak.until)
    }

    /// Makes the streak of `key` last at least to `until`, and begins one if there is none.
    fn extend(&mut self, key: u64, now: Instant, until: Instant) -> &mut Streak {
        if self.streak(key, now).is_none() {
            evict(&mut self.streaks, &key, STREAKS_MAX, |it| it.until);
            let new = Streak {
                score: 0,
                until,
                starves_until: now,
                duration: Duration::ZERO,
                is_suspended: false,
                resumed_at: None,
            };
            self.streaks.insert(key, new);
        }
        let streak = self.streaks.get_mut(&key).expect("it is there");
        streak.until = streak.until.max(until);
        streak
    }

    fn note_hot(&mut self, shape: u64, until: Instant) {
        self.hot_until = self.hot_until.max(Some(until));
        evict(&mut self.shape_hot_until, &shape, STREAKS_MAX, |until| *until);
        let latest = self.shape_hot_until.entry(shape).or_insert(until);
        *latest = until.max(*latest);
    }

    /// Whether statements of this shape are hot with some values, or with all.
    fn is_hot(&self, shape: u64, now: Instant) -> bool {
        self.shape_hot_until.get(&shape).is_some_and(|until| now < *until)
    }
}

impl Conflicts {
    /// The context of the statements of a transaction that begins with `first`. `name` is from
    /// `texts::transaction_name`.
    pub fn context(&self, name: u64, first: &Statement) -> u64 {
        hash((name, self.texts.hashes(&first.sql).shape))
    }

    /// Records a loss over this statement. With `needs_write_lock`, the statement starves at once.
    pub fn lose(&self, statement: &Statement, needs_write_lock: bool, attempt: &Attempt<'_>) {
        let keys = Keys::of(statement, &self.texts.hashes(&statement.sql), attempt.context);
        let now = attempt.now;
        let until = now + attempt.hot_time();
        let was_locked = [keys.lock, keys.shape].iter().any(|key| attempt.asked.contains_key(key));
        let state = &mut *self.state.lock();
        state.wins = 0;
        evict(&mut state.shapes, &keys.shape, SHAPES_MAX, |it| it.last);
        let new = || Shape { sql: split_literals(&statement.sql).0, conflicts: 0, last: now };
        let shape = state.shapes.entry(keys.shape).or_insert_with(new);
        shape.conflicts += 1;
        shape.last = now;
        state.note_hot(keys.shape, until);
        // One hot row must not make the statement hot for all other rows, nor one context for all.
        let keys_to_score = if needs_write_lock || state.streak(keys.exact, now).is_some() {
            1
        } else if state.streak(keys.partial[0], now).is_some() {
            1 + keys.partial.len()
        } else {
            usize::MAX
        };
        let mut shape_starves = false;
        for (key, limits) in keys.all().take(keys_to_score) {
            let streak = state.extend(key, now, until);
            streak.duration = streak.duration.max(attempt.duration);
            // Only a loss in spite of the statement's lock shows that the lock does not help.
            // A shape's suspension also costs all the losses of those who have begun during it.
            let has_missed_lock = key == keys.partial[0]
                && streak.resumed_at.is_some_and(|at| now <= at + attempt.duration);
            let was_locked = was_locked || streak.is_suspended || has_missed_lock;
            if std::mem::take(&mut streak.is_suspended) {
                streak.resumed_at = Some(now);
            }
            let max = if was_locked { limits.starving } else { limits.hot.max(streak.score) };
            streak.score = (streak.score + LOSS_SCORE).min(max);
            if needs_write_lock || streak.score == limits.starving {
                // Afterwards the statement's own lock gets another chance.
                streak.score = limits.hot;
                streak.starves_until = until;
                state.extend(key, now, until + PAUSE);
                state.note_hot(keys.shape, until + PAUSE);
                shape_starves |= key == keys.partial[0];
            }
        }
        if let Some(lock) = state.shape_locks.lose(keys.shape, keys.lock, shape_starves, attempt) {
            let until = lock.trial_ends();
            state.note_hot(keys.shape, until);
        }
    }

    /// Whether so many transactions in a row have committed that it does not pay to look for a
    /// conflict before the commit.
    pub fn are_rare(&self) -> bool {
        self.state.lock().wins >= WINS_MIN
    }

    /// Records that a transaction with these statements has committed without the write lock.
    pub fn win<'a>(&self, statements: impl Iterator<Item = &'a Keys>, attempt: &Attempt<'_>) {
        let state = &mut *self.state.lock();
        let now = attempt.now;
        state.wins = state.wins.saturating_add(1);
        state.shape_locks.note_commit(attempt);
        for keys in statements {
            state.shape_locks.win(keys.shape, attempt.context, keys.locks_shape(), now);
            // A contended lock has prevented a conflict, so the statement must stay hot.
            let was_contended = attempt.asked.get(&keys.lock) == Some(&true);
            let is_known = state.streak(keys.exact, now).is_some();
            for (key, limits) in keys.all() {
                let Some(streak) = state.streak(key, now) else { continue };
                let is_hot = streak.score >= limits.hot;
                // Wins never take a score below `hot`: only time ends that state.
                if streak.score != 0 && streak.score != limits.hot {
                    streak.score -= 1;
                }
                if is_hot && was_contended && (key == keys.exact || !is_known) {
                    state.extend(key, now, now + attempt.hot_time());
                    state.note_hot(keys.shape, now + attempt.hot_time());
                }
            }
        }
    }

    /// How hot a statement is. `None`: it has no streak, and need not go to [`Conflicts::win`].
    pub fn heat(&self, statement: &Statement, context: u64, now: Instant) -> Option<ConflictStats> {
        if self.state.lock().hot_until <= Some(now) {
            return None;
        }
        let text = self.texts.hashes(&statement.sql);
        if !self.state.lock().is_hot(text.shape, now) {
            return None;
        }
        let mut keys = Keys::of(statement, &text, context);
        let mut state = self.state.lock();
        let shape_lock = state.shape_locks.get(keys.shape, context, now);
        let of_shape = shape_lock.map(|it| it.is_taken(now).then(|| GRACE + 2 * it.duration));
        let streaks = keys.all().filter_map(|(key, limits)| {
            let streak = state.streak(key, now)?;
            let is_hot = streak.score >= limits.hot && !streak.is_suspended;
            let grace = is_hot.then(|| GRACE + 2 * streak.duration);
            Some((is_hot && now < streak.starves_until, grace))
        });
        let (is_starving, grace) = streaks.chain(of_shape.map(|grace| (false, grace))).max()?;
        if of_shape.flatten().is_some() {
            keys.lock = keys.shape;
        }
        Some(ConflictStats { keys, grace, is_starving })
    }

    /// Suspends these statements, because a transaction has taken their locks and has only read.
    /// `is_slow`: it has not even ended within its grace.
    pub fn suspend(&self, statements: &[Keys], is_slow: bool, now: Instant) {
        let mut state = self.state.lock();
        for keys in statements.iter().filter(|keys| keys.locks_shape()) {
            state.shape_locks.note_reader(keys.shape, is_slow, now);
        }
        for (key, _) in statements.iter().flat_map(Keys::all) {
            if let Some(streak) = state.streak(key, now) {
                streak.is_suspended = true;
            }
        }
    }

    /// Whether the lock is suspended. That of a statement is if all its hot streaks are.
    pub fn is_suspended(&self, keys: &Keys, now: Instant) -> bool {
        let mut state = self.state.lock();
        if keys.locks_shape() {
            return state.shape_locks.is_suspended(keys.shape, now);
        }
        let hot = keys.all().filter_map(|(key, limits)| {
            state.streak(key, now).filter(|it| it.score >= limits.hot).map(|it| it.is_suspended)
        });
        hot.min() == Some(true)
    }

    /// The shapes that have conflicted last, as `/db/activity` lists them.
    pub fn list(&self, now: Instant) -> Vec<Value> {
        let state = self.state.lock();
        let row = |(key, shape): (&u64, &Shape)| {
            let takes_lock = state.is_hot(*key, now);
            json!({"sql": shape.sql, "count": shape.conflicts, "takes_lock": takes_lock})
        };
        state.shapes.iter().map(row).collect()
    }

    /// As [`Conflicts::list`], but also hides values in double quotes, for `/status`. Such a text
    /// is a value unless it is among the schema's `names`. That call may block, so it is lazy.
    pub fn list_without_values(
        &self,
        now: Instant,
        names: impl FnOnce() -> Option<HashSet<String>>,
    ) -> Vec<Value> {
        let names = LazyCell::new(|| names().unwrap_or_default());
        let mut sums: BTreeMap<String, (u64, bool)> = BTreeMap::new();
        for row in self.list(now) {
            let sql = row["sql"].as_str().unwrap_or_default();
            let sql = if sql.contains('"') { without_values(sql, &names) } else { sql.to_owned() };
            let (count, takes_lock) = sums.entry(sql).or_default();
            *count += row["count"].as_u64().unwrap_or_default();
            *takes_lock |= row["takes_lock"] == true;
        }
        let row = |(sql, (count, lock))| json!({"sql": sql, "count": count, "takes_lock": lock});
        sums.into_iter().map(row).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(id: u32) -> Statement {
        Statement { sql: format!("SELECT n FROM t WHERE id = {id}"), parameters: Vec::new() }
    }

    fn keys(statement: &Statement) -> Keys {
        Keys::of(statement, &TextCache::default().hashes(&statement.sql), 0)
    }

    #[test]
    fn a_comment_does_not_change_the_lock() {
        let traced = Statement { sql: format!("{} /* trace=7 */", read(1).sql), ..read(1) };
        let [plain, traced, other] = [read(1), traced, read(2)].map(|it| keys(&it).lock);
        assert!(plain == traced && plain != other);
    }

    /// Runs transactions of one statement each, which take the locks that it asks for.
    struct Node {
        conflicts: Conflicts,
        now: Instant,
    }

    impl Node {
        fn new() -> Node {
            Node { conflicts: Conflicts::default(), now: Instant::now() }
        }

        /// `None`: cold. `Some(true)`: starving.
        fn heat(&self, statement: &Statement) -> Option<bool> {
            let heat = self.conflicts.heat(statement, 0, self.now)?;
            heat.grace.map(|_| heat.is_starving)
        }

        fn end(&self, statement: &Statement, was_contended: bool, end: impl Fn(&Attempt<'_>)) {
            let lock = self.heat(statement).map(|_| keys(statement).lock);
            let asked = lock.map(|lock| (lock, was_contended)).into_iter().collect();
            end(&Attempt { context: 0, asked: &asked, duration: Duration::ZERO, now: self.now });
        }

        fn lose(&self, statement: &Statement) {
            self.end(statement, false, |attempt| self.conflicts.lose(statement, false, attempt));
        }

        fn win(&self, statement: &Statement, was_contended: bool) {
            let keys = [keys(statement)];
            self.end(statement, was_contended, |attempt| self.conflicts.win(keys.iter(), attempt));
        }
    }

    #[test]
    fn a_row_that_has_lost_is_hot_while_its_lock_is_contended_and_other_rows_are_not() {
        let mut node = Node::new();
        assert_eq!(node.heat(&read(1)), None);
        let asked = &BTreeMap::new();
        let unlocked = Attempt { context: 0, asked, duration: Duration::ZERO, now: node.now };
        (0..25).for_each(|_| node.conflicts.lose(&read(1), false, &unlocked));
        let elsewhere = node.conflicts.heat(&read(1), 1, node.now);
        assert!(elsewhere.is_none_or(|it| it.grace.is_none()), "hot in another context");
        for was_contended in [true, true, true, false] {
            node.now += PAUSE * 3 / 4;
            assert_eq!((node.heat(&read(1)), node.heat(&read(2))), (Some(false), None));
            node.win(&read(1), was_contended);
        }
        let listed =
            json!({"sql": "SELECT n FROM t WHERE id = ?", "count": 25, "takes_lock": true});
        assert_eq!(node.conflicts.list(node.now), [listed]);
        node.now += PAUSE / 4;
        assert_eq!(node.heat(&read(1)), None);
        assert_eq!(node.conflicts.list(node.now)[0]["takes_lock"], false);
    }

    #[test]
    fn a_statement_that_keeps_losing_with_its_lock_starves_for_a_while() {
        let mut node = Node::new();
        for heat in [None, Some(false), Some(false), Some(false)] {
            assert_eq!(node.heat(&read(1)), heat);
            node.lose(&read(1));
        }
        for heat in [Some(true), Some(false), None] {
            assert_eq!((node.heat(&read(1)), node.heat(&read(2))), (heat, None));
            node.now += PAUSE;
        }
    }

    #[test]
    fn a_statement_that_mostly_wins_with_its_lock_does_not_starve() {
        let node = Node::new();
        for _ in 0..50 {
            node.lose(&read(1));
            (0..4).for_each(|_| node.win(&read(1), true));
        }
        assert_eq!(node.heat(&read(1)), Some(false));
    }

    #[test]
    fn a_statement_that_mostly_loses_is_hot_with_all_values_and_one_that_mostly_wins_is_not() {
        for (wins, heat) in [(1, Some(false)), (4, None)] {
            let node = Node::new();
            for id in 0..8 {
                node.lose(&read(id));
                (0..wins).for_each(|_| node.win(&read(id), false));
            }
            assert_eq!(node.heat(&read(99)), heat);
        }
    }

    #[test]
    fn a_row_starves_although_another_value_differs_in_each_retry() {
        let node = Node::new();
        let read = |id: u32, time: u32| Statement {
            sql: format!("SELECT n FROM t WHERE id = {id} AND expires > {time} LIMIT 1"),
            parameters: Vec::new(),
        };
        for time in 0..9 {
            assert_eq!(node.heat(&read(1, time)), (time >= 3).then_some(false));
            node.lose(&read(1, time));
            (2..50).for_each(|id| node.win(&read(id, time), false));
        }
        assert_eq!((node.heat(&read(1, 9)), node.heat(&read(2, 9))), (Some(true), None));
    }

    #[test]
    fn a_statement_starves_although_its_context_differs_in_each_retry() {
        let (node, statement) = (Node::new(), read(1));
        for context in 0..9 {
            let heat = node.conflicts.heat(&statement, context, node.now).and_then(|it| it.grace);
            assert_eq!(heat.is_some(), context >= 3);
            let asked = &heat.map(|_| (keys(&statement).lock, false)).into_iter().collect();
            let attempt = Attempt { context, asked, duration: Duration::ZERO, now: node.now };
            node.conflicts.lose(&statement, false, &attempt);
        }
        assert!(node.conflicts.heat(&statement, 9, node.now).unwrap().is_starving);
    }

    /// Seven checkouts at once, after pages that have suspended the statement. Two of them win.
    #[test]
    fn a_shape_gets_its_lock_if_it_loses_in_bursts_between_readers() {
        let (mut node, asked) = (Node::new(), &BTreeMap::new());
        let duration = Duration::from_millis(500);
        for burst in 0..4 {
            node.conflicts.suspend(&[keys(&read(0))], false, node.now);
            node.now += duration;
            (0..2).for_each(|_| node.win(&read(0), false));
            for id in 1..6 {
                let attempt = Attempt { context: 0, asked, duration, now: node.now };
                node.conflicts.lose(&read(10 * burst + id), false, &attempt);
            }
        }
        node.conflicts.suspend(&[keys(&read(0))], false, node.now);
        let heat = node.conflicts.heat(&read(99), 0, node.now).unwrap();
        assert!(heat.keys.locks_shape() && heat.grace.is_some() && !heat.is_starving);
    }

    #[test]
    fn conflicts_are_rare_after_many_commits_in_a_row() {
        let node = Node::new();
        (1..WINS_MIN).for_each(|id| node.win(&read(id), false));
        assert!(!node.conflicts.are_rare());
        node.win(&read(0), false);
        assert!(node.conflicts.are_rare());
        node.lose(&read(0));
        assert!(!node.conflicts.are_rare());
    }

    #[test]
    fn the_memory_is_bounded() {
        let (node, asked) = (Node::new(), &BTreeMap::new());
        for id in 0..1100 {
            let statement = Statement { sql: format!("DELETE FROM t{id}"), parameters: Vec::new() };
            let duration = Duration::from_millis(id);
            let attempt = Attempt { context: 0, asked, duration, now: node.now };
            node.conflicts.lose(&statement, true, &attempt);
            assert_eq!(node.heat(&statement), Some(true));
        }
        assert_eq!(node.conflicts.list(node.now).len(), SHAPES_MAX);
        assert_eq!(node.conflicts.state.lock().streaks.len(), STREAKS_MAX);
        assert_eq!(node.conflicts.state.lock().shape_hot_until.len(), STREAKS_MAX);
        for id in 100..1100 {
            let statement = Statement { sql: format!("DELETE FROM t{id}"), parameters: Vec::new() };
            assert_eq!(
                node.heat(&statement),
                Some(true),
                "a shape is hot although it is not listed"
            );
        }
    }
}
