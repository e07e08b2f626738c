//! Whether the client is still there while a worker works for it. A query that takes minutes should
//! end with its client.
//!
//! A client that only sends nothing more looks like one that has gone. Such clients close their
//! side together with the request. So a connection that is closed at the begin gets its response,
//! and one that is closed later does not.

use super::shared::EngineShared;
use super::slots::{BROKEN, CUT, ConnToken, HANGUP};
use ferrolite_base::sys::{admission, cancel};
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The end of the request may need so long behind its begin.
const BEGIN: Duration = Duration::from_millis(100);

#[derive(Clone, Copy)]
struct Client {
    token: ConnToken,
    /// When the work was first asked whether it should end. Short work never is.
    since: Option<Instant>,
    sends_nothing_more: bool,
}

thread_local! {
    static SHARED: RefCell<Option<Arc<EngineShared>>> = const { RefCell::new(None) };
    static CLIENT: Cell<Option<Client>> = const { Cell::new(None) };
}

/// To be called once by each worker.
pub(super) fn begin(shared: &Arc<EngineShared>) {
    SHARED.set(Some(Arc::clone(shared)));
    cancel::let_work_end(has_client_gone);
}

/// Runs `work` for a client. Only this worker handles the signals of the connection meanwhile,
/// except for a WebSocket, which another worker may close.
pub(super) fn working_for<T>(token: ConnToken, work: impl FnOnce() -> T) -> T {
    /// Forgets the client after a panic too.
    struct Ends;
    impl Drop for Ends {
        fn drop(&mut self) {
            CLIENT.set(None);
            admission::work_for(None);
        }
    }
    CLIENT.set(Some(Client { token, since: None, sends_nothing_more: false }));
    admission::work_for(Some(token.0));
    let _ends = Ends;
    work()
}

fn has_client_gone() -> bool {
    let Some(mut client) = CLIENT.get() else { return false };
    SHARED.with_borrow(|shared| {
        let Some(shared) = shared else { return false };
        let slot = shared.slots.at(client.token.index());
        if slot.generation() != client.token.generation() {
            return true;
        }
        let has_hung_up = slot.has(HANGUP);
        let since = *client.since.get_or_insert_with(Instant::now);
        if has_hung_up && !client.sends_nothing_more {
            client.sends_nothing_more = since.elapsed() < BEGIN;
        }
        CLIENT.set(Some(client));
        slot.has(BROKEN | CUT) || has_hung_up && !client.sends_nothing_more
    })
}
