//! Runs one `ferrolite serve` process: start, wait until ready, kill, terminate, inspect.
//!
//! A `Node` kills its process when it is dropped, so that a failed test leaves no process behind.

use super::http::{Client, encode};
use super::procfs::{self, Usage};
use super::{pause_since, poll};
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt};
use std::collections::HashSet;
use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, Instant};

/// The longest time from start to ready before a test gives up.
pub const READY_LIMIT: Duration = Duration::from_secs(90);
const LOG_LIMIT: Duration = Duration::from_secs(90);
/// The longest time for a process to end after a signal or a fault.
pub const EXIT_LIMIT: Duration = Duration::from_secs(60);

/// How to start a node on a data directory. Ports stay the same over restarts.
#[derive(Clone)]
pub struct Launch {
    pub dir: PathBuf,
    pub http_port: u16,
    pub raft_port: u16,
    flags: Vec<String>,
    env: Vec<(String, OsString)>,
    /// `RLIMIT_FSIZE`: the size limit for every file of the process.
    file_bytes_max: Option<u64>,
    /// A program that starts the server, with its arguments: it gets the server's command line.
    starter: Vec<OsString>,
    /// Receives stdout and stderr instead of the log file.
    output: Option<Arc<OwnedFd>>,
}

/// How a process ended.
#[derive(Debug)]
pub struct Exit {
    pub code: Option<i32>,
    pub signal: Option<i32>,
    /// Everything that the process wrote to stdout and stderr since its start.
    pub log: String,
}

/// The program under test.
pub fn program() -> OsString {
    std::env::var_os("FERROLITE_TEST_SERVER")
        .unwrap_or_else(|| env!("CARGO_BIN_EXE_ferrolite").into())
}

impl Launch {
    pub fn new(dir: &Path, flags: &[&str]) -> Launch {
        let flags = flags.iter().map(|s| (*s).to_owned()).collect();
        let (http_port, raft_port) = (free_port(), free_port());
        Launch {
            dir: dir.to_owned(),
            http_port,
            raft_port,
            flags,
            env: Vec::new(),
            file_bytes_max: None,
            starter: Vec::new(),
            output: None,
        }
    }

    pub fn output(mut self, output: OwnedFd) -> Launch {
        self.output = Some(Arc::new(output));
        self
    }

    /// Starts the server with another program, such as `ip netns exec NAME`. The process must stay
    /// the same.
    pub fn starter(mut self, words: impl IntoIterator<Item = impl Into<OsString>>) -> Launch {
        self.starter = words.into_iter().map(Into::into).collect();
        self
    }

    /// The node alone sees `file` in the place of the system's file `path`. It needs root.
    pub fn seeing(self, file: &Path, path: &str) -> Launch {
        let script = format!(r#"mount --bind "$0" {path} && exec "$@""#);
        self.starter(["unshare", "-m", "sh", "-c", &script, &file.to_string_lossy()])
    }

    pub fn flag(mut self, flag: &str) -> Launch {
        self.flags.push(flag.to_owned());
        self
    }

    pub fn env(mut self, name: &str, value: impl Into<OsString>) -> Launch {
        self.env.push((name.to_owned(), value.into()));
        self
    }

    pub fn file_bytes_max(mut self, bytes: u64) -> Launch {
        self.file_bytes_max = Some(bytes);
        self
    }

    /// Starts the process without waiting for it.
    pub fn spawn(&self) -> Node {
        let log = self.dir.with_extension("log");
        let out = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&log)
            .expect("the log file can be written");
        let log_start = out.metadata().expect("the log file is there").len();
        let out = self
            .output
            .as_ref()
            .map_or(OwnedFd::from(out), |fd| fd.try_clone().expect("a descriptor is free"));
        let server = program();
        let mut words = self.starter.iter().chain([&server]);
        let mut command = Command::new(words.next().expect("the server is among them"));
        command
            .args(words)
            // The budget of a machine with 256 MiB, whatever the host has. A test may override it.
            .args(["serve", "-node-id", "n1", "-memory-budget=192MiB"])
            .arg(format!("-http-addr=127.0.0.1:{}", self.http_port))
            .arg(format!("-raft-addr=127.0.0.1:{}", self.raft_port))
            .args(&self.flags)
            .arg(&self.dir)
            // A new node founds its cluster at once. An empty value restores its wait for a claim.
            .env("TEST_NO_LISTENING", "1")
            .envs(self.env.iter().map(|(n, v)| (n, v)))
            .stdin(Stdio::null())
            .stdout(out.try_clone().expect("a descriptor is free"))
            .stderr(out);
        if let Some(bytes) = self.file_bytes_max {
            // SAFETY: between fork and exec only async-signal-safe calls are made, on values of the
            // closure.
            unsafe { command.pre_exec(move || limit_file_size(bytes)) };
        }
        let started = Instant::now();
        // The child inherits the filter of a thread. `pre_exec` would fork this large process.
        let spawn = std::thread::spawn(move || {
            keep_priority();
            command.spawn()
        });
        let child = spawn.join().expect("no panic").expect("the server binary runs");
        Node { launch: self.clone(), child, log, log_start, started, ready_after: Duration::ZERO }
    }

