//! How the console's files are served. `tests/console` uses them in a browser.

use crate::support::{Node, TempDir};
use std::path::Path;

/// The directory of the modules below `/console/`, as the page names it.
fn directory(page: &str) -> &str {
    let script = page.split('"').find(|part| part.ends_with("/app.js")).expect("a script");
    script.strip_suffix("/app.js").unwrap()
}

/// Adds a module and all that a browser must load before it can run it.
fn add_with_imports(sources: &Path, name: &str, found: &mut Vec<String>) {
    if !found.iter().any(|it| it == name) {
        found.push(name.to_owned());
        let text = std::fs::read_to_string(sources.join(name)).unwrap();
        for rest in text.split(" from \"./").skip(1) {
            add_with_imports(sources, rest.split('"').next().unwrap(), found);
        }
    }
}

#[test]
fn each_module_is_served_unchanged_and_named_by_the_page_that_needs_it() {
    let dir = TempDir::new("modules");
    let node = Node::start(&dir.path().join("data"), &[]);
    let mut client = node.client();
    let page = client.get("/console/").unwrap();
    let html = page.text();
    assert_eq!(page.header("cache-control"), Some("no-cache"));
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/api/console/js");
    let mut needed = Vec::new();
    add_with_imports(&sources, "app.js", &mut needed);
    for source in sources.read_dir().unwrap().map(Result::unwrap) {
        let path = format!("{}/{}", directory(&html), source.file_name().to_string_lossy());
        let preload = format!("<link rel=\"modulepreload\" href=\"{path}\" />");
        let is_needed = needed.iter().any(|name| source.file_name() == name.as_str());
        assert_eq!(html.contains(&preload), is_needed, "whether {path} is in MODULES");
        let module = client.get(&format!("/console/{path}")).unwrap();
        assert_eq!(module.text(), std::fs::read_to_string(source.path()).unwrap(), "{path}");
        assert_eq!(module.header("content-type"), Some("text/javascript; charset=utf-8"));
        assert_eq!(module.header("cache-control"), Some("private, max-age=31536000, immutable"));
        for name in ["content-security-policy", "x-content-type-options"] {
            assert_eq!(module.header(name), Some(page.header(name).unwrap()), "{path}");
        }
    }
}

#[test]
fn a_page_of_another_build_gets_no_module_of_this_one() {
    let dir = TempDir::new("versions");
    let node = Node::start(&dir.path().join("data"), &[]);
    let mut client = node.client();
    for path in ["/console/static/js/00000000-1/dom.js", "/console/static/js/dom.js"] {
        assert_eq!(client.get(path).unwrap().status, 404, "{path}");
    }
}
