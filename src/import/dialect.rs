//! Finds the separator and the quotes of CSV: it reads a sample in each dialect, and takes the one
//! that gives the most regular table.
//!
//! Excel's `sep=` line decides if there is one. Otherwise a separator that keeps every line as a
//! row wins. With tabs or pipes, a quotation within an unquoted field shows that all quotes are
//! text, unless a column is mostly quoted or a quoted field has `""`. An inch mark does not show
//! that.

use crate::first_pass::Faults;
use crate::header::{self, Verdict};
use crate::layout::{self, TableColumn};
use crate::message::{Message, shown};
use crate::names::is_usual_name;
use crate::number::{is_number, small_integer};
use crate::options::{Named, Options, Quote};
use crate::read::{Backslashes, Dialect, TableReader};
use crate::record::{Cell, Kind, Record};
use crate::sample::{Sample, is_typed};
use std::cmp::Reverse;

/// The last one wins a tie: commas are the most likely to be part of values.
const SEPARATORS: [u8; 4] = *b",|;\t";

/// Sets the dialect of `reader`. `table` is empty if it is new.
pub fn detect(
    reader: &mut TableReader,
    options: &Options,
    table: &[TableColumn],
) -> Result<(), Message> {
    let separator = options.separator.or(reader.dialect.separator.map(Some));
    let seen = if options.escapes == Some(false) {
        Backslashes::default()
    } else {
        reader.backslashes()?
    };
    let read = |reader: &mut TableReader, escapes: bool| {
        reader.dialect.escapes = escapes;
        reader.dialect.only_nulls = seen.nulls && !seen.others && !options.is_null("\\N");
        reader.dialect.keeps_cr = seen.has_line_feeds;
        let found = separator.map_or_else(|| best_separator(reader, options, table), Ok)?;
        Ok::<_, Message>((try_separator(reader, options, found), reader.dialect))
    };
    let mut chosen = read(reader, options.escapes == Some(true))?;
    if options.escapes.is_none() && seen.any {
        if !seen.foreign && (seen.doubled || !seen.paths) {
            let escaped = read(reader, true).ok().filter(|it| shows_escapes(&seen, &chosen, it));
            chosen = escaped.unwrap_or(chosen);
        }
        reader.dialect = chosen.1;
        let note = backslash_note(&seen, reader, options);
        reader.notes.extend(note);
    }
    let (sample, dialect) = chosen;
    reader.dialect = dialect;
    if options.quote.is_none() && dialect.quote == Quote::Single && !starts_quoted(&sample) {
        reader.dialect.quote = Quote::Double;
        let kept = Sample::of(reader, options.skip.unwrap_or(0));
        reader.dialect.quote = Quote::Single;
        let note = match first_field(reader, |cell| cell.kind == Kind::Quoted) {
            Some((line, value)) if faults(&kept) == 0 && !dialect.escapes => {
                let text = format!("the single quotes around {value} may be a part of the value");
                Message::at(line, text).question().hint("quote", "single", "removes them")
            }
            _ => Message::new("the single quotes around some fields are removed").changing(),
        };
        reader.notes.push(note.hint("quote", "double", "keeps them"));
    }
    reader.dialect.trims = options.trim.unwrap_or_else(|| match dialect.separator {
        _ if dialect.escapes => false,
        Some(b' ') => is_aligned(&sample),
        _ => is_padded(&sample),
    });
    let cells = || sample.from(sample.top().unwrap_or(0)).flat_map(Record::cells);
    reader.dialect.quotes_all = options.has_default_nulls()
        && !dialect.escapes
        && cells().all(|cell| cell.kind == Kind::Quoted)
        && cells().any(|cell| is_number(cell.text));
    if separator.is_none()
        && table.len() != 1
        && sample.from(0).all(|record| record.filled().count() == 1)
    {
        reader.notes.extend(unused_separator(&sample, dialect.separator));
    }
    Ok(())
}

