//! Finds the rows in JSON: one value after the other, an array, or an array under a key.

use super::Choice;
use super::json_tokens::Tokens;
use super::text::Text;
use crate::message::{Message, TEXT_EMPTY, shown};
use crate::record::{FIELDS_MAX, Record, Visit, too_large};
use std::collections::HashMap;

/// The key that stands for the object itself.
pub const WHOLE: &str = ".";
/// Bounds of the search for arrays.
const PATH_KEYS_MAX: usize = 16;
const ARRAYS_MAX: usize = 100;
const KEY_BYTES_MAX: usize = 1024;
/// The keys under which programs put their rows, and those of what they say about them.
const ROW_KEYS: &str = "data rows records results result items entries value values features hits";
const SIDE_KEYS: &str = "errors warnings messages notices failures links _links meta metadata \
                         pagination paging included tags columns fields error detail details \
                         violations problems";
/// Words in the keys of the values that programs put around their rows.
const WRAPPER_WORDS: &str = "count total n num size length page pages offset limit start skip next \
                             previous prev cursor token more status success ok version kind object \
                             schema generated exported timestamp took";

/// Where the rows are.
#[derive(Default)]
pub struct Shape {
    skipped_lines: u64,
    /// The keys that lead to their array.
    path: Vec<String>,
    /// They are objects, and not arrays or single values.
    pub has_keys: bool,
    /// They are arrays with no array around them.
    is_array_lines: bool,
}

/// An array inside of an object.
struct Array {
    path: Vec<String>,
    has_keys: bool,
    /// It is empty, or has single values.
    is_flat: bool,
    items: usize,
}

/// What an object has inside.
#[derive(Default)]
struct Found {
    arrays: Vec<Array>,
    /// It has values of its own, which say nothing about a list of rows.
    has_fields: bool,
    has_id: bool,
}

impl Found {
    fn take_value(&mut self, path: &[String]) {
        let is_wrapper = |key: &String| {
            let mut words = key.split(|c: char| !c.is_alphabetic()).flat_map(camel_words);
            is_in(SIDE_KEYS, key) || words.any(|word| is_in(WRAPPER_WORDS, word))
        };
        if !path.iter().any(is_wrapper) {
            self.has_fields = true;
            self.has_id |= path.last().is_some_and(|key| is_in("id _id uuid", key));
        }
    }

    /// Whether the only array may be a part of one record, or of an answer without rows.
    fn is_doubtful(&self) -> bool {
        let [array] = &self.arrays[..] else { return false };
        match array.role() {
            Role::Side => true,
            Role::Unknown => self.has_fields,
            Role::Rows => self.has_id,
        }
    }
}

fn is_in(keys: &str, key: &str) -> bool {
    keys.split(' ').any(|it| it.eq_ignore_ascii_case(key))
}

/// The first and the last word of `nextPageToken`.
fn camel_words(key: &str) -> [&str; 2] {
    let mut starts = key.match_indices(char::is_uppercase).map(|(at, _)| at).filter(|at| *at > 0);
    let Some(second) = starts.next().filter(|_| key.contains(char::is_lowercase)) else {
        return [key; 2];
    };
    [&key[..second], &key[starts.next_back().unwrap_or(second)..]]
}

fn array_or_object(array: &Array) -> Message {
    let key = array.path.join(".");
    Message::new(format!("the rows may be in {}, or the object is one", shown(&key)))
        .question()
        .hint("key", key, "makes rows of that array")
        .hint("key", WHOLE, "makes one row of the whole object")
}

/// What its keys say about an array.
#[derive(PartialEq, PartialOrd)]
enum Role {
    Side,
    Unknown,
    Rows,
}

impl Array {
    fn role(&self) -> Role {
        match self.path.last() {
            _ if self.path.iter().any(|key| is_in(SIDE_KEYS, key)) => Role::Side,
            Some(key) if is_in(ROW_KEYS, key) => Role::Rows,
            _ => Role::Unknown,
        }
    }
}

/// Keeps the arrays that may be the table. A flat one may, unless the keys speak for another one:
/// `errors` is no rival of `orders`, but `orders` is one of `refunds`, also in a month without any.
fn keep_candidates(arrays: &mut Vec<Array>) {
    let longest = arrays.iter().filter(|it| !it.is_flat).max_by_key(|it| it.items).map(Array::role);
    arrays.retain(|array| match &longest {
        _ if !array.is_flat => true,
        Some(role) => array.role() >= *role,
        // A list of values is usual in an object that is one row.
        None if array.items > 0 => array.role() == Role::Rows,
        None => array.role() > Role::Side,
    });
}

