//! Encryption between nodes: with certificates, or with the cluster key alone.

use super::advice;
use super::chain::FirstToExpire;
use super::error::SetupError;
use super::expiry::Reminder;
use super::key::ClusterKeys;
use super::material::{
    Certificate, CertificateFiles, ClientCheck, demand_client, read_certificates, set_common,
    store_of,
};
use super::outgoing::{calling, client_context};
use super::session::Session;
use super::trust::{Trust, note_key};
use crate::telemetry::vars;
use openssl::error::ErrorStack;
use openssl::ssl::{
    Ssl, SslAcceptor, SslContext, SslContextBuilder, SslMethod, SslOptions, SslVerifyMode,
    SslVersion,
};
use parking_lot::{Mutex, RwLock};
use std::fmt;
use std::io;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The cipher suites for a cluster key. With a key that was exchanged beforehand, OpenSSL needs
/// suites that hash with SHA-256.
const KEY_SUITES: &str = "TLS_AES_128_GCM_SHA256:TLS_CHACHA20_POLY1305_SHA256";

/// The permission bits that let others than the owner of a file read it.
const READABLE_BY_OTHERS: u32 = 0o044;

/// How nodes show their certificates to each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCertificates {
    /// Shown to the nodes that call this one, and to those that it calls.
    pub own: CertificateFiles,
    /// The PEM file of the authorities of all nodes. `None`: those of the system.
    pub authorities: Option<PathBuf>,
    /// What callers must show; `None` if they need no certificate.
    pub callers: Option<ClientCheck>,
    /// The name in the certificates of all other nodes. `None`: the host name that is called.
    pub server_name: Option<String>,
    /// `false`: any certificate of the node that is called will do.
    pub verifies: bool,
}

/// Encrypts the connections between nodes. Any thread may use it.
pub struct NodeTls {
    credentials: Credentials,
    current: RwLock<Contexts>,
    reminder: Reminder,
    /// The hash of the key or certificate files, to notice a change.
    digest: Mutex<blake3::Hash>,
    watchers: Mutex<Vec<Box<dyn Fn() + Send>>>,
}

enum Credentials {
    Certificates(NodeCertificates),
    KeyFile(PathBuf),
}

struct Contexts {
    incoming: SslContext,
    outgoing: Outgoing,
    end: Option<FirstToExpire>,
    callers: Trust,
    called: Trust,
}

enum Outgoing {
    Certificates(SslContext),
    /// One for each key, the newest first.
    Keys(Vec<SslContext>),
}

impl NodeTls {
    /// # Errors
    /// What is wrong with the files, with the name of the file.
    pub fn with_certificates(settings: NodeCertificates) -> Result<NodeTls, String> {
        Ok(NodeTls::new(Credentials::Certificates(settings))?)
    }

    /// # Errors
    /// What is wrong with the key file.
    pub fn with_key_file(path: PathBuf) -> Result<NodeTls, String> {
        Ok(NodeTls::new(Credentials::KeyFile(path))?)
    }

    fn new(credentials: Credentials) -> Result<NodeTls, SetupError> {
        let digest = Mutex::new(credentials.digest());
        let current = RwLock::new(credentials.read()?);
        let tls = NodeTls {
            credentials,
            current,
            reminder: Default::default(),
            digest,
            watchers: Default::default(),
        };
        tls.remind();
        Ok(tls)
    }

    /// Starts the encryption of a connection from another node.
    ///
    /// # Errors
    /// There is no memory.
    pub fn accept(&self, socket: impl Into<Arc<TcpStream>>) -> io::Result<Session> {
        if !self.uses_key() {
            vars::mux::NUM_TLS_CERT_FETCHED.add(1);
            self.remind();
        }
        let ssl = Ssl::new(&self.current.read().incoming)?;
        Session::accept(ssl, socket)
    }

    /// Warns in time before the certificate ends.
    fn remind(&self) {
        if let Some(first) = &self.current.read().end {
            self.reminder.check("mux", "other nodes", &first.file, first.days_left());
        }
    }

    pub fn expiry_alarm(&self) -> Option<String> {
        self.current.read().end.as_ref()?.alarm()
    }

    /// How many ways there are to call another node, at least one. While the cluster key is being
    /// changed, some nodes may know only the older key.
    pub fn attempts(&self) -> usize {
        match &self.current.read().outgoing {
            Outgoing::Certificates(_) => 1,
            Outgoing::Keys(contexts) => contexts.len(),
        }
    }

