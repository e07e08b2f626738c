//! The house rules as a test. It reads the sources as text and reports for each breach how to fix
//! it. It must never need a tool or the network, so that it runs wherever the tests run.

#[path = "thread_locals.rs"]
mod thread_locals;

use std::fs;
use std::path::{Path, PathBuf};

/// The longest source file in lines. A longer one is easier to read as two files.
const FILE_LINES_MAX: usize = 1000;
/// Longest line in characters. rustfmt breaks code at 100 but does not change comments and strings.
const LINE_CHARS_MAX: usize = 160;
/// Longest line of prose in a comment. Tables, byte layouts and examples may be wider.
const PROSE_CHARS_MAX: usize = 100;

/// Banned in `src/` and `raft/src/`, outside tests.
const BANNED: &[(&str, &str)] = &[
    (".unwrap()", "say the invariant: .expect(\"<why this cannot fail>\"), or handle the error"),
    ("todo!(", "build it, or leave it out and say so in the documentation"),
    ("unimplemented!(", "build it, or leave it out and say so in the documentation"),
    ("dbg!(", "log with a target, at debug level"),
    ("unbounded(", "name a capacity and its policy: crossbeam_channel::bounded(LIMIT)"),
    ("unbounded::<", "name a capacity and its policy: crossbeam_channel::bounded(LIMIT)"),
    ("mpsc::channel(", "use crossbeam_channel::bounded(LIMIT)"),
    ("eprintln!", "it panics when stderr is closed: use log, or logging::complain"),
    ("eprint!", "it panics when stderr is closed: use log, or logging::complain"),
    ("println!", "it panics when stdout is closed: write and look at the result"),
    ("print!", "it panics when stdout is closed: write and look at the result"),
];

/// Banned in `raft/src/`: the core is a function of its inputs, so that the simulator can run the
/// same code.
const BANNED_IN_RAFT: &[(&str, &str)] = &[
    ("Instant::now", "take time as a value from the caller (ticks)"),
    ("SystemTime", "take time as a value from the caller (ticks)"),
    ("rand::", "take a seed as a value from the caller"),
    ("getrandom", "take a seed as a value from the caller"),
    ("std::net", "hand messages to the caller as effects"),
    ("std::thread", "leave threads to the server; do the work in the step"),
];

/// The state machines of the server. The simulator can run them because they use none of
/// `BANNED_IN_MACHINES`.
const MACHINES: &[&str] = &[
    "src/replica/node/consensus",
    "src/replica/node/applier",
    "src/replica/coordinator/machine",
    "src/replica/cluster/membership/admit",
    "src/replica/cluster/formation/announce",
    "src/replica/cluster/formation/bootstrap",
    "src/replica/cluster/formation/bootstrap_state",
    "src/replica/cluster/membership/changes",
    "src/replica/cluster/recovery/claimed",
    "src/replica/cluster/histories/conflicts",
    "src/replica/cluster/formation/form",
    "src/replica/cluster/histories/mod",
    "src/replica/cluster/runtime/jobs",
    "src/replica/cluster/formation/join",
    "src/replica/cluster/membership/leave",
    "src/replica/cluster/leadership",
    "src/replica/cluster/addresses/lookup",
    "src/replica/cluster/histories/neighbours",
    "src/replica/cluster/open",
    "src/replica/cluster/membership/readmit",
    "src/replica/cluster/membership/reaped",
    "src/replica/cluster/membership/reaper",
    "src/replica/cluster/recovery/mod",
    "src/replica/cluster/formation/register",
    "src/replica/cluster/membership/service",
    "src/replica/cluster/runtime/state",
    "src/replica/cluster/runtime/step",
    "src/replica/cluster/histories/superseded",
    "src/replica/cluster/recovery/survivors",
    "src/replica/cluster/histories/watch",
];

const BANNED_IN_MACHINES: &[(&str, &str)] = &[
    ("Instant::now", "take the time as a value"),
    ("SystemTime", "take the time as a value"),
    (".elapsed()", "take the time as a value"),
    ("sys::clock", "take the time as a value"),
    ("now_us()", "take the time as a value"),
    ("random::", "take random numbers as a value"),
    ("std::net", "return an effect"),
    ("NetHandle", "return an effect"),
    ("std::thread", "return an effect"),
    ("crossbeam_channel", "return an effect"),
    ("InboxSender", "return an effect"),
    ("Condvar", "return what the machine waits for"),
];

