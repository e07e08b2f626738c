//! `POST /db/import`: loads the file in the body into a table, or a dump into its tables. This node
//! reads it, and `target` writes the rows like any client, so the leader need not know the
//! endpoint. An import occupies its HTTP worker until it ends. `report` builds the response.

mod repeats;
mod report;
mod target;

use super::read_options;
use crate::engine::{Body, Response, ResponseBody};
use crate::front::ApiCall;
use crate::params::{self, Flag};
use crate::reply::{self, ApiReply};
use crate::{errors, headers};
use ferrolite_base::sys::admission::IMPORTS;
use ferrolite_base::sys::cancel::is_work_unwanted;
use ferrolite_base::text::quote;
use ferrolite_import::{Dump, Input, Message, Options, Outcome, Plan, TableColumn, TableReader};
use ferrolite_import::{Target, memory};
use ferrolite_replica::coordinator::{ADVICE_JOINED, ReadPurpose, RequestOptions};
use ferrolite_sql::json as encoding;
use serde_json::{Value, json};
use std::io::{self, Write};
use std::time::{Duration, Instant};
use target::Cluster;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
/// Parameters of all endpoints that make sense here.
const COMMON: [&str; 7] =
    ["pretty", "timings", "timeout", "db_timeout", "redirect", "retries", "level"];

#[derive(Default)]
struct ImportParams {
    table: String,
    /// The name of the uploaded file.
    name: String,
    options: Options,
    is_dry: bool,
    shows_progress: bool,
}

struct Import {
    params: ImportParams,
    input: Input,
    /// The opened SQL dump. `Ok(None)`: the file is no dump, but has the rows of one table.
    dump: Result<Option<Dump>, Message>,
    /// The columns of the target table. Empty if it does not exist yet.
    existing: Vec<TableColumn>,
    cluster: Cluster,
}

/// Parses the query string. Unknown options are refused: ignoring one could store wrong data.
fn import_params(call: &ApiCall) -> Result<ImportParams, Response> {
    let bad = |text: &str| reply::text_error(400, text);
    if call.request.headers.get("idempotency-key").is_some() {
        return Err(bad("Idempotency-Key cannot be used here: an import is many writes"));
    }
    if call.request.headers.get("content-type").is_some_and(|kind| kind.starts_with("multipart/")) {
        return Err(bad("the body is a form: send the file itself, with --data-binary @FILE"));
    }
    let mut params = ImportParams::default();
    for (name, value) in params::pairs(&call.request.query) {
        match name.as_str() {
            "table" => params.table = value,
            "name" => params.name = value,
            "dry_run" => params.is_dry = params::is_on(&call.request.query, "dry_run"),
            "progress" => params.shows_progress = params::is_on(&call.request.query, "progress"),
            name if COMMON.contains(&name) => {}
            name => match params.options.set(name, &value) {
                Ok(true) => {}
                Ok(false) => return Err(bad(&format!("unknown parameter {}", quote(name)))),
                Err(why) => return Err(bad(&format!("{name} {why}"))),
            },
        }
    }
    if !params.is_dry {
        repeats::refuse(call)?;
    }
    Ok(params)
}

pub fn handle(mut call: ApiCall, reply: ApiReply) {
    let params = match import_params(&call) {
        Ok(params) => params,
        Err(response) => return reply.send(response),
    };
    let input = match std::mem::replace(&mut call.request.body, Body::Memory(Vec::new())) {
        Body::Memory(bytes) => Input::memory(bytes),
        Body::File { file, bytes } => Input::file(file, bytes),
    };
    let dump = Dump::open(&input, &params.name, &params.options);
    if let Err(error) = memory::check() {
        return reply.send(reply::text_error(503, error.text));
    }
    if params.table.is_empty() && matches!(dump, Ok(None)) {
        let text = "the parameter table is missing: /db/import?table=NAME";
        return reply.send(reply::text_error(400, text));
    }
    let coordinator = call.api.coordinator.clone();
    let options = read_options(&call, ReadPurpose::Query);
    // Once begun, an import follows the leader, and each batch is applied once.
    let cluster = Cluster::new(
        coordinator.clone(),
        RequestOptions { once: true, redirect: false, ..options.clone() },
    );
    let done = Box::new(move |permit: Result<_, _>| {
        reply.send_with(move || {
            match permit.and_then(|permit| cluster.columns(&permit, &params.table)) {
                Ok(existing) => {
                    import_response(&call, Import { params, input, dump, existing, cluster })
                }
                Err(error) => errors::admin_endpoint(&call, &error, ""),
            }
        });
    });
    coordinator.permit_read(&options, done);
}

