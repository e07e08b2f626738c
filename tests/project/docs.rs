//! Runs the examples of `README.md` and of every page in `docs/`, and compares what they print.
//!
//! A page is played from top to bottom by one shell in a directory of its own, against real nodes.
//! The rules for who writes an example:
//!
//! - A block with the language `sh` is run. In a block with prompts (`$ curl ...`) the lines below
//!   a command are its expected output; without prompts the commands need only succeed.
//! - In the expected output `...` stands for anything within a line. A line that is only `...`
//!   stands for any number of lines.
//! - `localhost:4001`, `host2:4002` and the like become free ports of this machine.
//! - A line that starts with `ferrolite serve` starts a node. The next command that is not such a
//!   line waits until all nodes are ready.
//! - A block that cannot run has a comment `<!-- not run: the reason -->` on the line before it.

use crate::support::group::STEADY;
use crate::support::node::free_port;
use crate::support::{TempDir, needs};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// How long one page may take.
const PAGE_MAX: Duration = Duration::from_secs(300);
/// How many pages are played at once. Each has its own nodes, and other tests run beside them.
const PLAYERS: usize = 4;
/// Stands in the shell's output before the output of each command.
const MARK: &str = "@@ example";

/// What the shell knows before the first example. `ferrolite serve` returns at once; nodes write
/// their logs into files. Ports that an example does not name are those of the first node.
const PRELUDE: &str = r#"
exec 2>&1 </dev/null
export RQLITE_HOST="http://$HTTP"
waiting= stopping=
# On a terminal curl shows no progress either.
curl() { command curl -sS "$@"; }
kill() {
    case $1 in %*) stopping="$stopping $(jobs -p "$@")" ;; esac
    builtin kill "$@"
}
ferrolite() {
    if [ "$1" != serve ]; then "$SERVER" "$@"; return; fi
    shift
    # A node that is still stopping holds its ports, and would pass for its successor.
    [ -z "$stopping" ] || wait $stopping 2>/dev/null
    stopping=
    local address=$HTTP flag last=
    local member="-raft-addr $RAFT -join-interval 100ms -join-attempts 900 $STEADY"
    case " $* " in *" -follow "*) member= ;; esac
    for flag; do [ "$last" = -http-addr ] && address=$flag; last=$flag; done
    "$SERVER" serve -http-addr "$HTTP" $member "$@" >"node-$address.log" 2>&1 &
    echo $! >>pids
    waiting="$waiting $address"
}
wait_for_nodes() {
    local address
    for address in $waiting; do
        # A page that needs a client's certificate has it in client.pem.
        until curl -f "http://$address/readyz" >/dev/null 2>&1 || curl -fk "https://$address/readyz" >/dev/null 2>&1 \
            || curl -fk --cert client.pem --key client.key "https://$address/readyz" >/dev/null 2>&1; do
            kill -0 $(tail -n 1 pids) || { cat node-*.log; exit 1; }
            sleep 0.02
        done
    done
    waiting=
}
"#;

struct Example {
    /// The line of the page where the command begins, from 1.
    line: usize,
    command: String,
    /// What it must print; `None` if it need only succeed.
    expected: Option<Vec<String>>,
}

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
    let page = |path: PathBuf| {
        let name = path.strip_prefix(root()).expect("it lies below the root");
        let text = fs::read_to_string(&path).expect("a page is UTF-8");
        (name.display().to_string(), text)
    };
    paths.into_iter().map(page).collect()
}

/// The examples of a page in their order. An error names the line.
fn examples(text: &str) -> Result<Vec<Example>, String> {
    let mut found = Vec::new();
    let mut lines = text.lines().enumerate();
    let mut before = "";
    while let Some((start, line)) = lines.next() {
        let Some(language) = line.trim_start().strip_prefix("```") else {
            if !line.trim().is_empty() {
                before = line;
            }
            continue;
        };
        // A block in a list is indented.
        let indent = &line[..line.len() - line.trim_start().len()];
        let block: Vec<(usize, &str)> = lines
            .by_ref()
            .take_while(|(_, line)| line.trim_start() != "```")
            .map(|(number, line)| (number, line.strip_prefix(indent).unwrap_or(line)))
            .collect();
        let skipped = before.trim_start().starts_with("<!-- not run: ");
        before = "";
        if skipped {
            continue;
        }
        if language == "sh" {
            found.extend(commands(&block));
        } else if block.iter().any(|(_, line)| line.starts_with("$ ")) {
            return Err(format!("{}: a block with commands has the language `sh`", start + 1));
        }
    }
    Ok(found)
}

