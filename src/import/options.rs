//! What the user decides. The shell and the endpoint use the same names and values.

use crate::date::{Order, Style};
use crate::number::DecimalMark;
use encoding_rs::Encoding;

/// Rows of a footer are held in memory until the file ends.
pub const FOOTER_ROWS_MAX: usize = 100;

/// What is wrong with an option's value, as the rest of a sentence that starts with its name.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidValue(String);

/// A decision with a fixed list of values.
pub trait Named: Copy + PartialEq + 'static {
    const NAMES: &[(&str, Self)];

    fn name(self) -> &'static str {
        Self::NAMES.iter().find(|(_, value)| *value == self).map_or("", |(name, _)| name)
    }

    fn named(text: &str) -> Result<Self, InvalidValue> {
        let found = Self::NAMES.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
        found.map(|(_, value)| *value).ok_or_else(|| {
            let names: Vec<&str> = Self::NAMES.iter().map(|(name, _)| *name).collect();
            InvalidValue(format!("is one of {}, not {text:?}", names.join(", ")))
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Format {
    Csv,
    Json,
    Xlsx,
    Postgres,
    Mysql,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Quote {
    #[default]
    Double,
    /// Double quotes, with `\"` inside.
    Backslash,
    Single,
    None,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Type {
    Integer,
    Real,
    Text,
    /// The column is left out.
    Skip,
}

impl Named for Format {
    const NAMES: &[(&str, Self)] = &[
        ("csv", Self::Csv),
        ("json", Self::Json),
        ("xlsx", Self::Xlsx),
        ("postgresql", Self::Postgres),
        ("mysql", Self::Mysql),
    ];
}

impl Named for Quote {
    const NAMES: &[(&str, Self)] = &[
        ("double", Self::Double),
        ("backslash", Self::Backslash),
        ("single", Self::Single),
        ("none", Self::None),
    ];
}

impl Named for Type {
    const NAMES: &[(&str, Self)] = &[
        ("INTEGER", Self::Integer),
        ("REAL", Self::Real),
        ("TEXT", Self::Text),
        ("skip", Self::Skip),
    ];
}

impl Named for DecimalMark {
    const NAMES: &[(&str, Self)] = &[("point", Self::Point), ("comma", Self::Comma)];
}

impl Named for Order {
    const NAMES: &[(&str, Self)] = &[("dmy", Self::Dmy), ("mdy", Self::Mdy), ("ymd", Self::Ymd)];
}

/// Reads `dmy`, or `dmy1930` with the first year that two digits can mean. `None` is `keep`.
fn date_style(text: &str) -> Result<Option<Style>, InvalidValue> {
    let (order, year) =
        text.split_at(text.find(|c: char| c.is_ascii_digit()).unwrap_or(text.len()));
    match (Order::named(order), year.parse()) {
        _ if text.eq_ignore_ascii_case("keep") => Ok(None),
        (Ok(order), _) if year.is_empty() => Ok(Some(order.into())),
        (Ok(order), Ok(first_year @ 1500..=2400)) => Ok(Some(Style { order, first_year })),
        _ => Err(InvalidValue(format!(
            "is one of dmy, mdy, ymd, keep, or like dmy1930, not {text:?}"
        ))),
    }
}

fn decimal_mark(text: &str) -> Result<DecimalMark, InvalidValue> {
    match text {
        "." => Ok(DecimalMark::Point),
        "," => Ok(DecimalMark::Comma),
        _ => Named::named(text),
    }
}

/// An option that is written `VALUE` for all columns, or `COLUMN:VALUE`. The last one counts.
#[derive(Clone, Debug)]
pub struct ByColumn<T>(Vec<(Option<String>, T)>);

impl<T> Default for ByColumn<T> {
    fn default() -> Self {
        ByColumn(Vec::new())
    }
}

impl<T: Copy> ByColumn<T> {
    fn add(
        &mut self,
        text: &str,
        parse: fn(&str) -> Result<T, InvalidValue>,
    ) -> Result<(), InvalidValue> {
        self.0.push(match text.rsplit_once(':') {
            Some((column, value)) => (Some(column.to_owned()), parse(value)?),
            None => (None, parse(text)?),
        });
        Ok(())
    }

    pub fn general(&self) -> Option<T> {
        self.0.iter().rfind(|(column, _)| column.is_none()).map(|(_, value)| *value)
    }

    /// The value for the column that has these names.
    pub fn of(&self, names: &[&str]) -> Option<T> {
        let is_meant = |column: &String| names.iter().any(|it| it.eq_ignore_ascii_case(column));
        self.0.iter().rfind(|it| it.0.as_ref().is_some_and(is_meant)).map(|(_, value)| *value)
    }

    fn columns(&self) -> impl Iterator<Item = &String> {
        self.0.iter().filter_map(|(column, _)| column.as_ref())
    }
}

impl Named for bool {
    const NAMES: &[(&str, Self)] = &[("yes", true), ("no", false)];
}

/// `None` is the separator of a file with one column.
impl Named for Option<u8> {
    const NAMES: &[(&str, Self)] = &[
        ("comma", Some(b',')),
        ("semicolon", Some(b';')),
        ("tab", Some(b'\t')),
        ("pipe", Some(b'|')),
        ("space", Some(b' ')),
        ("none", None),
    ];
}

/// Where a field is `None`, the file decides.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub format: Option<Format>,
    pub member: Option<String>,
    pub sheet: Option<String>,
    pub key: Option<String>,
    pub encoding: Option<&'static Encoding>,
    pub separator: Option<Option<u8>>,
    pub quote: Option<Quote>,
    pub escapes: Option<bool>,
    pub trim: Option<bool>,
    /// Records above the header.
    pub skip: Option<usize>,
    /// Records of the header. The first one has the names.
    pub header: Option<usize>,
    pub footer: Option<usize>,
    pub empty_rows: Option<bool>,
    /// Whether rows such as `Total` and `Subtotal` are imported.
    pub totals: Option<bool>,
    /// Whether each row gets a number that is merged over several.
    pub repeats_numbers: Option<bool>,
    /// The saved results of formulas are taken, even if they seem never to have been computed.
    pub trusts_formulas: bool,
    /// Whether `x'00'` is a BLOB. `None`: it is in a column that has no other values.
    pub reads_blobs: Option<bool>,
    pub decimal: ByColumn<DecimalMark>,
    /// `None` keeps dates as they are written.
    pub dates: ByColumn<Option<Style>>,
    /// Texts that mean NULL, perhaps behind `COLUMN:`. The empty one switches off the usual ones.
    pub nulls: Vec<String>,
    pub types: Vec<(String, Type)>,
    /// A bad row does not end the import.
    pub keeps_going: bool,
    /// The parts of a dump that cannot be translated are left out without a question.
    pub leaves_out: bool,
}

impl Options {
    /// Sets an option. `false`: there is none of this name.
    pub fn set(&mut self, name: &str, value: &str) -> Result<bool, InvalidValue> {
        let invalid = |why: &str| InvalidValue(why.to_owned());
        let count = || value.parse::<u32>().map(|n| n as usize).or(Err(invalid("needs a number")));
        match (name, value) {
            ("format", _) => self.format = Some(Named::named(value)?),
            ("member", _) => self.member = Some(value.to_owned()),
            ("sheet", _) => self.sheet = Some(value.to_owned()),
            ("key", _) => self.key = Some(value.to_owned()),
            ("encoding", _) => {
                let found = Encoding::for_label_no_replacement(value.as_bytes());
                let unknown = InvalidValue(format!("names an unknown encoding: {value}"));
                self.encoding = Some(found.ok_or(unknown)?);
            }
            ("separator", "\\t") => self.separator = Some(Some(b'\t')),
            ("separator", _) if value.len() == 1 && !value.contains(['\r', '\n']) => {
                self.separator = Some(value.bytes().next());
            }
            ("separator", _) => {
                let wrong = |names| InvalidValue(format!("is one ASCII character, or {names}"));
                self.separator = Some(Named::named(value).map_err(wrong)?);
            }
            ("quote", _) => self.quote = Some(Named::named(value)?),
            ("escapes", _) => self.escapes = Some(Named::named(value)?),
            ("trim", _) => self.trim = Some(Named::named(value)?),
            ("skip", _) => self.skip = Some(count()?),
            ("header", _) => self.header = Some(count()?),
            ("footer", _) if count()? > FOOTER_ROWS_MAX => {
                return Err(InvalidValue(format!("is at most {FOOTER_ROWS_MAX}")));
            }
            ("footer", _) => self.footer = Some(count()?),
            ("empty_rows", _) => self.empty_rows = Some(Named::named(value)?),
            ("totals", _) => self.totals = Some(Named::named(value)?),
            ("repeat_numbers", _) => self.repeats_numbers = Some(Named::named(value)?),
            ("blobs", _) => self.reads_blobs = Some(Named::named(value)?),
            ("trust_formulas", _) => self.trusts_formulas = Named::named(value)?,
            ("decimal", _) => self.decimal.add(value, decimal_mark)?,
            ("dates", _) => self.dates.add(value, date_style)?,
            ("null", _) => self.nulls.push(value.to_owned()),
            ("type", _) => {
                let (column, kind) =
                    value.rsplit_once(':').ok_or(invalid("is written COLUMN:TYPE"))?;
                self.types.push((column.to_owned(), Named::named(kind)?));
            }
            ("keep_going", _) => self.keeps_going = Named::named(value)?,
            ("leave_out", _) => self.leaves_out = Named::named(value)?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    pub fn type_of(&self, column: &str) -> Option<Type> {
        let found = self.types.iter().rfind(|(name, _)| name.eq_ignore_ascii_case(column));
        found.map(|(_, kind)| *kind)
    }

    pub fn is_null(&self, text: &str) -> bool {
        !text.is_empty() && self.nulls.iter().any(|null| null == text.trim())
    }

    /// Whether the text follows a colon in the option `null`, and so may be NULL in one column.
    pub fn is_null_somewhere(&self, text: &str) -> bool {
        let text = text.trim();
        !text.is_empty()
            && self.nulls.iter().any(|it| it.strip_suffix(text).is_some_and(|it| it.ends_with(':')))
    }

    /// The texts that mean NULL in the column that has these names. A text may have a colon of its
    /// own, as in `00:00`, so each counts as a whole too.
    pub fn nulls_of(&self, names: &[&str]) -> Vec<String> {
        let own = self.nulls.iter().filter_map(|null| {
            names.iter().find_map(|name| {
                let (column, rest) = null.split_at_checked(name.len())?;
                rest.strip_prefix(':').filter(|_| column.eq_ignore_ascii_case(name))
            })
        });
        let all = self.nulls.iter().map(String::as_str).chain(own);
        all.filter(|text| !text.is_empty()).map(String::from).collect()
    }

    /// The columns that options name.
    pub fn columns(&self) -> impl Iterator<Item = &String> {
        let typed = self.types.iter().map(|(name, _)| name);
        typed.chain(self.decimal.columns()).chain(self.dates.columns())
    }

    pub fn has_default_nulls(&self) -> bool {
        !self.nulls.iter().any(String::is_empty)
    }
}
