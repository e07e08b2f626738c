//! Parses and checks the query string. This is the first check of every request, so that an invalid
//! query string is refused on every path, even on unknown ones. The error texts are part of the
//! API. Pure functions.

use crate::engine::percent;
use ferrolite_base::text::{self, duration, suggest};
use ferrolite_replica::coordinator::{Consistency, NO_TIMEOUT, RequestOptions};
use std::borrow::Cow;
use std::time::Duration;

/// The default of `timeout`.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// The default of `linearizable_timeout`.
const LINEARIZABLE_TIMEOUT_DEFAULT: Duration =
    ferrolite_replica::coordinator::read::readiness::READ_WAIT_DEFAULT;
/// The meaning of a `linearizable_timeout` of 0 or less.
const LINEARIZABLE_TIMEOUT_OF_ZERO: Duration = Duration::from_secs(1);

/// The values that turn a switch off.
const OFF: [&str; 6] = ["false", "f", "no", "n", "off", "0"];

/// Switches. They need no value, and any but those of `OFF` turns them on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Flag {
    Pretty,
    Timings,
    Transaction,
    Associative,
    BlobArray,
    QualifyColumns,
    FreshnessStrict,
    Redirect,
    Queue,
    Wait,
    NoLeader,
    RaftIndex,
    NoRewriteRandom,
    NoRewriteTime,
    NoParse,
    Vacuum,
    Compress,
    NonVoters,
    Sync,
    Bypass,
    Split,
    Alarms,
    Exact,
    Atomic,
    KeepGoing,
    StopAtError,
    Fates,
}

const FLAGS: [(&str, Flag); 27] = [
    ("pretty", Flag::Pretty),
    ("timings", Flag::Timings),
    ("transaction", Flag::Transaction),
    ("associative", Flag::Associative),
    ("blob_array", Flag::BlobArray),
    ("qualify_columns", Flag::QualifyColumns),
    ("freshness_strict", Flag::FreshnessStrict),
    ("redirect", Flag::Redirect),
    ("queue", Flag::Queue),
    ("wait", Flag::Wait),
    ("noleader", Flag::NoLeader),
    ("raft_index", Flag::RaftIndex),
    ("norwrandom", Flag::NoRewriteRandom),
    ("norwtime", Flag::NoRewriteTime),
    ("noparse", Flag::NoParse),
    ("vacuum", Flag::Vacuum),
    ("compress", Flag::Compress),
    ("nonvoters", Flag::NonVoters),
    ("sync", Flag::Sync),
    ("bypass", Flag::Bypass),
    ("split", Flag::Split),
    ("alarms", Flag::Alarms),
    ("exact", Flag::Exact),
    ("atomic", Flag::Atomic),
    ("keep_going", Flag::KeepGoing),
    ("stop_at_error", Flag::StopAtError),
    ("fates", Flag::Fates),
];

/// How some of rqlite's clients spell a switch.
const ALIASES: [(&str, Flag); 2] =
    [("timing", Flag::Timings), ("strict_freshness", Flag::FreshnessStrict)];

/// The other parameters that rqlite or the routes for statements know.
#[rustfmt::skip]
const VALUES: [&str; 21] = [
    "level", "freshness", "linearizable_timeout", "timeout", "db_timeout", "retries", "trailing_logs",
    "min_index", "q", "key", "ver", "fmt", "tables", "since", "rows", "interval", "dry_run", "mode", "pragma",
    "overridable", "after",
];

const LEVELS: [(&str, Consistency); 5] = [
    ("none", Consistency::None),
    ("weak", Consistency::Weak),
    ("linearizable", Consistency::Linearizable),
    ("strong", Consistency::Strong),
    ("auto", Consistency::Auto),
];

