//! Finds the encoding of a file, and decodes it piece by piece.

use super::input::Content;
use crate::message::Message;
use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, WINDOWS_1252};
use ferrolite_base::text::file::{is_utf32, utf16};
use std::collections::HashSet;
use std::io::{self, BufRead, BufReader, Read};

const PIECE_BYTES: usize = 64 * 1024;
/// With fewer different letters, a guess is worse than the Windows-1252 of Western Excel.
const GUESS_LETTERS_MIN: usize = 5;

/// A window on the text of a file.
pub struct Text<'a> {
    input: Box<dyn Read + 'a>,
    decoder: Decoder,
    piece: Vec<u8>,
    window: String,
    at: usize,
    /// The window reaches to the end of the file.
    pub is_complete: bool,
    /// How many characters were damaged, and where the first one of the window is.
    damaged: u64,
    first_damaged: Option<usize>,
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
            damaged: 0,
            first_damaged: None,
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
        self.window.drain(..self.at);
        self.at = 0;
        self.first_damaged = None;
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
                DecoderResult::Malformed(..) => {
                    self.damaged += 1;
                    self.first_damaged.get_or_insert(self.window.len());
                    self.window.push(char::REPLACEMENT_CHARACTER);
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

/// Reads the whole file, because the first letter beyond ASCII may be in its last line.
pub fn encoding(
    content: &mut Content,
    named: Option<&'static Encoding>,
    notes: &mut Vec<Message>,
) -> Result<&'static Encoding, Message> {
    let start = content.start()?;
    if is_utf32(&start) {
        return Err(Message::new("the file is UTF-32: save it as UTF-8"));
    }
    let known = Encoding::for_bom(&start).map(|(marked, _)| marked).or(named).or(utf16(&start));
    let encoding = known.unwrap_or(UTF_8);
    if encoding != UTF_8 {
        notes.push(Message::new(format!("it is read as {}", encoding.name())));
    }
    let mut text = Text::new(content, encoding)?;
    let controls = text.rest().bytes().filter(|byte| matches!(byte, 2..=8 | 14..=25)).count();
    if known.is_none() && controls > 2 && controls * 50 > text.rest().len() {
        return Err(Message::new("this is a binary file, and not CSV, JSON or xlsx"));
    }
    let mut line = 1;
    let mut first = None;
    let mut beyond_ascii = 0;
    loop {
        // A CR waits for its LF.
        let rest = text.rest().strip_suffix('\r').unwrap_or(text.rest());
        first = first.or_else(|| text.first_damaged.map(|at| line + line_ends(&rest[..at])));
        line += line_ends(rest);
        if !rest.is_ascii() {
            beyond_ascii += rest.bytes().filter(|byte| *byte >= 0xc0).count() as u64;
        }
        text.advance(rest.len());
        if !text.extend()? {
            break;
        }
    }
    let Some(line) = first else { return Ok(encoding) };
    let is_mostly_right = known.is_some() || (beyond_ascii - text.damaged) * 4 >= text.damaged;
    drop(text);
    if is_mostly_right {
        let text =
            format!("some characters are damaged, first in line {line}. They become \u{fffd}");
        notes.push(Message::new(text).encoding_hint("windows-1252"));
        return Ok(encoding);
    }
    let (guess, letters) = guess(content)?;
    let encoding = if letters < GUESS_LETTERS_MIN { WINDOWS_1252 } else { guess };
    let other = [guess, WINDOWS_1252].into_iter().find(|other| *other != encoding);
    let name = encoding.name().replace("windows", "Windows");
    let note = Message::new(format!("line {line} is not UTF-8. The file is read as {name}"));
    let other = other.map_or("windows-1250", Encoding::name);
    notes.push(note.encoding_hint(other));
    Ok(encoding)
}

/// The most likely encoding of the first lines that are not ASCII, and how many letters show it.
fn guess(content: &mut Content) -> io::Result<(&'static Encoding, usize)> {
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    let mut input = BufReader::new(content.open()?);
    let mut line = Vec::new();
    let mut fed = 0;
    let mut letters = HashSet::<u8>::new();
    while fed < PIECE_BYTES
        && input.by_ref().take(PIECE_BYTES as u64).read_until(b'\n', &mut line)? > 0
    {
        if !line.is_ascii() {
            detector.feed(&line, false);
            fed += line.len();
            // Signs such as £ and ³ are letters in other encodings, and mislead the detector.
            letters.extend(line.iter().filter(|byte| matches!(byte, 0x81..=0x9f | 0xc0..)));
        }
        line.clear();
    }
    Ok((detector.guess(None, Utf8Detection::Deny), letters.len()))
}
