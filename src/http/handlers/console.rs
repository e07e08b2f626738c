//! `/console/`: the pages for the browser, whose files are part of the binary; and the redirects to
//! them.

use crate::http::engine::{Headers, Response};
use crate::http::front::ApiCall;
use crate::http::headers::{self, HTML};
use crate::http::reply::{self, ApiReply};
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
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const SVG: &str = "image/svg+xml";

/// Path below `/console/`, content type, and content.
const PAGES: &[(&str, &str, &str)] = &[
    ("", HTML, include_str!("../console/index.html")),
    ("static/css/style.css", CSS, include_str!("../console/style.css")),
    ("static/favicon.svg", SVG, include_str!("../console/favicon.svg")),
];

/// Names and contents of files in `src/http/console/js`.
macro_rules! modules {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../console/js/", $name, ".js")))),*]
    };
}

/// The modules of the script. Each is behind those that it imports.
const MODULES: &[(&str, &str)] = modules![
    "address",
    "dom",
    "json",
    "sql",
    "unpack",
    "api",
    "values",
    "watch",
    "schema",
    "signin",
    "row",
    "plan",
    "history",
    "grid",
    "export",
    "chart",
    "upload",
    "preview",
    "dump",
    "profile",
    "builds",
    "activity",
    "alarms",
    "edges",
    "cluster",
    "structure",
    "editor",
    "pages",
    "summary",
    "import",
    "query",
    "rows",
    "tables",
    "backups",
    "table",
    "app",
];

/// What can stand before the name of something that a module exports.
const DECLARING: &[&str] = &["async", "function", "function*", "const", "class"];

/// The page may run only its own scripts and connect only to the node that served it.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// A file as it is sent.
struct File {
    path: &'static str,
    content_type: &'static str,
    plain: String,
    compressed: Vec<u8>,
    /// Browsers ask with it whether their cached file is current.
    tag: String,
}

/// Made at the first request, in some milliseconds.
static FILES: LazyLock<Vec<File>> = LazyLock::new(|| {
    let pages = PAGES.iter().map(|&(path, kind, text)| File::new(path, kind, text.to_owned()));
    pages.chain([File::new("static/js/app.js", SCRIPT, script())]).collect()
});

/// All modules as one script, because a browser needs a millisecond or two for each file. A module
/// becomes a function that returns what it exports.
fn script() -> String {
    let mut script = String::new();
    for (name, module) in MODULES {
        let (mut exports, mut is_import) = (Vec::new(), false);
        script.push_str(&format!("const ${name} = (() => {{\n"));
        for line in module.lines() {
            is_import |= line.starts_with("import ");
            if is_import {
                // `import { a, b as c } from "./x.js";` becomes `const { a, b: c } = $x;`.
                let line = line.replace("import ", "const ").replace(" as ", ": ");
                script.push_str(&line.replace("from \"./", "= $").replace(".js\";", ";"));
                is_import = !line.ends_with(';');
            } else if let Some(declaration) = line.strip_prefix("export ") {
                let mut words = declaration.split([' ', '(']);
                let is_name = |word: &&str| !DECLARING.contains(word);
                exports.extend(words.find(is_name));
                script.push_str(declaration);
            } else {
                script.push_str(line);
            }
            script.push('\n');
        }
        script.push_str(&format!("return {{ {} }};\n}})();\n", exports.join(", ")));
    }
    script
}

impl File {
    fn new(path: &'static str, content_type: &'static str, plain: String) -> File {
        let mut gzip = GzEncoder::new(Vec::new(), Compression::best());
        let written = gzip.write_all(plain.as_bytes()).and_then(|()| gzip.finish());
        let compressed = written.expect("writing to memory does not fail");
        let mut crc = Crc::new();
        crc.update(plain.as_bytes());
        let tag = format!("\"{:08x}-{:x}\"", crc.sum(), plain.len());
        File { path, content_type, plain, compressed, tag }
    }

    fn answer(&self, asked: &Headers) -> Response {
        let is_cached = asked.get("If-None-Match").is_some_and(|tags| tags.contains(&self.tag));
        let takes_gzip =
            asked.get("Accept-Encoding").is_some_and(|codings| codings.contains("gzip"));
        let answer = match (is_cached, takes_gzip) {
            (true, _) => reply::empty(304),
            (false, true) => reply::with(
                reply::body(200, self.content_type, self.compressed.clone()),
                "Content-Encoding",
                "gzip",
            ),
            (false, false) => reply::body(200, self.content_type, self.plain.clone()),
        };
        // `no-cache` means: keep it, but ask before each use. So an upgrade is seen at once.
        [
            ("ETag", self.tag.as_str()),
            ("Cache-Control", "no-cache"),
            ("Vary", "Accept-Encoding"),
            ("Content-Security-Policy", POLICY),
            ("Referrer-Policy", "no-referrer"),
            (headers::CONTENT_TYPE_OPTIONS, "nosniff"),
        ]
        .into_iter()
        .fold(answer, |answer, (name, value)| reply::with(answer, name, value))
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
        Some(file) => file.answer(&call.request.headers),
        None => reply::text_error(404, "404 page not found"),
    });
}

/// Only a relative target stays within the sub-path of a proxy. But rqlite's is absolute, so a
/// program that shows no sign of a proxy gets that. nginx's only sign is HTTP/1.0.
fn redirect(call: &ApiCall, reply: ApiReply, status: u16, phrase: &str) {
    let asked = &call.request.headers;
    let is_relative = reply.is_http_1_0()
        || asked.get("Accept").is_some_and(|types| types.contains("text/html"))
        || PROXY_HEADERS.iter().any(|name| asked.get(name).is_some());
    let target = if is_relative { &CONSOLE[1..] } else { CONSOLE };
    let answer = match call.request.method.as_str() {
        "GET" => reply::body(status, HTML, format!("<a href=\"{target}\">{phrase}</a>.\n\n")),
        "HEAD" => reply::with(reply::empty(status), headers::CONTENT_TYPE, HTML),
        _ => reply::empty(status),
    };
    reply.send(reply::with(answer, headers::LOCATION, target));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_module_of_the_script_comes_behind_those_that_it_imports() {
        let script = script();
        for (name, _) in MODULES {
            let made = script.find(&format!("const ${name} = ")).expect("it is there");
            let used = script.find(&format!(" = ${name};")).unwrap_or(script.len());
            assert!(made < used, "{name}.js must stand earlier in MODULES");
        }
        let left =
            script.lines().find(|line| line.starts_with("import") || line.starts_with("export"));
        assert_eq!(left, None, "write it like the other modules do");
    }
}
