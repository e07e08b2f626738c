//! Notes and errors of an import, with the option that decides otherwise.

use std::io;

const SAMPLE_CHARS_MAX: usize = 40;
pub const TEXT_EMPTY: &str = "the file is empty";
/// The second pass does not find what the first has seen.
pub const TEXT_CHANGED: &str = "the file has changed during the import";

/// Where the user writes options.
#[derive(Clone, Copy)]
pub enum Spelling {
    /// `--skip 1`
    Flag,
    /// `skip=1`
    Parameter,
}

#[derive(Clone, Debug)]
pub struct Message {
    pub line: Option<u64>,
    pub text: String,
    pub hints: Vec<Hint>,
    /// The file exceeds a limit, which is no reason to read it in another way.
    pub is_limit: bool,
    /// A note says that values, rows or names do not arrive as the file has them.
    pub changes_data: bool,
    /// The file has several readings, which the hints choose from. Nothing is stored until then.
    pub is_question: bool,
}

/// An option, and the rest of a sentence that says what it does.
#[derive(Clone, Debug)]
pub struct Hint {
    pub option: &'static str,
    pub value: String,
    pub effect: &'static str,
}

impl Message {
    pub fn new(text: impl Into<String>) -> Message {
        Message {
            line: None,
            text: text.into(),
            hints: Vec::new(),
            is_limit: false,
            changes_data: false,
            is_question: false,
        }
    }

    pub fn at(line: u64, text: impl Into<String>) -> Message {
        Message { line: Some(line), ..Message::new(text) }
    }

    pub fn question(self) -> Message {
        Message { is_question: true, ..self }
    }

    pub fn changing(self) -> Message {
        Message { changes_data: true, ..self }
    }

    pub fn hint(
        mut self,
        option: &'static str,
        value: impl ToString,
        effect: &'static str,
    ) -> Self {
        self.hints.push(Hint { option, value: value.to_string(), effect });
        self
    }

    /// A hint at the option `type`, for a column or a table.
    pub fn type_hint(self, name: &str, kind: &str, effect: &'static str) -> Self {
        self.hint("type", format!("{name}:{kind}"), effect)
    }

    /// The text and the hints, without the line.
    pub fn spelled(&self, spelling: Spelling) -> String {
        let mut text = self.text.clone();
        for Hint { option, value, effect } in &self.hints {
            let flag = option.replace('_', "-");
            text += &match spelling {
                Spelling::Parameter => format!(". {option}={value} {effect}"),
                Spelling::Flag if value.is_empty() || value.contains(char::is_whitespace) => {
                    format!(". --{flag} \"{value}\" {effect}")
                }
                Spelling::Flag => format!(". --{flag} {value} {effect}"),
            };
        }
        text
    }
}

impl From<io::Error> for Message {
    fn from(error: io::Error) -> Message {
        Message::new(error.to_string())
    }
}

/// Puts the questions first, and then the notes about changed data. Each group keeps its order.
pub fn changes_first(notes: &mut [Message]) {
    notes.sort_by_key(|note| (!note.is_question, !note.changes_data));
}

/// Fails if a plan must store nothing, because it has an obstacle or questions.
pub fn check(obstacle: Option<&Message>, notes: &[Message]) -> Result<(), Message> {
    obstacle.cloned().map_or(Ok(()), Err)?;
    match notes.iter().filter(|note| note.is_question).count() {
        0 => Ok(()),
        1 => Err(Message::new("1 question is open: add the option that answers it").question()),
        open => Err(Message::new(format!(
            "{open} questions are open: add the options that answer them"
        ))
        .question()),
    }
}

/// The start of a value, in quotes and without control characters.
pub fn shown(text: &str) -> String {
    match text.char_indices().nth(SAMPLE_CHARS_MAX) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}

/// `1 row` or `2 rows`.
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// How often something occurs, and where it does first.
#[derive(Clone, Debug, Default)]
pub struct Occurrences {
    pub count: u64,
    pub line: u64,
    pub sample: String,
}

impl Occurrences {
    #[inline]
    pub fn add(&mut self, line: u64, text: &str) {
        if self.count == 0 {
            self.line = line;
            self.sample = text.chars().take(2 * SAMPLE_CHARS_MAX).collect();
        }
        self.count += 1;
    }

    pub fn any(&self) -> bool {
        self.count > 0
    }
}
