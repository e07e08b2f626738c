//! Decides how much bulk data may be under way on a connection. No IO, no clock.
//!
//! TCP fills the queue in front of a narrow link until packets are dropped, and heartbeats wait in
//! the same queue. This window is delay-based instead: it grows while receipts return about as fast
//! as on the empty link, and shrinks when they take `QUEUE_TARGET` longer.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The queueing delay that bulk data may cause.
const QUEUE_TARGET: Duration = Duration::from_millis(80);
/// Fits into one packet on usual links, also with TLS.
const PACKET_BYTES: usize = 1400;
const BYTES_MIN: usize = 2 * PACKET_BYTES;
const BYTES_AT_FIRST: usize = 4 * PACKET_BYTES;
const BYTES_MAX: usize = 8 << 20;
/// After this time without data, the link may be another one.
const IDLE: Duration = Duration::from_secs(1);
/// What a distant link keeps of its window then. Growing again costs round trips.
const BYTES_AFTER_IDLE_MAX: usize = 64 << 10;
/// A link is fast if its round trip is below `NEAR`, and `FAST_BYTES` in a row were delayed by less
/// than `PROMPT`.
const NEAR: Duration = Duration::from_millis(2);
const PROMPT: Duration = Duration::from_millis(20);
const FAST_BYTES: usize = 64 << 10;

/// Bytes that were written at once.
struct Piece {
    /// The position of its end in the connection.
    end: u64,
    bytes: usize,
    sent: Instant,
}

pub(super) struct Window {
    bytes: usize,
    pieces: VecDeque<Piece>,
    in_flight: usize,
    /// The round trip without this connection's own queue.
    base: Option<Duration>,
    /// How much longer the last round trip took.
    delay: Duration,
    /// The window doubles with each round trip, until a queue shows.
    is_starting: bool,
    is_draining: bool,
    prompt_bytes: usize,
    used: Option<Instant>,
}

impl Default for Window {
    fn default() -> Window {
        Window {
            bytes: BYTES_AT_FIRST,
            pieces: VecDeque::new(),
            in_flight: 0,
            base: None,
            delay: Duration::ZERO,
            is_starting: true,
            is_draining: false,
            prompt_bytes: 0,
            used: None,
        }
    }
}

impl Window {
    /// Call it before each frame.
    pub(super) fn wake(&mut self, now: Instant) {
        if self.used.is_some_and(|used| now > used + IDLE) {
            let kept = if self.is_near() { BYTES_AT_FIRST } else { BYTES_AFTER_IDLE_MAX };
            self.bytes = self.bytes.min(kept);
            self.is_starting = true;
            self.prompt_bytes = 0;
            self.delay = Duration::ZERO;
        }
    }

    /// If there is a queue, lets the own part of it run empty and measures the base again. Without
    /// that, other traffic or a longer route would keep the window small for ever.
    pub(super) fn recalibrate(&mut self) {
        self.is_draining |= self.delay > QUEUE_TARGET / 2;
    }

    /// How much may be written now; 0: wait for a receipt.
    pub(super) fn capacity(&mut self) -> usize {
        if self.is_draining && self.pieces.is_empty() {
            // The whole window at once would be a long queue.
            self.bytes = (self.bytes / 2).max(BYTES_MIN);
            self.is_draining = false;
            self.base = None;
            self.delay = Duration::ZERO;
        }
        let piece = (self.bytes / 16 / PACKET_BYTES).max(1) * PACKET_BYTES;
        if self.is_draining || self.in_flight + piece > self.bytes { 0 } else { piece }
    }

    pub(super) fn sent(&mut self, bytes: usize, end: u64, now: Instant) {
        self.pieces.push_back(Piece { end, bytes, sent: now });
        self.in_flight += bytes;
        debug_assert!(self.in_flight <= self.bytes, "no more is sent than the window allows");
        self.used = Some(now);
    }

