//! HTTPS: gives the engine encrypted connections, and tells the operator about certificates and
//! refused clients.

use crate::engine::Encrypt;
use ferrolite_base::config::HttpsConfig;
use ferrolite_base::telemetry::logging::Rarely;
use ferrolite_base::telemetry::vars;
use ferrolite_base::tls::{HttpsServer, Reminder, Session};
use serde_json::{Value, json};
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;

/// Seconds between two log lines about failed handshakes. There may be very many, because anybody
/// can cause them.
const FAILURE_LINE_SECONDS: u64 = 1;

/// The encryption of the HTTP API. Any thread may use it.
pub struct Https {
    server: HttpsServer,
    config: HttpsConfig,
    reminder: Reminder,
    failure_logged: Rarely,
}

impl Https {
    /// Reads the files, and logs what is in force.
    ///
    /// # Errors
    /// What is wrong, with the name of the file.
    pub fn new(config: &HttpsConfig) -> Result<Https, String> {
        let https = Https {
            server: HttpsServer::new(config.files.clone(), config.clients.clone())?,
            config: config.clone(),
            reminder: Reminder::default(),
            failure_logged: Rarely::default(),
        };
        https.log_settings();
        https.remind();
        Ok(https)
    }

    fn log_settings(&self) {
        let HttpsConfig { files, clients } = &self.config;
        let mut line = format!(
            "secure HTTPS server enabled with cert {}, key {}",
            files.certificate.display(),
            files.key.display()
        );
        if let Some(check) = clients {
            line += &format!(", CA cert {}", check.authorities.display());
        }
        line += if clients.is_some() { ", mutual TLS enabled" } else { ", mutual TLS disabled" };
        if let Some(name) = clients.as_ref().and_then(|check| check.common_name.as_ref()) {
            line += &format!(", required client common name {name:?}");
        }
        log::info!(target: "http", "{line}");
    }

    /// The files that [`Https::reload`] reads.
    pub fn files(&self) -> Vec<PathBuf> {
        self.server.files()
    }

    /// Reads the files again. New connections use them, and those of a removed CA are closed.
    ///
    /// # Errors
    /// What is wrong. The old files then stay in force.
    pub fn reload(&self) -> Result<(), String> {
        let files = &self.config.files;
        self.server.reload()?;
        log::info!(
            target: "cert-reloader",
            "reloading certificate at {} and key at {}", files.certificate.display(), files.key.display()
        );
        self.reminder.reset();
        self.remind();
        Ok(())
    }

    pub fn days_left(&self) -> i64 {
        self.server.days_left()
    }

    pub fn expiry_alarm(&self) -> Option<String> {
        self.server.first_to_expire().alarm()
    }

    /// The part `http.tls` of `/status`.
    pub fn status(&self) -> Value {
        let HttpsConfig { files, clients } = &self.config;
        let client_auth =
            if clients.is_some() { "RequireAndVerifyClientCert" } else { "NoClientCert" };
        json!({
            "enabled": "true",
            "ca_file": clients.as_ref().map_or_else(String::new, |it| it.authorities.display().to_string()),
            "cert_days_left": self.server.days_left(),
            "cert_file": files.certificate.display().to_string(),
            "client_auth": client_auth,
            "key_file": files.key.display().to_string(),
            "next_protos": ["http/1.1"],
        })
    }

    fn remind(&self) {
        let first = self.server.first_to_expire();
        self.reminder.check("http", "clients", &first.file, first.days_left());
    }
}

impl Encrypt for Https {
    fn start(&self, stream: TcpStream) -> io::Result<Session> {
        vars::http::TLS_CERT_FETCHED.add(1);
        self.remind();
        self.server.accept(stream)
    }

    fn failed(&self, peer: SocketAddr, why: &str) {
        vars::http::TLS_HANDSHAKES_FAILED.add(1);
        if self.failure_logged.may(FAILURE_LINE_SECONDS) {
            log::warn!(target: "http", "TLS handshake with {peer} failed: {why}");
        }
    }
}
