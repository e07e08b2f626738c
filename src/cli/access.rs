//! How commands reach a node: its URL, the credentials, and the certificates. `bench` and `status`
//! share the flags, and all commands share the variables.

use super::command::{Flag, ParsedArgs, flag, switch};
use anyhow::{Context, Result, anyhow, bail, ensure};
use ferrolite_base::tls::CertificateFiles;
use ferrolite_transport::client::{
    Addresses, Answer, Client, ClientSettings, ErrorKind, Request, Target, TlsSettings,
};
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr,
};
use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::os::fd::AsFd;
use std::time::Duration;

/// How long a host of `FERROLITE_HOSTS` may take to say that it is ready.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The header in which a node explains a refusal.
const REASON: &str = "x-ferrolite-reason";
const REASON_BYTES_MAX: u64 = 16 << 20;

pub(super) const USER: Flag = flag(
    "user",
    "NAME[:PASSWORD]",
    "Credentials for basic authentication. A missing password is asked for.",
)
.or(&["u"])
.begins("Authentication and TLS");
pub(super) const CA_CERT: Flag = flag(
    "ca-cert",
    "FILE",
    "Trust only servers with a certificate of this CA (default FERROLITE_CA_CERT).",
);
pub(super) const CERT: Flag = flag("cert", "FILE", "The client certificate for mTLS. Needs -key.");
pub(super) const KEY: Flag = flag("key", "FILE", "The private key of -cert.");
pub(super) const INSECURE: Flag = switch("insecure", "Accept any certificate.");

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Access {
    /// Name and password. Those in a URL take precedence.
    pub credentials: Option<(String, String)>,
    pub tls: TlsSettings,
}

/// Reads `NAME:PASSWORD`, or asks for the password of `NAME`. `what` names the text in the error,
/// which must not quote a password.
pub(super) fn credentials(what: &str, text: &str) -> Result<(String, String)> {
    ensure!(!text.is_empty(), "{what} must be NAME or NAME:PASSWORD");
    let (name, password) = match text.split_once(':') {
        Some((name, password)) => (name, password.to_owned()),
        None => {
            let failed = || {
                format!(
                    "{what} must be NAME:PASSWORD if there is no terminal to ask for the password"
                )
            };
            (text, ask_password(text).ok().with_context(failed)?)
        }
    };
    Ok((name.to_owned(), password))
}

/// Asks on the terminal, also if stdin is a script.
fn ask_password(name: &str) -> io::Result<String> {
    const CTRL_C: u8 = 3;
    let terminal = match io::stdin().is_terminal() {
        // The tests of flags must not wait for the person who runs them.
        _ if cfg!(test) => return Err(io::ErrorKind::Unsupported.into()),
        true => File::from(io::stdin().as_fd().try_clone_to_owned()?),
        false => File::options().read(true).write(true).open("/dev/tty")?,
    };
    let hidden = HiddenInput::start(&terminal, OptionalActions::Now, |modes| {
        // Ctrl-C ends the line instead of the process, which would leave the terminal without echo.
        modes.local_modes.remove(LocalModes::ISIG);
        modes.special_codes[SpecialCodeIndex::VEOL] = CTRL_C;
    })?;
    let mut terminal = &terminal;
    let _ = write!(terminal, "Password for {name}: ");
    // A terminal gives one line at a time.
    let mut line = [0; 4096];
    let read = terminal.read(&mut line);
    drop(hidden);
    let _ = writeln!(terminal);
    match &line[..read?] {
        [.., CTRL_C] | [] => std::process::exit(130),
        line => Ok(String::from_utf8_lossy(line).trim_end_matches(['\r', '\n']).to_owned()),
    }
}

/// While it exists, the terminal does not show what is typed.
pub(super) struct HiddenInput<T: AsFd>(T, Termios);

impl<T: AsFd> HiddenInput<T> {
    /// `change` sets further modes for that time.
    pub fn start(terminal: T, when: OptionalActions, change: fn(&mut Termios)) -> io::Result<Self> {
        let before = tcgetattr(&terminal)?;
        let mut modes = before.clone();
        modes.local_modes.remove(LocalModes::ECHO);
        change(&mut modes);
        tcsetattr(&terminal, when, &modes)?;
        Ok(HiddenInput(terminal, before))
    }
}

impl<T: AsFd> Drop for HiddenInput<T> {
    fn drop(&mut self) {
        let _ = tcsetattr(&self.0, OptionalActions::Now, &self.1);
    }
}

