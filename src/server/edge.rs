//! Builds the parts of an edge replica, and starts and stops them. Runs on the main thread.

use super::api::{self, HttpApi};
use super::startup::node_options;
use super::stop::Stop;
use super::{announce, directory, warnings};
use anyhow::{Context, Error, Result, bail};
use ferrolite_base::command::FeatureLevel;
use ferrolite_base::config::{Config, Follow, Launch};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::reload::Reloader;
use ferrolite_replica::cluster::disco;
use ferrolite_replica::coordinator::timer::Timer;
use ferrolite_replica::node::slow_log::SlowLog;
use ferrolite_replica::node::startup::open::Lock;
use ferrolite_replica::node::{Node, NodeHandle, NodeOptions};
use ferrolite_services::edge::{self, Follower, Source, Upstream};
use ferrolite_sql::extensions;
use ferrolite_sqlite::keep_temporary_files_in;
use parking_lot::Mutex;
use std::sync::Arc;

pub(super) struct EdgeServer {
    api: HttpApi,
    follower: Follower,
    slow_log: Arc<Mutex<Option<SlowLog>>>,
    timer: Timer,
    _lock: Lock,
}

fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    Some(name.trim()).filter(|name| !name.is_empty()).unwrap_or("edge").to_owned()
}

impl EdgeServer {
    pub fn start(
        config: &Config,
        follow: &Follow,
        launch: &Launch,
        reloader: &Reloader,
    ) -> Result<EdgeServer> {
        let mut config = config.clone();
        config.node_id = follow.name.clone().unwrap_or_else(host_name);
        let config = &config;
        let dir = &config.data_dir;
        warnings::warn(config);
        let (access, _) = super::credentials(config, reloader)?;
        let https = super::https(config, reloader)?;
        let upstream = Upstream::new(follow, config.metered_link).map_err(Error::msg)?;
        if let Some(text) = edge::refusal(dir, true).or_else(|| directory::refusal(config)) {
            bail!(text);
        }
        let lock = Node::lock(dir).context("failed to open store")?;
        keep_temporary_files_in(dir);
        extensions::offer(dir, &config.db.extensions).map_err(Error::msg)?;
        let listeners = super::listen(&config.http.addr, "http", "failed to start HTTP server")?;
        let timer = Timer::start().context("failed to start the timer")?;
        let coordinator = api::coordinator(config, &timer, reloader);
        coordinator.permissions.enforce(&access);
        super::watch_expiry(&coordinator, https.clone(), None);

        let following = api::following()?;
        let source = Source::new(&coordinator, dir, &config.node_id, false);
        let slow_log = Arc::new(Mutex::new(None));
        let slow_limit = config.db.slow_limit;
        let serving = Arc::clone(&coordinator);
        let hub = following.hub();
        let slow = Arc::clone(&slow_log);
        let transaction_idle = config.transaction_idle;
        let serve = Box::new(move |node: NodeHandle| {
            node.readers().overlays().limit_idle_time(transaction_idle);
            *slow.lock() = slow_limit.and_then(|limit| SlowLog::start(node.clone(), limit).ok());
            hub.attach(node.clone());
            serving.attach_node(node);
        });
        let level_max = FeatureLevel::allowed_by(config.level_max);
        let options: NodeOptions = node_options(config, false);
        let settings = (options, level_max, config.metered_link);
        let parts = (Arc::clone(&source), following.hub());
        let follower = Follower::start(upstream, settings, &coordinator, parts, serve);
        let follower = follower.map_err(Error::msg).context("failed to open store")?;

        let discovery = disco::open(config, reloader).map_err(Error::msg)?;
        let outbox = follower.outbox.clone();
        let parts = api::Parts { listeners, access, https, discovery, following, source, outbox };
        let api = HttpApi::start(config, launch, reloader, &coordinator, parts)?;
        announce(config);
        Ok(EdgeServer { api, follower, slow_log, timer, _lock: lock })
    }

    pub fn stop(self, config: &Config, second_signal: &Cancel) {
        let mut stop = Stop::new(config, &self.api, second_signal);
        let following = stop.finish_clients(self.api, |_| ());
        if let Some(slow_log) = self.slow_log.lock().take() {
            slow_log.stop();
        }
        following.stop();
        self.follower.stop();
        self.timer.stop();
    }
}
