//! Splits and checks `host:port` texts by the rules of Go's `net.SplitHostPort`. Pure functions;
//! nothing here resolves a name.

use std::net::{IpAddr, SocketAddr};

/// Splits `host:port`, such as `localhost:4001`, `:4001` or `[::1]:4001`. It does not check whether
/// the parts are a valid host and port. `None` if there is no port, or if the colons do not show
/// where the port begins.
pub fn split_host_port(text: &str) -> Option<(&str, &str)> {
    let (host, port) = match text.strip_prefix('[') {
        Some(bracketed) => bracketed
            .split_once(']')
            .and_then(|(host, rest)| Some((host, rest.strip_prefix(':')?)))?,
        None => text.rsplit_once(':')?,
    };
    let host_may_have_colons = text.starts_with('[');
    let has_bracket = |part: &str| part.contains(['[', ']']);
    if (!host_may_have_colons && host.contains(':'))
        || port.contains(':')
        || has_bracket(host)
        || has_bracket(port)
    {
        return None;
    }
    Some((host, port))
}

/// True for the addresses that mean "every interface" (`0.0.0.0`, `::`). No client can connect to
/// them.
pub fn is_unspecified(host: &str) -> bool {
    // An IPv6 zone (`%eth0` in `::%eth0`) is not part of the address.
    let address = host.split_once('%').map_or(host, |(address, _)| address);
    match address.parse::<IpAddr>() {
        Ok(IpAddr::V6(v6)) => {
            v6.is_unspecified() || v6.to_ipv4_mapped().is_some_and(|v4| v4.is_unspecified())
        }
        Ok(v4) => v4.is_unspecified(),
        Err(_) => false,
    }
}

/// Whether `host` is a name that other machines would resolve differently: `found`, the addresses
/// that this machine finds for it, are all loopback addresses. Debian, for example, writes the
/// machine's own name with such an address into `/etc/hosts`. False for `localhost` and for plain
/// addresses, because a user who gives them wants a loopback address.
pub fn is_only_here(host: &str, found: &[SocketAddr]) -> bool {
    let host = host.to_ascii_lowercase();
    let is_meant = host.is_empty()
        || host.parse::<IpAddr>().is_ok()
        || host.contains("localhost")
        || host == "ip6-loopback";
    !is_meant && !found.is_empty() && found.iter().all(|address| address.ip().is_loopback())
}

/// True for a decimal port number from 0 to 65535.
pub fn is_port(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit()) && text.parse::<u16>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_and_port_are_split_like_in_go() {
        for (text, parts) in [
            ("localhost:4001", Some(("localhost", "4001"))),
            (":4001", Some(("", "4001"))),
            ("localhost:", Some(("localhost", ""))),
            (":", Some(("", ""))),
            ("[::1]:4001", Some(("::1", "4001"))),
            ("[]:1", Some(("", "1"))),
            ("http://x", Some(("http", "//x"))),
            ("localhost", None),
            ("", None),
            ("::1", None),
            ("::1:4001", None),
            ("a:b:c", None),
            ("[::1]", None),
            ("[::1]4001", None),
            ("[::1]:4:5", None),
            ("[::1:4001", None),
            ("a]:1", None),
            ("[[a]]:1", None),
        ] {
            assert_eq!(split_host_port(text), parts, "{text}");
        }
    }

    #[test]
    fn only_a_host_name_with_nothing_but_loopback_addresses_is_reported() {
        let found = |texts: &[&str]| {
            texts.iter().map(|text| text.parse().expect("valid")).collect::<Vec<SocketAddr>>()
        };
        let here = found(&["127.0.1.1:4001"]);
        assert!(is_only_here("host1", &here) && is_only_here("db.example.com", &here));
        for host in ["localhost", "LocalHost", "ip6-localhost", "127.0.1.1", "::1", ""] {
            assert!(!is_only_here(host, &here), "{host}");
        }
        assert!(!is_only_here("host1", &found(&["127.0.1.1:4001", "10.0.0.7:4001"])));
        assert!(!is_only_here("host1", &[]));
    }

    #[test]
    fn unspecified_addresses_and_port_numbers_are_recognised() {
        for host in ["0.0.0.0", "::", "::ffff:0.0.0.0", "0:0:0:0:0:0:0:0"] {
            assert!(is_unspecified(host), "{host}");
        }
        for host in ["", "localhost", "127.0.0.1", "::1", "0.0.0", "0"] {
            assert!(!is_unspecified(host), "{host}");
        }
        assert!(is_port("0") && is_port("65535"));
        for text in ["", "65536", "-1", "+1", "x", "//x", "99999999999999999999"] {
            assert!(!is_port(text), "{text}");
        }
    }
}
