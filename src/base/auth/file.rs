//! Reads the credentials file: a JSON array with one object for each user, and for each of `roles`.
//!
//! ```json
//! [{"username": "bob", "password": "secret", "perms": ["query", "execute"]}, {"username": "*", "perms": ["ready"]}]
//! ```
//!
//! The password may be a hash (`password`). A certain mistake is an error, and the node does not
//! start. What rqlite accepts too, and what gives nobody more rights, is only a warning. Both say
//! which entry they are about.

use super::password::Password;
use super::roles::Role;
use super::{CREDENTIAL_BYTES_MAX, Credentials, EVERYBODY, Permissions};
use crate::config::TransactionMode;
use crate::text::file::read_text;
use crate::text::json_config::{Case, SettingsError, Text, from_value};
use crate::text::lint::{is_comment, is_padded, is_variable, repeated_keys};
use crate::text::time;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::{HashMap, HashSet};
use std::fmt;
use std::io;
use std::path::Path;

const KEYS: [&str; 6] = ["username", "password", "perms", "expires", "transaction_mode", "roles"];

const DAY_US: i64 = 24 * 60 * 60 * 1_000_000;
const NOT_EXPANDED: &str = "environment variables are not expanded in this file";

/// The content of the file.
pub struct CredentialFile {
    pub(super) entries: Vec<Entry>,
    /// Probable mistakes, as texts that name the entry.
    pub warnings: Vec<String>,
}

/// One user.
pub(super) struct Entry {
    pub username: String,
    /// `None` if the entry has no password. Nobody can log in as this user then.
    pub password: Option<Password>,
    /// Its own permissions together with its roles.
    pub role: Role,
    /// Microseconds since the Unix epoch.
    pub expires_us: Option<i64>,
    pub transaction_mode: Option<TransactionMode>,
}

impl fmt::Debug for CredentialFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CredentialFile({} entries)", self.entries.len())
    }
}

/// Why the file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("{0}")]
    Unreadable(io::Error),
    /// The error names the line and the column.
    #[error("not JSON: {0}")]
    NotJson(serde_json::Error),
    #[error(r#"not an array of users, such as [{{"username": "bob", "password": "secret", "perms": ["query"]}}]"#)]
    NotAnArray,
    #[error("{}: {problem}", location(*.number, .username.as_deref()))]
    Entry {
        /// Counted from 1.
        number: usize,
        /// `None` if the name could not be read.
        username: Option<String>,
        problem: String,
    },
}

fn location(number: usize, username: Option<&str>) -> String {
    match username {
        Some(username) => format!("entry {number} (user {username:?})"),
        None => format!("entry {number}"),
    }
}

impl CredentialFile {
    /// Reads the file at `path`.
    ///
    /// # Errors
    /// See [`FileError`].
    pub fn read(path: &Path) -> Result<CredentialFile, FileError> {
        CredentialFile::parse(read_text(path).map_err(FileError::Unreadable)?.as_bytes())
    }

    /// Reads the content of the file from its bytes.
    ///
    /// # Errors
    /// See [`FileError`].
    pub fn parse(bytes: &[u8]) -> Result<CredentialFile, FileError> {
        let Value::Array(items) = serde_json::from_slice(bytes).map_err(FileError::NotJson)? else {
            return Err(FileError::NotAnArray);
        };
        let mut file = CredentialFile {
            entries: Vec::with_capacity(items.len()),
            warnings: repeated_keys(bytes),
        };
        let roles = read_roles(&items)?;
        let mut seen = HashSet::new();
        for (number, item) in (1..).zip(&items).filter(|(_, item)| Role::in_entry(item).is_none()) {
            let entry = read_entry(number, item, &roles, &mut file.warnings)?;
            if !seen.insert(entry.username.clone()) {
                let here = location(number, Some(&entry.username));
                file.warnings
                    .push(format!("{here}: an earlier entry has the same name and is ignored"));
            }
            file.entries.push(entry);
        }
        Ok(file)
    }

    /// Name and password of a user.
    ///
    /// # Errors
    /// What the file lacks: there is no such user, or only a hash of its password.
    pub fn credentials_of(&self, username: &str) -> Result<Credentials, &'static str> {
        let is_wanted = |entry: &&Entry| entry.username == username && username != EVERYBODY;
        match self.entries.iter().rfind(is_wanted).map(|entry| (entry, &entry.password)) {
            Some((entry, Some(Password::Plain(password)))) => {
                Credentials::new(entry.username.clone(), password.clone())
                    .ok_or("with a shorter name")
            }
            Some((_, Some(Password::Hashed(_)))) => {
                Err("with the password itself in it, and not its hash")
            }
            _ => Err("with a password in it"),
        }
    }
}

