//! Builds a request, sends it, and repeats it if that is safe.

use super::answer::Answer;
use super::error::{Error, ErrorKind};
use super::link::{cancelled, later};
use super::url::Target;
use super::{Client, retry};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ferrolite_base::sys::random;
use std::fmt;
use std::io::{self, Read};
use std::time::{Duration, Instant};
use ureq::SendBody;
use ureq::http::{self, HeaderMap, HeaderName, HeaderValue, Response};

const TIMEOUT: Duration = Duration::from_secs(60);
const ATTEMPTS: u32 = 3;
const RESPONSE_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Before a larger body is sent, the service is asked whether it wants it. So a refusal arrives as
/// a response, and not as a broken connection.
const ASK_FIRST_BYTES: u64 = 1024 * 1024;

/// Shorter texts are not secret, and would be found everywhere.
const SECRET_BYTES_MIN: usize = 6;

/// A request that was not sent yet.
///
/// Without further settings it may take 60 seconds with all attempts and the whole response, makes
/// up to 3 attempts, and takes a response of up to 16 MiB.
#[must_use = "the request is not sent yet"]
pub struct Request<'a> {
    client: &'a Client,
    method: String,
    url: String,
    headers: Vec<(String, String)>,
    body: Option<Upload<'a>>,
    timeout: Duration,
    attempts: u32,
    is_repeatable: bool,
    answer_bytes_max: u64,
}

impl<'a> Request<'a> {
    pub(super) fn new(client: &'a Client, method: &str, url: &str) -> Request<'a> {
        Request {
            client,
            method: method.to_owned(),
            url: url.to_owned(),
            headers: Vec::new(),
            body: None,
            timeout: TIMEOUT,
            attempts: ATTEMPTS,
            is_repeatable: retry::is_idempotent(method),
            answer_bytes_max: RESPONSE_BYTES_MAX,
        }
    }

    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Sends `Authorization: Basic`.
    pub fn basic(self, name: &str, password: &str) -> Self {
        self.header("authorization", &basic(name, password))
    }

    pub fn body(mut self, bytes: &'a [u8]) -> Self {
        self.body = Some(Upload::new(BodyReader::Bytes(bytes), Some(bytes.len() as u64)));
        self
    }

    /// Sends what `reader` gives. With `length`, exactly so many bytes are read and sent; without
    /// it, everything is sent in chunks, which some services refuse. The request is not repeated
    /// after the first byte was read.
    pub fn stream(mut self, reader: &'a mut dyn Read, length: Option<u64>) -> Self {
        self.body = Some(Upload::new(BodyReader::Stream(reader), length));
        self
    }

    /// Most time for everything: all attempts, the pauses between them, and the whole response.
    /// Large streams need a long time; a silent connection ends earlier anyway.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// How often the request is sent at most.
    ///
    /// It is sent again after a broken connection, a timeout of the connection, or a status that
    /// says "later" (408, 429, 500, 502, 503, 504). `Retry-After` is obeyed if the time suffices.
    /// `POST` and other methods that change something each time are repeated only if the service
    /// has certainly not done it. A `PUT` that depends on the state of the service, such as
    /// `?cas=` of Consul, needs `attempts(1)`.
    pub fn attempts(mut self, attempts: u32) -> Self {
        self.attempts = attempts;
        self
    }

    /// Repeats also a `POST`, because doing it twice is harmless.
    pub fn repeatable(mut self) -> Self {
        self.is_repeatable = true;
        self
    }

    /// Most bytes of the response's body. Reading more is an error.
    pub fn answer_bytes_max(mut self, limit: u64) -> Self {
        self.answer_bytes_max = limit;
        self
    }

    /// Sends the request and waits for the head of the response. Any status is a success here; see
    /// [`Answer::ok`].
    ///
    /// # Errors
    /// There is no response. The text names the service.
    pub fn send(mut self) -> Result<Answer, Error> {
        let target = Target::parse(&self.url)?;
        if let Some((name, password)) = &target.credentials {
            self.headers.push(("authorization".to_owned(), basic(name, password)));
        }
        let mut upload = match self.body.take() {
            None if ["GET", "HEAD", "DELETE", "OPTIONS"].contains(&self.method.as_str()) => None,
            None => Some(Upload::new(BodyReader::Bytes(&[]), Some(0))),
            upload => upload,
        };
        let until = later(self.timeout);
        let mut attempt = 1;
        loop {
            let result = self.attempt(&target, upload.as_mut(), until);
            let can_repeat = upload.as_mut().is_none_or(Upload::rewind);
            let pause = self.pause(&result, attempt).filter(|_| can_repeat);
            let Some(pause) = pause.filter(|pause| later(*pause) < until) else {
                return result.map_err(|error| error.at(&target.endpoint));
            };
            drop(result);
            if self.client.cancel.sleep(pause) {
                return Err(cancelled().at(&target.endpoint));
            }
            attempt += 1;
        }
    }

    /// The pause before the next attempt; `None` if there is none.
    fn pause(&self, result: &Result<Answer, Error>, attempt: u32) -> Option<Duration> {
        let (is_temporary, was_refused, demanded) = match result {
            Ok(response) => {
                let demanded = response.header("retry-after");
                let demanded =
                    demanded.and_then(|value| retry::retry_after(value, response.header("date")));
                (retry::is_temporary(response.status()), response.status() == 429, demanded)
            }
            Err(error) => (error.may_pass(), error.was_not_sent(), None),
        };
        let may_repeat = is_temporary && (self.is_repeatable || was_refused);
        (may_repeat && attempt < self.attempts)
            .then(|| retry::pause(attempt, demanded, random::u64().unwrap_or(0)))
    }

    fn attempt(
        &self,
        target: &Target,
        mut upload: Option<&mut Upload>,
        until: Instant,
    ) -> Result<Answer, Error> {
        if self.client.cancel.is_cancelled() {
            return Err(cancelled());
        }
        let head = self.head(target, upload.as_ref().map(|upload| upload.length))?;
        let result = match &mut upload {
            Some(upload) => self.exchange(target, head, until, SendBody::from_reader(*upload)),
            None => self.exchange(target, head, until, SendBody::none()),
        };
        if let Some(failure) = upload.and_then(|upload| upload.failure.take()) {
            let text = format!("the body of the request cannot be read: {failure}");
            return Err(Error::new(ErrorKind::Body, text));
        }
        let (head, body) = result?.into_parts();
        Ok(Answer {
            status: head.status.as_u16(),
            headers: head.headers,
            body: body.into_with_config().limit(self.answer_bytes_max).reader(),
            endpoint: target.endpoint.clone(),
            secrets: self.secrets(target),
        })
    }

    fn exchange(
        &self,
        target: &Target,
        head: HeaderMap,
        until: Instant,
        body: SendBody,
    ) -> Result<Response<ureq::Body>, Error> {
        let mut request = http::Request::new(body);
        *request.uri_mut() = target.uri.clone();
        *request.method_mut() = http::Method::from_bytes(self.method.as_bytes())
            .map_err(|_| Error::new(ErrorKind::Invalid, "the method is not valid"))?;
        *request.headers_mut() = head;
        let agent = &self.client.agent;
        let request = agent
            .configure_request(request)
            .timeout_global(Some(until.saturating_duration_since(Instant::now())))
            // The other end may close an old connection at any moment. A request that cannot be
            // repeated should not fail for that.
            .max_idle_age(if self.is_repeatable { super::IDLE_MAX } else { Duration::ZERO })
            .build();
        Ok(agent.run(request)?)
    }

    fn head(&self, target: &Target, length: Option<Option<u64>>) -> Result<HeaderMap, Error> {
        let mut head = HeaderMap::new();
        let mut put = |name: &str, value: &str| {
            let pair = HeaderName::from_bytes(name.as_bytes()).ok().zip(value.parse().ok());
            let (name, mut value): (_, HeaderValue) = pair.ok_or_else(|| {
                let text = format!("the header {name:?} has a character that is not allowed");
                Error::new(ErrorKind::Invalid, text)
            })?;
            value.set_sensitive(true);
            head.append(name, value);
            Ok::<(), Error>(())
        };
        for (name, value) in &self.headers {
            put(name, value)?;
        }
        if let Some(Some(length)) = length {
            put("content-length", &length.to_string())?;
        }
        if length.is_some_and(|length| length.is_none_or(|length| length > ASK_FIRST_BYTES)) {
            put("expect", "100-continue")?;
        }
        let proxy = self.client.proxies.choose(&target.uri)?;
        let authorization = proxy.and_then(|proxy| proxy.authorization.as_ref());
        // For https, the tunnel needs it, and not the request.
        if let Some(value) = authorization.filter(|_| target.uri.scheme_str() == Some("http")) {
            put("proxy-authorization", value)?;
        }
        Ok(head)
    }

    /// What an error must not repeat: the values of the headers, the password and the query.
    fn secrets(&self, target: &Target) -> Vec<String> {
        let values = self.headers.iter().flat_map(|(_, value)| value.split(' '));
        let password = target.credentials.iter().map(|(_, password)| password.as_str());
        let secrets = values.chain(password).chain(target.uri.query());
        secrets.filter(|secret| secret.len() >= SECRET_BYTES_MIN).map(str::to_owned).collect()
    }
}

/// The value of `Authorization` for this name and password.
pub fn basic(name: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{name}:{password}")))
}

impl fmt::Debug for Request<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Request").field("method", &self.method).finish_non_exhaustive()
    }
}

