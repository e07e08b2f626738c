//! Released names of `changes`.

impl crate::changes::Follower {
    pub fn place(&self) -> ferrolite_sql::changes::Cursor {
        self.cursor()
    }
}
