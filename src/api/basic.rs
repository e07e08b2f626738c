//! Reads the credentials of a request from its `Authorization` header: HTTP Basic (RFC 7617), or a
//! bearer token (RFC 6750) with the same content, for clients that know only tokens.

use crate::engine::Headers;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ferrolite_base::auth::Credentials;

const AUTHORIZATION: &str = "Authorization";
const SCHEMES: [&str; 2] = ["Basic ", "Bearer "];

/// The name and password of a request. Without a valid header the caller is anonymous.
pub fn caller(headers: &Headers) -> Credentials {
    headers.get(AUTHORIZATION).and_then(decode).unwrap_or_default()
}

fn decode(value: &str) -> Option<Credentials> {
    let encoded = SCHEMES.iter().find_map(|known| {
        let (scheme, rest) = value.split_at_checked(known.len())?;
        scheme.eq_ignore_ascii_case(known).then_some(rest)
    })?;
    of_token(encoded)
}

/// The name and password in a token: base64 of `name:password`.
pub fn of_token(encoded: &str) -> Option<Credentials> {
    Credentials::of_pair(str::from_utf8(&STANDARD.decode(encoded).ok()?).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::auth::CREDENTIAL_BYTES_MAX;

    fn read(value: &str) -> Option<(String, String)> {
        let caller =
            caller(&Headers(vec![("authorization".to_owned(), value.as_bytes().to_vec())]));
        (!caller.is_anonymous())
            .then(|| (caller.username().to_owned(), caller.password().to_owned()))
    }

    fn basic(text: &[u8]) -> String {
        format!("Basic {}", STANDARD.encode(text))
    }

    #[test]
    fn the_first_colon_separates_name_and_password() {
        for (text, username, password) in [
            ("bob:secret", "bob", "secret"),
            ("bob:", "bob", ""),
            ("bob:a:b", "bob", "a:b"),
            ("b\u{fc}b:p\u{e4}ss", "b\u{fc}b", "p\u{e4}ss"),
            (" bob : x ", " bob ", " x "),
        ] {
            assert_eq!(
                read(&basic(text.as_bytes())),
                Some((username.to_owned(), password.to_owned())),
                "{text}"
            );
        }
        for value in ["bAsIc Ym9iOnNlY3JldA==", "Bearer Ym9iOnNlY3JldA=="] {
            assert_eq!(read(value), Some(("bob".to_owned(), "secret".to_owned())), "{value}");
        }
    }

    #[test]
    fn an_invalid_header_means_an_anonymous_caller() {
        for value in [
            "",
            "Basic",
            "Basic ",
            "Basic !!!",
            "Basic  Ym9iOnNlY3JldA==",
            "Basic Ym9iOnNlY3JldA",
            "Basic\u{e4}Ym9iOnNlY3JldA==",
            "Bearer",
            "Bearer None",
            "BearerYm9iOnNlY3JldA==",
            "Ym9iOnNlY3JldA==",
        ] {
            assert_eq!(read(value), None, "{value}");
        }
        assert_eq!(read(&basic(b"bob")), None, "no colon");
        assert_eq!(read(&basic(b":secret")), None, "no name");
        assert_eq!(read(&basic(b"bob:\xff")), None, "no UTF-8");
        assert_eq!(
            read(&basic(format!("bob:{}", "x".repeat(CREDENTIAL_BYTES_MAX + 1)).as_bytes())),
            None,
            "too long"
        );
        assert!(caller(&Headers::default()).is_anonymous());
    }
}
