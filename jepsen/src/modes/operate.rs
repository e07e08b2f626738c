//! Random sequences of operators' steps, each on its own cluster, several at the same time. A
//! failing sequence is reduced to the fewest steps and reported with its command lines.

use crate::args::Args;
use crate::operate::play::{Played, Setting, play};
use crate::operate::shrink::{contains, shrink};
use crate::operate::text::{line, parse};
use crate::operate::{Failure, Step, histories, life, losses, members, memory, space, stops};
use crate::report::{Report, spread_ms};
use crate::settings::Settings;
use serde_json::json;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// How often a shorter sequence is tried before it counts as passing. Some failures do not happen
/// every time.
const TRIES: usize = 2;

/// A failure, with the fewest steps that cause it.
struct Finding<S> {
    steps: Vec<S>,
    failure: Failure,
    seed: u64,
    drawn: Settings,
    times: u64,
    script: String,
}

impl<S: Step> Finding<S> {
    /// `None` if the sequence has passed.
    fn of(played: Played, steps: &[S], seed: u64, drawn: Settings) -> Option<Finding<S>> {
        let steps = steps[..played.done].to_vec();
        Some(Finding {
            steps,
            failure: played.failure?,
            seed,
            drawn,
            times: 1,
            script: played.script,
        })
    }
}

struct Run<S> {
    setting: Setting,
    dir: PathBuf,
    end: Option<Instant>,
    shrinks: bool,
    /// Steps that are known to fail in any way. Sequences that contain them are skipped.
    known: Vec<Vec<S>>,
    progress: Mutex<Progress<S>>,
}

/// What the threads of a run share.
struct Progress<S> {
    /// Those that are still to be played.
    seeds: Range<u64>,
    findings: Vec<Finding<S>>,
    figures: Figures,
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
        "members" => operate::<members::Step>(args, "fast", report),
        "life" => operate::<life::Step>(args, "fast", report),
        "histories" => operate::<histories::Step>(args, "fast", report),
        "losses" => operate::<losses::Step>(args, "fast", report),
        // Large writes keep the processors busy.
        "space" => operate::<space::Step>(args, "default", report),
        "memory" => operate::<memory::Step>(args, "default", report),
        // An election that no stop has caused would fail requests.
        "stops" => operate::<stops::Step>(args, "default", report),
        other => Err(format!(
            "--about {other:?}: members, life, histories, losses, memory, space or stops"
        )),
    }
}

fn operate<S: Step>(args: &mut Args, timings: &str, mut report: Report) -> Result<Report, String> {
    let dir = args.take(
        "dir",
        std::env::temp_dir().join(format!("ferrolite-operate-{}", std::process::id())),
    )?;
    // The nodes run in the directory of their sequence, so the path must be absolute.
    let server = std::path::absolute(args.server()?).map_err(|e| e.to_string())?;
    let old = match S::MIXES_PROGRAMS {
        true => std::path::absolute(args.take("old", PathBuf::new())?).ok(),
        false => None,
    };
    let setting = Setting { server, old, flags: args.flags_or(timings)? };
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
    let seeds = seed..seed.saturating_add(sequences);
    let run = Run {
        setting,
        dir: dir.clone(),
        end: (seconds > 0).then(|| Instant::now() + Duration::from_secs(seconds)),
        shrinks,
        known: if known.is_empty() { Vec::new() } else { read_known(&known)? },
        progress: Mutex::new(Progress { seeds, findings: Vec::new(), figures: Figures::default() }),
    };
    match parse::<S>(&steps)? {
        steps if steps.is_empty() => std::thread::scope(|scope| {
            let run = &run;
            (0..side.max(1)).for_each(|lane| drop(scope.spawn(move || run.explore(lane))));
        }),
        steps => run.once(&steps)?,
    }
    tell(run, &mut report);
    std::fs::create_dir_all(&dir).map_err(|e| format!("{}: {e}", dir.display()))?;
    report.publish(&dir, keep);
    Ok(report)
}

/// Reads the steps between backquotes in a text. Lists of findings have this form.
fn read_known<S: Step>(path: &str) -> Result<Vec<Vec<S>>, String> {
    let text = std::fs::read_to_string(path).map_err(|e| format!("{path}: {e}"))?;
    let quoted = text.lines().filter_map(|line| line.split('`').nth(1));
    Ok(quoted.filter_map(|steps| parse::<S>(steps).ok()).filter(|steps| steps.len() > 1).collect())
}

