//! Sends a call by its route, and repeats it under its key.

use crate::judge::answer::{Answer, list};
use crate::judge::cluster::{Cluster, FOLLOWER, LEADER, json_of};
use crate::judge::program::{Call, Route};
use crate::judge::trial::Finding;
use serde_json::{Value as Json, json};

/// So many statements of a transaction share a request.
pub const PART_STATEMENTS: usize = 5;

/// A request that may be sent more than once.
pub struct Repeatable {
    path: String,
    key: Option<String>,
    body: String,
}

impl Repeatable {
    pub fn send(&self, cluster: &mut Cluster, node: usize) -> Result<Vec<Answer>, Finding> {
        let headers: Vec<_> = self.key.iter().map(|key| ("Idempotency-Key", &**key)).collect();
        let reply = cluster.send(node, "POST", &self.path, &headers, self.body.as_bytes())?;
        Ok(answers_of(&json_of(&reply)))
    }
}

pub struct Sent {
    /// One for each unit of the call that ran, and one more if the call has failed as a whole.
    pub answers: Vec<Answer>,
    /// The request that has committed, and its own answers.
    pub last: Option<(Repeatable, Vec<Answer>)>,
}

/// The node that gets the call, and the other one.
pub fn nodes_of(call: &Call) -> (usize, usize) {
    if call.is_forwarded { (FOLLOWER, LEADER) } else { (LEADER, FOLLOWER) }
}

pub fn send(cluster: &mut Cluster, call: &Call) -> Result<Sent, Finding> {
    let is_default = call.relies_on_default();
    let path = match call.route {
        Route::Execute => "/db/execute?exact&keep_going",
        Route::Request => "/db/request?exact&keep_going",
        Route::AtomicExecute if is_default => "/db/execute?exact",
        Route::AtomicRequest if is_default => "/db/request?exact",
        Route::AtomicExecute => "/db/execute?exact&transaction",
        Route::AtomicRequest => "/db/request?exact&transaction",
        Route::Queue => "/db/execute?queue&wait&keep_going",
        Route::Load => "/db/load",
        Route::Transaction(mode) => return transaction(cluster, call, mode),
        Route::HranaStream | Route::HranaBatch | Route::HranaSequence => {
            return hrana(cluster, call);
        }
    };
    let body = match call.route {
        Route::Load => call.texts().concat(),
        _ => api_statements(&call.texts()).to_string(),
    };
    let key = call.is_retried.then(|| cluster.new_key());
    let request = Repeatable { path: path.to_owned(), key, body };
    let answers = request.send(cluster, nodes_of(call).0)?;
    Ok(Sent { answers: answers.clone(), last: Some((request, answers)) })
}

/// Replaces the literals that the grammar has marked by parameters, and gives their values.
fn with_parameters(sql: &str) -> (String, Vec<Json>) {
    let mut parts = sql.split("/*?*/");
    let mut text = parts.next().unwrap_or_default().to_owned();
    let mut values = Vec::new();
    for part in parts {
        let (literal, rest) = part.split_at(part.find([' ', ';']).unwrap_or(part.len()));
        values.push(literal.replace('\'', "\"").parse().expect("an integer or a text"));
        text = text + "?" + rest;
    }
    (text, values)
}

fn api_statements(texts: &[String]) -> Json {
    let statement = |sql: &String| match with_parameters(sql) {
        (sql, values) if values.is_empty() => json!(sql),
        (sql, values) => std::iter::once(json!(sql)).chain(values).collect(),
    };
    texts.iter().map(statement).collect()
}

fn hrana_statement(sql: &str) -> Json {
    let (sql, values) = with_parameters(sql);
    let typed = values.iter().map(|value| match value {
        Json::String(text) => json!({"type": "text", "value": text}),
        number => json!({"type": "integer", "value": number.to_string()}),
    });
    json!({"sql": sql, "args": typed.collect::<Json>()})
}

fn answers_of(response: &Json) -> Vec<Answer> {
    let results = list(&response["results"]).iter().map(Answer::of_api);
    results.chain(response["error"].as_str().map(Answer::failed)).collect()
}

fn transaction(cluster: &mut Cluster, call: &Call, mode: &str) -> Result<Sent, Finding> {
    let node = nodes_of(call).0;
    let (mut path, mut answers) = ("/db/transactions".to_owned(), Vec::new());
    for part in call.texts().chunks(PART_STATEMENTS) {
        let url = format!("{path}?exact&keep_going&mode={mode}");
        let response = cluster.post(node, &url, &api_statements(part))?;
        answers.extend(answers_of(&response));
        let Some(id) = response["transaction"].as_str() else {
            let not_run = Answer::failed("not run: the transaction has ended");
            while answers.pop_if(|it| *it == not_run).is_some() {}
            return Ok(Sent { answers, last: None });
        };
        path = format!("/db/transactions/{id}");
    }
    if call.is_overtaken {
        cluster.write_nothing()?;
    }
    let commit = Repeatable { path: format!("{path}/commit"), key: None, body: String::new() };
    let refusal = commit.send(cluster, node)?;
    if !refusal.is_empty() {
        cluster.send(node, "POST", &format!("{path}/rollback"), &[], b"")?;
    }
    answers.extend(refusal.clone());
    Ok(Sent { answers, last: Some((commit, refusal)) })
}

fn hrana(cluster: &mut Cluster, call: &Call) -> Result<Sent, Finding> {
    let texts = call.texts();
    let mut requests = match call.route {
        Route::HranaSequence => vec![json!({"type": "sequence", "sql": texts.concat()})],
        Route::HranaBatch => {
            let steps: Vec<_> =
                texts.iter().map(|sql| json!({"stmt": hrana_statement(sql)})).collect();
            vec![json!({"type": "batch", "batch": {"steps": steps}})]
        }
        _ => texts
            .iter()
            .map(|sql| json!({"type": "execute", "stmt": hrana_statement(sql)}))
            .collect(),
    };
    requests.push(json!({"type": "close"}));
    let (mut baton, mut answers) = (Json::Null, Vec::new());
    for part in requests.chunk_by(|_, next| next["stmt"]["sql"] != "COMMIT") {
        if call.is_overtaken && !baton.is_null() {
            cluster.write_nothing()?;
        }
        let body = json!({"baton": baton, "requests": part});
        let mut response = cluster.post(nodes_of(call).0, "/v3/pipeline", &body)?;
        baton = response["baton"].take();
        answers.extend(response["message"].as_str().map(Answer::failed));
        for outcome in list(&response["results"]) {
            let result = &outcome["response"]["result"];
            match outcome["response"]["type"].as_str() {
                Some("close") => {}
                Some("batch") => {
                    let steps =
                        list(&result["step_results"]).iter().zip(list(&result["step_errors"]));
                    answers.extend(steps.map(|(result, error)| Answer::of_hrana(result, error)));
                }
                _ => answers.push(Answer::of_hrana(result, &outcome["error"])),
            }
        }
    }
    Ok(Sent { answers, last: None })
}
