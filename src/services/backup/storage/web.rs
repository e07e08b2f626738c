//! What the storages that are reached over HTTP share.

use super::{Error, ErrorKind};
use ferrolite_base::sys::backoff::doubled;
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::random;
use ferrolite_base::text::percent;
use ferrolite_base::text::time::parse_http;
use ferrolite_transport::client::{self, Answer, Client, ClientSettings, Proxies, TlsSettings};
use parking_lot::Mutex;
use std::io::Read;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Bytes that are sent with one request. They stay in memory until they are acknowledged, so that
/// they can be sent again.
pub const PART_BYTES: usize = 8 * 1024 * 1024;
/// How often a request is sent at most.
const ATTEMPTS: u32 = 5;
const ERROR_BYTES_MAX: u64 = 64 * 1024;
/// The limit for one request that is not a download, apart from the time for its body. A service
/// may ask for a long pause, and the content that is uploaded meanwhile may hold up something.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(600);
/// No usable link is slower. A silent connection ends much earlier.
const BYTES_PER_SECOND_MIN: u64 = 100;
/// The limit for undoing an upload that has failed.
pub const CLEANUP_TIME_MAX: Duration = Duration::from_secs(3);
/// The shortest pause before a request is repeated.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// The services refuse signatures from clocks that are wrong by some minutes.
const CLOCK_ERROR_MAX_S: i64 = 120;

/// The clients of one storage. Only the usual one is always there.
#[derive(Clone, Debug)]
pub struct Clients {
    pub usual: Client,
    tls: TlsSettings,
    cancel: Cancel,
    /// The time in the last response, in seconds since 1970.
    service_s: Arc<Mutex<Option<i64>>>,
}

impl Clients {
    /// `authorities_pem`: `None` means those of the system.
    pub fn new(cancel: &Cancel, authorities_pem: Option<Vec<u8>>) -> Result<Clients, Error> {
        let tls = TlsSettings { authorities_pem, ..TlsSettings::default() };
        let settings = ClientSettings {
            tls: tls.clone(),
            cancel: cancel.clone(),
            ..ClientSettings::default()
        };
        Ok(Clients {
            usual: client(settings)?,
            tls,
            cancel: cancel.clone(),
            service_s: Arc::default(),
        })
    }

    pub fn note_clock(&self, response: &Answer) {
        *self.service_s.lock() = service_time_s(response);
    }

    pub fn clock(&self) -> Option<SystemTime> {
        self.service_s.lock().map(|unix_s| time(Some(unix_s)))
    }

    pub fn retries(&self, until: Instant) -> Retries {
        Retries { failures: 0, until, cancel: self.cancel.clone() }
    }

    /// For undoing an upload, also after the storage was cancelled.
    pub fn cleanup_client(&self) -> Result<Client, Error> {
        client(ClientSettings { tls: self.tls.clone(), ..ClientSettings::default() })
    }

    /// For services of the machine that hand out credentials: no proxy reaches them.
    pub fn direct(&self) -> Result<Client, Error> {
        client(ClientSettings {
            proxies: Proxies::none(),
            // Outside of a cloud, nothing responds there.
            connect_timeout: Duration::from_secs(2),
            silence_max: Duration::from_secs(5),
            cancel: self.cancel.clone(),
            ..ClientSettings::default()
        })
    }
}

/// Exponential backoff with jitter, for failures that only the body of a response shows. The HTTP
/// client repeats a request after the others.
pub struct Retries {
    failures: u32,
    until: Instant,
    cancel: Cancel,
}

impl Retries {
    /// Waits for the next attempt. False: there is none.
    pub fn wait(&mut self) -> bool {
        let least_ms = doubled(PAUSE_MIN, self.failures, Duration::MAX).as_millis() as u64;
        let pause = Duration::from_millis(least_ms + random::u64().unwrap_or(0) % least_ms);
        self.failures += 1;
        self.failures < ATTEMPTS && pause < left(self.until) && !self.cancel.sleep(pause)
    }

    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

/// The clock of this machine, in seconds since 1970.
pub fn now_s() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_secs()).unwrap_or(i64::MAX)
}

pub fn service_time_s(response: &Answer) -> Option<i64> {
    response.header("date").and_then(parse_http)
}