/// Words that only these parts of the server may name, so that the library can be replaced.
const CONFINED: &[(&str, &[&str], &str)] = &[
    (
        "httparse",
        &["src/api/engine", "src/cli/bench/response"],
        "go through the interface of src/api/engine",
    ),
    ("tungstenite", &["src/api/engine"], "go through the interface of src/api/engine"),
    ("epoll", &["src/api/engine"], "go through the interface of src/api/engine"),
    ("polling::", &["src/api/engine"], "go through the interface of src/api/engine"),
    ("ureq::", &["src/transport/client"], "go through the interface of src/transport/client"),
    ("tiny_http", &["src/api/engine"], "go through the interface of src/api/engine"),
    (
        "simple_dns",
        &["src/replica/cluster/disco"],
        "go through the interface of src/replica/cluster/disco",
    ),
    (
        "mdns_sd",
        &["src/replica/cluster/disco"],
        "go through the interface of src/replica/cluster/disco",
    ),
    ("rustyline", &["src/cli/shell/editor"], "go through the types of src/cli/shell/editor"),
    ("comfy_table", &["src/cli/shell/format"], "go through the interface of src/cli/shell/format"),
    ("openssl::", &["src/base/tls"], "go through the types of src/base/tls"),
];

/// The modules of a crate, from the lowest to the highest. A module may name only those before it.
/// `*` stands for all that are not listed. The compiler keeps the order between crates.
const LAYERS: &[(&str, &[&str])] = &[
    ("src/base", &["sys", "text", "telemetry", "tls", "command", "config", "auth"]),
    ("src/sql", &["*", "json"]),
    ("src/transport", &["net", "client", "otlp"]),
    ("src/replica", &["activity", "node", "coordinator", "cluster"]),
    ("src/services", &["backup", "changes", "edge"]),
    ("src", &["server", "cli"]),
];

/// The same order between the parts of a group. `*` stands for the rest of the group.
const PARTS: &[(&str, &[&str])] = &[
    (
        "src/base/sys",
        &[
            "clock",
            "mutant",
            "random",
            "cancel",
            "thread",
            "reload",
            "access",
            "durable",
            "machine",
            "reservations",
            "budget",
            "byte_budget",
            "patience",
            "capacity",
            "semaphore",
            "admission",
            "held",
            "long_writes",
            "user_file",
        ],
    ),
    ("src/base/telemetry", &["vars", "metrics", "logging"]),
    ("src/replica/coordinator", &["*", "queue"]),
    (
        "src/services/backup",
        &[
            "files",
            "task",
            "storage",
            "*",
            "periodic",
            "warnings",
            "continuous",
            "check",
            "existing",
            "rqlite",
        ],
    ),
    ("src/services/changes", &["*", "cdc"]),
    ("src/replica/cluster", &["disco", "*"]),
    ("src/cli", &["command", "access", "shell", "bench", "*"]),
    ("src/server", &["startup", "*"]),
];

/// The two tables of feature levels, and the codecs that store or send a level.
const MAY_NAME_ORDINALS: &[&str] = &[
    "src/base/command/features",
    "src/sql/apply/rules",
    "src/base/command/settings",
    "src/sql/own_table/record",
    "src/transport/net/builds",
];

/// Where the production program reads its environment. All these variables are settings for users.
const MAY_READ_VARIABLES: &[&str] = &[
    "src/api/handlers/status",
    "src/base/sys/machine/systemd",
    "src/base/telemetry/logging/mod",
    "src/base/text/expand",
    "src/base/text/zone",
    "src/base/tls/material",
    "src/cli",
    "src/replica/cluster/disco",
    "src/services/backup/storage",
    "src/services/backup/warnings",
    "src/services/edge/upstream",
    "src/sqlite/build",
    "src/sqlite/files/temp_dir",
    "src/transport/client/proxy",
];

struct Source {
    /// Path from the root of the project, with slashes.
    path: String,
    text: String,
}

