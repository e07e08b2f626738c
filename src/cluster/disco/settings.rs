//! Reads `-disco-config`: JSON text, or the path of a file that holds it. Variables of the
//! environment are put in first.

use crate::client::TlsSettings;
use crate::config::DiscoConfig;
use crate::config::address::split_host_port;
use crate::text::expand::expand_env;
use crate::text::file::read_text;
use crate::tls::CertificateFiles;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustix::fs::{MemfdFlags, memfd_create};
use serde_json::{Map, Value};
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

/// A JSON object. Errors name the key, never the value, which may be secret. Keys that nobody asks
/// for are ignored, because a configuration may be made for another version.
#[derive(Default)]
pub struct Settings(Map<String, Value>);

impl Settings {
    /// # Errors
    /// There is no such file, or it is no JSON object.
    pub fn read(disco: &DiscoConfig) -> Result<Settings, String> {
        text_of(disco)?.map_or(Ok(Settings::default()), |text| Settings::parse(&expand_env(&text)))
    }

    /// # Errors
    /// The text is no JSON object.
    pub fn parse(text: &str) -> Result<Settings, String> {
        match serde_json::from_str(text) {
            Ok(Value::Object(settings)) => Ok(Settings(settings)),
            Ok(_) => Err("the configuration must be a JSON object".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// The value of a key, unless it is missing or null. As in Go, its case does not matter.
    pub fn get(&self, key: &str) -> Option<&Value> {
        let similar = || Some(self.0.iter().find(|(name, _)| name.eq_ignore_ascii_case(key))?.1);
        self.0.get(key).or_else(similar).filter(|value| !value.is_null())
    }

    pub fn set(&mut self, key: &str, value: impl Into<Value>) {
        self.0.insert(key.to_owned(), value.into());
    }

    fn typed<'a, T>(
        &'a self,
        key: &str,
        kind: &str,
        convert: impl Fn(&'a Value) -> Option<T>,
    ) -> Result<Option<T>, String> {
        let convert = |value| convert(value).ok_or_else(|| format!("{key:?} must be {kind}"));
        self.get(key).map(convert).transpose()
    }

    /// An empty text counts as missing.
    ///
    /// # Errors
    /// The value is no text.
    pub fn text(&self, key: &str) -> Result<Option<String>, String> {
        let text = self.typed(key, "a text", Value::as_str)?;
        Ok(text.filter(|text| !text.is_empty()).map(str::to_owned))
    }

    /// # Errors
    /// The value is neither true nor false.
    pub fn bool(&self, key: &str) -> Result<Option<bool>, String> {
        self.typed(key, "true or false", Value::as_bool)
    }

    /// # Errors
    /// The value is no list of texts.
    pub fn list(&self, key: &str) -> Result<Vec<String>, String> {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let list = |value: &Value| value.as_array()?.iter().map(text).collect();
        Ok(self.typed(key, "a list of texts", list)?.unwrap_or_default())
    }

    /// # Errors
    /// The value is no object.
    pub fn section(&self, key: &str) -> Result<Option<Settings>, String> {
        let section = self.typed(key, "an object", Value::as_object)?;
        Ok(section.cloned().map(Settings))
    }

    /// Reads the keys of Consul's `tls_config`. Those that end in `_pem` are base64 of a PEM text.
    ///
    /// # Errors
    /// A value is wrong, or a file cannot be read.
    pub fn tls(&self) -> Result<Tls, String> {
        let mut authorities = Vec::new();
        if let Some(file) = self.text("ca_file")? {
            authorities.extend(read_file(Path::new(&file))?);
        }
        if let Some(dir) = self.text("ca_path")? {
            authorities.extend(read_directory(Path::new(&dir))?);
        }
        authorities.extend(self.pem("ca_pem")?.unwrap_or_default());
        let mut in_memory = Vec::new();
        let mut path_of = |file: &str, pem: &str| match (self.text(file)?, self.pem(pem)?) {
            (Some(path), _) => Ok(Some(PathBuf::from(path))),
            (None, None) => Ok(None),
            (None, Some(text)) => {
                let (path, file) =
                    memory_file(&text).map_err(|error| format!("{pem:?}: {error}"))?;
                in_memory.push(file);
                Ok::<_, String>(Some(path))
            }
        };
        let certificate = path_of("cert_file", "cert_pem")?;
        let certificate = match (certificate, path_of("key_file", "key_pem")?) {
            (None, None) => None,
            (Some(certificate), Some(key)) => Some(CertificateFiles { certificate, key }),
            _ => return Err("a certificate needs its key, and a key its certificate".to_owned()),
        };
        let host =
            |name: String| split_host_port(&name).map_or(&*name, |(host, _)| host).to_owned();
        let settings = TlsSettings {
            authorities_pem: (!authorities.is_empty()).then_some(authorities),
            certificate,
            server_name: self.text("address")?.map(host),
            accepts_any: self.bool("insecure_skip_verify")?.unwrap_or(false),
        };
        Ok(Tls { settings, _in_memory: in_memory })
    }

    fn pem(&self, key: &str) -> Result<Option<Vec<u8>>, String> {
        let decode =
            |text: String| STANDARD.decode(text).map_err(|_| format!("{key:?} is not base64"));
        self.text(key)?.map(decode).transpose()
    }
}

/// The JSON text, with its variables still in it. `None`: the flag is empty.
pub(super) fn text_of(disco: &DiscoConfig) -> Result<Option<String>, String> {
    let given = disco.config.trim();
    match read_text(given) {
        _ if given.is_empty() => Ok(None),
        Ok(text) => Ok(Some(text)),
        Err(_) if given.starts_with('{') => Ok(Some(given.to_owned())),
        Err(error) => Err(format!("{given}: {error}")),
    }
}

/// How to speak TLS with a service. To be kept until the client is made, which reads the files.
#[derive(Debug, Default)]
pub struct Tls {
    pub settings: TlsSettings,
    _in_memory: Vec<File>,
}

/// A file that is on no disk and ends with its descriptor: the client takes a certificate and its
/// key only from files.
fn memory_file(text: &[u8]) -> io::Result<(PathBuf, File)> {
    let mut file = File::from(memfd_create("pem", MemfdFlags::CLOEXEC)?);
    file.write_all(text)?;
    Ok((PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd())), file))
}

fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    let mut text = std::fs::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
    text.push(b'\n');
    Ok(text)
}