fn commands(block: &[(usize, &str)]) -> Vec<Example> {
    let is_transcript = block.iter().any(|(_, line)| line.starts_with("$ "));
    let mut found: Vec<Example> = Vec::new();
    let mut lines = block.iter().peekable();
    while let Some((number, line)) = lines.next() {
        let command = if is_transcript { line.strip_prefix("$ ") } else { Some(*line) };
        let Some(command) = command else {
            if let Some(Example { expected: Some(expected), .. }) = found.last_mut() {
                expected.push((*line).to_owned());
            }
            continue;
        };
        if command.trim().is_empty() || command.starts_with('#') {
            continue;
        }
        let mut command = command.to_owned();
        while is_open(&command) {
            let Some((_, next)) = lines.next() else { break };
            command.push('\n');
            command.push_str(next);
        }
        let expected = is_transcript.then(Vec::new);
        found.push(Example { line: number + 1, command, expected });
    }
    for expected in found.iter_mut().filter_map(|example| example.expected.as_mut()) {
        while expected.last().is_some_and(|line| line.trim().is_empty()) {
            expected.pop();
        }
    }
    found
}

/// True if the command goes on in the next line.
fn is_open(command: &str) -> bool {
    command.ends_with('\\') || command.matches('\'').count() % 2 == 1
}

/// Free ports for the addresses of a page: `host2:4001` becomes `localhost:23456`.
#[derive(Default)]
struct Addresses(BTreeMap<String, String>);

impl Addresses {
    /// Ports for all addresses of a page, in the order of the addresses: answers that are sorted by
    /// address keep their order.
    fn of(page: &str) -> Addresses {
        let mut addresses = Addresses::default();
        addresses.insert(page);
        let mut real: Vec<String> = addresses.0.values().cloned().collect();
        real.sort();
        for (slot, real) in addresses.0.values_mut().zip(real) {
            *slot = real;
        }
        addresses
    }

    fn real(&mut self, documented: &str) -> String {
        let new = || format!("localhost:{}", free_port());
        self.0.entry(documented.to_owned()).or_insert_with(new).clone()
    }

    /// Replaces every `localhost:40NN` and `hostN:40NN`.
    fn insert(&mut self, text: &str) -> String {
        let mut done = String::new();
        let mut rest = text;
        while let Some(at) = rest.find(":40") {
            let host = rest[..at].rfind(|c: char| !c.is_ascii_alphanumeric()).map_or(0, |i| i + 1);
            let end = at + 1 + rest[at + 1..].bytes().take_while(u8::is_ascii_digit).count();
            let name = &rest[host..at];
            if (name == "localhost" || name.starts_with("host")) && end == at + 5 {
                done.push_str(&rest[..host]);
                done.push_str(&self.real(&rest[host..end]));
            } else {
                done.push_str(&rest[..end]);
            }
            rest = &rest[end..];
        }
        done + rest
    }

    /// The reverse, for messages that can be compared with the page.
    fn remove(&self, text: &str) -> String {
        self.0
            .iter()
            .fold(text.to_owned(), |text, (documented, real)| text.replace(real, documented))
    }
}

/// The nodes of a page end with it, however it ends.
struct Shell {
    child: Child,
    dir: PathBuf,
}

impl Drop for Shell {
    fn drop(&mut self) {
        let pids = fs::read_to_string(self.dir.join("pids")).unwrap_or_default();
        let nodes = pids.split_whitespace().filter_map(|pid| pid.parse::<i32>().ok());
        for pid in nodes.chain([-(self.child.id() as i32)]) {
            // SAFETY: a plain system call. The process may have ended already.
            unsafe { libc::kill(pid, libc::SIGKILL) };
        }
        let _ = self.child.wait();
    }
}

