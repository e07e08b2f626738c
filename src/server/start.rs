//! The start of a member, phase by phase. Runs on the main thread.
//!
//! A phase that can fail on a wrong configuration comes before those that change something.

use super::api::{self, HttpApi};
use super::optional::Optional;
use super::startup::Startup;
use super::stop::Stop;
use super::{Event, Events, Server, directory, listen, otlp_tls, read_cdc, warnings};
use crate::build_info;
use anyhow::{Context, Error, Result, bail};
use ferrolite_api::https::Https;
use ferrolite_base::auth::{AccessControl, OwnUser};
use ferrolite_base::config::{CDC_OFF, Config, Launch, OtlpConfig};
use ferrolite_base::sys::reload::Reloader;
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_base::tls::NodeTls;
use ferrolite_replica::cluster::disco::{self, Discovery};
use ferrolite_replica::cluster::{Cluster, ClusterSettings, NetAsk};
use ferrolite_replica::coordinator::Coordinator;
use ferrolite_replica::coordinator::routing::inbound::Inbound;
use ferrolite_replica::coordinator::space::SpaceWatch;
use ferrolite_replica::coordinator::timer::Timer;
use ferrolite_replica::node::history::change_list;
use ferrolite_replica::node::repair::verify::Verifier;
use ferrolite_replica::node::slow_log::SlowLog;
use ferrolite_replica::node::{Maintenance, MaintenanceOptions, Node, ReceiverOfChanges};
use ferrolite_services::backup::continuous::{self, Archive, Archiving, History};
use ferrolite_services::backup::last::LastBackup;
use ferrolite_services::backup::lineage;
use ferrolite_services::backup::periodic::{Backups, Plan, Restore};
use ferrolite_services::changes::cdc::{Cdc, Sending};
use ferrolite_services::edge::Source;
use ferrolite_sql::{build_check, extensions};
use ferrolite_transport::net::{Net, NetOptions};
use ferrolite_transport::otlp::{Otlp, OtlpSettings};
use std::sync::Arc;
use std::time::Instant;

const BACKUPS_FAILED: &str = "failed to start auto-backups";

pub(super) fn start(
    config: &Config,
    launch: &Launch,
    events: &Events,
    reloader: &Reloader,
) -> Result<Server> {
    let Inputs { access, user, https, tls, discovery, plans } = Inputs::read(config, reloader)?;
    // A second process must fail before it disturbs anything.
    let lock = Node::lock(&config.data_dir).context("failed to open store")?;
    extensions::offer(&config.data_dir, &config.db.extensions).map_err(Error::msg)?;

    // Clients and other nodes get a response from the first second, if only "not ready".
    let listeners = listen(&config.http.addr, "http", "failed to start HTTP server")?;
    let timer = Timer::start().context("failed to start the timer")?;
    let coordinator = api::coordinator(config, &timer, reloader);
    coordinator.restart.configure(config.shutdown_delay.is_some(), !plans.is_new);
    if config.services.auto_backup.is_some() {
        coordinator.demands.accept();
    }
    super::watch_expiry(&coordinator, https.clone(), tls.clone());
    let net = start_net(config, &coordinator, &access, tls)?;
    let ask = Arc::new(NetAsk::new(net.handle(), user));
    let cluster = Cluster::new(ClusterSettings::from_config(config), ask, Arc::clone(&discovery));
    coordinator.attach_membership(Arc::clone(&cluster) as _);
    report_to(events, &cluster);
    let following = api::following()?;
    let source = Source::new(&coordinator, &config.data_dir, &config.node_id, true);
    source.adopt(config.adopted.clone());
    let parts = api::Parts {
        listeners,
        access: Arc::clone(&access),
        https,
        discovery,
        following,
        source: Arc::clone(&source),
        outbox: None,
    };
    let api = HttpApi::start(config, launch, reloader, &coordinator, parts)?;
    log::info!(
        target: "http",
        "execute queue processing started with capacity {}, batch size {}, timeout {:?}",
        config.queue.capacity, config.queue.batch_size, config.queue.timeout.unwrap_or_default(),
    );

    let listening = Instant::now();
    plans.check_destination()?;
    let startup = |only_joins| Startup {
        config,
        lock,
        cluster: &cluster,
        net: &net,
        coordinator: &coordinator,
        access: &access,
        restore: plans.restore.as_ref(),
        restore_error: plans.restore_error.clone(),
        is_archived: plans.archive.is_some(),
        only_joins,
    };
    let only_joins = super::lost_disk::only_joins(config, &cluster, &coordinator, listening);
    let node = match only_joins.and_then(|only_joins| startup(only_joins).run()) {
        // The address has changed, and the next start in this process needs the ports.
        Err(error) if cluster.canceller().is_cancelled() && !events.has_signal() => {
            Stop::for_restart(config, &api).finish_clients(api, |_| ()).stop();
            cluster.stop();
            net.stop();
            timer.stop();
            return Err(error);
        }
        node => node?,
    };

    let id = config.node_id.clone();
    let interval = config.cluster.verify_interval;
    let verifier = Verifier::start(node.handle(), net.handle(), id, interval)
        .context("failed to start the divergence check")?;
    coordinator.attach_verifier(verifier.handle());
    api.following.hub().attach(node.handle());
    source.attach(node.handle());
    let core = Core { api, coordinator, verifier, node, cluster, net, timer };
    let background = Background::start(config, launch, &core, plans)?;
    super::announce(config);
    Ok(Server { core, background })
}

