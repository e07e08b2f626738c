//! Where `ferrolite backups` and `ferrolite verify` put their findings: on stdout as they come, or
//! into one JSON object, which is printed at the end.

use super::periodic_backups::{BackupHealth, PeriodicBackups};
use super::table::{self, Damage, Part};
use crate::backup::error::BackupError;
use ferrolite_base::config::command_line::say;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::fmt::Display;

/// `None`: text.
pub struct Output(Option<RefCell<Value>>);

impl Output {
    pub(super) fn new(is_json: bool) -> Output {
        let empty = || json!({"continuous": [], "periodic": [], "problems": [], "notes": []});
        Output(is_json.then(|| RefCell::new(empty())))
    }

    /// The JSON object is printed also if the command fails.
    pub fn run(
        is_json: bool,
        command: impl FnOnce(&Output) -> Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        let output = Output::new(is_json);
        let outcome = command(&output);
        if let Some(mut report) = output.0.map(RefCell::into_inner) {
            report["ok"] = outcome.is_ok().into();
            report["error"] = outcome.as_ref().err().map(ToString::to_string).into();
            say(format_args!("{report:#}"));
        }
        outcome
    }

    pub(super) fn note(&self, text: impl Display) {
        self.add("notes", text);
    }

    /// The notes that a JSON report has gathered.
    pub(super) fn into_notes(self) -> Vec<String> {
        let notes = self.0.map(|report| report.into_inner()["notes"].take());
        notes.and_then(|notes| serde_json::from_value(notes).ok()).unwrap_or_default()
    }

    /// An object is damaged or missing.
    pub(super) fn problem(&self, text: impl Display) {
        self.add("problems", text);
    }

    pub(super) fn parts(&self, parts: &[Part<'_>], damages: Option<&[Damage]>) {
        if !parts.is_empty() {
            let text = || Some(table::of_parts(parts, damages));
            self.set("continuous", || table::parts_as_json(parts, damages), text);
        }
    }

    pub(super) fn periodic(&self, periodic: &PeriodicBackups, verdicts: Option<&[BackupHealth]>) {
        self.set("periodic", || periodic.as_json(verdicts), || Some(periodic.table(verdicts)));
    }

    /// What a restore would choose. People need no `text` where it is obvious.
    pub(super) fn newest(&self, choice: Value, text: Option<String>) {
        self.set("newest", || choice, || text);
    }

    fn add(&self, list: &str, text: impl Display) {
        match &self.0 {
            Some(report) => {
                let list = &mut report.borrow_mut()[list];
                list.as_array_mut().expect("it is a list").push(text.to_string().into());
            }
            None => say(text),
        }
    }

    fn set(&self, key: &str, value: impl FnOnce() -> Value, text: impl FnOnce() -> Option<String>) {
        match &self.0 {
            Some(report) => report.borrow_mut()[key] = value(),
            None => {
                if let Some(text) = text() {
                    say(text);
                }
            }
        }
    }
}