    /// Starts the encryption of a connection to another node. `host` is the name or IP address that
    /// was called. `attempt` counts from 0; if the handshake fails, try the next on a new
    /// connection.
    ///
    /// # Errors
    /// There is no memory, or the host name is not valid.
    pub fn connect(
        &self,
        socket: impl Into<Arc<TcpStream>>,
        host: &str,
        attempt: usize,
    ) -> io::Result<Session> {
        let ssl = match &self.current.read().outgoing {
            Outgoing::Keys(contexts) => Ssl::new(&contexts[attempt.min(contexts.len() - 1)])?,
            Outgoing::Certificates(context) => {
                let name = match &self.credentials {
                    Credentials::Certificates(settings) => settings.server_name.as_deref(),
                    Credentials::KeyFile(_) => None,
                };
                calling(context, name.unwrap_or(host))?
            }
        };
        Session::connect(ssl, socket)
    }

    /// Adds to the error of a handshake what the operator should do. `has_called`: this node has
    /// called the other one.
    pub fn explain(&self, has_called: bool, error: io::Error) -> io::Error {
        advice::explain(self.uses_key(), has_called, error)
    }

    /// Reads the files again. New connections use them.
    ///
    /// # Errors
    /// What is wrong. What was in use stays in use.
    pub fn reload(&self) -> Result<(), String> {
        // First, so that a change in between counts at the next reload.
        let digest = self.credentials.digest();
        let new = self.credentials.read()?;
        *self.current.write() = new;
        if std::mem::replace(&mut *self.digest.lock(), digest) != digest {
            self.watchers.lock().iter().for_each(|watcher| watcher());
        }
        if let Credentials::Certificates(NodeCertificates { own, .. }) = &self.credentials {
            let CertificateFiles { certificate, key } = own;
            let certificate = certificate.display();
            let key = key.display();
            log::info!(target: "cert-reloader", "reloading certificate at {certificate} and key at {key}");
        }
        self.reminder.reset();
        self.remind();
        Ok(())
    }

    /// Calls `watcher` after each reload that finds other content in the files.
    pub fn when_changed(&self, watcher: Box<dyn Fn() + Send>) {
        self.watchers.lock().push(watcher);
    }

    /// False: the key or the CA with which the handshake was completed is no longer in the files.
    pub fn trusts(&self, session: &Session) -> bool {
        let current = self.current.read();
        let trust = if session.has_called() { &current.called } else { &current.callers };
        session.peer_identity().is_none_or(|peer_identity| trust.admits(&peer_identity, &[]))
    }

    /// Whether a node that calls this one must prove that it belongs to the cluster.
    pub fn checks_callers(&self) -> bool {
        match &self.credentials {
            Credentials::KeyFile(_) => true,
            Credentials::Certificates(settings) => settings.callers.is_some(),
        }
    }

    /// The files that [`NodeTls::reload`] reads.
    pub fn files(&self) -> Vec<PathBuf> {
        self.credentials.files()
    }

    /// Whole days until the certificate or its chain ends; negative if it has ended. `None` with a
    /// cluster key, which never ends.
    pub fn days_left(&self) -> Option<i64> {
        self.current.read().end.as_ref().map(FirstToExpire::days_left)
    }

    /// The file with the secret, if other users of this machine can read it.
    pub fn exposed_file(&self) -> Option<&Path> {
        let file = match &self.credentials {
            Credentials::KeyFile(path) => path,
            Credentials::Certificates(settings) => &settings.own.key,
        };
        let mode = std::fs::metadata(file).map_or(0, |metadata| metadata.permissions().mode());
        (mode & READABLE_BY_OTHERS != 0).then_some(file)
    }

    /// Whether the nodes know each other by a cluster key.
    pub fn uses_key(&self) -> bool {
        matches!(self.credentials, Credentials::KeyFile(_))
    }
}

/// Names the files, for the log.
impl fmt::Display for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = match &self.credentials {
            Credentials::KeyFile(path) => return write!(f, "cluster key: {}", path.display()),
            Credentials::Certificates(settings) => settings,
        };
        let CertificateFiles { certificate, key } = &settings.own;
        write!(f, "cert: {}, key: {}", certificate.display(), key.display())?;
        if let Some(file) = &settings.authorities {
            write!(f, ", CA cert {}", file.display())?;
        }
        let mutual = if settings.callers.is_some() { "enabled" } else { "disabled" };
        write!(f, ", mutual TLS {mutual}")?;
        match settings.callers.as_ref().and_then(|check| check.common_name.as_ref()) {
            Some(name) => write!(f, ", required peer common name {name:?}"),
            None => Ok(()),
        }
    }
}

impl Credentials {
    fn files(&self) -> Vec<PathBuf> {
        match self {
            Credentials::KeyFile(path) => vec![path.clone()],
            Credentials::Certificates(settings) => {
                let callers = settings.callers.as_ref().map(|check| check.authorities.clone());
                let mut files = vec![settings.own.certificate.clone(), settings.own.key.clone()];
                files.extend(settings.authorities.clone());
                files.extend(callers.filter(|path| Some(path) != settings.authorities.as_ref()));
                files
            }
        }
    }

