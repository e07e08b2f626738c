//! Waits until file descriptors are ready. Only this file uses epoll and eventfd, so that it can be
//! replaced for other operating systems.
//!
//! Connections are edge-triggered: an event means "something has changed since the last event", and
//! only one waiting thread gets it.

use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
use rustix::fd::{AsFd, OwnedFd};
use std::io;
use std::mem::MaybeUninit;
use std::time::Duration;

/// Most events that [`Poller::wait_for_all`] takes at once.
const EVENTS_MAX: usize = 64;
/// Times below this must not be rounded to milliseconds.
const SHORT_NS: i64 = 10_000_000;

/// A descriptor is ready.
#[derive(Clone, Copy, Debug)]
pub struct Event {
    /// The number that was given when the descriptor was added.
    pub token: u64,
    pub readable: bool,
    pub writable: bool,
    /// The client will send nothing more.
    pub hangup: bool,
    /// The connection is closed in both directions.
    pub broken: bool,
}

pub struct Poller {
    epoll: OwnedFd,
}

impl Poller {
    /// # Errors
    /// There are no more file descriptors.
    pub fn new() -> io::Result<Poller> {
        Ok(Poller { epoll: epoll::create(epoll::CreateFlags::CLOEXEC)? })
    }

    /// Reports when the connection has input. Ends when the descriptor is closed.
    ///
    /// # Errors
    /// The kernel has no memory.
    pub fn add_connection(&self, source: impl AsFd, token: u64) -> io::Result<()> {
        let flags = EventFlags::IN | EventFlags::RDHUP | EventFlags::ET;
        Ok(epoll::add(&self.epoll, source, EventData::new_u64(token), flags)?)
    }

    /// From now on, also reports when the connection can be written to. This is not done from the
    /// start, because a new connection can always be written to, and the event would wake a worker
    /// for nothing.
    ///
    /// # Errors
    /// The kernel has no memory.
    pub fn watch_output(&self, source: impl AsFd, token: u64) -> io::Result<()> {
        let flags = EventFlags::IN | EventFlags::OUT | EventFlags::RDHUP | EventFlags::ET;
        Ok(epoll::modify(&self.epoll, source, EventData::new_u64(token), flags)?)
    }

    /// Reports when a connection that this process opens is made, readable, or writable again.
    ///
    /// # Errors
    /// The kernel has no memory.
    pub fn add_outgoing(&self, source: impl AsFd, token: u64) -> io::Result<()> {
        let flags = EventFlags::IN | EventFlags::OUT | EventFlags::RDHUP | EventFlags::ET;
        Ok(epoll::add(&self.epoll, source, EventData::new_u64(token), flags)?)
    }

    /// One waiting thread gets an event for each `Waker::wake`.
    ///
    /// # Errors
    /// The kernel has no memory.
    pub fn add_waker(&self, waker: &Waker, token: u64) -> io::Result<()> {
        Ok(epoll::add(
            &self.epoll,
            &waker.eventfd,
            EventData::new_u64(token),
            EventFlags::IN | EventFlags::ET,
        )?)
    }

    /// Reports a listener again and again while clients wait to be accepted.
    ///
    /// # Errors
    /// The kernel has no memory.
    pub fn add_listener(&self, source: impl AsFd, token: u64) -> io::Result<()> {
        Ok(epoll::add(&self.epoll, source, EventData::new_u64(token), EventFlags::IN)?)
    }

    /// Waits for one event. `None` after `timeout_ms`, or if a Unix signal interrupts it.
    ///
    /// It takes only one event, because this thread may then block for a long time. Other events
    /// must stay in the kernel, where another thread gets them.
    pub fn wait(&self, timeout_ms: Option<u64>) -> Option<Event> {
        let timeout = timeout_ms.map(|ms| Timespec {
            tv_sec: (ms / 1000).cast_signed(),
            tv_nsec: ((ms % 1000) * 1_000_000).cast_signed(),
        });
        let mut buffer = [MaybeUninit::uninit(); 1];
        self.wait_in(&mut buffer, timeout.as_ref()).first().map(Event::from)
    }

    /// Waits for events and adds them to `events`, up to `EVENTS_MAX`. Adds none after `timeout`.
    /// For a thread that serves all its connections itself and never blocks.
    pub fn wait_for_all(&self, timeout: Duration, events: &mut Vec<Event>) {
        let mut timeout = Timespec {
            tv_sec: timeout.as_secs().cast_signed(),
            tv_nsec: timeout.subsec_nanos().into(),
        };
        if timeout.tv_sec == 0 && timeout.tv_nsec < SHORT_NS {
            // epoll_wait rounds up to milliseconds, and poll does not. If a signal interrupts it,
            // the caller only comes back too early.
            let _ = poll(&mut [PollFd::new(&self.epoll, PollFlags::IN)], Some(&timeout));
            timeout = Timespec::default();
        }
        let mut buffer = [MaybeUninit::uninit(); EVENTS_MAX];
        events.extend(self.wait_in(&mut buffer, Some(&timeout)).iter().map(Event::from));
    }

    fn wait_in<'a>(
        &self,
        buffer: &'a mut [MaybeUninit<epoll::Event>],
        timeout: Option<&Timespec>,
    ) -> &'a [epoll::Event] {
        match epoll::wait(&self.epoll, buffer, timeout) {
            Ok((events, _)) => events,
            Err(rustix::io::Errno::INTR) => &[],
            // The descriptor and the arguments are always valid, so that no other error is
            // possible.
            Err(error) => panic!("epoll_wait: {error}"),
        }
    }
}

impl From<&epoll::Event> for Event {
    fn from(event: &epoll::Event) -> Event {
        let flags = event.flags;
        Event {
            token: event.data.u64(),
            readable: flags.contains(EventFlags::IN),
            writable: flags.contains(EventFlags::OUT),
            hangup: flags.contains(EventFlags::RDHUP),
            broken: flags.intersects(EventFlags::HUP | EventFlags::ERR),
        }
    }
}

/// Wakes a thread that waits in a [`Poller`]. The eventfd is never read: with edge triggering,
/// every write is an event.
pub struct Waker {
    eventfd: OwnedFd,
}

impl Waker {
    /// # Errors
    /// There are no more file descriptors.
    pub fn new() -> io::Result<Waker> {
        Ok(Waker { eventfd: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)? })
    }

    /// Needs one system call. Any thread may call it.
    pub fn wake(&self) {
        // This fails only if the counter is full, after 2^64 calls.
        let _ = rustix::io::write(&self.eventfd, &1u64.to_ne_bytes());
    }
}
