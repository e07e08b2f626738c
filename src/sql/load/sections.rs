//! Reads SQL of any size and cuts it into the parts of a staged load (`command::script`). Memory
//! grows only with the longest statement. Runs on a thread that may block.

use super::LoadSource;
use crate::language::split;
use crate::language::tokens::{self, Token};
use crate::limits::SQL_BYTES_MAX;
use crate::policy::pragma::replace_in_load;
use encoding_rs::{Decoder, DecoderResult, UTF_8};
use ferrolite_base::command::ScriptPart;
use ferrolite_base::text::file::not_utf8;
use ferrolite_base::text::script::{has_cr_lines, normalize_cr_lines};
use std::io;

const READ_BYTES: usize = 64 * 1024;
/// Text is gathered up to this size before it is cut, so that most sections are one part.
const SECTION_BYTES: usize = ScriptPart::TEXT_BYTES_MAX - 4 * READ_BYTES;
/// This much of a statement shows its first word in full.
const HEAD_BYTES: usize = 256;

/// Whole statements.
pub struct Section {
    pub sql: String,
    pub lines_before: u64,
}

impl Section {
    /// The bytes of its entries.
    pub fn parts(&self) -> impl Iterator<Item = Vec<u8>> {
        let texts = self.sql.as_bytes().chunks(ScriptPart::TEXT_BYTES_MAX);
        let count = texts.len();
        let lines_before = self.lines_before;
        texts.zip(1..).map(move |(text, number)| {
            ScriptPart { lines_before, is_continued: number < count, text }.encode()
        })
    }
}

/// The sections of a file in UTF-8 or UTF-16, with any line ends. Each but the first begins with a
/// statement that has an effect of its own, which the applier relies on.
pub struct Sections<'a> {
    source: &'a LoadSource,
    offset: u64,
    decoder: Decoder,
    /// `None` until the first line has ended.
    has_cr_lines: Option<bool>,
    /// It begins with a statement.
    text: String,
    lines_before: u64,
    section_bytes: usize,
}

impl<'a> Sections<'a> {
    pub fn new(source: &'a LoadSource) -> Sections<'a> {
        Sections {
            source,
            offset: 0,
            decoder: UTF_8.new_decoder(),
            has_cr_lines: None,
            text: String::new(),
            lines_before: 0,
            section_bytes: SECTION_BYTES,
        }
    }

    #[cfg(test)]
    pub fn of_bytes(self, section_bytes: usize) -> Sections<'a> {
        Sections { section_bytes, ..self }
    }

    /// So much of the source is not read again.
    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    /// `None` at the end.
    ///
    /// # Errors
    /// The file cannot be read, or the line that keeps it from being SQL.
    pub fn next_section(&mut self) -> io::Result<Option<Section>> {
        let mut wanted = self.section_bytes;
        let longest = SQL_BYTES_MAX as usize + SECTION_BYTES;
        let end = loop {
            self.fill(wanted)?;
            if self.offset == self.source.bytes() {
                break self.text.len();
            }
            if let Some(end) = last_cut(&self.text) {
                break end;
            }
            if self.text.len() >= longest {
                let line = self.lines_before + 1;
                return Err(io::Error::other(format!(
                    "the statement in line {line} has more than {SQL_BYTES_MAX} bytes, or a quote \
                     in it is not closed"
                )));
            }
            wanted = (self.text.len() * 3 / 2 + 1).min(longest);
        };
        if let Some(at) = memchr::memchr(0, &self.text.as_bytes()[..end]) {
            return Err(io::Error::other(format!("line {} has a NUL byte", self.line_at(at))));
        }
        let lines_before = self.lines_before;
        self.lines_before = self.line_at(end) - 1;
        let rest = self.text.split_off(end);
        let sql = replace_in_load(std::mem::replace(&mut self.text, rest));
        Ok((!sql.is_empty()).then_some(Section { sql, lines_before }))
    }

    fn line_at(&self, at: usize) -> u64 {
        let ends = memchr::memchr_iter(b'\n', &self.text.as_bytes()[..at]).count();
        self.lines_before + ends as u64 + 1
    }