fn tell<S: Step>(run: Run<S>, report: &mut Report) {
    let Progress { findings, figures, .. } =
        run.progress.into_inner().expect("nobody panics with the lock");
    report.figure("sequences", figures.sequences);
    report.figure("steps", figures.steps);
    report.figure("rows acknowledged", figures.rows);
    report.figure(
        "slowest step of each sequence, until all are ready",
        spread_ms(figures.slowest_us),
    );
    for finding in findings {
        let steps = line(&finding.steps);
        report.events.push(
            json!({"steps": steps, "kind": finding.failure.kind, "text": finding.failure.text,
            "seed": finding.seed, "times": finding.times, "script": finding.script}),
        );
        report.failures.push(format!(
            "{} ({}x, seed {}, {}): --steps '{steps}'",
            finding.failure.kind, finding.times, finding.seed, finding.drawn
        ));
    }
}

impl<S: Step> Run<S> {
    fn progress(&self) -> MutexGuard<'_, Progress<S>> {
        self.progress.lock().expect("nobody panics with the lock")
    }

    fn play(&self, steps: &[S], drawn: &Settings, dir: &Path) -> Played {
        let played = play(steps, &self.setting, drawn, dir);
        let figures = &mut self.progress().figures;
        figures.steps += played.done as u64;
        figures.rows += played.writes as u64;
        if played.failure.is_none() {
            figures.slowest_us.push(played.slowest.as_micros() as u64);
        }
        played
    }

    fn once(&self, steps: &[S]) -> Result<(), String> {
        if S::legal_part(steps) != steps {
            return Err("these steps are not all legitimate in this order".to_owned());
        }
        let drawn = Settings::choose(None);
        let played = self.play(steps, &drawn, &self.dir.join("steps"));
        println!("{}", played.script);
        if let Some(finding) = Finding::of(played, steps, 0, drawn) {
            println!("{}", finding.failure);
            self.progress().findings.push(finding);
        }
        Ok(())
    }

    fn is_over(&self) -> bool {
        self.end.is_some_and(|end| Instant::now() >= end)
    }

    fn next_seed(&self) -> Option<u64> {
        self.progress().seeds.next().filter(|_| !self.is_over())
    }

    /// Runs one sequence after the other, until there are enough.
    fn explore(&self, lane: usize) {
        while let Some(seed) = self.next_seed() {
            let (steps, began) = (S::sequence(seed), Instant::now());
            let drawn = Settings::choose(Some(seed));
            let played = self.play(&steps, &drawn, &self.dir.join(format!("seed-{seed}")));
            self.progress().figures.sequences += 1;
            let took = began.elapsed().as_secs_f64();
            let Some(mut finding) = Finding::of(played, &steps, seed, drawn.clone()) else {
                println!("seed {seed}: {} steps, {took:.1} s", steps.len());
                continue;
            };
            println!("seed {seed}: FAILED after {took:.1} s with {drawn}, {}", finding.failure);
            if self.is_known(&finding) {
                continue;
            }
            if self.shrinks {
                self.shrink(&mut finding, &self.dir.join(format!("shrink-{lane}")));
            }
            let Finding { failure, steps, script, .. } = &finding;
            println!("seed {seed}: {failure}\n  --steps '{}'\n{script}", line(steps));
            self.progress().findings.push(finding);
        }
    }

    fn shrink(&self, finding: &mut Finding<S>, dir: &Path) {
        let kind = finding.failure.kind;
        let mut fails = |fewer: &[S]| {
            let played = self.play(fewer, &finding.drawn, dir);
            let Some(same) = played.failure.filter(|it| it.kind == kind) else { return false };
            (finding.failure, finding.script) = (same, played.script);
            true
        };
        let steps = finding.steps.clone();
        finding.steps = shrink(steps, |fewer| !self.is_over() && (0..TRIES).any(|_| fails(fewer)));
    }

    /// Counts a failure whose steps contain those of an earlier one.
    fn is_known(&self, new: &Finding<S>) -> bool {
        if self.known.iter().any(|known| contains(&new.steps, known)) {
            return true;
        }
        let is_same = |known: &&mut Finding<S>| {
            known.failure.kind == new.failure.kind && contains(&new.steps, &known.steps)
        };
        self.progress().findings.iter_mut().find(is_same).map(|known| known.times += 1).is_some()
    }
}
