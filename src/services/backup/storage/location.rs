//! Reads where objects are kept: from the JSON of a configuration, or from one word of the command
//! line.

use super::directory::Directory;
use super::gcs::{Gcs, GcsSettings};
use super::s3::{self, S3, S3Settings};
use super::{Error, ErrorKind, Storage, variables};
use crate::backup::files::holds_only;
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::text::file::read_text;
use ferrolite_base::text::json_config::{
    Case, Object, SettingsError, Text, from_value, get, parse_object,
};
use ferrolite_base::text::percent;
use raft::ClusterId;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::fmt;
use std::path::Path;
use std::sync::Arc;

const CONFIGURATION_BYTES_MAX: u64 = 1024 * 1024;

/// A path in a storage. It names one object, or all objects below it: the caller decides.
///
/// `Display` and `Debug` show nothing secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    service: Service,
    /// Without slashes at its ends. For a file, it is absolute nevertheless.
    path: String,
    /// The cluster to restore, if there are backups of several.
    pub(crate) cluster: Option<ClusterId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Service {
    File,
    S3(S3Settings),
    Gcs(GcsSettings),
}

/// What kind of storage it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    File,
    S3,
    Gcs,
}

impl Location {
    /// Reads the keys `type`, `sub` and `cluster` of a configuration file.
    pub(crate) fn from_keys(keys: &Object) -> Result<Location, SettingsError> {
        let empty = json!({});
        let sub = keys.get("sub").filter(|sub| sub.is_object()).unwrap_or(&empty);
        let location = match keys.get("type").and_then(Value::as_str).unwrap_or_default() {
            "file" => from_file_keys(read_sub(sub)?),
            "s3" => from_s3_keys(read_sub(sub)?),
            "gcs" => from_gcs_keys(read_sub(sub)?),
            kind => Err(SettingsError::Invalid(format!(
                "unsupported storage type {kind:?}: \"type\" must be \"file\", \"s3\" or \"gcs\""
            ))),
        }?;
        location.with_cluster(keys)
    }

    fn with_cluster(self, keys: &Object) -> Result<Location, SettingsError> {
        let wrong = SettingsError::invalid("\"cluster\" must be a cluster ID of 32 hex digits");
        let parse = |id: String| u128::from_str_radix(&id, 16).ok().filter(|_| id.len() == 32);
        let cluster = get::<Text>(keys, "cluster")?.0.map(|id| parse(id).ok_or(wrong));
        Ok(Location { cluster: cluster.transpose()?.map(ClusterId), ..self })
    }

    /// Like `from_keys`, for a single object, which must have a name.
    pub(crate) fn object_from_keys(keys: &Object) -> Result<Location, SettingsError> {
        let location = Location::from_keys(keys)?;
        let key = if location.kind() == Kind::S3 { "path" } else { "name" };
        if keys.get("sub").and_then(|sub| sub[key].as_str()).is_none_or(str::is_empty) {
            return Err(SettingsError::within(missing(key), "it names the backup"));
        }
        Ok(location)
    }

    /// Reads one of these:
    /// - `/path` or `file:///path`
    /// - `s3://bucket/path?endpoint=URL&region=NAME&path_style=false`; the part behind `?` is only
    ///   needed for services that are not Amazon's
    /// - `gs://bucket/path?endpoint=URL&credentials=FILE`
    /// - the path of a configuration file. Variables of the environment are replaced in it.
    ///
    /// A URL may have the parameter `cluster`, and `keep` and `lag`, which mean nothing here.
    ///
    /// # Errors
    /// What is wrong, without any value that may be secret.
    pub fn from_text(text: &str) -> Result<Location, String> {
        let from_file = || {
            let content = read_text(text).map_err(|error| SettingsError::within(text, error))?;
            let keys = variables::expand(&content).and_then(|content| parse_object(&content));
            let location = keys.and_then(|keys| Location::from_keys(&keys));
            location.map_err(|error| SettingsError::within(text, error))
        };
        Ok(match text.split_once("://") {
            // A question mark may be part of the path.
            Some(("file", path)) => match keys_of_url("file", path) {
                Ok(keys) => from_path(&path_of_url(path.split('?').next().unwrap_or(path)))?
                    .with_cluster(&keys)?,
                Err(_) => from_path(&path_of_url(path))?,
            },
            Some((scheme @ ("s3" | "gs"), rest)) => {
                Location::from_keys(&keys_of_url(scheme, rest)?)?
            }
            Some((scheme, _)) => return Err(format!("{scheme}:// is not a supported storage")),
            None if Location::is_configuration(text) => from_file()?,
            None => from_path(text)?,
        })
    }

