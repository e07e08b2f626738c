//! A narrow link: one rate and one queue for all connections over it, and a delay that does not
//! reduce the rate. Any thread.

use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Connections take turns in pieces of this size.
pub(crate) const PACKET_BYTES: usize = 2048;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    pub kbit_per_s: u64,
    pub round_trip: Duration,
    /// How much a busy connection keeps queued. Every other connection waits behind that.
    pub queue: Duration,
}

impl Shape {
    pub(crate) fn time_for(&self, bytes: usize) -> Duration {
        Duration::from_micros(bytes as u64 * 8000 / self.kbit_per_s)
    }
}

/// The times of one packet.
pub(crate) struct Passage {
    /// When its connection may queue the next one.
    pub next: Instant,
    pub arrival: Instant,
}

/// One direction of a link: its shape, if it is narrow, and when its queue will be empty.
#[derive(Default)]
pub(crate) struct Bottleneck(Mutex<Option<(Shape, Instant)>>);

impl Bottleneck {
    pub(crate) fn set(&self, shape: Option<Shape>) {
        *self.0.lock().expect("nobody panics with the lock") =
            shape.map(|shape| (shape, Instant::now()));
    }

    pub(crate) fn is_narrow(&self) -> bool {
        self.0.lock().expect("nobody panics with the lock").is_some()
    }

    pub(crate) fn enqueue(&self, bytes: usize, now: Instant) -> Passage {
        match &mut *self.0.lock().expect("nobody panics with the lock") {
            None => Passage { next: now, arrival: now },
            Some((shape, empty)) => {
                *empty = now.max(*empty) + shape.time_for(bytes);
                Passage { next: *empty - shape.queue, arrival: *empty + shape.round_trip / 2 }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_share_the_rate_and_overlap_their_delay() {
        let (link, ms) = (Bottleneck::default(), Duration::from_millis);
        link.set(Some(Shape { kbit_per_s: 80, round_trip: ms(150), queue: ms(120) }));
        let now = Instant::now();
        let (first, second) = (link.enqueue(1000, now), link.enqueue(1000, now));
        assert_eq!((first.arrival, second.arrival), (now + ms(175), now + ms(275)));
        assert!(first.next <= now && second.next == now + ms(80));
        assert_eq!(link.enqueue(1000, now + ms(900)).arrival, now + ms(1075), "idle time is lost");
        link.set(None);
        assert_eq!(link.enqueue(1000, now).arrival, now);
    }
}
