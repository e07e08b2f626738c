//! A host of a site: its name, its addresses, and the settings that follow from them.

use anyhow::{Context, Result, bail, ensure};
use ferrolite_base::config::address::{is_unspecified, split_host_port};
use ferrolite_base::text::url::without_secrets;
use std::net::{IpAddr, SocketAddr};

const HTTP_PORT: u16 = 4001;

#[derive(Clone)]
pub(super) struct Host {
    /// A host name, or an IP address without brackets.
    pub name: String,
    pub http_port: u16,
}

impl Host {
    pub fn parse(text: &str) -> Result<Host> {
        let shown = without_secrets(text);
        let bare = text.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(text);
        let (name, port) = match split_host_port(text) {
            Some((name, port)) => (name, port.parse().ok()),
            None => (bare, Some(HTTP_PORT)),
        };
        let ip = name.parse::<IpAddr>().map(|ip| ip.to_canonical());
        ensure!(
            !text.contains('/') && (ip.is_ok() || is_host_name(name)),
            "invalid host {shown:?}: expected a name or an IP address, such as db1, 10.0.0.1 or \
             [fd00::1]:5001, and a space between two hosts"
        );
        ensure!(!is_unspecified(name), "invalid host {shown:?}: nobody can connect to it");
        let http_port = port
            .filter(|port| (1..u16::MAX).contains(port))
            .with_context(|| format!("invalid host {shown:?}: the port must be 1 to 65534"))?;
        Ok(Host { name: ip.map_or_else(|_| name.to_owned(), |ip| ip.to_string()), http_port })
    }

    /// The ID of the node and the name of its folder. It has no colon, which `scp` would misread.
    pub fn id(&self) -> String {
        let name = self.name.replace(':', "_");
        if self.http_port == HTTP_PORT { name } else { format!("{name}_{}", self.http_port) }
    }

    pub fn raft_port(&self) -> u16 {
        self.http_port + 1
    }

    /// The name as it stands before a colon.
    pub fn bracketed(&self) -> String {
        if self.name.contains(':') { format!("[{}]", self.name) } else { self.name.clone() }
    }

    pub fn http_address(&self) -> String {
        format!("{}:{}", self.bracketed(), self.http_port)
    }

    pub fn raft_address(&self) -> String {
        format!("{}:{}", self.bracketed(), self.raft_port())
    }

    pub fn url(&self) -> String {
        format!("https://{}", self.http_address())
    }

    pub fn has_url(&self, url: &str) -> bool {
        url.trim().trim_end_matches('/').eq_ignore_ascii_case(&self.url())
    }

    pub fn is(&self, other: &Host) -> bool {
        self.has_url(&other.url())
    }

    pub fn shares_a_port_with(&self, other: &Host) -> bool {
        self.name.eq_ignore_ascii_case(&other.name) && self.http_port.abs_diff(other.http_port) < 2
    }

    /// Whether only the machine of the site can reach it.
    pub fn is_local(&self) -> bool {
        let is_loopback = self.name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        is_loopback
            || self.name.rsplit('.').next().is_some_and(|it| it.eq_ignore_ascii_case("localhost"))
    }

    pub fn settings(&self) -> [(&'static str, String); 5] {
        // On the machine itself, a name often stands for a loopback address.
        let listen = |port| match self.name.parse() {
            Ok(ip) => SocketAddr::new(ip, port).to_string(),
            Err(_) if self.is_local() => format!("localhost:{port}"),
            Err(_) => format!(":{port}"),
        };
        [
            ("node-id", self.id()),
            ("http-addr", listen(self.http_port)),
            ("raft-addr", listen(self.raft_port())),
            ("http-adv-addr", self.http_address()),
            ("raft-adv-addr", self.raft_address()),
        ]
    }
}

/// A name for all certificates, which may be a wildcard.
pub(super) fn shared_name(text: &str) -> Result<String> {
    match text.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) => Ok(ip.to_canonical().to_string()),
        Err(_) if is_host_name(text.strip_prefix("*.").unwrap_or(text)) => Ok(text.to_lowercase()),
        Err(_) => bail!(
            "invalid -name {:?}: expected one name or IP address, without a port",
            without_secrets(text)
        ),
    }
}

fn is_host_name(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..64).contains(&label.len())
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    // A name that ends with a number is a mistyped IP address.
    let ends_with_number = name.rsplit('.').next().is_some_and(|it| it.parse::<u64>().is_ok());
    name.len() < 250 && name.split('.').all(is_label) && !ends_with_number
}
