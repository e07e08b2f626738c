//! An open transaction: its steps so far, what its client was told, and the layer that they run on.
//!
//! It gets its layer only at the first statement after BEGIN. If it takes its turn later than that,
//! it moves to a new snapshot and runs its steps again. So what it writes cannot conflict.

use super::turn::Turn;
use crate::auth::Callers;
use crate::command::{
    Batch, Code, SessionState, SqlError, Statement, Step, StepResult, StepRows, Told,
};
use crate::coordinator::Coordinator;
use crate::db::session::kind::Mode;
use crate::db::session::layers::{OpenLayer, Start};
use crate::db::session::statement::{conflict, digest, is_as_told};
use crate::node::NodeHandle;
use crate::node::applier_thread::now_us;
use crate::sys::random;
use crate::telemetry::metrics::{self, Ending, OpenTransaction};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

/// How often the limits of open transactions are checked.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// Lets `jepsen/` show that its checker finds anomalies.
static VALIDATES: LazyLock<bool> = LazyLock::new(|| {
    const SWITCH: &str = "FERROLITE_UNSAFE_NO_VALIDATION";
    let is_off = std::env::var_os(SWITCH).is_some_and(|value| value == "corrupt-my-data");
    if is_off {
        log::error!(target: "store", "{SWITCH} is set: transactions are not serializable");
    }
    !is_off
});

/// See the module.
pub struct Transaction {
    pub mode: Mode,
    start: Start,
    steps: Vec<Step>,
    digests: Vec<u128>,
    /// Without a layer, the transaction counts itself as open.
    layer: Result<OpenLayer, OpenTransaction>,
    pub turn: Option<Turn>,
    /// This node has applied everything that the transaction must see.
    pub is_fresh: bool,
    pub ending: Ending,
}

/// How a session's work on a layer begins.
pub fn start(state: SessionState, vm_steps_max: u64) -> Result<Start, SqlError> {
    let no_seed = |error| SqlError::new(Code::UNAVAILABLE, format!("no random numbers: {error}"));
    let seed = random::u64().map_err(no_seed)?;
    Ok(Start { state, seed, vm_steps_max, time_us: now_us(), is_new: true })
}

impl Transaction {
    /// `opener` is BEGIN or SAVEPOINT.
    pub fn new(opener: Statement, mode: Mode, start: Start) -> Box<Transaction> {
        Box::new(Transaction {
            mode,
            start,
            steps: vec![Step::new(opener)],
            digests: vec![Told::digest(&Ok(StepRows::default()))],
            layer: Err(OpenTransaction::new()),
            turn: None,
            is_fresh: false,
            ending: Ending::RolledBack,
        })
    }

    /// Nothing has run since it began.
    pub fn is_empty(&self) -> bool {
        self.steps.len() == 1
    }

    pub fn layer(&mut self) -> Option<&mut OpenLayer> {
        self.layer.as_mut().ok()
    }

    /// Gives the snapshot up, before the transaction waits.
    pub fn leave_layer(&mut self) {
        self.layer = Err(OpenTransaction::new());
        self.is_fresh = false;
    }

    pub fn queue(&mut self, coordinator: &Arc<Coordinator>, callers: &Callers) {
        self.leave_layer();
        self.turn = Some(Turn::new(Arc::clone(coordinator), self.start.seed, callers.clone()));
    }

    /// Runs a step. After the outer error the transaction is rolled back.
    pub fn run(
        &mut self,
        coordinator: &Coordinator,
        callers: &Callers,
        statement: Statement,
    ) -> Result<(StepResult, &OpenLayer), SqlError> {
        if self.layer.is_err() {
            self.layer = Ok(self.catch_up(coordinator, callers)?);
        }
        let Ok(layer) = &mut self.layer else { unreachable!("it was just opened") };
        self.turn.iter_mut().for_each(Turn::renew);
        let result = layer.run(&statement)?;
        self.turn.iter_mut().for_each(Turn::renew);
        self.digests.push(if *VALIDATES { digest(&statement.sql, &result) } else { Told::ANY });
        self.steps.push(Step::new(statement));
        Ok((result, layer))
    }

    /// Opens a layer, and brings it to where the transaction is.
    fn catch_up(
        &mut self,
        coordinator: &Coordinator,
        callers: &Callers,
    ) -> Result<OpenLayer, SqlError> {
        if self.start.is_new {
            self.start.time_us = now_us();
        }
        let mut layer = coordinator.open_layer(callers, self.start)?;
        (self.start.time_us, self.start.is_new) = (layer.time_us, false);
        for (Step { statement, .. }, told) in self.steps.iter().zip(&self.digests) {
            let result = layer.run(statement)?;
            if !is_as_told(&statement.sql, &result, *told) || layer.is_autocommit {
                return Err(conflict());
            }
            self.turn.iter_mut().for_each(Turn::renew);
        }
        Ok(layer)
    }

    /// The log entry, after its COMMIT has run on the layer.
    pub fn entry(&self) -> Batch {
        let Start { state, seed, vm_steps_max, time_us, .. } = self.start;
        let told = Told { time_us, seed, digests: self.digests.clone() };
        Batch { steps: self.steps.clone(), state, vm_steps_max, told: Some(told) }
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        let is_aborted = self.layer.as_ref().is_ok_and(|layer| layer.ended().is_some());
        metrics::count_transaction(if is_aborted { Ending::Aborted } else { self.ending });
    }
}

impl Coordinator {
    pub(super) fn open_layer(
        &self,
        callers: &Callers,
        start: Start,
    ) -> Result<OpenLayer, SqlError> {
        let node = self.readable_node()?;
        let user = callers.as_slice().first().map_or("", |caller| caller.username());
        let layer = OpenLayer::begin(node.shared_readers(), user, start)?;
        if node.readers().layers().needs_watching() {
            self.watch_layers(node.clone());
        }
        Ok(layer)
    }

    fn watch_layers(&self, node: NodeHandle) {
        let coordinator = self.shared_self();
        self.timer().after(WATCH_INTERVAL, move || {
            if node.readers().layers().enforce_limits(Instant::now()) {
                coordinator.watch_layers(node);
            }
        });
    }
}
