//! Reads `-cdc-config`: the word `stdout`, a URL, or a JSON file with rqlite's keys.

use ferrolite_base::sys::backoff::doubled;
use ferrolite_base::text::file::read_text;
use ferrolite_base::text::json_config::{
    Object, SettingsError, Text, Time, from_object, parse_object,
};
use ferrolite_base::tls::CertificateFiles;
use ferrolite_transport::client::TlsSettings;
use regex_lite::Regex;
use serde::Deserialize;
use serde_json::Value;
use std::num::NonZeroUsize;
use std::time::Duration;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Keys {
    endpoint: String,
    service_id: Text,
    row_ids_only: bool,
    table_filter: Option<String>,
    /// Is read only if the endpoint is a URL.
    tls: Option<Value>,
    max_batch_size: Option<NonZeroUsize>,
    max_batch_delay: Option<Time>,
    high_watermark_interval: Option<Time>,
    transmit_timeout: Option<Time>,
    transmit_max_retries: Option<i64>,
    transmit_retry_policy: Option<Value>,
    transmit_min_backoff: Option<Time>,
    transmit_max_backoff: Option<Time>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TlsKeys {
    ca_cert_file: Text,
    cert_file: Text,
    key_file: Text,
    insecure_skip_verify: bool,
    server_name: Text,
}

/// Where the changes go, and how.
#[derive(Clone, Debug)]
pub struct CdcSettings {
    pub endpoint: Endpoint,
    /// Is in every message, so that a receiver can tell clusters apart.
    pub service_id: Option<String>,
    pub row_ids_only: bool,
    /// Only tables whose names match. `None`: all.
    pub table_filter: Option<Regex>,
    /// Most entries of the log in one message, and how long one waits for others.
    pub batch_max: usize,
    pub batch_delay: Duration,
    /// How often the nodes agree on what was sent.
    pub watermark_interval: Duration,
    pub timeout: Duration,
    /// Attempts to send a message; it is given up after that. `None`: no limit.
    pub attempts_max: Option<u32>,
    pub backoff: Backoff,
}

#[derive(Clone, Debug)]
pub enum Endpoint {
    Stdout,
    Http { url: String, tls: TlsSettings },
}

/// The pauses between attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    pub min: Duration,
    pub max: Duration,
    /// Each pause is twice the one before.
    pub doubles: bool,
}

impl Backoff {
    /// The pause after attempt number `attempt`, counted from 1.
    pub fn pause(&self, attempt: u32) -> Duration {
        match self.doubles {
            true => doubled(self.min, attempt.min(31), self.max),
            false => self.min,
        }
    }
}

impl CdcSettings {
    pub(super) fn read(value: &str) -> Result<CdcSettings, SettingsError> {
        if value == "stdout" || value.contains("://") {
            return CdcSettings::from_keys(&Object::from_iter([("endpoint".into(), value.into())]));
        }
        let text = read_text(value).map_err(|error| SettingsError::within(value, error))?;
        let keys = parse_object(&text).map_err(|error| SettingsError::within(value, error))?;
        CdcSettings::from_keys(&keys)
    }

    pub(super) fn from_keys(keys: &Object) -> Result<CdcSettings, SettingsError> {
        let keys: Keys = from_object(keys)?;
        let or_ms = |time: Option<Time>, ms| time.map_or(Duration::from_millis(ms), |time| time.0);
        let retries = keys.transmit_max_retries.and_then(|count| u32::try_from(count).ok());
        let filter = keys.table_filter.as_deref().map(Regex::new).transpose();
        Ok(CdcSettings {
            endpoint: endpoint(keys.endpoint, keys.tls)?,
            service_id: keys.service_id.0,
            row_ids_only: keys.row_ids_only,
            table_filter: filter.map_err(|it| SettingsError::within("invalid table_filter", it))?,
            batch_max: keys.max_batch_size.map_or(10, NonZeroUsize::get),
            batch_delay: or_ms(keys.max_batch_delay, 200),
            watermark_interval: or_ms(keys.high_watermark_interval, 1000),
            timeout: or_ms(keys.transmit_timeout, 5000),
            attempts_max: retries.filter(|count| *count > 0),
            backoff: Backoff {
                min: or_ms(keys.transmit_min_backoff, 1000),
                max: or_ms(keys.transmit_max_backoff, 30_000),
                doubles: keys.transmit_retry_policy.map_or(Ok(false), doubles)?,
            },
        })
    }
}

