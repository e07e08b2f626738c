//! Reads `-cdc-config`: the word `stdout`, a URL, or a JSON file with rqlite's keys.

use crate::backup::periodic::settings::{check_keys, flag, object, time};
use crate::client::TlsSettings;
use crate::text::file::read_text;
use crate::tls::CertificateFiles;
use regex_lite::Regex;
use serde_json::{Map, Value};
use std::time::Duration;

const KEYS: &[&str] = &[
    "endpoint",
    "service_id",
    "row_ids_only",
    "table_filter",
    "tls",
    "max_batch_size",
    "max_batch_delay",
    "high_watermark_interval",
    "transmit_timeout",
    "transmit_max_retries",
    "transmit_retry_policy",
    "transmit_min_backoff",
    "transmit_max_backoff",
];
const TLS_KEYS: &[&str] =
    &["ca_cert_file", "cert_file", "key_file", "insecure_skip_verify", "server_name"];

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
    pub note_interval: Duration,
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
            true => self.min.saturating_mul(2u32.saturating_pow(attempt.min(31))).min(self.max),
            false => self.min,
        }
    }
}

impl CdcSettings {
    /// # Errors
    /// The text for the operator.
    pub fn read(value: &str) -> Result<CdcSettings, String> {
        let is_destination =
            value == "stdout" || value.starts_with("http://") || value.starts_with("https://");
        let keys = if is_destination {
            Map::from_iter([("endpoint".to_owned(), Value::from(value))])
        } else if let Some((scheme, _)) = value.split_once("://") {
            return Err(format!("cdc: unsupported scheme {scheme:?}"));
        } else {
            let text = read_text(value).map_err(|error| format!("{value}: {error}"))?;
            object(&text).map_err(|error| format!("{value}: {error}"))?
        };
        CdcSettings::from_keys(&keys)
    }

    pub(super) fn from_keys(keys: &Map<String, Value>) -> Result<CdcSettings, String> {
        check_keys(keys, KEYS)?;
        let duration = |key, default| Ok::<_, String>(time(keys, key)?.unwrap_or(default));
        let batch_max = match keys.get("max_batch_size") {
            None | Some(Value::Null) => 10,
            Some(size) => size.as_u64().filter(|size| *size > 0).ok_or("invalid max_batch_size")?,
        };
        let filter = text(keys, "table_filter")?.map(|filter| {
            Regex::new(filter).map_err(|error| format!("invalid table_filter: {error}"))
        });
        let attempts_max = match keys.get("transmit_max_retries") {
            None | Some(Value::Null) => None,
            Some(count) => {
                let count = count.as_i64().ok_or("invalid transmit_max_retries")?;
                u32::try_from(count).ok().filter(|count| *count > 0)
            }
        };
        Ok(CdcSettings {
            endpoint: endpoint(keys)?,
            service_id: text(keys, "service_id")?.filter(|id| !id.is_empty()).map(str::to_owned),
            row_ids_only: flag(keys, "row_ids_only")?,
            table_filter: filter.transpose()?,
            batch_max: usize::try_from(batch_max).unwrap_or(usize::MAX),
            batch_delay: duration("max_batch_delay", Duration::from_millis(200))?,
            note_interval: duration("high_watermark_interval", Duration::from_secs(1))?,
            timeout: duration("transmit_timeout", Duration::from_secs(5))?,
            attempts_max,
            backoff: Backoff {
                min: duration("transmit_min_backoff", Duration::from_secs(1))?,
                max: duration("transmit_max_backoff", Duration::from_secs(30))?,
                doubles: doubles(keys.get("transmit_retry_policy"))?,
            },
        })
    }
}

fn text<'a>(keys: &'a Map<String, Value>, key: &str) -> Result<Option<&'a str>, String> {
    match keys.get(key) {
        None | Some(Value::Null) => Ok(None),
        Some(value) => value.as_str().map(Some).ok_or_else(|| format!("{key:?} must be a text")),
    }
}

fn endpoint(keys: &Map<String, Value>) -> Result<Endpoint, String> {
    let url = text(keys, "endpoint")?.unwrap_or_default();
    if url.eq_ignore_ascii_case("stdout") {
        return Ok(Endpoint::Stdout);
    }
    match url.split_once("://") {
        Some(("http" | "https", _)) => {}
        Some((scheme, _)) => return Err(format!("cdc: unsupported scheme {scheme:?}")),
        None => return Err("\"endpoint\" must be stdout or a URL".to_owned()),
    }
    let none = Map::new();
    let keys = match keys.get("tls") {
        None | Some(Value::Null) => &none,
        Some(keys) => keys.as_object().ok_or("\"tls\" must be an object")?,
    };
    check_keys(keys, TLS_KEYS)?;
    let given = |key| Ok::<_, String>(text(keys, key)?.filter(|text| !text.is_empty()));
    let authorities = given("ca_cert_file")?
        .map(|path| std::fs::read(path).map_err(|error| format!("{path}: {error}")));
    let certificate = match (given("cert_file")?, given("key_file")?) {
        (None, None) => None,
        (Some(certificate), Some(key)) => {
            Some(CertificateFiles { certificate: certificate.into(), key: key.into() })
        }
        _ => return Err("\"cert_file\" and \"key_file\" need each other".to_owned()),
    };
    let tls = TlsSettings {
        authorities_pem: authorities.transpose()?,
        certificate,
        server_name: given("server_name")?.map(str::to_owned),
        accepts_any: flag(keys, "insecure_skip_verify")?,
    };
    Ok(Endpoint::Http { url: url.to_owned(), tls })
}

/// The policy as text or as rqlite's number.
fn doubles(policy: Option<&Value>) -> Result<bool, String> {
    let policy = match policy {
        None | Some(Value::Null) => return Ok(false),
        Some(Value::String(name)) => name.to_ascii_lowercase().replace("retrypolicy", ""),
        Some(other) => other.to_string(),
    };
    match policy.as_str() {
        "linear" | "0" => Ok(false),
        "exponential" | "1" => Ok(true),
        _ => Err("\"transmit_retry_policy\" must be linear or exponential".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(keys: &str) -> Result<CdcSettings, String> {
        CdcSettings::from_keys(&object(&format!("{{{keys}}}"))?)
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
        assert_eq!(full.note_interval, Duration::from_secs(5));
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
