//! This node as a client of other services: discovery, storage for backups, webhooks.

use super::material::{Certificate, CertificateFiles, certificates_in, set_common, store_of};
use super::session::Session;
use openssl::error::ErrorStack;
use openssl::ssl::{SslConnector, SslMethod, SslVerifyMode};
use std::io;
use std::net::TcpStream;

/// What a client demands and shows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientSettings {
    /// Trusted certificates as PEM text. `None`: the authorities of the system.
    pub authorities_pem: Option<Vec<u8>>,
    /// Shown to servers that demand a certificate.
    pub certificate: Option<CertificateFiles>,
    /// The name in the server's certificate. `None`: the host of the URL.
    pub server_name: Option<String>,
    /// Any certificate will do.
    pub accepts_any: bool,
}

/// Encrypts connections to servers. Any thread may use it.
pub struct Connector {
    connector: SslConnector,
    server_name: Option<String>,
}

impl Connector {
    /// # Errors
    /// What is wrong with the certificates.
    pub fn new(settings: &ClientSettings) -> Result<Connector, String> {
        let text = |error: ErrorStack| error.to_string();
        let mut builder = SslConnector::builder(SslMethod::tls_client()).map_err(text)?;
        set_common(&mut builder);
        let trusted = match &settings.authorities_pem {
            None => Vec::new(),
            Some(pem) => certificates_in(pem),
        };
        let with_system = settings.authorities_pem.is_none();
        if trusted.is_empty() && !with_system {
            return Err("the CA text contains no certificate in PEM format".to_owned());
        }
        let store = store_of(&trusted, with_system).map_err(text)?;
        builder.set_verify_cert_store(store).map_err(text)?;
        if settings.accepts_any {
            builder.set_verify(SslVerifyMode::NONE);
        }
        if let Some(files) = &settings.certificate {
            Certificate::load(files)?.install(&mut builder).map_err(text)?;
        }
        Ok(Connector { connector: builder.build(), server_name: settings.server_name.clone() })
    }

    /// Starts the encryption of a connection to `host`, which is a name or an IP address.
    ///
    /// # Errors
    /// There is no memory, or the host name is not valid.
    pub fn connect(&self, socket: TcpStream, host: &str) -> io::Result<Session> {
        let name = self.server_name.as_deref().unwrap_or(host);
        Session::connect(self.connector.configure()?.into_ssl(name)?, socket)
    }
}
