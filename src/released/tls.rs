//! Old names in `tls`.

pub(crate) mod digest {
    pub fn hex(bytes: &[u8]) -> String {
        hex::encode(bytes)
    }
}

#[doc(hidden)]
impl crate::tls::Reminder {
    pub fn look(&self, target: &str, others: &str, file: &std::path::Path, days_left: i64) {
        self.check(target, others, file, days_left);
    }
}