/// What the variables of the environment name. An empty one names nothing.
pub(super) struct Defaults {
    pub node: Option<String>,
    /// The URLs of a cluster's hosts, with commas between them.
    hosts: Option<String>,
    /// `NAME:PASSWORD`.
    pub user: Option<String>,
    pub ca_cert: Option<String>,
}

impl Defaults {
    pub const NODE: &str = "RQLITE_HOST";
    pub const HOSTS: &str = "FERROLITE_HOSTS";
    pub const USER: &str = "RQLITE_USER";
    pub const CA_CERT: &str = "FERROLITE_CA_CERT";

    pub fn of(variable: impl Fn(&str) -> Option<String>) -> Defaults {
        let read = |name| variable(name).filter(|value| !value.is_empty());
        let [node, hosts, user, ca_cert] =
            [Self::NODE, Self::HOSTS, Self::USER, Self::CA_CERT].map(read);
        Defaults { node, hosts, user, ca_cert }
    }

    pub fn of_process() -> Defaults {
        // The tests of flags must not depend on the settings of the person who runs them.
        Defaults::of(|name| std::env::var(name).ok().filter(|_| !cfg!(test)))
    }

    /// The default node, or another host of its cluster if it cannot serve.
    pub fn url(&self) -> String {
        let node = self.best_host().or(self.node.as_deref());
        node.map_or_else(|| format!("{}://localhost:4001", self.scheme()), str::to_owned)
    }

    /// The first host that is ready, or else the first that responds.
    fn best_host(&self) -> Option<&str> {
        let mut hosts = Vec::from_iter(self.hosts.as_ref()?.split(',').map(str::trim));
        // Whoever sets a node outside the list means another cluster.
        let at = hosts.iter().position(|it| Some(*it) == self.node.as_deref())?;
        hosts.rotate_left(at);
        let authorities_pem = self.ca_cert.as_ref().and_then(|path| std::fs::read(path).ok());
        let tls = TlsSettings { authorities_pem, ..TlsSettings::default() };
        let connect_timeout = PROBE_TIMEOUT;
        let client =
            Client::new(ClientSettings { tls, connect_timeout, ..Default::default() }).ok()?;
        let mut responding = None;
        for host in hosts {
            match client.get(&format!("{host}/readyz")).attempts(1).timeout(PROBE_TIMEOUT).send() {
                Ok(response) if response.status() == 200 => return Some(host),
                response => responding = responding.or(response.ok().and(Some(host))),
            }
        }
        responding
    }

    /// The scheme of an address that has none. Whoever sets a CA expects an encrypted password.
    pub fn scheme(&self) -> &'static str {
        if self.ca_cert.is_some() { "https" } else { "http" }
    }
}

/// Sends single requests to nodes, each once.
pub(super) struct Caller {
    pub client: Client,
    pub credentials: Option<(String, String)>,
}

impl Caller {
    pub fn request(&self, method: &str, url: &str) -> Request<'_> {
        let request = self.client.request(method, url).attempts(1);
        match &self.credentials {
            Some((name, password)) => request.basic(name, password),
            None => request,
        }
    }

    /// Sends the request, and gives the text of a 2xx response.
    pub fn text(&self, request: Request<'_>) -> Result<String> {
        let response = request.send().map_err(|error| anyhow!("{error}"))?;
        let detail = response.header(REASON).map(str::to_owned);
        response.ok().and_then(Answer::text).map_err(|error| match error.kind() {
            ErrorKind::Status(status) => {
                anyhow!("{}{}", explained(&error.to_string(), detail), self.advice(status))
            }
            _ => anyhow!("{error}"),
        })
    }

    /// What to do about a response with this status, as the end of a sentence.
    fn advice(&self, status: u16) -> &'static str {
        match status {
            401 if self.credentials.is_some() => {
                "; the name or the password is wrong, or the user lacks a permission"
            }
            401 => "; it wants a name and a password: see -user",
            404 => "; is this the HTTP address of a node?",
            _ => "",
        }
    }
}

/// The text of a refusal, with the node's explanation. The status says enough if it cannot be read.
pub(super) fn reason(response: Answer) -> String {
    let detail = response.header(REASON).map(str::to_owned);
    let mut text = Vec::new();
    let _ = response.take(REASON_BYTES_MAX).read_to_end(&mut text);
    explained(String::from_utf8_lossy(&text).trim(), detail)
}

/// JSON has its own explanation, and stays JSON.
fn explained(text: &str, detail: Option<String>) -> String {
    match detail.filter(|detail| !text.contains(detail) && !text.starts_with('{')) {
        Some(detail) if text.is_empty() => detail,
        Some(detail) => format!("{text}: {detail}"),
        None => text.to_owned(),
    }
}

