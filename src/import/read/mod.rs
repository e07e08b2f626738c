//! Recognises the format of a file to import, and streams its records once for each pass. The way
//! in is [`TableReader`]. `input` decompresses, `text` decodes, and `csv`, `json` and `workbook`
//! parse. `merges` repeats the values of merged cells.

mod backslashes;
mod csv;
mod input;
mod json;
mod json_tokens;
mod merges;
mod text;
mod workbook;

pub use backslashes::Backslashes;
pub use csv::Dialect;
pub use input::{Content, Input, UNPACKED_BYTES_MAX};
pub use text::{Text, encoding, undecodable};

use crate::message::{Message, TEXT_EMPTY, shown};
use crate::options::{Format, Options};
use crate::record::Visit;
use encoding_rs::Encoding;
use workbook::Workbook;
use zip::ZipArchive;

const GZIP: &[u8] = b"\x1f\x8b";
const ZIP: &[u8] = b"PK\x03\x04";
const OTHER_WORKBOOK: &str =
    "an office document that is not xlsx, or has a password: save it as xlsx or CSV";
const OTHER_PACKING: &str = "compressed twice, or not with gzip or zip: unpack it first";
const MARKUP: &str = "XML or a web page: save the table as CSV";
/// The first bytes of files that people mistake for tables, and what they are.
const FOREIGN: [(&[u8], &str); 15] = [
    (b"SQLite format 3\0", "a SQLite database: load it with .restore or /db/load"),
    (b"\xd0\xcf\x11\xe0", OTHER_WORKBOOK),
    (b"PAR1\x15", "a Parquet file: save the table as CSV"),
    (b"%PDF-", "a PDF file: save the table as CSV"),
    (b"<?xml", MARKUP),
    (b"<!doctype", MARKUP),
    (b"<html", MARKUP),
    (b"<table", MARKUP),
    (GZIP, OTHER_PACKING),
    (ZIP, "a workbook or an archive inside of a compressed file: unpack it first"),
    (b"PK\x05\x06", "an empty archive"),
    (b"\x28\xb5\x2f\xfd", OTHER_PACKING),
    (b"\xfd7zXZ", OTHER_PACKING),
    (b"7z\xbc\xaf", OTHER_PACKING),
    (b"BZh91AY", OTHER_PACKING),
];
/// The most sheets or files that a message lists.
const LISTED_MAX: usize = 10;

/// Which file of an archive, sheet of a workbook or array of a JSON object is imported.
pub struct Choice {
    pub option: &'static str,
    pub names: Vec<String>,
    at: usize,
    is_guess: bool,
    /// Those of the names that may as well be meant as the chosen one, which is among them.
    candidates: Vec<usize>,
}

impl Choice {
    /// `wanted` is the user's choice: a name, or a number from 1. `best` is the default index,
    /// and `is_rival` says whether another one has a table too.
    fn new(
        option: &'static str,
        names: Vec<String>,
        wanted: Option<&str>,
        best: Option<usize>,
        is_rival: impl Fn(usize, usize) -> bool,
    ) -> Result<Choice, Message> {
        let at = match wanted {
            None => best.ok_or_else(|| Message::new(TEXT_EMPTY))?,
            Some(wanted) => (names.iter().position(|name| name == wanted))
                .or_else(|| names.iter().position(|name| name.eq_ignore_ascii_case(wanted)))
                .or_else(|| {
                    wanted.parse::<usize>().ok()?.checked_sub(1).filter(|at| *at < names.len())
                })
                .ok_or_else(|| {
                    Message::new(format!(
                        "there is no {option} {}, only {}",
                        shown(wanted),
                        listed(&names)
                    ))
                })?,
        };
        let is_guess = wanted.is_none();
        let candidates = (0..names.len()).filter(|it| is_guess && (*it == at || is_rival(*it, at)));
        let candidates = candidates.collect();
        Ok(Choice { option, names, at, is_guess, candidates })
    }

    pub fn name(&self) -> &str {
        &self.names[self.at]
    }

