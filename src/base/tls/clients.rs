//! The open HTTPS connections that have shown a certificate. Those whose CA is removed are shut
//! down, which ends whatever runs on them. Any thread.

use super::trust::{PeerIdentity, Trust};
use openssl::x509::X509;
use parking_lot::Mutex;
use std::net::{Shutdown, TcpStream};
use std::sync::{Arc, Weak};

/// Most certificates of authorities that are remembered for resumed sessions.
const INTERMEDIATES_MAX: usize = 256;

pub(super) struct Clients(Mutex<State>);

struct State {
    trust: Arc<Trust>,
    open: Vec<(Weak<TcpStream>, PeerIdentity)>,
    /// The intermediates of all verified chains. A resumed session has only the leaf certificate.
    intermediates: Vec<X509>,
}

impl Clients {
    pub fn new(trust: Trust) -> Clients {
        let state = State { trust: Arc::new(trust), open: Vec::new(), intermediates: Vec::new() };
        Clients(Mutex::new(state))
    }

    pub fn trust(&self) -> Arc<Trust> {
        Arc::clone(&self.0.lock().trust)
    }

    /// Adds a connection whose handshake began under `trust`. False: it is no longer trusted.
    pub fn add(
        &self,
        socket: &Arc<TcpStream>,
        peer_identity: PeerIdentity,
        trust: &Arc<Trust>,
    ) -> bool {
        let state = &mut *self.0.lock();
        if !Arc::ptr_eq(trust, &state.trust)
            && !state.trust.admits(&peer_identity, &state.intermediates)
        {
            return false;
        }
        for authority in &peer_identity.chain {
            if !state.intermediates.contains(authority) {
                state.intermediates.truncate(INTERMEDIATES_MAX - 1);
                state.intermediates.insert(0, authority.clone());
            }
        }
        if state.open.len() == state.open.capacity() {
            state.open.retain(|(socket, _)| socket.strong_count() > 0);
            state.open.reserve(state.open.len());
        }
        state.open.push((Arc::downgrade(socket), peer_identity));
        true
    }

    /// Ends the connections that `trust` does not admit, and returns their number.
    pub fn replace(&self, trust: Trust) -> usize {
        let trust = Arc::new(trust);
        // Handshakes must not wait while thousands of certificates are verified.
        let (open, intermediates) = {
            let mut state = self.0.lock();
            state.trust = Arc::clone(&trust);
            (state.open.clone(), state.intermediates.clone())
        };
        let refused = open.iter().filter(|(socket, peer_identity)| {
            socket.strong_count() > 0 && !trust.admits(peer_identity, &intermediates)
        });
        let refused = refused.filter_map(|(socket, _)| socket.upgrade());
        refused.filter(|socket| socket.shutdown(Shutdown::Both).is_ok()).count()
    }
}