/// Whether a text starts as JSON does, and not as a header such as `[id],[name]`.
pub fn is_json(text: Text) -> bool {
    let mut tokens = Tokens::new(text);
    let mut starts = |open, next: &[u8]| {
        tokens.take(open).unwrap_or(false)
            && tokens.peek().ok().flatten().is_some_and(|byte| next.contains(&byte))
    };
    starts(b'{', b"\"'}") || starts(b'[', b"{[\"]-0123456789")
}

impl Shape {
    pub fn of(
        text: Text,
        skip: usize,
        key: Option<&str>,
        notes: &mut Vec<Message>,
    ) -> Result<(Shape, Option<Choice>), Message> {
        let mut tokens = Tokens::new(text);
        let mut shape = Shape::default();
        if tokens.peek()?.ok_or_else(|| Message::new(TEXT_EMPTY))? != b'[' {
            shape.skipped_lines = skip as u64;
            shape.skip_lines(&mut tokens)?;
        }
        let mut found = Found::default();
        let mut depth = 0;
        if tokens.take(b'[')? {
            shape.has_keys = tokens.peek()? == Some(b'{');
            if !matches!(tokens.peek()?, Some(b'{' | b'[')) {
                count_items(&mut tokens)?;
                shape.is_array_lines = tokens.peek()?.is_some();
            }
        } else if tokens.peek()?.is_some() {
            shape.has_keys = true;
            depth = find_arrays(&mut tokens, key, &mut Vec::new(), &mut found)?;
        }
        found.arrays.sort_by_key(|array| array.is_flat);
        if key.is_none() {
            keep_candidates(&mut found.arrays);
        }
        let is_doubtful = key.is_none() && found.is_doubtful();
        let arrays = found.arrays;
        let has_objects = arrays.iter().any(|array| array.has_keys);
        if key.is_none() && !has_objects && depth > 1 && tokens.peek()?.is_none() {
            let note = Message::new("the file is one object, and becomes one row with JSON in it");
            let longest = arrays.iter().max_by_key(|array| (!array.is_flat, array.items));
            notes.push(longest.map_or(note, array_or_object));
        }
        if key == Some(WHOLE) || key.is_none() && (!has_objects || tokens.peek()?.is_some()) {
            return Ok((shape, None));
        }
        let names = arrays.iter().map(|array| array.path.join(".")).chain([WHOLE.to_owned()]);
        let best = (0..arrays.len()).rev().max_by_key(|at| arrays[*at].items);
        let choice = Choice::new("key", names.collect(), key, best, |at, _| at < arrays.len())?;
        if let Some(array) = arrays.into_iter().nth(choice.at) {
            notes.extend(is_doubtful.then(|| array_or_object(&array)));
            shape.path = array.path;
            shape.has_keys = array.has_keys;
        }
        Ok((shape, (!is_doubtful).then_some(choice)))
    }

    fn skip_lines(&self, tokens: &mut Tokens) -> Result<(), Message> {
        while tokens.peek()?.is_some() && tokens.line <= self.skipped_lines {
            tokens.skip_line()?;
        }
        Ok(())
    }

    /// Gives the keys, in the order of the cells.
    pub fn read(&self, text: Text, visit: &mut Visit) -> Result<Vec<String>, Message> {
        let mut tokens = Tokens::new(text);
        let mut rows = Rows { has_keys: self.has_keys, ..Rows::default() };
        self.skip_lines(&mut tokens)?;
        while let Some(first) = tokens.peek()? {
            let wants_more = match self.path.is_empty() && (first != b'[' || self.is_array_lines) {
                true => visit(rows.row(&mut tokens)?)?,
                false => rows.array(&mut tokens, &self.path, visit)?,
            };
            if !wants_more {
                break;
            }
            tokens.take(b',')?;
        }
        Ok(rows.names)
    }
}

fn long_key(line: u64) -> Message {
    Message::at(line, format!("a key exceeds the limit of {KEY_BYTES_MAX} bytes"))
}

fn count_items(tokens: &mut Tokens) -> Result<usize, Message> {
    let mut count = 0;
    while tokens.next_item(b']', &mut count)? {
        tokens.skip_value()?;
    }
    Ok(count)
}

