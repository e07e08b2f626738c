//! Runs a node: builds its parts, waits for a signal, and stops them in reverse order. The way in
//! is `serve`, which the command of that name calls on the main thread.
//!
//! A node is a *member* of a Raft cluster (`start`, `startup`), or an *edge replica*, which follows
//! a cluster over HTTP (`edge`). Both start the `api`, and a member also `optional` services.
//! `check`, `directory`, `lost_disk`, `open_ports` and `warnings` find mistakes before a start.
//! `stop` is the graceful stop of both kinds.
//!
//! # Threads
//!
//! `node` says which thread may wait for which.
//!
//! | name | module |
//! |---|---|
//! | `main`, `signals`, `address` | `server` |
//! | `stop`, `backup-last` | `server::stop` |
//! | `freeze` | `coordinator::stop::freeze` |
//! | `http-N` | `api::engine` |
//! | `http-accept` | `api::engine::acceptor` |
//! | `http-spare` | `api::engine::spare` |
//! | `raft` | `node::threads::raft_thread` |
//! | `wal` | `node::threads::wal_thread` |
//! | `applier` | `node::threads::applier_thread` |
//! | `checkpoint` | `sql::apply::checkpoints::checkpointer` |
//! | `prefetch` | `sql::session::prefetch` |
//! | `savings` | `sql::space::vacuum` |
//! | `validate` | `node::threads::validator` |
//! | `disk` | `coordinator::space`, `node::edge` |
//! | `recall` | `sys::machine::loans` |
//! | `tabular` | `import::batches` |
//! | `slow` | `node::slow_log` |
//! | `otlp` | `otlp` |
//! | `maintenance` | `node::maintenance` |
//! | `scrub` | `node::repair::damage::scrub` |
//! | `repair` | `node::repair::damage::repair` |
//! | `verify`, `hash` | `node::repair::verify` |
//! | `archive`, `archive-test`, `archive-audit`, `archive-delete` | `backup::continuous::archiver` |
//! | `archive-base` | `backup::continuous::archiver::bases` |
//! | `archive-gaps` | `backup::continuous::archiver::gaps` |
//! | `probe` | `backup::access`, `backup::storage` |
//! | `edges` | `edge::segment_cache` |
//! | `follow` | `edge::follower` |
//! | `scout` | `edge::scout` |
//! | `outbox` | `edge::outbox::sender` |
//! | `changes` | `changes` |
//! | `cdc` | `changes::cdc::service` |
//! | `reload` | `sys::reload` |
//! | `revoke` | `api::revocation` |
//! | `snapshot-<peer>` | `node::peers::net_peers` |
//! | `extensions` | `node::upgrade::extensions` |
//! | `upgrade` | `node::upgrade` |
//! | `clock` | `coordinator::status::clock_skew` |
//! | `links` | `coordinator::status::follower_links` |
//! | `users` | `coordinator::status::users` |
//! | `suspect` | `node::repair::suspect` |
//! | `import` | `backup::rqlite::first_start` |
//! | `backup`, `backup-read` | `backup::periodic::service` |
//! | `backup-now` | `coordinator::backup::backup_now` |
//! | `restore` | `backup::periodic::restore` |
//! | `timer` | `coordinator::timer` |
//! | `cancel` | `coordinator::activity` |
//! | `queue` | `coordinator::queue::thread` |
//! | `join`, `announce` | `cluster::formation::announce` |
//! | `histories` | `cluster::histories::watch` |
//! | `priority` | `cluster::leadership::priority` |
//! | `reaper` | `cluster::membership::reaper` |
//! | `reaped` | `cluster::membership::reaped` |
//! | `report` | `cluster` |
//! | `disco`, `http-probe` | `cluster::disco::lookup_thread`, `cluster::addresses::probe` |
//! | `cluster-admin` | `cluster::runtime::admin_threads` |
//! | `net-*`, `peer-*`, `bulk-*`, `call-*`, `resolve` | `net` |
//! | `fetch` | `net::fetch_out` |
//! | `log`, `log-direct` | `telemetry::logging` |

mod api;
pub(crate) mod check;
mod directory;
mod edge;
mod lost_disk;
mod open_ports;
mod optional;
mod start;
pub(crate) mod startup;
mod stop;
mod warnings;

pub(crate) use warnings::misuse;

