//! The spellings of dates. SQLite sorts and computes only with ISO 8601.
//!
//! Month names may be English, German, French, Spanish, Italian, Portuguese or Dutch.

use crate::number::span;

/// In English, German, French, Spanish, Italian, Portuguese and Dutch. Also abbreviated.
const MONTHS: [&[&str]; 12] = [
    &["january", "jänner", "janvier", "enero", "gennaio", "janeiro", "januari"],
    &["february", "février", "febrero", "febbraio", "fevereiro", "februari"],
    &["march", "märz", "mrz", "mars", "marzo", "março", "maart", "mrt"],
    &["april", "avril", "abril", "aprile"],
    &["mayo", "maio", "maggio", "mei"],
    &["june", "juin", "junio", "giugno", "junho"],
    &["july", "juillet", "julio", "luglio", "julho"],
    &["augustus", "août", "agosto"],
    &["september", "septembre", "septiembre", "settembre", "setembro"],
    &["october", "oktober", "octobre", "octubre", "ottobre", "outubro"],
    &["november", "novembre", "noviembre", "novembro"],
    &["december", "dezember", "décembre", "diciembre", "dicembre", "dezembro"],
];
const WEEKDAYS: [&str; 7] =
    ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
/// Years of two digits are among the hundred from this one on, as for `strptime`.
const FIRST_YEAR: u32 = 1969;
/// The length of `YYYY-MM-DD`.
pub const DAY_BYTES: usize = 10;

/// The order of day, month and year, where a date does not show it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Order {
    Dmy,
    Mdy,
    Ymd,
}

pub const ORDERS: [Order; 3] = [Order::Dmy, Order::Mdy, Order::Ymd];

/// How to read the dates of a column.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Style {
    pub order: Order,
    /// The earliest year that two digits can mean.
    pub first_year: u32,
}

impl From<Order> for Style {
    fn from(order: Order) -> Style {
        Style { order, first_year: FIRST_YEAR }
    }
}

/// Three parts and perhaps a time.
pub struct Date<'a> {
    parts: [&'a str; 3],
    pub has_points: bool,
    time: Option<(u32, &'a str, String)>,
}

/// Whether the text starts with `YYYY-MM-DD` and needs no conversion.
pub fn is_iso(text: &str) -> bool {
    let [a, b, c, d, b'-', e, f, b'-', g, h, rest @ ..] = text.as_bytes() else { return false };
    [a, b, c, d, e, f, g, h].iter().all(|byte| byte.is_ascii_digit())
        && match rest {
            [b' ' | b'T', _, _, b':', time @ ..] => {
                let zone = time.iter().position(|byte| !matches!(byte, b'0'..=b':' | b'.'));
                let zone = zone.map_or(&[][..], |at| time[at..].trim_ascii_start());
                matches!(zone, [] | [b'Z' | b'z'] | [b'+' | b'-', _, _, b':', _, _])
            }
            _ => rest.is_empty(),
        }
}

pub fn is_date(text: &str) -> bool {
    is_iso(text)
        || Date::parse(text)
            .is_some_and(|date| ORDERS.iter().any(|order| date.day((*order).into()).is_some()))
}

/// `20240131` in ISO 8601. It is a number, unless the user says otherwise.
pub fn compact(text: &str) -> Option<String> {
    let is_compact = text.len() == 8 && digits(text).1.is_empty();
    let parts = is_compact.then(|| [&text[..4], &text[4..6], &text[6..]])?;
    Date { parts, has_points: false, time: None }.iso(Order::Ymd.into())
}

fn digits(text: &str) -> (&str, &str) {
    span(text, |byte| byte.is_ascii_digit())
}

fn letters(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c: char| !c.is_alphabetic()).unwrap_or(text.len()))
}

fn abbreviates(short: &str, name: &str) -> bool {
    let mut name = name.chars();
    short.len() >= 3 && short.chars().flat_map(char::to_lowercase).all(|c| name.next() == Some(c))
}

fn month_named(name: &str) -> Option<u32> {
    if !name.starts_with(char::is_alphabetic) {
        return None;
    }
    let fits = |at: &usize| MONTHS[*at].iter().any(|month| abbreviates(name, month));
    let mut months = (0..MONTHS.len()).filter(fits);
    months.next().filter(|_| months.next().is_none()).map(|at| at as u32 + 1)
}

