//! The one way to call other HTTP and HTTPS services: discovery, storage for backups, webhooks.
//!
//! ```no_run
//! use ferrolite_transport::client::{Client, ClientSettings};
//!
//! let client = Client::new(ClientSettings::default())?;
//! let response = client.get("http://localhost:8500/v1/status/leader").send()?.ok()?;
//! println!("{}", response.text()?);
//! # Ok::<(), ferrolite_transport::client::Error>(())
//! ```
//!
//! - A request waits for the network on the thread that sends it. It ends at its timeout, when the
//!   other end is silent for too long, and soon after the client's [`Cancel`] is cancelled.
//! - A request that is safe to repeat is retried after a failure (see [`Request::attempts`]).
//! - Proxies come from the environment (`proxy`).
//! - Passwords, tokens and signatures are never in an error, in `Debug` or in the log. This is why
//!   errors name only the scheme, host and port of a URL.
//! - Redirects are not followed: they would take credentials to another host. A caller may follow
//!   those that `redirected` accepts.
//!
//! | part | what it does |
//! |---|---|
//! | `request`, `answer`, `error` | what callers see |
//! | `url`, `proxy`, `retry` | parse URLs, choose a proxy, and decide when to retry |
//! | `addresses` | chooses a node of our own cluster, where one name has several |
//! | `link` | one connection: waits with a deadline, and can be cancelled |
//! | `connect` | opens connections for the library `ureq`, which speaks HTTP |

mod addresses;
mod answer;
mod connect;
mod error;
mod link;
mod proxy;
mod request;
mod retry;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod url;

pub use addresses::Addresses;
pub use answer::Answer;
pub use error::{Error, ErrorKind};
pub use ferrolite_base::tls::ClientSettings as TlsSettings;
pub use proxy::Proxies;
pub use request::{Request, basic};
pub use url::{Target, host_and_port, redirected};

use connect::{Connector, NoResolver};
use ferrolite_base::sys::cancel::Cancel;
use std::time::Duration;
use ureq::Agent;

/// An unused connection is closed when the client is used again after this time. Many servers and
/// load balancers close theirs after a minute or later.
const IDLE_MAX: Duration = Duration::from_secs(30);
const IDLE_CONNECTIONS_MAX: usize = 2;
/// Bytes of the buffers of a connection in use.
const INPUT_BYTES: usize = 32 * 1024;
const OUTPUT_BYTES: usize = 64 * 1024;

/// The settings for all requests of a client.
#[derive(Clone, Debug)]
pub struct ClientSettings {
    pub tls: TlsSettings,
    pub proxies: Proxies,
    /// The timeout for connecting, including DNS, the proxy and the TLS handshake.
    pub connect_timeout: Duration,
    /// A request fails if nothing can be sent and nothing arrives for this long.
    pub silence_max: Duration,
    /// Cancels the running and future requests of this client.
    pub cancel: Cancel,
}

impl Default for ClientSettings {
    /// Proxies from the environment, the authorities of the system, 10 seconds to connect and 30
    /// seconds of silence.
    fn default() -> ClientSettings {
        ClientSettings {
            tls: TlsSettings::default(),
            proxies: Proxies::from_environment(),
            connect_timeout: Duration::from_secs(10),
            silence_max: Duration::from_secs(30),
            cancel: Cancel::default(),
        }
    }
}

/// Sends requests, and keeps connections for the next ones. Threads may share it; clones share the
/// connections.
#[derive(Clone, Debug)]
pub struct Client {
    agent: Agent,
    proxies: Proxies,
    cancel: Cancel,
}

impl Client {
    /// # Errors
    /// What is wrong with the TLS settings, for example a certificate file that cannot be read.
    pub fn new(settings: ClientSettings) -> Result<Client, Error> {
        Client::with_addresses(settings, None)
    }

    fn with_addresses(
        settings: ClientSettings,
        choice: Option<Addresses>,
    ) -> Result<Client, Error> {
        let (proxies, cancel) = (settings.proxies.clone(), settings.cancel.clone());
        let config = Agent::config_builder()
            // Otherwise `ureq` reads the variables of `Proxies` too, and by other rules.
            .proxy(None)
            .http_status_as_error(false)
            .max_redirects(0)
            .max_redirects_will_error(false)
            .user_agent(concat!("ferrolite/", env!("CARGO_PKG_VERSION")))
            .timeout_connect(Some(settings.connect_timeout))
            .max_idle_age(IDLE_MAX)
            .max_idle_connections(IDLE_CONNECTIONS_MAX)
            .max_idle_connections_per_host(IDLE_CONNECTIONS_MAX)
            .input_buffer_size(INPUT_BYTES)
            .output_buffer_size(OUTPUT_BYTES)
            .build();
        let connector = Connector::new(settings, choice)?;
        Ok(Client { agent: Agent::with_parts(config, connector, NoResolver), proxies, cancel })
    }

    pub fn get(&self, url: &str) -> Request<'_> {
        self.request("GET", url)
    }

    pub fn put(&self, url: &str) -> Request<'_> {
        self.request("PUT", url)
    }

    pub fn post(&self, url: &str) -> Request<'_> {
        self.request("POST", url)
    }

    pub fn delete(&self, url: &str) -> Request<'_> {
        self.request("DELETE", url)
    }

    /// Begins a request to an `http://` or `https://` URL. A name and password in the URL are sent
    /// as `Authorization: Basic`. The path and query must be percent-encoded already.
    pub fn request(&self, method: &str, url: &str) -> Request<'_> {
        Request::new(self, method, url)
    }
}
