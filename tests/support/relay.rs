//! A slow link on loopback: a TCP relay with a rate and a delay, which counts bytes and can be cut.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, OnceLock, mpsc};
use std::thread;
use std::time::{Duration, Instant};

pub struct Relay {
    pub address: String,
    pub link: Arc<Link>,
}

/// All connections share one queue in each direction.
#[derive(Default)]
pub struct Link {
    /// 0: no limit.
    pub bytes_per_s: AtomicU64,
    /// In each direction.
    pub delay_ms: AtomicU64,
    /// A connection ends when it has carried so much in one direction; 0: never.
    pub cut_after_bytes: AtomicU64,
    /// In both directions.
    pub bytes: AtomicU64,
    /// The longest wait in a queue.
    pub longest_wait_ms: AtomicU64,
    /// This text reaches the target with `_` as its last character.
    pub garbled: OnceLock<&'static str>,
    free_at: [Mutex<Option<Instant>>; 2],
    /// What was sent to the target, if it is recorded.
    recorded: Mutex<Option<Vec<u8>>>,
    stalls: AtomicU64,
    is_over: AtomicBool,
}

impl Relay {
    pub fn to(target: &str) -> Relay {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = listener.local_addr().expect("it is bound").to_string();
        let relay = Relay { address, link: Arc::default() };
        let (link, target) = (Arc::clone(&relay.link), target.to_owned());
        thread::spawn(move || {
            for near in listener.incoming().flatten().take_while(|_| !link.is_over.load(SeqCst)) {
                let Ok(far) = TcpStream::connect(&target) else { continue };
                let (near, far) = (Arc::new(near), Arc::new(far));
                carry(Arc::clone(&link), 0, Arc::clone(&near), Arc::clone(&far));
                carry(Arc::clone(&link), 1, far, near);
            }
        });
        relay
    }

    /// The present connections stay open, and lose everything from now on. New ones work.
    pub fn stall(&self) {
        self.link.stalls.fetch_add(1, SeqCst);
    }

    /// From now on, keeps what is sent to the target.
    pub fn record(&self) {
        *self.link.recorded.lock().expect("no panic") = Some(Vec::new());
    }

    pub fn has_carried(&self, bytes: &[u8]) -> bool {
        let recorded = self.link.recorded.lock().expect("no panic");
        recorded.as_ref().expect("it records").windows(bytes.len()).any(|part| part == bytes)
    }

    /// The bytes since the last call.
    pub fn take_bytes(&self) -> u64 {
        self.link.bytes.swap(0, SeqCst)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.link.is_over.store(true, SeqCst);
        drop(TcpStream::connect(&self.address));
    }
}

impl Link {
    /// When so many bytes arrive that are sent now.
    fn arrival(&self, direction: usize, bytes: u64) -> Instant {
        self.bytes.fetch_add(bytes, SeqCst);
        let (now, mut free_at) =
            (Instant::now(), self.free_at[direction].lock().expect("no panic"));
        let start = free_at.map_or(now, |at| at.max(now));
        self.longest_wait_ms.fetch_max((start - now).as_millis() as u64, SeqCst);
        let us = (bytes * 1_000_000).checked_div(self.bytes_per_s.load(SeqCst)).unwrap_or(0);
        *free_at.insert(start + Duration::from_micros(us))
            + Duration::from_millis(self.delay_ms.load(SeqCst))
    }
}

fn carry(link: Arc<Link>, direction: usize, from: Arc<TcpStream>, to: Arc<TcpStream>) {
    let (queue_tx, queue_rx) = mpsc::sync_channel(10_000);
    drop(to.set_nodelay(true));
    let (shared, stalls) = (Arc::clone(&link), link.stalls.load(SeqCst));
    let works = move || shared.stalls.load(SeqCst) == stalls;
    thread::spawn(move || {
        let (mut room, mut carried) = ([0; 4096], 0);
        while let Ok(count @ 1..) = (&*from).read(&mut room) {
            carried += count as u64;
            if let (0, Some(recorded)) = (direction, &mut *link.recorded.lock().expect("no panic"))
            {
                recorded.extend_from_slice(&room[..count]);
            }
            if let (0, Some(text)) = (direction, link.garbled.get())
                && let Some(at) =
                    room[..count].windows(text.len()).position(|it| it == text.as_bytes())
            {
                room[at + text.len() - 1] = b'_';
            }
            let is_cut = (1..carried).contains(&link.cut_after_bytes.load(SeqCst));
            let packet = (link.arrival(direction, count as u64), room[..count].to_vec());
            if is_cut || queue_tx.send(packet).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (arrival, bytes) in queue_rx {
            thread::sleep(arrival.saturating_duration_since(Instant::now()));
            if works() && (&*to).write_all(&bytes).is_err() {
                break;
            }
        }
        if works() {
            drop(to.shutdown(Shutdown::Write));
        }
    });
}

/// Bytes that do not compress.
pub fn noise(count: usize) -> Vec<u8> {
    let mut bytes = vec![0; count];
    blake3::Hasher::new().finalize_xof().fill(&mut bytes);
    bytes
}
