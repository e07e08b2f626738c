//! Keeps most of SQLite's WAL away from the disk. Applier thread, between transactions.
//!
//! Each commit appends whole pages to the WAL, and small commits change the same few again and
//! again. The Raft log has made them durable already. So while they are still only in the kernel's
//! cache, they are squashed into one commit (`sqlite::wal::squash`), and the next ones overwrite
//! the rest.
//!
//! A crash in the middle loses these commits. So they must be ones that the log still has: never
//! any from before the database was last made durable. Nothing here changes its content.

use crate::apply::checkpoints::wal_frames;
use crate::fatal::Fatal;
use crate::read::pool::Readers;
use ferrolite_base::sys::clock;
use ferrolite_sqlite::wal::squash::{Squashed, Wal, WalPosition};
use ferrolite_sqlite::{Connection, SqliteError};
use std::time::{Duration, Instant};

/// Commits are squashed when they have this many bytes.
const WINDOW_BYTES: u32 = 1024 * 1024;
/// Commits are also squashed at this many pages and this age, before the kernel writes them out.
const SLOW_PAGES: u32 = 16;
const SLOW_TIME: Duration = Duration::from_secs(1);
/// A longer tail is not squashed: it comes from large commits, which write most pages only once.
const TAIL_BYTES_MAX: u32 = 2 * WINDOW_BYTES;

/// How long new reads, and writes with them, wait for the reads that are under way.
const HOLD_TIME: Duration = Duration::from_millis(1);
const HOLD_STEP: Duration = Duration::from_micros(20);

pub struct WalSquasher {
    /// Commits up to here stay as they are. `None`: not known, so all of them do.
    kept: Option<WalPosition>,
    kept_at: Instant,
    window_pages: u32,
    /// The latest commits were squashed, or too few for that.
    is_effective: bool,
}

impl WalSquasher {
    pub fn new() -> WalSquasher {
        WalSquasher { kept: None, kept_at: clock::now(), window_pages: 0, is_effective: false }
    }

    /// Exempts all commits so far from squashing, because they must survive a crash.
    pub fn keep_all(&mut self, connection: &Connection) {
        self.keep(Wal::of(connection).as_ref());
    }

    fn keep(&mut self, wal: Option<&Wal<'_>>) {
        self.kept = wal.map(Wal::end);
        self.kept_at = clock::now();
        self.window_pages = wal.map_or(0, |wal| WINDOW_BYTES / wal.frame_bytes() as u32);
    }

    fn is_due(&self) -> bool {
        let pages = wal_frames::get();
        let kept_pages = self.kept.map_or(0, |kept| kept.frames);
        // With fewer pages than before, the WAL has started again.
        let added = pages.checked_sub(kept_pages).unwrap_or(u32::MAX);
        added >= self.window_pages || added >= SLOW_PAGES && clock::since(self.kept_at) >= SLOW_TIME
    }

    pub fn would_save_writes(&self) -> bool {
        self.is_effective && self.is_due()
    }

    /// See [`Writer::squash_wal`](crate::Writer::squash_wal).
    pub fn squash(
        &mut self,
        connection: &Connection,
        readers: Option<&Readers>,
        may_begin: impl FnOnce() -> bool,
    ) -> Result<(), Fatal> {
        if !self.is_due() {
            return Ok(());
        }
        let Some(mut wal) = Wal::of(connection) else { return Ok(()) };
        let failed = |error| Fatal::sqlite("squashing the -wal file", &error);
        let tail_pages_max = TAIL_BYTES_MAX / wal.frame_bytes() as u32;
        let tail = self.kept.and_then(|kept| wal.tail(kept, tail_pages_max));
        let is_read_long =
            readers.and_then(Readers::oldest_read).is_some_and(|age| age > HOLD_TIME);
        let goes_on = match tail {
            _ if self.kept.is_none() => true,
            Some(tail) if tail.frames < SLOW_PAGES => true,
            Some(tail) if tail.pages() <= tail.frames * 3 / 4 && !is_read_long && may_begin() => {
                debug_assert!(
                    self.kept.is_some_and(|kept| kept.salt != wal.end().salt
                        || kept.frames + tail.frames <= wal.frames()),
                    "durable commits are never squashed"
                );
                match wal.squash(&tail).map_err(failed)? {
                    Some(squashed) => replace_tail(&mut wal, &squashed, readers).map_err(failed)?,
                    None => false,
                }
            }
            _ => false,
        };
        self.is_effective = goes_on;
        // What will not be squashed goes to the disk early, so that no sync has much to wait for.
        wal.delay_writeback(if goes_on { TAIL_BYTES_MAX } else { 0 }).map_err(failed)?;
        wal_frames::set(wal.frames());
        self.keep(Some(&wal));
        Ok(())
    }
}

fn replace_tail(
    wal: &mut Wal<'_>,
    squashed: &Squashed,
    readers: Option<&Readers>,
) -> Result<bool, SqliteError> {
    let _held = readers.map(Readers::hold_off);
    let deadline = Instant::now() + HOLD_TIME;
    while readers.and_then(Readers::oldest_read).is_some() && Instant::now() < deadline {
        std::thread::sleep(HOLD_STEP);
    }
    wal.replace_tail(squashed)
}