    /// Reads until there are `wanted` bytes of text, or the file ends.
    fn fill(&mut self, wanted: usize) -> io::Result<()> {
        let mut bytes = vec![0; READ_BYTES.min(wanted)];
        let mut is_damaged = false;
        // What a CR means depends on the next byte.
        while (self.text.len() < wanted || self.text.ends_with('\r')) && !is_damaged {
            let count = (self.source.bytes() - self.offset).min(bytes.len() as u64) as usize;
            if count == 0 {
                break;
            }
            self.source.read_at(self.offset, &mut bytes[..count])?;
            self.offset += count as u64;
            // UTF-16 grows by half at most, and a character may have begun before.
            self.text.reserve(2 * count + 16);
            let is_last = self.offset == self.source.bytes();
            let (result, _) = self.decoder.decode_to_string_without_replacement(
                &bytes[..count],
                &mut self.text,
                is_last,
            );
            is_damaged = result != DecoderResult::InputEmpty;
            if self.text.len() > 2 * SQL_BYTES_MAX as usize {
                break;
            }
        }
        if self.has_cr_lines.is_none() && self.text.contains(['\r', '\n']) {
            self.has_cr_lines = Some(has_cr_lines(self.text.as_bytes()));
        }
        if self.has_cr_lines == Some(true) {
            let mut text = std::mem::take(&mut self.text).into_bytes();
            normalize_cr_lines(&mut text);
            self.text = String::from_utf8(text).expect("only ASCII has changed");
        }
        if is_damaged { Err(not_utf8(self.line_at(self.text.len()))) } else { Ok(()) }
    }
}

/// Where the last statement with an effect begins, if another one has come before it. The text may
/// end anywhere.
fn last_cut(text: &str) -> Option<usize> {
    let mut rest = text;
    let mut cut = None;
    let mut has_effect = false;
    while !rest.is_empty() {
        let (statement, after) = split::first(rest).unwrap_or((rest, ""));
        let blanks = tokens::pieces(statement).take_while(|(token, _)| token.is_none());
        let blank_bytes: usize = blanks.map(|(_, text)| text.len()).sum();
        let statement = &statement[blank_bytes..];
        let is_known = !after.is_empty() || statement.len() >= HEAD_BYTES;
        let first = tokens::pieces(statement).next();
        if let Some((Some(Token::Word(word)), _)) = first
            && is_known
            && tokens::has_effect(word)
        {
            cut = has_effect.then_some(text.len() - rest.len() + blank_bytes);
            has_effect = true;
        }
        rest = after;
    }
    cut
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sections(bytes: &[u8], section_bytes: usize) -> io::Result<Vec<(u64, String)>> {
        let source = LoadSource::Memory(bytes.to_vec());
        let mut sections = Sections::new(&source).of_bytes(section_bytes);
        let all = std::iter::from_fn(|| sections.next_section().transpose());
        all.map(|section| section.map(|it| (it.lines_before, it.sql))).collect()
    }

    const SQL: &str = "PRAGMA foreign_keys=OFF;\nBEGIN; -- it's; a dump\nCREATE TABLE t(x);\n\
        CREATE TRIGGER r AFTER INSERT ON t BEGIN\nSELECT 1; SELECT 2; END;\n\
        /* ; */ INSERT INTO t VALUES('ä;\n😀');;\nINSERT INTO t VALUES(2);\nCOMMIT;\n-- end\n";

    #[test]
    fn sections_are_whole_statements_in_every_encoding_and_at_every_size() {
        let marked = format!("\u{feff}{SQL}");
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let cr = SQL.replace('\n', "\r").replace(";\r😀", ";\n😀").into_bytes();
        for bytes in [SQL.as_bytes(), &utf16, marked.as_bytes(), &cr] {
            let mut most = 0;
            for section_bytes in 1..SQL.len() + 2 {
                let (mut whole, found) = (String::new(), sections(bytes, section_bytes).unwrap());
                for (lines_before, sql) in &found {
                    assert_eq!(*lines_before, whole.matches('\n').count() as u64);
                    assert!(whole.is_empty() || sql.starts_with(['C', 'I']), "{sql}");
                    assert!(tokens::has_effect(sql), "{sql}");
                    whole += sql;
                }
                assert_eq!(whole, SQL, "{section_bytes}");
                most = most.max(found.len());
            }
            assert!(most >= 2, "{most}");
        }
    }

    #[test]
    fn what_is_no_sql_is_refused_with_its_line() {
        let lines = "SELECT 1;\n".repeat(50).into_bytes();
        for (end, expected) in
            [(b"'\xe9';", "line 51 is not UTF-8"), (b"'\0';", "line 51 has a NUL")]
        {
            let error = sections(&[&lines[..], end].concat(), 40).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
