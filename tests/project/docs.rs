//! Runs the examples of `README.md` and of every page in `docs/`, and compares what they print.
//! `FERROLITE_PAGE=using.md` plays one page, and `--nocapture` then shows its real output.
//!
//! One shell plays a page from top to bottom, in an empty directory and against real nodes.
//!
//! # Commands
//!
//! - A block with the language `sh` is run. In a block with prompts (`$ curl ...`), the lines below
//!   a command are its expected output. Without prompts, the commands need only succeed.
//! - A command continues after a backslash, inside quotes, and through a here-document (`<<'EOF'`).
//! - `ferrolite serve` starts a node. It must end with `&` unless it ends its block. The next other
//!   command waits until all nodes are ready. `kill %2` stops the page's second job.
//! - `localhost:4001`, `host2:4002` and the like become free ports of this machine.
//! - So do `db1` to `db9`, the hosts for `ferrolite init site db1 db2 db3`. Give each node its own
//!   directory: `ferrolite serve -config site/db1 data1 &`.
//! - `s3://bucket` becomes a local directory. The working directory appears as `/home/you`.
//!
//! # Output
//!
//! - Paste the real output. Values that differ between runs are compared by their shape: times from
//!   2026 on, long ids, versions, durations (`0.3 s`), sizes (`2.8 kB`), rates (`950 rows/s`), and
//!   log positions (`entry 7`, `"raft_index":7`). `output.rs` has the list. All else must be equal,
//!   except for the width of the columns around such values and addresses.
//! - A later command can repeat a time or a long id as the page shows it, and gets the real one.
//! - A last line `^C` interrupts a command, such as `curl -N`, once it has printed the lines above.
//! - To shorten a long output, `...` stands for any text in a line, or alone for any lines.
//!
//! # Comments on the lines before a block
//!
//! - `<!-- varies: 7 leader|follower -->` names more values that differ between runs, such as a log
//!   index in a table. In the block's output, `7` matches any number, another word matches any
//!   word, and `a|b` matches either. In its commands, `7` becomes the value that was last printed
//!   in its place, and with `6=7-1`, `6` becomes one less than that.
//! - `<!-- varies: numbers -->` is for measurements: each number but 0 matches any number.
//! - `<!-- eventually -->` repeats each command of the block until its output matches.
//! - `<!-- not run: the reason -->` skips the block.

mod addresses;
mod output;
mod page;
mod player;

use crate::support::needs;
use parking_lot::Mutex;
use player::play;
use std::fs;
use std::path::{Path, PathBuf};

/// How many pages are played at once. Each has its own nodes, and other tests run beside them.
const PLAYERS: usize = 4;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The pages by their path from the root of the project.
fn pages() -> Vec<(String, String)> {
    let mut paths: Vec<PathBuf> = fs::read_dir(root().join("docs"))
        .expect("docs/ is part of the project")
        .map(|entry| entry.expect("the directory can be read").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "md"))
        .collect();
    paths.push(root().join("README.md"));
    paths.sort();
    if let Some(only) = std::env::var_os("FERROLITE_PAGE") {
        paths.retain(|path| path.ends_with(&only));
        assert!(!paths.is_empty(), "FERROLITE_PAGE names no page");
    }
    let page = |path: PathBuf| {
        let name = path.strip_prefix(root()).expect("it lies below the root");
        let text = fs::read_to_string(&path).expect("a page is UTF-8");
        (name.display().to_string(), text)
    };
    paths.into_iter().map(page).collect()
}

#[test]
fn every_example_prints_what_the_page_says() {
    needs!("age", "age-keygen", "curl", "openssl", "sqlite3");
    let pages = Mutex::new(pages());
    let player = || -> Vec<String> {
        let unplayed = std::iter::from_fn(|| pages.lock().pop());
        unplayed.flat_map(|(page, text)| play(&page, &text)).collect()
    };
    let failures: Vec<String> = std::thread::scope(|scope| {
        let players: Vec<_> = (0..PLAYERS).map(|_| scope.spawn(player)).collect();
        players.into_iter().flat_map(|player| player.join().expect("no page panics")).collect()
    });
    assert!(failures.is_empty(), "{} examples fail\n\n{}", failures.len(), failures.join("\n\n"));
}

/// A newcomer begins with these two commands, so `.ci/run` must run them as they are written.
#[test]
fn the_two_commands_of_the_readme_are_those_of_ci() {
    let read = |path| fs::read_to_string(root().join(path)).expect("it is part of the project");
    let (readme, ci) = (read("README.md"), read(".ci/run"));
    for command in ["cargo run --release -- serve ferrolite-data", "cargo test --workspace"] {
        assert!(readme.lines().any(|line| line == command), "README.md lacks `{command}`");
        assert!(ci.contains(command), ".ci/run does not run `{command}`, which the README names");
    }
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let words = heading.trim_start_matches('#').trim().to_lowercase();
    words.replace(|c: char| !c.is_alphanumeric() && !" -_".contains(c), "").replace(' ', "-")
}

