//! Where the value of a flag comes from: the command line, then the environment, then the TOML file
//! of `-config`, then the default.

use super::CDC_OFF;
use super::flags::{self, FLAGS, Flag, FlagKind};
use super::launch::hide_config;
use super::parse::{FlagValue, RawFlags, explain, read_value};
use crate::text::file::read_text;
use crate::text::url::{HIDDEN, without_secrets};
use crate::text::{escape_controls, quote, suggest};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{fmt, io};
use toml::de::{DeTable, DeValue};

const PREFIX: &str = "FERROLITE_";

/// The file that is read if `-config` names a folder.
pub const FILE_IN_FOLDER: &str = "ferrolite.toml";

/// Flags without a variable. Images set `FERROLITE_VERSION` for purposes of their own, and
/// `FERROLITE_FOLLOW_CREDENTIALS` holds the credentials themselves, not the name of their file.
const WITHOUT_VARIABLE: [&str; 2] = ["version", "follow-credentials"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    Default,
    Flag,
    Variable(String),
    File { path: String, line: usize },
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Default => f.write_str("default"),
            Source::Flag => f.write_str("command line"),
            Source::Variable(name) => f.write_str(name),
            Source::File { path, line } => write!(f, "{path}, line {line}"),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    #[error("cannot read the configuration file {path}: {source}")]
    Unreadable { path: String, source: io::Error },
    #[error("{0}: {1}")]
    Invalid(Source, String),
}

/// Sets the flags that the command line lacks. `variable` reads the environment; an empty variable
/// counts as unset. Only variables with the name of a flag are read.
pub fn complete(
    raw: &mut RawFlags,
    variable: impl Fn(String) -> Option<OsString>,
) -> Result<(), SourceError> {
    for flag in FLAGS.iter().map(|flag| flag.name).chain([flags::OTLP_ALIAS]) {
        let at = flags::find(flag).expect("it is the name of a flag");
        let row = &FLAGS[at];
        if raw.is_given(row.name) || WITHOUT_VARIABLE.contains(&row.name) {
            continue;
        }
        let name = variable_of(flag);
        let Some(text) = variable(name.clone()).filter(|text| !text.is_empty()) else { continue };
        let text = text.to_str().ok_or_else(|| "the value is not valid UTF-8".to_owned());
        match text.and_then(|text| read(row, text)) {
            Ok(value) => raw.set(at, value, Source::Variable(name)),
            Err(why) => return Err(SourceError::Invalid(Source::Variable(name), why)),
        }
    }
    let folder = folder(raw);
    let path = match &folder {
        Some(folder) => folder.join(FILE_IN_FOLDER).display().to_string(),
        None => raw.text("config").to_owned(),
    };
    if path.is_empty() {
        return Ok(());
    }
    match read_text(&path) {
        Ok(text) => take_file(raw, &path, &text, folder.as_deref()),
        Err(source) => Err(SourceError::Unreadable { path, source }),
    }
}

pub(super) fn folder(raw: &RawFlags) -> Option<PathBuf> {
    Some(PathBuf::from(raw.text("config"))).filter(|path| path.is_dir())
}

/// Makes the relative paths in the value of a flag start at `folder`.
fn resolve_paths(row: &Flag, value: &mut FlagValue, folder: &Path) {
    let texts = match value {
        _ if !row.value.contains(flags::FILE) => return,
        FlagValue::Text(text) => std::slice::from_mut(text),
        FlagValue::List(items) => &mut items[..],
        _ => return,
    };
    for text in texts {
        let is_word = row.name == "cdc-config" && ["stdout", CDC_OFF].contains(&text.as_str());
        let is_json = text.trim_start().starts_with('{');
        if !(text.is_empty() || text.contains("://") || is_word || is_json) {
            *text = folder.join(&*text).display().to_string();
        }
    }
}

fn variable_of(flag: &str) -> String {
    format!("{PREFIX}{}", flag.to_ascii_uppercase().replace('-', "_"))
}

fn read(row: &Flag, text: &str) -> Result<FlagValue, String> {
    // Later errors would quote it as the name of a file.
    if is_content(row, text) {
        return Err(format!("{} takes the path of a file, not its content", row.name));
    }
    read_value(row, text).map_err(|reason| {
        format!("invalid value {} for {}: {}", quote(text), row.name, explain(row, reason))
    })
}

/// Whether a flag that names a file was given what belongs into that file.
fn is_content(row: &Flag, text: &str) -> bool {
    const BEGINNINGS: [&str; 4] = ["{", "[", "-----BEGIN", "ferrolite-key-1-"];
    let is_login = row.name == "follow-credentials" && text.contains(':');
    let is_secret = is_login && !text.starts_with(['/', '.'])
        || text.trim().contains('\n')
        || BEGINNINGS.iter().any(|it| text.trim_start().starts_with(it));
    is_secret && row.value.ends_with(flags::FILE) && !row.value.contains("JSON")
}