use crate::server::edge::EdgeServer;
use crate::server::start::{Background, Core, start};
use crate::server::stop::Stop;
use anyhow::{Context, Error, Result, anyhow, bail};
use crossbeam_channel::{Receiver, Sender, bounded};
use ferrolite_api::https::Https;
use ferrolite_base::auth::{
    AccessControl, AccessDecision, CredentialFile, Credentials, OwnUser, Permission,
};
use ferrolite_base::config::address::{is_only_here, split_host_port};
use ferrolite_base::config::command_line::MISUSED;
use ferrolite_base::config::{Config, Launch, NodeProtection, OtlpConfig};
use ferrolite_base::sys::admission::LARGE_RESULTS_MAX;
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::machine::systemd;
use ferrolite_base::sys::reload::Reloader;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_base::sys::{budget, busy_poll};
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_base::tls::NodeTls;
use ferrolite_replica::cluster;
use ferrolite_replica::cluster::addresses::lan_address;
use ferrolite_replica::coordinator::Coordinator;
use ferrolite_replica::node::space::{self, Disk};
use ferrolite_services::changes::cdc::Cdc;
use ferrolite_sql::json::DEFAULT_RESULT_BYTES_MAX;
use ferrolite_sql::limits;
use ferrolite_transport::client::TlsSettings;
use parking_lot::Mutex;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::io;
use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The pause between attempts to bind a port, which an earlier process may still hold.
const BIND_RETRY_INTERVAL: Duration = Duration::from_millis(50);
const BIND_RETRY_MAX: Duration = Duration::from_secs(1);

// Limits that belong together and are set in different parts. A small machine must have memory
// for the largest results that are made at the same time, and a response must hold whatever an
// entry or a value may hold.
const _: () = assert!(LARGE_RESULTS_MAX * DEFAULT_RESULT_BYTES_MAX <= 48 * 1024 * 1024);
const _: () = assert!(limits::ENTRY_RESULT_BYTES_MAX <= DEFAULT_RESULT_BYTES_MAX);
const _: () = assert!(limits::VALUE_BYTES_MAX as usize <= DEFAULT_RESULT_BYTES_MAX);

/// Runs a node until a signal stops it. Returns the exit status: 0 after a signal, also one during
/// the start; 1 when it could not start; 2 when a port would be open to everybody.
pub(crate) fn serve(config: &Config, launch: &Launch) -> i32 {
    if let Some(refusal) = open_ports::refusal(config) {
        log::error!(target: "rqlited", "{refusal}");
        return MISUSED;
    }
    match run_until_signal(config, launch) {
        Ok(()) => {
            log::info!(target: "rqlited", "{} server stopped", launch.program);
            0
        }
        Err(error) => {
            log::error!(target: "rqlited", "{error:#}");
            1
        }
    }
}

fn run_until_signal(config: &Config, launch: &Launch) -> Result<()> {
    // The handlers are installed before any thread starts, so that no signal is missed.
    let signals =
        Signals::new([SIGHUP, SIGINT, SIGTERM]).context("failed to install signal handlers")?;
    busy_poll::allow(config.busy_poll);
    budget::set(config.memory_budget, !config.has_body_limit);
    let reloader = Reloader::start().context("failed to start the thread for changed files")?;
    let events = Events::watch(signals, reloader.clone()).context("failed to watch for signals")?;
    space::watch_for_end(Disk::new(&config.data_dir, config.disk_free_min));
    if let Some(follow) = &config.follow {
        let server = EdgeServer::start(config, follow, launch, &reloader)?;
        systemd::ready(&local_url(config));
        if let Ok(Event::Signal(signal)) = events.rx.recv() {
            log::info!(target: "rqlited", "received signal \"{signal}\"");
        }
        systemd::stopping();
        server.stop(config, &events.second_signal);
        return Ok(());
    }
    let mut watch = lan_address::Watch::before_start();
    // A member restarts within this process after `Event::Claimed` and `Event::Moved`.
    loop {
        systemd::starting();
        let waiting = Cancel::default();
        events.cancel_also(waiting.clone());
        let Some(resolved) = watch.find(config, &waiting).map_err(Error::msg)? else {
            return Ok(());
        };
        let (started, has_moved) =
            events.cancel_on_move(&mut watch, || start(&resolved, launch, &events, &reloader));
        let mut server = match started {
            Err(error) if events.has_signal() => {
                log::info!(target: "rqlited", "startup was interrupted by a signal: {error:#}");
                return Ok(());
            }
            Err(_) if has_moved => continue,
            Err(error) if is_disk_full(&error) => {
                log::error!(target: "rqlited", "{error:#}");
                let waiting = Cancel::default();
                events.cancel_also(waiting.clone());
                space::restart_when_space_is_free(|pause| waiting.sleep(pause));
                return if waiting.is_cancelled() { Ok(()) } else { Err(error) };
            }
            started => started?,
        };
        systemd::ready(&local_url(&resolved));
        let event = match has_moved {
            true => Event::Moved,
            false => events.wait(&mut watch, &server, &resolved.node_id),
        };
        if let Event::Signal(signal) = event {
            log::info!(target: "rqlited", "received signal \"{signal}\"");
            systemd::stopping();
            Stop::new(&resolved, &server.core.api, &events.second_signal).member(server, &resolved);
            return Ok(());
        }
        // The node restarts at once, so it needs no final backup.
        server.background.last_backup = None;
        Stop::for_restart(&resolved, &server.core.api).member(server, &resolved);
    }
}