impl Source {
    /// Returns the lines that are neither comments nor tests, each with its number.
    fn code(&self) -> Vec<(usize, &str)> {
        if is_test_file(&self.path) { Vec::new() } else { without_tests(&self.text) }
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns all Rust sources below the given directories, sorted by path.
fn sources(dirs: &[&str]) -> Vec<Source> {
    let mut paths = Vec::new();
    for dir in dirs {
        collect(&root().join(dir), &mut paths);
    }
    paths.sort();
    let source = |path: PathBuf| {
        let text =
            fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let below = path.strip_prefix(root()).expect("the path lies below the root");
        Source { path: below.to_string_lossy().replace('\\', "/"), text }
    };
    paths.into_iter().map(source).collect()
}

fn collect(dir: &Path, paths: &mut Vec<PathBuf>) {
    let Ok(entries) = fs::read_dir(dir) else { return };
    for entry in entries {
        let path = entry.expect("the directory can be read").path();
        if path.is_dir() {
            if path.file_name().is_some_and(|name| name != "target") {
                collect(&path, paths);
            }
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            paths.push(path);
        }
    }
}

/// A file that is compiled for tests only: `tests.rs`, `testing.rs`, or anything in a directory
/// `tests` or in the simulator of nodes.
fn is_test_file(path: &str) -> bool {
    path.ends_with("/tests.rs")
        || path.ends_with("/testing.rs")
        || path.contains("/tests/")
        || path.starts_with("src/replica/sim/")
}

/// Leaves out comment lines and every item behind `#[cfg(test)]` or `#[test]`. It relies on
/// rustfmt: the item ends at the first line of the attribute's own indentation that closes it.
fn without_tests(text: &str) -> Vec<(usize, &str)> {
    let mut code = Vec::new();
    let mut lines = text.lines().enumerate();
    while let Some((number, line)) = lines.next() {
        let bare = line.trim_start();
        if bare.starts_with("#[cfg(test)]")
            || bare.starts_with("#[cfg(all(test")
            || bare.starts_with("#[cfg(any(test")
            || bare.starts_with("#[test]")
        {
            let indent = &line[..line.len() - bare.len()];
            for (_, line) in lines.by_ref() {
                let Some(rest) = line.strip_prefix(indent).filter(|rest| !rest.starts_with(' '))
                else {
                    continue;
                };
                let is_end = rest.starts_with('}')
                    || rest.ends_with(';')
                    || rest.ends_with(',')
                    || rest.ends_with("{}");
                if is_end && !rest.starts_with("#[") && !rest.starts_with("//") {
                    break;
                }
            }
            continue;
        }
        if !bare.starts_with("//") {
            code.push((number + 1, line.split(" // ").next().expect("a line has a first part")));
        }
    }
    code
}

/// True if `word` occurs in `line` as a whole word: no letter, digit or underscore directly before
/// it or, if the word ends in one, directly after it.
fn names(line: &str, word: &str) -> bool {
    line.match_indices(word).any(|(at, _)| {
        let open_before = word.starts_with(is_word) && line[..at].ends_with(is_word);
        let open_behind = word.ends_with(is_word) && line[at + word.len()..].starts_with(is_word);
        !open_before && !open_behind
    })
}

/// Fails and lists all breaches.
fn report(breaches: &[String]) {
    assert!(
        breaches.is_empty(),
        "{} breaches of the house rules:\n  {}",
        breaches.len(),
        breaches.join("\n  ")
    );
}

#[test]
fn every_file_starts_with_a_module_comment() {
    let mut breaches = Vec::new();
    for source in sources(&["src", "raft/src", "tests", "raft/tests"]) {
        if !source.text.starts_with("//! ") {
            breaches.push(format!(
                "{}: start with a //! comment: what the file is, which thread runs it, what it must never do",
                source.path
            ));
        }
    }
    report(&breaches);
}

#[test]
fn no_file_exceeds_the_line_limit() {
    let mut breaches = Vec::new();
    for source in sources(&["src", "raft/src", "tests", "raft/tests"]) {
        let lines = source.text.lines().count();
        if lines > FILE_LINES_MAX {
            breaches.push(format!(
                "{}: {lines} lines, at most {FILE_LINES_MAX}: split it by topic, or move its tests to a tests.rs",
                source.path
            ));
        }
    }
    report(&breaches);
}

#[test]
fn banned_words_do_not_occur() {
    let mut breaches = Vec::new();
    for source in sources(&["src", "raft/src"]) {
        for (number, line) in source.code() {
            for (word, instead) in BANNED {
                if names(line, word) && !line.contains("println!(\"cargo:") {
                    breaches.push(format!("{}:{number}: `{word}`: {instead}", source.path));
                }
            }
        }
    }
    report(&breaches);
}

/// Whether a line starts a thread, or imports the means for it, without `sys::thread`.
fn starts_a_thread(line: &str) -> bool {
    let imports = |item| line.contains("thread::{") && names(line, item);
    ["thread::Builder", "thread::spawn", "scope.spawn"].iter().any(|word| names(line, word))
        || imports("Builder")
        || imports("spawn")
}

#[test]
fn the_server_starts_its_threads_in_one_place() {
    assert!(starts_a_thread("use std::thread::{self, Builder};"));
    assert!(starts_a_thread("std::thread::spawn(work);"));
    assert!(!starts_a_thread("thread.spawn(work)"));
    let mut breaches = Vec::new();
    for source in sources(&["src"]) {
        let is_client = lives_in(&source.path, "src/cli") && source.path != "src/cli/serve.rs";
        if is_client || source.path == "src/base/sys/thread.rs" {
            continue;
        }
        for (number, _) in source.code().into_iter().filter(|(_, line)| starts_a_thread(line)) {
            breaches.push(format!(
                "{}:{number}: use sys::thread::Thread, and choose what a panic does",
                source.path
            ));
        }
    }
    report(&breaches);
}

fn names_an_ordinal(line: &str) -> bool {
    let ordinal = |rest: &str| match rest.strip_prefix("::") {
        Some(name) => {
            name.starts_with(char::is_uppercase)
                && !["NEWEST", "SERVED_MIN"].iter().any(|it| name.starts_with(it))
        }
        None => rest.strip_prefix('(').is_some_and(|it| it.starts_with(char::is_numeric)),
    };
    line.split("FeatureLevel").skip(1).any(ordinal)
}

#[test]
fn feature_levels_are_asked_for_by_name() {
    assert!(names_an_ordinal("a >= FeatureLevel::SIXTH") && names_an_ordinal("FeatureLevel(6)"));
    assert!(!names_an_ordinal("FeatureLevel(max).min(FeatureLevel::NEWEST)"));
    let mut breaches = Vec::new();
    for source in sources(&["src"]) {
        if MAY_NAME_ORDINALS.iter().any(|home| lives_in(&source.path, home)) {
            continue;
        }
        for (number, _) in source.code().into_iter().filter(|(_, line)| names_an_ordinal(line)) {
            breaches.push(format!(
                "{}:{number}: name what the level allows in src/base/command/features.rs, and ask for that",
                source.path
            ));
        }
    }
    report(&breaches);
}

/// The lines of a source that may be a switch for tests in the production program.
fn switches_for_tests(path: &str, text: &str) -> Vec<usize> {
    let text = text.replace("#[cfg(feature = \"testing\")]", "#[cfg(test)]");
    let may_read = MAY_READ_VARIABLES.iter().any(|home| lives_in(path, home));
    let is_switch = |line: &str| {
        !may_read && ["env::var", "env::{", "getenv"].iter().any(|it| line.contains(it))
            || ["\"TEST_", "\"FERROLITE_TEST", "\"FERROLITE_UNSAFE", "\"FERROLITE_MUTANT"]
                .iter()
                .any(|it| line.contains(it))
    };
    without_tests(&text).into_iter().filter(|(_, line)| is_switch(line)).map(|it| it.0).collect()
}

#[test]
fn the_production_program_has_no_switch_for_tests() {
    let switch = "let a = env::var(A);\n";
    assert_eq!(switches_for_tests("src/a.rs", switch), [1]);
    assert!(
        switches_for_tests("src/a.rs", &format!("#[cfg(feature = \"testing\")]\n{switch}"))
            .is_empty()
    );
    assert_eq!(switches_for_tests("src/cli/a.rs", "env::var(\"FERROLITE_UNSAFE_A\");\n"), [1]);
    let mut breaches = Vec::new();
    for source in sources(&["src", "raft/src"]).iter().filter(|it| !is_test_file(&it.path)) {
        for number in switches_for_tests(&source.path, &source.text) {
            breaches.push(format!(
                "{}:{number}: put a switch for tests behind the feature `testing`; for a setting, extend MAY_READ_VARIABLES",
                source.path
            ));
        }
    }
    report(&breaches);
}

#[test]
fn unit_tests_have_one_layout() {
    let mut breaches = Vec::new();
    for Source { path, text } in sources(&["src", "raft/src", "jepsen/src"]) {
        let outside = text.split("mod tests {\n").next().unwrap_or_default();
        if outside.contains("#[test]") && !is_test_file(&path) {
            breaches.push(format!("{path}: put its tests into `mod tests` at its end"));
        }
        let is_root = path.ends_with("/mod.rs") || path.ends_with("/lib.rs");
        if text.contains("mod tests;") && (!is_root || text.contains("\"]\nmod tests;")) {
            breaches.push(format!("{path}: make it a mod.rs, with tests.rs or tests/ beside it"));
        }
    }
    report(&breaches);
}

#[test]
fn no_test_is_ignored() {
    let word = concat!("#[igno", "re");
    let mut breaches = Vec::new();
    for source in sources(&["src", "raft/src", "tests", "raft/tests"]) {
        for (number, line) in source.text.lines().enumerate() {
            if line.contains(word) {
                breaches.push(format!(
                    "{}:{}: `{word}]`: fix the test, delete it, or make it fast enough to run always",
                    source.path,
                    number + 1
                ));
            }
        }
    }
    report(&breaches);
}

#[test]
fn the_raft_core_uses_no_clock_randomness_socket_or_thread() {
    let mut breaches = Vec::new();
    for source in sources(&["raft/src"]) {
        // The simulator and the benchmarks are not part of the core.
        if ["raft/src/sim", "raft/src/bench", "raft/src/bin"]
            .iter()
            .any(|dir| source.path.starts_with(dir))
        {
            continue;
        }
        for (number, line) in source.code() {
            for (word, instead) in BANNED_IN_RAFT {
                if names(line, word) {
                    breaches.push(format!("{}:{number}: `{word}`: {instead}", source.path));
                }
            }
        }
    }
    report(&breaches);
}

#[test]
fn the_state_machines_of_a_node_use_no_clock_socket_thread_or_channel() {
    let (sources, mut breaches) = (sources(&["src"]), Vec::new());
    for home in MACHINES {
        for source in files_of(&sources, home) {
            for (number, line) in source.code() {
                for (word, instead) in
                    BANNED_IN_MACHINES.iter().filter(|(word, _)| names(line, word))
                {
                    breaches.push(format!("{}:{number}: `{word}`: {instead}", source.path));
                }
            }
        }
    }
    report(&breaches);
}

#[test]
fn each_library_is_used_in_one_place_only() {
    let mut breaches = Vec::new();
    for source in sources(&["src", "raft/src"]) {
        for (number, line) in source.code() {
            for (word, homes, instead) in CONFINED {
                if names(line, word) && !homes.iter().any(|home| lives_in(&source.path, home)) {
                    breaches.push(format!(
                        "{}:{number}: `{word}` belongs to {}: {instead}",
                        source.path,
                        homes.join(", ")
                    ));
                }
            }
        }
    }
    report(&breaches);
}

#[test]
fn no_module_uses_a_module_of_a_higher_layer() {
    let (sources, mut breaches) = (sources(&["src"]), Vec::new());
    for (dir, layers) in LAYERS {
        for (at, module) in layers.iter().enumerate() {
            let is_listed = |path| layers.iter().any(|it| lives_in(path, &format!("{dir}/{it}")));
            let files = match *module {
                "*" => {
                    files_of(&sources, dir).into_iter().filter(|it| !is_listed(&it.path)).collect()
                }
                _ => files_of(&sources, &format!("{dir}/{module}")),
            };
            for source in files {
                for (number, named) in modules_named(&source.code()) {
                    if layers[at + 1..].contains(&named) {
                        breaches.push(format!(
                            "{}:{number}: `{module}` names `{named}`, which is above it. Move what both need to `{module}` or below; \
                             or let `{named}` hand it over as a value, a closure, or a trait that `{module}` declares",
                            source.path
                        ));
                    }
                }
            }
        }
    }
    report(&breaches);
}

/// Such an import would make a module of another crate look like `crate::module`.
#[test]
fn no_crate_root_has_an_alias_for_another_crate() {
    let is_alias =
        |it: &Source| it.path.ends_with("/lib.rs") && it.text.contains("\nuse ferrolite_");
    let breach = |it: Source| format!("{}: name the crate in the file that needs it", it.path);
    report(&Vec::from_iter(sources(&["src"]).into_iter().filter(is_alias).map(breach)));
}

#[test]
fn no_part_of_a_group_uses_a_higher_part() {
    let (sources, mut breaches) = (sources(&["src"]), Vec::new());
    for (home, parts) in PARTS {
        let (_, group) = home.rsplit_once('/').expect("a group lies below src");
        let rank = |part: &str| {
            let position = |part: &str| parts.iter().position(|listed| *listed == part);
            position(part).or(position("*"))
        };
        for source in files_of(&sources, home) {
            let module = source.path.trim_end_matches(".rs").trim_end_matches("/mod");
            let below: Vec<&str> = module[home.len()..].split('/').skip(1).collect();
            let own = below.first().unwrap_or(&"*");
            // Turns the paths that lead to the group into paths from the root.
            let prefixes = [format!("crate::{group}::"), "super::".repeat(below.len())];
            for (number, line) in source.code() {
                let mut line = line.replace(&prefixes[0], "\0").replace("crate::", "");
                if !below.is_empty() {
                    line = line.replace(&prefixes[1], "\0");
                }
                let line = line.replace('\0', "crate::");
                for (_, named) in modules_named(&[(number, &line)]) {
                    if rank(named) > rank(own) {
                        breaches.push(format!(
                            "{}:{number}: `{own}` names `{named}`, which is above it",
                            source.path
                        ));
                    }
                }
            }
        }
    }
    report(&breaches);
}

fn files_of<'a>(sources: &'a [Source], home: &str) -> Vec<&'a Source> {
    let files: Vec<_> = sources.iter().filter(|source| lives_in(&source.path, home)).collect();
    assert!(!files.is_empty(), "{home} has moved: correct tests/project/tidy.rs");
    files
}

