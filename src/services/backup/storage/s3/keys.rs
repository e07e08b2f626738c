//! An access key, and how long it lasts.

use super::super::web::{end_of, now_s, service_time_s};
use super::super::{Error, web};
use super::xml;
use ferrolite_base::text::time::parse_us;
use ferrolite_transport::client::Answer;
use serde_json::Value;
use std::time::{Duration, Instant};

/// Keys are renewed when less than this is left.
const SPARE: Duration = Duration::from_secs(300);

#[derive(Clone, PartialEq, Eq)]
pub struct Keys {
    pub id: String,
    pub secret: String,
    pub token: Option<String>,
    /// `None`: they do not expire.
    pub renew_at: Option<Instant>,
}

impl Keys {
    /// Keys that do not expire.
    pub fn lasting(id: String, secret: String) -> Keys {
        Keys { id, secret, token: None, renew_at: None }
    }

    /// The temporary keys in a response, if it has some, and its text.
    pub fn read(response: Answer) -> Result<(Option<Keys>, String), Error> {
        // The clock of this machine may be wrong, or be set later.
        let issued_s = service_time_s(&response).unwrap_or_else(now_s);
        let text = response.text().map_err(web::failure)?;
        Ok((Keys::parse(&text, issued_s), text))
    }

    /// STS responds with XML, a container or a machine with JSON.
    fn parse(text: &str, issued_s: i64) -> Option<Keys> {
        let json: Value = serde_json::from_str(text).unwrap_or_default();
        let part = |name: &str| {
            let found = json[name].as_str().or_else(|| xml::element(text, name));
            found.map(|found| found.trim().to_owned())
        };
        let renew_at = part("Expiration").and_then(|time| parse_us(&time)).map(|ends_us| {
            let life = Duration::from_secs((ends_us / 1_000_000 - issued_s).max(0).unsigned_abs());
            end_of(life.saturating_sub(SPARE))
        });
        let token = part("Token").or_else(|| part("SessionToken"));
        Some(Keys { id: part("AccessKeyId")?, secret: part("SecretAccessKey")?, token, renew_at })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_response_of_a_machine_holds_keys_that_end() {
        let text = r#"{"Code": "Success", "AccessKeyId": "a", "SecretAccessKey": "b", "Token": "c",
                       "Expiration": "2026-01-02T03:04:05Z"}"#;
        let earliest = end_of(Duration::from_secs(3300));
        let keys = Keys::parse(text, 1_767_323_045 - 3600).expect("it holds keys");
        assert_eq!((&*keys.id, &*keys.secret, keys.token.as_deref()), ("a", "b", Some("c")));
        let latest = end_of(Duration::from_secs(3300));
        assert!(keys.renew_at.is_some_and(|at| (earliest..=latest).contains(&at)));
        assert!(Keys::parse(r#"{"Code": "Failed"}"#, 0).is_none() && Keys::parse("", 0).is_none());
    }
}