fn is_disk_full(start_error: &Error) -> bool {
    let cause = start_error.downcast_ref::<cluster::open::StartError>();
    let blames_disk = cause.is_some_and(cluster::open::StartError::is_of_full_disk);
    space::is_used_up() || (space::is_watched() && blames_disk)
}

/// Why a node stops.
#[derive(Clone, Copy)]
enum Event {
    Signal(&'static str),
    /// The node belongs to another cluster. It joins that cluster at its next start (see
    /// `cluster::recovery::claimed`).
    Claimed,
    /// The machine has another address (`-disco-mode=lan`). The node tells the others at its next
    /// start.
    Moved,
}

/// The main thread waits here for events.
struct Events {
    tx: Sender<Event>,
    rx: Receiver<Event>,
    /// The token that cancels the current wait of a starting node, and whether a signal has come.
    waiting: Arc<Mutex<(Cancel, bool)>>,
    second_signal: Cancel,
}

impl Events {
    /// The first signal stops the node, and the second hurries that. SIGHUP only reloads files.
    fn watch(mut signals: Signals, reloader: Reloader) -> io::Result<Events> {
        // The channel has room for one signal and one `Event::Claimed`.
        let (tx, rx) = bounded(2);
        let second_signal = Cancel::default();
        let events = Events {
            tx: tx.clone(),
            rx,
            waiting: Arc::default(),
            second_signal: second_signal.clone(),
        };
        let waiting = Arc::clone(&events.waiting);
        Thread::new("signals", OnPanic::Abort).stack_size(128 * 1024).spawn(move || {
            let mut received = signals.forever();
            let mut next_stop = || loop {
                match received.next() {
                    Some(SIGHUP) => reloader.reload_all(),
                    signal => break signal,
                }
            };
            let name = match next_stop() {
                Some(SIGTERM) => "terminated",
                _ => "interrupt",
            };
            let _ = tx.send(Event::Signal(name));
            let mut waiting = waiting.lock();
            waiting.1 = true;
            waiting.0.cancel();
            drop(waiting);
            next_stop();
            second_signal.cancel();
        })?;
        Ok(events)
    }

    /// From now on a signal cancels `cancel`. This includes a signal that came before.
    fn cancel_also(&self, cancel: Cancel) {
        let mut waiting = self.waiting.lock();
        waiting.0 = cancel;
        if waiting.1 {
            waiting.0.cancel();
        }
    }

    fn has_signal(&self) -> bool {
        self.waiting.lock().1
    }

    /// Runs `start`, and cancels it if the machine's address changes, because no cluster would find
    /// the node at the old one. The bool says whether the address has changed.
    fn cancel_on_move<T>(
        &self,
        watch: &mut lan_address::Watch,
        start: impl FnOnce() -> T,
    ) -> (T, bool) {
        if !watch.is_needed() {
            return (start(), false);
        }
        std::thread::scope(|scope| {
            let (starting, ended) = bounded::<()>(0);
            let watching = Thread::new("address", OnPanic::Abort).spawn_scoped(scope, move || {
                let mut has_moved = false;
                while ended
                    .recv_timeout(lan_address::POLL_INTERVAL)
                    .is_err_and(|it| it.is_timeout())
                {
                    has_moved = has_moved || watch.has_moved();
                    // The start may begin to wait only later, so it is cancelled repeatedly.
                    if has_moved {
                        self.waiting.lock().0.cancel();
                    }
                }
                has_moved
            });
            let started = start();
            drop(starting);
            (started, watching.is_ok_and(|it| it.join().expect("a panic aborts")))
        })
    }