/// Sets another dialect, if rows behind the sample speak against the present one. `faults` are
/// those of the whole file, or `None` if it could not be read.
pub fn revise(
    reader: &mut TableReader,
    options: &Options,
    faults: Option<&Faults>,
) -> Result<bool, Message> {
    let has = |fault: fn(&Faults) -> bool| faults.is_some_and(fault);
    let is_broken = faults.is_none_or(|it| it.strays + it.ragged > 0);
    let old = reader.dialect;
    let is_open = options.quote.is_none();
    let may_keep_backslashes = options.escapes.is_none() && !old.only_nulls;
    reader.dialect = match (old.quote, old.escapes) {
        (Quote::None, true) if is_open && (is_broken || has(|it| it.has_doubled_quotes)) => {
            Dialect { quote: Quote::Double, ..old }
        }
        (Quote::Double, true)
            if may_keep_backslashes && is_broken && reader.backslashes()?.nulls =>
        {
            reader.notes.retain(|note| note.hints.iter().all(|hint| hint.option != "escapes"));
            let note = Message::new("\\N is read as NULL, and other backslashes stay in the text");
            reader.notes.push(note.changing().hint("escapes", "yes", "reads them as escapes"));
            Dialect { only_nulls: true, ..old }
        }
        (Quote::Double, false) if is_open && is_broken && reader.backslashes()?.quotes => {
            Dialect { quote: Quote::Backslash, ..old }
        }
        _ if old.quotes_all && has(|it| it.has_bare_null) => Dialect { quotes_all: false, ..old },
        (Quote::Double, false)
            if is_open && old.separator == Some(b'\t') && has(|it| it.has_joined_lines) =>
        {
            Dialect { quote: Quote::None, ..old }
        }
        _ => return Ok(false),
    };
    Ok(true)
}

/// The line and the text of the first such field, wherever it is.
pub fn first_field(reader: &mut TableReader, test: impl Fn(Cell) -> bool) -> Option<(u64, String)> {
    let mut found = None;
    let read = reader.read(&mut |record| {
        found = record.cells().find(|cell| test(*cell)).map(|cell| (record.line, shown(cell.text)));
        Ok(found.is_none())
    });
    read.ok().and(found)
}

/// Whether the file may come from a program that quotes no field, as most that write tabs do.
pub fn may_lack_quoting(reader: &mut TableReader, options: &Options) -> bool {
    options.quote.is_none()
        && reader.dialect.quote == Quote::Double
        && !reader.dialect.escapes
        && matches!(reader.dialect.separator, Some(b'\t' | b'|'))
        && !starts_quoted(&Sample::of(reader, options.skip.unwrap_or(0)))
}

/// `None`: the file has one column.
fn best_separator(
    reader: &mut TableReader,
    options: &Options,
    table: &[TableColumn],
) -> Result<Option<u8>, Message> {
    let by_comma = try_separator(reader, options, Some(b','));
    if names_only_column(&by_comma, table) {
        return Ok(None);
    }
    let present = other_separators(&by_comma).unwrap_or_else(|| SEPARATORS.to_vec());
    let others = present.into_iter().filter(|separator| *separator != b',');
    let others = others.map(|it| (it, try_separator(reader, options, Some(it))));
    let mut scores = Vec::new();
    let mut exceeded = None;
    for (separator, sample) in std::iter::once((b',', by_comma)).chain(others) {
        match score(&sample) {
            Some(score) => scores.push((separator, score, faults(&sample) == 0)),
            None => exceeded = exceeded.or(sample.error.filter(|error| error.is_limit)),
        }
    }
    // One field of a regular table may have more commas than a row may have fields.
    match (scores.into_iter().max_by_key(|(_, score, _)| *score), exceeded) {
        (None, Some(error)) if error.hints.is_empty() => {
            Err(error.hint("separator", "none", "reads each line as one value"))
        }
        (None, Some(error)) => Err(error),
        (Some((separator, _, false)), Some(error)) => {
            Err(error.hint("separator", Some(separator).name(), "divides it in another way"))
        }
        (best, _) => Ok(best.map(|(separator, ..)| separator)),
    }
}

/// The separators in the fields of a sample. `None`: quotes or escapes may end its rows elsewhere.
fn other_separators(sample: &Sample) -> Option<Vec<u8>> {
    let mut is_seen = [false; 256];
    for cell in sample.records.iter().flat_map(Record::cells) {
        is_seen[usize::from(b'"')] |= cell.kind == Kind::Quoted;
        cell.text.bytes().for_each(|byte| is_seen[usize::from(byte)] = true);
    }
    let has = |byte: &u8| is_seen[usize::from(*byte)];
    let is_plain = sample.error.is_none() && !b"\"'\\".iter().any(has);
    is_plain.then(|| SEPARATORS.into_iter().filter(has).collect())
}