fn import_response(call: &ApiCall, import: Import) -> Response {
    let Some(permit) = IMPORTS.enter() else {
        return reply::text_error(503, "busy with other imports (2 at a time): try again");
    };
    if import.params.shows_progress {
        let mut response =
            reply::with(reply::empty(200), headers::CONTENT_TYPE, "application/x-ndjson");
        response.body = ResponseBody::Stream(Box::new(move |out| {
            let _permit = permit;
            let (_, report) = import.run(out);
            writeln!(out, "{report}")
        }));
        return reply::unbuffered(response);
    }
    let (status, mut report) = import.run(&mut io::sink());
    if let Some(time) = call.time() {
        report["time"] = time.into();
    }
    let text = report.to_string().into_bytes();
    let text = if call.params.has(Flag::Pretty) { encoding::indent(&text) } else { text };
    reply::body(status, headers::JSON, text)
}

impl Import {
    /// Runs the import, and writes lines of progress to `out`. Returns the HTTP status and report.
    fn run(mut self, out: &mut dyn Write) -> (u16, Value) {
        let mut report = json!({ "rows": 0 });
        if !self.params.table.is_empty() {
            report["table"] = self.params.table.clone().into();
        }
        let done = match std::mem::replace(&mut self.dump, Ok(None)) {
            Ok(Some(dump)) => self.import_dump(dump, &mut report, out),
            Ok(None) => self.import_table(&mut report, out),
            Err(error) => Err(error),
        };
        let Err(error) = done else { return (200, report) };
        let busy = memory::check().err().filter(|_| self.cluster.last_index() == 0);
        let status = if busy.is_some() { 503 } else { 400 };
        report::add_error(&mut report, &busy.unwrap_or(error));
        (self.cluster.failure_status.unwrap_or(status), report)
    }

    fn import_dump(
        &mut self,
        mut dump: Dump,
        report: &mut Value,
        out: &mut dyn Write,
    ) -> Result<(), Message> {
        report["decisions"] = json!({ "format": dump.format() });
        let only = Some(self.params.table.as_str()).filter(|table| !table.is_empty());
        let plan = dump.plan(only, &mut self.cluster, &mut progress("reading", out))?;
        memory::check()?;
        if self.params.is_dry {
            report::add_dump(report, &plan, None);
            return plan.check();
        }
        let outcome = dump.load(&plan, &mut self.cluster, &mut progress("writing", out));
        report::add_dump(report, &plan, Some(&outcome));
        finish(report, outcome, None)
    }

    fn import_table(&mut self, report: &mut Value, out: &mut dyn Write) -> Result<(), Message> {
        let ImportParams { table, name, options, is_dry, .. } = &self.params;
        let mut reader = TableReader::open(self.input.clone(), name, options)?;
        report::add_choices(report, &reader);
        if options.header.is_none() && reader.lacks_line_ends()? {
            return Err(Message::new(format!("the file has no line ends. {ADVICE_JOINED}")).hint(
                "header",
                0,
                "imports a single row",
            ));
        }
        let plan = Plan::make(
            &mut reader,
            options.clone(),
            table,
            &self.existing,
            &mut progress("reading", out),
        )?;
        memory::check()?;
        report::add_plan(report, &plan);
        if *is_dry {
            report::add_preview(report, &plan.preview(&mut reader)?);
            return plan.check();
        }
        let outcome = ferrolite_import::load(
            &mut reader,
            &plan,
            &mut self.cluster,
            &mut progress("writing", out),
        );
        finish(report, outcome, Some(table))
    }
}

fn finish(report: &mut Value, outcome: Outcome, table: Option<&str>) -> Result<(), Message> {
    report::add_outcome(report, &outcome, table);
    if let (Some(error), 1..) = (&outcome.error, outcome.stored) {
        // A partial import is logged, because the client may have gone and never see the report.
        log::warn!(target: "http", "an import has ended early: {}. {}", error.text, outcome.state(table));
    }
    outcome.error.map_or(Ok(()), Err)
}

fn progress(phase: &str, out: &mut dyn Write) -> impl FnMut(u64, u64) -> Result<(), Message> {
    let mut next = Instant::now();
    move |done, total| {
        if is_work_unwanted() {
            return Err(Message::new("the client has gone"));
        }
        if Instant::now() >= next {
            next = Instant::now() + PROGRESS_INTERVAL;
            writeln!(out, "{}", json!({ "phase": phase, "done": done, "total": total }))?;
            out.flush()?;
        }
        Ok(())
    }
}