/// The modules directly below the root that the code names, with the line: `a` and `c` for
/// `crate::a::b` and for `crate::{a::b, c}`.
fn modules_named<'a>(code: &[(usize, &'a str)]) -> Vec<(usize, &'a str)> {
    let mut found = Vec::new();
    // The last three tokens, and the number of open braces in a group after `crate::`.
    let (mut last, mut depth) = (["", "", ""], 0);
    for (number, line) in code {
        for token in tokens(line) {
            let is_after_crate = last == ["crate", ":", ":"];
            let is_first_in_group = depth == 1 && ["{", ","].contains(&last[2]);
            match token {
                "{" if is_after_crate => depth = 1,
                "{" if depth > 0 => depth += 1,
                "}" if depth > 0 => depth -= 1,
                word if word.starts_with(is_word) && (is_after_crate || is_first_in_group) => {
                    found.push((*number, word));
                }
                _ => {}
            }
            last = [last[1], last[2], token];
        }
    }
    found
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Splits a line into words and single characters, without blanks.
fn tokens(line: &str) -> impl Iterator<Item = &str> {
    let mut rest = line.trim_start();
    std::iter::from_fn(move || {
        let first = rest.chars().next()?;
        let end = match is_word(first) {
            true => rest.find(|c| !is_word(c)).unwrap_or(rest.len()),
            false => first.len_utf8(),
        };
        let (token, after) = rest.split_at(end);
        rest = after.trim_start();
        Some(token)
    })
}

/// True for files below the directory `home` and for the file `home.rs`.
fn lives_in(path: &str, home: &str) -> bool {
    path.strip_prefix(home).is_some_and(|rest| rest.starts_with('/') || rest == ".rs")
}

#[test]
fn no_tabs_trailing_blanks_or_overlong_lines() {
    let mut breaches = Vec::new();
    for source in sources(&["src", "raft/src", "tests", "raft/tests"]) {
        for (number, line) in source.text.lines().enumerate() {
            let at = format!("{}:{}", source.path, number + 1);
            if line.contains('\t') {
                breaches.push(format!("{at}: a tab: indent with four blanks, write \\t in texts"));
            }
            if line.ends_with([' ', '\r']) {
                breaches
                    .push(format!("{at}: blanks at the end of the line: delete them (cargo fmt)"));
            }
            let chars = line.chars().count();
            if chars > LINE_CHARS_MAX {
                breaches.push(format!(
                    "{at}: {chars} characters, at most {LINE_CHARS_MAX}: break the line"
                ));
            }
            let text = line.trim_start();
            let is_prose =
                text.starts_with("//") && !text.contains(['|', '{', '=']) && !text.contains("  ");
            if is_prose && chars > PROSE_CHARS_MAX {
                breaches.push(format!(
                    "{at}: {chars} characters in a comment, at most {PROSE_CHARS_MAX}: wrap it"
                ));
            }
        }
        if !source.text.ends_with('\n') || source.text.ends_with("\n\n") {
            breaches.push(format!("{}: end the file with exactly one newline", source.path));
        }
    }
    report(&breaches);
}

// ---- Tests of the rules themselves, with short texts.

#[test]
fn tests_and_comments_are_left_out() {
    let text = "//! Doc.\nfn a() {\n    b(); // why\n}\n\n#[cfg(test)]\nmod tests {\n    fn c() {\n    }\n}\nfn d() {}\n";
    let code: Vec<_> =
        without_tests(text).into_iter().filter(|(_, line)| !line.is_empty()).collect();
    assert_eq!(code, [(2, "fn a() {"), (3, "    b();"), (4, "}"), (11, "fn d() {}")]);
    let text = "#[cfg(test)]\nmod tests;\nuse a;\nimpl A {\n    #[cfg(test)]\n    fn b() {\n        c();\n    }\n    d\n}\n";
    let code: Vec<_> = without_tests(text).into_iter().map(|(number, _)| number).collect();
    assert_eq!(code, [3, 4, 9, 10]);
    let text = "#[cfg(test)]\n#[derive(Debug)]\nstruct A {\n    b: C,\n}\nfn d() {}\n";
    assert_eq!(without_tests(text), [(6, "fn d() {}")]);
}

#[test]
fn words_are_matched_as_words() {
    for (line, word, expected) in [
        ("use rusqlite::Connection;", "rusqlite", true),
        ("let my_rusqlite = 1;", "rusqlite", false),
        ("rusqlite_helper()", "rusqlite", false),
        ("x.unwrap_or(1)", ".unwrap()", false),
        ("x.unwrap()", ".unwrap()", true),
        ("eprintln!(\"x\")", "println!", false),
        ("channel::unbounded()", "unbounded(", true),
        ("operand::x", "rand::", false),
    ] {
        assert_eq!(names(line, word), expected, "{line}");
    }
    assert!(lives_in("src/sql/mod.rs", "src/sql") && lives_in("src/sql.rs", "src/sql"));
    assert!(!lives_in("src/sqlx/mod.rs", "src/sql"));
    assert!(is_test_file("raft/src/wal/tests.rs") && is_test_file("src/api/tests/a.rs"));
    assert!(!is_test_file("src/latests.rs"));
}

#[test]
fn modules_are_found_in_paths_and_in_groups() {
    let code = [
        (1, "use crate::net::{Call, Reply};"),
        (2, "use crate::{db, http::json};"),
        (3, "use crate::{"),
        (4, "    auth::{Callers, Credentials}, vars,"),
        (5, "    queue::{self},"),
        (6, "};"),
        (7, "pub(in crate::text) fn a(b: node::B) { crate::random::u64() }"),
    ];
    let found = modules_named(&code);
    let expected = [
        (1, "net"),
        (2, "db"),
        (2, "http"),
        (4, "auth"),
        (4, "vars"),
        (5, "queue"),
        (7, "text"),
        (7, "random"),
    ];
    assert_eq!(found, expected);
}
