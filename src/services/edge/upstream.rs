//! The requests of an edge replica to its sources. Each thread has its own [`Upstream`].

use super::log_stream::pace;
use ferrolite_base::config::Follow;
use ferrolite_base::sys::backoff::doubled;
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::random;
use ferrolite_base::text::file::read_text;
use ferrolite_transport::client::{
    self, Addresses, Answer, Client, ClientSettings, ErrorKind, TlsSettings,
};
use std::time::Duration;

const CREDENTIALS_VARIABLE: &str = "FERROLITE_FOLLOW_CREDENTIALS";
/// A transfer may take any time, as long as bytes arrive.
const TIME_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// Beyond the pause between two heartbeats.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// A source is silent while it compares its whole database.
const SCAN_SILENCE_MAX: Duration = Duration::from_secs(600);
/// A busy source is asked again, because the hashes have cost a pass over the database.
const SCAN_ATTEMPTS: u32 = 5;
/// After all sources have failed. It doubles, and a random part spreads the return of a fleet.
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(10);
const METERED_PAUSE_MAX: Duration = Duration::from_secs(300);

/// Why a source is not followed now, or the outbox is not delivered.
#[derive(Debug)]
pub(super) enum FollowError {
    /// A failure that passes by itself.
    Offline(String),
    /// The same, but a source has responded. Another one behind the same URL may do better.
    Declined(String),
    /// A failure that needs an operator.
    Stopped(String),
}

impl From<client::Error> for FollowError {
    fn from(error: client::Error) -> FollowError {
        match error.kind() {
            ErrorKind::Status(401 | 403) => FollowError::Stopped(format!(
                "{error}: the source refuses the credentials, or their user lacks the permission \"replicate\""
            )),
            ErrorKind::Status(404) => {
                FollowError::Stopped(format!("{error}: a source must run Ferrolite 0.4 or later"))
            }
            ErrorKind::Status(413) => FollowError::Stopped(format!(
                "{error}: a proxy must allow bodies of 0.2 % of the size of the database"
            )),
            ErrorKind::Status(503) => FollowError::Declined(error.to_string()),
            ErrorKind::Status(408 | 429) => FollowError::Offline(error.to_string()),
            ErrorKind::Status(300..=499) | ErrorKind::Invalid | ErrorKind::Tls => {
                FollowError::Stopped(error.to_string())
            }
            _ => FollowError::Offline(error.to_string()),
        }
    }
}

#[derive(Clone)]
pub struct Upstream {
    pub(super) settings: Follow,
    pub(super) is_metered: bool,
    pub(super) cancel: Cancel,
    /// The position of the source that is asked.
    current: usize,
    addresses: Addresses,
    /// It keeps the connection from one request to the next.
    client: Option<Client>,
}

impl Upstream {
    /// # Errors
    /// The credentials or the certificates cannot be used.
    pub fn new(settings: &Follow, is_metered: bool) -> Result<Upstream, String> {
        let settings = settings.clone();
        let cancel = Cancel::default();
        let addresses = Addresses::default();
        let upstream =
            Upstream { settings, is_metered, cancel, current: 0, addresses, client: None };
        upstream.credentials().and_then(|_| upstream.connect(SILENCE_MAX)).map(|_| upstream)
    }

    /// A copy for another thread, which moves between the addresses of a name on its own.
    pub(super) fn apart(&self) -> Upstream {
        Upstream { addresses: Addresses::default(), client: None, ..self.clone() }
    }

    /// A copy that calls the members that take the writes of the outbox.
    pub(super) fn of_members(&self) -> Upstream {
        let mut members = self.apart();
        if !self.settings.outbox_to.is_empty() {
            members.settings.sources.clone_from(&self.settings.outbox_to);
        }
        members.switch_to(0);
        members
    }

    /// Sleeps for up to `pause`, and returns the next pause.
    pub(super) fn rest(&self, pause: Duration) -> Duration {
        let share = 0.5 + (random::u64().unwrap_or(0) % 1000) as f64 / 2000.0;
        self.cancel.sleep(pause.mul_f64(share));
        doubled(pause, 1, if self.is_metered { METERED_PAUSE_MAX } else { PAUSE_MAX })
    }

    pub(super) fn url(&self) -> &str {
        &self.settings.sources[self.current]
    }

