//! Runs one program and checks it.

use crate::judge::answer::Answer;
use crate::judge::cluster::{Cluster, LEADER};
use crate::judge::content::Content;
use crate::judge::differences;
use crate::judge::parameters;
use crate::judge::program::{Call, Program, Route};
use crate::judge::reads;
use crate::judge::release;
use crate::judge::replays::{self, Base};
use crate::judge::routes::{self, Repeatable};
use crate::judge::stock::Stock;
use crate::judge::streams::{self, LiveQuery};
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    /// Answers and content equal those of stock SQLite.
    Stock,
    Replays,
    /// A node's connections read what a new one does, and it finds the indexes intact.
    Reads,
    /// No read sees the parameters of another.
    Parameters,
    /// A transaction commits the rows that its client saw.
    Commit,
    ChangeStream,
    LiveQuery,
    Retry,
    /// The answers equal those of a release. It needs a cluster with a mirror.
    Release,
    /// No node stops or raises an alarm about its data. It is always checked.
    Health,
}

impl Check {
    pub const ALL: &[Check] = &[
        Check::Stock,
        Check::Replays,
        Check::Reads,
        Check::Parameters,
        Check::Commit,
        Check::ChangeStream,
        Check::LiveQuery,
        Check::Retry,
        Check::Release,
    ];
}

#[derive(Debug)]
pub struct Finding {
    pub check: Check,
    /// Stays the same while the program shrinks.
    pub symptom: String,
    pub detail: String,
}

impl Finding {
    pub fn new(check: Check, symptom: impl Into<String>, detail: String) -> Finding {
        Finding { check, symptom: symptom.into(), detail }
    }
}

#[derive(Debug, Default)]
pub struct Tally {
    /// The statements of the calls that were sent, and of those whose answers were predictable.
    pub sent: usize,
    pub compared: usize,
    pub calls: usize,
    pub answers: usize,
    pub errors: usize,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Effort {
    Thorough,
    /// For shrinking, where a wrong verdict fails no test. It waits only briefly for a live query,
    /// and compares content with stock SQLite only at the end.
    Quick,
}

pub fn run(
    cluster: &mut Cluster,
    program: &Program,
    checks: &[Check],
    effort: Effort,
    tally: &mut Tally,
) -> Result<(), Finding> {
    if cluster.mirror.is_none() {
        return run_on(cluster, program, checks, effort, tally).map(drop);
    }
    let program = release::as_writes(program);
    let ours = run_on(cluster, &program, checks, effort, tally)?;
    let mirror = cluster.mirror.as_mut().expect("a mirror");
    let theirs = run_on(mirror, &program, checks, effort, &mut Tally::default())?;
    if checks.contains(&Check::Release) {
        release::compare(&program, cluster.is_mode_concurrent(), [&ours, &theirs], tally)?;
    }
    Ok(())
}

/// Returns the answers to each call that has statements.
fn run_on(
    cluster: &mut Cluster,
    program: &Program,
    checks: &[Check],
    effort: Effort,
    tally: &mut Tally,
) -> Result<Vec<Vec<Answer>>, Finding> {
    cluster.reset()?;
    let wait_max = Duration::from_millis(if effort == Effort::Quick { 500 } else { 30_000 });
    let has = |check| checks.contains(&check);
    let base = has(Check::Replays).then(|| Base::take(cluster));
    let follows_changes = has(Check::ChangeStream) && cluster.group.has_drawn("-changes-size");
    let is_concurrent = cluster.is_mode_concurrent();
    let predictable =
        if has(Check::Stock) { differences::predictable_calls(program, is_concurrent) } else { 0 };
    let reference = cluster.directory("stock").join("db.sqlite");
    let mut trial = Trial { cluster, reference, content: Content::default(), tally };
    let (mut states, mut answers) = (vec![trial.state()], Vec::new());
    for (at, call) in program.calls.iter().enumerate().filter(|(_, it)| !it.strings.is_empty()) {
        let node = routes::nodes_of(call).0;
        let watch = call.watch.as_ref().filter(|_| has(Check::LiveQuery));
        let live = watch.map(|sql| LiveQuery::open(trial.cluster, node, sql));
        trial.tally.calls += 1;
        let sent = routes::send(trial.cluster, call)?;
        trial.tally.sent += call.statements().count();
        trial.tally.answers += sent.answers.len();
        trial.tally.errors += sent.answers.iter().filter(|it| it.is_failure()).count();
        if has(Check::Commit) {
            trial.check_commit(call, &sent.answers)?;
        }
        let compares_content =
            at < predictable && (effort == Effort::Thorough || at + 1 == predictable);
        let is_retried = call.is_retried && has(Check::Retry);
        if compares_content || follows_changes || is_retried || has(Check::Reads) {
            trial.content = trial.content.read_again(trial.cluster, node)?;
        }
        // A follower that lags has the leader run its reads, and its file may lack the last write.
        if has(Check::Reads) && reads::check(&trial.cluster.database(node), &trial.content).is_err()
        {
            trial.cluster.settle()?;
            reads::check(&trial.cluster.database(node), &trial.content)?;
        }
        if at < predictable {
            trial.compare_answers(call, &sent.answers)?;
        }
        if compares_content {
            trial.compare_content(&sent.answers)?;
        }
        if let Some(live) = live {
            live.check(trial.cluster, wait_max)?;
        }
        if follows_changes {
            states.push(trial.state());
        }
        if let Some((request, first)) = sent.last.filter(|_| is_retried) {
            trial.retry(call, &request, &first)?;
        }
        answers.push(sent.answers);
    }
    if has(Check::Parameters) {
        let content = trial.content.read_again(trial.cluster, LEADER)?;
        parameters::check(cluster, &content, program.seed)?;
    }
    if follows_changes {
        streams::check_changes(cluster, &states)?;
    }
    match base {
        Some(base) => replays::check(cluster, &base, program.seed)?,
        None => _ = cluster.settle()?,
    }
    Ok(answers)
}

struct Trial<'a> {
    cluster: &'a mut Cluster,
    /// The database of stock SQLite.
    reference: PathBuf,
    /// What the cluster held after the last call.
    content: Content,
    tally: &'a mut Tally,
}

