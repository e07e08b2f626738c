//! Released names of `changes`.

impl crate::changes::Follower {
    #[doc(hidden)]
    pub fn place(&self) -> ferrolite_sql::changes::Cursor {
        self.cursor()
    }
}