/// Sets the flags that `raw` lacks from the text of a file. Relative paths start at `folder`.
pub fn take_file(
    raw: &mut RawFlags,
    path: &str,
    text: &str,
    folder: Option<&Path>,
) -> Result<(), SourceError> {
    let place = |offset: usize| {
        let line = 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
        Source::File { path: path.to_owned(), line }
    };
    // The error's own text quotes the line, which may hold a secret.
    let table = DeTable::parse(text).map_err(|error| {
        let offset = error.span().map_or(0, |span| span.start);
        SourceError::Invalid(place(offset), format!("invalid TOML: {}", error.message()))
    })?;
    let mut entries: Vec<_> = table.get_ref().iter().collect();
    entries.sort_by_key(|(key, _)| key.span().start);
    for (key, value) in entries {
        let from = place(key.span().start);
        match read_entry(key.get_ref(), value.get_ref()) {
            Ok((at, mut value)) => {
                if let Some(folder) = folder {
                    resolve_paths(&FLAGS[at], &mut value, folder);
                }
                if !raw.is_given(FLAGS[at].name) {
                    raw.set(at, value, from);
                } else if folder.is_some() {
                    raw.overridden.push((FLAGS[at].name, value));
                }
            }
            Err(why) => return Err(SourceError::Invalid(from, why)),
        }
    }
    Ok(())
}

/// The position of the key's flag, and its value.
fn read_entry(key: &str, value: &DeValue) -> Result<(usize, FlagValue), String> {
    let Some(at) = flags::find(key) else {
        let hint = match suggest::meant(key, FLAGS.iter().map(|flag| flag.name)) {
            _ if value.is_table() => ": the keys are the names of flags, without tables".to_owned(),
            _ if key.starts_with("data") => ": give the data directory as an argument".to_owned(),
            Some(name) => format!(". Did you mean {name}?"),
            None => String::new(),
        };
        return Err(format!("unknown key {}{hint}", quote(key)));
    };
    let text = match (value, FLAGS[at].kind) {
        _ if matches!(key, "config" | "version") => {
            return Err(format!("{key} cannot be set in a configuration file"));
        }
        (DeValue::String(text), _) => text.to_string(),
        (DeValue::Integer(number), _) => number.to_string(),
        (DeValue::Boolean(value), FlagKind::Bool(_)) => value.to_string(),
        (DeValue::Array(items), FlagKind::List) => {
            let items = items.iter().map(|item| item.get_ref().as_str().map(str::to_owned));
            let items = items.collect::<Option<_>>().map(|items| (at, FlagValue::List(items)));
            return items.ok_or_else(|| format!("{key} must be an array of strings"));
        }
        _ => return Err(format!("{key} cannot be a TOML {}", value.type_str())),
    };
    Ok((at, read(&FLAGS[at], &text)?))
}

/// The variable of a flag that this name is, or nearly is.
pub fn meant_variable(variable: &str) -> Option<String> {
    let name = variable.strip_prefix(PREFIX)?.to_ascii_lowercase().replace('_', "-");
    let flags = FLAGS.iter().map(|flag| flag.name).chain([flags::OTLP_ALIAS]);
    suggest::closest(&name, flags).map(variable_of)
}

/// A warning, if a variable has our prefix and no effect. `words` is the command line.
pub fn unknown(variable: &str, value: &str, words: &[String]) -> Option<String> {
    let name = variable.strip_prefix(PREFIX)?;
    let meant = meant_variable(variable);
    let is_known = match name {
        // Those of clients, which a shell may have too.
        "BACKUPS" | "CA_CERT" | "HOSTS" | "TOKEN" => true,
        // `cargo run` passes on what the build script has set.
        "BUILD_TIME" | "COMMIT" | "TOOLCHAIN" => true,
        // The systemd unit puts these on the command line. Nothing else does.
        "DATA_DIR" | "FLAGS" => value
            .split_whitespace()
            .all(|part| words.iter().any(|word| word.contains(part.trim_matches(['"', '\''])))),
        // The tests pass their own settings on to every program that they start.
        #[cfg(feature = "testing")]
        _ if name.starts_with("TEST_") || ["REQUIRE_ALL", "CI_CACHE"].contains(&name) => true,
        _ => meant.as_deref() == Some(variable) || is_of_kubernetes(variable, value),
    };
    let hint = meant.map_or_else(String::new, |meant| format!(". Did you mean {meant}?"));
    (!is_known && !value.is_empty()).then(|| format!("the variable {variable} is ignored{hint}"))
}

/// Kubernetes sets such variables for each Service, such as one with the name `ferrolite`.
fn is_of_kubernetes(variable: &str, value: &str) -> bool {
    let is_link = |(_, end): (&str, &str)| match Vec::from_iter(end.split('_'))[..] {
        [""] => value.contains("://"),
        ["", _, "TCP" | "UDP" | "SCTP", ..] => true,
        _ => false,
    };
    variable.ends_with("_SERVICE_HOST")
        || variable.contains("_SERVICE_PORT")
        || variable.match_indices("_PORT").any(|(at, it)| is_link(variable.split_at(at + it.len())))
}