/// Why a query string is invalid. `Display` is the text that the client gets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParamError {
    #[error("invalid semicolon separator in query")]
    Semicolon,
    /// The invalid escape, at most three bytes.
    #[error("invalid URL escape {}", text::quote(.0))]
    Escape(String),
    #[error("freshness_strict requires freshness")]
    StrictWithoutFreshness,
    #[error("{0} is not a valid duration")]
    Duration(&'static str),
    #[error("{0} is not a valid integer")]
    Integer(&'static str),
    #[error("query parameter not set")]
    EmptyQuery,
    /// `q` is not UTF-8, so that it cannot be SQL.
    #[error("query parameter is not valid UTF-8")]
    QueryNotUtf8,
}

/// The parameters of a request, with defaults for missing ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Params {
    /// One bit for each [`Flag`].
    flags: u32,
    /// `-strict-requests` applies to the request. `front` sets this.
    pub(crate) is_strict: bool,
    pub level: Consistency,
    /// 0 means that the age of the data does not matter.
    pub freshness: Duration,
    pub linearizable_timeout: Duration,
    /// Time limit of network operations and of waiting, for example for the queue.
    pub timeout: Duration,
    /// Time limit of the SQL statements; 0 means the server's own limit.
    pub db_timeout: Duration,
    pub retries: u32,
    /// 0 means the configured number.
    pub trailing_logs: u64,
    /// A read waits until this node has applied the log up to this index. 0 means that it does not
    /// wait.
    pub min_index: u64,
    /// The SQL of a GET request; never empty.
    pub q: Option<String>,
    /// The part of `/status`, or the entry of `/debug/vars`, that the client wants.
    pub key: Option<String>,
    /// `/nodes` returns an array (`ver=2`).
    pub nodes_as_array: bool,
    /// The format of a backup.
    pub format: Option<String>,
    /// The tables in a backup as SQL, or whose changes the client wants. Empty means all tables.
    pub tables: Vec<String>,
    /// The cursor behind which the changes begin.
    pub since: Option<String>,
    /// Changes have no values, only rowids (`rows=ids`).
    pub row_ids_only: bool,
    /// The shortest time between two results of the same query.
    pub interval: Option<Duration>,
}

impl Default for Params {
    fn default() -> Params {
        Params {
            flags: 0,
            is_strict: false,
            level: Consistency::Weak,
            freshness: Duration::ZERO,
            linearizable_timeout: LINEARIZABLE_TIMEOUT_DEFAULT,
            timeout: TIMEOUT_DEFAULT,
            db_timeout: Duration::ZERO,
            retries: 0,
            trailing_logs: 0,
            min_index: 0,
            q: None,
            key: None,
            nodes_as_array: false,
            format: None,
            tables: Vec::new(),
            since: None,
            row_ids_only: false,
            interval: None,
        }
    }
}

