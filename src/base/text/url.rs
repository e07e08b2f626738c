//! Shows a URL without what may be secret in it.

/// The text that replaces a secret.
pub(crate) const HIDDEN: &str = "<hidden>";

/// Keeps only scheme, host and port: a webhook's token is often its path. Any other text stays.
///
/// `https://user:password@host/path?token=x` becomes `https://<hidden>@host/<hidden>`.
pub fn without_secrets(text: &str) -> String {
    let Some((scheme, rest)) = text.split_once("://") else { return text.to_owned() };
    let (authority, tail) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    // What looks like the host may be the start of a password that has a slash.
    if tail.contains('@') {
        return format!("{scheme}://{HIDDEN}");
    }
    let authority = match authority.rsplit_once('@') {
        Some((_, host)) => format!("{HIDDEN}@{host}"),
        None => authority.to_owned(),
    };
    match tail {
        "" | "/" => format!("{scheme}://{authority}{tail}"),
        _ => format!("{scheme}://{authority}/{HIDDEN}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_scheme_host_and_port_are_shown() {
        for (url, shown) in [
            ("/etc/cdc.json", "/etc/cdc.json"),
            ("https://h:1", "https://h:1"),
            ("https://h/", "https://h/"),
            ("https://h/hooks/secret", "https://h/<hidden>"),
            ("https://h?secret", "https://h/<hidden>"),
            ("https://h#secret", "https://h/<hidden>"),
            ("https://u:sec@ret@[::1]:2", "https://<hidden>@[::1]:2"),
            ("https://u:sec/ret@h", "https://<hidden>"),
        ] {
            assert_eq!(without_secrets(url), shown);
        }
    }
}
