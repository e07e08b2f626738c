//! Finds the separator and the quotes of CSV: it reads a sample in each dialect, and takes the one
//! that gives the most regular table.

use super::message::{Message, shown};
use super::number::is_number;
use super::options::{Named, Options, Quote};
use super::read::Source;
use super::record::{Cell, Kind, Record};
use super::sample::{Sample, is_typed};
use std::cmp::Reverse;

/// The last one wins a tie: commas are the most likely to be part of values.
const SEPARATORS: [u8; 4] = *b",|;\t";

/// Sets the dialect of `source`. `has_columns`: it is known to have several.
pub fn detect(source: &mut Source, options: &Options, has_columns: bool) {
    let separator = options.separator.or(source.dialect.separator.map(Some));
    let found = separator.unwrap_or_else(|| {
        let scores = SEPARATORS.into_iter().filter_map(|separator| {
            let sample = try_separator(source, options, Some(separator));
            Some((separator, score(&sample, has_columns)?))
        });
        scores.max_by_key(|(_, score)| *score).map(|(separator, _)| separator)
    });
    let sample = try_separator(source, options, found);
    source.dialect.trims = options.trim.unwrap_or_else(|| match found {
        Some(b' ') => is_aligned(&sample),
        _ => is_padded(&sample),
    });
    let cells = || sample.from(sample.top().unwrap_or(0)).flat_map(Record::cells);
    source.dialect.quotes_all = options.has_default_nulls()
        && cells().all(|cell| cell.kind == Kind::Quoted)
        && cells().any(|cell| is_number(cell.text));
    if separator.is_none() && sample.from(0).all(|record| record.filled().count() == 1) {
        source.notes.extend(unused_separator(&sample));
    }
}

/// Sets the separator and the quotes that suit it, and gives the sample.
fn try_separator(source: &mut Source, options: &Options, separator: Option<u8>) -> Sample {
    source.dialect.separator = separator;
    let mut read = |quote| {
        source.dialect.quote = quote;
        (quote, Sample::of(source, options.skip.unwrap_or(0)))
    };
    let usual = read(options.quote.unwrap_or_default());
    let is_clean = |sample: &Sample| {
        sample.error.is_none() && !sample.records.iter().any(|record| record.has_stray_quote)
    };
    let has_single_quotes = |record: &Record| {
        record.cells().all(|cell| cell.kind == Kind::Bare && cell.text.trim().starts_with('\''))
    };
    let other = if options.quote.is_some() {
        None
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
    } else {
        None
    };
    let (quote, sample) = other.unwrap_or(usual);
    source.dialect.quote = quote;
    sample
}

/// How many records have the most frequent number of fields, of two or more.
fn regular<'a>(records: impl Iterator<Item = &'a Record>) -> usize {
    let mut widths: Vec<usize> = records.map(Record::len).filter(|width| *width > 1).collect();
    widths.sort_unstable();
    widths.chunk_by(|a, b| a == b).map(<[usize]>::len).max().unwrap_or(0)
}

/// Higher is better. `None`: the separator does not divide the header.
fn score(sample: &Sample, has_columns: bool) -> Option<(Reverse<usize>, usize)> {
    let top = sample.top()?;
    let rows = || sample.from(top);
    if sample.records[top].len() == 1 && !(has_columns && regular(rows()) > 0) {
        return None;
    }
    let has_quote = |cell: Cell| cell.kind == Kind::Bare && cell.text.contains('"');
    let is_undivided = |record: &&Record| record.len() == 1;
    let misfits = rows().count() - regular(rows()) + usize::from(sample.error.is_some());
    let misquoted = rows().filter(|record| record.cells().any(has_quote)).count();
    let titles = sample.from(0).count() - rows().count()
        + sample.skipped.iter().filter(is_undivided).count();
    // Without a header, the right separator also shows the most values in the first row.
    let typed = sample.records[top].filled().filter(|(_, text)| is_typed(text));
    // A title is less of a surprise than a broken row.
    Some((Reverse(2 * (misfits + misquoted) + titles), typed.count()))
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

/// A note for a file of one column in which most lines have something like a separator.
fn unused_separator(sample: &Sample) -> Option<Message> {
    SEPARATORS.into_iter().rev().chain(*b" :").find_map(|separator| {
        let contains = |record: &Record| record.label().contains(char::from(separator));
        let is_usual = SEPARATORS.contains(&separator);
        // A spreadsheet has opened the file with the wrong separator, and saved it again.
        if let Some(first) = sample.from(0).next().filter(|first| first.get(0).kind == Kind::Quoted)
            && is_usual
            && sample.from(0).count() > 1
            && sample.from(0).all(contains)
        {
            let text = format!(
                "the file is read as one column, since whole lines such as {} are in quotes",
                shown(first.label())
            );
            return Some(Message::at(first.line, text));
        }
        let has = |record: &&Record| {
            record.get(0).kind == Kind::Bare && contains(record) && !is_number(record.label())
        };
        let (count, all) = (sample.from(0).filter(has).count(), sample.from(0).count());
        let is_frequent = if is_usual { 2 * count >= all } else { count == all };
        let record = sample.from(0).find(has).filter(|_| is_frequent)?;
        let text = format!(
            "the file is read as one column, with values such as {}",
            shown(record.label())
        );
        let name = if separator == b':' { ":" } else { Some(separator).name() };
        Some(Message::at(record.line, text).hint("separator", name, "divides them"))
    })
}
