//! Looks up SRV records, for which the standard library has no function. Name servers, search
//! domains and time limits are those of `/etc/resolv.conf`, which is read anew each time.

use super::DiscoveryError;
use super::srv::{Service, invalid, read_response};
use ferrolite_base::sys::files::if_found;
use ferrolite_base::sys::random;
use simple_dns::{CLASS, Name, Packet, PacketFlag, QCLASS, QTYPE, Question, TYPE};
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, ToSocketAddrs, UdpSocket};
use std::time::{Duration, Instant};

pub const RESOLV_CONF: &str = "/etc/resolv.conf";

/// The largest response over UDP without extensions. A server sends a larger one over TCP.
const UDP_BYTES_MAX: usize = 512;
const DNS_PORT: u16 = 53;
/// The C library has the same limits.
const SERVERS_MAX: usize = 3;
const TIMEOUT_MAX_S: u64 = 30;
const ATTEMPTS_MAX: usize = 5;
const NDOTS_MAX: usize = 15;

/// Where and how to ask.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resolver {
    pub servers: Vec<SocketAddr>,
    search: Vec<String>,
    /// A name with fewer dots is first looked for in the search domains.
    ndots: usize,
    /// For one server.
    timeout: Duration,
    /// Rounds over all servers.
    attempts: usize,
}

impl Resolver {
    /// # Errors
    /// The file cannot be read. It may be missing: then a server on this machine is asked.
    pub fn read(path: &str) -> io::Result<Resolver> {
        Ok(Resolver::parse(&if_found(std::fs::read_to_string(path))?.unwrap_or_default()))
    }

    fn parse(text: &str) -> Resolver {
        let mut found = Resolver {
            servers: Vec::new(),
            search: Vec::new(),
            ndots: 1,
            timeout: Duration::from_secs(5),
            attempts: 2,
        };
        for line in text.lines() {
            let mut words = line.split_whitespace();
            match words.next() {
                // An IPv6 address may name its interface, which only the C library understands.
                Some("nameserver") if found.servers.len() < SERVERS_MAX => {
                    let server =
                        words.next().and_then(|word| (word, DNS_PORT).to_socket_addrs().ok());
                    found.servers.extend(server.into_iter().flatten().next());
                }
                Some("search" | "domain") => {
                    let domains = words.map(|word| word.trim_end_matches('.').to_owned());
                    found.search = domains.filter(|domain| !domain.is_empty()).collect();
                }
                Some("options") => words.for_each(|word| found.set_option(word)),
                _ => {}
            }
        }
        if found.servers.is_empty() {
            found.servers.push((Ipv4Addr::LOCALHOST, DNS_PORT).into());
        }
        found
    }

    fn set_option(&mut self, word: &str) {
        let Some((name, Ok(value))) = word.split_once(':').map(|(n, v)| (n, v.parse::<u64>()))
        else {
            return;
        };
        let count = |max: usize| usize::try_from(value).unwrap_or(max).min(max);
        match name {
            "ndots" => self.ndots = count(NDOTS_MAX),
            "timeout" => self.timeout = Duration::from_secs(value.clamp(1, TIMEOUT_MAX_S)),
            "attempts" => self.attempts = count(ATTEMPTS_MAX).max(1),
            _ => {}
        }
    }

    /// The names that `name` may stand for, in the order in which they are tried.
    fn candidates(&self, name: &str) -> Vec<String> {
        if let Some(absolute) = name.strip_suffix('.') {
            return vec![absolute.to_owned()];
        }
        let mut names: Vec<String> =
            self.search.iter().map(|domain| format!("{name}.{domain}")).collect();
        let has_dots = name.matches('.').count() >= self.ndots;
        names.insert(if has_dots { 0 } else { names.len() }, name.to_owned());
        names
    }

    /// Returns the hosts and ports of a service such as `_raft._tcp.example.com`. Blocks for at
    /// most servers * attempts * timeout for each search domain.
    ///
    /// # Errors
    /// There are no such records, or no server responds.
    pub fn services(&self, name: &str) -> Result<Vec<Service>, DiscoveryError> {
        let mut failure = None;
        for candidate in self.candidates(name) {
            match self.ask_all(&candidate) {
                Ok(services) if services.is_empty() => {}
                Ok(services) => return Ok(services),
                Err(error) => failure = Some(error),
            }
        }
        let name = name.to_owned();
        Err(match failure {
            Some((server, cause)) => DiscoveryError::NameServer { name, server, cause },
            None => DiscoveryError::Lookup { name, cause: io::Error::other("no such service") },
        })
    }

