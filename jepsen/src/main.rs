//! `ferrolite-jepsen MODE [--name value ...]`: one run with real processes. The exit status is 0 if
//! all checks passed, 1 if not, and 2 if the command line is wrong or the cluster did not start.

use ferrolite_jepsen::args::Args;
use ferrolite_jepsen::modes::{
    failover, narrow, operate, rebuild, rolling, run, unvalidated, upgrade,
};
use ferrolite_jepsen::report::Report;
use std::process::ExitCode;

type Mode = fn(&mut Args) -> Result<Report, String>;

const MODES: [(&str, Mode, &str); 8] = [
    (
        "run",
        run::main,
        "--nemesis mix|smoke|NAME,.. --seconds 60|--faults N --clients 64 --think-ms 40 --seed S --nodes 3 --transactions --edges 0",
    ),
    ("unvalidated", unvalidated::main, "--seconds 5 --clients 12"),
    (
        "failover",
        failover::main,
        "--tries 50 --how kill|stop|cut|deaf|mute|term|transfer --clients 0 --bound-ms 2000",
    ),
    ("rolling", rolling::main, "--seconds 30 --clients 64 --down 1"),
    (
        "upgrade",
        upgrade::main,
        "--old PATH --seconds 60 --with key|tls,replica,extension,cdc,continuous|periodic --nemesis NAME,.. --other-sqlite",
    ),
    ("narrow", narrow::main, "--kbit 1000 --rtt-ms 150 --queue-ms 200 --bytes 5000000 --forwarded"),
    ("rebuild", rebuild::main, "--gb 1 --clients 8"),
    (
        "operate",
        operate::main,
        "--about members|life|histories|losses|memory|space|stops --sequences 100 | --seconds S | --steps 'STEP; ..' --seed S --side 2 --timings fast --known FILE",
    ),
];

fn main() -> ExitCode {
    let mut words = std::env::args().skip(1);
    let name = words.next().unwrap_or_default();
    let Some((_, mode, _)) = MODES.iter().find(|(mode, _, _)| *mode == name) else {
        eprintln!(
            "ferrolite-jepsen MODE [--server PATH] [--dir PATH] [--keep] [--nodes 3] [--timings default|fast] [--flags 'FLAG ..'] ..."
        );
        MODES.iter().for_each(|(name, _, options)| eprintln!("  {name} {options}"));
        return ExitCode::from(2);
    };
    match Args::parse(words).and_then(|mut args| mode(&mut args)) {
        Ok(report) if report.passed() => ExitCode::SUCCESS,
        Ok(_) => ExitCode::from(1),
        Err(text) => {
            eprintln!("ferrolite-jepsen {name}: {text}");
            ExitCode::from(2)
        }
    }
}
