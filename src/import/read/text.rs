//! Decodes a file piece by piece. Its encoding is never guessed: it is UTF-8, or what a byte order
//! mark or the user names.

use super::input::Content;
use crate::message::{Message, TEXT_CHANGED, shown};
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, WINDOWS_1252};
use std::io::{self, Read};

const PIECE_BYTES: usize = 64 * 1024;
/// What a message shows before a wrong byte.
const SAMPLE_BYTES: usize = 20;

/// A window on the text of a file.
pub struct Text<'a> {
    input: Box<dyn Read + 'a>,
    decoder: Decoder,
    piece: Vec<u8>,
    window: String,
    at: usize,
    /// The window reaches to the end of the file.
    pub is_complete: bool,
    /// The window ends before bytes that are no text, which are at this position of the piece.
    wrong_at: Option<usize>,
}

impl<'a> Text<'a> {
    pub fn new(content: &'a mut Content, encoding: &'static Encoding) -> io::Result<Text<'a>> {
        let mut text = Text {
            input: content.open()?,
            decoder: encoding.new_decoder_with_bom_removal(),
            piece: Vec::new(),
            window: String::new(),
            at: 0,
            is_complete: false,
            wrong_at: None,
        };
        text.extend()?;
        Ok(text)
    }

    #[inline]
    pub fn rest(&self) -> &str {
        &self.window[self.at..]
    }

    #[inline]
    pub fn advance(&mut self, bytes: usize) {
        self.at += bytes;
    }

    /// Makes the rest longer; `false` at the end of the file. It grows by a factor, so that a
    /// parser that starts a long record again each time stays linear.
    pub fn extend(&mut self) -> io::Result<bool> {
        if self.is_complete {
            return Ok(false);
        }
        // `encoding` has read the whole file without this error.
        if self.wrong_at.is_some() {
            return Err(io::Error::other(TEXT_CHANGED));
        }
        self.window.drain(..self.at);
        self.at = 0;
        self.piece.clear();
        let wanted = PIECE_BYTES.max(self.window.len() / 4);
        let count = self.input.by_ref().take(wanted as u64).read_to_end(&mut self.piece)?;
        self.is_complete = count < wanted;
        let mut buffer = [0; 4096];
        let buffer = str::from_utf8_mut(&mut buffer).expect("zeros are UTF-8");
        let mut piece = &self.piece[..];
        loop {
            let (result, read, written) =
                self.decoder.decode_to_str_without_replacement(piece, buffer, self.is_complete);
            self.window.push_str(&buffer[..written]);
            piece = &piece[read..];
            match result {
                DecoderResult::InputEmpty => return Ok(true),
                DecoderResult::OutputFull => {}
                DecoderResult::Malformed(wrong, after) => {
                    let end = self.piece.len() - piece.len();
                    self.wrong_at = Some(end.saturating_sub(usize::from(wrong + after)));
                    self.is_complete = false;
                    return Ok(true);
                }
            }
        }
    }
}

/// Counts LF, CR LF and CR.
pub fn line_ends(text: &str) -> u64 {
    let bytes = text.as_bytes();
    let ends = memchr::memchr2_iter(b'\n', b'\r', bytes);
    ends.filter(|at| !bytes[*at..].starts_with(b"\r\n")).count() as u64
}

/// The encoding of a file, all of which is checked before anything is stored.
pub fn encoding(
    content: &mut Content,
    named: Option<&'static Encoding>,
    notes: &mut Vec<Message>,
) -> Result<&'static Encoding, Message> {
    let marked = Encoding::for_bom(&content.start()?).map(|(marked, _)| marked);
    let known = marked.or(named);
    let encoding = known.unwrap_or(UTF_8);
    if encoding != UTF_8 {
        notes.push(Message::new(format!("it is read as {}", encoding.name())));
    }
    let mut text = Text::new(content, encoding)?;
    // Most of UTF-16 and UTF-32 is valid UTF-8.
    if text.rest().split(['\n', '\r']).next().is_some_and(|first| first.contains('\0')) {
        let text = "the first line has a NUL byte, so this is a binary file, UTF-32, or UTF-16 \
                    without a byte order mark. Save the table as UTF-8";
        let effect = "or utf-16be reads it as UTF-16";
        return Err(Message::at(1, text).hint("encoding", "utf-16le", effect));
    }
    let controls = text.rest().bytes().filter(|byte| matches!(byte, 2..=8 | 14..=25)).count();
    if known.is_none() && controls > 2 && controls * 50 > text.rest().len() {
        return Err(Message::new("this is a binary file, and not CSV, JSON or xlsx"));
    }
    let mut line = 1;
    let mut is_ascii = true;
    loop {
        is_ascii &= text.rest().is_ascii();
        if let Some(at) = text.wrong_at {
            let line = line + line_ends(text.rest());
            let mut error = undecodable(line, encoding, &text.piece, at);
            if encoding == UTF_8 && !is_ascii {
                error.text += ". Earlier letters are UTF-8, so the file may mix two encodings";
            }
            error.text += ". Save the file as UTF-8, in Excel as \"CSV UTF-8\"";
            // No option overrules a mark.
            error.hints.retain(|_| marked.is_none());
            return Err(error);
        }
        // A CR waits for its LF.
        let rest = text.rest().strip_suffix('\r').unwrap_or(text.rest());
        line += line_ends(rest);
        text.advance(rest.len());
        if !text.extend()? {
            return Ok(encoding);
        }
    }
}

/// The error for bytes that are no text from the position `at` on.
pub fn undecodable(line: u64, encoding: &'static Encoding, bytes: &[u8], at: usize) -> Message {
    let is_end = |byte: &u8| matches!(byte, b'\n' | b'\r');
    let start = bytes[..at].iter().rposition(is_end).map_or(0, |end| end + 1);
    let rest = &bytes[start.max(at.saturating_sub(SAMPLE_BYTES))..];
    let sample = rest.split(is_end).next().unwrap_or_default();
    let sample = shown(&WINDOWS_1252.decode_without_bom_handling(sample).0);
    let name = encoding.name();
    let text = format!("line {line} is not {name}. In Windows-1252, it has the text {sample}");
    let effect = "reads the file so. If those letters are wrong, name its real encoding";
    Message::at(line, text).hint("encoding", "windows-1252", effect)
}