/// Whether the first line names a single column, whose values may have commas as `Smith, John` has.
fn names_only_column(sample: &Sample, table: &[TableColumn]) -> bool {
    let Some(first) = sample.records.first().filter(|first| first.len() == 1) else { return false };
    if !table.is_empty() {
        return table.len() == 1 && layout::find(table, first.label()).is_some();
    }
    let is_prose = |row: &Record| {
        row.cells().skip(1).all(|cell| cell.text.starts_with(' '))
            && row.cells().all(|cell| !cell.text.contains(['|', ';', '\t']))
    };
    is_usual_name(first.label())
        && !first.label().contains(['|', ';', '\t'])
        && sample.error.is_none()
        && sample.records.get(1).is_some_and(|second| !second.is_blank())
        && sample.from(1).all(is_prose)
        && header::judge(sample, 1) != Verdict::Header
}

/// Whether a file whose backslashes may all be escapes shows that they are.
fn shows_escapes(
    seen: &Backslashes,
    (plain, without): &(Sample, Dialect),
    (escaped, with): &(Sample, Dialect),
) -> bool {
    let is_signed = seen.nulls
        || seen.doubled && (seen.letters || seen.delimiters) && with.separator == Some(b'\t')
        || seen.quotes && with.quote == Quote::Single && without.quote != Quote::Single;
    // Without quoting, `\"` is a sign of JSON that nobody has escaped.
    !(seen.quotes && with.quote == Quote::None)
        && (is_signed && faults(escaped) <= faults(plain)
            || seen.delimiters && faults(escaped) == 0 && faults(plain) > 0)
}

fn backslash_note(
    seen: &Backslashes,
    reader: &mut TableReader,
    options: &Options,
) -> Option<Message> {
    let origin = "as from PostgreSQL's COPY or MySQL's INTO OUTFILE";
    if reader.dialect.escapes {
        let text = format!("backslashes are read as escapes, {origin}, and \\N as NULL");
        return Some(Message::new(text).changing().hint("escapes", "no", "keeps them"));
    }
    let has_nulls = seen.nulls && !options.is_null("\\N");
    // Without `\N`, only the usual separators of these servers suggest escapes.
    let may_be_copy = matches!(reader.dialect.separator, None | Some(b'\t' | b'|'))
        && !(seen.foreign || seen.quotes || seen.nulls || seen.paths);
    if !has_nulls && !may_be_copy {
        return None;
    }
    let (line, value) = first_field(reader, |cell| cell.text.contains('\\'))?;
    let text = format!("the backslash in {value} may be text, or an escape {origin}");
    let question = Message::at(line, text)
        .question()
        .hint("escapes", "no", "keeps all backslashes")
        .hint("escapes", "yes", "reads them as escapes");
    Some(if has_nulls { question.hint("null", "\\N", "only makes that NULL") } else { question })
}

/// How many records have a stray quote, or not the most frequent number of fields.
fn faults(sample: &Sample) -> usize {
    let rows = || sample.from(sample.top().unwrap_or(0));
    let fitting = regular(rows()).max(rows().filter(|record| record.len() == 1).count());
    rows().count() - fitting
        + rows().filter(|record| record.has_stray_quote).count()
        + usize::from(sample.error.is_some())
}

/// Whether each field of the first record is in quotes.
fn starts_quoted(sample: &Sample) -> bool {
    sample.from(0).next().is_some_and(|first| first.cells().all(|it| it.kind == Kind::Quoted))
}

/// Whether quotes enclose the fields of a file with escapes. By default, no server writes any.
/// `bare` is the sample as it is read without quoting.
fn has_quoting(sample: &Sample, bare: &Sample) -> bool {
    let is_enclosed = |text: &str| text.len() > 1 && text.starts_with('"') && text.ends_with('"');
    let is_always_enclosed = |column: usize| {
        let cells = || bare.from(0).map(|it| it.get(column)).filter(|it| it.kind != Kind::Null);
        cells().count() > 1 && cells().all(|cell| is_enclosed(cell.text))
    };
    faults(sample) < faults(bare)
        || (0..bare.from(0).next().map_or(0, Record::len)).any(is_always_enclosed)
}

