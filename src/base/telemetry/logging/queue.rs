//! The queue between the threads that log and the thread `log`, which writes the lines. A thread
//! that logs never waits. If the lines are not read fast enough, the queue becomes full: further
//! lines are dropped and counted, and a line with their number is written in their place.

use super::PROCESS;
use super::line::{Event, Style};
use log::Level;
use parking_lot::{Condvar, Mutex};
use std::io::Write;
use std::time::{Duration, Instant};

/// Most bytes of lines that wait to be written.
const WAITING_BYTES_MAX: usize = 1024 * 1024;
/// Part of the queue that only errors may use. The error that ends a process is more important than
/// the lines before it.
const FOR_ERRORS_BYTES: usize = 128 * 1024;
/// Most bytes of one write call. The system writes that many bytes to a pipe in one piece, so that
/// the lines of several processes on the same pipe are not mixed.
const WRITE_BYTES_MAX: usize = 4096;

/// The queue of log lines.
pub struct LogQueue {
    style: Style,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// Complete lines.
    waiting: Vec<u8>,
    /// Number of lines dropped after those in `waiting`.
    missing: u64,
    /// The thread has taken lines and has not written all of them yet.
    is_writing: bool,
}

impl State {
    fn report_missing(&mut self, style: Style) {
        if self.missing > 0 {
            let count = std::mem::take(&mut self.missing);
            let message =
                format!("{count} lines are missing here: they came faster than this log was read");
            let line = style.line(&Event::now(Level::Warn, PROCESS, &message)) + "\n";
            self.waiting.extend_from_slice(line.as_bytes());
        }
    }
}

impl LogQueue {
    pub(super) fn new(style: Style) -> LogQueue {
        LogQueue { style, state: Mutex::default(), changed: Condvar::new() }
    }

    /// Takes a line without its newline, or drops it if the queue is full. Never waits.
    pub fn put(&self, line: &str, is_error: bool) {
        let capacity = WAITING_BYTES_MAX - if is_error { 0 } else { FOR_ERRORS_BYTES };
        let mut state = self.state.lock();
        if state.waiting.len() + line.len() > capacity {
            state.missing += 1;
            return;
        }
        state.report_missing(self.style);
        state.waiting.extend_from_slice(line.as_bytes());
        state.waiting.push(b'\n');
        self.changed.notify_all();
    }

    /// Waits until everything is written, for `limit` at most. Returns whether it is written.
    pub fn flush(&self, limit: Duration) -> bool {
        let deadline = Instant::now() + limit;
        let mut state = self.state.lock();
        while !state.waiting.is_empty() || state.is_writing {
            if self.changed.wait_until(&mut state, deadline).timed_out() {
                return false;
            }
        }
        true
    }

    /// Writes the lines to `out` for ever. Lines that `out` refuses are lost.
    pub fn run(&self, out: &mut impl Write) {
        loop {
            let lines = self.next_lines();
            pieces(&lines).for_each(|piece| drop(out.write_all(piece)));
        }
    }

    /// Waits for lines and takes them. The caller has written all lines that it took before.
    pub(super) fn next_lines(&self) -> Vec<u8> {
        let mut state = self.state.lock();
        state.is_writing = false;
        self.changed.notify_all();
        while state.waiting.is_empty() && state.missing == 0 {
            self.changed.wait(&mut state);
        }
        state.report_missing(self.style);
        state.is_writing = true;
        std::mem::take(&mut state.waiting)
    }
}

/// Splits `lines` into pieces of complete lines, each of [`WRITE_BYTES_MAX`] at most. A longer line
/// is a piece by itself.
fn pieces(mut lines: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let fits = &lines[..lines.len().min(WRITE_BYTES_MAX)];
        let end = memchr::memrchr(b'\n', fits).or_else(|| memchr::memchr(b'\n', lines));
        let (piece, rest) = lines.split_at(end.map_or(lines.len(), |end| end + 1));
        lines = rest;
        (!piece.is_empty()).then_some(piece)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{self, PipeWriter, Read};
    use std::sync::Arc;

    /// A queue that writes into a pipe, and the end of the pipe to read from.
    fn piped() -> (Arc<LogQueue>, io::PipeReader) {
        let (reader, mut writer): (_, PipeWriter) = io::pipe().expect("a pipe can be made");
        let queue = Arc::new(LogQueue::new(Style::default()));
        let own = Arc::clone(&queue);
        std::thread::spawn(move || own.run(&mut writer));
        (queue, reader)
    }

    fn read_until(reader: &mut io::PipeReader, last: &str) -> String {
        let mut text = String::new();
        let mut capacity = [0u8; 64 * 1024];
        while !text.contains(last) {
            let got = reader.read(&mut capacity).expect("the pipe can be read");
            text.push_str(
                std::str::from_utf8(&capacity[..got]).expect("only whole characters were written"),
            );
        }
        text
    }

    #[test]
    fn logging_never_waits_and_dropped_lines_are_counted_where_they_are_missing() {
        let (queue, mut reader) = piped();
        // Nobody reads yet, so a call that waits for the pipe never returns.
        let count = 40_000;
        (0..count).for_each(|n| queue.put(&format!("line {n} {}", "-".repeat(40)), false));
        queue.put("the last words", true);
        assert!(!queue.flush(Duration::from_millis(50)), "nobody reads");
        let text = read_until(&mut reader, "the last words\n");
        assert!(queue.flush(Duration::from_secs(60)));
        // The thread may take the queue at any moment, so there can be several gaps.
        let (mut next, mut gaps) = (0, 0);
        for line in text.lines().take_while(|line| *line != "the last words") {
            match line.split_once(" lines are missing here") {
                Some((reported, _)) => {
                    let missing = reported.rsplit(' ').next().and_then(|it| it.parse::<u64>().ok());
                    (next, gaps) = (next + missing.expect("a count"), gaps + 1);
                }
                None => {
                    assert!(line.starts_with(&format!("line {next} ")), "not line {next}: {line}");
                    next += 1;
                }
            }
        }
        assert_eq!(next, count, "each line is written or counted");
        assert!(gaps > 0, "the queue was full");
        // Later lines are written as before.
        queue.put("and on", false);
        assert_eq!(read_until(&mut reader, "and on\n"), "and on\n");
    }

    #[test]
    fn the_count_of_dropped_lines_has_the_format_of_the_log() {
        let queue = LogQueue::new(Style { format: super::super::Format::Json, is_rqlited: true });
        queue.put(&"-".repeat(WAITING_BYTES_MAX), false);
        let notice: serde_json::Value = serde_json::from_slice(&queue.next_lines()).expect("JSON");
        assert_eq!([&notice["level"], &notice["component"]], ["WARN", "rqlited"]);
        assert!(notice["message"].as_str().is_some_and(|it| it.starts_with("1 lines are missing")));
    }

    #[test]
    fn a_line_is_never_split_and_short_lines_are_written_together() {
        let lines =
            [vec![b'a'; 3000], vec![b'b'; 2000], vec![b'c'; 9000], vec![b'd'; 10], vec![b'e'; 10]];
        let all: Vec<u8> =
            lines.iter().flat_map(|line| line.iter().copied().chain(*b"\n")).collect();
        let sizes: Vec<usize> = pieces(&all).map(<[u8]>::len).collect();
        assert_eq!(sizes, [3001, 2001, 9001, 22]);
        assert_eq!(pieces(b"").count(), 0);
    }
}
