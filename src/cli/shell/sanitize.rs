//! Keeps data from commanding the terminal. Files and pipes get the exact bytes.

use ferrolite_base::text::escape_controls;
use std::borrow::Cow;
use std::io::{self, Write};

/// Writes ESC and the like as `\x1b`.
pub fn for_terminal(text: &str) -> Cow<'_, str> {
    escape_controls(text, &['\n', '\t'])
}

/// Makes harmless what goes to a screen. Each write must have whole characters.
pub struct Guarded<'a> {
    pub out: &'a mut dyn Write,
    pub is_screen: bool,
}

impl Write for Guarded<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.is_screen {
            true => self.out.write_all(for_terminal(&String::from_utf8_lossy(bytes)).as_bytes())?,
            false => self.out.write_all(bytes)?,
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