impl Params {
    /// Parses and checks a query string. `query` is the text after the `?`, still encoded.
    ///
    /// # Errors
    /// The first mistake: first the syntax from left to right, then the parameters in a fixed
    /// order.
    pub fn parse(query: &str) -> Result<Params, ParamError> {
        if query.is_empty() {
            return Ok(Params::default());
        }
        let pairs = Pairs::parse(query)?;
        let flags = pairs.flags();
        let has = |flag: Flag| flags & (1 << flag as u32) != 0;

        let freshness_given = pairs.get("freshness").is_some();
        // The alias never was an error.
        let is_spelt_out = || pairs.get("freshness_strict").is_some();
        if has(Flag::FreshnessStrict) && !freshness_given && is_spelt_out() {
            return Err(ParamError::StrictWithoutFreshness);
        }
        let timeout_ns = pairs.duration_ns("timeout")?;
        let freshness_ns = pairs.duration_ns("freshness")?;
        let db_timeout_ns = pairs.duration_ns("db_timeout")?;
        let linearizable_timeout_ns = pairs.duration_ns("linearizable_timeout")?;
        let interval_ns = pairs.duration_ns("interval")?;
        let retries = pairs.integer("retries")?;
        let trailing_logs = pairs.integer("trailing_logs")?;
        let min_index = pairs.integer("min_index")?;
        let q = match pairs.get("q") {
            Some([]) => return Err(ParamError::EmptyQuery),
            Some(sql) => {
                Some(String::from_utf8(sql.to_vec()).map_err(|_| ParamError::QueryNotUtf8)?)
            }
            None => None,
        };
        Ok(Params {
            flags,
            is_strict: false,
            level: pairs.get("level").and_then(level).unwrap_or_default(),
            freshness: freshness_ns.map_or(Duration::ZERO, freshness),
            linearizable_timeout: match linearizable_timeout_ns {
                None => LINEARIZABLE_TIMEOUT_DEFAULT,
                Some(ns) if ns <= 0 => LINEARIZABLE_TIMEOUT_OF_ZERO,
                Some(ns) => Duration::from_nanos(ns.unsigned_abs()),
            },
            timeout: timeout_ns.map_or(TIMEOUT_DEFAULT, not_negative),
            db_timeout: db_timeout_ns.map_or(Duration::ZERO, not_negative),
            retries: u32::try_from(retries.unwrap_or(0).max(0)).unwrap_or(u32::MAX),
            trailing_logs: u64::try_from(trailing_logs.unwrap_or(0)).unwrap_or(0),
            min_index: u64::try_from(min_index.unwrap_or(0)).unwrap_or(0),
            q,
            key: pairs.get("key").map(|key| String::from_utf8_lossy(key).into_owned()),
            nodes_as_array: pairs.get("ver") == Some(b"2"),
            format: pairs.get("fmt").map(|format| String::from_utf8_lossy(format).into_owned()),
            tables: pairs.all("tables").flat_map(names).collect(),
            since: pairs.get("since").map(|cursor| String::from_utf8_lossy(cursor).into_owned()),
            row_ids_only: pairs.get("rows").is_some_and(|it| it.eq_ignore_ascii_case(b"ids")),
            interval: interval_ns.map(not_negative),
        })
    }

    /// Whether the query string has this flag.
    pub fn has(&self, flag: Flag) -> bool {
        self.flags & (1 << flag as u32) != 0
    }

    /// Whether an error undoes all statements of the request, also without `transaction`.
    pub(crate) fn is_atomic(&self) -> bool {
        self.has(Flag::Atomic) || self.is_strict && !self.has(Flag::KeepGoing)
    }

    /// How long to wait for the node that serves the request, if that is another one.
    pub(crate) fn leader_timeout(&self) -> Duration {
        if self.timeout.is_zero() { NO_TIMEOUT } else { self.timeout }
    }

    /// The parameters for the coordinator.
    pub fn read_options(&self) -> RequestOptions {
        RequestOptions {
            level: self.level,
            freshness: self.freshness,
            freshness_strict: self.has(Flag::FreshnessStrict),
            linearizable_timeout: self.linearizable_timeout,
            timeout: self.leader_timeout(),
            db_timeout: self.db_timeout,
            retries: self.retries,
            redirect: self.has(Flag::Redirect),
            min_index: self.min_index,
            ..RequestOptions::default()
        }
    }
}

