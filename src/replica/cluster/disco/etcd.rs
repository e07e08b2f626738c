//! Keys in etcd, over the JSON gateway of its version 3 API. There may be several servers: the
//! first that responds counts.

use super::registry::{Entry, REQUEST_TIME_MAX, Store};
use super::settings::{Settings, TlsKeys};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ferrolite_base::text::duration;
use ferrolite_base::text::json_config::{SettingsError, Text};
use ferrolite_base::text::url::without_secrets;
use ferrolite_transport::client::{self, Client, ClientSettings, ErrorKind};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const ENDPOINT: &str = "localhost:2379";
/// etcd's own client connects in the background, so configurations with far shorter timeouts work
/// there.
const DIAL_TIME_MIN: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
enum EtcdError {
    #[error(transparent)]
    Request(client::Error),
    #[error(transparent)]
    AuthenticationOff(client::Error),
    /// It comes from how etcd is set up, and has this remedy.
    #[error("{0} ({1})")]
    Setup(client::Error, &'static str),
    #[error("{0}: not a valid etcd response")]
    OtherService(String),
    /// One for each endpoint.
    #[error("{}", .0.iter().map(EtcdError::to_string).collect::<Vec<_>>().join("; "))]
    All(Vec<EtcdError>),
}

/// A client for the cluster's keys in etcd.
pub struct Etcd {
    client: Client,
    /// URLs without a path. The one that has responded last comes first.
    endpoints: Mutex<Vec<String>>,
    /// What stands before the name of each key.
    prefix: String,
    user: Option<(String, String)>,
    /// What the server has given for name and password. It becomes invalid after some time.
    token: Mutex<Option<String>>,
}

#[derive(Deserialize)]
struct Keys {
    endpoints: Vec<String>,
    username: Text,
    password: String,
    #[serde(rename = "dial-timeout")]
    dial_timeout: Option<Value>,
    tls_config: Option<TlsKeys>,
}

impl Etcd {
    /// `prefix` is `-disco-key`.
    pub(super) fn new(prefix: &str, settings: &Settings) -> Result<Etcd, SettingsError> {
        let bad = |error| SettingsError::within("create etcd config", error);
        let Keys { mut endpoints, username, password, dial_timeout, tls_config } =
            settings.keys().map_err(bad)?;
        let scheme = if tls_config.is_some() { "https" } else { "http" };
        if endpoints.is_empty() {
            endpoints.push(ENDPOINT.to_owned());
        }
        for endpoint in &mut endpoints {
            if !endpoint.contains("://") {
                *endpoint = format!("{scheme}://{endpoint}");
            }
            endpoint.truncate(endpoint.trim_end_matches('/').len());
        }
        let tls = tls_config.unwrap_or_default().load().map_err(bad)?;
        let mut client = ClientSettings { tls: tls.settings.clone(), ..ClientSettings::default() };
        let wrong = SettingsError::invalid(
            "\"dial-timeout\" must be a duration such as \"5s\", or a number of nanoseconds",
        );
        let ns = match dial_timeout {
            None => Some(0),
            Some(Value::String(text)) => {
                duration::parse_setting_ns(&text).ok().and_then(|ns| ns.try_into().ok())
            }
            Some(ns) => ns.as_u64(),
        };
        if let ns @ 1.. = ns.ok_or(bad(wrong))? {
            client.connect_timeout = Duration::from_nanos(ns).max(DIAL_TIME_MIN);
        }
        Ok(Etcd {
            client: Client::new(client)
                .map_err(|it| SettingsError::within("create etcd client", it))?,
            endpoints: Mutex::new(endpoints),
            prefix: format!("/{}/", prefix.trim_start_matches('/')),
            user: username.0.map(|user| (user, password)),
            token: Mutex::default(),
        })
    }

    /// In base64, as etcd wants it.
    fn key(&self, name: &str) -> String {
        STANDARD.encode(format!("{}{name}", self.prefix))
    }

    /// Asks one server after the other.
    fn ask(&self, path: &str, question: &Value) -> Result<Value, EtcdError> {
        let until = Instant::now() + REQUEST_TIME_MAX;
        let endpoints = self.endpoints.lock().clone();
        let mut failures = Vec::new();
        for (position, endpoint) in endpoints.iter().enumerate() {
            let left = until.saturating_duration_since(Instant::now());
            let share = left / u32::try_from(endpoints.len() - position).unwrap_or(u32::MAX);
            match self.ask_one(endpoint, path, question, share) {
                Ok(response) => {
                    self.endpoints.lock()[..=position].rotate_right(1);
                    return Ok(response);
                }
                Err(error) => failures.push(error),
            }
        }
        Err(EtcdError::All(failures))
    }

    fn ask_one(
        &self,
        endpoint: &str,
        path: &str,
        question: &Value,
        time_max: Duration,
    ) -> Result<Value, EtcdError> {
        let until = Instant::now() + time_max;
        // A token is kept only after a success: etcd refuses an old one in many ways, and some
        // versions just close the connection.
        let known = self.token.lock().take();
        let ask = |token: Option<String>| {
            let response = self.post(endpoint, path, question, token.as_deref(), until)?;
            *self.token.lock() = token;
            Ok(response)
        };
        match known.map(|token| ask(Some(token))) {
            Some(Ok(response)) => Ok(response),
            Some(Err(EtcdError::Request(error)))
                if !matches!(error.kind(), ErrorKind::Status(_) | ErrorKind::Broken) =>
            {
                Err(EtcdError::Request(error))
            }
            _ => self.log_in(endpoint, until).and_then(ask),
        }
    }

