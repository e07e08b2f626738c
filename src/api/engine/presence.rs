//! Whether the client is still there while a worker works for it. A query that takes minutes should
//! end with its client.
//!
//! A client that only sends nothing more looks like one that has gone. Such clients close their
//! side together with the request. So a connection that is closed at the begin gets its response,
//! and one that is closed later does not.

use super::shared::EngineShared;
use super::slots::{BROKEN, CUT, ConnToken, HANGUP};
use ferrolite_base::sys::{cancel, held};
use std::cell::{Cell, RefCell};
use std::sync::{Arc, Weak};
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
    /// The reference is weak, because the last owner drops the handler and its open transactions.
    /// Their rollback needs other thread-local variables, which may be destroyed before this one.
    static SHARED: RefCell<Weak<EngineShared>> = const { RefCell::new(Weak::new()) };
    static CLIENT: Cell<Option<Client>> = const { Cell::new(None) };
}

/// To be called once by each worker.
pub(super) fn begin(shared: &Arc<EngineShared>) {
    SHARED.set(Arc::downgrade(shared));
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
        }
    }
    CLIENT.set(Some(Client { token, since: None, sends_nothing_more: false }));
    let _work = held::Work::begin(token.0);
    let _ends = Ends;
    work()
}

fn has_client_gone() -> bool {
    let Some(mut client) = CLIENT.get() else { return false };
    let Some(shared) = SHARED.with_borrow(Weak::upgrade) else { return false };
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
}

#[cfg(test)]
mod tests {
    use super::super::server::Engine;
    use super::super::{EngineConfig, Handler, HttpRequest, Responder};
    use super::*;
    use crossbeam_channel::{Sender, bounded};
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};

    thread_local! {
        static STATE: String = const { String::new() };
    }

    /// Reports whether it can use `STATE`, and blocks until each report is received.
    struct Probe(Sender<bool>);

    impl Probe {
        fn report(&self) {
            let _ = self.0.send(STATE.try_with(|_| ()).is_ok());
        }
    }

    impl Handler for Probe {
        fn handle(&self, _: HttpRequest, _: Responder) {
            self.report();
            self.report();
        }
    }

    impl Drop for Probe {
        fn drop(&mut self) {
            self.report();
        }
    }

    #[test]
    fn a_worker_that_outlives_the_engine_drops_the_handler_before_its_thread_locals() {
        let (sender, reports) = bounded(0);
        let next_report = || reports.recv_timeout(Duration::from_secs(60));
        let config = EngineConfig { workers_base: 1, workers_max: 1, ..EngineConfig::default() };
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let engine = Engine::start(vec![listener], config, Arc::new(Probe(sender))).unwrap();
        let mut client = TcpStream::connect(engine.addresses()[0]).unwrap();
        client.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
        assert_eq!(next_report(), Ok(true), "the handler has begun");
        engine.stop(Duration::ZERO);
        assert_eq!(next_report(), Ok(true), "the handler returns");
        assert_eq!(next_report(), Ok(true), "the handler is dropped");
    }
}
