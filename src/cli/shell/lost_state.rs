//! Notices statements that rely on what a connection of SQLite keeps, but a node forgets at the end
//! of a transaction: the counters of earlier writes, and temporary objects.

use super::results::SqlError;
use super::steps::{self, Action};
use ferrolite_sql::language::definition::{Head, Object, Verb};
use ferrolite_sql::language::tokens::{Token, Tokens, begins_with};
use ferrolite_sql::policy::authorizer;
use ferrolite_sql::session::kind::{self, Kind};

const COUNTERS: [&str; 3] = ["last_insert_rowid", "changes", "total_changes"];

#[derive(Default)]
pub struct LostState {
    /// For each of `COUNTERS`: whether a statement has moved it, and whether its value is lost.
    is_moved: [bool; 3],
    is_lost: [bool; 3],
    temporaries: Vec<Temporary>,
    /// Those that are gone, and of which the user was warned.
    missed: Vec<String>,
}

struct Temporary {
    name: String,
    is_trigger: bool,
    is_lost: bool,
    /// The statements that have copied rows into it since it was last read.
    unread: Vec<String>,
}

impl LostState {
    /// A statement outside a transaction is a transaction of its own.
    pub fn end_transaction(&mut self) {
        self.is_lost = self.is_moved;
        self.temporaries.iter_mut().for_each(|temporary| temporary.is_lost = true);
    }

    /// Explains why a function in the statement would not return what it returns in SQLite.
    pub fn lost_counter(&self, sql: &str) -> Option<String> {
        let mut lost = COUNTERS.iter().zip(self.is_lost);
        let (name, _) = lost.find(|(name, is_lost)| *is_lost && reads_earlier(sql, name))?;
        let is_called_now =
            steps::step(sql).copies() || !begins_with(sql, &["create", "alter", "explain"]);
        is_called_now.then(|| {
            format!(
                "{name}() sees only the writes of its own transaction: put the statements between \
                 BEGIN and COMMIT, or use RETURNING"
            )
        })
    }

    /// Explains, once, that a temporary object which the statement may need is gone.
    pub fn lost_temporary(&mut self, sql: &str) -> Option<String> {
        let is_needed = |it: &Temporary| match it.is_trigger {
            true => Kind::of(sql).writes(),
            false => names(sql, &it.name),
        };
        let at = self.temporaries.iter().position(|it| it.is_lost && is_needed(it))?;
        let name = self.temporaries.remove(at).name;
        self.missed.push(name.clone());
        Some(format!("{name} was temporary, and has ended with its transaction"))
    }

    /// Whether this error names a temporary object that SQLite would still have.
    pub fn is_cause_of(&self, error: &str) -> bool {
        let missing = SqlError::missing_table(error).unwrap_or_default();
        self.missed.iter().any(|name| names(missing, name))
    }

    /// Explains that the statement removes the source of a temporary copy which nothing has read.
    /// The script must mean to read it later, when it is gone.
    pub fn lost_copy(&self, sql: &str) -> Option<String> {
        let mut copies = self.temporaries.iter().filter(|it| !it.unread.is_empty()).peekable();
        copies.peek()?;
        let steps::Step { action, table, .. } = steps::step(sql);
        let copy = copies.find(|it| {
            matches!(action, Action::Drop | Action::Delete)
                && !it.name.eq_ignore_ascii_case(&table)
                && it.unread.iter().any(|copy| names(copy, &table))
        })?;
        Some(format!(
            "not run, because the temporary copy {} of {table} ends with its transaction. Put the \
             whole change between BEGIN and COMMIT. The script ends here",
            copy.name
        ))
    }

    /// The statement is going to run.
    pub fn note(&mut self, sql: &str) {
        let Some(first) = Tokens::new(sql).next() else { return };
        if first.is("drop") {
            self.temporaries.retain(|it| !names(sql, &it.name));
            self.missed.retain(|name| !names(sql, name));
        } else if let Some(new) = Temporary::created_by(sql) {
            self.temporaries.retain(|it| !it.name.eq_ignore_ascii_case(&new.name));
            self.temporaries.push(new);
        } else if kind::inserts(sql) {
            self.is_moved = [true; 3];
            self.is_lost[..2].fill(false);
        } else if ["update", "delete", "with"].iter().any(|it| first.is(it))
            && Kind::of(sql).writes()
        {
            self.is_moved[1..].fill(true);
            self.is_lost[1] = false;
        }
        for it in self.temporaries.iter_mut().filter(|it| !it.is_lost) {
            let only_counts = first.is("select") && names(sql, "count");
            let step = steps::step(sql);
            if step.copies() && it.name.eq_ignore_ascii_case(&step.table) {
                it.unread.push(sql.to_owned());
            } else if first.is("rollback") || names(sql, &it.name) && !only_counts {
                it.unread.clear();
            }
        }
    }
}

/// The error of a statement that was sent outside a transaction. A node says that temporary objects
/// are not allowed, because it sees a request that ends with their creation.
pub fn reword(error: &str) -> &str {
    match authorizer::refuses_temporary(error) {
        true => {
            "a temporary table, index, trigger or view ends with its transaction: create and use \
             it between BEGIN and COMMIT"
        }
        false => error,
    }
}

/// Whether it calls the function for a value from before the statement. With nothing between the
/// parentheses, it cannot be a table of that name.
fn reads_earlier(sql: &str, function: &str) -> bool {
    let mut tokens = Tokens::new(sql);
    // The RETURNING clause of an INSERT sees the rowid of its own row, unless it updates one.
    let sets_it = function == "last_insert_rowid"
        && kind::inserts(sql)
        && !Tokens::new(sql).any(|token| token.is("update"));
    let is_end = |token: &Token<'_>| sets_it && token.is("returning");
    while tokens.by_ref().take_while(|token| !is_end(token)).any(|token| token.is(function)) {
        if Tokens::new(tokens.rest()).take(2).eq(['(', ')'].map(Token::Symbol)) {
            return true;
        }
    }
    false
}

fn names(sql: &str, name: &str) -> bool {
    Tokens::new(sql).any(|token| token.name().eq_ignore_ascii_case(name))
}

impl Temporary {
    fn created_by(sql: &str) -> Option<Temporary> {
        let Head { verb, object, is_temporary, name, .. } = Head::of(sql)?;
        let is_trigger = object == Object::Trigger;
        // An index ends with its table, which is noted already.
        let matters = verb == Verb::Create && is_temporary && object != Object::Index;
        matters.then_some(Temporary { name, is_trigger, is_lost: false, unread: Vec::new() })
    }
}