fn lint_name(name: &str) -> Option<&'static str> {
    Some(match name {
        _ if is_padded(name) => "the name begins or ends with white space",
        _ if name.contains(':') => "nobody can log in with a name that has a colon",
        _ if is_variable(name) => NOT_EXPANDED,
        _ if name != EVERYBODY && name.contains('*') => r#"only the name "*" is a wildcard"#,
        _ => return None,
    })
}

fn lint_password(name: &str, password: Option<&str>) -> Option<&'static str> {
    Some(match (name, password) {
        (EVERYBODY, None | Some("")) => return None,
        (EVERYBODY, Some(_)) => "the password is ignored: everybody has these permissions",
        (_, None) => "no password, so nobody can log in as this user",
        (_, Some("")) => "the password is empty",
        (_, Some(text)) if is_padded(text) => "the password begins or ends with white space",
        (_, Some(text)) if is_variable(text) => NOT_EXPANDED,
        // What a shell leaves of a hash between double quotes.
        (_, Some(text))
            if text.contains("=19") && text.contains(",t=") && !text.starts_with('$') =>
        {
            "the password looks like a damaged hash, and is taken as plain text"
        }
        _ => return None,
    })
}

/// Is read first, so that other errors can name the user.
#[derive(Deserialize)]
struct Name {
    username: Text,
}

#[derive(Deserialize)]
struct User {
    password: Option<String>,
    perms: Vec<String>,
    expires: Option<String>,
    transaction_mode: Option<String>,
}

#[derive(Deserialize)]
struct Membership {
    roles: Vec<String>,
}