/// A value as the log and `check` show it: without inline JSON and the secrets of URLs.
pub fn shown(row: &Flag, value: &FlagValue) -> String {
    let hide = |text: &String| without_secrets(&hide_config(text));
    let text = match value {
        // A password may have a comma, and its URL no scheme.
        FlagValue::List(items) if items.iter().any(|it| it.contains('@')) => HIDDEN.to_owned(),
        FlagValue::List(items) => items.iter().map(hide).collect::<Vec<_>>().join(","),
        _ => hide(&value.to_text(row)),
    };
    escape_controls(&text, &[]).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(text: &str) -> Result<RawFlags, String> {
        let mut raw = RawFlags::default();
        take_file(&mut raw, "f", text, None).map(|()| raw).map_err(|error| error.to_string())
    }

    #[test]
    fn a_file_takes_the_types_of_toml_and_the_texts_of_flags() {
        let raw = file(
            "node-id = 1\nfk = true\njoin = ['a:1', 'b:2']\nfollow = 'x,y'\nraft-snap = 0x1_0\n\
             disk-min-free = '1GB'\nchanges-age = '7d'\nverify-int = 0\nmemory-budget = 1_000",
        )
        .expect("valid");
        assert_eq!((raw.text("node-id"), raw.bool("fk"), raw.uint("raft-snap")), ("1", true, 16));
        assert_eq!([raw.list("join"), raw.list("follow")], [["a:1", "b:2"], ["x", "y"]]);
        assert_eq!((raw.uint("disk-min-free"), raw.text("memory-budget")), (1_000_000_000, "1000"));
        assert_eq!(raw.duration_ns("changes-age"), 7 * 86_400_000_000_000);
        assert_eq!(raw.duration_ns("verify-int"), 0);
    }

    #[test]
    fn the_first_mistake_in_a_file_is_reported_with_its_line() {
        for (text, error) in [
            ("zzz = 1\naaa = 1", "unknown key \"zzz\""),
            ("http_addr = 'a:1'", "unknown key \"http_addr\". Did you mean http-addr?"),
            ("[http]\naddr = 'a:1'", "unknown key \"http\": the keys are the names of flags"),
            ("data-dir = 'd'", "unknown key \"data-dir\": give the data directory as"),
            ("config = 'other'", "config cannot be set in a configuration file"),
            ("auth = true", "auth cannot be a TOML boolean"),
            ("node-id = ['a']", "node-id cannot be a TOML array"),
            ("join = [1]", "join must be an array of strings"),
            ("changes-age = 7", "invalid value \"7\" for changes-age: expected a duration"),
            ("fk = false", "invalid TOML: duplicate key"),
            ("disco-config = s3cret", "invalid TOML: "),
        ] {
            let found = file(&format!("fk = true\r\n# é\n{text}")).expect_err(text);
            assert!(found.starts_with(&format!("f, line 3: {error}")), "{found}");
            assert!(!found.contains("s3cret"), "{found}");
        }
    }

    #[test]
    fn a_secret_in_the_place_of_its_file_is_refused_and_not_shown() {
        for text in [
            "cluster-key = 'ferrolite-key-1-s3cret'",
            "http-key = \"-----BEGIN PRIVATE KEY-----\\ns3cret\"",
            "auth = '[{\"password\": \"s3cret\"}]'",
            "cdc-config = ' {\"endpoint\": \"http://h/s3cret\"}'",
            "follow-credentials = 'u:s3cret'",
        ] {
            let error = file(text).expect_err(text);
            assert!(error.ends_with("not its content") && !error.contains("s3cret"), "{error}");
        }
        file("disco-config = '{}'\nfollow-credentials = '/etc/a:b'").expect("valid");
        let row = &FLAGS[flags::find("follow").expect("a flag")];
        for text in ["u:s3cret@h:1", "http://u:s3,cret@h:1"] {
            assert_eq!(shown(row, &read(row, text).expect("a list")), HIDDEN);
        }
    }

    #[test]
    fn every_flag_has_a_variable_that_no_service_of_kubernetes_can_set() {
        for flag in FLAGS.iter().filter(|row| row.name != "config") {
            let (mut raw, own) = (RawFlags::default(), variable_of(flag.name));
            let text = if matches!(flag.kind, FlagKind::Duration(_)) { "1s" } else { "1" };
            complete(&mut raw, |name| (name == own).then(|| text.into())).expect("valid");
            assert_eq!(raw.is_given(flag.name), !WITHOUT_VARIABLE.contains(&flag.name), "{own}");
            assert!(!own.contains("_PORT") && !own.contains("_SERVICE_"), "{own}");
            assert_eq!(unknown(&own, text, &[]), None);
        }
    }
}
