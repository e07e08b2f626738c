//! Keys in Consul, over its HTTP API. What the configuration leaves open comes from the variables
//! that Consul's own programs read (`CONSUL_HTTP_ADDR` and others).

use super::DiscoveryError;
use super::registry::{Entry, REQUEST_TIME_MAX, Store};
use super::settings::{Settings, Tls, TlsKeys};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ferrolite_base::text::file::read_text;
use ferrolite_base::text::json_config::{SettingsError, Text};
use ferrolite_base::text::percent::encode;
use ferrolite_transport::client::{Client, ClientSettings, Request};
use serde::Deserialize;
use serde_json::Value;
use std::path::PathBuf;

const ADDRESS: &str = "127.0.0.1:8500";
/// Reads must not come from a server that has fallen behind.
const CONSISTENT: &str = "consistent";

/// A client for the cluster's keys in Consul.
pub struct Consul {
    client: Client,
    /// The URL of each key, without its name.
    url: String,
    /// The datacenter, namespace and partition.
    scope: Vec<(&'static str, String)>,
    /// Name and password for a proxy before Consul.
    user: Option<(String, String)>,
    token: Option<String>,
    /// Read for every request, because tokens are replaced while this node runs.
    token_file: Option<PathBuf>,
}

#[derive(Deserialize)]
struct Keys {
    address: Text,
    scheme: Text,
    datacenter: Text,
    namespace: Text,
    partition: Text,
    token: Text,
    token_file: Text,
    basic_auth: Option<BasicAuth>,
    tls_config: Option<TlsKeys>,
}

#[derive(Deserialize)]
struct BasicAuth {
    username: String,
    password: String,
}

impl Consul {
    /// `prefix` is `-disco-key`.
    pub(super) fn new(
        prefix: &str,
        settings: &Settings,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Consul, SettingsError> {
        let bad = |error| SettingsError::within("create Consul config", error);
        let keys: Keys = settings.keys().map_err(bad)?;
        let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
        let text = |given: Text, name: &str| given.0.or_else(|| variable(name));
        if keys.address.0.as_ref().is_some_and(|it| it.to_ascii_lowercase().starts_with("http")) {
            return Err(bad(SettingsError::invalid("address should not contain HTTP or HTTPS")));
        }
        let address = text(keys.address, "CONSUL_HTTP_ADDR").unwrap_or_else(|| ADDRESS.to_owned());
        let is_yes = |name: &str| {
            variable(name).map(|value| ["1", "t", "true"].contains(&&*value.to_ascii_lowercase()))
        };
        let (scheme, address) = match address.split_once("://") {
            Some(parts @ ("http" | "https", _)) => parts,
            Some(_) => {
                let address = ferrolite_base::text::url::without_secrets(&address);
                let reason = format!("{address} is not supported: use host:port");
                return Err(bad(SettingsError::Invalid(reason)));
            }
            None if is_yes("CONSUL_HTTP_SSL") == Some(true) => ("https", address.as_str()),
            None => ("http", address.as_str()),
        };
        let scheme = keys.scheme.0.as_deref().unwrap_or(scheme);
        if scheme != "https" && keys.tls_config.as_ref().is_some_and(TlsKeys::has_certificates) {
            return Err(bad(SettingsError::invalid(
                "\"tls_config\" has certificates, but the token would travel in plain text: add \
                 \"scheme\":\"https\", or remove \"tls_config\"",
            )));
        }
        let user = match keys.basic_auth {
            Some(user) => Some((user.username, user.password)),
            None => variable("CONSUL_HTTP_AUTH").map(|user| match user.split_once(':') {
                Some((name, password)) => (name.to_owned(), password.to_owned()),
                None => (user, String::new()),
            }),
        };
        let scope = [
            ("dc", text(keys.datacenter, "CONSUL_DATACENTER")),
            ("ns", text(keys.namespace, "CONSUL_NAMESPACE")),
            ("partition", text(keys.partition, "CONSUL_PARTITION")),
        ];
        let tls =
            tls_of(keys.tls_config, variable, is_yes("CONSUL_HTTP_SSL_VERIFY")).map_err(bad)?;
        // A token in the configuration outranks a file that only the environment names.
        let token_file = match keys.token.0 {
            Some(_) => keys.token_file.0,
            None => text(keys.token_file, "CONSUL_HTTP_TOKEN_FILE"),
        };
        let address = address.trim_end_matches('/');
        let client =
            Client::new(ClientSettings { tls: tls.settings.clone(), ..ClientSettings::default() })
                .map_err(|error| SettingsError::within("create Consul client", error))?;
        let key = format!("{prefix}/");
        Ok(Consul {
            client,
            url: format!("{scheme}://{address}/v1/kv/{}", encode(key.trim_start_matches('/'), "/")),
            scope: scope.into_iter().filter_map(|(name, value)| Some((name, value?))).collect(),
            user,
            token: text(keys.token, "CONSUL_HTTP_TOKEN"),
            token_file: token_file.map(PathBuf::from),
        })
    }

    fn request(
        &self,
        method: &str,
        name: &str,
        parameter: &str,
    ) -> Result<Request<'_>, DiscoveryError> {
        let mut url = format!("{}{name}?{parameter}", self.url);
        for (name, value) in &self.scope {
            url.push_str(&format!("&{name}={}", encode(value, "")));
        }
        let mut request = self.client.request(method, &url).timeout(REQUEST_TIME_MAX).attempts(1);
        if let Some((name, password)) = &self.user {
            request = request.basic(name, password);
        }
        // The file wins, as in Consul's own programs.
        let read = |path: &PathBuf| {
            read_text(path).map_err(|cause| DiscoveryError::File { path: path.clone(), cause })
        };
        let token = self.token_file.as_ref().map(read).transpose()?.map(|it| it.trim().to_owned());
        Ok(match token.filter(|token| !token.is_empty()).or_else(|| self.token.clone()) {
            Some(token) => request.header("x-consul-token", &token),
            None => request,
        })
    }
}

/// What the section `tls_config` leaves open comes from variables.
fn tls_of(
    keys: Option<TlsKeys>,
    variable: impl Fn(&str) -> Option<String>,
    verifies: Option<bool>,
) -> Result<Tls, SettingsError> {
    let mut keys = keys.unwrap_or_default();
    let fill = |key: &mut Text, alternatives: &[&Text], name| {
        if key.0.is_none() && alternatives.iter().all(|other| other.0.is_none()) {
            key.0 = variable(name);
        }
    };
    fill(&mut keys.address, &[], "CONSUL_TLS_SERVER_NAME");
    fill(&mut keys.ca_file, &[&keys.ca_path, &keys.ca_pem], "CONSUL_CACERT");
    fill(&mut keys.ca_path, &[&keys.ca_pem], "CONSUL_CAPATH");
    fill(&mut keys.cert_file, &[&keys.cert_pem], "CONSUL_CLIENT_CERT");
    fill(&mut keys.key_file, &[&keys.key_pem], "CONSUL_CLIENT_KEY");
    keys.insecure_skip_verify.get_or_insert(verifies == Some(false));
    keys.load()
}

impl Store for Consul {
    fn read(&self, name: &str) -> Result<Option<Entry>, String> {
        let response =
            self.request("GET", name, CONSISTENT)?.send().map_err(|error| error.to_string())?;
        if response.status() == 404 {
            return Ok(None);
        }
        let text = response
            .ok()
            .and_then(|response| response.text())
            .map_err(|error| error.to_string())?;
        let entry = || {
            let entries: Value = serde_json::from_str(&text).ok()?;
            let entry = entries.get(0)?;
            let value = STANDARD.decode(entry["Value"].as_str().unwrap_or_default()).ok()?;
            Some(Entry { value, version: entry["ModifyIndex"].as_u64()? })
        };
        entry().map(Some).ok_or_else(|| "not a valid Consul response".to_owned())
    }

