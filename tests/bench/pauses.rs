//! The load generator of `pauses.py`: clients that pause before each request, for Ferrolite and for
//! PostgreSQL alike. It needs only the standard library, so that `rustc` alone builds it.
//!
//! ```text
//! pauses hrana|postgres PORT CLIENTS PAUSE_US END_US ATTEMPTS PLAIN_SQL STEP...
//! pauses relay LISTEN_PORT PORT DELAY_US
//! ```
//!
//! Each client repeats the steps. One more repeats `PLAIN_SQL`, unless that is empty. SQL can have
//! the parameters in `NAMES`. The output has one line for each outcome, with times in microseconds:
//! `commit|plain|fail END LATENCY ATTEMPTS ID KEY DELTA`.

use std::error::Error;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

type Fallible<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// The client's number, a random account, teller and amount, and the last result plus that amount.
const NAMES: [&str; 5] = [":client", ":aid", ":tid", ":delta", ":sum"];
type Values = [i64; NAMES.len()];

struct Statement {
    /// With the parameters `$1`, `$2` and so on, in the order of their first use.
    sql: String,
    /// Indexes into `NAMES`.
    parameters: Vec<usize>,
}

impl Statement {
    fn new(text: &str) -> Self {
        let mut parameters: Vec<_> =
            (0..NAMES.len()).filter(|&n| text.contains(NAMES[n])).collect();
        parameters.sort_by_key(|&n| text.find(NAMES[n]));
        let mut sql = text.to_string();
        for (at, &n) in parameters.iter().enumerate() {
            sql = sql.replace(NAMES[n], &format!("${}", at + 1));
        }
        Self { sql, parameters }
    }
}

enum Answer {
    /// With the first value of the result, if there is one.
    Done(Option<i64>),
    Conflict,
}

struct Connection<'a> {
    socket: BufReader<TcpStream>,
    statements: &'a [Statement],
    is_postgres: bool,
    baton: Option<String>,
}

fn connect(port: u16) -> io::Result<TcpStream> {
    let socket = TcpStream::connect(("127.0.0.1", port))?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

fn between<'a>(text: &'a str, before: &str, after: char) -> Option<&'a str> {
    text.split_once(before)?.1.split(after).next()
}

/// A message of PostgreSQL's protocol.
fn message(kind: &str, body: &[u8]) -> Vec<u8> {
    [kind.as_bytes(), &(body.len() as u32 + 4).to_be_bytes(), body].concat()
}

impl<'a> Connection<'a> {
    fn open(is_postgres: bool, port: u16, statements: &'a [Statement]) -> Fallible<Self> {
        let socket = connect(port)?;
        socket.set_read_timeout(Some(Duration::from_secs(60)))?;
        let mut this =
            Self { socket: BufReader::new(socket), statements, is_postgres, baton: None };
        if is_postgres {
            this.exchange(&message("", b"\0\x03\0\0user\0bench\0database\0postgres\0\0"))?;
            for (step, statement) in statements.iter().enumerate() {
                let parse = message("P", format!("{step}\0{}\0\0\0", statement.sql).as_bytes());
                this.exchange(&[parse, message("S", b"")].concat())?;
            }
        }
        Ok(this)
    }

    /// Sends messages to PostgreSQL, and reads until it is ready. No error is expected of it.
    fn exchange(&mut self, messages: &[u8]) -> Fallible<Answer> {
        self.socket.get_mut().write_all(messages)?;
        let mut value = None;
        loop {
            let mut head = [0; 5];
            self.socket.read_exact(&mut head)?;
            let mut body = vec![0; u32::from_be_bytes(head[1..].try_into()?) as usize - 4];
            self.socket.read_exact(&mut body)?;
            match head[0] {
                b'D' => value = Some(str::from_utf8(&body[6..])?.parse()?),
                b'E' => return Err(String::from_utf8_lossy(&body).replace('\0', " ").into()),
                b'Z' => return Ok(Answer::Done(value)),
                _ => {}
            }
        }
    }

