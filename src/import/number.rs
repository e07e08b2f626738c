//! The spellings of numbers. A text is a number only if it loses no digit as one: `007` is none.

/// Longer texts have more digits than a REAL keeps.
const BYTES_MAX: usize = 96;
/// With a plus or with spaces, so many digits look like a telephone number.
const PHONE_DIGITS: usize = 8;
const CURRENCIES: [char; 7] = ['$', '€', '£', '¥', '₹', '₽', '₩'];

/// The decimal mark. The other one may stand between thousands.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum DecimalMark {
    Point,
    Comma,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Number {
    pub real: f64,
    /// Set if it is written as an integer.
    pub integer: Option<i64>,
    /// The count of digits behind the mark.
    pub decimals: usize,
    /// It has a sign, an exponent or marks between thousands, as no version has.
    pub is_decorated: bool,
    pub ambiguity: Ambiguity,
}

/// How likely it is that a text with the spelling of a number means something else.
#[derive(Clone, Copy, Debug, Default, PartialEq, PartialOrd)]
pub enum Ambiguity {
    #[default]
    None,
    /// It is unusual beside plain integers: `1e-5`.
    Exponent,
    /// It is a number, but the user should know: `3.50-`, `(3.50)`, the list `100,200,300`.
    Slight,
    /// A column of only such values is text: `+49`, `inf`, `(1,2)`.
    Alone,
    /// It is text also beside plain integers: `12e5`, `10-`, `(1)`, `10.100.100.200`.
    Strong,
}

/// The most frequent case: an integer in its plain form, which a REAL keeps too.
#[inline]
pub fn small_integer(text: &str) -> Option<i64> {
    let (sign, digits) = match text.as_bytes() {
        b"0" => return Some(0),
        [b'-', digits @ ..] => (-1, digits),
        digits => (1, digits),
    };
    if !(1..=f64::DIGITS as usize).contains(&digits.len()) || digits[0] == b'0' {
        return None;
    }
    let add =
        |sum: i64, byte: &u8| byte.is_ascii_digit().then(|| sum * 10 + i64::from(byte - b'0'));
    digits.iter().try_fold(0, add).map(|value| sign * value)
}

pub fn is_number(text: &str) -> bool {
    parse(text, DecimalMark::Point).is_some() || parse(text, DecimalMark::Comma).is_some()
}

pub fn parse(text: &str, mark: DecimalMark) -> Option<Number> {
    // Most texts end here. Of the words, only `inf` is a number.
    let is_word = text.starts_with(|c: char| c.is_ascii_alphabetic() && !matches!(c, 'i' | 'I'));
    if is_word || text.len() > BYTES_MAX {
        return None;
    }
    if !text.is_ascii() {
        return parse(&text.chars().map(to_ascii).collect::<Option<String>>()?, mark);
    }
    let (is_negative, has_rare_sign, body) = match text.as_bytes() {
        [b'-', ..] => (true, false, &text[1..]),
        [b'+', ..] => (false, true, &text[1..]),
        // As accountants write it.
        [b'(', .., b')'] => (true, true, &text[1..text.len() - 1]),
        [.., b'-'] => (true, true, &text[..text.len() - 1]),
        _ => (false, false, text),
    };
    if ["inf", "infinity", "9e999"].iter().any(|word| word.eq_ignore_ascii_case(body)) {
        let real = if is_negative { f64::NEG_INFINITY } else { f64::INFINITY };
        return Some(Number {
            real,
            is_decorated: true,
            ambiguity: Ambiguity::Alone,
            ..Number::default()
        });
    }
    let (point, comma) = if mark == DecimalMark::Point { (b'.', b',') } else { (b',', b'.') };
    let is_grouping = |byte: u8| byte == comma || byte == b' ' || byte == b'\'';
    let (whole, rest) = span(body, |byte| byte.is_ascii_digit() || is_grouping(byte));
    let has_mark = rest.as_bytes().first() == Some(&point);
    let (fraction, exponent) = span(&rest[usize::from(has_mark)..], |byte| byte.is_ascii_digit());
    let grouping = whole.bytes().find(|byte| is_grouping(*byte)).map(char::from);
    if !(exponent.is_empty() || exponent.starts_with(['e', 'E']) && grouping.is_none())
        || whole.len() > 1 && whole.starts_with('0')
        || grouping.is_some_and(|grouping| !has_thousands(whole, grouping))
    {
        return None;
    }

    let mut plain = [b'-'; BYTES_MAX + 1];
    let mut length = usize::from(is_negative);
    for byte in body.bytes().enumerate().filter_map(|(at, byte)| match byte {
        _ if at < whole.len() && is_grouping(byte) => None,
        _ if byte == point => Some(b'.'),
        _ => Some(byte),
    }) {
        plain[length] = byte;
        length += 1;
    }
    let plain = str::from_utf8(&plain[..length]).ok()?;
    let is_decorated = body.len() < text.len() || grouping.is_some() || !exponent.is_empty();
    if has_mark || !exponent.is_empty() {
        let real = plain.parse().ok().filter(|real| keeps_digits(*real, plain))?;
        let ambiguity = match text.as_bytes()[0] {
            _ if fraction.is_empty() && !exponent.contains(['+', '-']) => Ambiguity::Strong,
            b'(' if has_mark && mark == DecimalMark::Comma && fraction.len() != 2 => {
                Ambiguity::Alone
            }
            _ if has_rare_sign && is_negative => Ambiguity::Slight,
            _ if fraction.is_empty() => Ambiguity::Exponent,
            _ => Ambiguity::None,
        };
        return Some(Number {
            real,
            integer: None,
            decimals: fraction.len(),
            is_decorated,
            ambiguity,
        });
    }
    if text.starts_with('+') && length >= PHONE_DIGITS {
        return None;
    }
    let integer: i64 = plain.parse().ok()?;
    let ambiguity = match grouping {
        None if has_rare_sign && is_negative => Ambiguity::Strong,
        _ if has_rare_sign => Ambiguity::Alone,
        Some(' ') if !is_negative && length >= PHONE_DIGITS => Ambiguity::Alone,
        Some('.') if whole.parse::<std::net::Ipv4Addr>().is_ok() => Ambiguity::Strong,
        Some(',') if whole.matches(',').count() > 1 => Ambiguity::Slight,
        _ => Ambiguity::None,
    };
    Some(Number {
        real: integer as f64,
        integer: Some(integer),
        decimals: 0,
        is_decorated,
        ambiguity,
    })
}

