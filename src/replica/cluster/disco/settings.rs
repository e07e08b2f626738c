//! Reads `-disco-config`: JSON text, or the path of a file that holds it. Variables of the
//! environment are put in first.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ferrolite_base::config::DiscoConfig;
use ferrolite_base::config::address::split_host_port;
use ferrolite_base::text::expand::{expand_env, require_values};
use ferrolite_base::text::file::read_text;
use ferrolite_base::text::json_config::{Case, SettingsError, Text, from_value, parse_object};
use ferrolite_base::tls::CertificateFiles;
use ferrolite_transport::client::TlsSettings;
use rustix::fs::{MemfdFlags, memfd_create};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

/// A JSON object, which each mode reads in its own way.
pub(super) struct Settings(Value);

impl Settings {
    pub fn read(disco: &DiscoConfig) -> Result<Settings, SettingsError> {
        let text = text_of(disco)?;
        let text = text.as_deref().unwrap_or("{}");
        require_values(text, |name| std::env::var(name).ok())?;
        Settings::parse(&expand_env(text))
    }

    pub fn parse(text: &str) -> Result<Settings, SettingsError> {
        Ok(Settings(parse_object(text)?.into()))
    }

    /// As in Go, the case of keys does not matter. Unknown keys are ignored, because a
    /// configuration may be made for another version.
    pub fn keys<T: DeserializeOwned>(&self) -> Result<T, SettingsError> {
        from_value(&self.0, Case::Any)
    }
}

/// The keys of Consul's `tls_config`. Those that end in `_pem` are base64 of a PEM text.
#[derive(Default, Deserialize)]
pub(super) struct TlsKeys {
    pub ca_file: Text,
    pub ca_path: Text,
    pub ca_pem: Text,
    pub cert_file: Text,
    pub cert_pem: Text,
    pub key_file: Text,
    pub key_pem: Text,
    pub address: Text,
    pub insecure_skip_verify: Option<bool>,
}

impl TlsKeys {
    pub fn has_certificates(&self) -> bool {
        let keys = [&self.ca_file, &self.ca_path, &self.ca_pem, &self.cert_file, &self.cert_pem];
        keys.iter().any(|key| key.0.is_some())
    }

    pub fn load(self) -> Result<Tls, SettingsError> {
        let mut authorities = Vec::new();
        if let Some(file) = self.ca_file.0 {
            authorities.extend(read_file(Path::new(&file))?);
        }
        if let Some(dir) = self.ca_path.0 {
            let files = std::fs::read_dir(&dir).map_err(|it| SettingsError::within(&dir, it))?;
            for file in files.flatten().filter(|entry| entry.path().is_file()) {
                authorities.extend(read_file(&file.path())?);
            }
        }
        authorities.extend(decode("ca_pem", self.ca_pem)?.unwrap_or_default());
        let mut in_memory = Vec::new();
        let mut path_of = |file: Text, key: &str, pem: Text| match (file.0, decode(key, pem)?) {
            (None, Some(text)) => {
                let failed = |error| SettingsError::within(format!("{key:?}"), error);
                let (path, file) = memory_file(&text).map_err(failed)?;
                in_memory.push(file);
                Ok::<_, SettingsError>(Some(path))
            }
            (path, _) => Ok(path.map(PathBuf::from)),
        };
        let certificate = path_of(self.cert_file, "cert_pem", self.cert_pem)?;
        let certificate = match (certificate, path_of(self.key_file, "key_pem", self.key_pem)?) {
            (None, None) => None,
            (Some(certificate), Some(key)) => Some(CertificateFiles { certificate, key }),
            _ => {
                let reason = "a certificate needs its key, and a key its certificate";
                return Err(SettingsError::invalid(reason));
            }
        };
        let host =
            |name: String| split_host_port(&name).map_or(&*name, |(host, _)| host).to_owned();
        let settings = TlsSettings {
            authorities_pem: (!authorities.is_empty()).then_some(authorities),
            certificate,
            server_name: self.address.0.map(host),
            accepts_any: self.insecure_skip_verify == Some(true),
        };
        Ok(Tls { settings, _in_memory: in_memory })
    }
}

fn decode(key: &str, pem: Text) -> Result<Option<Vec<u8>>, SettingsError> {
    let bytes = pem.0.map(|text| STANDARD.decode(text)).transpose();
    bytes.map_err(|_| SettingsError::Invalid(format!("{key:?} is not base64")))
}

/// The JSON text, with its variables still in it. `None`: the flag is empty.
pub(super) fn text_of(disco: &DiscoConfig) -> Result<Option<String>, SettingsError> {
    let given = disco.config.trim();
    match read_text(given) {
        _ if given.is_empty() => Ok(None),
        Ok(text) => Ok(Some(text)),
        Err(_) if given.starts_with('{') => Ok(Some(given.to_owned())),
        Err(error) => Err(SettingsError::within(given, error)),
    }
}

/// How to speak TLS with a service. To be kept until the client is made, which reads the files.
#[derive(Debug)]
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

fn read_file(path: &Path) -> Result<Vec<u8>, SettingsError> {
    let mut text = std::fs::read(path).map_err(|it| SettingsError::within(path.display(), it))?;
    text.push(b'\n');
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::config::DiscoMode;
    use ferrolite_base::text::json_config::get;

    impl Settings {
        fn get(&self, key: &str) -> Option<&Value> {
            self.0.get(key)
        }

        fn text(&self, key: &str) -> Result<Option<String>, String> {
            Ok(get::<Text>(self.0.as_object().expect("an object"), key)?.0)
        }

        fn bool(&self, key: &str) -> Result<Option<bool>, String> {
            Ok(get(self.0.as_object().expect("an object"), key)?)
        }
    }

    fn read(config: &str) -> Result<Settings, String> {
        let (key, config) = (String::new(), config.to_owned());
        Ok(Settings::read(&DiscoConfig { mode: DiscoMode::ConsulKv, key, config })?)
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
        let tls =
            |text: &str| Settings::parse(text).expect("valid JSON").keys().and_then(TlsKeys::load);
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
