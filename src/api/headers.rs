//! Names and values of HTTP headers, and the headers that every response has.

use crate::engine::Response;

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
/// Why there is no leader. For operators; added to the error `leader not found`.
pub const REASON: &str = "X-Ferrolite-Reason";
const VERSION: &str = "X-Rqlite-Version";
const ALLOW_ORIGIN: &str = "Access-Control-Allow-Origin";
const ALLOW_METHODS: &str = "Access-Control-Allow-Methods";
const ALLOW_HEADERS: &str = "Access-Control-Allow-Headers";
const ALLOW_CREDENTIALS: &str = "Access-Control-Allow-Credentials";
/// Browsers then ask for a name and a password.
const AUTHENTICATE: &str = "Www-Authenticate";

/// The headers that all responses have.
#[derive(Clone, Debug)]
pub struct CommonHeaders {
    /// The version of this server.
    pub version: String,
    /// The value of `-http-allow-origin`.
    pub allow_origin: Option<String>,
    /// Access control is on.
    pub authenticates: bool,
}

impl CommonHeaders {
    /// Adds them to a response.
    pub fn add_to(&self, response: &mut Response) {
        response.headers.push((VERSION, self.version.clone()));
        response.headers.push((ALLOW_METHODS, "OPTIONS, GET, POST".to_owned()));
        let allowed =
            if self.authenticates { "Content-Type, Authorization" } else { "Content-Type" };
        response.headers.push((ALLOW_HEADERS, allowed.to_owned()));
        if self.authenticates {
            response.headers.push((ALLOW_CREDENTIALS, "true".to_owned()));
            response.headers.push((AUTHENTICATE, "Basic realm=\"rqlite\"".to_owned()));
        }
        if let Some(origin) = &self.allow_origin {
            response.headers.push((ALLOW_ORIGIN, origin.clone()));
        }
    }
}
