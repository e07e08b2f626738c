//! The requests that leave an audit line. It is written with the status of the response, or without
//! one if the client has gone before.

use crate::router::{self, Route};
use ferrolite_base::auth::Permission;
use ferrolite_base::telemetry::audit::Line;

/// The event of a request, if it is audited.
pub(crate) fn event(route: &Route, method: &str) -> Option<&'static str> {
    match (route.permissions, method) {
        ([Permission::Backup], _) => Some("backup"),
        ([Permission::Load], _) => Some("load"),
        ([Permission::Remove], _) => Some("remove"),
        ([Permission::LeaderOps], "POST") => Some("stepdown"),
        ([Permission::Activity], "DELETE") => Some("cancel"),
        ([_, _], _) if route.path == router::IMPORT => Some("import"),
        _ => None,
    }
}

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
