//! The command line of the shell: which node, which credentials, and what to run.

use super::editor::KEYWORDS;
use super::format::Mode;
use crate::cli::access::{self, Defaults};
use crate::cli::command::{Command, flag, switch};
use anyhow::{Context, Result, bail, ensure};
use ferrolite_base::config::ParseError;
use ferrolite_base::config::command_line::Syntax;
use ferrolite_base::text::duration;
use ferrolite_base::tls::CertificateFiles;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

#[rustfmt::skip]
pub(crate) const COMMAND: Command = Command {
    summary: "open an SQL prompt on a node, or run SQL there",
    operands: "[address] [SQL ...]",
    about: "Opens an SQL prompt on a node, or runs SQL there. The default is localhost:4001.",
    examples: &[
        ("Run a statement and exit", "'SELECT * FROM t'"),
        ("Run a script and print CSV", "-csv < script.sql"),
        ("A prompt on another node", "https://db.example.com"),
    ],
    flags: &[
        flag("host", "HOST", "The node (default 127.0.0.1).").or(&["H"]).begins("Connection"),
        flag("port", "PORT", "Its port (default 4001).").or(&["p"]),
        flag("scheme", "http|https", "Its scheme (default http).").or(&["s"]),
        flag("prefix", "PREFIX", "The path before every request (default /).").or(&["P"]),
        flag("alternatives", "HOST:PORT,...", "Other nodes, for failover.").or(&["a"]),
        flag("user", "NAME[:PASSWORD]", "Credentials. A missing password is asked for. In scripts, prefer the \
            variable RQLITE_USER, which other users of the machine cannot see.").or(&["u"]),
        flag("ca-cert", "FILE", "Trust this CA bundle instead of FERROLITE_CA_CERT or the system's.").or(&["c"]),
        flag("client-cert", "FILE", "The client certificate for mTLS. Needs -k.").or(&["d"]),
        flag("client-key", "FILE", "The private key of the client certificate.").or(&["k"]),
        switch("insecure", "Accept any certificate of the node.").or(&["i"]),
        flag("http-timeout", "DURATION", "Timeout for a response to begin (default 30s).").or(&["t"]),
        switch("table", "Print a table with borders.").or(&["box", "duckbox"]).begins("Output"),
        switch("column", "Print aligned columns.").or(&["columns"]),
        switch("csv", "Print CSV."),
        switch("tsv", "Print tab-separated values.").or(&["tabs"]),
        switch("spreadsheet", "Print CSV in which no text is a formula."),
        switch("json", "Print JSON."),
        switch("line", "Print one value on each line.").or(&["lines"]),
        switch("list", "Print values separated by vertical bars."),
        switch("markdown", "Print a Markdown table."),
        switch("insert", "Print INSERT statements."),
        switch("header", "Print the names of the columns (the default)."),
        switch("noheader", "Leave out the names of the columns."),
        switch("bail", "Stop a script at its first error. That is the default, except under the name rqlite.").begins("Other flags"),
        switch("version", "Print the version and exit.").or(&["v"]),
    ],
    notes: &["The exit status is 0, or 1 after an error. RQLITE_HOST is the address of the node if no \
              flag names one, such as http://localhost:4001. Proxies come from HTTP_PROXY, HTTPS_PROXY \
              and NO_PROXY."],
    syntax: Syntax::Sql,
    ..Command::new("shell", |args| super::run(args.words, "ferrolite"))
};

/// What `rqlite -h` prints. It stays as released.
pub const USAGE: &str = "\
Opens a shell on a node, or runs SQL there.

Usage: ferrolite shell [flags] [address] [SQL ...]

  ferrolite shell                            a prompt, on localhost:4001
  ferrolite shell 'SELECT * FROM t'          runs this and ends
  ferrolite shell -csv < script.sql          runs a script and prints CSV
  ferrolite shell https://db.example.com     a prompt, on another node

  -H, --host HOST             the node (default 127.0.0.1)
  -p, --port PORT             its port (default 4001)
  -s, --scheme SCHEME         http or https (default http)
  -P, --prefix PATH           the path before every request (default /)
  -a, --alternatives LIST     other nodes, as host:port,host:port. Used for failover
  -u, --user NAME:PASSWORD    or set RQLITE_USER, which other users of the machine cannot see
  -c, --ca-cert FILE          trust this CA bundle instead of the system's
  -d, --client-cert FILE      a client certificate for mTLS, with -k
  -k, --client-key FILE       its key
  -i, --insecure              accept any certificate of the node
  -t, --http-timeout TIME     timeout for a response to begin (default 30s)
  -table, -csv, -tsv, -spreadsheet, -json, -line, -list, -markdown, -insert, -column
                              how results are printed
  -noheader                   without the names of the columns
  -bail                       a script ends at its first error (default, except as rqlite)
  -h, --help                  this text
  -v, --version               the version

