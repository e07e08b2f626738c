//! One fault after the other under the load of all workloads, then all checks.

use super::setup::{Load, Setup, Stage};
use crate::args::Args;
use crate::cluster::wait;
use crate::nemesis::{self, Fault, Nemesis};
use crate::report::Report;
use crate::rng::Rng;
use crate::workload::{Clients, History};
use serde_json::json;
use std::time::{Duration, Instant};

/// The longest time from the repair of the cluster to an acknowledged write.
const RECOVERY_LIMIT: Duration = Duration::from_secs(15);
/// How long clients may take to finish their last operation.
const FINISH_LIMIT: Duration = Duration::from_secs(30);

/// One fault, with times since the start of the run.
struct Event {
    fault: Fault,
    what: String,
    struck_us: u64,
    healed_us: u64,
}

pub fn main(args: &mut Args) -> Result<Report, String> {
    let mut setup = Setup::take("run", args)?;
    setup.edges = setup.option(args, "edges", 0usize)?;
    (setup.plan.proxied, setup.plan.spares) = (true, 1 + setup.edges);
    let faults = nemesis::parse(&setup.option(args, "nemesis", "mix".to_owned())?)?;
    let seconds = setup.option(args, "seconds", 60u64)?;
    let count = setup.option(args, "faults", 0usize)?;
    let in_turn = setup.option(args, "in-turn", false)?;
    let transactions = setup.transactions(args)?;
    let seed = u64::from(std::process::id());
    let load = setup
        .load(args, Load { clients: if transactions { 16 } else { 64 }, think_ms: 40, seed })?;
    let Stage { mut cluster, context, mut rng } = setup.stage(args, load)?;
    let report = &mut setup.report;
    let first_term = cluster.term();
    let start = if transactions { Clients::start_transactions } else { Clients::start };
    let crowd = start(&context, load.clients, &mut rng);
    let nemesis_rng = Rng::new(rng.next_u64());
    let mut nemesis = Nemesis::new(&mut cluster, &context, nemesis_rng);
    let began = Instant::now();
    let is_over = |done| match count {
        0 => began.elapsed().as_secs() >= seconds,
        _ => done == count,
    };
    let events = torment(&mut nemesis, &faults, in_turn, is_over, &mut rng, report);
    let seconds = if count == 0 { seconds } else { began.elapsed().as_secs() };
    nemesis.heal();
    nemesis.failures.drain(..).for_each(|text| report.fail(text));
    let history = crowd.finish(FINISH_LIMIT);
    if transactions {
        history.require_commits(report);
    }
    report.figure("elections (terms)", cluster.term() - first_term);
    report_events(&events, &history, seconds, report);
    Ok(setup.close(cluster, history))
}

fn torment(
    nemesis: &mut Nemesis,
    faults: &[Fault],
    in_turn: bool,
    is_over: impl Fn(usize) -> bool,
    rng: &mut Rng,
    report: &mut Report,
) -> Vec<Event> {
    let (mut events, mut catch_up) = (Vec::new(), Duration::ZERO);
    std::thread::sleep(Duration::from_secs(2));
    while !is_over(events.len()) {
        let at = if in_turn { events.len() } else { rng.next_u64() as usize } % faults.len();
        let (fault, hold) = (faults[at], Duration::from_millis(rng.between(500, 6000)));
        nemesis.cluster.record_dead_nodes("before a fault");
        let struck_us = nemesis.context.now_us();
        let what = match nemesis.strike(fault, hold) {
            Ok(what) if fault == Fault::None => what,
            Ok(what) => what + &nemesis.strike_edges(),
            Err(text) => {
                report.fail(format!("{fault}: {text}"));
                "not done".into()
            }
        };
        println!("{:>8.3} s  {fault}: {what}", struck_us as f64 / 1e6);
        std::thread::sleep(hold);
        nemesis.heal();
        let healed_us = nemesis.context.now_us();
        let context = nemesis.context;
        if wait(RECOVERY_LIMIT, || (context.last_ack_us() > healed_us).then_some(())).is_none() {
            report
                .fail(format!("{what}: no write acknowledged within {RECOVERY_LIMIT:?} of healing at {healed_us} us"));
        }
        // The cluster must be complete before the next fault.
        let ready = nemesis.cluster.wait_ready(crate::cluster::HEALTHY_LIMIT);
        let ready_at = Instant::now();
        if let Err(text) = ready.and_then(|()| nemesis.cluster.wait_edges()) {
            report.fail(format!("after {what}: {text}"));
        }
        if !context.edges.is_empty() {
            catch_up = catch_up.max(ready_at.elapsed());
            report.figure("slowest catch-up of edge replicas, ms", catch_up.as_millis() as u64);
        }
        events.push(Event { fault, what, struck_us, healed_us });
        std::thread::sleep(Duration::from_millis(rng.between(200, 2000)));
    }
    events
}

/// Reports, for each fault, the longest time without an acknowledged write of a prober, from this
/// fault to the next.
fn report_events(events: &[Event], history: &History, seconds: u64, report: &mut Report) {
    let acks = &history.probes_us;
    let mut longest = 0;
    for (at, event) in events.iter().enumerate() {
        let until_us = events.get(at + 1).map_or(u64::MAX, |next| next.struck_us);
        let pause_ms = longest_pause_us(acks, event.struck_us, until_us) / 1000;
        let after_heal_us =
            acks.iter().find(|ack| **ack > event.healed_us).map_or(0, |ack| ack - event.healed_us);
        if event.fault != Fault::KillAll {
            longest = longest.max(pause_ms);
        }
        report.events.push(json!({"at_s": event.struck_us as f64 / 1e6, "fault": event.fault.to_string(),
            "what": event.what, "held_ms": (event.healed_us - event.struck_us) / 1000, "writes_paused_ms": pause_ms,
            "first_write_after_healing_ms": after_heal_us / 1000}));
    }
    report.figure("longest pause of writes, ms (not counting kill-all)", longest);
    report.figure("faults", events.len() as u64);
    report.figure("acknowledged writes/s", history.acks_us.len() as u64 / seconds.max(1));
}

/// The part of a pause after `until_us` belongs to the next fault.
fn longest_pause_us(sorted_acks: &[u64], from_us: u64, until_us: u64) -> u64 {
    let first = sorted_acks.partition_point(|ack| *ack < from_us);
    let mut last = from_us;
    let mut longest = 0;
    for ack in &sorted_acks[first..] {
        longest = longest.max((*ack).min(until_us) - last);
        last = *ack;
        if *ack >= until_us {
            break;
        }
    }
    longest
}

#[cfg(test)]
mod tests {
    use super::longest_pause_us;

    #[test]
    fn pauses() {
        assert_eq!(longest_pause_us(&[1, 2, 10, 11], 2, 11), 8);
        assert_eq!(longest_pause_us(&[1, 10, 30], 5, 9), 4);
        assert_eq!(longest_pause_us(&[1, 10, 30], 5, 20), 10);
        assert_eq!(longest_pause_us(&[1], 5, 9), 0);
    }
}
