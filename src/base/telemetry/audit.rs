//! Audit lines: who has done what, and from where. Any thread.
//!
//! ```text
//! [audit] 2027/01/05 10:00:00 event=remove user="ann" address=10.0.0.7 node="n3" status=200
//! ```
//!
//! A text that anybody but this program has chosen is quoted and cut, so it cannot pass for a field
//! or a line.
//!
//! `status` is the HTTP status, or `none` if the client has gone first. With `via=node` it is
//! `done` or `failed`. In each minute, equal refusals are logged once, at most 20 for one address,
//! and at most 60 in all.

use crate::text::quote;
use parking_lot::Mutex;
use std::fmt::{Display, Write};
use std::net::IpAddr;
use std::time::{Duration, Instant};

const TEXT_BYTES_MAX: usize = 128;
/// Anybody can cause refusals. In each period, so many different ones are logged, and each once.
const REFUSALS_MAX: usize = 60;
/// So one address cannot hide the refusals of all others.
const REFUSALS_OF_ADDRESS_MAX: usize = 20;
const PERIOD: Duration = Duration::from_secs(60);

static REFUSALS: Mutex<Refusals> = Mutex::new(Refusals::new());

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum User<'a> {
    Named(&'a str),
    /// The name is not shown, because it may be a password in the wrong field.
    Unknown,
    Anonymous,
}

/// A line that is not logged yet.
#[must_use]
pub struct Line {
    text: String,
    address: Option<IpAddr>,
}

impl Line {
    pub fn new(event: &'static str, user: User<'_>, address: Option<IpAddr>) -> Line {
        let address = address.map(|address| address.to_canonical());
        let line = Line { text: format!("event={event}"), address };
        let line = match user {
            User::Named(name) => line.text("user", name),
            User::Unknown => line.word("user", "unknown"),
            User::Anonymous => line.word("user", "anonymous"),
        };
        match address {
            Some(address) => line.word("address", address),
            None => line.word("address", "unknown"),
        }
    }

    /// Adds a value of this program, without spaces.
    pub fn word(mut self, key: &'static str, value: impl Display) -> Line {
        let _ = write!(self.text, " {key}={value}");
        self
    }

    pub fn text(self, key: &'static str, value: &str) -> Line {
        self.word(key, quote(&value[..value.floor_char_boundary(TEXT_BYTES_MAX)]))
    }

    pub fn log(self) {
        log::info!(target: "audit", "{}", self.text);
    }

    /// Logs it unless there are too many.
    pub fn log_refusal(self) {
        report_omitted();
        if REFUSALS.lock().admit(&self, Instant::now()) {
            self.log();
        }
    }
}

/// Logs how many refusals were left out, if their period is over.
pub fn report_omitted() {
    let omitted = REFUSALS.lock().end_period(Instant::now());
    if omitted > 0 {
        log::info!(target: "audit", "event=refusals-omitted count={omitted}");
    }
}

/// The refusals of one period.
struct Refusals {
    began: Option<Instant>,
    logged: Vec<(Option<IpAddr>, String)>,
    omitted: u64,
}

impl Refusals {
    const fn new() -> Refusals {
        Refusals { began: None, logged: Vec::new(), omitted: 0 }
    }

    fn admit(&mut self, line: &Line, now: Instant) -> bool {
        self.began.get_or_insert(now);
        let of_address = || self.logged.iter().filter(|(address, _)| *address == line.address);
        let is_logged = self.logged.len() < REFUSALS_MAX
            && of_address().count() < REFUSALS_OF_ADDRESS_MAX
            && of_address().all(|(_, text)| *text != line.text);
        match is_logged {
            true => self.logged.push((line.address, line.text.clone())),
            false => self.omitted += 1,
        }
        is_logged
    }

    fn end_period(&mut self, now: Instant) -> u64 {
        match self.began {
            Some(began) if now >= began + PERIOD => {
                std::mem::replace(self, Refusals::new()).omitted
            }
            _ => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(name: &str, address: u32) -> Line {
        Line::new("refused", User::Named(name), Some(IpAddr::V4(address.into())))
    }

    #[test]
    fn a_name_stays_one_short_field() {
        let forged = line("a\" address=1.1.1.1\n[audit]", 7).text;
        assert_eq!(forged, r#"event=refused user="a\" address=1.1.1.1\n[audit]" address=0.0.0.7"#);
        assert!(line(&"ä".repeat(4000), 7).text.len() < 2 * TEXT_BYTES_MAX);
    }

    #[test]
    fn a_flood_of_refusals_gives_few_lines_and_a_count() {
        let (mut refusals, now) = (Refusals::new(), Instant::now());
        let mut logged =
            |line: fn(u32) -> Line| (0..1000).filter(|n| refusals.admit(&line(*n), now)).count();
        assert_eq!(logged(|_| line("ann", 0)), 1);
        assert_eq!(logged(|n| line(&n.to_string(), 0)), REFUSALS_OF_ADDRESS_MAX - 1);
        assert_eq!(logged(|n| line("ann", n)), REFUSALS_MAX - REFUSALS_OF_ADDRESS_MAX);
        assert_eq!(refusals.end_period(now + PERIOD / 2), 0);
        assert_eq!(refusals.end_period(now + PERIOD), 3000 - REFUSALS_MAX as u64);
        assert!(refusals.admit(&line("ann", 0), now + PERIOD));
    }
}
