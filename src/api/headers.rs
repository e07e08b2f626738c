//! Names and values of HTTP headers, and the headers that every response has.

use crate::engine::{Headers, Response};

pub const JSON: &str = "application/json; charset=utf-8";
pub const TEXT: &str = "text/plain; charset=utf-8";
pub const HTML: &str = "text/html; charset=utf-8";
pub const OCTET_STREAM: &str = "application/octet-stream";
pub const EVENTS: &str = "text/event-stream";
pub const SQL: &str = "application/sql";

pub const CONTENT_TYPE: &str = "Content-Type";
pub const CACHE_CONTROL: &str = "Cache-Control";
pub const LOCATION: &str = "Location";
pub const RETRY_AFTER: &str = "Retry-After";
/// Every error text has this header. It tells browsers not to guess the type of the content.
pub const CONTENT_TYPE_OPTIONS: &str = "X-Content-Type-Options";
/// The node that served a request: this node's HTTP address, or the leader's Raft address if the
/// request was forwarded.
pub const SERVED_BY: &str = "X-Rqlite-Served-By";
/// Explains an error whose status and body must stay as they are in rqlite.
pub const REASON: &str = "X-Ferrolite-Reason";
/// What the node has ignored in a request.
pub(crate) const WARNING: &str = "X-Ferrolite-Warning";
/// A request with this header is exempt from `-strict-requests`. The shell and the console send it.
pub(crate) const LENIENT: &str = "X-Ferrolite-Lenient";
/// `leader` or `follower`, in a member's responses of Hrana. Drivers find the leader by it.
pub(crate) const ROLE: &str = "X-Ferrolite-Role";
/// The feature level in force, in the response that begins a transaction. The shell reads it.
pub(crate) const FEATURE_LEVEL: &str = "X-Ferrolite-Feature-Level";
/// A request with this header and a password gets 403 in place of 401. The console sends it.
const NO_CHALLENGE: &str = "X-Ferrolite-No-Challenge";
const VERSION: &str = "X-Rqlite-Version";
const ALLOW_ORIGIN: &str = "Access-Control-Allow-Origin";
const ALLOW_METHODS: &str = "Access-Control-Allow-Methods";
const ALLOW_HEADERS: &str = "Access-Control-Allow-Headers";
const ALLOW_CREDENTIALS: &str = "Access-Control-Allow-Credentials";
const EXPOSE_HEADERS: &str = "Access-Control-Expose-Headers";
/// Browsers then ask for a name and a password.
const AUTHENTICATE: &str = "Www-Authenticate";

const METHODS: &str = "OPTIONS, GET, POST";

/// The headers that all responses have.
#[derive(Clone, Debug)]
pub struct CommonHeaders {
    /// The version of this server.
    pub version: String,
    /// The value of `-http-allow-origin`.
    pub allow_origin: Option<String>,
    /// Access control is on.
    pub authenticates: bool,
    /// A refusal has status 401 and asks for a password. Otherwise it has status 403.
    pub challenges: bool,
}

/// A browser forgets a password that gets status 401, and answers a challenge with its dialog.
/// A request without one needs the challenge, because only then does a browser send what it has.
pub(crate) fn declines_challenge(request: &Headers) -> bool {
    request.get(NO_CHALLENGE).is_some() && request.get("Authorization").is_some()
}

impl CommonHeaders {
    /// Adds them to a response.
    pub fn add_to(&self, response: &mut Response) {
        response.headers.push((VERSION, self.version.clone()));
        if !response.headers.iter().any(|(name, _)| *name == ALLOW_METHODS) {
            response.headers.push((ALLOW_METHODS, METHODS.to_owned()));
            response.headers.push((ALLOW_HEADERS, self.request_headers().to_owned()));
        }
        if self.authenticates {
            response.headers.push((ALLOW_CREDENTIALS, "true".to_owned()));
            if self.challenges {
                response.headers.push((AUTHENTICATE, "Basic realm=\"rqlite\"".to_owned()));
            } else if response.status == 401 {
                response.status = 403;
            }
        }
        if let Some(origin) = &self.allow_origin {
            response.headers.push((ALLOW_ORIGIN, origin.clone()));
            let exposed = [RETRY_AFTER, SERVED_BY, REASON, WARNING, VERSION];
            response.headers.push((EXPOSE_HEADERS, exposed.join(", ")));
        }
    }

    /// Lets the page of `-http-allow-origin` use the method and the headers for which a browser's
    /// preflight asks. So the page can use the whole API, with any driver.
    pub(crate) fn grant_preflight(&self, request: &Headers, response: &mut Response) {
        if self.allow_origin.is_some()
            && let Some(method) = request.get("Access-Control-Request-Method")
        {
            let names = request.get("Access-Control-Request-Headers").unwrap_or_default();
            response.headers.push((ALLOW_METHODS, union(METHODS, method)));
            response.headers.push((ALLOW_HEADERS, union(self.request_headers(), names)));
        }
    }

    fn request_headers(&self) -> &'static str {
        if self.authenticates { "Content-Type, Authorization" } else { "Content-Type" }
    }
}

/// The text as the value of a header, which can hold only printable ASCII.
pub(crate) fn printable(text: &str) -> String {
    text.replace(|c: char| !(' '..='~').contains(&c), "?")
}

/// Joins two lists that are separated by commas, without repeating the items of the first.
fn union(usual: &str, asked: &str) -> String {
    let is_usual = |item: &str| usual.split(", ").any(|it| it.eq_ignore_ascii_case(item));
    let added = asked.split(',').map(str::trim).filter(|it| !it.is_empty() && !is_usual(it));
    added.fold(usual.to_owned(), |list, item| list + ", " + item)
}