/// Gives the levels of arrays and objects, as far as it has read. Of too many arrays, it keeps
/// the longest ones and the one that is `wanted`.
fn find_arrays(
    tokens: &mut Tokens,
    wanted: Option<&str>,
    path: &mut Vec<String>,
    found: &mut Found,
) -> Result<usize, Message> {
    let mut depth = 1;
    if tokens.take(b'[')? {
        let found = &mut found.arrays;
        let first = tokens.peek()?;
        let items = count_items(tokens)?;
        let is_flat = !matches!(first, Some(b'{' | b'['));
        if path.iter().all(|key| key.len() <= KEY_BYTES_MAX) {
            found.push(Array { path: path.clone(), has_keys: first == Some(b'{'), is_flat, items });
        } else if !is_flat {
            return Err(long_key(tokens.line));
        }
        if found.len() > ARRAYS_MAX {
            let rank = |it: &Array| {
                (wanted.is_some_and(|key| key == it.path.join(".")), !it.is_flat, it.items)
            };
            let shortest = (0..found.len()).rev().min_by_key(|at| rank(&found[*at]));
            found.remove(shortest.unwrap_or(0));
        }
    } else if path.len() < PATH_KEYS_MAX && tokens.take(b'{')? {
        let mut count = 0;
        let mut key = String::new();
        while tokens.next_item(b'}', &mut count)? {
            tokens.key(&mut key)?;
            path.push(key.chars().take(KEY_BYTES_MAX + 1).collect());
            depth = depth.max(1 + find_arrays(tokens, wanted, path, found)?);
            path.pop();
        }
    } else {
        if tokens.peek()? != Some(b'n') {
            found.take_value(path);
        }
        tokens.skip_value()?;
        depth = 0;
    }
    Ok(depth)
}

/// Makes records, in which each key has a fixed position.
#[derive(Default)]
struct Rows {
    has_keys: bool,
    names: Vec<String>,
    positions: HashMap<String, usize>,
    /// For each position, the number of the last row that had it.
    seen: Vec<u64>,
    number: u64,
    record: Record,
    key: String,
    value: String,
}

impl Rows {
    /// Visits the items of the array at `path`. `false`: no more are wanted.
    fn array(
        &mut self,
        tokens: &mut Tokens,
        path: &[String],
        visit: &mut Visit,
    ) -> Result<bool, Message> {
        let (open, close, what) =
            if path.is_empty() { (b'[', b']', "an array") } else { (b'{', b'}', "an object") };
        if !tokens.take(open)? {
            return Err(tokens.expected(what));
        }
        let mut count = 0;
        let mut wants_more = true;
        while wants_more && tokens.next_item(close, &mut count)? {
            let [wanted, rest @ ..] = path else {
                wants_more = visit(self.row(tokens)?)?;
                continue;
            };
            tokens.key(&mut self.key)?;
            match self.key == *wanted {
                true => wants_more = self.array(tokens, rest, visit)?,
                false => tokens.skip_value()?,
            }
        }
        Ok(wants_more)
    }

    fn row(&mut self, tokens: &mut Tokens) -> Result<&Record, Message> {
        self.record.reset(tokens.line);
        self.number += 1;
        let mut count = 0;
        if self.has_keys {
            if !tokens.take(b'{')? {
                return Err(tokens.expected("an object"));
            }
            while tokens.next_item(b'}', &mut count)? {
                tokens.key(&mut self.key)?;
                let at = self.position(count - 1)?;
                self.cell(tokens, at)?;
            }
        } else if tokens.take(b'[')? {
            while tokens.next_item(b']', &mut count)? {
                self.cell(tokens, count - 1)?;
            }
        } else {
            self.cell(tokens, 0)?;
        }
        Ok(&self.record)
    }

    fn cell(&mut self, tokens: &mut Tokens, at: usize) -> Result<(), Message> {
        let kind = tokens.value(&mut self.value)?;
        self.record.put(at, kind, &self.value)
    }

    /// The position of the current key. `Name` is `name`, unless one object has both.
    fn position(&mut self, usual: usize) -> Result<usize, Message> {
        let key = &self.key;
        let line = self.record.line;
        let known = match self.names.get(usual) == Some(key) {
            true => Some(usual),
            false => self.positions.get(key).copied().or_else(|| {
                let at = self.names.iter().position(|name| name.eq_ignore_ascii_case(key));
                at.filter(|at| self.seen[*at] != self.number)
            }),
        };
        let at = known.unwrap_or(self.names.len());
        if known.is_none() {
            if key.len() > KEY_BYTES_MAX {
                return Err(long_key(line));
            }
            if at == FIELDS_MAX {
                return Err(too_large(line));
            }
            self.positions.insert(key.clone(), at);
            self.names.push(key.clone());
            self.seen.push(0);
        }
        if std::mem::replace(&mut self.seen[at], self.number) == self.number {
            return Err(Message::at(line, format!("an object has the key {} twice", shown(key))));
        }
        Ok(at)
    }
}