/// Splits a list at its commas. Removes spaces around the names, and empty names.
fn names(list: &[u8]) -> Vec<String> {
    let list = String::from_utf8_lossy(list);
    list.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

fn level(value: &[u8]) -> Option<Consistency> {
    let found = LEVELS.iter().find(|(name, _)| value.eq_ignore_ascii_case(name.as_bytes()));
    found.map(|(_, level)| *level)
}

/// Names the first unknown parameter or level in a valid query string.
pub(crate) fn unknown(query: &str) -> Option<String> {
    let names = || FLAGS.iter().map(|(name, _)| *name).chain(VALUES);
    let shown = |bytes: &[u8]| String::from_utf8_lossy(&bytes[..bytes.len().min(64)]).into_owned();
    encoded_pairs(query).find_map(|(name, value)| {
        let name = unescape(name).ok()?;
        if *name == *b"level" {
            let value = unescape(value).ok().filter(|it| !it.is_empty() && level(it).is_none())?;
            let levels = LEVELS.map(|(name, _)| name).join(", ");
            return Some(format!("unknown level {:?}: the levels are {levels}", shown(&value)));
        }
        if names().chain(ALIASES.map(|it| it.0)).any(|known| *name == *known.as_bytes()) {
            return None;
        }
        let name = shown(&name);
        let meant = suggest::closest(&name, names()).map(|it| format!(": did you mean {it}?"));
        Some(format!("unknown URL parameter {name:?}{}", meant.unwrap_or_default()))
    })
}

pub(crate) fn is_off(value: &[u8]) -> bool {
    OFF.iter().any(|it| value.eq_ignore_ascii_case(it.as_bytes()))
}

/// With a negative freshness, all data is too old. The shortest positive duration has the same
/// effect; 0 would mean that the age does not matter.
fn freshness(ns: i64) -> Duration {
    if ns < 0 { Duration::from_nanos(1) } else { Duration::from_nanos(ns.unsigned_abs()) }
}

fn not_negative(ns: i64) -> Duration {
    Duration::from_nanos(ns.max(0).unsigned_abs())
}

/// The decoded names and values of a query string, in their order. Their number needs no limit,
/// because the head of a request has one.
struct Pairs<'a>(Vec<(Bytes<'a>, Bytes<'a>)>);

/// Decoded bytes. They are borrowed if they had no escapes.
type Bytes<'a> = Cow<'a, [u8]>;

impl<'a> Pairs<'a> {
    fn parse(query: &'a str) -> Result<Pairs<'a>, ParamError> {
        let mut pairs = Vec::new();
        for (key, value) in encoded_pairs(query) {
            if key.contains(';') || value.contains(';') {
                return Err(ParamError::Semicolon);
            }
            pairs.push((unescape(key)?, unescape(value)?));
        }
        Ok(Pairs(pairs))
    }

    /// The first value of a parameter.
    fn get(&self, name: &str) -> Option<&[u8]> {
        self.0.iter().find(|(key, _)| &key[..] == name.as_bytes()).map(|(_, value)| &value[..])
    }

    fn all(&self, name: &str) -> impl Iterator<Item = &[u8]> {
        self.0.iter().filter(move |(key, _)| &key[..] == name.as_bytes()).map(|(_, it)| &it[..])
    }

    fn flags(&self) -> u32 {
        let mut flags = 0;
        for (key, _) in self.0.iter().filter(|(_, value)| !is_off(value)) {
            let mut known = FLAGS.iter().chain(&ALIASES);
            if let Some((_, flag)) = known.find(|(name, _)| name.as_bytes() == &key[..]) {
                flags |= 1 << *flag as u32;
            }
        }
        flags
    }

    fn duration_ns(&self, name: &'static str) -> Result<Option<i64>, ParamError> {
        let Some(value) = self.get(name) else { return Ok(None) };
        let text = std::str::from_utf8(value).map_err(|_| ParamError::Duration(name))?;
        duration::parse_ns(text).map(Some).map_err(|_| ParamError::Duration(name))
    }

    fn integer(&self, name: &'static str) -> Result<Option<i64>, ParamError> {
        let Some(value) = self.get(name) else { return Ok(None) };
        let number = std::str::from_utf8(value).ok().and_then(|text| text.parse().ok());
        number.map(Some).ok_or(ParamError::Integer(name))
    }
}

fn encoded_pairs(query: &str) -> impl Iterator<Item = (&str, &str)> {
    let pieces = query.split('&').filter(|piece| !piece.is_empty());
    pieces.map(|piece| piece.split_once('=').unwrap_or((piece, "")))
}

/// The first name in a valid query string that passes the test. It decodes no value.
pub(crate) fn find_name(query: &str, test: impl Fn(&str) -> bool) -> Option<String> {
    encoded_pairs(query).find_map(|(name, _)| {
        let name = unescape(name).ok()?;
        str::from_utf8(&name).ok().filter(|name| test(name)).map(str::to_owned)
    })
}

/// All names and values of a valid query string, for an endpoint with parameters of its own.
pub(crate) fn pairs(query: &str) -> impl Iterator<Item = (String, String)> {
    let text = |bytes: Bytes| String::from_utf8_lossy(&bytes).into_owned();
    let pairs = Pairs::parse(query).into_iter().flat_map(|pairs| pairs.0);
    pairs.map(move |(name, value)| (text(name), text(value)))
}

/// Whether the query string turns on a switch that only one route has.
pub(crate) fn is_on(query: &str, switch: &str) -> bool {
    pairs(query).any(|(name, value)| name == switch && !is_off(value.as_bytes()))
}

/// Decodes the path of a request. In a path, `+` is an ordinary character. `None` if the path is
/// not valid.
pub fn decode_path(path: &str) -> Option<Cow<'_, str>> {
    match percent::decode(path, false).ok()? {
        Cow::Borrowed(_) => Some(Cow::Borrowed(path)),
        Cow::Owned(bytes) => String::from_utf8(bytes).ok().map(Cow::Owned),
    }
}

fn unescape(text: &str) -> Result<Bytes<'_>, ParamError> {
    percent::decode(text, true)
        .map_err(|escape| ParamError::Escape(String::from_utf8_lossy(escape).into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(query: &str) -> String {
        Params::parse(query).expect_err(query).to_string()
    }

    #[test]
    fn every_mistake_has_its_error_text() {
        for (query, text) in [
            ("q=", "query parameter not set"),
            ("q", "query parameter not set"),
            ("timeout=abc", "timeout is not a valid duration"),
            ("timeout=5", "timeout is not a valid duration"),
            ("timeout=", "timeout is not a valid duration"),
            ("freshness=1d", "freshness is not a valid duration"),
            ("db_timeout=1+s", "db_timeout is not a valid duration"),
            ("linearizable_timeout=x", "linearizable_timeout is not a valid duration"),
            ("retries=1.5", "retries is not a valid integer"),
            ("retries=", "retries is not a valid integer"),
            ("trailing_logs=many", "trailing_logs is not a valid integer"),
            ("freshness_strict", "freshness_strict requires freshness"),
            ("a=%ZZ", "invalid URL escape \"%ZZ\""),
            ("a=%", "invalid URL escape \"%\""),
            ("a=%2&b=1", "invalid URL escape \"%2\""),
            ("a=1;b=2", "invalid semicolon separator in query"),
            ("q=%FF", "query parameter is not valid UTF-8"),
        ] {
            assert_eq!(error(query), text, "{query}");
        }
    }

    #[test]
    fn the_freshness_reaches_the_coordinator() {
        for (query, is_strict) in [("freshness=1s", false), ("freshness=1s&freshness_strict", true)]
        {
            let options = Params::parse(query).expect(query).read_options();
            let expected = (Duration::from_secs(1), is_strict);
            assert_eq!((options.freshness, options.freshness_strict), expected, "{query}");
        }
    }

    #[test]
    fn only_the_first_mistake_is_reported() {
        assert_eq!(error("retries=x&timeout=y"), "timeout is not a valid duration");
        assert_eq!(error("q=&trailing_logs=x&retries=y"), "retries is not a valid integer");
        assert_eq!(error("timeout=x&freshness_strict"), "freshness_strict requires freshness");
        assert_eq!(error("timeout=x&a;b"), "invalid semicolon separator in query");
        assert_eq!(error("a=%&b;c"), "invalid URL escape \"%\"");
    }

    #[test]
    fn a_flag_is_set_by_its_name_unless_its_value_turns_it_off() {
        for query in ["pretty", "pretty=", "pretty=true", "a=b&pretty=y", "%70retty"] {
            assert!(Params::parse(query).expect(query).has(Flag::Pretty), "{query}");
        }
        for query in ["pretty=false", "pretty=False", "a=b&pretty=0", "freshness_strict=false"] {
            assert_eq!(Params::parse(query).expect(query).flags, 0, "{query}");
        }
        assert!(
            !Params::parse("Pretty").expect("valid").has(Flag::Pretty),
            "names are case-sensitive"
        );
        for (name, flag) in FLAGS {
            let query = format!("{name}&freshness=1s");
            assert!(Params::parse(&query).expect("valid").has(flag), "{name}");
        }
    }

    #[test]
    fn every_flag_with_an_effect_is_in_the_openapi_file() {
        for (name, _) in FLAGS.iter().filter(|it| !matches!(it.1, Flag::NoParse | Flag::Bypass)) {
            let named = format!("\"name\": \"{name}\"");
            assert!(crate::handlers::openapi::DOCUMENT.contains(&named), "{name}");
        }
    }

    #[test]
    fn what_the_clients_of_rqlite_send_is_known() {
        let query = "atomic=true&timing&strict_freshness&level=";
        assert_eq!(unknown(query), None);
        let params = Params::parse(query).expect("valid");
        assert!(
            params.is_atomic() && params.has(Flag::Timings) && params.has(Flag::FreshnessStrict)
        );
    }

    #[test]
    fn the_first_of_several_values_is_used() {
        let params = Params::parse("q=SELECT+1&q=SELECT%202&level=none&level=strong&ver=2&ver=3")
            .expect("valid");
        assert_eq!(params.q.as_deref(), Some("SELECT 1"));
        assert_eq!(params.level, Consistency::None);
        assert!(params.nodes_as_array);
    }

    #[test]
    fn missing_and_negative_values_have_a_fixed_meaning() {
        let params = Params::parse("").expect("valid");
        assert_eq!(params, Params::default());
        assert_eq!(Params::parse("&&x=y&=z").expect("valid"), params);
        let params =
            Params::parse("timeout=1m30s&db_timeout=1.5s&linearizable_timeout=0&retries=-3")
                .expect("valid");
        assert_eq!(params.timeout, Duration::from_secs(90));
        assert_eq!(params.db_timeout, Duration::from_millis(1500));
        assert_eq!(params.linearizable_timeout, Duration::from_secs(1));
        assert_eq!(params.retries, 0);
        let params = Params::parse("timeout=-1s&db_timeout=-5s&freshness=-1s&trailing_logs=7")
            .expect("valid");
        assert_eq!((params.timeout, params.db_timeout), (Duration::ZERO, Duration::ZERO));
        assert_eq!(params.freshness, Duration::from_nanos(1));
        assert_eq!(params.trailing_logs, 7);
        for (value, level) in [
            ("STRONG", Consistency::Strong),
            ("Linearizable", Consistency::Linearizable),
            ("", Consistency::Weak),
        ] {
            assert_eq!(Params::parse(&format!("level={value}")).expect("valid").level, level);
        }
        assert_eq!(Params::parse("level=bogus").expect("valid").level, Consistency::Weak);
    }

    #[test]
    fn paths_are_decoded_and_keep_their_plus_signs() {
        assert_eq!(decode_path("/db/%71uery").as_deref(), Some("/db/query"));
        assert_eq!(decode_path("/a+b%2B").as_deref(), Some("/a+b+"));
        assert_eq!(decode_path("/%").as_deref(), None);
        assert_eq!(decode_path("/%ff").as_deref(), None);
    }

    #[test]
    fn strange_query_strings_never_make_the_parser_panic() {
        for first in 0..=127u8 {
            for second in ["", "%", "%4", "é", "=", "&", ";"] {
                let query = format!("{}{second}q={second}", char::from(first));
                let _ = Params::parse(&query);
            }
        }
    }
}
