//! Released names of `changes`.

impl crate::changes::Follower {
    #[doc(hidden)]
    pub fn place(&self) -> crate::db::changes::Cursor {
        self.cursor()
    }
}