    fn wait(&self, watch: &mut lan_address::Watch, server: &Server, id: &str) -> Event {
        while watch.is_needed() {
            watch.observe(&server.core.node.handle(), id);
            match self.rx.recv_timeout(lan_address::POLL_INTERVAL) {
                Ok(event) => return event,
                Err(_) if watch.has_moved() => return Event::Moved,
                Err(_) => {}
            }
        }
        self.rx.recv().unwrap_or(Event::Signal("interrupt"))
    }
}

/// The running parts of a member.
struct Server {
    core: Core,
    background: Background,
}

fn watch_expiry(coordinator: &Coordinator, https: Option<Arc<Https>>, tls: Option<Arc<NodeTls>>) {
    coordinator.alarm_registry().watch(Alarm::CertificateExpired, move || {
        let of_api = ("-http-cert", https.as_ref().and_then(|https| https.expiry_alarm()));
        let of_node = ("-node-cert", tls.as_ref().and_then(|tls| tls.expiry_alarm()));
        [of_api, of_node]
            .into_iter()
            .filter_map(|(flag, text)| Some(format!("{} (on the port of {flag})", text?)))
    });
}

fn read_cdc(value: &str) -> Result<Cdc> {
    Cdc::read(value)
        .map_err(Error::msg)
        .context("failed to create CDC Service: failed to create CDC config")
}

fn otlp_tls(otlp: &OtlpConfig) -> Result<TlsSettings> {
    let read = |path: &PathBuf| std::fs::read(path).context(path.display().to_string());
    Ok(TlsSettings {
        authorities_pem: otlp.authorities.as_ref().map(read).transpose()?,
        certificate: otlp.certificate.clone(),
        server_name: None,
        accepts_any: otlp.accepts_any,
    })
}

/// Reads certificate and key of the API, now and whenever they change.
fn https(config: &Config, reloader: &Reloader) -> Result<Option<Arc<Https>>> {
    let Some(settings) = &config.http.https else { return Ok(None) };
    let https =
        Arc::new(Https::new(settings).map_err(Error::msg).context("failed to start HTTP server")?);
    let changed = Arc::clone(&https);
    reloader.watch("https", https.files(), move || changed.reload());
    Ok(Some(https))
}

/// Reads the clients' permissions, and the user as whom this node calls other nodes. Both are
/// reloaded when the file changes.
fn credentials(config: &Config, reloader: &Reloader) -> Result<(Arc<AccessControl>, OwnUser)> {
    let Some(path) = config.auth.file.clone() else {
        return Ok((Arc::new(AccessControl::off()), OwnUser::default()));
    };
    let join_as = config.auth.join_as.clone();
    let (file, user) =
        read_credentials(&path, join_as.as_deref()).context("failed to get credential store")?;
    let access = Arc::new(AccessControl::of(&file).context("cannot generate random numbers")?);
    let (needed, name) = match config.cluster.non_voter {
        true => (Permission::JoinReadOnly, "join-read-only"),
        false => (Permission::Join, "join"),
    };
    let joins = !config.cluster.join.is_empty() || config.cluster.disco.is_some();
    if joins && access.authorize(&user, None, &[needed]) == AccessDecision::Refused {
        log::warn!(
            target: "rqlited",
            "nodes with the users of {} do not let this node join: -join-as must name a user with the permission {name:?}",
            path.display()
        );
    }
    let user = OwnUser::new(user);
    let to_access = Arc::clone(&access);
    let to_user = user.clone();
    let files = vec![path.clone()];
    let reload = move || -> Result<()> {
        let (file, user) = read_credentials(&path, join_as.as_deref())?;
        to_access.replace(&file).context("cannot generate random numbers")?;
        to_user.set(user);
        Ok(())
    };
    reloader.watch("users", files, move || reload().map_err(|error| format!("{error:#}")));
    Ok((access, user))
}

fn read_credentials(path: &Path, join_as: Option<&str>) -> Result<(CredentialFile, Credentials)> {
    let file = CredentialFile::read(path).context(path.display().to_string())?;
    for warning in &file.warnings {
        log::warn!(target: "rqlited", "credentials in {}: {warning}", path.display());
    }
    let Some(name) = join_as else { return Ok((file, Credentials::anonymous())) };
    let lacks = |what| anyhow!("{}: -join-as needs user {name:?} {what}", path.display());
    let user = file.credentials_of(name).map_err(lacks)?;
    Ok((file, user))
}

/// Reads the key or the certificates for the traffic between nodes, now and whenever they change.
fn protect(config: &Config, reloader: &Reloader) -> Result<Option<Arc<NodeTls>>> {
    let tls = match &config.cluster.protection {
        NodeProtection::None => return Ok(None),
        NodeProtection::Key(file) => NodeTls::with_key_file(file.clone()),
        NodeProtection::Certificates(settings) => NodeTls::with_certificates(settings.clone()),
    };
    let tls = Arc::new(tls.map_err(Error::msg).context("failed to start node mux")?);
    log::info!(target: "mux", "enabling node-to-node encryption with {tls}");
    if let Some(file) = tls.exposed_file() {
        log::warn!(
            target: "mux",
            "other users of this machine can read {0}, and whoever has it can join the cluster: chmod 600 {0}",
            file.display()
        );
    }
    let part = if tls.uses_key() { "cluster key" } else { "node certificates" };
    let followed = Arc::clone(&tls);
    reloader.watch(part, tls.files(), move || followed.reload());
    Ok(Some(tls))
}

fn look_up(addr: &str) -> Result<Vec<SocketAddr>> {
    // `[::]` usually covers IPv4 too, and binding `0.0.0.0` then fails harmlessly. The latter is
    // for machines without IPv6, or with `net.ipv6.bindv6only`.
    let hosts: &[&str] = if addr.starts_with(':') { &["[::]", "0.0.0.0"] } else { &[""] };
    let mut addresses = Vec::new();
    for host in hosts {
        let found = format!("{host}{addr}").to_socket_addrs();
        addresses.extend(found.context(format!("failed to listen on {addr}"))?);
    }
    Ok(addresses)
}

/// Resolves the addresses to listen on. `flags` is `http` or `raft`, for the warning.
fn resolve(addr: &str, flags: &str) -> Result<Vec<SocketAddr>> {
    let addresses = look_up(addr)?;
    if let Some((host, port)) = split_host_port(addr)
        && is_only_here(host, &addresses)
    {
        let found = addresses[0].ip();
        log::warn!(
            target: "rqlited",
            "on this machine {host} resolves to {found} (see /etc/hosts), so no other machine can \
             reach this node at {addr}: use -{flags}-addr 0.0.0.0:{port} -{flags}-adv-addr {addr}"
        );
    }
    Ok(addresses)
}

/// Listens on every address of the name; at least one must be free.
fn listen(addr: &str, flags: &str, what: &str) -> Result<Vec<TcpListener>> {
    let addresses = resolve(addr, flags)?;
    let give_up = Instant::now() + BIND_RETRY_MAX;
    loop {
        let tried: Vec<_> = addresses.iter().map(TcpListener::bind).collect();
        if tried.iter().any(Result::is_ok) {
            return Ok(tried.into_iter().flatten().collect());
        }
        if Instant::now() >= give_up {
            let error = tried.into_iter().rev().find_map(Result::err);
            let why =
                error.map_or_else(|| "the name has no address".to_string(), |e| e.to_string());
            bail!("{what}: listen tcp {addr}: {why}");
        }
        std::thread::sleep(BIND_RETRY_INTERVAL);
    }
}

/// The URL for a person on this machine. An address such as `:4001` has no host.
fn local_url(config: &Config) -> String {
    config.http.url().replacen("://:", "://localhost:", 1)
}

fn announce(config: &Config) {
    let url = local_url(config);
    let (ca, user, note) = match config.has_folder {
        true => (r#" --cacert "$FERROLITE_CA_CERT""#, r#" -u "$RQLITE_USER""#, " # with admin.env"),
        false => ("", " -u NAME", ""),
    };
    let ca = if config.http.https.is_some() { ca } else { "" };
    let user = if config.auth.file.is_some() { user } else { "" };
    log::info!(target: "rqlited", "node HTTP API available at {url}");
    log::info!(target: "rqlited", "try it with: curl{ca}{user} -G '{url}/db/query' --data-urlencode 'q=SELECT 1'{note}");
    log::info!(target: "rqlited", "visit the console for this node at {url}/console/");
}
