//! What `-disco-config` accepts, but probably does not say what was meant.

use super::settings;
use ferrolite_base::config::{DiscoConfig, DiscoMode};
use ferrolite_base::text::expand::expand;
use ferrolite_base::text::file::read_text;
use ferrolite_base::text::lint::{is_comment, is_padded, repeated_keys};
use serde_json::{Map, Value};
use std::cell::RefCell;

const CONSUL_KEYS: &str =
    "address scheme datacenter namespace partition token token_file basic_auth tls_config";
const ETCD_KEYS: &str = "endpoints username password dial-timeout tls_config";
const TLS_KEYS: &str =
    "ca_file ca_path ca_pem cert_file cert_pem key_file key_pem address insecure_skip_verify";

/// One warning for each mistake. None if the configuration cannot be read, which is an error.
pub fn find(disco: &DiscoConfig) -> Vec<String> {
    let warnings = match (disco.mode, settings::text_of(disco)) {
        (_, Ok(None)) => Vec::new(),
        (DiscoMode::Lan, _) => vec!["it has no effect with -disco-mode lan".to_owned()],
        (mode, Ok(Some(text))) => in_text(mode, &text, |name| std::env::var(name).ok()),
        (_, Err(_)) => Vec::new(),
    };
    warnings.into_iter().map(|warning| format!("-disco-config: {warning}")).collect()
}

fn in_text(mode: DiscoMode, text: &str, variable: impl Fn(&str) -> Option<String>) -> Vec<String> {
    let unset = RefCell::new(false);
    let text = expand(text, |name| {
        let value = variable(name);
        *unset.borrow_mut() |= value.is_none();
        value
    });
    let mut warnings = repeated_keys(text.as_bytes());
    // Not its name: that may be the rest of a password with a dollar sign.
    if unset.into_inner() {
        warnings.push(
            "a variable in it is not set, and is left out. Write $$ for a dollar sign".into(),
        );
    }
    let Ok(Value::Object(keys)) = serde_json::from_str(&text) else { return warnings };
    let known = match mode {
        DiscoMode::ConsulKv => CONSUL_KEYS,
        DiscoMode::EtcdKv => ETCD_KEYS,
        DiscoMode::DnsSrv => "name service",
        DiscoMode::Dns | DiscoMode::Lan => "name port",
    };
    in_object(&keys, known, &mut warnings);
    let is_https = |scheme: &Value| scheme == "https";
    if mode == DiscoMode::ConsulKv
        && keys.get("tls_config").is_some_and(Value::is_object)
        && keys.contains_key("address")
        && !keys.get("scheme").map_or_else(|| variable("CONSUL_HTTP_SSL").is_some(), is_https)
    {
        warnings.push(r#""tls_config" has no effect without "scheme":"https""#.into());
    }
    warnings
}

/// `known`: the keys that are read, with spaces between them.
fn in_object(keys: &Map<String, Value>, known: &str, warnings: &mut Vec<String>) {
    for (key, value) in keys.iter().filter(|(key, _)| !is_comment(key)) {
        let Some(name) = known.split(' ').find(|name| name.eq_ignore_ascii_case(key)) else {
            warnings.push(format!("{key:?} is ignored; the keys are {}", known.replace(' ', ", ")));
            continue;
        };
        let has_padding = |value: &Value| value.as_str().is_some_and(is_padded);
        match (name, value) {
            ("tls_config", Value::Object(keys)) => in_object(keys, TLS_KEYS, warnings),
            ("basic_auth", Value::Object(keys)) => in_object(keys, "username password", warnings),
            ("dial-timeout", _) if matches!(value.as_u64(), Some(1..1_000_000)) => {
                warnings.push(format!("{key:?} is in nanoseconds: 5 seconds are 5000000000"));
            }
            ("password", _) if !keys.keys().any(|key| key.eq_ignore_ascii_case("username")) => {
                warnings.push(format!("{key:?} has no \"username\" beside it"));
            }
            _ if has_padding(value) || value.as_array().into_iter().flatten().any(has_padding) => {
                warnings.push(format!("a value of {key:?} begins or ends with white space"));
            }
            ("token_file", Value::String(path)) if !path.is_empty() => {
                warnings.extend(read_text(path).err().map(|error| format!("{path}: {error}")));
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use DiscoMode::{ConsulKv, Dns, DnsSrv, EtcdKv};

    #[test]
    fn each_mistake_gets_one_warning_without_a_secret() {
        for (mode, text, warning) in [
            (Dns, r#"{"host":"db"}"#, r#""host" is ignored; the keys are name, port"#),
            (DnsSrv, r#"{"name":"db","port":1}"#, r#""port" is ignored"#),
            (Dns, r#"{"name":"a","name":"b"}"#, r#""name" twice"#),
            (EtcdKv, r#"{"endpoints":["a:1"," b:1"]}"#, "white space"),
            (EtcdKv, r#"{"dial-timeout":5}"#, "nanoseconds"),
            (EtcdKv, r#"{"password":"s3cret"}"#, r#"has no "username""#),
            (EtcdKv, r#"{"username":"a","password":"x$s3cret"}"#, "is not set"),
            (EtcdKv, r#"{"tls_config":{"ca_cert":"f"}}"#, r#""ca_cert" is ignored"#),
            (ConsulKv, r#"{"token":"s3cret\n"}"#, "white space"),
            (ConsulKv, r#"{"token_file":"/nonexistent"}"#, "/nonexistent: No such file"),
            (ConsulKv, r#"{"address":"c:1","tls_config":{}}"#, r#"without "scheme":"https""#),
        ] {
            let found = in_text(mode, text, |_| None);
            let fits = |one: &String| one.contains(warning) && !one.contains("s3cret");
            assert!(matches!(&found[..], [one] if fits(one)), "{text}: {found:?}");
        }
        let sound = r#"{"Name":"$HOST","port":4002,"comment":"x"}"#;
        assert_eq!(in_text(Dns, sound, |_| Some("db".into())), [""; 0]);
    }
}