    /// The configuration of continuous backups that a URL stands for. `None`: it is no URL.
    pub(crate) fn configuration_of_url(text: &str) -> Option<Result<String, SettingsError>> {
        let (scheme, rest) =
            text.split_once("://").filter(|it| ["file", "s3", "gs"].contains(&it.0))?;
        Some(keys_of_url(scheme, rest).map(|keys| Value::Object(keys).to_string()))
    }

    /// The warning for a URL whose path is used as it is written.
    pub(crate) fn undecoded(text: &str) -> Option<String> {
        let written = text.strip_prefix("file://")?.split('?').next()?;
        let meant = decoded(written).filter(|_| holds_backups(Path::new(written)))?;
        Some(format!(
            "the URL means {meant:?}, but {written:?} is used, because it already holds backups. Move them while the nodes are stopped"
        ))
    }

    /// A URL for `used`, if that is the written path of this one and the backups have not moved.
    pub(crate) fn url_as_used(text: &str, used: &str) -> Option<String> {
        let rest = text.strip_prefix("file://")?.strip_prefix(used)?;
        let is_written = rest.is_empty() || rest.starts_with('?');
        (is_written && used.starts_with('/') && !holds_backups(Path::new(&decoded(used)?)))
            .then(|| format!("file://{}{rest}", used.replace('%', "%25")))
    }

    /// Whether this names a configuration file. A mounted secret often has no suffix, but no kind
    /// of backup begins like a JSON object.
    pub(crate) fn is_configuration(text: &str) -> bool {
        let Some(file) = Path::new(text).metadata().ok().filter(|it| it.is_file()) else {
            return false;
        };
        let is_object = || read_text(text).is_ok_and(|it| it.trim_start().starts_with('{'));
        text.ends_with(".json") || file.len() <= CONFIGURATION_BYTES_MAX && is_object()
    }

    pub fn kind(&self) -> Kind {
        match self.service {
            Service::File => Kind::File,
            Service::S3(_) => Kind::S3,
            Service::Gcs(_) => Kind::Gcs,
        }
    }

    /// Credentials in the environment that will not be used, for a warning.
    pub(crate) fn unused_credentials(&self) -> Vec<String> {
        match &self.service {
            Service::File => Vec::new(),
            Service::S3(settings) => settings.unused_credentials(),
            Service::Gcs(settings) => settings.unused_credentials().into_iter().collect(),
        }
    }

    /// A storage for the objects below this path. `cancel` ends its calls.
    ///
    /// # Errors
    /// The settings cannot be used. Nothing is asked over the network.
    pub fn open_directory(&self, cancel: &Cancel) -> Result<Arc<dyn Storage>, Error> {
        self.open(&self.path, cancel)
    }

    /// A storage for the object at this path and its neighbours, and the name of the object there.
    ///
    /// # Errors
    /// The path names no object, or the settings cannot be used. Nothing is asked over the network.
    pub fn open_object(&self, cancel: &Cancel) -> Result<(Arc<dyn Storage>, String), Error> {
        let (directory, name) = self.directory_and_name()?;
        Ok((directory.open_directory(cancel)?, name))
    }

    /// # Errors
    /// The path names no object.
    pub(crate) fn directory_and_name(&self) -> Result<(Location, String), Error> {
        let (above, name) = self.split();
        if name.is_empty() {
            return Err(Error::new(ErrorKind::Refused, format_args!("{self} names no object")));
        }
        Ok((Location { path: above.to_owned(), ..self.clone() }, name.to_owned()))
    }

    fn split(&self) -> (&str, &str) {
        self.path.rsplit_once('/').unwrap_or(("", &self.path))
    }