    /// Returns a token. `None`: there is no user, or the server has authentication off.
    fn log_in(&self, endpoint: &str, until: Instant) -> Result<Option<String>, EtcdError> {
        let Some((name, password)) = &self.user else { return Ok(None) };
        let question = json!({"name": name, "password": password});
        match self.post(endpoint, "auth/authenticate", &question, None, until) {
            Err(EtcdError::AuthenticationOff(_)) => Ok(None),
            response => Ok(response?["token"].as_str().map(str::to_owned)),
        }
    }

    fn post(
        &self,
        endpoint: &str,
        path: &str,
        question: &Value,
        token: Option<&str>,
        until: Instant,
    ) -> Result<Value, EtcdError> {
        let url = format!("{endpoint}/v3/{path}");
        let body = question.to_string();
        let mut request = self
            .client
            .post(&url)
            .header("content-type", "application/json")
            .timeout(until.saturating_duration_since(Instant::now()))
            .attempts(1)
            .body(body.as_bytes());
        if let Some(token) = token {
            request = request.header("authorization", token);
        }
        let text = request.send().and_then(|response| response.ok()?.text()).map_err(classify)?;
        // Another service at this address must not pass for an etcd without the key.
        let response =
            serde_json::from_str::<Value>(&text).ok().filter(|it| it["header"].is_object());
        response.ok_or_else(|| EtcdError::OtherService(without_secrets(endpoint)))
    }
}

/// The gateway gives many errors the same status and code, so only their texts tell them apart.
/// `tests/network/discovery/etcd.rs` provokes each of these in a real etcd.
fn classify(error: client::Error) -> EtcdError {
    let text = error.to_string();
    let advice = if text.contains("authentication is not enabled") {
        return EtcdError::AuthenticationOff(error);
    } else if error.kind() == ErrorKind::Status(404) {
        "etcd's JSON gateway is off, or not at this address: start etcd (3.4 or later) with --enable-grpc-gateway=true, or put \
         \"enable-grpc-gateway: true\" into its configuration file"
    } else if text.contains("CommonName") {
        "with authentication on, etcd's JSON gateway refuses a client certificate that has a common name (CN): use one without, and \
         give \"username\" and \"password\" in -disco-config"
    } else if text.contains("user name is empty") {
        "etcd has authentication on: give \"username\" and \"password\" in -disco-config"
    } else {
        return EtcdError::Request(error);
    };
    EtcdError::Setup(error, advice)
}

/// The gateway writes 64-bit numbers as texts, and leaves out zeros.
fn number(value: &Value) -> Option<u64> {
    value.as_str().map_or_else(|| value.as_u64(), |digits| digits.parse().ok())
}

impl Store for Etcd {
    fn read(&self, name: &str) -> Result<Option<Entry>, String> {
        let response =
            self.ask("kv/range", &json!({"key": self.key(name)})).map_err(|it| it.to_string())?;
        let Some(found) = response["kvs"].get(0) else { return Ok(None) };
        let value = STANDARD.decode(found["value"].as_str().unwrap_or_default()).ok();
        let entry = value.zip(number(&found["mod_revision"]));
        let (value, version) = entry.ok_or("not a valid etcd response")?;
        Ok(Some(Entry { value, version }))
    }

    fn write(&self, name: &str, seen: Option<u64>, value: &str) -> Result<bool, String> {
        // A key that does not exist has version 0.
        let (target, field, number) =
            seen.map_or(("VERSION", "version", 0), |revision| ("MOD", "mod_revision", revision));
        let mut unchanged = json!({"key": self.key(name), "result": "EQUAL", "target": target});
        unchanged[field] = json!(number.to_string());
        let put = json!({"request_put": {"key": self.key(name), "value": STANDARD.encode(value)}});
        let response = self.ask("kv/txn", &json!({"compare": [unchanged], "success": [put]}));
        Ok(response.map_err(|error| error.to_string())?["succeeded"] == true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn etcd(text: &str) -> Result<Etcd, String> {
        Ok(Etcd::new("db", &Settings::parse(text).expect("valid JSON"))?)
    }

    #[test]
    fn servers_and_key_are_taken_from_the_configuration() {
        let endpoints = |text: &str| etcd(text).expect("valid").endpoints.into_inner();
        assert_eq!(endpoints("{}"), ["http://localhost:2379"]);
        assert!(etcd(r#"{"dial-timeout":"5s"}"#).is_ok());
        let text = r#"{"endpoints":["a:1","https://b:2/"],"dial-timeout":1000000000,"reject-old-cluster":true}"#;
        assert_eq!(endpoints(text), ["http://a:1", "https://b:2"]);
        let text = r#"{"endpoints":["a:1"],"tls_config":{"insecure_skip_verify":true}}"#;
        assert_eq!(endpoints(text), ["https://a:1"]);
        assert_eq!(
            STANDARD.decode(etcd("{}").expect("valid").key("leader")).expect("base64"),
            b"/db/leader"
        );
        for text in [r#"{"endpoints":"a:1"}"#, r#"{"dial-timeout":"5"}"#, r#"{"password":5}"#] {
            assert!(
                etcd(text).is_err_and(|error| error.starts_with("create etcd config: ")),
                "{text}"
            );
        }
    }
}