/// Links between the pages and their sections, and from the pages to files of the project.
#[test]
fn every_link_leads_somewhere() {
    let mut broken = Vec::new();
    for (page, text) in pages() {
        let dir = root().join(&page).parent().expect("a page lies in a directory").to_owned();
        for (number, line) in text.lines().enumerate() {
            for target in line.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
                let (file, section) = target.split_once('#').unwrap_or((target, ""));
                let path = if file.is_empty() { root().join(&page) } else { dir.join(file) };
                let has_section = || {
                    let text = fs::read_to_string(&path).unwrap_or_default();
                    text.lines().any(|line| line.starts_with('#') && anchor(line) == section)
                };
                let is_found = if section.is_empty() { path.exists() } else { has_section() };
                if !file.contains("://") && !is_found {
                    broken.push(format!("{page}:{}: {target}", number + 1));
                }
            }
        }
    }
    assert!(broken.is_empty(), "links that lead nowhere:\n{}", broken.join("\n"));
}

/// The first release of ours, such as `0.6.0`, that a line names outside of code and link targets.
fn release_in(line: &str) -> Option<&str> {
    let number = |word: &&str| {
        let parts = Vec::from_iter(word.split('.').map(|part| part.parse::<u32>().ok()));
        let own: u32 = env!("CARGO_PKG_VERSION_MINOR").parse().expect("it is a number");
        matches!(parts[..], [Some(0), Some(minor), Some(0)] if minor <= own)
    };
    let words = line.split('`').step_by(2).flat_map(str::split_whitespace);
    words.map(|word| word.trim_matches(|c: char| !c.is_alphanumeric())).find(number)
}

/// The manual describes the present. Put the version of another product in backticks if it looks
/// like one of ours.
#[test]
fn only_the_page_on_upgrading_names_releases() {
    assert_eq!(release_in("as in (0.6.0), but"), Some("0.6.0"));
    assert_eq!(release_in("SQLite 3.54.1 on 10.0.0.1, tiny_http 0.12.0 and `0.6.0`"), None);
    let mut found = Vec::new();
    for (page, text) in pages() {
        if page.starts_with("docs/") && page != "docs/upgrading.md" {
            let prose = text.split("```").step_by(2).flat_map(str::lines);
            found.extend(
                prose.filter(|it| release_in(it).is_some()).map(|it| format!("{page}: {it}")),
            );
        }
    }
    assert!(found.is_empty(), "move these to upgrading.md or the changelog:\n{}", found.join("\n"));
}

#[test]
fn the_readme_of_the_tests_names_every_folder() {
    let tests = root().join("tests");
    let readme = fs::read_to_string(tests.join("README.md")).expect("it is part of the project");
    for parent in ["", "long/", "outside/"] {
        for entry in fs::read_dir(tests.join(parent)).unwrap().map(Result::unwrap) {
            let name = entry.file_name().display().to_string();
            // Python's tools leave caches behind.
            if entry.path().is_dir() && !name.starts_with(['.', '_']) {
                let folder = format!("`{parent}{name}/`");
                assert!(readme.contains(&folder), "tests/README.md lacks {folder}");
            }
        }
    }
}

/// The directories below which the modules of the program lie.
fn crates() -> impl Iterator<Item = PathBuf> {
    let inner = fs::read_dir(root().join("src")).unwrap().map(|entry| entry.unwrap().path());
    inner.filter(|dir| dir.join("lib.rs").exists()).chain([root().join("src")])
}

/// Whether `node::threads::wal_thread` or `sql::load::Upload` is in `src/`. Paths of libraries
/// pass.
fn is_in_the_code(name: &str) -> bool {
    let first = name.split("::").next().unwrap();
    let mut homes = crates().filter(|dir| source(&dir.join(first)).is_some()).peekable();
    homes.peek().is_none() || homes.any(|dir| fits_crate(dir, name))
}

/// The text of a module or of a crate's root.
fn source(module: &Path) -> Option<String> {
    let files = [module.with_extension("rs"), module.join("mod.rs"), module.join("lib.rs")];
    files.iter().find_map(|file| fs::read_to_string(file).ok())
}

fn fits_crate(mut module: PathBuf, name: &str) -> bool {
    for part in name.split("::") {
        if source(&module.join(part)).is_none() {
            let text = source(&module).unwrap_or_default();
            let mut words = text.split(|c: char| !c.is_alphanumeric() && c != '_');
            return part.starts_with(char::is_uppercase) && words.any(|word| word == part);
        }
        module.push(part);
    }
    true
}

#[test]
fn the_modules_and_source_files_that_pages_name_exist() {
    assert!(is_in_the_code("sql::load") && !is_in_the_code("cluster::desk"));
    assert!(!is_in_the_code("sql::desk"));
    let mut missing = Vec::new();
    for (page, text) in pages() {
        for name in text.split('`').filter(|name| !name.contains([' ', '\n', '*'])) {
            let is_file = || crates().chain([root().into()]).any(|dir| dir.join(name).exists());
            if name.contains("::") && !is_in_the_code(name) || name.ends_with(".rs") && !is_file() {
                missing.push(format!("{page}: {name}"));
            }
        }
    }
    assert!(missing.is_empty(), "not in the code:\n{}", missing.join("\n"));
}