impl Trial<'_> {
    fn state(&self) -> (u64, Content) {
        let snapshot = replays::pin(&self.cluster.database(LEADER));
        (snapshot.applied().index.0, self.content.clone())
    }

    fn compare_answers(&mut self, call: &Call, answers: &[Answer]) -> Result<(), Finding> {
        let foreign_keys = self.cluster.group.has_drawn("-fk=true");
        let has_gone_on = |expected: &[Answer]| {
            differences::postpones_keys(call, expected)
                && !answers.iter().zip(expected).all(|(found, expected)| found.meets(expected))
        };
        if let Some(answer) = differences::misquoted(answers) {
            let detail = format!("{answer:?}\namong {answers:?}");
            return Err(Finding::new(Check::Stock, "an error quotes no cause", detail));
        }
        let expected = differences::expect(&self.reference, call, foreign_keys);
        let Some(expected) = expected.filter(|it| !has_gone_on(it)) else {
            // SQLite goes on with the rowids that the cluster has chosen, or the rows it loaded.
            let backup = self.cluster.send(LEADER, "GET", "/db/backup", &[], b"")?;
            assert_eq!(backup.status, 200, "{}", backup.text());
            std::fs::write(&self.reference, backup.body).expect("space");
            return Ok(());
        };
        self.tally.compared += call.statements().count();
        let nothing = Answer::failed("no answer");
        for at in 0..answers.len().max(expected.len()) {
            let [found, expected] = [answers, &expected].map(|all| all.get(at).unwrap_or(&nothing));
            if !found.meets(expected) {
                let sql = call.texts().get(at).cloned().unwrap_or("the end of the call".to_owned());
                let sql = format!("{:?}: {sql}", call.route);
                let symptom = format!("\"{}\" instead of \"{}\"", found.gist(), expected.gist());
                return Err(Finding::new(Check::Stock, symptom, contrast(&sql, found, expected)));
            }
        }
        Ok(())
    }

    fn compare_content(&self, answers: &[Answer]) -> Result<(), Finding> {
        let stock = Stock::open(&self.reference);
        for part in &self.content.0 {
            let expected = stock.run(&part.query);
            if !differences::is_same_content(part, &expected) {
                let has_failed = answers.iter().any(Answer::is_failure);
                let symptom =
                    if has_failed { "other content after an error" } else { "other content" };
                return Err(Finding::new(
                    Check::Stock,
                    symptom,
                    contrast(&part.query, &part.answer, &expected),
                ));
            }
        }
        Ok(())
    }

    fn check_commit(&mut self, call: &Call, answers: &[Answer]) -> Result<(), Finding> {
        let texts = call.texts();
        let is_committed = |at: &usize| {
            answers.len() == texts.len() && !answers[*at..].iter().any(Answer::is_failure)
        };
        let Some(at) = call.witness().filter(is_committed) else { return Ok(()) };
        let read = self.cluster.post(LEADER, "/db/query?exact", &json!([texts[at]]))?;
        let found = Answer::of_api(read["results"].get(0).unwrap_or(&read));
        if found.meets(&Answer::failed("malformed")) && self.reads_contentless(&texts[at])? {
            return Ok(());
        }
        match found.rows() == answers[at].rows() {
            true => Ok(()),
            false => Err(Finding::new(
                Check::Commit,
                "it leaves other rows than its client saw",
                contrast(&texts[at], &found, &answers[at]),
            )),
        }
    }

    /// Whether the query reads a contentless full-text index. A client that repeats a rowid
    /// corrupts it, in stock SQLite too, and that may only show after the commit.
    fn reads_contentless(&mut self, query: &str) -> Result<bool, Finding> {
        let content = self.content.read_again(self.cluster, LEADER)?;
        let mut tables = content.virtual_tables().filter(|(_, sql)| sql.contains("content=''"));
        Ok(tables.any(|(name, _)| query.contains(&format!("FROM {name} "))))
    }

    fn retry(
        &mut self,
        call: &Call,
        request: &Repeatable,
        first: &[Answer],
    ) -> Result<(), Finding> {
        let (node, other) = routes::nodes_of(call);
        let second = request.send(self.cluster, other)?;
        let content = self.content.read_again(self.cluster, node)?;
        if let Some((before, after)) = self.content.0.iter().zip(&content.0).find(|(a, b)| a != b) {
            return Err(Finding::new(
                Check::Retry,
                "it changes the content",
                contrast(&before.query, &after.answer, &before.answer),
            ));
        }
        let is_same = match call.route {
            // A transaction that wrote nothing leaves no record of its commit.
            Route::Transaction(_) => first.is_empty() || !second.is_empty(),
            _ => first == second || differences::excuses_retry(call, &second),
        };
        match is_same {
            true => Ok(()),
            false => Err(Finding::new(
                Check::Retry,
                "it gets another answer",
                format!("first:  {first:?}\nsecond: {second:?}"),
            )),
        }
    }
}

pub fn contrast(sql: &str, found: &Answer, expected: &Answer) -> String {
    format!("{sql}\nfound:    {found:?}\nexpected: {expected:?}")
}
