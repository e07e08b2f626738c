//! `/console/`: the pages for the browser, whose files are part of the binary; and the redirects to
//! them.

use crate::engine::{Headers, Response};
use crate::front::ApiCall;
use crate::headers::{self, HTML};
use crate::reply::{self, ApiReply};
use ferrolite_base::auth::{AccessDecision, Credentials, Origin, Permission};
use ferrolite_base::text::percent;
use flate2::write::GzEncoder;
use flate2::{Compression, Crc};
use std::io::Write;
use std::sync::LazyLock;

const CONSOLE: &str = "/console/";
const PROXY_HEADERS: [&str; 7] = [
    "Forwarded",
    "Via",
    "X-Forwarded-For",
    "X-Forwarded-Host",
    "X-Forwarded-Prefix",
    "X-Forwarded-Proto",
    "X-Real-IP",
];
const USED_PERMISSIONS: [Permission; 6] = [
    Permission::Query,
    Permission::Execute,
    Permission::Status,
    Permission::Activity,
    Permission::Backup,
    Permission::Load,
];
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const SVG: &str = "image/svg+xml";

const PAGE: &str = include_str!("../console/index.html");
/// The line of the page in whose place the scripts are named.
const SCRIPTS_MARK: &str = "    <!-- scripts -->\n";

/// Names and contents of files in `src/api/console/js`.
macro_rules! modules {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../console/js/", $name, ".js")))),*]
    };
}

/// Those that every visitor loads.
const MODULES: &[(&str, &str)] = modules![
    "access",
    "activity",
    "address",
    "alarms",
    "api",
    "app",
    "backups",
    "builds",
    "cell",
    "chart",
    "cluster",
    "dom",
    "draft",
    "edges",
    "editor",
    "export",
    "fate",
    "field",
    "filterbar",
    "filters",
    "grid",
    "history",
    "impact",
    "import",
    "json",
    "links",
    "pages",
    "parameters",
    "plan",
    "points",
    "query",
    "row",
    "rows",
    "schema",
    "seen",
    "selection",
    "signin",
    "sql",
    "statements",
    "stop",
    "table",
    "tables",
    "typed",
    "values",
    "warning",
    "watch",
    "write",
];

/// Those that are loaded on demand: for a file, or for a further tab of a table.
const LATER_MODULES: &[(&str, &str)] = modules![
    "dump",
    "encodings",
    "opening",
    "preview",
    "profile",
    "questions",
    "restore",
    "structure",
    "summary",
    "unpack",
    "upload"
];

/// The page may run only its own scripts and connect only to the node that served it.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// Keep it, but ask before each use. So an upgrade is seen at once.
const REVALIDATE: &str = "no-cache";
/// Caches a path whose content never changes. Each revalidation would cost a millisecond.
const IMMUTABLE: &str = "private, max-age=31536000, immutable";

/// A file as it is sent.
struct File {
    /// Below `/console/`.
    path: String,
    content_type: &'static str,
    plain: String,
    compressed: Vec<u8>,
    /// Browsers ask with it whether their cached file is current.
    tag: String,
    caching: &'static str,
}

/// Made at the first request, in some milliseconds.
static FILES: LazyLock<Vec<File>> = LazyLock::new(|| {
    // Modules import each other by relative paths. So in a directory that is named after their
    // content, those of two builds cannot meet, even if a node is upgraded while a page loads.
    let modules = [MODULES, LATER_MODULES].concat();
    let version = fingerprint(modules.iter().map(|(_, text)| *text));
    let directory = format!("static/js/{version}");
    let mut files = vec![
        File::new("", HTML, &page(&directory)),
        File::new("static/css/style.css", CSS, include_str!("../console/style.css")),
        File::new("static/favicon.svg", SVG, include_str!("../console/favicon.svg")),
    ];
    for (name, text) in modules {
        let module = File::new(&format!("{directory}/{name}.js"), SCRIPT, text);
        files.push(File { caching: IMMUTABLE, ..module });
    }
    files
});

/// The page names its modules, so that a browser need not read one to learn of the next.
fn page(directory: &str) -> String {
    let (before, after) = PAGE.split_once(SCRIPTS_MARK).expect("the page has the mark");
    let mut scripts = format!("    <script type=\"module\" src=\"{directory}/app.js\"></script>\n");
    for (name, _) in MODULES {
        scripts += &format!("    <link rel=\"modulepreload\" href=\"{directory}/{name}.js\" />\n");
    }
    [before, &scripts, after].concat()
}

/// The checksum and the length of the texts.
fn fingerprint<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    let mut crc = Crc::new();
    for text in texts {
        crc.update(text.as_bytes());
    }
    format!("{:08x}-{:x}", crc.sum(), crc.amount())
}