    fn write(&self, name: &str, seen: Option<u64>, value: &str) -> Result<bool, String> {
        // With 0, Consul writes only if there is no such key.
        let request = self.request("PUT", name, &format!("cas={}", seen.unwrap_or(0)))?;
        let response =
            request.body(value.as_bytes()).send().and_then(|response| response.ok()?.text());
        match response.map_err(|error| error.to_string())?.trim() {
            "true" => Ok(true),
            "false" => Ok(false),
            _ => Err("not a valid Consul response".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn consul(text: &str, variables: &[(&str, &str)]) -> Result<Consul, String> {
        let variable = |name: &str| {
            let found = variables.iter().find(|(known, _)| *known == name);
            found.map(|(_, value)| (*value).to_owned())
        };
        Ok(Consul::new("my db", &Settings::parse(text).expect("valid JSON"), variable)?)
    }

    #[test]
    fn the_configuration_wins_over_the_environment_and_that_over_the_defaults() {
        assert_eq!(consul("{}", &[]).expect("valid").url, "http://127.0.0.1:8500/v1/kv/my%20db/");
        let variables = [
            ("CONSUL_HTTP_ADDR", "https://c:1"),
            ("CONSUL_HTTP_TOKEN", "t"),
            ("CONSUL_HTTP_AUTH", "u:p:q"),
            ("CONSUL_NAMESPACE", "n"),
        ];
        let found = consul("{}", &variables).expect("valid");
        assert!(found.url.starts_with("https://c:1/v1/kv/"), "{}", found.url);
        assert_eq!(
            (found.token.as_deref(), &found.scope),
            (Some("t"), &vec![("ns", "n".to_owned())])
        );
        assert_eq!(found.user, Some(("u".to_owned(), "p:q".to_owned())));
        let text = r#"{"address":"d:2","scheme":"http","token":"s","basic_auth":{"username":"v"},"namespace":"m","datacenter":"e"}"#;
        let found = consul(text, &variables).expect("valid");
        assert!(found.url.starts_with("http://d:2/v1/kv/"), "{}", found.url);
        assert_eq!((found.token.as_deref(), found.scope.len()), (Some("s"), 2));
        assert_eq!(found.user, Some(("v".to_owned(), String::new())));
        assert!(
            consul("{}", &[("CONSUL_HTTP_SSL", "true")])
                .expect("valid")
                .url
                .starts_with("https://")
        );
    }

    #[test]
    fn the_environment_fills_only_what_the_configuration_leaves_open() {
        let found = consul(r#"{"Token":"s"}"#, &[("CONSUL_HTTP_TOKEN_FILE", "/f")]).expect("valid");
        assert_eq!((found.token.as_deref(), found.token_file), (Some("s"), None));
        let section = Settings::parse(r#"{"address":"c:8501"}"#).expect("valid JSON");
        let variable = |name: &str| (!name.starts_with("CONSUL_CA")).then(|| name.to_owned());
        let tls = tls_of(section.keys().expect("valid"), variable, None).expect("valid").settings;
        assert_eq!(tls.server_name.as_deref(), Some("c"));
        assert_eq!(tls.certificate.expect("it has one").key, PathBuf::from("CONSUL_CLIENT_KEY"));
    }

    #[test]
    fn mistakes_are_named() {
        let error = |text: &str| consul(text, &[]).err().expect("refused");
        let scheme = "create Consul config: address should not contain HTTP or HTTPS";
        assert_eq!(error(r#"{"address":"HTTP://c:1"}"#), scheme);
        assert_eq!(error(r#"{"token":7}"#), r#"create Consul config: "token" must be a text"#);
        let tls = |more| error(&format!(r#"{{"tls_config":{{"ca_file":"/no/such"}}{more}}}"#));
        assert!(tls(r#","scheme":"https""#).contains("/no/such: "));
        assert!(tls("").contains("would travel in plain text"));
        assert!(consul("{}", &[("CONSUL_HTTP_ADDR", "unix:///run/c")]).is_err());
    }
}