/// What the files of the configuration say.
struct Inputs {
    access: Arc<AccessControl>,
    user: OwnUser,
    https: Option<Arc<Https>>,
    tls: Option<Arc<NodeTls>>,
    discovery: Arc<dyn Discovery>,
    plans: Plans,
}

impl Inputs {
    /// `check::run` takes the same steps, as far as they only read.
    fn read(config: &Config, reloader: &Reloader) -> Result<Inputs> {
        warnings::warn(config);
        let (access, user) = super::credentials(config, reloader)?;
        let https = super::https(config, reloader)?;
        if let Some(text) = ferrolite_services::edge::refusal(&config.data_dir, false)
            .or_else(|| directory::refusal(config))
        {
            bail!(text);
        }
        let discovery = disco::open(config, reloader).map_err(Error::msg)?;
        let plans = Plans::read(config)?;
        let tls = super::protect(config, reloader)?;
        Ok(Inputs { access, user, https, tls, discovery, plans })
    }
}

/// What the node is to do with outside services.
///
/// A wrong configuration must be found before a new node joins anything. A node with data serves
/// whatever is wrong with an outside service, and raises an alarm.
struct Plans {
    is_new: bool,
    archive: Option<Archive>,
    periodic: Option<Plan>,
    /// Only a new node reads it so early.
    cdc: Option<Cdc>,
    restore: Option<Restore>,
    restore_error: Option<String>,
}

impl Plans {
    fn read(config: &Config) -> Result<Plans> {
        let is_new = !Node::exists(&config.data_dir).unwrap_or(false);
        for warning in ferrolite_services::backup::check::warnings(config) {
            log::warn!(target: "uploader", "{warning}");
        }
        let file = ferrolite_services::backup::check::auto_backup(config);
        let file = file.as_deref();
        let archive = file.map_or(Ok(None), Archive::read).map_err(Error::msg);
        let archive = archive.context(BACKUPS_FAILED)?;
        let periodic = file.filter(|_| archive.is_none()).map(Plan::read).transpose();
        let periodic = periodic.map_err(Error::msg).context(BACKUPS_FAILED)?;
        let cdc = cdc_config(config).filter(|_| is_new).map(read_cdc).transpose()?;
        let restore = config.services.auto_restore.as_deref().map(continuous::auto_restore);
        let (restore, restore_error) = match restore.transpose() {
            Err(error) if !is_new => (None, Some(error.to_string())),
            restore => (restore?, None),
        };
        Ok(Plans { is_new, archive, periodic, cdc, restore, restore_error })
    }

    /// A new node tries the destination of its backups.
    fn check_destination(&self) -> Result<()> {
        if self.is_new
            && let Some(periodic) = &self.periodic
        {
            periodic.check().map_err(Error::msg).context(BACKUPS_FAILED)?;
        }
        if self.is_new
            && let Some(archive) = &self.archive
        {
            archive.check().map_err(Error::msg).context(BACKUPS_FAILED)?;
        }
        Ok(())
    }
}

pub(super) fn cdc_config(config: &Config) -> Option<&str> {
    config.services.cdc.as_deref().filter(|value| *value != CDC_OFF)
}

/// Opens the port for other nodes.
fn start_net(
    config: &Config,
    coordinator: &Arc<Coordinator>,
    access: &Arc<AccessControl>,
    tls: Option<Arc<NodeTls>>,
) -> Result<Net> {
    let inbound = Inbound::new(Arc::clone(coordinator), Arc::clone(access));
    let failed = format!("failed to listen on {}", config.raft.addr);
    let listeners = listen(&config.raft.addr, "raft", &failed)?;
    let kind = if tls.is_some() { "TLS " } else { "" };
    let options = NetOptions {
        connect_timeout: config.cluster.connect_timeout,
        compress_snapshots: config.cluster.compress_snapshots,
        fingerprint: build_check::fingerprint_for_peers(),
        advertised: config.raft.adv_addr.clone(),
        node_id: config.node_id.clone(),
        tls,
    };
    let net = Net::start(listeners, options, inbound).context(failed)?;
    log::info!(target: "mux", "{kind}mux serving on {}, advertising {}", config.raft.addr, config.raft.adv_addr);
    net.handle().set_metered(config.metered_link);
    coordinator.attach_net(net.handle());
    coordinator.parts.log_server.attach(continuous::serve_log);
    Ok(net)
}

