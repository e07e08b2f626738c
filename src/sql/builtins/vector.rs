//! libSQL's vectors of 32-bit floats: their blobs, their texts and their distances.
//!
//! A blob holds the components in little-endian order. If its length is odd, its last byte names
//! their type. The errors have libSQL's words, because applications look for them.
//!
//! Distances are computed with 32 bits and in a fixed order, so every processor gets the same bits.
//! From 16 dimensions on, their last digits may differ from libSQL's. `'[1 2]'` is an error, where
//! libSQL reads 12.

use crate::policy::work;
use ferrolite_base::command::ValueRef;
use ferrolite_sqlite::memory::MemoryCharge;
use ferrolite_sqlite::{Arguments, SqliteError, format_real};
use std::borrow::Cow;
use std::rc::Rc;

pub const DIMENSIONS_MAX: usize = 65_536;
const TYPE_FLOAT32: u8 = 1;
/// libSQL's other types, from 2 on.
const OTHER_TYPES: [&str; 5] = ["float64", "float1bit", "float8", "float16", "floatb16"];

/// A sum is kept in this many parts, so that every processor can use its vector instructions and
/// still adds in the same order. The number decides the last bits of a distance.
const LANES: usize = 16;

const PARSED_BYTES_PER_STEP: usize = 8;
const STEPS_PER_FORMATTED_NUMBER: usize = 8;
const COMPARED_DIMENSIONS_PER_STEP: usize = 32;

/// One number of a vector, as it is stored.
pub type Component = [u8; 4];

fn error(text: &str) -> SqliteError {
    SqliteError::in_sql(&format!("vector: {text}"))
}

/// The components of a vector that is given as a blob or a text.
pub fn read(value: ValueRef<'_>) -> Result<Cow<'_, [Component]>, SqliteError> {
    let kind = match value {
        ValueRef::Blob(blob) => return from_blob(blob).map(Cow::Borrowed),
        ValueRef::Text(text) => return from_text(text).map(Cow::Owned),
        ValueRef::Null => "NULL",
        ValueRef::Integer(_) => "INTEGER",
        ValueRef::Real(_) => "FLOAT",
    };
    Err(error(&format!("unexpected value type: got {kind}, expected TEXT or BLOB")))
}

fn from_blob(blob: &[u8]) -> Result<&[Component], SqliteError> {
    let (data, kind) = blob.split_at(blob.len() & !1);
    if let [kind] = *kind
        && kind != TYPE_FLOAT32
    {
        return Err(error(&match OTHER_TYPES.get(usize::from(kind).wrapping_sub(2)) {
            Some(name) => format!("only float32 vectors are supported, and this one is {name}"),
            None => format!("unexpected binary type: {kind}"),
        }));
    }
    match data.as_chunks() {
        (components, []) if components.len() <= DIMENSIONS_MAX => Ok(components),
        (components, []) => {
            Err(error(&format!("max size exceeded: {} > {DIMENSIONS_MAX}", components.len())))
        }
        _ => Err(error(&format!(
            "float32 vector blob length must be divisible by 4 (excluding optional 'type'-byte): length={}",
            data.len()
        ))),
    }
}

fn from_text(text: &[u8]) -> Result<Vec<Component>, SqliteError> {
    work::charge(text.len() / PARSED_BYTES_PER_STEP)?;
    let text = text.trim_ascii().strip_prefix(b"[").ok_or_else(|| error("must start with '['"))?;
    let end = memchr::memchr(b']', text).ok_or_else(|| error("must end with ']'"))?;
    let mut components = Vec::new();
    let list = text[..end].trim_ascii();
    for word in list.split(|byte| *byte == b',').filter(|_| !list.is_empty()) {
        let word = word.trim_ascii();
        let at = components.len();
        if at == DIMENSIONS_MAX {
            return Err(error(&format!("max size exceeded {DIMENSIONS_MAX}")));
        }
        let number = parse_number(word).ok_or_else(|| {
            error(&format!("invalid float at position {at}: '{}'", String::from_utf8_lossy(word)))
        })?;
        components.push(number.to_le_bytes());
    }
    if end + 1 < text.len() {
        return Err(error("non-space symbols after closing ']' are forbidden"));
    }
    Ok(components)
}

/// Rounds twice as libSQL does. Rust would also accept `inf` and `NaN`.
fn parse_number(word: &[u8]) -> Option<f32> {
    let is_decimal = matches!(word.last(), Some(b'0'..=b'9' | b'.'));
    let number: f64 = str::from_utf8(word).ok().filter(|_| is_decimal)?.parse().ok()?;
    Some(number as f32)
}

/// `vector32(x)`: the blob of a vector.
pub fn vector32(call: &Arguments<'_>) -> Result<(), SqliteError> {
    call.return_blob(read(call.value(0))?.as_flattened());
    Ok(())
}

/// `vector_extract(x)`: the text of a vector, with six significant digits.
pub fn extract(call: &Arguments<'_>) -> Result<(), SqliteError> {
    let components = read(call.value(0))?;
    work::charge(components.len() * STEPS_PER_FORMATTED_NUMBER)?;
    let mut text = "[".to_owned();
    for (at, component) in components.iter().enumerate() {
        if at > 0 {
            text.push(',');
        }
        match f32::from_le_bytes(*component) {
            // Processors disagree about the sign that a converted NaN has.
            number if number.is_nan() => text.push_str("NaN"),
            0.0 => text.push('0'),
            // libSQL rounds a tie away from zero, and SQLite only some of them.
            number => format_real(f64::from(number) * (1.0 + 1e-14), &mut text),
        }
    }
    text.push(']');
    call.return_text(&text);
    Ok(())
}

/// An argument of a distance. A constant text is parsed once for all rows.
enum Operand<'a> {
    Blob(Cow<'a, [Component]>),
    Text(Rc<(Vec<Component>, MemoryCharge)>),
}

impl<'a> Operand<'a> {
    fn of(call: &'a Arguments<'_>, index: usize) -> Result<Operand<'a>, SqliteError> {
        let value = call.value(index);
        let ValueRef::Text(text) = value else { return read(value).map(Operand::Blob) };
        let parse = || {
            let components = from_text(text)?;
            let mut memory = MemoryCharge::default();
            memory.add(2 * components.as_flattened().len())?;
            Ok((components, memory))
        };
        call.derived(index, parse).map(Operand::Text)
    }

    fn components(&self) -> &[Component] {
        match self {
            Operand::Blob(components) => components,
            Operand::Text(parsed) => &parsed.0,
        }
    }
}

