//! Sends the lines of a large cursor as fast as its client takes them.

use crate::engine::{Bell, Feed, FeedStep, Response, ResponseBody};
use crate::reply;
use crate::streams::hrana::ValueForm;
use crate::streams::hrana::encode::{Encoder, HranaError};
use crate::streams::{ReplyTo, Streams, parts};
use ferrolite_base::command::{StepResult, StepRows};
use ferrolite_sql::session::spool::Spool;
use std::sync::Arc;
use std::time::Duration;

pub(in crate::streams) struct Cursor {
    first_line: Vec<u8>,
    steps: Vec<Option<StepResult>>,
    durations: Vec<Duration>,
    spool: Box<Spool>,
    values: ValueForm,
    has_written: bool,
    /// The step that is being sent, and how many of its rows in the spool are sent.
    number: usize,
    sent: u64,
    /// A row of that step cannot be encoded. Its other rows are skipped.
    fault: Option<HranaError>,
}

impl Cursor {
    pub(super) fn new(
        steps: Vec<Option<StepResult>>,
        durations: Vec<Duration>,
        spool: Box<Spool>,
        values: ValueForm,
        has_written: bool,
    ) -> Cursor {
        Cursor {
            first_line: Vec::new(),
            steps,
            durations,
            spool,
            values,
            has_written,
            number: 0,
            sent: 0,
            fault: None,
        }
    }

    /// Sends a response that has only the line with the baton, and then the cursor's lines.
    pub(super) fn send_behind(
        mut self,
        mut response: Response,
        streams: &Arc<Streams>,
        to: ReplyTo,
    ) {
        if let ResponseBody::Bytes(first_line) = response.body {
            self.first_line = first_line;
        }
        if let ReplyTo::Node(node, _) = to {
            return parts::send(streams, self, node);
        }
        response.body = ResponseBody::Feed(Box::new(self));
        to.send(reply::unbuffered(response));
    }

    /// Writes the line that ends a cursor early.
    pub fn write_failure(error: &HranaError, out: &mut Vec<u8>) {
        out.extend_from_slice(b"{\"type\":\"error\",\"error\":");
        error.write(out);
        out.extend_from_slice(b"}\n");
    }

    /// Writes the next few lines.
    pub fn write_lines(&mut self, out: &mut Vec<u8>) -> FeedStep {
        out.append(&mut self.first_line);
        let mut encoder = Encoder {
            out,
            bytes_max: usize::MAX,
            values: self.values,
            has_written: self.has_written,
        };
        let number = self.number;
        let Some(step) = self.steps.get_mut(number) else { return FeedStep::End };
        match (&*step, self.spool.count(number)) {
            (Some(Ok(rows @ StepRows { columns, .. })), count @ 1..) => {
                if self.sent == 0 {
                    encoder.step_begin(number, columns);
                }
                let values = match self.spool.next_values() {
                    Ok(values) => values,
                    Err(error) => {
                        Cursor::write_failure(&error.into(), encoder.out);
                        return FeedStep::End;
                    }
                };
                if self.fault.is_none() {
                    let mut rows = values.chunks(columns.len());
                    self.fault = rows.try_for_each(|row| encoder.row_line(columns, row)).err();
                }
                self.sent += (values.len() / columns.len()) as u64;
                if self.sent < count {
                    return FeedStep::Piece;
                }
                match self.fault.take() {
                    Some(fault) => encoder.step_error(number, &fault),
                    None => encoder.step_end(rows, count, self.durations[number]),
                }
            }
            _ => encoder.cursor_step(number, step.take(), &self.durations),
        }
        self.number = number + 1;
        self.sent = 0;
        FeedStep::Piece
    }
}

impl Feed for Cursor {
    fn next(&mut self, out: &mut Vec<u8>, _: &Bell) -> FeedStep {
        self.write_lines(out)
    }

    fn is_endless(&self) -> bool {
        false
    }
}
