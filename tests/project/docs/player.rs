//! Types the examples of a page into a shell, one after the other.

use super::addresses::Addresses;
use super::output::Values;
use super::page::{Example, examples};
use crate::support::TempDir;
use crate::support::group::{LIMIT, STEADY};
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Stands between the output of a command and its exit status.
const MARK: &str = "\n@@ status ";

/// Its processes end when it is dropped, however the page ends.
struct ProcessGroup(i32);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // SAFETY: a plain system call. The processes may have ended already.
        unsafe { libc::kill(-self.0, libc::SIGKILL) };
    }
}

struct Shell {
    child: Child,
    output: PathBuf,
    /// How many bytes of the output belong to earlier commands.
    taken: usize,
}

impl Shell {
    fn start(dir: &Path, addresses: &Addresses) -> Shell {
        let output = dir.join(".output");
        let child = Command::new("bash")
            .current_dir(dir)
            .env("HTTP", addresses.real("localhost:4001"))
            .env("RAFT", addresses.real("localhost:4002"))
            .env("STEADY", STEADY.join(" "))
            .env("SERVER", env!("CARGO_BIN_EXE_ferrolite"))
            // A node would take it for a misspelt flag.
            .env_remove("FERROLITE_PAGE")
            .stdin(Stdio::piped())
            .stdout(File::create(&output).expect("the directory is writable"))
            .process_group(0)
            .spawn()
            .expect("bash is installed");
        let mut shell = Shell { child, output, taken: 0 };
        shell.run(include_str!("prelude.sh")).expect("the prelude ends");
        shell
    }

    /// Returns the output and whether the command succeeded. An error means that it did not end.
    fn run(&mut self, command: &str) -> Result<(String, bool), String> {
        let input = self.child.stdin.as_mut().expect("it is a pipe");
        writeln!(input, "{{ {command}\n}} </dev/null; echo \"{MARK}$?\"")
            .map_err(|error| error.to_string())?;
        let end = Instant::now() + 2 * LIMIT;
        loop {
            let has_ended = self.child.try_wait().expect("the shell is a child").is_some();
            let bytes = fs::read(&self.output).expect("it was created");
            let text = String::from_utf8_lossy(&bytes[self.taken..]);
            if let Some((output, status)) = text.split_once(MARK).filter(|it| it.1.contains('\n')) {
                self.taken = bytes.len();
                // The shell reports a killed job during whichever command comes next.
                let is_notice = |line: &str| line.contains(" Killed ") && line.contains("$SERVER");
                let lines = output.split_inclusive('\n').filter(|line| !is_notice(line));
                return Ok((lines.collect(), status.starts_with("0\n")));
            }
            if has_ended || Instant::now() > end {
                return Err(text.into_owned());
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Starts a command that never ends. It prints into `.stream`, and takes no job number.
    fn stream(&mut self, command: &str) -> Result<ProcessGroup, String> {
        let (pid, _) = self.run(&format!(">.stream; (set -m; ({command}) &>.stream & echo $!)"))?;
        pid.trim().parse().map(ProcessGroup).map_err(|_| pid)
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        drop(ProcessGroup(self.child.id() as i32));
        let _ = self.child.wait();
    }
}

struct Player {
    shell: Shell,
    addresses: Addresses,
    values: Values,
}

impl Player {
    /// Returns the output, and whether it is right.
    fn run(&mut self, example: &Example) -> Result<(String, bool), String> {
        let varying = &example.notes.varying;
        let command = self.addresses.real(&self.values.insert(&example.command, varying));
        let mut command = command.as_str();
        if example.starts_a_node() {
            command = command.trim_end_matches('&');
        } else {
            self.shell.run("wait_for_nodes")?;
        }
        let mut expected = example.expected.as_deref();
        let mut stream = None;
        if let Some(start) = expected.and_then(|text| text.trim_end().strip_suffix("^C")) {
            stream = Some(self.shell.stream(command)?);
            (command, expected) = ("cat .stream", Some(start));
        }
        let repeats = example.notes.is_eventual || stream.is_some();
        let end = Instant::now() + LIMIT;
        loop {
            let (output, succeeded) = self.shell.run(command)?;
            let output = self.addresses.documented(&output);
            let is_right =
                expected.map_or(succeeded, |it| self.values.accept(it, varying, &output));
            if is_right || !repeats || Instant::now() > end {
                return Ok((output, is_right));
            }
            std::thread::sleep(Duration::from_millis(200));
        }
    }
}

/// Plays a page, and returns a text for each example that failed.
pub fn play(page: &str, text: &str) -> Vec<String> {
    let examples = match examples(text) {
        Ok(examples) => examples,
        Err(error) => return vec![format!("{page}:{error}")],
    };
    let dir = TempDir::new("docs");
    let path = dir.path().canonicalize().expect("it was created");
    let addresses = Addresses::of(text, &path);
    let shell = Shell::start(&path, &addresses);
    let mut player = Player { shell, addresses, values: Values::default() };
    let mut failures = Vec::new();
    for example in examples {
        let at = format!("{page}:{}: $ {}", example.line, example.command);
        let (output, is_right) = match player.run(&example) {
            Ok(result) => result,
            Err(output) => {
                failures.push(format!("{at}\n  it did not end; the last output was:\n{output}"));
                break;
            }
        };
        if std::env::var_os("FERROLITE_PAGE").is_some() {
            println!("{}", format!("$ {}\n{output}", example.command).trim_end());
        }
        if !is_right {
            let expected = example.expected.as_deref().unwrap_or("exit status 0\n");
            failures.push(format!("{at}\n  expected:\n{expected}  got:\n{output}"));
        }
    }
    failures
}

#[test]
fn a_page_fails_exactly_where_it_is_wrong() {
    let page = "```sh\n$ echo entry 12\nentry 7\n$ echo a; sleep 1000\na\n^C\n$ echo 1\n2\n```\n\
                <!-- varies: 7 -->\n```sh\ntest 7 = 12\nfalse\n```\n\
                <!-- eventually -->\n```sh\n$ echo >>lines; wc -l <lines\n3\n```\n";
    let failures = play("page", page);
    let places = Vec::from_iter(failures.iter().filter_map(|text| text.lines().next()));
    assert_eq!(places, ["page:7: $ echo 1", "page:13: $ false"]);
}
