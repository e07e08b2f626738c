//! The questions that the option `leave_out` answers. They concern what would make the tables
//! accept or hold other rows than those of the dump's own database.

use super::engine::Engine;
use crate::message::Message;

/// A question that gets its hints from [`settle`].
pub fn would_lose(line: u64, text: impl Into<String>) -> Message {
    Message::at(line, text).changing().question()
}

/// Turns these questions into reports if the user has agreed, and names the option otherwise.
pub fn settle(notes: &mut [Message], engine: Engine, leaves_out: bool) {
    for note in notes.iter_mut().filter(|note| note.is_question && note.hints.is_empty()) {
        if leaves_out {
            note.is_question = false;
            continue;
        }
        let start = if note.text.starts_with("left out") { "this would be " } else { "" };
        let engine = engine.name();
        let text = format!("{start}{}. The import cannot do the same as {engine}", note.text);
        let effect = "imports the dump without such parts, and reports them";
        *note = Message { text, ..note.clone() }.hint("leave_out", "yes", effect);
    }
}