/// A signal ends the search for a cluster, and a claim by another cluster stops the node.
fn report_to(events: &Events, cluster: &Cluster) {
    events.cancel_also(cluster.canceller());
    let claims = events.tx.clone();
    // This happens once for each cluster, so the channel has capacity.
    cluster.when_claimed(move || {
        let _ = claims.try_send(Event::Claimed);
    });
}

/// What a member needs to serve.
pub(super) struct Core {
    pub api: HttpApi,
    pub coordinator: Arc<Coordinator>,
    pub verifier: Verifier,
    pub node: Node,
    pub cluster: Arc<Cluster>,
    pub net: Net,
    pub timer: Timer,
}

/// What it does besides.
pub(super) struct Background {
    pub space: SpaceWatch,
    pub slow_log: Option<SlowLog>,
    pub otlp: Option<Optional<Otlp>>,
    pub maintenance: Maintenance,
    pub sending: Option<Optional<Sending>>,
    pub backups: Option<Backups>,
    pub archiving: Option<Archiving>,
    pub last_backup: Option<LastBackup>,
}

impl Background {
    fn start(config: &Config, launch: &Launch, core: &Core, plans: Plans) -> Result<Background> {
        let Core { coordinator, node, net, .. } = core;
        let Plans { is_new, archive, periodic, mut cdc, .. } = plans;
        let space = SpaceWatch::start(coordinator, node.handle(), net.handle())
            .context("failed to watch the disk")?;
        let slow_log = config.db.slow_limit.map(|limit| SlowLog::start(node.handle(), limit));
        let slow_log = slow_log.transpose().context("failed to log slow statements")?;
        let otlp = config.services.otlp.clone().map(|otlp| {
            let config = config.clone();
            let launch = launch.clone();
            let watcher = Arc::clone(coordinator);
            Optional::start(Alarm::OtlpStart, coordinator, is_new, move || {
                let otlp = start_otlp(&otlp, &config, &launch)
                    .context("failed to start OTLP metrics reporting")?;
                watcher.services.watch_external(Alarm::OtlpDelivery, otlp.last_error());
                Ok(otlp)
            })
        });
        let otlp = otlp.transpose()?;
        if config.cluster.disco.is_some() {
            let cluster = Arc::clone(&core.cluster);
            coordinator
                .services
                .watch_external(Alarm::Discovery, move || cluster.discovery_error());
        }
        let maintenance = Maintenance::start(node.handle(), maintenance_options(config))
            .context("failed to start maintenance")?;
        let sending = cdc_config(config).map(str::to_owned).map(|value| {
            let watcher = Arc::clone(coordinator);
            let id = config.node_id.clone();
            let node = node.handle();
            let hub = core.api.following.hub();
            Optional::start(Alarm::CdcStart, coordinator, is_new, move || {
                let cdc = cdc.take().map_or_else(|| read_cdc(&value), Ok)?;
                cdc.start(&watcher, node.clone(), Arc::clone(&hub), &id)
                    .context("failed to create CDC Service")
            })
        });
        let sending = sending.transpose()?;
        let last_backup =
            periodic.as_ref().map(Plan::last_backup).or(archive.as_ref().map(Archive::last_backup));
        let voters = Arc::new(lineage::Voters { cluster: core.cluster.clone(), net: net.handle() });
        let start = |plan: Plan| {
            plan.start(coordinator, voters.clone(), node.handle(), config.data_dir.clone())
        };
        let backups = periodic.map(start).transpose().context(BACKUPS_FAILED)?;
        let archiving = match archive {
            Some(archive) => archive
                .start(
                    coordinator,
                    voters.clone(),
                    node.handle(),
                    &config.data_dir,
                    config.db.foreign_keys,
                )
                .map(Some)
                .map_err(Error::msg),
            None => History::forget(&config.data_dir).map(|()| None).map_err(Error::from),
        };
        let archiving = archiving.context(BACKUPS_FAILED)?;
        Ok(Background {
            space,
            slow_log,
            otlp,
            maintenance,
            sending,
            backups,
            archiving,
            last_backup,
        })
    }
}

fn start_otlp(otlp: &OtlpConfig, config: &Config, launch: &Launch) -> Result<Otlp> {
    let tls = otlp_tls(otlp)?;
    Otlp::start(OtlpSettings {
        endpoint: otlp.endpoint.clone(),
        tls: (!otlp.is_insecure).then_some(tls),
        interval: otlp.interval,
        node_id: config.node_id.clone(),
        version: build_info::VERSION.to_owned(),
        started_at: launch.started_at,
    })
    .map_err(Error::msg)
}

fn maintenance_options(config: &Config) -> MaintenanceOptions {
    MaintenanceOptions {
        vacuum: config.db.auto_vacuum_interval,
        optimize: config.db.auto_optimize_interval,
        changes: change_list::limits(config),
        receiver: match config.services.cdc.as_deref() {
            None => ReceiverOfChanges::Unknown,
            Some(CDC_OFF) => ReceiverOfChanges::Gone,
            Some(_) => ReceiverOfChanges::Named,
        },
    }
}