    /// Asks which one is meant, or says that only one can be.
    pub fn note(&self) -> Option<Message> {
        if !self.is_guess {
            return None;
        }
        if self.candidates.len() > 1 {
            let names: Vec<_> = self.candidates.iter().map(|at| self.names[*at].clone()).collect();
            let text =
                format!("more than one {} may have the rows: {}", self.option, listed(&names));
            let choose = |it: Message, name| it.hint(self.option, name, "imports that one");
            return Some(names.iter().take(LISTED_MAX).fold(Message::new(text).question(), choose));
        }
        let mut others = self.names.clone();
        let chosen = others.remove(self.at);
        let text = format!("the rows are those of the {} {}", self.option, shown(&chosen));
        let whole_object = others.pop_if(|last| last == json::WHOLE);
        if whole_object.is_some() && others.is_empty() {
            return Some(Message::new(text).hint(
                "key",
                json::WHOLE,
                "makes one row of the whole object",
            ));
        }
        let note = Message::new(format!("{text}, and not of {}", listed(&others)));
        Some(note.hint(self.option, others.first()?, "chooses another one"))
    }
}

fn listed(names: &[String]) -> String {
    let first: Vec<String> = names.iter().take(LISTED_MAX).map(|name| shown(name)).collect();
    first.join(", ") + if names.len() > LISTED_MAX { " and more" } else { "" }
}