impl File {
    fn new(path: &str, content_type: &'static str, plain: &str) -> File {
        let mut gzip = GzEncoder::new(Vec::new(), Compression::best());
        let written = gzip.write_all(plain.as_bytes()).and_then(|()| gzip.finish());
        let compressed = written.expect("writing to memory does not fail");
        let tag = format!("\"{}\"", fingerprint([plain]));
        let path = path.to_owned();
        let plain = plain.to_owned();
        File { path, content_type, plain, compressed, tag, caching: REVALIDATE }
    }

    fn response_to(&self, asked: &Headers) -> Response {
        let is_cached = asked.get("If-None-Match").is_some_and(|tags| tags.contains(&self.tag));
        let takes_gzip =
            asked.get("Accept-Encoding").is_some_and(|codings| codings.contains("gzip"));
        let response = match (is_cached, takes_gzip) {
            (true, _) => reply::empty(304),
            (false, true) => reply::with(
                reply::body(200, self.content_type, self.compressed.clone()),
                "Content-Encoding",
                "gzip",
            ),
            (false, false) => reply::body(200, self.content_type, self.plain.clone()),
        };
        [
            ("ETag", self.tag.as_str()),
            ("Cache-Control", self.caching),
            ("Vary", "Accept-Encoding"),
            ("Content-Security-Policy", POLICY),
            ("Referrer-Policy", "no-referrer"),
            (headers::CONTENT_TYPE_OPTIONS, "nosniff"),
        ]
        .into_iter()
        .fold(response, |response, (name, value)| reply::with(response, name, value))
    }
}

/// The path `/`.
pub fn root(call: ApiCall, reply: ApiReply) {
    redirect(&call, reply, 302, "Found");
}

/// The path `/console`.
pub fn without_slash(call: ApiCall, reply: ApiReply) {
    redirect(&call, reply, 301, "Moved Permanently");
}

/// All other paths that begin with `/console`.
pub fn handle(call: ApiCall, reply: ApiReply) {
    let path = call.request.path.strip_prefix(CONSOLE);
    if path == Some("index.html") {
        return reply.send(reply::with(reply::empty(301), headers::LOCATION, "./"));
    }
    let file = path.and_then(|path| FILES.iter().find(|file| file.path == path));
    reply.send(match file {
        Some(file) if file.path.is_empty() && call.api.access.is_on() => {
            with_user(&call, file.response_to(&call.request.headers))
        }
        Some(file) => file.response_to(&call.request.headers),
        None => reply::text_error(404, "404 page not found"),
    });
}

/// Tells the page who its user is, and what they may do. A script cannot see the name that the
/// browser's own dialog has asked for. The name is empty unless the password is right.
fn with_user(call: &ApiCall, response: Response) -> Response {
    let (access, origin) = (&call.api.access, Origin::new(call.request.peer.ip()));
    // Everybody may have the permission `ui`, and then nothing has checked the password yet.
    if let AccessDecision::Later(wait) = access.count_guess(&call.caller, origin) {
        return reply::too_many_guesses(wait);
    }
    let anonymous = Credentials::anonymous();
    let user = if access.knows(&call.caller, origin) { &call.caller } else { &anonymous };
    let held = USED_PERMISSIONS
        .into_iter()
        .filter(|it| access.authorize(user, Some(origin), &[*it]) == AccessDecision::Permitted)
        .filter(|it| *it != Permission::Execute || !access.may_only_read(user));
    let held = Vec::from_iter(held.map(Permission::name)).join(" ");
    let response = reply::with(response, "X-Ferrolite-User", percent::encode(user.username(), ""));
    reply::with(response, "X-Ferrolite-Permissions", held)
}

/// Only a relative target stays within the sub-path of a proxy. But rqlite's is absolute, so a
/// program that shows no sign of a proxy gets that. nginx's only sign is HTTP/1.0.
fn redirect(call: &ApiCall, reply: ApiReply, status: u16, phrase: &str) {
    let asked = &call.request.headers;
    let is_relative = reply.is_http_1_0()
        || asked.get("Accept").is_some_and(|types| types.contains("text/html"))
        || PROXY_HEADERS.iter().any(|name| asked.get(name).is_some());
    let target = if is_relative { &CONSOLE[1..] } else { CONSOLE };
    let response = match call.request.method.as_str() {
        "GET" => reply::body(status, HTML, format!("<a href=\"{target}\">{phrase}</a>.\n\n")),
        "HEAD" => reply::with(reply::empty(status), headers::CONTENT_TYPE, HTML),
        _ => reply::empty(status),
    };
    reply.send(reply::with(response, headers::LOCATION, target));
}
