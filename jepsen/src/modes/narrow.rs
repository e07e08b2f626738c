//! One large write of random bytes between voters on narrow links. It must be acknowledged and
//! reach every node, without an election and without being sent twice.

use super::setup::Setup;
use super::{create_tables, execute};
use crate::args::Args;
use crate::bottleneck::Shape;
use crate::check::copies;
use crate::client::{Outcome, classify};
use crate::cluster::{Cluster, HEALTHY_LIMIT};
use crate::http::Client;
use crate::report::Report;
use crate::rng::Rng;
use crate::workload::probe::bulk_write;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

/// What heartbeats may add to a link in a second.
const IDLE_BYTES_PER_S: u64 = 6000;

pub fn main(args: &mut Args) -> Result<Report, String> {
    let mut setup = Setup::take("narrow", args)?;
    setup.plan.proxied = true;
    let shape = Shape {
        kbit_per_s: setup.option(args, "kbit", 1000)?,
        round_trip: Duration::from_millis(setup.option(args, "rtt-ms", 150)?),
        queue: Duration::from_millis(setup.option(args, "queue-ms", 200)?),
    };
    let bytes = setup.option(args, "bytes", 5_000_000)?;
    let forwarded = setup.option(args, "forwarded", false)?;
    if shape.kbit_per_s == 0 {
        return Err("--kbit 0: the link must move bytes".into());
    }
    let cluster = setup.form(args)?;
    create_tables(&cluster)?;
    if let Err(text) = write(&cluster, shape, bytes, forwarded, &mut setup.report) {
        setup.report.fail(text);
    }
    cluster.network.heal(false);
    Ok(setup.close_without_history(cluster))
}

fn write(
    cluster: &Cluster,
    shape: Shape,
    bytes: usize,
    forwarded: bool,
    report: &mut Report,
) -> Result<(), String> {
    let body = bulk_write(bytes, &mut Rng::new(1));
    let (nodes, leader, term) = (cluster.awake(), cluster.leader(HEALTHY_LIMIT)?, cluster.term());
    let port = cluster.members[(leader + usize::from(forwarded)) % nodes.len()].http_port;
    cluster.network.narrow(&nodes, &nodes, shape);

    let ideal = shape.time_for(bytes) * (1 + u32::from(forwarded));
    let (limit, began) = (2 * ideal + Duration::from_secs(20), Instant::now());
    let (outcome, _) = classify(Client::new(port).with_timeout(limit).post("/db/execute", &body));
    report.figure("answered after, ms", began.elapsed().as_millis() as u64);
    report.figure("at the rate of the link, ms", ideal.as_millis() as u64);
    if outcome != Outcome::Ok {
        report.fail(format!("the write was not acknowledged: {outcome:?}"));
    }
    let arrived = execute(port, &["INSERT INTO probe(at) VALUES(1)".into()])
        .and_then(|()| cluster.wait_in_step(limit));

    let elections = cluster.term().saturating_sub(term);
    report.figure("elections (terms)", elections);
    if elections > 0 {
        report.fail(format!("the write caused {elections} elections"));
    }
    let links =
        nodes.iter().flat_map(|from| nodes.iter().map(|to| cluster.network.link(*from, *to)));
    let most = links.map(|link| link.passed.load(SeqCst)).max().unwrap_or(0);
    report.figure("bytes on the busiest link", most);
    if most > bytes as u64 * 5 / 4 + IDLE_BYTES_PER_S * (began.elapsed().as_secs() + 5) {
        report.fail(format!("{most} bytes crossed one link for a write of {bytes}"));
    }
    arrived?;

    let mut all = Vec::new();
    for member in &cluster.members {
        let copy = copies::read(member.http_port)?;
        if copy.get("probe").map_or(0, |rows| rows.iter().filter(|row| row[1].is_string()).count())
            != 1
        {
            report.fail(format!("{} does not hold the write exactly once", member.name));
        }
        all.push((member.name.clone(), copy));
    }
    report.verdicts.push(copies::check(&all));
    Ok(())
}