/// How far the service is ahead of this machine's clock plus `offset_s`, if that matters to a
/// signature.
pub fn clock_error_s(response: &Answer, offset_s: i64) -> Option<i64> {
    Some(service_time_s(response)? - now_s() - offset_s).filter(|it| it.abs() > CLOCK_ERROR_MAX_S)
}

fn client(settings: ClientSettings) -> Result<Client, Error> {
    Client::new(settings).map_err(failure)
}

/// Time that is left for a request.
pub fn left(until: Instant) -> Duration {
    until.saturating_duration_since(Instant::now())
}

/// The limit for a request of a call that ends at `until`.
fn limit(method: &str, body: &[u8], until: Instant) -> Duration {
    let sending = Duration::from_secs(body.len() as u64 / BYTES_PER_SECOND_MIN);
    if method == "GET" { left(until) } else { left(until).min(REQUEST_TIME_MAX + sending) }
}

/// The end of a call that may take `timeout`.
pub fn end_of(timeout: Duration) -> Instant {
    const FAR: Duration = Duration::from_secs(365 * 24 * 3600);
    Instant::now() + timeout.min(FAR)
}

/// The time of an object, from seconds since 1970.
pub fn time(unix_s: Option<i64>) -> SystemTime {
    let after = unix_s.and_then(|unix_s| u64::try_from(unix_s).ok()).unwrap_or(0);
    UNIX_EPOCH + Duration::from_secs(after)
}

/// A request that may be repeated: whatever a storage does twice has the same result.
pub fn send<'a>(
    client: &Client,
    method: &str,
    url: &str,
    headers: impl Iterator<Item = (&'a str, &'a str)>,
    body: &[u8],
    until: Instant,
) -> Result<Answer, Error> {
    let request = client.request(method, url).timeout(limit(method, body, until));
    let request = request.attempts(ATTEMPTS).repeatable().answer_bytes_max(u64::MAX);
    let request = headers.fold(request, |request, (name, value)| request.header(name, value));
    if body.is_empty() { request } else { request.body(body) }.send().map_err(failure)
}

/// The start of a refusal's body. Its status matters more than an error in reading it.
pub fn refusal_text(response: Answer) -> String {
    let mut text = Vec::new();
    let _ = response.take(ERROR_BYTES_MAX).read_to_end(&mut text);
    String::from_utf8_lossy(&text).into_owned()
}

/// A request that got no response.
pub fn failure(error: client::Error) -> Error {
    use client::ErrorKind as Kind;
    let kind = match error.kind() {
        Kind::Invalid | Kind::Tls => ErrorKind::Refused,
        Kind::Timeout => ErrorKind::Timeout,
        Kind::Cancelled => ErrorKind::Cancelled,
        Kind::Body => ErrorKind::Content,
        Kind::Status(status) => by_status(status),
        Kind::Connect | Kind::Broken | Kind::TooLarge => ErrorKind::Temporary,
    };
    Error::new(kind, error)
}

pub fn by_status(status: u16) -> ErrorKind {
    match status {
        404 | 410 => ErrorKind::NotFound,
        501 => ErrorKind::Refused,
        408 | 425 | 429 | 500..=599 => ErrorKind::Temporary,
        _ => ErrorKind::Refused,
    }
}

/// Replaces what is in `part` by the next [`PART_BYTES`] or more of the content. Fewer bytes mean
/// that the content ends there.
pub fn next_part(content: &mut dyn Read, part: &mut Vec<u8>, bytes: usize) -> Result<(), Error> {
    part.clear();
    part.reserve_exact(bytes);
    let limit = u64::try_from(bytes).unwrap_or(u64::MAX);
    let read = content.take(limit).read_to_end(part);
    let text = |error| format!("the content cannot be read: {error}");
    read.map(drop).map_err(|error| Error::new(ErrorKind::Content, text(error)))
}

/// # Errors
/// The content has not as many bytes as announced.
pub fn check_size(announced: Option<u64>, found: u64) -> Result<(), Error> {
    match announced {
        Some(announced) if announced != found => {
            let text = format!("the content has {found} bytes instead of {announced}");
            Err(Error::new(ErrorKind::Content, text))
        }
        _ => Ok(()),
    }
}

/// Percent-encodes everything except letters, digits and `-._~`, also slashes.
pub fn encode(text: &str) -> String {
    percent::encode(text, "")
}