impl<'a> Date<'a> {
    pub fn parse(text: &'a str) -> Option<Date<'a>> {
        // Most texts end here, before the search for names.
        text.bytes().filter(u8::is_ascii_digit).nth(2)?;
        let mut parts = [""; 3];
        let mut gaps = [""; 2];
        let mut rest = text;
        let mut has_name = false;
        let (word, behind) = letters(text);
        if WEEKDAYS.iter().any(|day| abbreviates(word, day)) {
            rest = behind.trim_start_matches(['.', ',', ' ']);
        }
        for (at, part) in parts.iter_mut().enumerate() {
            (*part, rest) = digits(rest);
            if part.is_empty() {
                (*part, rest) = letters(rest);
                month_named(part)?;
                has_name = true;
            } else if let Some(behind) =
                rest.strip_prefix([['年', '년'], ['月', '월'], ['日', '일']][at])
            {
                rest = behind;
                has_name = true;
            }
            if let Some(gap) = gaps.get_mut(at) {
                let ends = ["st", "nd", "rd", "th", "er", " de "];
                let behind = ends.iter().find_map(|end| rest.strip_prefix(end));
                (*gap, rest) = span(behind.unwrap_or(rest), |byte| b"./-, ".contains(&byte));
            }
        }
        if gaps[0].starts_with('.') {
            rest = rest.strip_prefix('.').unwrap_or(rest);
        }
        if !has_name && (gaps[0] != gaps[1] || !["/", "-", ".", ". "].contains(&gaps[0])) {
            return None;
        }
        // `1.2.24` and `2024.1.2` are versions.
        let is_unpadded = parts.iter().any(|part| part.len() == 1);
        if !has_name && gaps[0] == "." && is_unpadded && parts[2].len() != 4 {
            return None;
        }
        let time = if rest.is_empty() { None } else { Some(time(rest)?) };
        Some(Date { parts, has_points: gaps[0].starts_with('.'), time })
    }

    pub fn has_century(&self) -> bool {
        self.parts[0].len() == 4 && month_named(self.parts[0]).is_none() || self.parts[2].len() == 4
    }

    /// Year, month and day, if there is such a day.
    pub fn day(&self, Style { order, first_year }: Style) -> Option<(u32, u32, u32)> {
        let [a, b, c] = self.parts;
        let (year, month, day) = match order {
            _ if month_named(a).is_some() => (c, a, b),
            _ if a.len() == 4 => (a, b, c),
            Order::Ymd if c.len() != 4 => (a, b, c),
            _ if month_named(b).is_some() => (c, b, a),
            Order::Dmy => (c, b, a),
            Order::Mdy => (c, a, b),
            Order::Ymd => return None,
        };
        let year = match (year.len(), year.parse::<u32>().ok()?) {
            (4, year @ (1500..=2500 | 9999)) => year,
            (2, year) => first_year + (year + 100 - first_year % 100) % 100,
            _ => return None,
        };
        let short = |text: &str| text.parse::<u32>().ok().filter(|_| text.len() <= 2);
        let month = short(month).or_else(|| month_named(month))?;
        let day = short(day)?;
        let exists = jiff::civil::Date::new(year as i16, month as i8, day as i8).is_ok();
        exists.then_some((year, month, day))
    }

    pub fn iso(&self, style: Style) -> Option<String> {
        let (year, month, day) = self.day(style)?;
        let date = format!("{year:04}-{month:02}-{day:02}");
        Some(match &self.time {
            Some((hour, minutes, zone)) => format!("{date} {hour:02}{minutes}{zone}"),
            None => date,
        })
    }
}

/// The hour, the minutes with the seconds, and the zone as SQLite reads it.
fn time(text: &str) -> Option<(u32, &str, String)> {
    let (hour, rest) = digits(text.trim_start_matches([',', ' ', 'T']).trim_start_matches("at "));
    let (minutes, rest) = span(rest, |byte| byte.is_ascii_digit() || b":.".contains(&byte));
    let hour: u32 = hour.parse().ok().filter(|hour| *hour < 24)?;
    let [b':', b'0'..=b'5', b'0'..=b'9', ..] = minutes.as_bytes() else { return None };
    let rest = rest.trim_start();
    let (hour, zone) = match rest.as_bytes() {
        b"AM" | b"am" | b"a.m." if hour <= 12 => (hour % 12, String::new()),
        b"PM" | b"pm" | b"p.m." if hour <= 12 => (hour % 12 + 12, String::new()),
        b"UTC" | b"GMT" => (hour, "Z".to_owned()),
        [] | b"Z" | [b'+' | b'-', _, _, b':', _, _] => (hour, rest.to_owned()),
        [b'+' | b'-', offset @ ..] if offset.iter().all(u8::is_ascii_digit) => match offset.len() {
            2 => (hour, format!("{rest}:00")),
            4 => (hour, format!("{}:{}", &rest[..3], &rest[3..])),
            _ => return None,
        },
        _ => return None,
    };
    Some((hour, minutes, zone))
}