    /// The peer has everything up to `position`. Unless `is_fresh`, the receipt may have lain here
    /// unread, and a long round trip means nothing. The link itself has taken `at_most`.
    pub(super) fn receipt(
        &mut self,
        position: u64,
        is_fresh: bool,
        at_most: Duration,
        now: Instant,
    ) {
        let is_used = 2 * self.in_flight >= self.bytes;
        let arrived = self.pieces.partition_point(|piece| piece.end <= position);
        let Some(last) = arrived.checked_sub(1) else { return };
        let round_trip = now.saturating_duration_since(self.pieces[last].sent).min(at_most);
        let bytes: usize = self.pieces.drain(..arrived).map(|piece| piece.bytes).sum();
        self.in_flight -= bytes;
        debug_assert!(
            !self.pieces.is_empty() || self.in_flight == 0,
            "only unconfirmed bytes count"
        );
        if !is_fresh && round_trip >= self.base.unwrap_or_default() + PROMPT {
            return;
        }
        let base = self.base.map_or(round_trip, |base| base.min(round_trip));
        self.base = Some(base);
        self.delay = round_trip - base;
        self.prompt_bytes =
            if self.delay < PROMPT { self.prompt_bytes.saturating_add(bytes) } else { 0 };
        self.is_starting &= self.delay < QUEUE_TARGET / 2;
        // Half a packet more for each round trip lets connections on one link reach equal shares.
        let fair = PACKET_BYTES as f64 / 2.0 / self.bytes as f64;
        let gain = match self.is_starting {
            true => 1.0,
            false => ((base + QUEUE_TARGET).div_duration_f64(round_trip) - 1.0 + fair).min(1.0),
        };
        if is_used || gain < 0.0 {
            let next = self.bytes as f64 + gain * bytes as f64;
            self.bytes = (next as usize).clamp(BYTES_MIN, BYTES_MAX);
        }
    }

    /// Whether the link takes data faster than it comes, so that compression does not pay.
    pub(super) fn is_fast(&self) -> bool {
        self.is_near() && self.prompt_bytes >= FAST_BYTES
    }

    fn is_near(&self) -> bool {
        self.base.is_some_and(|base| base < NEAR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends for a minute through one queue. From the second second on, the route takes `later_ms`.
    /// Returns the share of the rate that was used, and the longest wait in the queue.
    fn fill(bytes_per_s: f64, first_ms: u64, later_ms: u64) -> (f64, Duration) {
        let (start, mut window) = (Instant::now(), Window::default());
        let (mut now, mut free, mut sent, mut period) = (start, start, 0, 0);
        let (mut receipts, mut longest) = (VecDeque::new(), Duration::ZERO);
        while let second @ ..60 = (now - start).as_secs() {
            if std::mem::replace(&mut period, second / 10) != second / 10 {
                window.recalibrate();
            }
            let route = Duration::from_millis(if second == 0 { first_ms } else { later_ms });
            while let bytes @ 1.. = window.capacity() {
                longest = longest.max(free.saturating_duration_since(now));
                free = free.max(now) + Duration::from_secs_f64(bytes as f64 / bytes_per_s);
                sent += bytes as u64;
                window.sent(bytes, sent, now);
                receipts.push_back((free + route, sent));
            }
            let position;
            (now, position) = receipts.pop_front().expect("a full window waits for something");
            window.receipt(position, true, Duration::MAX, now);
        }
        (sent as f64 / 60.0 / bytes_per_s, longest)
    }

    #[test]
    fn the_link_is_full_and_its_queue_is_short() {
        for bytes_per_s in [32e3, 125e3, 2e6, 12e6] {
            for route_ms in [1, 30, 150, 300] {
                let (share, wait) = fill(bytes_per_s, route_ms, route_ms);
                let is_good = share > 0.85 && wait < Duration::from_millis(350);
                assert!(is_good, "{bytes_per_s} B/s, {route_ms} ms: {share}, {wait:?}");
            }
        }
    }

    #[test]
    fn a_busy_receiver_on_a_fast_link_gets_a_large_window_and_no_compression() {
        let (mut window, mut now, mut sent) = (Window::default(), Instant::now(), 0);
        for round in 0..10 {
            while let bytes @ 1.. = window.capacity() {
                sent += bytes as u64;
                window.sent(bytes, sent, now);
            }
            now += Duration::from_millis(50 * round);
            window.receipt(sent, true, Duration::from_micros(300), now);
        }
        assert!(window.is_fast() && window.bytes > 1 << 20);
    }

    #[test]
    fn delay_that_others_cause_does_not_starve_the_connection() {
        let (share, _) = fill(125e3, 20, 400);
        assert!(share > 0.6, "{share}");
    }
}