/// All files of a directory, one after the other.
fn read_directory(dir: &Path) -> Result<Vec<u8>, String> {
    let entries = std::fs::read_dir(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    let mut all = Vec::new();
    for entry in entries.flatten().filter(|entry| entry.path().is_file()) {
        all.extend(read_file(&entry.path())?);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::DiscoMode;

    fn read(config: &str) -> Result<Settings, String> {
        let (key, config) = (String::new(), config.to_owned());
        Settings::read(&DiscoConfig { mode: DiscoMode::ConsulKv, key, config })
    }

    #[test]
    fn the_configuration_is_a_text_or_a_file() {
        assert!(read(" ").expect("nothing is fine").get("a").is_none());
        let found = read(r#"{"a":"$NO_SUCH_VARIABLE","b":"x$$","c":null}"#).expect("valid");
        assert_eq!((found.text("a"), found.text("c")), (Ok(None), Ok(None)));
        assert_eq!(found.text("b"), Ok(Some("x$".to_owned())));
        let file = std::env::temp_dir().join(format!("ferrolite-settings-{}", std::process::id()));
        std::fs::write(&file, r#"{"d":true}"#).expect("writable");
        let path = file.to_str().expect("the path is text");
        assert_eq!(read(path).expect("valid").bool("d"), Ok(Some(true)));
        std::fs::remove_file(&file).expect("it is there");
        for wrong in ["/no/such/file", "[]", "{", r#"{"token":"s3cret}"#] {
            let error = read(wrong).err().expect("refused");
            assert!(!error.contains("s3cret"), "{error}");
        }
    }

    #[test]
    fn tls_settings_are_checked() {
        let tls = |text: &str| Settings::parse(text).expect("valid JSON").tls();
        let found = tls(r#"{"ca_pem":"YQ==","address":"c","insecure_skip_verify":true}"#);
        let found = found.expect("valid").settings;
        assert_eq!(found.authorities_pem.as_deref(), Some(&b"a"[..]));
        assert_eq!((found.server_name.as_deref(), found.accepts_any), (Some("c"), true));
        assert_eq!(tls("{}").expect("valid").settings, TlsSettings::default());
        let found = tls(r#"{"cert_pem":"Yw==","key_pem":"aw=="}"#).expect("valid");
        let files = found.settings.certificate.as_ref().expect("it has one");
        let read = |path: &Path| std::fs::read(path).expect("it lasts as long as the settings");
        assert_eq!((read(&files.certificate), read(&files.key)), (b"c".to_vec(), b"k".to_vec()));
        for wrong in [r#"{"ca_pem":"?"}"#, r#"{"cert_file":"c"}"#, r#"{"key_pem":"YQ=="}"#] {
            assert!(tls(wrong).is_err(), "{wrong}");
        }
    }
}