/// The status of a response, and the text for the user.
#[derive(Debug, thiserror::Error)]
#[error("{1}")]
pub(super) struct Unsuccessful(pub u16, pub String);

/// The error in the JSON response to a load. rqlite and earlier releases send it with status 200.
pub(super) fn load_error(body: &str) -> Option<String> {
    let response: serde_json::Value = serde_json::from_str(body).ok()?;
    response["error"].as_str().or(response["results"][0]["error"].as_str()).map(str::to_owned)
}

impl Access {
    /// The node at a URL with the credentials for it, and the path before each of its routes, which
    /// is empty unless a proxy serves them below one.
    pub(super) fn target(&self, url: &str) -> Result<(Target, String)> {
        let scheme = Defaults::of_process().scheme();
        let mut target = match url.contains("://") {
            true => Target::parse(url)?,
            false => Target::parse(&format!("{scheme}://{}", url.trim_start_matches("//")))?,
        };
        target.credentials = target.credentials.take().or_else(|| self.credentials.clone());
        let prefix = target.uri.path().trim_end_matches('/').to_owned();
        Ok((target, prefix))
    }

    /// A caller with our certificates, and the URL that stands before the node's routes.
    pub(super) fn caller(&self, url: &str, settings: ClientSettings) -> Result<(Caller, String)> {
        let (Target { endpoint, credentials, .. }, prefix) = self.target(url)?;
        let settings = ClientSettings { tls: self.tls.clone(), ..settings };
        let client = Addresses::probing(credentials.as_ref()).client(settings)?;
        Ok((Caller { client, credentials }, endpoint + &prefix))
    }

    /// Sends a request once, with a body of this length. Gives the text of a 200 response.
    pub(super) fn send(
        &self,
        method: &str,
        (url, route): (&str, &str),
        body: Option<(&mut dyn Read, u64)>,
        silence_max: Duration,
    ) -> Result<String> {
        let settings = ClientSettings { silence_max, ..ClientSettings::default() };
        let (caller, base) = self.caller(url, settings)?;
        let mut request = caller.request(method, &format!("{base}{route}")).timeout(silence_max);
        if let Some((reader, length)) = body {
            request = request.header("Content-Type", "text/plain").stream(reader, Some(length));
        }
        let input = request.send()?;
        let status = input.status();
        let text = if status == 200 { input.text()? } else { reason(input) };
        let advice = caller.advice(status);
        let answered = || format!("{base} answered with status {status}: {}{advice}", text.trim());
        let cause = || load_error(&text).filter(|_| route.starts_with("/db/load"));
        ensure!(status == 200, Unsuccessful(status, cause().unwrap_or_else(answered)));
        Ok(text)
    }

    /// The flags override the environment.
    pub fn of(args: &ParsedArgs) -> Result<Access> {
        let file = |name| match args.value(name) {
            Some("") => bail!("-{name} needs a value"),
            path => Ok(path),
        };
        let defaults = Defaults::of_process();
        let ca_source = if args.has("ca-cert") { "-ca-cert" } else { Defaults::CA_CERT };
        let read = |path| std::fs::read(path).with_context(|| format!("{ca_source} {path}"));
        let certificate = match (file("cert")?, file("key")?) {
            (None, None) => None,
            (Some(certificate), Some(key)) => {
                Some(CertificateFiles { certificate: certificate.into(), key: key.into() })
            }
            _ => bail!("-cert and -key must be given together"),
        };
        let tls = TlsSettings {
            authorities_pem: file("ca-cert")?
                .or(defaults.ca_cert.as_deref())
                .map(read)
                .transpose()?,
            certificate,
            accepts_any: args.has("insecure"),
            ..TlsSettings::default()
        };
        let user_source = if args.has("user") { "-user" } else { Defaults::USER };
        let user = args.value("user").or(defaults.user.as_deref());
        let credentials = user.map(|it| credentials(user_source, it)).transpose()?;
        Ok(Access { credentials, tls })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_may_lack_its_scheme_and_its_credentials_win() {
        let pair = |name: &str| Some((name.to_owned(), "x".to_owned()));
        let access = Access { credentials: pair("flag"), ..Access::default() };
        for (url, base, name) in [
            ("db:5", "http://db:5", "flag"),
            ("//db:5/", "http://db:5", "flag"),
            ("https://url:x@db:5/sql/", "https://db:5/sql", "url"),
        ] {
            let (target, prefix) = access.target(url).expect("a valid URL");
            assert_eq!((target.endpoint + &prefix, target.credentials), (base.into(), pair(name)));
        }
    }
}
