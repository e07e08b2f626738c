//! The content of log entries and their results. This is plain data: every other module may use it,
//! and it uses only the types of the `raft` crate.
//!
//! Reading order: [`Value`] and [`Statement`] (what a client sends), [`Request`] and [`Command`]
//! (the content of an entry; `codec` has its bytes), [`RequestId`] (recognises a repeated request),
//! [`StatementResult`], [`Outcome`] and [`ResultSink`] (the results), [`Step`] and [`Batch`] (the
//! statements of a session, a client's stateful connection), `Commit` (an interactive transaction).

pub(crate) mod batch;
mod batch_codec;
mod bytes;
pub mod change;
pub mod codec;
mod commit;
mod commit_steps;
mod decision;
pub mod extensions;
mod features;
mod grants;
pub mod outbox;
pub mod outcome;
pub mod request_id;
mod reservation;
mod response_limit;
pub mod result;
pub mod rows;
mod script;
mod settings;
mod sql_error;
pub mod statement;
pub mod strict;
mod tag;
pub mod time;
pub mod value;
mod zone;

pub use batch::{
    Batch, BatchResult, Condition, Description, Observed, SessionState, Step, StepResult, StepRows,
};
pub use codec::DecodeError;
pub use commit::{Commit, CommitStep, Rejection};
pub use commit_steps::{CommitSteps, Payload, StepsView};
pub use decision::{Decision, Ending, StatementId};
pub use extensions::{Extension, Extensions};
pub(crate) use grants::TableRights;
pub use grants::{Grants, Right};
pub use outcome::{Outcome, Repeat};
pub use request_id::{KeyError, RequestId, Sender};
pub use reservation::{Reservation, RowidRange};
pub use response_limit::ResponseLimit;
pub use result::{Column, ResultSink, SinkFull, StatementResult};
pub use script::{LoadScript, ScriptPart};
pub use settings::{FeatureLevel, MemoryLimit, Settings};
pub use sql_error::{Code, SqlError};
pub use statement::{
    Action, Command, KeepChanges, LOAD_CHUNK_BYTES, LoadChunk, LoadCommit, Parameter, Request,
    Statement,
};
pub use tag::Tag;
pub use value::{VALUE_BYTES, Value, ValueRef};
pub use zone::{UnknownZone, Zone};
