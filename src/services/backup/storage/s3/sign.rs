//! Signs requests (AWS Signature Version 4, in the header `Authorization`). A pure function.

use super::super::Error;
use super::keys::Keys;
use ferrolite_base::text::time::compact_utc;
use ferrolite_base::tls::digest::{hmac_sha256, sha256};

/// A request. The path is percent-encoded; so are names and values in the query.
pub struct Unsigned<'a> {
    pub service: &'a str,
    pub method: &'a str,
    pub host: &'a str,
    pub path: &'a str,
    pub query: &'a str,
    pub body: &'a [u8],
}

/// The scheme, the host as it is signed, and the path without a slash at its end.
pub fn split_url(url: &str) -> (&str, &str, &str) {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    // A client leaves out the usual port when it names the host, and the signature covers that.
    let usual_port = if scheme == "https" { ":443" } else { ":80" };
    (scheme, host.strip_suffix(usual_port).unwrap_or(host), path.trim_end_matches('/'))
}

/// Adds to `headers` what proves that the request is ours. All of them must be sent, and no other
/// one whose name begins with `x-amz-`. Names are in small letters.
///
/// # Errors
/// The secret cannot be used as a key.
pub fn sign(
    request: &Unsigned<'_>,
    headers: &mut Vec<(String, String)>,
    keys: &Keys,
    region: &str,
    unix_s: i64,
) -> Result<(), Error> {
    let Unsigned { service, method, host, path, query, body } = request;
    let time = compact_utc(unix_s);
    let body_hash = hex::encode(sha256(body));
    headers.push(("x-amz-date".to_owned(), time.clone()));
    headers.push(("x-amz-content-sha256".to_owned(), body_hash.clone()));
    if let Some(token) = &keys.token {
        headers.push(("x-amz-security-token".to_owned(), token.clone()));
    }
    let mut signed: Vec<(&str, &str)> =
        headers.iter().map(|(name, value)| (name.as_str(), value.trim())).collect();
    signed.push(("host", host));
    signed.sort_unstable();
    let lines: String = signed.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
    let names: Vec<&str> = signed.iter().map(|(name, _)| *name).collect();
    let names = names.join(";");
    let canonical = format!("{method}\n{path}\n{query}\n{lines}\n{names}\n{body_hash}");
    let day = &time[..8];
    let scope = format!("{day}/{region}/{service}/aws4_request");
    let text =
        format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hex::encode(sha256(canonical.as_bytes())));
    let mut key = format!("AWS4{}", keys.secret).into_bytes();
    for part in [day, region, *service, "aws4_request"] {
        key = hmac_sha256(&key, part.as_bytes()).map_err(Error::refused)?;
    }
    let signature = hex::encode(hmac_sha256(&key, text.as_bytes()).map_err(Error::refused)?);
    let id = &keys.id;
    let value = format!(
        "AWS4-HMAC-SHA256 Credential={id}/{scope},SignedHeaders={names},Signature={signature}"
    );
    headers.push(("authorization".to_owned(), value));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example "GET Object" of Amazon's documentation.
    #[test]
    fn the_signature_is_that_of_the_published_example() {
        let request = Unsigned {
            service: "s3",
            method: "GET",
            host: "examplebucket.s3.amazonaws.com",
            path: "/test.txt",
            query: "",
            body: b"",
        };
        let keys = Keys::lasting(
            "AKIAIOSFODNN7EXAMPLE".to_owned(),
            "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".to_owned(),
        );
        let mut headers = vec![("range".to_owned(), "bytes=0-9".to_owned())];
        sign(&request, &mut headers, &keys, "us-east-1", 1_369_353_600).expect("a valid key");
        let (_, value) = headers.pop().expect("the last header");
        let expected = "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41";
        assert!(value.ends_with(expected), "{value}");
    }
}
