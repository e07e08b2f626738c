//! The flags with which `bench` and `status` log in to a node, and trust its certificate.

use super::command::{Flag, Given, flag, switch};
use crate::client::TlsSettings;
use crate::tls::CertificateFiles;
use anyhow::{Context, Result, bail};

pub(super) const USER: Flag =
    flag("user", "NAME:PASSWORD", "Credentials for basic authentication.")
        .begins("Authentication and TLS");
pub(super) const CA_CERT: Flag =
    flag("ca-cert", "FILE", "Trust only servers with a certificate of this CA.");
pub(super) const CERT: Flag = flag("cert", "FILE", "The client certificate for mTLS. Needs -key.");
pub(super) const KEY: Flag = flag("key", "FILE", "The private key of -cert.");
pub(super) const INSECURE: Flag = switch("insecure", "Accept any certificate.");

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Access {
    /// Name and password. Those in a URL take precedence.
    pub credentials: Option<(String, String)>,
    pub tls: TlsSettings,
}

/// `what` names the text in the error, which must not quote a password.
pub(super) fn credentials(what: &str, text: &str) -> Result<(String, String)> {
    let pair = text.split_once(':').with_context(|| format!("{what} must be NAME:PASSWORD"))?;
    Ok((pair.0.to_owned(), pair.1.to_owned()))
}

impl Access {
    pub fn of(given: &Given) -> Result<Access> {
        let file = |name| match given.value(name) {
            Some("") => bail!("-{name} needs a value"),
            path => Ok(path),
        };
        let read = |path| std::fs::read(path).with_context(|| format!("-ca-cert {path}"));
        let certificate = match (file("cert")?, file("key")?) {
            (None, None) => None,
            (Some(certificate), Some(key)) => {
                Some(CertificateFiles { certificate: certificate.into(), key: key.into() })
            }
            _ => bail!("-cert and -key must be given together"),
        };
        let tls = TlsSettings {
            authorities_pem: file("ca-cert")?.map(read).transpose()?,
            certificate,
            accepts_any: given.has("insecure"),
            ..TlsSettings::default()
        };
        let credentials = given.value("user").map(|it| credentials("-user", it)).transpose()?;
        Ok(Access { credentials, tls })
    }
}