    /// Asks one server after the other until one knows whether this name has records. The error is
    /// that of the last one.
    fn ask_all(&self, name: &str) -> Result<Vec<Service>, (SocketAddr, io::Error)> {
        let mut response = Ok(Vec::new());
        for server in (0..self.attempts).flat_map(|_| &self.servers) {
            response = self.ask(server, name).map_err(|error| (*server, name_timeout(error)));
            if response.is_ok() {
                break;
            }
        }
        response
    }

    fn ask(&self, server: &SocketAddr, name: &str) -> io::Result<Vec<Service>> {
        let id = random::u64()? as u16;
        let mut query = Packet::new_query(id);
        query.set_flags(PacketFlag::RECURSION_DESIRED);
        let owner = Name::new(name)
            .map_err(|it| invalid(format!("{name:?} is not a valid DNS name: {it}")))?;
        let kind = QTYPE::TYPE(TYPE::SRV);
        let class = QCLASS::CLASS(CLASS::IN);
        query.questions.push(Question::new(owner, kind, class, false));
        let bytes = query.build_bytes_vec().map_err(io::Error::other)?;
        let until = Instant::now() + self.timeout;
        if let Some(services) = read_response(&over_udp(server, &bytes, until)?, &bytes)? {
            return Ok(services);
        }
        let response = over_tcp(server, &bytes, until)?;
        read_response(&response, &bytes)?.ok_or_else(|| invalid("a truncated answer"))
    }
}

fn name_timeout(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => io::Error::other("no answer"),
        _ => error,
    }
}

/// The time until `until`, which is never zero: for a socket that would mean "no limit".
fn left(until: Instant) -> io::Result<Duration> {
    let left = until.saturating_duration_since(Instant::now());
    if left.is_zero() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(left) }
}

/// Takes the first packet with the id of the query. Others may be late responses.
fn over_udp(server: &SocketAddr, query: &[u8], until: Instant) -> io::Result<Vec<u8>> {
    let any: IpAddr = match server {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => std::net::Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(server)?;
    socket.send(query)?;
    let mut response = [0; UDP_BYTES_MAX];
    loop {
        socket.set_read_timeout(Some(left(until)?))?;
        let length = socket.recv(&mut response)?;
        if response[..length].starts_with(&query[..2]) {
            return Ok(response[..length].to_vec());
        }
    }
}

/// Each message has its length before it.
fn over_tcp(server: &SocketAddr, query: &[u8], until: Instant) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect_timeout(server, left(until)?)?;
    stream.set_write_timeout(Some(left(until)?))?;
    let length = u16::try_from(query.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), query].concat())?;
    let mut length = [0; 2];
    read_all(&mut stream, &mut length, until)?;
    let mut response = vec![0; usize::from(u16::from_be_bytes(length))];
    read_all(&mut stream, &mut response, until)?;
    Ok(response)
}

