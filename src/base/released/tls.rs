//! Old names in `tls`, and functions whose errors are texts.

use crate::tls::{
    Certificate, CertificateFiles, ClusterKeys, HttpsServer, NodeTls, Reminder, Session,
};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::Path;

pub(crate) mod digest {
    pub fn hex(bytes: &[u8]) -> String {
        hex::encode(bytes)
    }
}

impl Reminder {
    pub fn look(&self, target: &str, others: &str, file: &Path, days_left: i64) {
        self.check(target, others, file, days_left);
    }
}

impl Certificate {
    pub fn read(files: &CertificateFiles) -> Result<Certificate, String> {
        Ok(Certificate::load(files)?)
    }
}

impl ClusterKeys {
    pub fn read(path: &Path) -> Result<ClusterKeys, String> {
        Ok(ClusterKeys::load(path)?)
    }
}

// Releases promised these, which the callbacks for revocation would take away.
impl UnwindSafe for HttpsServer {}
impl UnwindSafe for NodeTls {}
impl UnwindSafe for Session {}
impl RefUnwindSafe for Session {}
