//! How much space the disk of a data directory has. `space` says what a node does in each state.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskState {
    #[default]
    Ample,
    Tight,
    Low,
    Full,
}

impl DiskState {
    pub(super) const ALL: [DiskState; 4] =
        [DiskState::Ample, DiskState::Tight, DiskState::Low, DiskState::Full];

    /// The name in `/status`.
    pub fn name(self) -> &'static str {
        match self {
            DiskState::Ample => "ok",
            DiskState::Tight => "tight",
            DiskState::Low => "low",
            DiskState::Full => "full",
        }
    }
}