/// `vector_distance_*(a, b)`. NaN becomes NULL, so its bits are never seen.
pub fn distance(
    call: &Arguments<'_>,
    metric: fn(&[Component], &[Component]) -> f32,
) -> Result<(), SqliteError> {
    let a = Operand::of(call, 0)?;
    let b = Operand::of(call, 1)?;
    let a = a.components();
    let b = b.components();
    if a.len() != b.len() {
        return Err(SqliteError::in_sql(&format!(
            "vector_distance: vectors must have the same length: {} != {}",
            a.len(),
            b.len()
        )));
    }
    work::charge(1 + a.len() / COMPARED_DIMENSIONS_PER_STEP)?;
    call.return_real(metric(a, b).into());
    Ok(())
}

/// One minus the cosine of the angle. It rounds where libSQL does.
pub fn cosine(a: &[Component], b: &[Component]) -> f32 {
    let norms = dot(a, a) * dot(b, b);
    (1.0 - f64::from(dot(a, b)) / f64::from(norms).sqrt()) as f32
}

pub fn euclidean(a: &[Component], b: &[Component]) -> f32 {
    sum(a, b, |x, y| (x - y) * (x - y)).sqrt()
}

/// One loop for all three sums of a cosine is slower, because the compiler does not vectorise it.
#[inline(never)]
fn dot(a: &[Component], b: &[Component]) -> f32 {
    sum(a, b, |x, y| x * y)
}

/// Adds a term for each dimension in a fixed order: whole groups of `LANES` lane by lane, then the
/// lanes, then the remaining dimensions. Rust neither reorders nor fuses these operations.
fn sum(a: &[Component], b: &[Component], term: impl Fn(f32, f32) -> f32) -> f32 {
    let term = |x: &Component, y: &Component| term(f32::from_le_bytes(*x), f32::from_le_bytes(*y));
    let (a, a_rest) = a.as_chunks::<LANES>();
    let (b, b_rest) = b.as_chunks::<LANES>();
    let mut lanes = [0.0; LANES];
    for (a, b) in a.iter().zip(b) {
        for lane in 0..LANES {
            lanes[lane] += term(&a[lane], &b[lane]);
        }
    }
    let of_lanes = lanes.iter().fold(0.0, |sum, lane| sum + lane);
    a_rest.iter().zip(b_rest).fold(of_lanes, |sum, (x, y)| sum + term(x, y))
}