    /// Starts the process and waits until `/readyz` returns 200.
    pub fn start(&self) -> Node {
        let mut node = self.spawn();
        node.wait_ready();
        node
    }
}

/// A running (or ended) process.
pub struct Node {
    launch: Launch,
    child: Child,
    log: PathBuf,
    log_start: u64,
    started: Instant,
    /// The time from the start of the process to the first 200 of `/readyz`.
    pub ready_after: Duration,
}

impl Node {
    /// Starts a node on `dir` with the given flags and waits until it is ready.
    pub fn start(dir: &Path, flags: &[&str]) -> Node {
        Launch::new(dir, flags).start()
    }

    pub fn launch(&self) -> &Launch {
        &self.launch
    }

    pub fn port(&self) -> u16 {
        self.launch.http_port
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    pub fn client(&self) -> Client {
        Client::new(self.port())
    }

    pub fn usage(&self) -> Usage {
        procfs::usage(self.pid())
    }

    /// Waits for `/readyz`.
    ///
    /// # Panics
    /// The process has ended or is not ready in time. The panic message contains its log.
    pub fn wait_ready(&mut self) {
        let began = Instant::now();
        let mut client = self.client().with_timeout(Duration::from_secs(2));
        loop {
            let last = match client.get("/readyz") {
                Ok(reply) if reply.status == 200 => break,
                Ok(reply) => format!("{} {}", reply.status, reply.text()),
                Err(e) => e.to_string(),
            };
            if let Some(status) = self.try_exit() {
                panic!("the node ended before it was ready ({status}):\n{}", self.log());
            }
            assert!(began.elapsed() < READY_LIMIT, "/readyz: not 200, but {last}\n{}", self.log());
            pause_since(began);
        }
        self.ready_after = self.started.elapsed();
    }

    /// Returns how the process ended, or `None` while it runs.
    pub fn try_exit(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("the child is ours")
    }

    /// Sends SIGKILL and waits until the process has ended.
    pub fn kill9(&mut self) {
        // The process may have ended already. Then there is nothing to kill.
        let _ = self.child.kill();
        self.child.wait().expect("the child is ours");
    }

    /// For SIGSTOP, it also waits until all threads have stopped.
    pub fn signal(&self, signal: i32) {
        // SAFETY: a plain system call on a process that is ours and not yet waited for.
        let answer = unsafe { libc::kill(self.child.id() as i32, signal) };
        assert_eq!(answer, 0, "the process can be signalled");
        if signal == libc::SIGSTOP {
            let events = libc::WSTOPPED | libc::WEXITED | libc::WNOWAIT;
            // SAFETY: as above; the pointer is to a value on this stack, for which zeros are valid.
            unsafe { libc::waitid(libc::P_PID, self.child.id(), &mut std::mem::zeroed(), events) };
        }
    }

    /// Sends SIGTERM and waits for the end of the process.
    pub fn terminate(&mut self) -> Exit {
        self.signal(libc::SIGTERM);
        self.wait_exit()
    }

    /// Waits for the process to end by itself.
    pub fn wait_exit(&mut self) -> Exit {
        let began = Instant::now();
        let status = loop {
            if let Some(status) = self.try_exit() {
                break status;
            }
            assert!(
                began.elapsed() < EXIT_LIMIT,
                "the process still runs after {EXIT_LIMIT:?}\n{}",
                self.log()
            );
            pause_since(began);
        };
        Exit { code: status.code(), signal: status.signal(), log: self.log() }
    }

    /// What this process has written to stdout and stderr.
    pub fn log(&self) -> String {
        let all = fs::read(&self.log).unwrap_or_default();
        let from = (self.log_start as usize).min(all.len());
        String::from_utf8_lossy(&all[from..]).into_owned()
    }

    /// Waits for this text in the log, which a thread of its own writes.
    pub fn wait_for_log(&self, text: &str) {
        poll(&format!("{text:?} in the log"), LOG_LIMIT, || {
            self.log().contains(text).then_some(())
        });
    }

    /// The numbers of the segments of the Raft log, oldest first.
    pub fn log_segments(&self) -> Vec<u64> {
        let files = fs::read_dir(self.launch.dir.join("raft-wal")).expect("the directory is there");
        let number = |name: &str| u64::from_str_radix(name.strip_suffix(".wal")?, 16).ok();
        let names = files.map(|file| file.expect("an entry").file_name());
        let mut numbers: Vec<u64> = names.filter_map(|name| number(name.to_str()?)).collect();
        numbers.sort_unstable();
        numbers
    }

    /// Whether `/status` has the alarm with this name. `None`: the node does not answer.
    pub fn has_alarm(&self, name: &str) -> Option<bool> {
        let reply = self.client().get("/status?key=alarms").ok().filter(|it| it.status == 200)?;
        Some(reply.json().as_array()?.iter().any(|alarm| alarm["name"] == name))
    }

    pub fn wait_raised(&self, name: &str) {
        poll(&format!("the alarm {name}"), LOG_LIMIT, || {
            self.has_alarm(name).filter(|is_on| *is_on)
        });
    }

    pub fn wait_cleared(&self, name: &str) {
        poll(&format!("the end of {name}"), LOG_LIMIT, || {
            self.has_alarm(name).filter(|is_on| !is_on)
        });
    }

    /// Waits for this text in the answer of `/readyz?alarms`.
    pub fn wait_for_alarms(&self, text: &str) {
        poll(&format!("{text:?} in the alarms"), LOG_LIMIT, || {
            self.client().get("/readyz?alarms").ok()?.text().contains(text).then_some(())
        });
    }

    /// Sends statements to `/db/execute` from another thread, which ignores the answer.
    pub fn execute_in_background(&self, statements: &str) {
        let (mut client, body) = (self.client(), statements.to_owned());
        std::thread::spawn(move || client.post("/db/execute", &body));
    }

    /// Runs statements (a JSON array) through `/db/execute` and returns `results`.
    ///
    /// # Panics
    /// The request or one of its statements failed.
    pub fn execute(&self, statements: &str) -> serde_json::Value {
        let reply = self.client().post("/db/execute", statements).expect("the node answers");
        assert_eq!(reply.status, 200, "{statements}: {}", reply.text());
        let mut body = reply.json();
        assert!(!reply.text().contains("\"error\""), "{statements}: {}", reply.text());
        body["results"].take()
    }

    /// Returns the rows of one query. It reads with level `strong`, so that it sees everything
    /// applied before.
    ///
    /// # Panics
    /// The query failed.
    pub fn rows(&self, sql: &str) -> Vec<Vec<serde_json::Value>> {
        let path = format!("/db/query?level=strong&q={}", encode(sql));
        let reply = self.client().get(&path).expect("the node answers");
        assert_eq!(reply.status, 200, "{sql}: {}", reply.text());
        let body = reply.json();
        let result = &body["results"][0];
        assert!(result.get("error").is_none() && body.get("error").is_none(), "{sql}: {body}");
        let rows = result["values"].as_array().cloned().unwrap_or_default();
        rows.into_iter().map(|row| row.as_array().expect("a row is an array").clone()).collect()
    }

    /// Returns a counter of `/debug/vars`.
    pub fn counter(&self, group: &str, name: &str) -> u64 {
        let vars =
            self.client().get(&format!("/debug/vars?key={group}")).expect("an answer").json();
        vars[group][name].as_u64().unwrap_or_else(|| panic!("no {name} in {vars}"))
    }

    /// Returns the single integer of a query's result.
    pub fn number(&self, sql: &str) -> i64 {
        let rows = self.rows(sql);
        rows.first()
            .and_then(|r| r[0].as_i64())
            .unwrap_or_else(|| panic!("{sql}: no integer in {rows:?}"))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- log of the node on {}\n{}", self.launch.dir.display(), self.log());
        }
        self.kill9();
        if !std::thread::panicking() {
            // This file is only for reports. The next start on the same directory opens a new one.
            let _ = fs::remove_file(&self.log);
        }
    }
}