/// Sets the separator and the quotes that suit it, and gives the sample.
fn try_separator(reader: &mut TableReader, options: &Options, separator: Option<u8>) -> Sample {
    reader.dialect.separator = separator;
    let has_escapes = reader.dialect.escapes;
    let is_copy = has_escapes && matches!(separator, None | Some(b'\t' | b'|'));
    let mut read = |quote| {
        reader.dialect.quote = quote;
        (quote, Sample::of(reader, options.skip.unwrap_or(0)))
    };
    let usual = read(options.quote.unwrap_or_default());
    let is_clean = |sample: &Sample| {
        sample.error.is_none() && !sample.records.iter().any(|record| record.has_stray_quote)
    };
    let has_single_quotes = |record: &Record| {
        record.cells().all(|cell| cell.kind == Kind::Bare && cell.text.trim().starts_with('\''))
    };
    let is_double_quoted =
        |cell: Cell| cell.kind == Kind::Quoted && !cell.is_blank() && !cell.text.starts_with('\'');
    // A program that quotes fields leaves no quote in a bare one, and doubles or escapes it.
    let has_bare_quote = |record: &Record| {
        record
            .cells()
            .any(|it| it.kind == Kind::Bare && !it.text.starts_with('"') && it.text.contains('"'))
    };
    let starts_with_apostrophe = |cell: Cell| cell.text.starts_with('\'');
    let has_single_quoted_number = usual.1.from(0).flat_map(Record::cells).any(|cell| {
        let inner = cell.text.strip_prefix('\'').and_then(|text| text.strip_suffix('\''));
        inner.and_then(small_integer).is_some()
    });
    let other = if options.quote.is_some() {
        None
    } else if is_copy && !(has_single_quoted_number && separator == Some(b'|')) {
        Some(read(Quote::None)).filter(|(_, bare)| !has_quoting(&usual.1, bare))
    } else if usual.1.error.as_ref().is_some_and(|error| error.is_limit) {
        None
    } else if has_escapes && usual.1.from(0).any(has_bare_quote) {
        Some(read(Quote::None)).filter(|(_, bare)| faults(bare) == 0)
    } else if usual.1.from(0).next().is_some_and(has_single_quotes) {
        Some(read(Quote::Single)).filter(|(_, sample)| is_clean(sample))
    } else if !is_clean(&usual.1) {
        Some(read(Quote::Backslash)).filter(|(_, sample)| is_clean(sample))
    } else if separator == Some(b'\t')
        && usual.1.from(0).flat_map(Record::cells).any(|cell| cell.text.contains('\n'))
    {
        // If each line is a whole row, two unrelated quotes have joined some of them.
        Some(read(Quote::None))
            .filter(|(_, sample)| regular(sample.from(0)) == sample.from(0).count())
    } else if usual.1.from(0).flat_map(Record::cells).any(starts_with_apostrophe) {
        // Texts have apostrophes too, but hardly around a separator or a number.
        Some(read(Quote::Single)).filter(|(_, sample)| {
            faults(sample) == 0
                && (faults(&usual.1) > 0 || has_single_quoted_number)
                && !usual.1.from(0).any(|record| record.cells().any(is_double_quoted))
        })
    } else {
        None
    };
    let (quote, sample) = other.unwrap_or(usual);
    reader.dialect.quote = quote;
    sample
}

/// How many records have the most frequent number of fields, of two or more.
fn regular<'a>(records: impl Iterator<Item = &'a Record>) -> usize {
    let mut widths: Vec<usize> = records.map(Record::len).filter(|width| *width > 1).collect();
    widths.sort_unstable();
    widths.chunk_by(|a, b| a == b).map(<[usize]>::len).max().unwrap_or(0)
}

