//! Random sequences of operators' steps, each on its own cluster, several at the same time. A
//! failing sequence is reduced to the fewest steps and reported with its command lines.

use super::subject::Subject;
use crate::args::Args;
use crate::operate::play::Played;
use crate::operate::world::{Failure, Ports, Setting};
use crate::report::{Report, spread_ms};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

/// How often a shorter sequence is tried before it counts as passing. Some failures do not happen
/// every time.
const TRIES: usize = 2;

/// A failure, with the fewest steps that cause it.
struct Finding<S> {
    steps: Vec<S>,
    failure: Failure,
    seed: u64,
    times: u64,
    script: String,
}

struct Run<S> {
    setting: Setting,
    dir: PathBuf,
    /// The next seed.
    next: AtomicU64,
    last: u64,
    end: Option<Instant>,
    shrinks: bool,
    /// Steps that are known to fail in any way. Sequences that contain them are skipped.
    known: Vec<Vec<S>>,
    findings: Mutex<Vec<Finding<S>>>,
    figures: Mutex<Figures>,
}

#[derive(Default)]
struct Figures {
    sequences: u64,
    steps: u64,
    rows: u64,
    /// For each sequence, the longest time from a step until the cluster was complete again.
    slowest_us: Vec<u64>,
}

pub fn main(args: &mut Args) -> Result<Report, String> {
    let mut report = Report::new("operate");
    let about = args.take("about", "members".to_owned())?;
    report.set("about", about.as_str());
    match about.as_str() {
        "members" => operate::<crate::operate::step::Step>(args, report),
        "life" => operate::<crate::life::step::Step>(args, report),
        "histories" => operate::<crate::histories::step::Step>(args, report),
        other => Err(format!("--about {other:?}: members, life or histories")),
    }
}

fn operate<S: Subject>(args: &mut Args, mut report: Report) -> Result<Report, String> {
    let dir = args.take(
        "dir",
        std::env::temp_dir().join(format!("ferrolite-operate-{}", std::process::id())),
    )?;
    // The nodes run in the directory of their sequence, so the path must be absolute.
    let server = std::path::absolute(args.server()?).map_err(|e| e.to_string())?;
    let setting = Setting { server, flags: args.flags_or("fast")? };
    report.set("flags", setting.flags.clone());
    let seed: u64 = args.take("seed", 1)?;
    let steps: String = args.take("steps", String::new())?;
    let seconds: u64 = args.take("seconds", 0)?;
    let sequences: u64 = args.take("sequences", if seconds > 0 { u64::MAX - seed } else { 100 })?;
    let side: usize = args.take("side", 2)?;
    let known: String = args.take("known", String::new())?;
    let (shrinks, keep) = (args.take("shrink", true)?, args.take("keep", false)?);
    args.finish()?;
    report.set("seed", seed);
    let run = Run {
        setting,
        dir: dir.clone(),
        next: AtomicU64::new(seed),
        last: seed.saturating_add(sequences),
        end: (seconds > 0).then(|| Instant::now() + Duration::from_secs(seconds)),
        shrinks,
        known: if known.is_empty() { Vec::new() } else { read_known(&known)? },
        findings: Mutex::default(),
        figures: Mutex::default(),
    };
    match S::parse(&steps)? {
        steps if steps.is_empty() => std::thread::scope(|scope| {
            let run = &run;
            (0..side.max(1)).for_each(|lane| drop(scope.spawn(move || run.explore(lane))));
        }),
        steps => run.once(&steps)?,
    }
    tell(run, &mut report);
    std::fs::create_dir_all(&dir).map_err(|e| format!("{}: {e}", dir.display()))?;
    report.publish(&dir);
    if report.passed() && !keep {
        // If it cannot be removed, it is only left behind.
        let _ = std::fs::remove_dir_all(&dir);
    } else {
        println!("logs, data and reports: {}", dir.display());
    }
    Ok(report)
}

/// Reads the steps between backquotes in a text. Lists of findings have this form.
fn read_known<S: Subject>(path: &str) -> Result<Vec<Vec<S>>, String> {
    let text = std::fs::read_to_string(path).map_err(|e| format!("{path}: {e}"))?;
    let quoted = text.lines().filter_map(|line| line.split('`').nth(1));
    Ok(quoted.filter_map(|steps| S::parse(steps).ok()).filter(|steps| steps.len() > 1).collect())
}

