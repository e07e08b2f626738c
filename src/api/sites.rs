//! Refuses requests that a page of another site made a browser send. Whoever opens a hostile
//! page while a node runs on their machine must not lose data, even if the node has no users.
//!
//! Browsers say where a request comes from; other programs do not, and are not checked. Pure
//! functions.

use crate::engine::Headers;
use ferrolite_base::config::HttpConfig;
use std::net::IpAddr;

/// Names that nobody can register, so that no stranger decides to which machine they lead.
const LOCAL_SUFFIXES: [&str; 6] =
    [".localhost", ".local", ".lan", ".internal", ".home.arpa", ".svc"];

/// Why a write is refused that a page of another site may have sent. `None`: it is not from another
/// site, as far as one can see.
pub fn refusal(config: &HttpConfig, method: &str, headers: &Headers) -> Option<String> {
    let origin = headers.get("Origin");
    // What only reads is harmless, because the browser does not show the response to the other
    // site.
    if is_allowed(config, headers) || matches!(method, "GET" | "HEAD" | "OPTIONS") {
        return None;
    }
    let is_own = match (headers.get("Sec-Fetch-Site"), origin) {
        (Some(site), _) => matches!(site, "same-origin" | "none"),
        (None, Some(origin)) => {
            authority(origin).eq_ignore_ascii_case(headers.get("Host").unwrap_or_default())
        }
        (None, None) => true,
    };
    let origin = origin.unwrap_or("another site");
    (!is_own).then(|| format!("a page of {origin} may not write here: see -http-allow-origin"))
}

/// Why a browser is refused that asks for this node by a strange name. The owner of a name can let
/// it lead to this machine, and then his page counts as the node's own.
///
/// Only a right password proves that the name is good: a browser gives it only to the name for
/// which the user typed it. Wrong ones prove nothing, because the page can make them up.
pub fn host_refusal(config: &HttpConfig, headers: &Headers) -> Option<String> {
    let host = headers.get("Host").unwrap_or_default();
    let is_browser = headers.get("Origin").is_some()
        || headers.get("Sec-Fetch-Site").is_some()
        || headers.get("User-Agent").is_some_and(|agent| agent.starts_with("Mozilla/"));
    if !is_browser || is_allowed(config, headers) || is_known(config, host) {
        return None;
    }
    let name = without_port(host);
    Some(format!(
        "unknown host name {name}: use its address, or start it with -http-allow-origin \
         http://{host}"
    ))
}

fn is_allowed(config: &HttpConfig, headers: &Headers) -> bool {
    let allowed = config.allow_origin.as_deref();
    allowed == Some("*") || allowed.is_some() && allowed == headers.get("Origin")
}

/// `host:port` of an origin such as `http://host:port`.
fn authority(origin: &str) -> &str {
    origin.split_once("://").map_or("", |(_, authority)| authority)
}

fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    }
}

fn is_known(config: &HttpConfig, host: &str) -> bool {
    let name = without_port(host).trim_end_matches('.').to_ascii_lowercase();
    let own = [&config.addr, &config.adv_addr];
    !name.contains('.')
        || name.parse::<IpAddr>().is_ok()
        || name.starts_with('[')
        || LOCAL_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
        || own.iter().any(|own| without_port(own).eq_ignore_ascii_case(&name))
        || config.allow_origin.as_deref().is_some_and(|origin| authority(origin) == host)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn config(allow_origin: Option<&str>) -> HttpConfig {
        HttpConfig {
            addr: "0.0.0.0:4001".to_owned(),
            adv_addr: "db.example.com:4001".to_owned(),
            https: None,
            allow_origin: allow_origin.map(str::to_owned),
            body_bytes_max: 0,
            conns_max: 0,
            workers_max: 1,
            shutdown_timeout: Duration::ZERO,
        }
    }

    fn is_refused(config: &HttpConfig, method: &str, headers: &[(&str, &str)]) -> bool {
        let headers =
            headers.iter().map(|(name, value)| ((*name).to_owned(), value.as_bytes().to_vec()));
        let headers = Headers(headers.collect());
        refusal(config, method, &headers).or_else(|| host_refusal(config, &headers)).is_some()
    }

    #[test]
    fn a_page_of_another_site_cannot_write() {
        let config = config(None);
        for (headers, refused) in [
            (&[("Host", "localhost:4001")][..], false),
            (&[("Host", "localhost:4001"), ("Origin", "http://localhost:4001")], false),
            (&[("Host", "localhost:4001"), ("Origin", "http://localhost:3000")], true),
            (&[("Host", "localhost:4001"), ("Origin", "https://evil.example")], true),
            (&[("Host", "localhost:4001"), ("Origin", "null")], true),
            (&[("Host", "localhost:4001"), ("Sec-Fetch-Site", "cross-site")], true),
            (&[("Host", "localhost:4001"), ("Sec-Fetch-Site", "same-site")], true),
            // A proxy in front of the node may change the host, but not what the browser says.
            (
                &[
                    ("Host", "localhost:4001"),
                    ("Origin", "https://db.example.com"),
                    ("Sec-Fetch-Site", "same-origin"),
                ],
                false,
            ),
        ] {
            assert_eq!(is_refused(&config, "POST", headers), refused, "{headers:?}");
            assert!(!is_refused(&config, "GET", headers), "{headers:?}");
        }
    }

    #[test]
    fn an_origin_that_is_allowed_can_write() {
        let headers = [("Host", "localhost:4001"), ("Origin", "https://app.example")];
        assert!(is_refused(&config(Some("https://other.example")), "POST", &headers));
        assert!(!is_refused(&config(Some("https://app.example")), "POST", &headers));
        assert!(!is_refused(&config(Some("*")), "POST", &headers));
    }

    #[test]
    fn a_browser_must_use_a_name_that_no_stranger_controls() {
        let config = config(None);
        for (host, refused) in [
            ("localhost:4001", false),
            ("127.0.0.1:4001", false),
            ("[::1]:4001", false),
            ("raspberrypi:4001", false),
            ("raspberrypi.local:4001", false),
            ("db.example.com:4001", false),
            ("DB.example.com", false),
            ("rebound.evil.example:4001", true),
        ] {
            let browser = [("Host", host), ("User-Agent", "Mozilla/5.0")];
            assert_eq!(is_refused(&config, "GET", &browser), refused, "{host}");
            assert!(
                !is_refused(&config, "GET", &[("Host", host), ("User-Agent", "curl/8")]),
                "{host}"
            );
        }
    }
}
