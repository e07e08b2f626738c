//! Tracks BEGIN, COMMIT and savepoints from SQL text alone, so that a caller knows where a
//! transaction will end before any statement runs.

use super::kind::{Control, Kind};

/// The stack of open levels, outermost first: a savepoint's name, or `None` for BEGIN.
#[derive(Default)]
pub struct Nesting(Vec<Option<String>>);

impl Nesting {
    /// Updates the stack as if `control` had run. Returns false if it names a missing savepoint.
    pub fn note(&mut self, control: &Control) -> bool {
        let depth = match control {
            Control::Begin(_) => return self.open(None),
            Control::Savepoint(name) => return self.open(Some(name.clone())),
            Control::Commit | Control::Rollback => Some(0),
            Control::Release(name) => self.find(name),
            Control::RollbackTo(name) => self.find(name).map(|at| at + 1),
        };
        let Some(depth) = depth else { return false };
        self.0.truncate(depth);
        true
    }

    /// Whether `control` commits by releasing the savepoint that began the transaction.
    pub fn is_last_release(&self, control: &Control) -> bool {
        matches!(control, Control::Release(name) if self.find(name) == Some(0))
    }

    fn open(&mut self, name: Option<String>) -> bool {
        self.0.push(name);
        true
    }

    fn find(&self, name: &str) -> Option<usize> {
        self.0.iter().rposition(|it| it.as_ref().is_some_and(|it| it.eq_ignore_ascii_case(name)))
    }
}

/// Whether a transaction is open after these statements, if all succeed.
pub fn leaves_transaction_open<'a>(statements: impl Iterator<Item = &'a str>) -> bool {
    let mut nesting = Nesting::default();
    for sql in statements {
        let Kind::Control(control) = Kind::of(sql) else { continue };
        let succeeds = nesting.note(&control);
        // Nothing runs after a statement that names a missing savepoint.
        if !succeeds {
            return false;
        }
    }
    !nesting.0.is_empty()
}