    fn digest(&self) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new();
        for file in self.files() {
            hasher.update(blake3::hash(&std::fs::read(file).unwrap_or_default()).as_bytes());
        }
        hasher.finalize()
    }

    fn read(&self) -> Result<Contexts, SetupError> {
        match self {
            Credentials::KeyFile(path) => with_keys(path),
            Credentials::Certificates(settings) => with_certificates(settings),
        }
    }
}

fn with_certificates(settings: &NodeCertificates) -> Result<Contexts, SetupError> {
    let certificate = Certificate::load(&settings.own)?;
    let mut incoming = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls_server())?;
    set_between_nodes(&mut incoming)?;
    incoming.set_session_id_context(b"ferrolite")?;
    certificate.install(&mut incoming)?;
    if let Some(check) = &settings.callers {
        demand_client(&mut incoming, check)?;
    }
    let of_called = settings.authorities.as_deref().filter(|_| settings.verifies);
    let trusted = of_called.map(read_certificates).transpose()?.unwrap_or_default();
    let mut outgoing = client_context(&trusted, settings.verifies, Some(&certificate))?;
    set_between_nodes(&mut outgoing)?;
    let of_callers = settings.callers.as_ref().map(|check| &*check.authorities);
    let ca_files = of_called.into_iter().chain(of_callers);
    Ok(Contexts {
        incoming: incoming.build().into_context(),
        outgoing: Outgoing::Certificates(outgoing.build()),
        end: Some(FirstToExpire::find(&certificate.chain, &settings.own.certificate, ca_files)?),
        callers: match settings.callers {
            Some(_) => Trust::authorities(of_callers)?,
            None => Trust::Anybody,
        },
        called: match settings.verifies {
            true => Trust::authorities(settings.authorities.as_deref())?,
            false => Trust::Anybody,
        },
    })
}

/// Both ends prove that they know the same key, and agree on a new secret for each connection
/// (`psk_dhe_ke`, RFC 8446 section 4.2.9). Nobody has a certificate, so that no other way into the
/// connection is left.
fn with_keys(path: &Path) -> Result<Contexts, SetupError> {
    let keys = ClusterKeys::load(path)?;
    let known: Vec<(String, [u8; 32])> =
        keys.all().iter().map(|key| (key.name(), key.for_tls())).collect();
    let trust = || Trust::Keys(keys.all().iter().map(|key| key.name()).collect());
    let mut outgoing = Vec::new();
    for (name, secret) in known.clone() {
        let mut context = key_context(SslMethod::tls_client())?;
        // A node that shows a certificate instead is refused.
        context.set_verify(SslVerifyMode::PEER);
        context.set_verify_cert_store(store_of(&[], false)?)?;
        context.set_psk_client_callback(move |ssl, _, name_buffer, secret_buffer| {
            let (Some(name_to), Some(secret_to)) =
                (name_buffer.get_mut(..=name.len()), secret_buffer.get_mut(..secret.len()))
            else {
                return Ok(0);
            };
            name_to[..name.len()].copy_from_slice(name.as_bytes());
            name_to[name.len()] = 0;
            secret_to.copy_from_slice(&secret);
            note_key(ssl, &name);
            Ok(secret.len())
        });
        outgoing.push(context.build());
    }
    let mut incoming = key_context(SslMethod::tls_server())?;
    incoming.set_psk_server_callback(move |ssl, name, buffer| {
        let secret = known.iter().find(|(known, _)| Some(known.as_bytes()) == name);
        let (Some((name, secret)), true) = (secret, buffer.len() >= 32) else { return Ok(0) };
        buffer[..secret.len()].copy_from_slice(secret);
        note_key(ssl, name);
        Ok(secret.len())
    });
    let incoming = incoming.build();
    let outgoing = Outgoing::Keys(outgoing);
    Ok(Contexts { incoming, outgoing, end: None, callers: trust(), called: trust() })
}

fn key_context(method: SslMethod) -> Result<SslContextBuilder, ErrorStack> {
    let mut context = SslContext::builder(method)?;
    set_between_nodes(&mut context)?;
    context.set_min_proto_version(Some(SslVersion::TLS1_3))?;
    context.set_ciphersuites(KEY_SUITES)?;
    Ok(context)
}

fn set_between_nodes(context: &mut SslContextBuilder) -> Result<(), ErrorStack> {
    set_common(context);
    // Connections live long. An unasked ticket would look like data on an idle connection.
    context.set_num_tickets(0)?;
    // Frames have lengths and checksums, so that no farewell is needed.
    context.set_options(SslOptions::IGNORE_UNEXPECTED_EOF);
    Ok(())
}