/// The body of a request while it is sent.
struct Upload<'a> {
    source: BodyReader<'a>,
    /// The number of bytes to send; `None` if only the end of the stream tells it.
    length: Option<u64>,
    sent: u64,
    /// Why the source could not be read. The library would call it a broken connection.
    failure: Option<io::Error>,
}

enum BodyReader<'a> {
    Bytes(&'a [u8]),
    Stream(&'a mut dyn Read),
}

impl<'a> Upload<'a> {
    fn new(source: BodyReader<'a>, length: Option<u64>) -> Upload<'a> {
        Upload { source, length, sent: 0, failure: None }
    }

    /// Prepares the next attempt. Returns whether there can be one.
    fn rewind(&mut self) -> bool {
        if let BodyReader::Bytes(_) = self.source {
            self.sent = 0;
        }
        self.sent == 0
    }
}

impl Read for Upload<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = self.length.map_or(u64::MAX, |length| length - self.sent);
        let most = usize::try_from(left).unwrap_or(usize::MAX).min(buffer.len());
        let buffer = &mut buffer[..most];
        let count = loop {
            let count = match &mut self.source {
                BodyReader::Bytes(bytes) => (&bytes[self.sent as usize..]).read(buffer),
                BodyReader::Stream(reader) => reader.read(buffer),
            };
            match count {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(0) if !buffer.is_empty() && self.length.is_some() => {
                    let text = format!("it ends {left} bytes too early");
                    break Err(io::Error::new(io::ErrorKind::UnexpectedEof, text));
                }
                count => break count,
            }
        };
        match count {
            Ok(count) => {
                self.sent += count as u64;
                Ok(count)
            }
            Err(error) => {
                self.failure = Some(error);
                Err(io::Error::other("no body"))
            }
        }
    }
}