enum Reader {
    Csv(Content, &'static Encoding),
    Json(Content, &'static Encoding, json::Shape),
    Sheet(Box<Workbook>),
}

pub struct TableReader {
    reader: Reader,
    pub input: Input,
    pub choices: Vec<Choice>,
    pub notes: Vec<Message>,
    /// The CSV dialect. After `open` it has only the separator that the file declares.
    pub dialect: Dialect,
}

impl TableReader {
    /// `name` is the file's name, or empty. Without a known extension, the content decides the
    /// format.
    pub fn open(input: Input, name: &str, options: &Options) -> Result<TableReader, Message> {
        let mut choices = Vec::new();
        let mut notes = Vec::new();
        let mut dialect = Dialect::default();
        let reader = if let Some(mut content) = unpack(&input, options, &mut choices)? {
            refuse_foreign(&content.start()?, options)?;
            let encoding = text::encoding(&mut content, options.encoding, &mut notes)?;
            let ending = &*ending(name, &choices);
            let is_json = match (options.format, ending) {
                (Some(format), _) => format == Format::Json,
                (None, "sql") => return Err(sql_error()),
                (None, "json" | "jsonl" | "ndjson") => true,
                (None, "csv" | "tsv") => {
                    if json::is_json(Text::new(&mut content, encoding)?) {
                        let note =
                            Message::new("the file has the name of CSV, but starts like JSON");
                        let note = note.question().hint("format", "json", "reads it as JSON");
                        notes.push(note.hint("format", "csv", "reads it as CSV"));
                    }
                    false
                }
                (None, _) => json::is_json(Text::new(&mut content, encoding)?),
            };
            let text = Text::new(&mut content, encoding)?;
            if is_json {
                let is_lines = matches!(ending, "jsonl" | "ndjson");
                let key = options.key.as_deref().or(is_lines.then_some(json::WHOLE));
                let (shape, choice) =
                    json::Shape::of(text, options.skip.unwrap_or(0), key, &mut notes)?;
                choices.extend(choice);
                Reader::Json(content, encoding, shape)
            } else {
                dialect.separator = csv::declared_separator(text.rest()).map(|(byte, _)| byte);
                drop(text);
                Reader::Csv(content, encoding)
            }
        } else {
            let (workbook, choice) = Workbook::open(input.clone(), options, &mut notes)?;
            choices.push(choice);
            Reader::Sheet(Box::new(workbook))
        };
        notes.extend(choices.iter().filter_map(Choice::note));
        Ok(TableReader { reader, input, choices, notes, dialect })
    }

    pub fn format(&self) -> Format {
        match self.reader {
            Reader::Csv(..) => Format::Csv,
            Reader::Json(..) => Format::Json,
            Reader::Sheet(_) => Format::Xlsx,
        }
    }

    pub fn encoding(&self) -> Option<&'static Encoding> {
        match self.reader {
            Reader::Csv(_, encoding) | Reader::Json(_, encoding, _) => Some(encoding),
            Reader::Sheet(_) => None,
        }
    }

    /// Whether the records name their cells, and need no header.
    pub fn has_keys(&self) -> bool {
        matches!(&self.reader, Reader::Json(_, _, shape) if shape.has_keys)
    }

    /// Whether this is CSV whose first megabyte is one unfinished line.
    pub fn lacks_line_ends(&mut self) -> Result<bool, Message> {
        let Reader::Csv(content, encoding) = &mut self.reader else { return Ok(false) };
        let mut text = Text::new(content, encoding)?;
        while !text.rest().contains(['\n', '\r']) {
            if text.rest().len() > 1 << 20 || !text.extend()? {
                return Ok(!text.rest().is_empty());
            }
        }
        Ok(false)
    }

    /// The kinds of backslashes in CSV.
    pub fn backslashes(&mut self) -> Result<Backslashes, Message> {
        let Reader::Csv(content, encoding) = &mut self.reader else {
            return Ok(Default::default());
        };
        Ok(Backslashes::of(Text::new(content, encoding)?)?)
    }

    /// Visits all records from the start. Returns the keys of JSON objects, and otherwise nothing.
    pub fn read(&mut self, visit: &mut Visit) -> Result<Vec<String>, Message> {
        match &mut self.reader {
            Reader::Json(content, encoding, shape) => {
                return shape.read(Text::new(content, encoding)?, visit);
            }
            Reader::Csv(content, encoding) => {
                csv::read(Text::new(content, encoding)?, self.dialect, visit)?
            }
            Reader::Sheet(workbook) => workbook.read(visit)?,
        }
        Ok(Vec::new())
    }
}

/// The ending of the name of the file, or of the chosen member of its archive, in lower case.
pub fn ending(name: &str, choices: &[Choice]) -> String {
    let name = choices.first().map_or(name, Choice::name).to_lowercase();
    name.trim_end_matches(".gz").rsplit_once('.').map_or("", |(_, end)| end).to_owned()
}

/// Opens the content of a plain, gzip or zip file. Returns `None` for a workbook.
pub fn unpack(
    input: &Input,
    options: &Options,
    choices: &mut Vec<Choice>,
) -> Result<Option<Content>, Message> {
    let mut plain = Content::Plain(input.clone());
    let start = plain.start()?;
    if options.format == Some(Format::Xlsx) {
        return Ok(None);
    }
    if !start.starts_with(ZIP) {
        return Ok(Some(if start.starts_with(GZIP) {
            Content::Gzip(input.clone())
        } else {
            plain
        }));
    }
    let mut archive = ZipArchive::new(input.clone()).map_err(input::damaged)?;
    let has =
        |name: &str| archive.file_names_raw().any(|raw| raw.eq_ignore_ascii_case(name.as_bytes()));
    if ["xl/workbook.bin", "word/document.xml", "content.xml", "Index/Document.iwa"]
        .into_iter()
        .any(has)
    {
        return Err(Message::new(format!("this is {OTHER_WORKBOOK}")));
    }
    if has("[Content_Types].xml") || has("xl/workbook.xml") {
        return Ok(None);
    }
    let (choice, index) = input::choose_member(&mut archive, options.member.as_deref())?;
    choices.push(choice);
    Ok(Some(Content::Member(archive, index)))
}

pub fn sql_error() -> Message {
    Message::new("this is SQL: run it with .read or /db/load")
        .hint("format", "mysql", "or postgresql imports it as a dump")
        .hint("format", "csv", "reads it as a table")
}

/// Fails with advice if the file begins like a format that cannot be imported.
fn refuse_foreign(start: &[u8], options: &Options) -> Result<(), Message> {
    let start =
        start[Encoding::for_bom(start).map_or(0, |(_, length)| length)..].trim_ascii_start();
    let has = |at: usize, magic: &[u8]| {
        start.get(at..at + magic.len()).is_some_and(|found| found.eq_ignore_ascii_case(magic))
    };
    let is_tar = has(257, b"ustar\0") || has(257, b"ustar  \0");
    let found = FOREIGN.iter().find(|(magic, _)| has(0, magic)).map(|(_, what)| *what);
    let found = found.filter(|what| options.format.is_none() || *what != MARKUP);
    match found.or(is_tar.then_some("a tar archive: unpack it first")) {
        Some(what) => Err(Message::new(format!("this is {what}"))),
        None => Ok(()),
    }
}