/// Returns a free loopback port below the ephemeral range. This process never returns the same port
/// twice.
pub fn free_port() -> u16 {
    free_ports(1)
}

/// Like [`free_port`], and the next port is free too.
pub fn free_port_pair() -> u16 {
    free_ports(2)
}

fn free_ports(count: u16) -> u16 {
    static USED: Mutex<Option<HashSet<u16>>> = Mutex::new(None);
    let mut used = USED.lock().expect("no test panics while it holds the lock");
    let used = used.get_or_insert_with(HashSet::new);
    let mut random = [0u8; 8];
    File::open("/dev/urandom")
        .and_then(|mut f| std::io::Read::read_exact(&mut f, &mut random))
        .expect("/dev/urandom");
    let mut rng = super::Rng::new(u64::from_le_bytes(random));
    poll("a free loopback port", Duration::from_secs(5), || {
        let first = rng.between(15_000, 32_000 - u64::from(count)) as u16;
        for port in first..first + count {
            if !used.insert(port) || !reserve(port) {
                return None;
            }
            match try_bind(port) {
                Ok(()) => {}
                Err(e) if e.kind() == ErrorKind::AddrInUse => return None,
                Err(e) => panic!("loopback cannot be bound: {e}"),
            }
        }
        Some(first)
    })
}

