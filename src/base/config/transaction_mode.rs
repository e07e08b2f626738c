//! The values of `-transaction-mode`, and of `transaction_mode` in the users file.

/// How a transaction runs whose client has left that open; see `coordinator::session::mode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TransactionMode {
    #[default]
    Standard,
    Concurrent,
    Exclusive,
}

impl TransactionMode {
    /// For error messages.
    pub(crate) const NAMES: &str = "standard, concurrent or exclusive";

    pub fn name(self) -> &'static str {
        match self {
            TransactionMode::Standard => "standard",
            TransactionMode::Concurrent => "concurrent",
            TransactionMode::Exclusive => "exclusive",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<TransactionMode> {
        [Self::Standard, Self::Concurrent, Self::Exclusive].into_iter().find(|it| it.name() == name)
    }
}
