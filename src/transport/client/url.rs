//! Takes a URL apart: what is sent, what may be shown, and what is secret.

use super::error::{Error, ErrorKind};
use ferrolite_base::text::percent;
use ureq::http::Uri;

/// A URL without its credentials.
pub struct Target {
    pub uri: Uri,
    /// Scheme, host and port as they may be shown. The rest may hold a signature or a token.
    pub endpoint: String,
    /// The name and password before the host.
    pub credentials: Option<(String, String)>,
}

impl Target {
    /// # Errors
    /// The URL is not valid. The text does not repeat it.
    pub fn parse(url: &str) -> Result<Target, Error> {
        let invalid = |reason: &str| {
            let text = format!("the URL is not valid: {reason}");
            Error::new(ErrorKind::Invalid, text)
        };
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        let scheme = scheme.to_ascii_lowercase();
        if !matches!(scheme.as_str(), "http" | "https") {
            return Err(invalid("it must begin with http:// or https://"));
        }
        let rest = rest.split('#').next().unwrap_or_default();
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (user, host) = match authority.rsplit_once('@') {
            Some((user, host)) => (Some(user), host),
            None => (None, authority),
        };
        let slash = if path.starts_with('/') { "" } else { "/" };
        let endpoint = format!("{scheme}://{host}");
        let uri: Uri = format!("{endpoint}{slash}{path}")
            .parse()
            .map_err(|_| invalid("a character in it must be written with % and two digits"))?;
        let host_only = uri.host().unwrap_or_default();
        if host_only.is_empty() || (host != host_only && uri.port_u16().is_none()) {
            return Err(invalid("its host or its port is missing or wrong"));
        }
        let decode = |text: &str| {
            let bytes = percent::decode(text, false).ok()?;
            String::from_utf8(bytes.into_owned()).ok()
        };
        let credentials = match user {
            None => None,
            Some(user) => {
                let (name, password) = user.split_once(':').unwrap_or((user, ""));
                let both = decode(name).zip(decode(password));
                Some(both.ok_or_else(|| invalid("its name and password are not percent-encoded"))?)
            }
        };
        Ok(Target { uri, endpoint, credentials })
    }
}

/// Host and port that `uri` leads to. An IPv6 address keeps its brackets.
pub fn host_and_port(uri: &Uri) -> (&str, u16) {
    let port = if uri.scheme_str() == Some("https") { 443 } else { 80 };
    (uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(port))
}

/// The URL that the header `Location` names in the response to `url`, with the credentials of
/// `url`.
///
/// # Errors
/// It is on another host or gives up encryption, so the request must not go there.
pub fn redirected(url: &str, location: &str) -> Result<String, Error> {
    let Target { uri, endpoint, .. } = Target::parse(url)?;
    let scheme = uri.scheme_str().unwrap_or_default();
    let path = uri.path();
    let has_scheme = location.split(['/', '?']).next().is_some_and(|start| start.ends_with(':'));
    let next = Target::parse(&match location.as_bytes() {
        _ if has_scheme => location.to_owned(),
        [b'/', b'/', ..] => format!("{scheme}:{location}"),
        [b'/', ..] => format!("{endpoint}{location}"),
        [b'?', ..] => format!("{endpoint}{path}{location}"),
        _ => format!("{endpoint}{}", relative_to(path, location)),
    })?;
    let is_same_host = host_and_port(&uri).0.eq_ignore_ascii_case(host_and_port(&next.uri).0);
    if !is_same_host || scheme == "https" && next.uri.scheme_str() != Some(scheme) {
        let text =
            format!("a redirect to {} is not followed: it leaves the host or TLS", next.endpoint);
        return Err(Error::new(ErrorKind::Invalid, text).at(&endpoint));
    }
    let authority = url.split(['/', '?', '#']).nth(2).unwrap_or_default();
    let user = authority.rfind('@').map_or("", |at| &authority[..=at]);
    Ok(next.uri.to_string().replacen("://", &format!("://{user}"), 1))
}

fn relative_to(path: &str, mut relative: &str) -> String {
    fn parent(path: &str) -> &str {
        path.rsplit_once('/').unwrap_or_default().0
    }
    let mut dir = parent(path);
    while let Some((step @ ("." | ".."), rest)) = relative.split_once('/') {
        dir = if step == "." { dir } else { parent(dir) };
        relative = rest;
    }
    format!("{dir}/{relative}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_taken_out_of_a_url() {
        for (url, uri, credentials) in [
            ("http://a", "http://a/", None),
            ("HTTPS://a:1/b?c=d#e", "https://a:1/b?c=d", None),
            ("http://[::1]:8500?x", "http://[::1]:8500/?x", None),
            ("http://u:p@a/b@c", "http://a/b@c", Some(("u", "p"))),
            ("http://u%40x:p%3A%2F:@a/", "http://a/", Some(("u@x", "p:/:"))),
            ("http://u:p@ss@a/", "http://a/", Some(("u", "p@ss"))),
            ("http://u@a/", "http://a/", Some(("u", ""))),
        ] {
            let target = Target::parse(url).expect(url);
            assert_eq!(target.uri.to_string(), uri);
            let found = target.credentials.as_ref().map(|(a, b)| (a.as_str(), b.as_str()));
            assert_eq!(found, credentials, "{url}");
            assert!(uri.starts_with(&target.endpoint) && !target.endpoint.contains('@'), "{url}");
        }
    }

    #[test]
    fn an_invalid_url_is_refused_without_being_repeated() {
        for url in [
            "",
            "secret",
            "ftp://secret/",
            "//secret",
            "http://",
            "http://:80/secret",
            "http://u:secret@/",
            "http://a b/secret",
            "http://a/secret\n",
            "http://a:99999/secret",
            "http://u:secret%@a/",
        ] {
            let error = Target::parse(url).err().unwrap_or_else(|| panic!("{url} is accepted"));
            assert_eq!(error.kind(), ErrorKind::Invalid);
            assert!(!error.to_string().contains("secret"), "{error}");
        }
    }

    #[test]
    fn a_redirect_stays_on_its_host_and_keeps_its_credentials() {
        for (location, expected) in [
            ("/x?to=http://b", Some("https://u:p@a/x?to=http://b")),
            ("x", Some("https://u:p@a/b/x")),
            ("./../x", Some("https://u:p@a/x")),
            ("?e", Some("https://u:p@a/b/c?e")),
            ("//a:8/x", Some("https://u:p@a:8/x")),
            ("https://a/x", Some("https://u:p@a/x")),
            ("http://a/x", None),
            ("https://a@other/x", None),
            ("//other/x", None),
        ] {
            let found = redirected("https://u:p@a/b/c?d", location).ok();
            assert_eq!(found.as_deref(), expected, "{location}");
        }
    }

    #[test]
    fn the_port_comes_from_the_url_or_from_the_scheme() {
        for (url, expected) in [
            ("http://a", ("a", 80)),
            ("https://a", ("a", 443)),
            ("https://[::1]:8443", ("[::1]", 8443)),
        ] {
            assert_eq!(host_and_port(&url.parse().expect(url)), expected);
        }
    }
}
