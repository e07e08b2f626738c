//! Logs SQL that takes long (`-slow-ms`) on the node that ran it, with its plan and without values.
//! Thread `slow`.

use super::NodeHandle;
use crossbeam_channel::Receiver;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_sql::monitor::slow::{self, SlowSql};
use std::io;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Lines in one period. More would hide the rest of the log.
const LINES_MAX: u32 = 20;
const PERIOD: Duration = Duration::from_secs(10);
/// The part of a longer statement that is logged.
const SQL_BYTES_MAX: usize = 1000;

/// The running thread.
pub struct SlowLog {
    join: JoinHandle<()>,
}

impl SlowLog {
    pub fn start(node: NodeHandle, limit: Duration) -> io::Result<SlowLog> {
        let notes = slow::watch(limit);
        let join = Thread::new("slow", OnPanic::Alarm)
            .stack_size(1024 * 1024)
            .spawn(move || run(&node, &notes))?;
        Ok(SlowLog { join })
    }

    pub fn stop(self) {
        slow::stop();
        let _ = self.join.join();
    }
}

fn run(node: &NodeHandle, notes: &Receiver<SlowSql>) {
    let mut period = Instant::now();
    let mut lines = 0;
    let mut left_out = 0;
    for note in notes {
        if period.elapsed() >= PERIOD {
            left_out += slow::take_left_out();
            if left_out > 0 {
                log::warn!(target: "sql", "{left_out} more slow statements were not logged");
            }
            period = Instant::now();
            lines = 0;
            left_out = 0;
        }
        if lines == LINES_MAX {
            left_out += 1;
            continue;
        }
        lines += 1;
        log::warn!(target: "sql", "{}", line(node, &note));
    }
}

fn line(node: &NodeHandle, note: &SlowSql) -> String {
    let readers = node.readers();
    let names = readers.names().unwrap_or_default();
    let mut sql = slow::without_values(&note.sql, &names);
    if sql.len() > SQL_BYTES_MAX {
        sql = format!("{}...", slow::beginning(&sql, SQL_BYTES_MAX));
    }
    let plan = match readers.plan(&note.sql) {
        Ok(steps) if !steps.is_empty() => steps.join("; "),
        _ => "none".to_owned(),
    };
    let kind = if note.is_write { "write" } else { "read" };
    format!("slow {kind}, {} ms: {sql} | plan: {plan}", note.took.as_millis())
}