    pub(super) fn sources(&self) -> usize {
        self.settings.sources.len()
    }

    /// The next request goes to the next source, with the certificates as they are then.
    pub(super) fn rotate(&mut self) {
        self.switch_to((self.current + 1) % self.sources());
    }

    /// The next request goes to the next address, if the source's name has several.
    pub(super) fn reconnect(&mut self) {
        self.addresses.leave();
        self.client = None;
    }

    pub(super) fn switch_to(&mut self, source: usize) {
        self.current = source;
        self.reconnect();
    }

    fn credentials(&self) -> Result<Option<(String, String)>, String> {
        let (text, place) = match &self.settings.credentials {
            Some(path) => {
                let place = format!("-follow-credentials {}", path.display());
                (read_text(path).map_err(|error| format!("{place}: {error}"))?, place)
            }
            None => match std::env::var(CREDENTIALS_VARIABLE) {
                Ok(text) if !text.is_empty() => (text, CREDENTIALS_VARIABLE.to_owned()),
                _ => return Ok(None),
            },
        };
        let line = text.trim_end_matches(['\r', '\n']);
        let pair = line.split_once(':').filter(|_| !line.contains('\n'));
        let (user, password) = pair.ok_or(format!("{place} must be one line: USER:PASSWORD"))?;
        Ok(Some((user.to_owned(), password.to_owned())))
    }

    fn connect(&self, silence_max: Duration) -> Result<Client, String> {
        let read = |path: &std::path::PathBuf| {
            std::fs::read(path)
                .map_err(|error| format!("-follow-ca-cert {}: {error}", path.display()))
        };
        let tls = TlsSettings {
            authorities_pem: self.settings.authorities.as_ref().map(read).transpose()?,
            certificate: self.settings.certificate.clone(),
            ..TlsSettings::default()
        };
        let cancel = self.cancel.clone();
        let connect_timeout = 3 * SILENCE_MAX;
        let settings =
            ClientSettings { tls, silence_max, cancel, connect_timeout, ..Default::default() };
        self.addresses.client(settings).map_err(|error| error.to_string())
    }

    pub(super) fn get(&mut self, path: &str) -> Result<Answer, FollowError> {
        let client = self.log_client()?;
        self.send(client.get(&format!("{}{path}", self.url())).attempts(1))
    }

    /// As `get`, with a body that the source can do without. A proxy may take only a smaller one.
    pub(super) fn get_with(
        &mut self,
        path: &str,
        body: Option<&[u8]>,
    ) -> Result<Answer, FollowError> {
        let Some(body) = body else { return self.get(path) };
        let client = self.log_client()?;
        let request = client.post(&format!("{}{path}", self.url())).body(body);
        match self.send(request.repeatable().attempts(1)) {
            Err(FollowError::Stopped(_)) => self.get(path),
            response => response,
        }
    }

    fn log_client(&mut self) -> Result<Client, FollowError> {
        self.kept_client(pace(self.is_metered).0 + SILENCE_MAX)
    }

    pub(super) fn kept_client(&mut self, silence_max: Duration) -> Result<Client, FollowError> {
        let client = match self.client.clone() {
            Some(client) => client,
            None => self.connect(silence_max).map_err(FollowError::Stopped)?,
        };
        Ok(self.client.insert(client).clone())
    }

    pub(super) fn post(&self, path: &str, body: &[u8]) -> Result<Answer, FollowError> {
        let client = self.connect(SCAN_SILENCE_MAX).map_err(FollowError::Stopped)?;
        let request = client.post(&format!("{}{path}", self.url())).body(body);
        self.send(request.repeatable().attempts(SCAN_ATTEMPTS))
    }

    pub(super) fn authorize<'a>(
        &self,
        request: client::Request<'a>,
    ) -> Result<client::Request<'a>, FollowError> {
        Ok(match self.credentials().map_err(FollowError::Stopped)? {
            Some((user, password)) => request.basic(&user, &password),
            None => request,
        })
    }

    fn send(&self, request: client::Request<'_>) -> Result<Answer, FollowError> {
        Ok(self.authorize(request)?.timeout(TIME_MAX).answer_bytes_max(u64::MAX).send()?.ok()?)
    }
}
