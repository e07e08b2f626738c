//! Which proxy a request goes through, from the variables that curl and most programs know:
//! `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`, in capital or small letters.

use super::error::{Error, ErrorKind};
use super::url::{Target, host_and_port};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use ureq::http::Uri;

/// The proxies for `http://` and `https://`, and the hosts that need none. Loopback addresses never
/// need one.
#[derive(Clone, Default)]
pub struct Proxies(Arc<ProxyPolicy>);

#[derive(Default)]
struct ProxyPolicy {
    http: Option<Result<Proxy, Error>>,
    https: Option<Result<Proxy, Error>>,
    direct: Vec<Direct>,
}

/// An HTTP proxy.
#[derive(Clone)]
pub struct Proxy {
    pub host: String,
    pub port: u16,
    /// The value of `Proxy-Authorization`.
    pub authorization: Option<String>,
}

/// An entry of `NO_PROXY`.
enum Direct {
    All,
    /// The address and the number of bits that count.
    Net(IpAddr, u32),
    /// A host with everything below it, and perhaps its port.
    Host(String, Option<u16>),
}

impl Proxies {
    /// No proxy at all.
    pub fn none() -> Proxies {
        Proxies::default()
    }

    /// Reads the variables of this process.
    pub fn from_environment() -> Proxies {
        Proxies::read(|name| std::env::var(name).ok())
    }

    /// `variable`: the value of an environment variable.
    pub(super) fn read(variable: impl Fn(&str) -> Option<String>) -> Proxies {
        let find = |name: &str| {
            let both = [name.to_ascii_lowercase(), name.to_owned()];
            let mut found = both
                .into_iter()
                .filter_map(|name| variable(&name).map(|value| (name, value.trim().to_owned())));
            found.find(|(_, value)| !value.is_empty())
        };
        let proxy = |name: &str| {
            let (name, value) = find(name).or_else(|| find("ALL_PROXY"))?;
            Some(Proxy::parse(&value).map_err(|error| error.at(&format!("the variable {name}"))))
        };
        let direct = find("NO_PROXY").map_or_else(Vec::new, |(_, list)| {
            list.split([',', ' ']).filter_map(Direct::parse).collect()
        });
        Proxies(Arc::new(ProxyPolicy {
            http: proxy("HTTP_PROXY"),
            https: proxy("HTTPS_PROXY"),
            direct,
        }))
    }

    /// The proxy for `uri`; `None` if the host is called directly.
    ///
    /// # Errors
    /// The variable holds something else than an HTTP proxy.
    pub(super) fn choose(&self, uri: &Uri) -> Result<Option<&Proxy>, Error> {
        let is_https = uri.scheme_str() == Some("https");
        let Some(proxy) = (if is_https { &self.0.https } else { &self.0.http }) else {
            return Ok(None);
        };
        let (host, port) = host_and_port(uri);
        let host = host.trim_matches(['[', ']', '.']).to_ascii_lowercase();
        let address: Option<IpAddr> = host.parse().ok();
        let is_here = host == "localhost" || address.is_some_and(|address| address.is_loopback());
        if is_here || self.0.direct.iter().any(|each| each.covers(&host, address, port)) {
            return Ok(None);
        }
        proxy.as_ref().map(Some).map_err(|error| Error::new(error.kind(), error))
    }
}

impl fmt::Debug for Proxies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let endpoint = |proxy: &Option<Result<Proxy, Error>>| match proxy {
            Some(Ok(proxy)) => format!("{}:{}", proxy.host, proxy.port),
            Some(Err(_)) => "invalid".to_owned(),
            None => "none".to_owned(),
        };
        f.debug_struct("Proxies")
            .field("http", &endpoint(&self.0.http))
            .field("https", &endpoint(&self.0.https))
            .finish_non_exhaustive()
    }
}