/// It does not listen: a process that another test is starting holds a copy of each socket until
/// its `exec`, and the copy of a listener would keep the port in use.
fn try_bind(port: u16) -> std::io::Result<()> {
    let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    Ok(bind(&socket, &SocketAddr::from(([127, 0, 0, 1], port)))?)
}

/// Keeps other test runs off the port, also while its node is down. See `jepsen/src/ports.rs`.
fn reserve(port: u16) -> bool {
    static FILE: LazyLock<File> = LazyLock::new(|| {
        // SAFETY: a plain system call.
        let name = format!("ferrolite-test-ports-{}", unsafe { libc::getuid() });
        let file = File::options().create(true).append(true).open(std::env::temp_dir().join(name));
        file.expect("the temporary directory is writable")
    });
    // SAFETY: zero is valid for every field.
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    (lock.l_type, lock.l_start, lock.l_len) = (libc::F_WRLCK as libc::c_short, port.into(), 1);
    // SAFETY: the file is open, and the pointer is to a value on this stack.
    unsafe { libc::fcntl(FILE.as_raw_fd(), libc::F_SETLK, &raw const lock) == 0 }
}

/// Limits the size of every file that the process writes. A write beyond it returns EFBIG without a
/// signal.
fn limit_file_size(bytes: u64) -> std::io::Result<()> {
    let limit = libc::rlimit { rlim_cur: bytes, rlim_max: bytes };
    // SAFETY: plain system calls; the pointer is to a value on this stack.
    let failed = unsafe {
        libc::signal(libc::SIGXFSZ, libc::SIG_IGN) == libc::SIG_ERR
            || libc::setrlimit(libc::RLIMIT_FSIZE, &limit) != 0
    };
    if failed { Err(std::io::Error::last_os_error()) } else { Ok(()) }
}

/// Makes `setpriority` fail on this thread. A node lowers the priority of its threads for backups,
/// snapshots and hashes, and beside other tests these would get almost no processor time.
fn keep_priority() {
    use libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET, BPF_W};
    let step = |code: u32, k, jf| libc::sock_filter { code: code as u16, jt: 0, jf, k };
    let mut filter = [
        // The first word is the number of the system call.
        step(BPF_LD | BPF_W | BPF_ABS, 0, 0),
        step(BPF_JMP | BPF_JEQ, libc::SYS_setpriority as u32, 1),
        step(BPF_RET, libc::SECCOMP_RET_ERRNO | libc::EPERM as u32, 0),
        step(BPF_RET, libc::SECCOMP_RET_ALLOW, 0),
    ];
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    let (on, unused): (libc::c_ulong, libc::c_ulong) = (1, 0);
    // SAFETY: plain system calls; the pointers are to values on this stack. If they fail, as under
    // an emulator, the node sets its priorities as usual.
    unsafe {
        libc::prctl(libc::PR_SET_NO_NEW_PRIVS, on, unused, unused, unused);
        libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER as libc::c_ulong, &program);
    }
}
