//! Ends what a user has open after a reload or an expiry has taken the right to it away. The thread
//! `revoke` checks once a second, from the first change of the users on.
//!
//! - A read is cancelled. So is a long write, if that is possible and its client is not anonymous.
//! - A transaction is rolled back. If only `execute` is lost, one without a lock goes on, but
//!   cannot commit writes.
//! - A WebSocket is closed with code 1008, unless the user may still read or write.
//! - A change stream gets `event: end`, an upload gets 401, and any other response is cut off.
//! - A load that is being replicated in parts stops, unless its client is anonymous.
//!
//! A user who keeps a grant on some table counts as one who may read and write. But a cursor or a
//! streamed result does not know its tables, so it ends when its user loses any readable table.

use crate::engine::{Authorization, Executor};
use crate::params::{Flag, Params};
use crate::router::Route;
use ferrolite_base::auth::{AccessControl, AccessDecision, Credentials, Permission};
use ferrolite_base::command::Grants;
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::thread::{OnPanic, Periodic, Thread};
use ferrolite_base::telemetry::audit;
use ferrolite_replica::coordinator::Coordinator;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);

/// Starts the thread, if there are users. It ends with the engine.
///
/// # Errors
/// The system has no more threads.
pub fn start(
    access: Arc<AccessControl>,
    coordinator: &Arc<Coordinator>,
    engine: Executor,
) -> io::Result<()> {
    if !access.is_on() {
        return Ok(());
    }
    let coordinator = Arc::downgrade(coordinator);
    let mut seen = 0;
    Periodic::start(Thread::new("revoke", OnPanic::Abort), Cancel::default(), move |cancel| {
        let Some(coordinator) = coordinator.upgrade().filter(|_| !engine.has_stopped()) else {
            cancel.cancel();
            return Duration::ZERO;
        };
        audit::report_omitted();
        let version = access.version();
        // Not only after a change: what was let in just before it may begin later.
        if version > 0 {
            coordinator.cancel_revoked();
            engine.check_authorizations(std::mem::replace(&mut seen, version) != version);
        }
        INTERVAL
    })?;
    Ok(())
}

#[derive(Clone, Copy)]
pub(crate) enum Needs {
    All(&'static [Permission]),
    /// To read or to write.
    Session,
}

impl Needs {
    /// `None`: nothing, or the request ends within seconds anyway.
    pub fn of(route: &Route, params: &Params) -> Option<Needs> {
        match route.permissions {
            [Permission::Activity] => None,
            [] => route.has_sessions().then_some(Needs::Session),
            [Permission::Changes] if params.q.is_some() => {
                Some(Needs::All(&[Permission::Changes, Permission::Query]))
            }
            permissions => Some(Needs::All(permissions)),
        }
    }
}

/// The tables that a caller may read now.
pub(crate) fn readable(access: &AccessControl, caller: &Credentials) -> Arc<Grants> {
    access
        .readable(caller)
        .unwrap_or_else(|| Arc::new(Grants::new(Default::default(), true, false)))
}

/// Whether the client decides how long the rows of its response keep coming.
pub(crate) fn streams_rows(route: &Route, params: &Params) -> bool {
    route.path == "/v3/cursor"
        || params.has(Flag::Exact) && ["/db/query", "/db/request"].contains(&route.path)
}

/// What a client was let in for.
pub(crate) struct Admission {
    access: Arc<AccessControl>,
    caller: Credentials,
    needs: Needs,
    /// What it could read at first, if its response streams rows.
    tables: Option<Arc<Grants>>,
    /// The `AccessControl::version` at which the client was last found to be permitted.
    version: AtomicU64,
    is_revoked: AtomicBool,
}

impl Admission {
    /// `version` must have been read before the caller was checked.
    pub fn new(
        access: &Arc<AccessControl>,
        version: u64,
        caller: &Credentials,
        needs: Needs,
        streams_rows: bool,
    ) -> Arc<Admission> {
        let tables = streams_rows.then(|| readable(access, caller));
        let access = Arc::clone(access);
        let caller = caller.clone();
        let version = version.into();
        let is_revoked = false.into();
        Arc::new(Admission { access, caller, needs, tables, version, is_revoked })
    }

    /// What [`Authorization::is_valid`] has found. It never blocks.
    pub fn is_revoked(&self) -> bool {
        self.is_revoked.load(Ordering::Acquire)
    }
}

impl Authorization for Admission {
    fn is_valid(&self) -> bool {
        let version = self.access.version();
        if !self.is_revoked() && self.version.swap(version, Ordering::Relaxed) != version {
            // Without an origin, or a removed user could stay by running into the rate limit.
            let has = |needed| {
                self.access.authorize(&self.caller, None, needed) == AccessDecision::Permitted
            };
            let is_permitted = match self.needs {
                Needs::All(needed) => has(needed),
                Needs::Session => has(&[Permission::Query]) || has(&[Permission::Execute]),
            };
            let is_kept = |tables| readable(&self.access, &self.caller).allow_reads_of(tables);
            let is_permitted = is_permitted && self.tables.as_deref().is_none_or(is_kept);
            self.is_revoked.store(!is_permitted, Ordering::Release);
        }
        !self.is_revoked()
    }
}
