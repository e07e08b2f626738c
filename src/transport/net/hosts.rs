//! Resolves host names without depending on a healthy name server. A name server that does not
//! respond delays nobody for longer than a connection attempt may take. If a name was resolved
//! before, the old addresses are still used.
//!
//! Any thread may ask. Each lookup runs on its own thread (`resolve`), which a dead name server may
//! block for minutes.

use super::limits::{HOSTS_MAX, STACK_BYTES};
use ferrolite_base::sys::thread::{OnPanic, Thread};
use parking_lot::{Condvar, Mutex};
use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// If an older response is known, a new one is awaited only this long.
const CACHED_WAIT_MAX: Duration = Duration::from_millis(250);

type Resolve = fn(&str) -> io::Result<Vec<SocketAddr>>;

pub struct Hosts {
    resolve: Resolve,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    hosts: Mutex<HashMap<String, Host>>,
    resolved: Condvar,
}

/// What is known about one address (host:port).
#[derive(Default)]
struct Host {
    is_resolving: bool,
    lookups: u64,
    found: Vec<SocketAddr>,
    /// The error of the last lookup, if it failed.
    error: Option<io::Error>,
}

impl Default for Hosts {
    fn default() -> Hosts {
        Hosts::with(|address| Ok(address.to_socket_addrs()?.collect()))
    }
}

impl Hosts {
    fn with(resolve: Resolve) -> Hosts {
        Hosts { resolve, state: Arc::default() }
    }

    /// Returns all addresses of `address`, from a new lookup or from an earlier one.
    ///
    /// # Errors
    /// The name cannot be resolved, or there is no response before the deadline.
    pub fn find(&self, address: &str, deadline: Instant) -> io::Result<Vec<SocketAddr>> {
        if let Ok(plain) = address.parse() {
            return Ok(vec![plain]);
        }
        let mut hosts = self.state.hosts.lock();
        if hosts.len() >= HOSTS_MAX && !hosts.contains_key(address) {
            hosts.retain(|_, host| host.is_resolving);
            if hosts.len() >= HOSTS_MAX {
                return Err(io::Error::other(
                    "the name servers do not answer, and too many names wait for them",
                ));
            }
        }
        let host = hosts.entry(address.to_owned()).or_default();
        if !host.is_resolving {
            self.ask(address)?;
            host.is_resolving = true;
        }
        let lookups = host.lookups;
        let is_cached = !host.found.is_empty();
        let until =
            if is_cached { deadline.min(Instant::now() + CACHED_WAIT_MAX) } else { deadline };
        let waits = |hosts: &HashMap<String, Host>| {
            hosts.get(address).is_some_and(|host| host.lookups == lookups)
        };
        while waits(&hosts) && !self.state.resolved.wait_until(&mut hosts, until).timed_out() {}
        match hosts.get_mut(address) {
            Some(host) if !host.found.is_empty() => Ok(host.found.clone()),
            Some(Host { error: Some(error), .. }) => {
                Err(io::Error::new(error.kind(), error.to_string()))
            }
            _ => Err(io::Error::new(io::ErrorKind::TimedOut, "no name server resolves the name")),
        }
    }

    fn ask(&self, address: &str) -> io::Result<()> {
        let resolve = self.resolve;
        let state = Arc::clone(&self.state);
        let address = address.to_owned();
        Thread::new("resolve", OnPanic::Abort).stack_size(STACK_BYTES).spawn(move || {
            let response = resolve(&address);
            let mut hosts = state.hosts.lock();
            let host = hosts.entry(address).or_default();
            host.is_resolving = false;
            host.lookups += 1;
            host.error = None;
            match response {
                Ok(found) if !found.is_empty() => host.found = found,
                Ok(_) => {
                    host.error =
                        Some(io::Error::new(io::ErrorKind::NotFound, "the name has no address"))
                }
                Err(error) => host.error = Some(error),
            }
            state.resolved.notify_all();
        })?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU8, Ordering};

    const RESOLVES: u8 = 0;
    const FAILS: u8 = 1;
    const HANGS: u8 = 2;

    static SERVER: AtomicU8 = AtomicU8::new(RESOLVES);

    fn server(_: &str) -> io::Result<Vec<SocketAddr>> {
        match SERVER.load(Ordering::SeqCst) {
            RESOLVES => Ok(vec![SocketAddr::from(([10, 0, 0, 1], 4002))]),
            FAILS => Err(io::Error::other("no such host")),
            _ => loop {
                std::thread::park();
            },
        }
    }

    #[test]
    fn a_dead_name_server_does_not_hide_known_hosts_or_block_callers() {
        let hosts = Hosts::with(server);
        let soon = || Instant::now() + Duration::from_millis(300);
        let late = || Instant::now() + Duration::from_secs(3600);
        let known = vec![SocketAddr::from(([10, 0, 0, 1], 4002))];
        assert_eq!(
            hosts.find("127.0.0.1:1", soon()).expect("no name"),
            [SocketAddr::from(([127, 0, 0, 1], 1))]
        );
        assert_eq!(hosts.find("n1:4002", late()).expect("it answers"), known);
        SERVER.store(FAILS, Ordering::SeqCst);
        assert_eq!(hosts.find("n1:4002", late()).expect("it was known"), known);
        assert_eq!(
            hosts.find("n2:4002", late()).expect_err("it never was").to_string(),
            "no such host"
        );
        SERVER.store(HANGS, Ordering::SeqCst);
        assert_eq!(hosts.find("n1:4002", late()).expect("it was known"), known);
        assert_eq!(hosts.find("n1:4002", late()).expect("it is being asked for"), known);
        assert_eq!(
            hosts.find("n3:4002", soon()).expect_err("it never was").kind(),
            io::ErrorKind::TimedOut
        );
    }

    #[test]
    fn names_that_nobody_resolves_do_not_fill_the_memory() {
        let hosts = Hosts::with(|_| unreachable!("the cache is full"));
        let asked = |n: usize| (n.to_string(), Host { is_resolving: true, ..Host::default() });
        hosts.state.hosts.lock().extend((0..HOSTS_MAX).map(asked));
        let late = Instant::now() + Duration::from_secs(60);
        let error = hosts.find("one-more:4002", late).expect_err("it is not looked up");
        assert!(error.to_string().contains("too many names"), "{error}");
        assert_eq!(hosts.state.hosts.lock().len(), HOSTS_MAX);
    }
}