The exit status is 0, or 1 after an error. RQLITE_HOST is the address of the node if no flag names
one, such as http://localhost:4001. Proxies come from HTTP_PROXY, HTTPS_PROXY and NO_PROXY.
";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Run(Box<Flags>),
    Help,
    Version,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flags {
    /// The nodes in the order in which they are asked, such as `http://localhost:4001`.
    pub nodes: Vec<String>,
    /// Begins and ends with a slash.
    pub prefix: String,
    /// Name and password.
    pub user: Option<(String, String)>,
    pub accepts_any_certificate: bool,
    pub authorities: Option<PathBuf>,
    pub certificate: Option<CertificateFiles>,
    pub timeout: Duration,
    pub mode: Option<Mode>,
    /// The names of the columns are printed.
    pub with_header: bool,
    pub stops_at_error: bool,
    /// SQL and dot commands of the command line.
    pub statements: Vec<String>,
}

/// Reads the command line. `variable` gives the value of an environment variable.
pub fn parse(
    arguments: &[String],
    is_rqlite: bool,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Action> {
    let args = COMMAND.read(arguments);
    // Only `rqlite` gets here with such a mistake, and these are its texts.
    match &args.line.stop {
        _ if args.has("version") => return Ok(Action::Version),
        Some((ParseError::HelpWanted, _)) => return Ok(Action::Help),
        Some((ParseError::NeedsArgument(_), word)) => bail!("{word} needs a value"),
        Some((_, word)) => bail!("unknown flag: {word}"),
        None => {}
    }
    let mut accepts_any = false;
    let mut stops_at_error = !is_rqlite;
    let mut mode = None;
    let mut with_header = true;
    for &(name, value) in &args.line.flags {
        let is_on = !matches!(value, Some("false" | "0"));
        let is_switch = Mode::named(name).is_some()
            || ["bail", "header", "insecure", "noheader"].contains(&name);
        let is_clear = !is_on || matches!(value, None | Some("true" | "1"));
        ensure!(is_clear || !is_switch, "-{name} takes only true or false");
        match name {
            "insecure" => accepts_any = is_on,
            "bail" => stops_at_error = is_on,
            "header" => with_header = is_on,
            "noheader" => with_header = !is_on,
            _ => mode = Mode::named(name).filter(|_| is_on).or(mode),
        }
    }
    let value = |name| args.value(name).map(str::to_owned);
    let [scheme, host, port, prefix] = ["scheme", "host", "port", "prefix"].map(value);
    let [ca, certificate, key] = ["ca-cert", "client-cert", "client-key"].map(value);
    let [alternatives, user, timeout] = ["alternatives", "user", "http-timeout"].map(value);
    let mut rest = args.line.operands.clone();

    if let Some(word) = rest.first().filter(|word| is_file(word)) {
        bail!(
            "{word} is a file, but this shell talks to a node that runs. To start one: ferrolite serve DIRECTORY"
        );
    }
    ensure!(
        !ca.as_deref().is_some_and(is_sql),
        "-c names a file with certificates. SQL needs no flag: ferrolite shell 'SELECT 1'"
    );
    let wrong = |what: &str, expected: &str, value: &str| match is_rqlite {
        true => format!("{what} is {expected}, and not {value:?}"),
        false => format!("{what} must be {expected}, not {value:?}"),
    };
    let address = |text: &str, scheme: &str| {
        address(text, scheme).with_context(|| match is_rqlite {
            true => format!("this is no address such as http://localhost:4001: {text:?}"),
            false => {
                format!("invalid address {text:?}: expected one such as http://localhost:4001")
            }
        })
    };
    let defaults = Defaults::of(variable);
    let named_by_flags = host.is_some() || port.is_some() || scheme.is_some();
    let scheme = scheme.unwrap_or_else(|| defaults.scheme().to_owned());
    if !["http", "https"].contains(&scheme.as_str()) {
        bail!(wrong("the scheme", "http or https", &scheme));
    }
    let first = if rest.first().is_some_and(|word| is_address(word)) {
        address(&rest.remove(0), &scheme)?
    } else if let Some(node) = defaults.node.as_ref().filter(|_| !named_by_flags) {
        if !node.contains("//") {
            bail!(wrong(Defaults::NODE, "an address such as http://localhost:4001", node));
        }
        address(&defaults.url(), &scheme)?
    } else {
        let host = host.unwrap_or_else(|| "127.0.0.1".to_owned());
        let port = port.unwrap_or_else(|| "4001".to_owned());
        ensure!(port.parse::<u16>().is_ok(), wrong("the port", "a number", &port));
        match host.contains(':') && !host.starts_with('[') {
            true => format!("{scheme}://[{host}]:{port}"),
            false => format!("{scheme}://{host}:{port}"),
        }
    };
    let scheme = first.split_once("://").map_or("http", |(scheme, _)| scheme).to_owned();
    let mut nodes = vec![first];
    for other in alternatives.iter().flat_map(|list| list.split(',')).map(str::trim) {
        if !other.is_empty() {
            nodes.push(address(other, &scheme)?);
        }
    }
    let user = user.or(defaults.user).filter(|user| !user.is_empty());
    let user = user.map(|user| access::credentials("the user", &user)).transpose()?;
    ensure!(certificate.is_some() == key.is_some(), "a client's certificate needs both -d and -k");
    let files = certificate.map(PathBuf::from).zip(key.map(PathBuf::from));
    let certificate = files.map(|(certificate, key)| CertificateFiles { certificate, key });
    let timeout = timeout.as_deref().unwrap_or("30s");
    let timeout = duration::parse_setting_ns(timeout).ok().and_then(|ns| u64::try_from(ns).ok());
    let prefix = prefix.unwrap_or_default();
    let prefix = prefix.trim_matches('/');
    Ok(Action::Run(Box::new(Flags {
        nodes,
        prefix: if prefix.is_empty() { "/".to_owned() } else { format!("/{prefix}/") },
        user,
        accepts_any_certificate: accepts_any,
        authorities: ca.or(defaults.ca_cert).map(PathBuf::from),
        certificate,
        timeout: Duration::from_nanos(timeout.context("the timeout is a time such as 30s")?),
        mode,
        with_header,
        stops_at_error,
        statements: rest,
    })))
}

/// Whether a word names a database file, as in the command line of `sqlite3`.
fn is_file(word: &str) -> bool {
    let endings = [".db", ".sqlite", ".sqlite3"];
    let is_name = !word.contains(char::is_whitespace) && !word.starts_with('.');
    is_name && endings.iter().any(|ending| word.ends_with(ending))
}

/// Whether a text is SQL and not the name of a file.
fn is_sql(text: &str) -> bool {
    let first = text.split_once(' ').map(|(first, _)| first.to_uppercase());
    first.is_some_and(|first| KEYWORDS.contains(&&*first))
}

/// Whether a word names a node and is not SQL: it has a scheme, or is `host:port`.
fn is_address(word: &str) -> bool {
    let is_host_and_port = || {
        let (host, port) = word.rsplit_once(':')?;
        let is_host = |c: char| c.is_ascii_alphanumeric() || "-.[]:_".contains(c);
        Some(!host.is_empty() && host.chars().all(is_host) && port.parse::<u16>().is_ok())
    };
    word == "localhost"
        || word.parse::<IpAddr>().is_ok()
        || word.starts_with("http://")
        || word.starts_with("https://")
        || is_host_and_port() == Some(true)
}

/// Completes an address: `//host` gets a scheme, and every address a port.
fn address(text: &str, scheme: &str) -> Option<String> {
    let (scheme, host) = match text.split_once("//") {
        Some(("", host)) => (scheme, host),
        Some((scheme, host)) => (scheme.trim_end_matches(':'), host),
        None => (scheme, text),
    };
    let host = host.trim_end_matches('/');
    if !["http", "https"].contains(&scheme) || host.is_empty() || host.contains(['/', '@', ' ']) {
        return None;
    }
    let has_port = host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    Some(match has_port {
        true => format!("{scheme}://{host}"),
        false => format!("{scheme}://{host}:4001"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(words: &[&str], variables: &[(&str, &str)]) -> Result<Flags> {
        let words: Vec<String> = words.iter().map(ToString::to_string).collect();
        let variable = |name: &str| {
            variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
        };
        match parse(&words, false, variable)? {
            Action::Run(flags) => Ok(*flags),
            other => bail!("{other:?}"),
        }
    }

    #[test]
    fn every_flag_has_a_long_and_a_short_name() {
        for (long, short) in [
            (
                &["--host", "a", "--port=5", "--scheme=https", "--prefix", "x/y", "--insecure"][..],
                &["-H", "a", "-p", "5", "-s", "https", "-P", "/x/y/", "-i"][..],
            ),
            (
                &["--alternatives=b:1,c", "--ca-cert=p", "--client-cert=q", "--client-key=r"],
                &["-a", "b:1,c", "-c", "p", "-d", "q", "-k", "r"],
            ),
            (&["--user", "a:b:c", "--http-timeout=2m"], &["-u", "a:b:c", "-t", "2m"]),
        ] {
            assert_eq!(parsed(long, &[]).expect("valid"), parsed(short, &[]).expect("valid"));
        }
        let flags =
            parsed(&["-H", "::1", "-a", "b:1,c", "-u", "a:b:c", "-P", "x"], &[]).expect("valid");
        assert_eq!(flags.nodes, ["http://[::1]:4001", "http://b:1", "http://c:4001"]);
        assert_eq!(flags.user, Some(("a".to_owned(), "b:c".to_owned())));
        assert_eq!((flags.prefix.as_str(), flags.timeout), ("/x/", Duration::from_secs(30)));
    }

    #[test]
    fn every_mode_is_a_flag_and_two_dashes_end_the_flags() {
        for mode in Mode::ALL {
            let flag = format!("-{}", mode.name());
            assert_eq!(parsed(&[&flag, "-p", "1"], &[]).expect("valid").mode, Some(mode));
        }
        let flags = parsed(&["-tabs", "---", "-t=1d", "--", "-- note"], &[]).expect("valid");
        assert_eq!((flags.mode, flags.timeout.as_secs()), (Some(Mode::Tsv), 24 * 3600));
        assert_eq!(flags.statements, ["---", "-- note"]);
    }

    #[test]
    fn the_variable_counts_only_without_flags() {
        let variables = [("RQLITE_HOST", "//db:5"), ("RQLITE_USER", "a:b")];
        let flags = parsed(&[], &variables).expect("valid");
        assert_eq!(flags.nodes, ["http://db:5"]);
        assert!(flags.user.is_some());
        assert_eq!(parsed(&["-p", "6"], &variables).expect("valid").nodes, ["http://127.0.0.1:6"]);
        assert!(parsed(&[], &[("RQLITE_HOST", "db:5")]).is_err());
    }

    #[test]
    fn an_address_may_stand_before_the_sql() {
        for (words, node, statements) in [
            (&["SELECT 1"][..], "http://127.0.0.1:4001", &["SELECT 1"][..]),
            (&["db:5", "SELECT 1"], "http://db:5", &["SELECT 1"]),
            (&["localhost", "SELECT 1"], "http://localhost:4001", &["SELECT 1"]),
            (&["10.0.0.1", "SELECT 1"], "http://10.0.0.1:4001", &["SELECT 1"]),
            (&["https://db/", ".tables", "-csv"], "https://db:4001", &[".tables"]),
        ] {
            let flags = parsed(words, &[]).expect("valid");
            assert_eq!(
                (flags.nodes[0].as_str(), &flags.statements[..]),
                (node, &statements.iter().map(|s| (*s).to_owned()).collect::<Vec<_>>()[..])
            );
        }
    }

    #[test]
    fn mistakes_are_refused() {
        for words in [
            &["-x"][..],
            &["-p"],
            &["-p", "x"],
            &["-s", "ftp"],
            &["-u", "name"],
            &["-d", "x"],
            &["-t", "5"],
            &["-a", "a/b"],
            &["shop.db"],
            &["-c", "SELECT 1"],
        ] {
            assert!(parsed(words, &[]).is_err(), "{words:?}");
        }
    }
}
