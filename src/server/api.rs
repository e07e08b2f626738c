//! Starts what members and edge replicas have in common: the coordinator and the HTTP
//! API with its threads. Runs on the main thread.

use super::startup::READ_TIMEOUT_NONE;
use crate::build_info;
use anyhow::{Context, Result};
use ferrolite_api::Streams;
use ferrolite_api::engine::{Engine, EngineConfig};
use ferrolite_api::front::{Api, Front, is_urgent};
use ferrolite_api::https::Https;
use ferrolite_base::auth::AccessControl;
use ferrolite_base::config::{Config, Launch};
use ferrolite_base::sys::reload::Reloader;
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_replica::cluster::disco::Discovery;
use ferrolite_replica::coordinator::queue::{QueueHandle, QueueOptions};
use ferrolite_replica::coordinator::timer::Timer;
use ferrolite_replica::coordinator::{Coordinator, CoordinatorSettings};
use ferrolite_services::changes::Following;
use ferrolite_services::edge::Source;
use ferrolite_services::edge::outbox::Outbox;
use std::net::TcpListener;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

/// How long requests wait for the next leader. An election rarely takes more than one or two
/// timeouts, but a machine may be busy.
const ELECTION_TIMEOUTS: u32 = 5;
const ELECTION_WAIT_MIN: Duration = Duration::from_secs(10);

pub(super) fn coordinator(config: &Config, timer: &Timer, reloader: &Reloader) -> Arc<Coordinator> {
    let settings = CoordinatorSettings {
        data_dir: config.data_dir.clone(),
        read_timeout: config.db.read_timeout.unwrap_or(READ_TIMEOUT_NONE),
        write_steps_max: config.db.write_steps_max,
        election_wait: ELECTION_WAIT_MIN.max(ELECTION_TIMEOUTS * config.timing.election_timeout),
        api_url: config.http.url(),
        node_id: config.node_id.clone(),
        version: build_info::VERSION.to_owned(),
    };
    let coordinator = Coordinator::new(settings, timer.handle());
    let files = reloader.clone();
    coordinator.alarm_registry().watch(Alarm::Reload, move || files.rejections());
    coordinator
}

pub(super) fn following() -> Result<Following> {
    Following::start().context("failed to start the thread for changes")
}

/// What is made before the API starts.
pub(super) struct Parts {
    pub listeners: Vec<TcpListener>,
    pub access: Arc<AccessControl>,
    pub https: Option<Arc<Https>>,
    pub discovery: Arc<dyn Discovery>,
    pub following: Following,
    pub source: Arc<Source>,
    pub outbox: Option<Arc<Outbox>>,
}

pub(super) struct HttpApi {
    pub engine: Engine,
    pub streams: Arc<Streams>,
    pub coordinator: Arc<Coordinator>,
    pub queue: QueueHandle,
    pub queue_thread: JoinHandle<()>,
    pub following: Following,
}

impl HttpApi {
    pub fn start(
        config: &Config,
        launch: &Launch,
        reloader: &Reloader,
        coordinator: &Arc<Coordinator>,
        Parts { listeners, access, https, discovery, following, source, outbox }: Parts,
    ) -> Result<HttpApi> {
        let (queue, queue_thread) =
            QueueHandle::start(Arc::clone(coordinator), queue_options(config))
                .context("failed to start the write queue")?;
        let streams = Streams::new(Arc::clone(coordinator), Arc::clone(&access), config);
        let api = Api {
            coordinator: Arc::clone(coordinator),
            queue: queue.clone(),
            config: Arc::new(config.clone()),
            launch: launch.clone(),
            program: &build_info::PROGRAM,
            access: Arc::clone(&access),
            changes: following.hub(),
            source: discovery,
            reloader: reloader.clone(),
            https: https.clone(),
            streams: Arc::clone(&streams),
            edges: source,
            outbox,
            is_strict: config.has_strict_requests,
        };
        let front = Front::new(api);
        let engine = Engine::start(listeners, engine_config(config, https), Arc::new(front))
            .context("failed to start HTTP server")?;
        engine.prioritize(is_urgent);
        streams.attach(engine.executor());
        ferrolite_api::revocation::start(access, coordinator, engine.executor())
            .context("failed to start the thread for removed users")?;
        log::info!(target: "http", "service listening on {}", config.http.addr);
        let coordinator = Arc::clone(coordinator);
        Ok(HttpApi { engine, streams, coordinator, queue, queue_thread, following })
    }
}

fn engine_config(config: &Config, https: Option<Arc<Https>>) -> EngineConfig {
    EngineConfig {
        encryption: https.map(|https| https as _),
        body_bytes_max: config.http.body_bytes_max,
        connections_max: config.http.conns_max,
        workers_max: config.http.workers_max,
        scratch_dir: config.data_dir.clone(),
        ..EngineConfig::default()
    }
}

fn queue_options(config: &Config) -> QueueOptions {
    QueueOptions {
        capacity: config.queue.capacity,
        batch_size: config.queue.batch_size,
        timeout: config.queue.timeout.unwrap_or_default(),
        transaction: config.queue.transaction,
    }
}