fn endpoint(url: String, tls: Option<Value>) -> Result<Endpoint, SettingsError> {
    let invalid = |reason: &str| Err(SettingsError::invalid(reason));
    match url.split_once("://") {
        Some(("http" | "https", _)) => {}
        Some((scheme, _)) => return invalid(&format!("cdc: unsupported scheme {scheme:?}")),
        None if url.eq_ignore_ascii_case("stdout") => return Ok(Endpoint::Stdout),
        None => return invalid("\"endpoint\" must be stdout or a URL"),
    }
    let keys: TlsKeys = match tls.unwrap_or(Object::new().into()) {
        Value::Object(keys) => from_object(&keys)?,
        _ => return invalid("\"tls\" must be an object"),
    };
    let certificate = match (keys.cert_file.0, keys.key_file.0) {
        (None, None) => None,
        (Some(certificate), Some(key)) => {
            Some(CertificateFiles { certificate: certificate.into(), key: key.into() })
        }
        _ => return invalid("\"cert_file\" and \"key_file\" need each other"),
    };
    let read = |path| std::fs::read(&path).map_err(|error| SettingsError::within(path, error));
    let tls = TlsSettings {
        authorities_pem: keys.ca_cert_file.0.map(read).transpose()?,
        certificate,
        server_name: keys.server_name.0,
        accepts_any: keys.insecure_skip_verify,
    };
    if url.starts_with("http://") && (tls.authorities_pem.is_some() || tls.certificate.is_some()) {
        return invalid(
            "\"tls\" has certificates, but the rows would travel in plain text: begin \"endpoint\" \
             with https://, or remove \"tls\"",
        );
    }
    Ok(Endpoint::Http { url, tls })
}

/// The policy as text or as rqlite's number.
fn doubles(policy: Value) -> Result<bool, SettingsError> {
    let policy = match policy {
        Value::String(name) => name.to_ascii_lowercase().replace("retrypolicy", ""),
        other => other.to_string(),
    };
    match policy.as_str() {
        "linear" | "0" => Ok(false),
        "exponential" | "1" => Ok(true),
        _ => Err(SettingsError::invalid("\"transmit_retry_policy\" must be linear or exponential")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(keys: &str) -> Result<CdcSettings, String> {
        Ok(CdcSettings::from_keys(&parse_object(&format!("{{{keys}}}"))?)?)
    }

    #[test]
    fn every_key_is_read() {
        let plain = CdcSettings::read("http://u:p@h:1/x").expect("valid");
        assert!(matches!(&plain.endpoint, Endpoint::Http { url, .. } if url == "http://u:p@h:1/x"));
        assert_eq!((plain.batch_max, plain.batch_delay), (10, Duration::from_millis(200)));
        assert_eq!((plain.attempts_max, plain.backoff.doubles), (None, false));
        assert!(matches!(CdcSettings::read("stdout").expect("valid").endpoint, Endpoint::Stdout));
        let full = read(
            r#""endpoint": "STDOUT", "service_id": "s", "row_ids_only": true, "table_filter": "^a",
               "max_batch_size": 3, "max_batch_delay": "250ms", "high_watermark_interval": 5000000000,
               "transmit_timeout": "1s", "transmit_max_retries": 4, "transmit_retry_policy": 1,
               "transmit_min_backoff": "100ms", "transmit_max_backoff": "1s""#,
        );
        let full = full.expect("valid");
        assert!(matches!(full.endpoint, Endpoint::Stdout) && full.row_ids_only);
        assert!(
            full.table_filter.is_some_and(|filter| filter.is_match("ab") && !filter.is_match("ba"))
        );
        assert_eq!((full.batch_max, full.attempts_max), (3, Some(4)));
        assert_eq!(full.watermark_interval, Duration::from_secs(5));
        let pauses: Vec<_> = (1..=5).map(|n| full.backoff.pause(n).as_millis()).collect();
        assert_eq!(pauses, [200, 400, 800, 1000, 1000]);
        for policy in ["\"ExponentialRetryPolicy\"", "\"exponential\""] {
            let settings =
                read(&format!(r#""endpoint": "stdout", "transmit_retry_policy": {policy}"#));
            assert!(settings.expect(policy).backoff.doubles);
        }
    }

    #[test]
    fn a_wrong_value_is_refused() {
        for (keys, text) in [
            ("", "\"endpoint\" must be stdout or a URL"),
            (r#""endpoint": "http://x", "tls": {"ca_cert_file": "/dev/null"}"#, "in plain text"),
            (r#""endpoint": "ftp://x""#, "cdc: unsupported scheme \"ftp\""),
            (r#""endpoint": "stdout", "table_filter": "(""#, "invalid table_filter"),
            (r#""endpoint": "stdout", "max_batch_size": 0"#, "invalid max_batch_size"),
            (r#""endpoint": "stdout", "max_batch_delay": "soon""#, "invalid max_batch_delay"),
            (r#""endpoint": "stdout", "retries": 3"#, "unknown key \"retries\""),
            (
                r#""endpoint": "stdout", "transmit_retry_policy": "x""#,
                "must be linear or exponential",
            ),
        ] {
            let error = read(keys).expect_err(keys);
            assert!(error.contains(text), "{keys}: {error}");
        }
    }
}