fn read_all(stream: &mut TcpStream, mut buffer: &mut [u8], until: Instant) -> io::Result<()> {
    while !buffer.is_empty() {
        stream.set_read_timeout(Some(left(until)?))?;
        match stream.read(buffer)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            length => buffer = &mut buffer[length..],
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use simple_dns::rdata::{RData, SRV};
    use simple_dns::{RCODE, ResourceRecord};
    use std::net::TcpListener;

    #[test]
    fn the_configuration_is_read_like_the_c_library_does() {
        let text = "# a comment\nnameserver 10.0.0.1\nnameserver ::1\nnameserver x\nsearch a.b. c\n\
                    options ndots:5 timeout:1 attempts:9 edns0 rotate ndots:x\nnameserver 10.0.0.3\nnameserver 10.0.0.4\n";
        let found = Resolver::parse(text);
        let server = |text: &str| text.parse::<SocketAddr>().expect("valid");
        assert_eq!(
            found.servers,
            [server("10.0.0.1:53"), server("[::1]:53"), server("10.0.0.3:53")]
        );
        assert_eq!((found.ndots, found.timeout, found.attempts), (5, Duration::from_secs(1), 5));
        assert_eq!(found.candidates("_x._tcp.y"), ["_x._tcp.y.a.b", "_x._tcp.y.c", "_x._tcp.y"]);
        assert_eq!(found.candidates("_x._tcp.y."), ["_x._tcp.y"]);
        let plain = Resolver::parse("domain a");
        assert_eq!(plain.servers, [server("127.0.0.1:53")]);
        assert_eq!(plain.candidates("_x._tcp.y"), ["_x._tcp.y", "_x._tcp.y.a"]);
        assert_eq!(plain.candidates("y"), ["y.a", "y"]);
    }

    /// Responds to a query with `count` records, if the name begins with `_x`.
    fn response_to(query: &[u8], count: u16, is_truncated: bool) -> Vec<u8> {
        let query = Packet::parse(query).expect("a valid query");
        let name = query.questions[0].qname.clone();
        let mut reply = Packet::new_reply(query.id());
        reply.questions = query.questions.clone();
        if is_truncated {
            reply.set_flags(PacketFlag::TRUNCATION);
        }
        if name.to_string().starts_with("_x._tcp.found") {
            for port in 1..=count {
                let target = Name::new("h.example").expect("valid");
                let srv = RData::SRV(SRV { priority: 0, weight: 0, port, target });
                reply.answers.push(ResourceRecord::new(name.clone(), CLASS::IN, 0, srv));
            }
        } else {
            *reply.rcode_mut() = RCODE::NameError;
        }
        let mut bytes = reply.build_bytes_vec().expect("valid");
        if is_truncated {
            // In the middle of a record.
            bytes.truncate(UDP_BYTES_MAX);
        }
        bytes
    }

    /// A name server for `queries` packets. Responses over UDP are cut off if there are many
    /// records.
    fn server(count: u16, queries: usize) -> (SocketAddr, std::thread::JoinHandle<()>) {
        let both = |_| {
            let tcp = TcpListener::bind("127.0.0.1:0").ok()?;
            let address = tcp.local_addr().ok()?;
            Some((tcp, UdpSocket::bind(address).ok()?, address))
        };
        let (tcp, udp, address) = (0..100).find_map(both).expect("a port is free for both");
        let serve = move || {
            for _ in 0..queries {
                let mut query = [0; UDP_BYTES_MAX];
                let (length, client) = udp.recv_from(&mut query).expect("a query");
                let is_large = count > 10;
                // Somebody else's packet comes first.
                udp.send_to(&[!query[0], 0, 0], client).expect("it can be sent");
                udp.send_to(&response_to(&query[..length], count, is_large), client).expect("sent");
                if is_large {
                    let (mut stream, _) = tcp.accept().expect("a connection");
                    let mut query = vec![0; length + 2];
                    stream.read_exact(&mut query).expect("the same query");
                    let reply = response_to(&query[2..], count, false);
                    let length = u16::try_from(reply.len()).expect("it is short");
                    stream.write_all(&length.to_be_bytes()).expect("sent");
                    stream.write_all(&reply).expect("sent");
                }
            }
        };
        (address, std::thread::spawn(serve))
    }

    fn asking(servers: Vec<SocketAddr>, timeout_ms: u64) -> Resolver {
        let timeout = Duration::from_millis(timeout_ms);
        Resolver { servers, timeout, ..Resolver::parse("search found\noptions attempts:1") }
    }

    #[test]
    fn services_are_found_past_a_dead_server_and_in_search_domains() {
        let silent = UdpSocket::bind("127.0.0.1:0").expect("a port is free");
        let (dead, (good, thread)) = (silent.local_addr().expect("it is bound"), server(2, 4));
        let found = asking(vec![dead, good], 4_000).services("_x._tcp.found.");
        assert_eq!(found.expect("the second server answers").len(), 2);
        let resolver = asking(vec![good], 60_000);
        let found = resolver.services("_x._tcp").expect("it is in the search domain");
        assert_eq!(found, [("h.example".to_owned(), 1), ("h.example".to_owned(), 2)]);
        let error = resolver.services("_y._tcp.").expect_err("the name does not exist").to_string();
        assert_eq!(error, "lookup _y._tcp.: no such service");
        thread.join().expect("the server does not panic");
        let error =
            asking(vec![dead], 20).services("_x._tcp.").expect_err("nobody answers").to_string();
        assert!(error.starts_with("lookup _x._tcp.: name server 127.0.0.1:"), "{error}");
    }

    #[test]
    fn a_truncated_response_is_fetched_over_tcp() {
        let (address, thread) = server(500, 1);
        let found = asking(vec![address], 60_000).services("_x._tcp.found").expect("it is there");
        assert_eq!(found.len(), 500);
        thread.join().expect("the server does not panic");
    }
}
