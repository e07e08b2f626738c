//! Calls to other nodes. Each address has two links, one for small and one for large calls. Any
//! thread may call.
//!
//! Every call ends exactly once: its continuation has one owner at a time, and the code that takes
//! it from that owner runs it.

use super::call::{Call, CallAnswer, CallWithCredentials};
use super::codec::{call_bytes, encode_call};
use super::frame;
use super::limits::{CALL_FRAME_BYTES_MAX, CALL_TIMEOUT_MAX, LARGE_CALL_BYTES, LINKS_MAX};
use super::link::Link;
use super::service::{CallError, PeerLink};
use super::shared::NetState;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// What to do with the result of a call.
pub type Continuation = Box<dyn FnOnce(Result<CallAnswer, CallError>) + Send>;

/// A continuation that always runs exactly once. If nothing else runs it, dropping it does.
pub struct Done(Option<Continuation>);

impl Done {
    pub fn new(continuation: Continuation) -> Done {
        Done(Some(continuation))
    }

    pub fn finish(mut self, outcome: Result<CallAnswer, CallError>) {
        if let Some(continuation) = self.0.take() {
            continuation(outcome);
        }
    }
}

impl Drop for Done {
    fn drop(&mut self) {
        if let Some(continuation) = self.0.take() {
            continuation(Err(CallError::Unknown("the call was cancelled".to_owned())));
        }
    }
}

/// An encoded call that waits to be written.
pub struct Outgoing {
    pub tag: u64,
    /// The complete frame.
    pub bytes: Vec<u8>,
    /// It was already written to a connection that was dead.
    pub is_retried: bool,
    /// So many bytes at its end may be compressed.
    pub command_bytes: usize,
    /// Its timeout is a constant of this program and not chosen by a client.
    pub is_internal: bool,
}

#[derive(Default)]
pub struct Links {
    next_tag: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_closed: bool,
    small: HashMap<String, Arc<Link>>,
    large: HashMap<String, Arc<Link>>,
}

impl State {
    fn of(&mut self, is_large: bool) -> &mut HashMap<String, Arc<Link>> {
        if is_large { &mut self.large } else { &mut self.small }
    }
}

/// Calls the node at `address`. `continuation` runs exactly once; see `NetHandle::call`.
pub fn call(
    shared: &Arc<NetState>,
    address: &str,
    call: CallWithCredentials,
    timeout: Duration,
    continuation: Continuation,
) {
    let mut done = Done::new(continuation);
    let deadline = Instant::now() + timeout.min(CALL_TIMEOUT_MAX);
    let mut bytes = Vec::with_capacity(frame::HEADER_BYTES + call_bytes(&call));
    let at = frame::begin(&mut bytes);
    if call_bytes(&call) > CALL_FRAME_BYTES_MAX {
        return done.finish(Err(CallError::NotSent(
            "it is too large to be sent to another node".to_owned(),
        )));
    }
    if let Err(error) = encode_call(&call, &mut bytes) {
        return done.finish(Err(CallError::NotSent(error.to_string())));
    }
    let command_bytes = if let Call::Write(write) = &call.call { write.payload.len() } else { 0 };
    let is_internal = matches!(
        call.call,
        Call::Join(_)
            | Call::Notify(_)
            | Call::Promise { .. }
            | Call::Formed { .. }
            | Call::Readmit(_)
            | Call::SendCopy { .. }
            | Call::Hash { .. }
            | Call::Digests { .. }
            | Call::Outvoted { .. }
            | Call::Fate { .. }
            | Call::Remind { .. }
            | Call::Extensions
    );
    drop(call);
    let tag = shared.links.next_tag.fetch_add(1, Ordering::Relaxed);
    frame::finish(&mut bytes, at, frame::FrameKind::Call, shared.cluster(), tag);
    let is_large = bytes.len() >= LARGE_CALL_BYTES;
    let mut outgoing = Outgoing { tag, bytes, is_retried: false, command_bytes, is_internal };
    loop {
        let link = match shared.links.link(shared, address, is_large) {
            Ok(link) => link,
            Err(error) => return done.finish(Err(error)),
        };
        // A link that ends because it was idle returns the call. The next attempt creates a new
        // link.
        match link.enqueue(shared, outgoing, deadline, done) {
            None => return,
            Some(back) => (outgoing, done) = back,
        }
    }
}

impl Links {
    fn link(
        &self,
        shared: &Arc<NetState>,
        address: &str,
        is_large: bool,
    ) -> Result<Arc<Link>, CallError> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(CallError::NotSent("this node is stopping".to_owned()));
        }
        if let Some(link) = state.of(is_large).get(address) {
            return Ok(Arc::clone(link));
        }
        if state.small.len() + state.large.len() >= LINKS_MAX {
            return Err(CallError::NotSent("there are connections to too many addresses".into()));
        }
        let link = Arc::new(Link::new(address, is_large));
        let run = Arc::clone(&link);
        let owner = Arc::clone(shared);
        let started = shared.threads.spawn(&format!("call-{address}"), move || run.run(&owner));
        started.map_err(|it| {
            CallError::NotSent(format!("cannot start a thread for the connection: {it}"))
        })?;
        state.of(is_large).insert(address.to_owned(), Arc::clone(&link));
        Ok(link)
    }

    /// Removes a link that has ended by itself.
    pub fn forget(&self, address: &str, is_large: bool) {
        self.state.lock().of(is_large).remove(address);
    }

    pub fn all(&self) -> Vec<Arc<Link>> {
        let state = self.state.lock();
        state.small.values().chain(state.large.values()).cloned().collect()
    }

    /// Ends all links. Running calls end; their outcome may be unknown.
    pub fn close(&self) {
        let links: Vec<Arc<Link>> = {
            let mut state = self.state.lock();
            state.is_closed = true;
            let small: Vec<Arc<Link>> = state.small.drain().map(|(_, link)| link).collect();
            small.into_iter().chain(state.large.drain().map(|(_, link)| link)).collect()
        };
        for link in links {
            link.close("this node is stopping");
        }
    }

    pub fn status(&self) -> Vec<PeerLink> {
        self.all().iter().map(|link| link.status()).collect()
    }
}
