//! The audit line of a request. It is written with the status of the response, or without one
//! if the client has gone before.

use ferrolite_base::telemetry::audit::Line;

/// The line of a request that has no response yet, if it is audited. Few are, and a reply is moved
/// often, so the line is boxed.
#[derive(Default)]
pub(crate) struct Pending(Option<Box<Line>>);

impl Pending {
    pub fn of(line: Line) -> Pending {
        Pending(Some(Box::new(line)))
    }

    pub fn add(&mut self, key: &'static str, text: &str) {
        self.0 = self.0.take().map(|line| Box::new(line.text(key, text)));
    }

    pub fn finish(mut self, status: u16) {
        if let Some(line) = self.0.take() {
            line.word("status", status).log();
        }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        if let Some(line) = self.0.take() {
            line.word("status", "none").log();
        }
    }
}
