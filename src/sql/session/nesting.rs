//! Follows a transaction and its savepoints by the statements alone, before they run.

use super::kind::{Control, Kind};

/// What is open, from the outside in: a savepoint by its name, and BEGIN without one.
#[derive(Default)]
pub struct Nesting(Vec<Option<String>>);

impl Nesting {
    /// Notes a statement that succeeds. `false`: it cannot, because it names a missing savepoint.
    pub fn note(&mut self, control: &Control) -> bool {
        let open = match control {
            Control::Begin(_) => return self.open(None),
            Control::Savepoint(name) => return self.open(Some(name.clone())),
            Control::Commit | Control::Rollback => Some(0),
            Control::Release(name) => self.find(name),
            Control::RollbackTo(name) => self.find(name).map(|at| at + 1),
        };
        open.map(|open| self.0.truncate(open)).is_some()
    }

    /// Whether it releases the savepoint that has begun the transaction, which commits that.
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
        // Nothing runs after a statement that names a missing savepoint.
        if matches!(Kind::of(sql), Kind::Control(control) if !nesting.note(&control)) {
            return false;
        }
    }
    !nesting.0.is_empty()
}
