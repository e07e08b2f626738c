//! The self-test of `run --transactions`: the same clients against nodes that commit without
//! validation. It passes only if the checks find what goes wrong then.

use super::setup::{Load, Setup, Stage};
use super::verify;
use crate::args::Args;
use crate::check::serializable;
use crate::cluster::HEALTHY_LIMIT;
use crate::report::Report;
use crate::workload::Clients;
use std::time::Duration;

const SWITCH: (&str, &str) = ("FERROLITE_UNSAFE_NO_VALIDATION", "corrupt-my-data");

pub fn main(args: &mut Args) -> Result<Report, String> {
    let mut setup = Setup::take("unvalidated", args)?;
    let seconds = setup.option(args, "seconds", 5)?;
    let load = setup.load(args, Load { clients: 16, think_ms: 5, seed: 1 })?;
    setup.env.push((SWITCH.0.into(), SWITCH.1.into()));
    let Stage { mut cluster, context, mut rng } = setup.stage(args, load)?;
    let crowd = Clients::start_transactions(&context, load.clients, &mut rng);
    std::thread::sleep(Duration::from_secs(seconds));
    let mut found = Report::new("unvalidated");
    verify::verify(&mut cluster, crowd.finish(HEALTHY_LIMIT), &mut found);

    let report = &mut setup.report;
    (report.tallies, report.failures) = (found.tallies, found.failures);
    for verdict in found.verdicts.iter().filter(|verdict| !verdict.holds()) {
        let first = &verdict.violations[0];
        println!("violated, as expected: {}\n    {first}", verdict.property);
        verdict.notes.iter().for_each(|note| println!("    {note}"));
    }
    if !found.verdicts.iter().any(serializable::has_read_write_cycle) {
        report.fail("without validation, the checker has found no G-single or G2 cycle");
    }
    Ok(setup.close_without_history(cluster))
}