/// Plays a page; gives a text for each example that failed.
fn play(page: &str, text: &str) -> Vec<String> {
    let examples = match examples(text) {
        Ok(examples) => examples,
        Err(error) => return vec![format!("{page}:{error}")],
    };
    if examples.is_empty() {
        return Vec::new();
    }
    let dir = TempDir::new("docs");
    let mut addresses = Addresses::of(text);
    let (http, raft) = (addresses.real("localhost:4001"), addresses.real("localhost:4002"));
    let mut script = PRELUDE.to_owned();
    for (number, example) in examples.iter().enumerate() {
        let mut command = addresses.insert(&example.command);
        // The first command of the README builds the server, which has been done.
        for builds in ["cargo run --release -- ", "target/release/ferrolite "] {
            if let Some(arguments) = command.strip_prefix(builds) {
                command = format!("ferrolite {arguments}");
            }
        }
        if command.starts_with("ferrolite serve") {
            let ends = command.trim_end().trim_end_matches('&').len();
            command.truncate(ends);
        } else {
            script.push_str("wait_for_nodes\n");
        }
        write!(script, "echo '{MARK} {number}'\n{command}\necho \"\n{MARK} status $?\"\n")
            .expect("a string takes all");
    }
    let script_path = dir.path().join("page.sh");
    fs::write(&script_path, script).expect("the directory is writable");
    let output_path = dir.path().join("output");
    let output = File::create(&output_path).expect("the directory is writable");
    let child = Command::new("bash")
        .arg(&script_path)
        .current_dir(dir.path())
        .envs([("HTTP", &http), ("RAFT", &raft), ("STEADY", &STEADY.join(" "))])
        .env("SERVER", env!("CARGO_BIN_EXE_ferrolite"))
        .stdin(Stdio::null())
        .stdout(output)
        .process_group(0)
        .spawn()
        .expect("bash is installed");
    let mut shell = Shell { child, dir: dir.path().to_owned() };
    let end = std::time::Instant::now() + PAGE_MAX;
    while shell.child.try_wait().expect("the shell is a child").is_none() {
        if std::time::Instant::now() > end {
            break;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    drop(shell);
    let output = fs::read(&output_path).expect("the shell has written it");
    let output = addresses.remove(&String::from_utf8_lossy(&output));
    judge(page, &examples, &output)
}

fn judge(page: &str, examples: &[Example], output: &str) -> Vec<String> {
    let mut failures = Vec::new();
    for (number, example) in examples.iter().enumerate() {
        let at = format!("{page}:{}: $ {}", example.line, example.command);
        let begin = format!("{MARK} {number}\n");
        let printed = output.split_once(&begin).map(|(_, rest)| rest);
        let parts = printed.and_then(|rest| rest.split_once(&format!("\n{MARK} status ")));
        let Some((got, rest)) = parts else {
            let got = printed.unwrap_or(output);
            failures.push(format!("{at}\n  it did not end; the last output was:\n{got}"));
            break;
        };
        let got = got.trim_end();
        match &example.expected {
            Some(expected) => {
                let lines: Vec<&str> = got.lines().collect();
                if !is_match(expected, &lines) {
                    let expected = expected.join("\n");
                    failures.push(format!("{at}\n  expected:\n{expected}\n  got:\n{got}"));
                }
            }
            None if !rest.starts_with("0\n") => {
                let status = rest.lines().next().unwrap_or_default();
                failures.push(format!("{at}\n  expected: status 0\n  got: status {status}\n{got}"));
            }
            None => {}
        }
    }
    failures
}

fn is_match(expected: &[String], got: &[&str]) -> bool {
    match expected.split_first() {
        None => got.is_empty(),
        Some((first, rest)) if first.trim() == "..." => {
            (0..=got.len()).any(|skipped| is_match(rest, &got[skipped..]))
        }
        Some((first, rest)) => got.split_first().is_some_and(|(line, others)| {
            is_line_match(first.trim_end(), line.trim_end()) && is_match(rest, others)
        }),
    }
}

/// `...` in `expected` stands for any text, also for none.
fn is_line_match(expected: &str, got: &str) -> bool {
    let Some((start, mut rest)) = expected.split_once("...") else { return expected == got };
    let Some(mut got) = got.strip_prefix(start) else { return false };
    while let Some((part, others)) = rest.split_once("...") {
        let Some(at) = got.find(part) else { return false };
        got = &got[at + part.len()..];
        rest = others;
    }
    got.ends_with(rest)
}

#[test]
fn every_example_prints_what_the_page_says() {
    needs!("age", "age-keygen", "curl", "openssl");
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

#[test]
fn transcripts_are_read_and_compared() {
    let page = "Text\n```sh\n$ echo 'a\nb'\na\n...\nz 12 ms\n\n$ true\n```\n<!-- not run: no \
                network -->\n\n```sh\ncurl x\n```\n```sh\n# comment\nfalse \\\n  --x\n```\n";
    let found = examples(page).expect("the page is right");
    let commands: Vec<_> = found.iter().map(|e| (e.line, e.command.as_str())).collect();
    assert_eq!(commands, [(3, "echo 'a\nb'"), (9, "true"), (18, "false \\\n  --x")]);
    let expected = found[0].expected.clone().expect("it is a transcript");
    assert_eq!(expected, ["a", "...", "z 12 ms"]);
    assert!(is_match(&expected, &["a", "b", "c", "z 12 ms"]));
    assert!(!is_match(&expected, &["a", "z 13 ms"]));
    assert!(found[2].expected.is_none());
    assert!(examples("```\n$ true\n```\n").is_err());
    assert!(is_line_match("a ... c ... e", "a b c d e") && !is_line_match("a ... c", "a b d"));
    let mut addresses = Addresses::default();
    let real = addresses.insert("http://host1:4001/x?at=12:4001 localhost:4002,host1:4001");
    assert!(!real.contains("host1") && real.contains("at=12:4001"));
    assert_eq!(addresses.remove(&real), "http://host1:4001/x?at=12:4001 localhost:4002,host1:4001");
}
