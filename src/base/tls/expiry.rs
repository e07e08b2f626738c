//! The end of a certificate, and the warning before it.

use crate::telemetry::logging::Rarely;
use openssl::asn1::Asn1Time;
use openssl::error::ErrorStack;
use openssl::x509::X509;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

/// With fewer days left, the log warns.
const DAYS_LEFT_MIN: i64 = 14;
const DAY_SECONDS: i64 = 24 * 60 * 60;

/// When a certificate ends, in seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Expiry(i64);

impl Expiry {
    /// The expiry of the certificate in the chain that ends first.
    ///
    /// # Errors
    /// There is no memory.
    pub fn of(chain: &[X509]) -> Result<Expiry, ErrorStack> {
        let epoch = Asn1Time::from_unix(0)?;
        let mut first = i64::MAX;
        for certificate in chain {
            let end = epoch.diff(certificate.not_after())?;
            first = first.min(i64::from(end.days) * DAY_SECONDS + i64::from(end.secs));
        }
        Ok(Expiry(first))
    }

    /// Whole days from now on; negative if the certificate has ended.
    pub fn days_left(self) -> i64 {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        (self.0 - now.cast_signed()).div_euclid(DAY_SECONDS)
    }
}

/// Reminds the operator of a certificate that ends soon or has ended, at most once a day.
#[derive(Debug, Default)]
pub struct Reminder(Rarely);

impl Reminder {
    /// To be called often. `target` is the component for the log, `others` are those who refuse the
    /// certificate when it has ended.
    pub fn check(&self, target: &str, others: &str, file: &Path, days_left: i64) {
        if days_left >= DAYS_LEFT_MIN || !self.0.may(DAY_SECONDS.unsigned_abs()) {
            return;
        }
        let file = file.display();
        if days_left < 0 {
            log::error!(target: target, "the certificate in {file} has expired, {others} refuse it: replace the file");
        } else {
            log::warn!(target: target, "the certificate in {file} expires in {days_left} days: replace the file");
        }
    }

    /// The certificate is a new one.
    pub fn reset(&self) {
        self.0.reset();
    }
}