fn tell<S: Subject>(run: Run<S>, report: &mut Report) {
    let figures = run.figures.into_inner().expect("nobody panics with the lock");
    report.figure("sequences", figures.sequences);
    report.figure("steps", figures.steps);
    report.figure("rows acknowledged", figures.rows);
    report.figure(
        "slowest step of each sequence, until all are ready",
        spread_ms(figures.slowest_us),
    );
    for finding in run.findings.into_inner().expect("nobody panics with the lock") {
        let steps = S::line(&finding.steps);
        report.events.push(
            json!({"steps": steps, "kind": finding.failure.kind, "text": finding.failure.text,
            "seed": finding.seed, "times": finding.times, "script": finding.script}),
        );
        report.failures.push(format!(
            "{} ({}x, seed {}): --steps '{steps}'",
            finding.failure.kind, finding.times, finding.seed
        ));
    }
}

impl<S: Subject> Run<S> {
    fn play(&self, steps: &[S], dir: &Path, ports: &mut Ports) -> Played {
        let played = S::play(steps, &self.setting, dir, ports);
        let mut figures = self.figures.lock().expect("nobody panics with the lock");
        figures.steps += played.done as u64;
        figures.rows += played.rows as u64;
        if played.failure.is_none() {
            figures.slowest_us.push(played.slowest.as_micros() as u64);
        }
        played
    }

    fn once(&self, steps: &[S]) -> Result<(), String> {
        if !S::is_legal(steps) {
            return Err("these steps are not all legitimate in this order".to_owned());
        }
        let played = self.play(steps, &self.dir.join("steps"), &mut Ports::default());
        println!("{}", played.script);
        if let Some(failure) = played.failure {
            println!("{}: {}", failure.kind, failure.text);
            let steps = steps[..played.done].to_vec();
            let finding = Finding { steps, failure, seed: 0, times: 1, script: played.script };
            self.findings.lock().expect("nobody panics with the lock").push(finding);
        }
        Ok(())
    }

    fn is_over(&self) -> bool {
        self.end.is_some_and(|end| Instant::now() >= end)
    }

    /// Runs one sequence after the other, until there are enough.
    fn explore(&self, lane: usize) {
        let mut ports = Ports::default();
        loop {
            let seed = self.next.fetch_add(1, SeqCst);
            if seed >= self.last || self.is_over() {
                return;
            }
            let steps = S::sequence(seed);
            let began = Instant::now();
            let dir = self.dir.join(format!("seed-{seed}"));
            let played = self.play(&steps, &dir, &mut ports);
            self.figures.lock().expect("nobody panics with the lock").sequences += 1;
            let took = began.elapsed().as_secs_f64();
            match played.failure.clone() {
                None => println!("seed {seed}: {} steps, {took:.1} s", steps.len()),
                Some(failure) => {
                    println!(
                        "seed {seed}: FAILED after {took:.1} s, {}: {}",
                        failure.kind, failure.text
                    );
                    self.found(seed, lane, steps, played, failure, &mut ports);
                }
            }
        }
    }

    fn found(
        &self,
        seed: u64,
        lane: usize,
        mut steps: Vec<S>,
        played: Played,
        failure: Failure,
        ports: &mut Ports,
    ) {
        steps.truncate(played.done);
        if self.is_known(&steps, &failure) {
            return;
        }
        let mut finding =
            Finding { steps: steps.clone(), failure, seed, times: 1, script: played.script };
        if self.shrinks {
            let dir = self.dir.join(format!("shrink-{lane}"));
            let kind = finding.failure.kind;
            steps = S::shrink(steps, |fewer| {
                !self.is_over()
                    && (0..TRIES).any(|_| {
                        let played = self.play(fewer, &dir, ports);
                        let same = played.failure.filter(|failure| failure.kind == kind);
                        same.is_some_and(|failure| {
                            (finding.failure, finding.script) = (failure, played.script);
                            true
                        })
                    })
            });
            finding.steps = steps;
        }
        println!(
            "seed {seed}: {}: {}\n  --steps '{}'\n{}",
            finding.failure.kind,
            finding.failure.text,
            S::line(&finding.steps),
            finding.script
        );
        self.findings.lock().expect("nobody panics with the lock").push(finding);
    }

    /// Counts a failure whose steps contain those of an earlier one.
    fn is_known(&self, steps: &[S], failure: &Failure) -> bool {
        if self.known.iter().any(|known| S::contains(steps, known)) {
            return true;
        }
        let mut findings = self.findings.lock().expect("nobody panics with the lock");
        let known = findings
            .iter_mut()
            .find(|known| known.failure.kind == failure.kind && S::contains(steps, &known.steps));
        known.map(|known| known.times += 1).is_some()
    }
}