impl Proxy {
    fn parse(text: &str) -> Result<Proxy, Error> {
        let url = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
        if !url.to_ascii_lowercase().starts_with("http://") {
            let text = "only proxies of the form http://host:port are supported";
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        let target = Target::parse(&url)?;
        let (host, port) = host_and_port(&target.uri);
        let authorization = target.credentials.map(|(name, password)| {
            format!("Basic {}", STANDARD.encode(format!("{name}:{password}")))
        });
        Ok(Proxy { host: host.to_owned(), port, authorization })
    }
}

impl Direct {
    fn parse(text: &str) -> Option<Direct> {
        let text = text.trim().to_ascii_lowercase();
        if text == "*" {
            return Some(Direct::All);
        }
        let (address, bits) =
            text.split_once('/').map_or((text.as_str(), None), |(a, b)| (a, Some(b)));
        if let Ok(address) = address.trim_matches(['[', ']']).parse::<IpAddr>() {
            let all = if address.is_ipv4() { 32 } else { 128 };
            let bits = bits.map_or(Some(all), |bits| bits.parse().ok())?;
            return (bits <= all).then_some(Direct::Net(address, bits));
        }
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) => (host, Some(port.parse().ok()?)),
            None => (text.as_str(), None),
        };
        let host = host.trim_start_matches('*').trim_matches('.');
        (!host.is_empty()).then(|| Direct::Host(host.to_owned(), port))
    }

    /// `host`: in small letters, without brackets; `address`: what it says if it is an IP address.
    fn covers(&self, host: &str, address: Option<IpAddr>, port: u16) -> bool {
        match self {
            Direct::All => true,
            Direct::Net(net, bits) => match (net, address) {
                (IpAddr::V4(net), Some(IpAddr::V4(address))) => {
                    (net.to_bits() ^ address.to_bits()).checked_shr(32 - bits).unwrap_or(0) == 0
                }
                (IpAddr::V6(net), Some(IpAddr::V6(address))) => {
                    (net.to_bits() ^ address.to_bits()).checked_shr(128 - bits).unwrap_or(0) == 0
                }
                _ => false,
            },
            Direct::Host(name, only) => {
                let is_below =
                    || host.strip_suffix(name.as_str()).is_some_and(|rest| rest.ends_with('.'));
                only.is_none_or(|only| only == port) && (host == name || is_below())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxies(variables: &[(&str, &str)]) -> Proxies {
        Proxies::read(|wanted| {
            let found = variables.iter().find(|(name, _)| *name == wanted);
            found.map(|(_, value)| (*value).to_owned())
        })
    }

    fn choose(proxies: &Proxies, url: &str) -> Option<(String, u16)> {
        let chosen = proxies.choose(&url.parse().expect(url)).expect("valid");
        chosen.map(|proxy| (proxy.host.clone(), proxy.port))
    }

    #[test]
    fn the_scheme_decides_which_variable_counts() {
        let all = proxies(&[
            ("http_proxy", "http://small:1"),
            ("HTTP_PROXY", "http://capital:2"),
            ("ALL_PROXY", "rest:3/"),
            ("HTTPS_PROXY", " "),
        ]);
        assert_eq!(choose(&all, "http://a/"), Some(("small".to_owned(), 1)));
        assert_eq!(choose(&all, "https://a/"), Some(("rest".to_owned(), 3)));
        assert_eq!(choose(&proxies(&[("HTTP_PROXY", "p")]), "https://a/"), None);
        assert_eq!(
            choose(&proxies(&[("HTTP_PROXY", "p")]), "http://a/"),
            Some(("p".to_owned(), 80))
        );
        assert_eq!(choose(&Proxies::none(), "http://a/"), None);
    }

    #[test]
    fn an_empty_variable_does_not_hide_the_one_in_capitals() {
        let all = proxies(&[
            ("http_proxy", ""),
            ("HTTP_PROXY", "p"),
            ("no_proxy", ""),
            ("NO_PROXY", "a"),
        ]);
        assert_eq!(choose(&all, "http://a/"), None);
        assert_eq!(choose(&all, "http://b/"), Some(("p".to_owned(), 80)));
    }

    #[test]
    fn some_hosts_need_no_proxy() {
        let list =
            "example.com, .dot.org,*.star.org,10.0.0.0/8,port.org:81,[fd00::]/8,1.2.3.4,,x/y";
        let some = proxies(&[("all_proxy", "p:1"), ("no_proxy", list)]);
        for (url, is_direct) in [
            ("http://example.com/", true),
            ("https://EXAMPLE.com:8443/", true),
            ("http://a.example.com./", true),
            ("http://anexample.com/", false),
            ("http://dot.org/", true),
            ("http://a.star.org/", true),
            ("http://port.org:81/", true),
            ("http://port.org/", false),
            ("http://10.1.2.3/", true),
            ("http://11.1.2.3/", false),
            ("http://1.2.3.4/", true),
            ("http://1.2.3.5/", false),
            ("http://[fd12::1]/", true),
            ("http://[fe80::1]/", false),
            ("http://localhost/", true),
            ("http://127.0.0.9/", true),
            ("http://[::1]:8500/", true),
        ] {
            assert_eq!(choose(&some, url).is_none(), is_direct, "{url}");
        }
        let none = proxies(&[("all_proxy", "p:1"), ("NO_PROXY", "*")]);
        assert_eq!(choose(&none, "http://a/"), None);
        let net = proxies(&[("all_proxy", "p:1"), ("NO_PROXY", "0.0.0.0/0")]);
        assert_eq!(choose(&net, "http://9.9.9.9/"), None);
    }

    #[test]
    fn a_proxy_that_cannot_be_used_is_an_error_without_its_password() {
        for url in ["socks5://u:secret@p:1", "https://u:secret@p", "http://u:secret@"] {
            let bad = proxies(&[("ALL_PROXY", url)]);
            let error = bad.choose(&"http://a/".parse().expect("valid")).err().expect(url);
            let text = format!("{error} {bad:?}");
            assert!(text.contains("the variable ALL_PROXY") && !text.contains("secret"), "{text}");
        }
        let good = proxies(&[("ALL_PROXY", "http://u:secret@p")]);
        assert!(!format!("{good:?}").contains("secret"));
        let uri = "http://a/".parse().expect("valid");
        let proxy = good.choose(&uri).expect("valid").expect("there is one");
        assert_eq!(proxy.authorization.as_deref(), Some("Basic dTpzZWNyZXQ="));
    }
}
