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

    pub(crate) fn from_name(name: &str) -> Option<TransactionMode> {
        match name {
            "standard" => Some(TransactionMode::Standard),
            "concurrent" => Some(TransactionMode::Concurrent),
            "exclusive" => Some(TransactionMode::Exclusive),
            _ => None,
        }
    }
}
