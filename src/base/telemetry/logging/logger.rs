//! `env_logger`, with our lines as its format and our queue as its pipe. Any thread.
//!
//! The wrapper adds what `env_logger` lacks: a filter by component, room for errors in a full
//! queue, and a flush that waits.

use super::FINAL_WAIT_MAX;
use super::filter::Filter;
use super::line::{Event, Style};
use super::queue::LogQueue;
use env_logger::{Builder, Target};
use log::{Level, LevelFilter, Log, Metadata, Record};
use std::io::{self, Write};
use std::sync::Arc;

pub(super) struct Logger {
    filter: Filter,
    /// A pipe is not told the level of a line, so errors have one of their own.
    errors: env_logger::Logger,
    others: env_logger::Logger,
    queue: Arc<LogQueue>,
}

impl Logger {
    pub fn new(filter: Filter, style: Style, queue: &Arc<LogQueue>) -> Logger {
        let piped = |is_error| {
            Builder::new()
                .filter_level(LevelFilter::Trace)
                .format(move |out, record| {
                    let message = record.args().to_string();
                    let event = Event::now(record.level(), record.target(), &message);
                    out.write_all(style.line(&event).as_bytes())
                })
                .target(Target::Pipe(Box::new(Pipe { queue: Arc::clone(queue), is_error })))
                .build()
        };
        Logger { filter, errors: piped(true), others: piped(false), queue: Arc::clone(queue) }
    }
}

impl Log for Logger {
    fn enabled(&self, metadata: &Metadata) -> bool {
        self.filter.enables(metadata)
    }

    fn log(&self, record: &Record) {
        if self.filter.shows(record) {
            let logger = if record.level() == Level::Error { &self.errors } else { &self.others };
            logger.log(record);
        }
    }

    /// Waits until everything is written, for [`FINAL_WAIT_MAX`] at most. To be called before the
    /// process ends.
    fn flush(&self) {
        self.queue.flush(FINAL_WAIT_MAX);
    }
}

struct Pipe {
    queue: Arc<LogQueue>,
    is_error: bool,
}

impl Write for Pipe {
    /// `env_logger` writes each line with one call.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.queue.put(&String::from_utf8_lossy(line), self.is_error);
        Ok(line.len())
    }

    /// `env_logger` calls this after each line, so it must not wait.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_that_nobody_reads_takes_whole_lines_and_keeps_room_for_an_error() {
        let queue = Arc::new(LogQueue::new(Style::default()));
        let logger = Logger::new(Filter::new(LevelFilter::Warn, "").0, Style::default(), &queue);
        let text = "é".repeat(10_000);
        for level in [Level::Debug].into_iter().chain([Level::Warn; 100]).chain([Level::Error]) {
            let args = format_args!("{text}");
            logger.log(&Record::builder().target("store").level(level).args(args).build());
        }
        let lines = String::from_utf8(queue.next_lines()).unwrap();
        let [warnings @ .., gap, error] = &lines.lines().collect::<Vec<_>>()[..] else { panic!() };
        assert!(warnings.iter().all(|line| line.ends_with(&format!(" [WARN]  {text}"))));
        assert!(gap.contains(&format!(" {} lines are missing", 100 - warnings.len())), "{gap}");
        assert!(error.starts_with("[store] ") && error.ends_with(&format!(" [ERROR] {text}")));
    }
}