/// What a column of numbers makes of digits that are no exact number, such as `007`.
pub fn rounded(text: &str, mark: DecimalMark) -> Option<Number> {
    let point = if mark == DecimalMark::Point { b'.' } else { b',' };
    if !text.bytes().all(|byte| byte.is_ascii_digit() || byte == point || b"+-eE".contains(&byte)) {
        return None;
    }
    let real = text.replace(',', ".").parse().ok()?;
    Some(Number { real, integer: text.parse().ok(), ..Number::default() })
}

/// Splits a text behind its first ASCII bytes of a kind.
pub fn span(text: &str, is_part: impl Fn(u8) -> bool) -> (&str, &str) {
    text.split_at(text.bytes().position(|byte| !is_part(byte)).unwrap_or(text.len()))
}

fn to_ascii(c: char) -> Option<char> {
    match c {
        '−' | '–' => Some('-'),
        '’' => Some('\''),
        '\u{a0}' | '\u{2009}' | '\u{202f}' => Some(' '),
        // The full-width forms of East Asian keyboards.
        '！'..='～' => char::from_u32(u32::from(c) - 0xfee0),
        _ => c.is_ascii().then_some(c),
    }
}

/// `1,234,567`, or `12,34,567` as in India.
fn has_thousands(whole: &str, grouping: char) -> bool {
    let fits = |size: usize| {
        let last = whole.matches(grouping).count();
        whole.split(grouping).enumerate().all(|(at, group)| {
            group.bytes().all(|byte| byte.is_ascii_digit())
                && match at {
                    0 => (1..=size).contains(&group.len()),
                    _ => group.len() == if at == last { 3 } else { size },
                }
        })
    };
    // Each decimal gets here with the other mark, and most of them fail this quick test.
    whole.chars().nth_back(3) == Some(grouping) && (fits(3) || grouping == ',' && fits(2))
}

/// Whether the REAL, written with as many digits as the text has, is the text again.
fn keeps_digits(real: f64, text: &str) -> bool {
    if text.len() <= f64::DIGITS as usize && real.is_normal() {
        return true;
    }
    let digits = significant_digits(text.as_bytes());
    let has_them = |printed: String| significant_digits(printed.as_bytes()) == digits;
    has_them(format!("{real:e}")) || has_them(format!("{real:.*e}", digits.len().saturating_sub(1)))
}

/// The digits of the mantissa, without the zeros at its ends.
pub fn significant_digits(spelled: &[u8]) -> Vec<u8> {
    let mantissa = spelled.iter().take_while(|byte| !matches!(byte, b'e' | b'E'));
    let digits = mantissa.copied().filter(u8::is_ascii_digit).skip_while(|byte| *byte == b'0');
    let mut digits: Vec<u8> = digits.collect();
    while digits.pop_if(|last| *last == b'0').is_some() {}
    digits
}

/// A sign such as `€` and `R$`, or a code such as `EUR`.
pub fn is_currency(unit: &str) -> bool {
    unit.ends_with(CURRENCIES) && !unit.starts_with(['k', 'K', 'm', 'M', 'T'])
        || unit.len() == 3 && unit.bytes().all(|byte| byte.is_ascii_uppercase())
}

/// Splits `-$3.50`, `12 %` or `4 kg` into what may be a number, and its unit.
pub fn split_unit(text: &str) -> Option<(String, &str)> {
    const UNIT_BYTES_MAX: usize = 5;
    let is_symbol = |c: char| CURRENCIES.contains(&c) || matches!(c, '%' | '°');
    let is_unit = |c: char| c.is_alphabetic() || is_symbol(c);
    let (before, rest) = text.split_at(text.find(is_unit)?);
    let (unit, after) = rest.split_at(rest.find(|c| !is_unit(c)).unwrap_or(rest.len()));
    let is_prefix = matches!(before, "" | "-" | "(")
        && (unit.contains(is_symbol) || is_currency(unit) && after.starts_with(' '));
    let is_suffix = !before.is_empty() && matches!(after, "" | ")");
    (unit.len() <= UNIT_BYTES_MAX && (is_prefix || is_suffix))
        .then(|| ([before.trim_end(), after.trim_start()].concat(), unit))
}