fn read_roles(items: &[Value]) -> Result<HashMap<&str, Role>, FileError> {
    let mut roles = HashMap::new();
    for (number, item) in (1..).zip(items) {
        let Some((name, members)) = Role::in_entry(item) else { continue };
        let error = |problem| FileError::Entry { number, username: None, problem };
        let name = name.as_str().filter(|name| !name.is_empty());
        let name = name.ok_or_else(|| error(r#""role" is not a name"#.to_owned()))?;
        let error = |problem: &str| error(format!("role {name:?}: {problem}"));
        if roles.insert(name, Role::read(members).map_err(|it| error(&it))?).is_some() {
            return Err(error("an earlier entry has the same name"));
        }
    }
    Ok(roles)
}

/// A date means the end of that day in UTC.
fn read_expiry(text: &str) -> Result<i64, String> {
    let day = || time::parse_us(&format!("{text}T00:00:00Z"));
    time::parse_us(text).or_else(|| Some(day()? + DAY_US)).ok_or_else(|| {
        let forms = r#"a date such as 2027-06-30, an RFC 3339 time or "never""#;
        format!(r#""expires" must be {forms}, not {text:?}"#)
    })
}

fn read_entry(
    number: usize,
    item: &Value,
    roles: &HashMap<&str, Role>,
    warnings: &mut Vec<String>,
) -> Result<Entry, FileError> {
    let error = |problem: String| FileError::Entry { number, username: None, problem };
    let name: Name = read_keys(item, &KEYS[..1]).map_err(|cause| error(cause.into()))?;
    let username = name.username.0.ok_or(error(r#""username" is missing or empty"#.into()))?;
    let error = |problem| FileError::Entry { number, username: Some(username.clone()), problem };
    let user: User = read_keys(item, &KEYS[1..5]).map_err(|cause| error(cause.into()))?;
    let transaction_mode = user.transaction_mode.map(|name| {
        let names = TransactionMode::NAMES;
        let unknown = || error(format!(r#""transaction_mode" must be {names}, not {name:?}"#));
        TransactionMode::from_name(&name).ok_or_else(unknown)
    });
    let transaction_mode = transaction_mode.transpose()?;
    let here = location(number, Some(&username));
    let mut warn = |mistake: &str| warnings.push(format!("{here}: {mistake}"));
    for (key, _) in item.as_object().into_iter().flatten() {
        if !is_comment(key) && !KEYS.iter().any(|known| known.eq_ignore_ascii_case(key)) {
            let known = "username, password, perms, roles, expires and transaction_mode";
            return Err(error(format!("{key:?} is unknown; the keys are {known}")));
        }
    }
    let mistakes = [lint_name(&username), lint_password(&username, user.password.as_deref())];
    mistakes.into_iter().flatten().for_each(&mut warn);
    let member: Membership = read_keys(item, &KEYS[5..]).map_err(|cause| error(cause.into()))?;
    if user.perms.is_empty() && member.roles.is_empty() && user.password.is_some() {
        warn(r#"no "perms", so that this user may do no more than everybody"#);
    }
    let password = user.password.map(Password::parse).transpose();
    let password = password.map_err(|cause| error(cause.to_string()))?;
    let mut role = Role::default();
    for name in user.perms {
        match Permissions::from_name(&name) {
            Some(more) => role.permissions = role.permissions.with(more),
            None => warn(&Permissions::unknown(&name)),
        }
    }
    for name in member.roles {
        role.add(roles.get(&*name).ok_or_else(|| error(format!("there is no role {name:?}")))?);
    }
    if !role.tables.is_empty() && !role.is_restricted() {
        warn("its grants on tables limit nothing, because it may query and execute");
    }
    let expires = user.expires.filter(|text| !text.eq_ignore_ascii_case("never"));
    let expires_us = expires.as_deref().map(read_expiry).transpose().map_err(error)?;
    if expires_us.is_some() && username == EVERYBODY {
        return Err(error("the entry for everybody cannot expire".to_owned()));
    }
    if expires_us.is_some_and(|at| at <= crate::sys::clock::wall_us()) {
        warn("this user has expired");
    }
    Ok(Entry { username, password, role, expires_us, transaction_mode })
}

/// Reads the keys `names` of an entry, in upper or lower case.
fn read_keys<T: DeserializeOwned>(item: &Value, names: &[&str]) -> Result<T, SettingsError> {
    let not_object = SettingsError::invalid("not an object with username, password and perms");
    let members = item.as_object().ok_or(not_object)?;
    for name in names {
        let mut spelt = members.iter().filter(|(key, _)| key.eq_ignore_ascii_case(name));
        return Err(SettingsError::Invalid(match (spelt.next(), spelt.next()) {
            // Another program could use the other one of the two.
            (Some((one, _)), Some((other, _))) => format!("it has both {one:?} and {other:?}"),
            (Some((_, Value::String(text))), _) if text.len() > CREDENTIAL_BYTES_MAX => {
                format!("{name:?} is longer than {CREDENTIAL_BYTES_MAX} bytes")
            }
            _ => continue,
        }));
    }
    from_value(item, Case::Any).map_err(|error| match error {
        SettingsError::WrongType { key, .. } => {
            let is_list = key == "perms" || key == "roles";
            let expected = if is_list { "an array of strings" } else { "a string" };
            SettingsError::Invalid(format!("{key:?} is not {expected}"))
        }
        other => other,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(text: &str) -> String {
        CredentialFile::parse(text.as_bytes()).expect_err("a mistake").to_string()
    }

    #[test]
    fn an_error_names_the_entry_that_is_wrong() {
        for (text, expected) in [
            ("", "not JSON: EOF while parsing a value at line 1 column 0"),
            ("[\n  {\"username\": \"bob\",}\n]", "not JSON: trailing comma at line 2 column 22"),
            ("[] []", "not JSON: trailing characters at line 1 column 4"),
            ("[\"bob\"]", "entry 1: not an object with username, password and perms"),
            ("[{\"password\": \"x\"}]", "entry 1: \"username\" is missing or empty"),
            ("[{\"username\": \"\"}]", "entry 1: \"username\" is missing or empty"),
            ("[{\"username\": 7}]", "entry 1: \"username\" is not a string"),
            (
                "[{\"username\": \"a\"}, {\"username\": \"b\", \"password\": 7}]",
                "entry 2 (user \"b\"): \"password\" is not a string",
            ),
            (
                "[{\"username\": \"a\", \"perms\": \"all\"}]",
                "entry 1 (user \"a\"): \"perms\" is not an array of strings",
            ),
            (
                "[{\"username\": \"a\", \"perms\": [1]}]",
                "entry 1 (user \"a\"): \"perms\" is not an array of strings",
            ),
            (
                r#"[{"username": "a", "transaction_mode": "immediate"}]"#,
                "entry 1 (user \"a\"): \"transaction_mode\" must be standard, concurrent or \
                 exclusive, not \"immediate\"",
            ),
            (
                r#"[{"username": "a", "expire": "2020-01-01"}]"#,
                "entry 1 (user \"a\"): \"expire\" is unknown; the keys are username, password, \
                 perms, roles, expires and transaction_mode",
            ),
            (
                r#"[{"username": "a", "roles": ["admin"]}]"#,
                "entry 1 (user \"a\"): there is no role \"admin\"",
            ),
            (
                "[{\"username\": \"a\", \"Username\": \"b\"}]",
                "entry 1: it has both \"Username\" and \"username\"",
            ),
        ] {
            assert_eq!(error(text), expected, "{text}");
        }
        for text in ["{}", "null", "\"bob\""] {
            assert!(error(text).starts_with("not an array of users, such as [{"), "{text}");
        }
        let long = "x".repeat(CREDENTIAL_BYTES_MAX + 1);
        let text = format!(r#"[{{"username": "a", "password": "{long}"}}]"#);
        assert_eq!(error(&text), "entry 1 (user \"a\"): \"password\" is longer than 4096 bytes");
    }

    #[test]
    fn a_file_that_cannot_be_read_says_why() {
        let error =
            CredentialFile::read(Path::new("/nonexistent/credentials")).expect_err("there is none");
        assert!(error.to_string().contains("No such file"), "{error}");
    }

    #[test]
    fn harmless_mistakes_are_warnings() {
        let text = r#"[
            {"username": "a", "password": "1", "perms": ["query", "exectue"], "comment": {"ignored": []}},
            {"username": "b", "perms": null},
            {"username": "*", "perms": []},
            {"USERNAME": "a", "Password": "2", "Perms": ["all"]}
        ]"#;
        let file = CredentialFile::parse(text.as_bytes()).expect("valid");
        let [unknown, bare, twice] = &file.warnings[..] else { panic!("{:?}", file.warnings) };
        assert!(unknown.starts_with(
            "entry 1 (user \"a\"): there is no permission \"exectue\"; there are all, join, "
        ));
        assert_eq!(bare, "entry 2 (user \"b\"): no password, so nobody can log in as this user");
        assert_eq!(
            twice,
            "entry 4 (user \"a\"): an earlier entry has the same name and is ignored"
        );
        assert!(CredentialFile::parse(b"[]").expect("valid").warnings.is_empty());
    }

    #[test]
    fn likely_mistakes_are_warnings_that_show_no_password() {
        let entry = |name, password| format!(r#""username":"{name}","password":"{password}""#);
        for (members, expected) in [
            (entry("a", "s3cret") + r#","perms":["all"]"#, r#""perms" twice"#),
            (entry("a ", "s3cret"), "the name begins or ends with white space"),
            (entry("\u{a0}a", "s3cret"), "the name begins or ends with white space"),
            (entry("a:b", "s3cret"), "colon"),
            (entry("app*", "s3cret"), "wildcard"),
            (entry("a", "s3cret\\n"), "the password begins or ends with white space"),
            (entry("a", ""), "the password is empty"),
            (entry("a", "${PASSWORD}"), "not expanded"),
            (entry("a", "=19=9216,t=4,p=1s3cret"), "damaged hash"),
            (entry("*", "s3cret"), "the password is ignored"),
        ] {
            let text = format!(r#"[{{{members},"perms":["query"]}}]"#);
            let found = CredentialFile::parse(text.as_bytes()).expect("valid").warnings;
            let fits = |one: &String| one.contains(expected) && !one.contains("s3cret");
            assert!(matches!(&found[..], [one] if fits(one)), "{text}: {found:?}");
        }
        let file = CredentialFile::parse(format!("[{{{}}}]", entry("a", "1")).as_bytes());
        assert!(file.expect("valid").warnings[0].contains(r#"no "perms""#));
    }

    #[test]
    fn a_user_may_expire_never() {
        let text = r#"[{"username": "a", "password": "1", "perms": ["all"], "expires": "never"},
                       {"username": "*", "roles": [], "Expires": "Never"}]"#;
        let file = CredentialFile::parse(text.as_bytes()).expect("valid");
        assert!(file.entries.iter().all(|entry| entry.expires_us.is_none()));
        assert!(file.warnings.is_empty(), "{:?}", file.warnings);
    }

    #[test]
    fn the_last_entry_of_a_user_has_the_valid_password() {
        let text = r#"[{"username": "a", "password": "1"}, {"username": "a", "password": "2"}, {"username": "b"},
                       {"username": "*", "password": "3"}]"#;
        let file = CredentialFile::parse(text.as_bytes()).expect("valid");
        let credentials = file.credentials_of("a").expect("there is one");
        assert_eq!((credentials.username(), credentials.password()), ("a", "2"));
        for nobody in ["b", "c", "", "*"] {
            assert!(file.credentials_of(nobody).is_err(), "{nobody}");
        }
    }
}
