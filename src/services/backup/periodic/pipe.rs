//! Carries bytes from a thread that writes to one that reads, with little memory. The reader learns
//! whether the writer has come to its end.

use crossbeam_channel::{Receiver, SendTimeoutError, Sender, bounded};
use ferrolite_base::sys::machine::threads::give_way;
use std::io::{self, Read, Write};
use std::time::Duration;

/// Writes that may wait for the reader. Each has 128 KiB at most in a backup.
const WRITES_MAX: usize = 4;
/// The interval of the check whether the writer must end.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// `None` is the end.
type Message = Option<io::Result<Vec<u8>>>;

pub struct PipeWriter<F> {
    tx: Sender<Message>,
    /// The writer must not wait any longer.
    must_end: F,
}

pub struct PipeReader {
    rx: Receiver<Message>,
    part: io::Cursor<Vec<u8>>,
    is_over: bool,
}

/// `must_end` is asked while the writer waits for the reader.
pub fn pipe<F: Fn() -> bool>(must_end: F) -> (PipeWriter<F>, PipeReader) {
    let (tx, rx) = bounded(WRITES_MAX);
    let reader = PipeReader { rx, part: io::Cursor::default(), is_over: false };
    (PipeWriter { tx, must_end }, reader)
}

impl<F: Fn() -> bool> PipeWriter<F> {
    /// Tells the reader that this was all, or why there is no more. Without this call, the reader
    /// fails.
    pub fn end(self, result: io::Result<()>) {
        // If nobody reads any more, nobody needs the end.
        let _ = self.send(result.err().map(Err));
    }

    fn send(&self, mut message: Message) -> io::Result<()> {
        loop {
            match self.tx.send_timeout(message, POLL_INTERVAL) {
                Ok(()) => return Ok(()),
                Err(SendTimeoutError::Timeout(back)) if !(self.must_end)() => message = back,
                Err(_) => return Err(io::ErrorKind::BrokenPipe.into()),
            }
        }
    }
}

impl<F: Fn() -> bool> Write for PipeWriter<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        give_way();
        if !bytes.is_empty() {
            self.send(Some(Ok(bytes.to_vec())))?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for PipeReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.part.read(buffer)?;
            if count > 0 || buffer.is_empty() || self.is_over {
                return Ok(count);
            }
            match self.rx.recv() {
                Ok(Some(part)) => self.part = io::Cursor::new(part?),
                Ok(None) => self.is_over = true,
                Err(_) => return Err(io::Error::other("it ends too early")),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicBool, Ordering};

    #[test]
    fn all_bytes_arrive_and_the_end_is_known() {
        let (mut writer, mut reader) = pipe(|| false);
        let thread = std::thread::spawn(move || {
            for number in 0..100_u8 {
                writer.write_all(&[number; 1000]).expect("somebody reads");
            }
            writer.end(Ok(()));
        });
        let mut bytes = Vec::new();
        reader.read_to_end(&mut bytes).expect("it is whole");
        assert_eq!((bytes.len(), bytes[99_999]), (100_000, 99));
        thread.join().expect("the writer ends");
    }

    #[test]
    fn what_is_not_whole_is_an_error() {
        let (mut writer, mut reader) = pipe(|| false);
        writer.write_all(b"some").expect("it has capacity");
        writer.end(Err(io::Error::other("the disk is broken")));
        let error = reader.read_to_end(&mut Vec::new()).expect_err("it is not whole");
        assert_eq!(error.to_string(), "the disk is broken");
        let (mut writer, mut reader) = pipe(|| false);
        writer.write_all(b"some").expect("it has capacity");
        drop(writer);
        assert!(reader.read_to_end(&mut Vec::new()).is_err(), "the writer has died");
    }

    #[test]
    fn a_writer_does_not_wait_for_a_reader_that_is_gone_or_stuck() {
        let (mut writer, reader) = pipe(|| false);
        drop(reader);
        assert!(writer.write_all(b"some").is_err());
        let must_end = AtomicBool::new(false);
        let (mut writer, _reader) = pipe(|| must_end.load(Ordering::Relaxed));
        for _ in 0..WRITES_MAX {
            writer.write_all(b"some").expect("it has capacity");
        }
        must_end.store(true, Ordering::Relaxed);
        assert!(writer.write_all(b"more").is_err());
    }
}
