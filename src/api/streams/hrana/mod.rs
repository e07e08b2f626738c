//! Hrana, the protocol of libSQL's drivers, with JSON.
//!
//! The ways in are `pipeline` (HTTP) and `socket` (WebSocket). Both parse requests (`decode`), fill
//! in SQL that the client has stored (`texts`), run them as a `Task` on an SQL session, and
//! `encode` the results. `statements` has the JSON of the older `POST /`.

mod decode;
mod encode;
pub(super) mod pipeline;
pub(super) mod socket;
mod statements;
mod texts;

pub(super) use encode::HranaError;
pub(super) use texts::SqlStore;

use ferrolite_base::command::{SessionState, Step};
use ferrolite_replica::coordinator::{Progress, RequestOptions, Session};

/// A new stream's settings. libSQL's drivers expect enforced foreign keys, whatever `-fk` says.
fn first_state() -> SessionState {
    SessionState::new(Some(true))
}

/// How a client wants the values of rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct ValueForm {
    /// Without type tags, as `POST /` has them.
    is_plain: bool,
    /// A text that is not UTF-8 comes in base64, and is no error.
    has_text_bytes: bool,
}

/// The type of an SQL request, which decides the form of its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    Execute,
    Batch,
    Sequence,
    Describe,
    Cursor,
    /// `POST /`, the API that libSQL's server had before Hrana.
    Statements,
}

/// Work for a session.
#[derive(Debug, PartialEq)]
enum Task {
    Run(Shape, Vec<Step>),
    Describe(String),
}

impl Task {
    fn start(mut self, session: Session, options: RequestOptions) -> (Shape, Progress) {
        let replace_needless = |sql: &mut String| {
            if let Some(replacement) = ferrolite_sql::policy::stream_pragma::replacement(sql) {
                replacement.clone_into(sql);
            }
        };
        match &mut self {
            Task::Run(_, steps) => {
                steps.iter_mut().for_each(|it| replace_needless(&mut it.statement.sql))
            }
            Task::Describe(sql) => replace_needless(sql),
        }
        match self {
            Task::Run(shape @ Shape::Sequence, steps) => {
                (shape, session.run_script(steps, options))
            }
            Task::Run(shape, steps) => (shape, session.run(steps, options)),
            Task::Describe(sql) => (Shape::Describe, session.describe(sql, options)),
        }
    }
}

/// For `fuzz/`: checks that no decoder of `streams` panics, and that Hrana's accept only JSON.
pub fn fuzz_hrana(bytes: &[u8]) {
    super::relay::fuzz(bytes);
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let _ = super::ticket::Ticket::decode(text, &ferrolite_base::auth::Credentials::anonymous());
    let budget = ferrolite_base::sys::byte_budget::ByteBudget::new(1 << 20);
    let mut texts = SqlStore::new(&budget);
    let mut is_taken = decode::message(text).is_ok();
    for form in [None, Some(Shape::Execute), Some(Shape::Batch), Some(Shape::Statements)] {
        let Ok(body) = decode::body(text, form) else { continue };
        is_taken = true;
        let _ = pipeline::actions(body.requests, &mut texts);
    }
    let mut scanner = crate::scan::Scanner::new(text);
    assert!(!is_taken || scanner.skip().is_ok() && scanner.peek().is_none(), "not JSON");
}
