//! The common parts of all modes: the command line, the cluster, the tables and the clock of the
//! workloads, and the checks at the end of every run.

use super::{create_tables, health, verify};
use crate::args::Args;
use crate::cluster::{Cluster, Plan};
use crate::context::Context;
use crate::report::Report;
use crate::rng::Rng;
use crate::settings::Settings;
use crate::shim::Env;
use crate::workload::History;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

/// A run before its cluster is started.
pub struct Setup {
    pub plan: Plan,
    pub report: Report,
    settings: Settings,
    /// The beginnings of the names of flags that the mode controls itself.
    pub(super) own_flags: &'static [&'static str],
    /// Whether to keep the directory if all checks passed.
    keep: bool,
    /// Whether the run makes replicas differ on purpose.
    pub(super) repairs_expected: bool,
    /// The environment in which the nodes are first started.
    pub(super) env: Env,
    /// How many of the plan's spare nodes become edge replicas.
    pub(super) edges: usize,
}

/// The amount of load, for the modes with workloads.
#[derive(Clone, Copy)]
pub struct Load {
    pub clients: u64,
    /// The longest pause of a client between two operations, in milliseconds.
    pub think_ms: u64,
    pub seed: u64,
}

/// A cluster with the tables of the workloads.
pub struct Stage {
    pub cluster: Cluster,
    pub context: Arc<Context>,
    pub rng: Rng,
}

impl Setup {
    pub fn take(mode: &str, args: &mut Args) -> Result<Setup, String> {
        let default = std::env::temp_dir().join(format!("ferrolite-jepsen-{}", std::process::id()));
        let dir: PathBuf = args.take("dir", default)?;
        let (nodes, flags) = (args.take("nodes", 3)?, args.flags()?);
        let plan = Plan::new(&args.server()?, &dir, nodes, flags);
        let mut report = Report::new(mode);
        report.set("nodes", plan.nodes as u64);
        report.set("flags", plan.flags.clone());
        let settings = Settings::choose(args.seed());
        report.set("settings", settings.to_string());
        let keep = args.take("keep", false)?;
        Ok(Setup {
            plan,
            report,
            settings,
            own_flags: &[],
            keep,
            repairs_expected: false,
            env: Env::new(),
            edges: 0,
        })
    }

    /// Reads an option of one mode and adds it to the report.
    pub fn option<T>(&mut self, args: &mut Args, name: &str, default: T) -> Result<T, String>
    where
        T: std::str::FromStr + Clone + Into<serde_json::Value>,
    {
        let value = args.take(name, default)?;
        self.report.set(name, value.clone());
        Ok(value)
    }

    /// Reads `--transactions`. Those clients abandon some, and a stop with a delay waits for them
    /// twice, so its timeout is shortened.
    pub(super) fn transactions(&mut self, args: &mut Args) -> Result<bool, String> {
        let is_on = self.option(args, "transactions", false)?;
        if is_on {
            self.plan.flags.insert(0, "-http-shutdown-timeout=3s".to_owned());
        }
        Ok(is_on)
    }

    /// Reads `--clients`, `--think-ms` and `--seed`.
    pub fn load(&mut self, args: &mut Args, default: Load) -> Result<Load, String> {
        Ok(Load {
            clients: self.option(args, "clients", default.clients)?,
            think_ms: self.option(args, "think-ms", default.think_ms)?,
            seed: self.option(args, "seed", default.seed)?,
        })
    }

    /// Starts the nodes. The whole command line must have been read.
    pub fn form(&mut self, args: &Args) -> Result<Cluster, String> {
        args.finish()?;
        self.report.figure("load average at the start", load_average());
        let mut plan = self.plan.clone();
        let drawn = self.settings.flags(&plan.server, &plan.dir, self.own_flags)?;
        plan.flags = [drawn, plan.flags].concat();
        Cluster::form(plan, &self.env).map_err(|text| format!("{text} ({})", self.settings))
    }

    pub fn stage(&mut self, args: &Args, load: Load) -> Result<Stage, String> {
        let mut cluster = self.form(args)?;
        create_tables(&cluster)?;
        cluster.start_edges(self.edges)?;
        let mut context = Context::new(cluster.ports(), self.plan.nodes, load.think_ms, load.seed);
        context.edges = cluster.edges();
        Ok(Stage { cluster, context: Arc::new(context), rng: Rng::new(load.seed) })
    }

    /// Ends a run with workloads.
    pub fn close(mut self, mut cluster: Cluster, history: History) -> Report {
        verify::verify(&mut cluster, history, &mut self.report);
        self.close_without_history(cluster)
    }

    /// Runs the nodes' own divergence check, prints the report and cleans up.
    pub fn close_without_history(mut self, cluster: Cluster) -> Report {
        self.report.verdicts.push(health::check(&cluster, self.repairs_expected));
        self.report.figure("load average at the end", load_average());
        if self.plan.proxied {
            let (strangers, slowest) =
                (&cluster.network.strangers, &cluster.network.slowest_lookup_us);
            self.report.figure("strangers at the proxies", strangers.load(SeqCst));
            self.report.figure(
                "slowest look for the owner of a connection, ms",
                slowest.load(SeqCst) / 1000,
            );
        }
        drop(cluster);
        self.report.publish(&self.plan.dir, self.keep);
        self.report
    }
}

/// The load of the machine over 1, 5 and 15 minutes. Measured times mean little without it.
fn load_average() -> String {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split_whitespace().take(3).collect::<Vec<_>>().join(" ")
}
