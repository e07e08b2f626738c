//! HTTPS for the API: its certificate, and what it demands of clients.

use super::chain::FirstToExpire;
use super::clients::Clients;
use super::error::SetupError;
use super::material::{Certificate, CertificateFiles, ClientCheck, demand_client, set_common};
use super::session::Session;
use super::trust::Trust;
use openssl::ssl::{AlpnError, Ssl, SslAcceptor, SslContext, SslMethod, SslMode, SslOptions};
use parking_lot::RwLock;
use std::io;
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::Arc;

/// The protocol that is offered to clients, as ALPN encodes it (RFC 7301).
const HTTP_1_1: &[u8] = b"\x08http/1.1";
/// The cipher suites for TLS 1.2, all with elliptic curves. Those without cost the server a
/// multiple, and no client of today needs them.
const SUITES_1_2: &str = "ECDHE-ECDSA-AES128-GCM-SHA256:ECDHE-RSA-AES128-GCM-SHA256:\
    ECDHE-ECDSA-AES256-GCM-SHA384:ECDHE-RSA-AES256-GCM-SHA384:\
    ECDHE-ECDSA-CHACHA20-POLY1305:ECDHE-RSA-CHACHA20-POLY1305";
/// The groups for the exchange of keys, for the same reason.
const GROUPS: &str = "X25519:P-256:P-384";
/// Comes before them where the library has it (OpenSSL 3.5). It also protects against quantum
/// computers. New clients offer it first, and their second offer may be the costly P-384.
const HYBRID_GROUP: &str = "X25519MLKEM768";
/// Most sessions that the server remembers itself: those of clients that cannot keep a ticket.
const SESSIONS_MAX: i32 = 256;

/// Encrypts the connections of clients. Any thread may use it.
pub struct HttpsServer {
    files: CertificateFiles,
    clients: Option<ClientCheck>,
    current: RwLock<(SslContext, FirstToExpire)>,
    open: Arc<Clients>,
}

impl HttpsServer {
    /// Reads the files. `clients`: what clients must show; `None` if they need no certificate.
    ///
    /// # Errors
    /// What is wrong, with the name of the file.
    pub fn new(
        files: CertificateFiles,
        clients: Option<ClientCheck>,
    ) -> Result<HttpsServer, String> {
        let current = RwLock::new(context(&files, clients.as_ref())?);
        let open = Arc::new(Clients::new(trust(clients.as_ref())?));
        Ok(HttpsServer { files, clients, current, open })
    }

    /// Starts the encryption of a new connection.
    ///
    /// # Errors
    /// There is no memory.
    pub fn accept(&self, socket: TcpStream) -> io::Result<Session> {
        // The opposite order of a reload, so that the trust is never newer than the context.
        let trust = self.clients.as_ref().map(|_| self.open.trust());
        let session = Session::accept(Ssl::new(&self.current.read().0)?, socket)?;
        let Some(trust) = trust else { return Ok(session) };
        let open = Arc::clone(&self.open);
        Ok(session.admitted_by(Box::new(move |socket, peer_identity| {
            open.add(socket, peer_identity, &trust)
        })))
    }

    /// Reads the files again. New connections use them, and those of a removed CA are closed.
    ///
    /// # Errors
    /// What is wrong. The certificate that was in use stays in use.
    pub fn reload(&self) -> Result<(), String> {
        let new = context(&self.files, self.clients.as_ref())?;
        let trust = trust(self.clients.as_ref())?;
        *self.current.write() = new;
        if let closed @ 1.. = self.open.replace(trust) {
            log::warn!(target: "http", "closed {closed} connections of clients whose CA was removed");
        }
        Ok(())
    }

    /// The files that [`HttpsServer::reload`] reads.
    pub fn files(&self) -> Vec<PathBuf> {
        let authorities = self.clients.as_ref().map(|check| check.authorities.clone());
        [self.files.certificate.clone(), self.files.key.clone()]
            .into_iter()
            .chain(authorities)
            .collect()
    }

    pub fn first_to_expire(&self) -> FirstToExpire {
        self.current.read().1.clone()
    }

    /// Whole days until the certificate or its chain ends; negative if it has ended.
    pub fn days_left(&self) -> i64 {
        self.current.read().1.days_left()
    }
}

fn trust(clients: Option<&ClientCheck>) -> Result<Trust, SetupError> {
    clients.map_or(Ok(Trust::Anybody), |check| Trust::authorities(Some(&check.authorities)))
}

fn context(
    files: &CertificateFiles,
    clients: Option<&ClientCheck>,
) -> Result<(SslContext, FirstToExpire), SetupError> {
    let certificate = Certificate::load(files)?;
    // The recommendation of Mozilla for servers with clients of all kinds: TLS 1.2 and newer.
    let mut builder = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls_server())?;
    set_common(&mut builder);
    builder.set_cipher_list(SUITES_1_2)?;
    builder
        .set_groups_list(&format!("{HYBRID_GROUP}:{GROUPS}"))
        .or_else(|_| builder.set_groups_list(GROUPS))?;
    builder.set_session_cache_size(SESSIONS_MAX);
    // Clients get the chain that is in the file. Otherwise OpenSSL looks for one in each handshake.
    builder.set_mode(SslMode::NO_AUTO_CHAIN);
    // Many clients close the connection without a farewell. A request has its length.
    builder.set_options(SslOptions::IGNORE_UNEXPECTED_EOF);
    certificate.install(&mut builder).map_err(SetupError::file(&files.certificate))?;
    builder.set_alpn_select_callback(|_, offered| {
        openssl::ssl::select_next_proto(HTTP_1_1, offered).ok_or(AlpnError::NOACK)
    });
    // Without a context, OpenSSL resumes no session that has a client's certificate.
    builder.set_session_id_context(b"ferrolite")?;
    if let Some(check) = clients {
        demand_client(&mut builder, check)?;
    }
    let ca_file = clients.map(|check| &*check.authorities);
    let first = FirstToExpire::find(&certificate.chain, &files.certificate, ca_file)?;
    Ok((builder.build().into_context(), first))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::testing::{Pki, pair};
    use crate::tls::tests::shake;

    #[test]
    fn clients_may_use_each_group_that_the_library_has() {
        let pki = Pki::create();
        let server = HttpsServer::new(pki.issue("localhost"), None).expect("valid");
        let hybrid = (openssl::version::number() >= 0x3050_0000).then_some("X25519MLKEM768");
        for group in ["X25519", "P-256", "P-384"].into_iter().chain(hybrid) {
            let mut client = SslContext::builder(SslMethod::tls_client()).expect("memory");
            client.set_groups_list(group).expect("the library has it");
            let (ssl, (one, two)) = (Ssl::new(&client.build()).expect("memory"), pair());
            let caller = Session::connect(ssl, one).expect("memory");
            shake(caller, server.accept(two).expect("memory")).expect(group);
        }
    }
}
