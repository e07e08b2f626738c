//! Follows a transaction that begins with SAVEPOINT, because the release of that one commits it.

use crate::db::session::kind::Control;

/// The open savepoints. Empty unless the first one has begun the transaction.
#[derive(Default)]
pub struct Savepoints(Vec<String>);

impl Savepoints {
    pub fn beginning_with(name: &str) -> Savepoints {
        Savepoints(vec![name.to_owned()])
    }

    /// Notes a statement. `true`: it releases the savepoint that has begun the transaction.
    pub fn commits(&mut self, control: &Control) -> bool {
        let find = |name: &str| self.0.iter().rposition(|it| it.eq_ignore_ascii_case(name));
        let open = match control {
            Control::Savepoint(name) if !self.0.is_empty() => {
                self.0.push(name.clone());
                None
            }
            Control::Release(name) => find(name),
            Control::RollbackTo(name) => find(name).map(|at| at + 1),
            _ => None,
        };
        self.0.truncate(open.unwrap_or(usize::MAX));
        open == Some(0)
    }
}