    fn post(&mut self, path: &str, body: &str) -> Fallible<String> {
        let head =
            "HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length";
        let request = format!("POST {path} {head}: {}\r\n\r\n{body}", body.len());
        self.socket.get_mut().write_all(request.as_bytes())?;
        let mut head = String::new();
        while self.socket.read_line(&mut head)? > 2 {}
        head.make_ascii_lowercase();
        let length =
            between(&head, "content-length: ", '\r').ok_or("no response of known length")?;
        let mut body = vec![0; length.parse()?];
        self.socket.read_exact(&mut body)?;
        let body = String::from_utf8(body)?;
        if head.starts_with("http/1.1 200") { Ok(body) } else { Err((head + &body).into()) }
    }

    fn pipeline(&mut self, sql: &str, arguments: &[String], closes: bool) -> Fallible<Answer> {
        let baton = self.baton.take().map_or("null".into(), |baton| format!("\"{baton}\""));
        let arguments: Vec<_> = arguments
            .iter()
            .map(|value| format!(r#"{{"type":"integer","value":"{value}"}}"#))
            .collect();
        let statement = format!(r#"{{"sql":"{sql}","args":[{}]}}"#, arguments.join(","));
        let close = if closes { r#",{"type":"close"}"# } else { "" };
        let requests = format!(r#"[{{"type":"execute","stmt":{statement}}}{close}]"#);
        let text =
            self.post("/v2/pipeline", &format!(r#"{{"baton":{baton},"requests":{requests}}}"#))?;
        self.baton = between(&text, r#""baton":""#, '"').map(str::to_string);
        if !text.contains(r#""type":"error""#) {
            Ok(Answer::Done(between(&text, r#""value":""#, '"').map(str::parse).transpose()?))
        } else if text.contains(r#""code":"SQLITE_BUSY""#) {
            Ok(Answer::Conflict)
        } else {
            Err(format!("{sql}: {text}").into())
        }
    }

    fn run(&mut self, step: usize, values: &Values) -> Fallible<Answer> {
        let Statement { sql, parameters } = &self.statements[step];
        let arguments: Vec<_> = parameters.iter().map(|&n| values[n].to_string()).collect();
        if self.is_postgres {
            let mut bind = format!("\0{step}\0\0\0").into_bytes();
            bind.extend((arguments.len() as u16).to_be_bytes());
            for argument in arguments {
                bind.extend((argument.len() as u32).to_be_bytes());
                bind.extend(argument.bytes());
            }
            bind.extend([0, 0]);
            self.exchange(&[message("B", &bind), message("E", &[0; 5]), message("S", b"")].concat())
        } else if self.statements.len() > 1 {
            self.pipeline(sql, &arguments, step + 1 == self.statements.len())
        } else {
            let text =
                self.post("/db/execute", &format!(r#"[["{sql}",{}]]"#, arguments.join(",")))?;
            if text.contains(r#""error""#) {
                return Err(format!("{sql}: {text}").into());
            }
            Ok(Answer::Done(between(&text, r#""values":[["#, ']').map(str::parse).transpose()?))
        }
    }

    fn roll_back(&mut self) -> Fallible<()> {
        if self.is_postgres {
            self.exchange(&message("Q", b"ROLLBACK\0"))?;
        } else if self.baton.is_some() {
            self.pipeline("ROLLBACK", &[], true)?;
        }
        Ok(())
    }
}

#[derive(Clone, Copy)]
struct Plan {
    start: Instant,
    end: Duration,
    pause: Duration,
    attempts: u32,
}

fn random(below: u64) -> u64 {
    RandomState::new().hash_one(0) % below
}

/// Returns the last result of a committed attempt, or 0 if it had none.
fn attempt(connection: &mut Connection, plan: Plan, mut values: Values) -> Fallible<Option<i64>> {
    let mut last = 0;
    for step in 0..connection.statements.len() {
        // Those that queue for a lock would take seconds to finish. Retries go on, or a client that
        // starves would not be noticed.
        if plan.attempts == 1 && step > 0 && plan.start.elapsed() > plan.end {
            return connection.roll_back().map(|()| None);
        }
        if step > 0 {
            thread::sleep(plan.pause);
        }
        values[4] = last + values[3];
        match connection.run(step, &values)? {
            Answer::Done(value) => last = value.unwrap_or(last),
            Answer::Conflict => {
                thread::sleep(plan.pause);
                return connection.roll_back().map(|()| None);
            }
        }
    }
    Ok(Some(last))
}

fn client(mut connection: Connection, number: i64, plan: Plan) -> Fallible<String> {
    let steps = connection.statements.len() as u32;
    let has_accounts = connection.statements.iter().any(|step| step.parameters.contains(&1));
    let mut lines = String::new();
    // Clients that begin together would stay in step.
    thread::sleep(plan.pause * steps * random(1000) as u32 / 1000);
    while plan.start.elapsed() < plan.end {
        let [aid, tid, delta] = [100_000, 10, 5000].map(|highest| 1 + random(highest) as i64);
        thread::sleep(plan.pause);
        let (began, mut attempts) = (Instant::now(), 1);
        let outcome = loop {
            let outcome = attempt(&mut connection, plan, [number, aid, tid, delta, 0])?;
            if outcome.is_some() || attempts == plan.attempts {
                break outcome;
            }
            // As in the retry loop of docs/drivers.md.
            thread::sleep(Duration::from_micros(random(50_000)) * attempts + plan.pause);
            attempts += 1;
        };
        let kind = outcome.map_or("fail", |_| if steps == 1 { "plain" } else { "commit" });
        let (end, latency) = (plan.start.elapsed().as_micros(), began.elapsed().as_micros());
        let (id, key) = (outcome.unwrap_or(0), if has_accounts { aid } else { number });
        lines += &format!("{kind} {end} {latency} {attempts} {id} {key} {delta}\n");
    }
    Ok(lines)
}

/// Copies one direction of a connection, each byte `delay` later.
fn carry(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let (sender, receiver) = mpsc::sync_channel(4096);
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            if sender.send((Instant::now() + delay, buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (due, bytes) in receiver {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}

fn relay(listen: u16, port: u16, delay: Duration) -> Fallible<()> {
    let listener = TcpListener::bind(("127.0.0.1", listen))?;
    writeln!(io::stdout(), "listening")?;
    loop {
        let near = listener.accept()?.0;
        near.set_nodelay(true)?;
        if let Ok(far) = connect(port) {
            carry(near.try_clone()?, far.try_clone()?, delay);
            carry(far, near, delay);
        }
    }
}

fn main() -> Fallible<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let micros = |text: &str| text.parse().map(Duration::from_micros);
    if let [mode, listen, port, delay] = &arguments[..]
        && mode == "relay"
    {
        return relay(listen.parse()?, port.parse()?, micros(delay)?);
    }
    let [protocol, port, clients, pause, end, attempts, plain, steps @ ..] = &arguments[..] else {
        return Err("too few arguments: run tests/bench/pauses.py".into());
    };
    let steps: Vec<_> = steps.iter().map(|step| Statement::new(step)).collect();
    let plain = [Statement::new(plain)];
    let mut connections = Vec::new();
    for number in i64::from(plain[0].sql.is_empty())..=clients.parse()? {
        let statements = if number == 0 { &plain[..] } else { &steps };
        connections
            .push((number, Connection::open(protocol == "postgres", port.parse()?, statements)?));
    }
    let (end, pause, attempts) = (micros(end)?, micros(pause)?, attempts.parse()?);
    let plan = Plan { start: Instant::now(), end, pause, attempts };
    thread::scope(|scope| {
        let clients: Vec<_> = connections
            .into_iter()
            .map(|(number, connection)| scope.spawn(move || client(connection, number, plan)))
            .collect();
        for client in clients {
            io::stdout().write_all(client.join().map_err(|_| "a client panicked")??.as_bytes())?;
        }
        Ok(())
    })
}