/// Higher is better. `None`: the separator does not divide the header.
fn score(sample: &Sample) -> Option<(bool, Reverse<usize>, usize)> {
    let top = sample.top()?;
    let rows = || sample.from(top);
    if sample.records[top].len() == 1 {
        return None;
    }
    let is_json = |text: &str| text.starts_with(['{', '[']) && text.ends_with(['}', ']']);
    let has_quote =
        |cell: Cell| cell.kind == Kind::Bare && cell.text.contains('"') && !is_json(cell.text);
    let is_undivided = |record: &&Record| record.len() == 1;
    let mismatches = rows().count() - regular(rows()) + usize::from(sample.error.is_some());
    let misquoted = rows().filter(|record| record.cells().any(has_quote)).count();
    let titles = sample.from(0).count() - rows().count()
        + sample.skipped.iter().filter(is_undivided).count();
    // Without a header, the right separator also shows the most values in the first row.
    let typed = sample.records[top].filled().filter(|(_, text)| is_typed(text));
    // The wrong separator leaves stray quotes in most rows of a file with quoting.
    let strays = rows().filter(|record| record.has_stray_quote).count();
    let keeps_all = mismatches + titles == 0 && 2 * strays < rows().count();
    // A title is less of a surprise than a broken row.
    Some((keeps_all, Reverse(2 * (mismatches + misquoted) + titles), typed.count()))
}

/// Whether there is a space behind each separator, or the columns are aligned with spaces.
fn is_padded(sample: &Sample) -> bool {
    let top = sample.top().unwrap_or(0);
    let bare = |from| {
        let cells = sample.from(from).flat_map(|record| record.cells().skip(1));
        cells.filter(|cell| cell.kind == Kind::Bare).map(|cell| cell.text)
    };
    let has_spaces = |record: &Record| {
        record.has_padded_quote
            || record.cells().any(|cell| cell.kind == Kind::Bare && cell.text.trim() != cell.text)
    };
    bare(top + 1).count() > 1 && bare(top + 1).all(|text| text.starts_with(' '))
        || sample.records.get(top).is_some_and(has_spaces)
            && 2 * sample.from(top).filter(|record| has_spaces(record)).count()
                > sample.from(top).count()
}

/// Whether several spaces stand between two fields of the first line.
fn is_aligned(sample: &Sample) -> bool {
    sample.from(0).next().is_some_and(|record| {
        let positions: Vec<usize> = record.filled().map(|(at, _)| at).collect();
        positions.windows(2).any(|pair| pair[1] - pair[0] > 1)
    })
}

/// Asks about a file of one column whose lines all have something like a separator.
fn unused_separator(sample: &Sample, present: Option<u8>) -> Option<Message> {
    let first = sample.from(0).next()?;
    let second = sample.from(0).nth(1)?;
    let rows = || sample.from(0).skip(1);
    SEPARATORS.into_iter().rev().chain(*b" :").find_map(|separator| {
        let sign = char::from(separator);
        let count = |record: &Record| record.label().trim_end_matches(sign).matches(sign).count();
        let is_even = count(second) > 0
            && rows().all(|row| count(row) == count(second) && !is_typed(row.label()));
        let is_in_first = count(first) == count(second);
        let is_quoted = first.get(0).kind == Kind::Quoted || second.get(0).kind == Kind::Quoted;
        let has_numbers =
            |at| rows().all(|row| row.label().split(sign).nth(at).is_some_and(is_number));
        let may_divide = || match separator {
            b' ' => is_in_first && !is_quoted && (0..=count(second)).any(has_numbers),
            b':' => {
                is_in_first
                    && !is_quoted
                    && first.label().starts_with(char::is_alphabetic)
                    && !first.label().contains([' ', '/', '\\'])
            }
            // The first line may be a title, unless the others are quoted or prose.
            _ => is_in_first || !is_quoted && !second.label().contains(&format!("{sign} ")),
        };
        if !is_even || !may_divide() {
            return None;
        }
        let value = shown(second.label());
        let ask = |text: String| {
            let question = Message::at(second.line, text).question();
            question.hint("separator", present.name(), "reads one column")
        };
        // A spreadsheet has opened the file with the wrong separator, and saved it again.
        if is_quoted {
            return Some(ask(format!(
                "whole lines such as {value} are in quotes. If they have several fields, export \
                 the file again"
            )));
        }
        let name = if separator == b':' { ":" } else { Some(separator).name() };
        let question = ask(format!("{value} may be one value or several"));
        Some(question.hint("separator", name, "divides the lines"))
    })
}