    fn open(&self, path: &str, cancel: &Cancel) -> Result<Arc<dyn Storage>, Error> {
        Ok(match &self.service {
            Service::File => Arc::new(Directory::new(format!("/{path}").into(), cancel.clone())),
            Service::S3(settings) => Arc::new(S3::new(settings.clone(), path, cancel)?),
            Service::Gcs(settings) => Arc::new(Gcs::new(settings, path, cancel)?),
        })
    }

    /// The object as rqlite names it in its log and status.
    pub fn destination(&self) -> String {
        match self.service {
            Service::File => {
                let (dir, name) = self.split();
                format!("dir:/{dir}, file:{name}")
            }
            _ => self.to_string(),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = &self.path;
        match &self.service {
            Service::File => write!(f, "/{path}"),
            Service::S3(settings) => f.write_str(&s3::display_url(settings, path)),
            Service::Gcs(settings) => write!(f, "gs://{}/{path}", settings.bucket),
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FileKeys {
    dir: Text,
    name: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct S3Keys {
    endpoint: Text,
    region: Text,
    bucket: Text,
    path: String,
    access_key_id: Text,
    secret_access_key: Text,
    force_path_style: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GcsKeys {
    endpoint: Text,
    #[serde(rename = "project_id")]
    _project_id: Text,
    bucket: Text,
    name: String,
    credentials_path: Text,
}

/// An unknown key is an error: it would send backups to another destination than was meant.
fn read_sub<T: DeserializeOwned>(sub: &Value) -> Result<T, SettingsError> {
    from_value(sub, Case::Exact).map_err(|error| match error {
        SettingsError::UnknownKey { key, known } => SettingsError::Invalid(format!(
            "unknown key {key:?} in \"sub\": the keys are {}",
            known.join(", ")
        )),
        SettingsError::WrongType { key, expected } => {
            SettingsError::Invalid(format!("{key:?} in \"sub\" must be {expected}"))
        }
        other => other,
    })
}

fn missing(key: &str) -> SettingsError {
    SettingsError::Invalid(format!("{key:?} is missing in \"sub\""))
}

fn from_file_keys(FileKeys { dir, name }: FileKeys) -> Result<Location, SettingsError> {
    let dir = dir.0.ok_or(missing("dir"))?;
    if !dir.starts_with('/') {
        return Err(SettingsError::Invalid(format!("directory path must be absolute: {dir}")));
    }
    if name.contains('/') || name.starts_with('.') {
        return Err(SettingsError::Invalid(format!(
            "invalid file parameter: {name} (must be a simple filename without path separators)"
        )));
    }
    from_path(&format!("{dir}/{name}"))
}

fn from_path(path: &str) -> Result<Location, SettingsError> {
    let failed = |error| SettingsError::within(format!("{path:?}"), error);
    let path = std::path::absolute(path).map_err(failed)?;
    let path = path.to_str().ok_or(SettingsError::invalid("the path is not UTF-8"))?;
    Ok(Location { service: Service::File, path: path.trim_matches('/').to_owned(), cluster: None })
}

/// What the path of a `file://` URL means by RFC 8089. `None`: nothing else than it says.
fn decoded(written: &str) -> Option<String> {
    let path = written.strip_prefix("localhost").filter(|it| it.starts_with('/'));
    let bytes = percent::decode(path.unwrap_or(written), false).ok()?;
    String::from_utf8(bytes.into_owned()).ok().filter(|it| it != written)
}

/// Release 0.5.0 did not decode the path, and its backups must still be found.
fn path_of_url(written: &str) -> String {
    let meant = decoded(written).filter(|_| !holds_backups(Path::new(written)));
    meant.unwrap_or_else(|| written.to_owned())
}

/// The path may also name a periodic backup, whose file may have a time before that name.
fn holds_backups(path: &Path) -> bool {
    let has_file = || {
        let name = path.file_name()?.to_str()?;
        let files = path.parent()?.read_dir().ok()?;
        let mut paths = files.flatten().map(|it| it.path());
        paths.find(|it| it.to_string_lossy().ends_with(name) && it.is_file())
    };
    holds_only(path, &[]).map_or_else(|_| has_file().is_some(), |is_empty| !is_empty)
}

fn with_scheme(endpoint: String) -> String {
    match endpoint.contains("://") {
        true => endpoint.trim_end_matches('/').to_owned(),
        false => format!("https://{endpoint}"),
    }
}

fn from_s3_keys(sub: S3Keys) -> Result<Location, SettingsError> {
    let settings = S3Settings {
        endpoint: sub.endpoint.0.map(with_scheme),
        region: sub.region.0,
        bucket: sub.bucket.0.ok_or(missing("bucket"))?,
        path_style: sub.force_path_style,
        keys: (sub.access_key_id.0, sub.secret_access_key.0),
    };
    Ok(Location {
        service: Service::S3(settings),
        path: sub.path.trim_matches('/').to_owned(),
        cluster: None,
    })
}

fn from_gcs_keys(sub: GcsKeys) -> Result<Location, SettingsError> {
    let settings = GcsSettings {
        endpoint: sub.endpoint.0.map(with_scheme),
        bucket: sub.bucket.0.ok_or(missing("bucket"))?,
        credentials_path: sub.credentials_path.0,
    };
    Ok(Location {
        service: Service::Gcs(settings),
        path: sub.name.trim_matches('/').to_owned(),
        cluster: None,
    })
}

/// `rest`: what follows `file://`, `s3://` or `gs://`.
fn keys_of_url(scheme: &str, rest: &str) -> Result<Object, SettingsError> {
    let invalid = |reason| Err(SettingsError::Invalid(reason));
    let (bucket_and_path, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (bucket, path) = bucket_and_path.split_once('/').unwrap_or((bucket_and_path, ""));
    if bucket.contains('@') || bucket.contains(':') && path.contains('@') {
        return invalid(format!("{scheme}:// takes no credentials before the bucket"));
    }
    let (kind, mut sub) = match scheme {
        "file" => ("file", json!({"dir": path_of_url(bucket_and_path)})),
        "s3" => ("s3", json!({"bucket": bucket, "path": path})),
        _ => ("gcs", json!({"bucket": bucket, "name": path})),
    };
    let mut keys =
        Object::from_iter([("type".into(), kind.into()), ("continuous".into(), true.into())]);
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, "true"));
        let value = percent::decode(value, false).ok();
        let Some(value) = value.and_then(|value| String::from_utf8(value.into_owned()).ok()) else {
            return invalid(format!("{name:?} is not percent-encoded"));
        };
        match (scheme, name) {
            (_, "keep" | "lag" | "cluster") => drop(keys.insert(name.to_owned(), value.into())),
            ("s3" | "gs", "endpoint") | ("s3", "region") => sub[name] = value.into(),
            ("s3", "path_style") => sub["force_path_style"] = (value != "false").into(),
            ("gs", "credentials") if !value.is_empty() => sub["credentials_path"] = value.into(),
            ("gs", "credentials") => return invalid(format!("{name:?} names no file")),
            _ => return invalid(format!("{scheme}:// has no parameter {name:?}")),
        }
    }
    // Services that are not Amazon's rarely have a name for each bucket.
    if scheme == "s3" && sub["force_path_style"].is_null() {
        sub["force_path_style"] = sub["endpoint"].is_string().into();
    }
    keys.insert("sub".into(), sub);
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from_json(text: &str) -> Result<Location, String> {
        Ok(Location::from_keys(&serde_json::from_str(text).expect(text))?)
    }

    #[test]
    fn a_directory_is_named_in_several_ways() {
        let file = from_json(r#"{"type": "file", "sub": {"dir": "/nas/db", "name": "a.gz"}}"#);
        let file = file.expect("it is valid");
        assert_eq!(file.to_string(), "/nas/db/a.gz");
        assert_eq!(file.destination(), "dir:/nas/db, file:a.gz");
        let dir = from_json(r#"{"type": "file", "sub": {"dir": "/nas//db/"}}"#).expect("valid");
        assert_eq!(dir.to_string(), "/nas/db");
        for text in ["/nas/db", "file:///nas/db", "/nas/db/"] {
            assert_eq!(Location::from_text(text).as_ref(), Ok(&dir), "{text}");
        }
        let here = Location::from_text("x.json").expect("no such file: it is an object");
        assert!(here.to_string().ends_with("/x.json"), "{here}");
    }

    #[test]
    fn a_bucket_is_named_as_json_or_as_a_url() {
        for (text, url, shown) in [
            (
                r#"{"type": "s3", "sub": {"bucket": "b", "path": "c/d.gz"}}"#,
                "s3://b/c/d.gz",
                "s3://b/c/d.gz",
            ),
            (
                r#"{"type": "s3", "sub": {"endpoint": "http://nas:9000/", "force_path_style": true,
                    "region": "x", "bucket": "b", "path": "/d"}}"#,
                "s3://b/d?endpoint=http%3A%2F%2Fnas:9000&region=x",
                "http://nas:9000/b/d",
            ),
            (
                r#"{"type": "gcs", "sub": {"bucket": "b", "name": "d", "project_id": "p"}}"#,
                "gs://b/d",
                "gs://b/d",
            ),
            (
                r#"{"type": "gcs", "sub": {"bucket": "b", "name": "d", "endpoint": "http://nas"}}"#,
                "gs://b/d?endpoint=http://nas",
                "gs://b/d",
            ),
        ] {
            let location = from_json(text).expect(text);
            assert_eq!(location.to_string(), shown);
            assert_eq!(Location::from_text(url).expect(url), location);
        }
        for wrong in ["s3://b/c?secret=1", "s3://id:se/cret@b/c", "gs://b/c?credentials="] {
            assert!(Location::from_text(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn keys_are_never_shown() {
        let location = from_json(
            r#"{"type": "s3", "sub": {"bucket": "b", "path": "d", "access_key_id": "KEYID",
                "secret_access_key": "SECRET"}}"#,
        );
        let location = location.expect("it is valid");
        let (storage, _) = location.open_object(&Cancel::default()).expect("it opens");
        let shown = format!("{location} {location:?} {storage:?}");
        assert!(!shown.contains("SECRET") && !shown.contains("KEYID"), "{shown}");
    }

    #[test]
    fn wrong_settings_are_refused_with_the_reason() {
        for (text, reason) in [
            (
                r#"{"type": "files"}"#,
                "unsupported storage type \"files\": \"type\" must be \"file\", \"s3\" or \"gcs\"",
            ),
            (r#"{"type": "s3", "sub": {}}"#, "\"bucket\" is missing in \"sub\""),
            (r#"{"type": "file"}"#, "\"dir\" is missing in \"sub\""),
            (
                r#"{"type": "file", "sub": {"directory": "/a"}}"#,
                "unknown key \"directory\" in \"sub\": the keys are dir, name",
            ),
            (
                r#"{"type": "s3", "sub": {"bucket": "b", "force_path_style": "true"}}"#,
                "\"force_path_style\" in \"sub\" must be true or false",
            ),
            (r#"{"type": "gcs", "sub": {"bucket": 5}}"#, "\"bucket\" in \"sub\" must be a text"),
            (r#"{"type": "file", "sub": {"dir": "a"}}"#, "directory path must be absolute: a"),
            (
                r#"{"type": "file", "sub": {"dir": "/a", "name": "../b"}}"#,
                "invalid file parameter: ../b (must be a simple filename without path separators)",
            ),
        ] {
            assert_eq!(from_json(text).expect_err(text), reason);
        }
        assert!(Location::from_text("ftp://a/b").is_err());
        for (text, key) in [
            (r#"{"type": "file", "sub": {"dir": "/nas"}}"#, "\"name\""),
            (r#"{"type": "s3", "sub": {"bucket": "b"}}"#, "\"path\""),
        ] {
            let settings = serde_json::from_str(text).expect(text);
            let error =
                Location::object_from_keys(&settings).expect_err("no object is named").to_string();
            assert!(error.starts_with(&format!("{key} is missing")), "{error}");
        }
    }

    #[test]
    fn an_object_is_opened_in_its_directory() {
        let location = Location::from_text("/nas/db/a.gz").expect("it is valid");
        let (storage, name) = location.open_object(&Cancel::default()).expect("it opens");
        assert_eq!(name, "a.gz");
        assert!(format!("{storage:?}").contains("\"/nas/db\""), "{storage:?}");
        let root = Location::from_text("/").expect("it is valid");
        assert!(root.open_object(&Cancel::default()).is_err());
    }
}
