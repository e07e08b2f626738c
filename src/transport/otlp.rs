//! Sends the counters of `/debug/vars` to an OpenTelemetry collector (`-otlp-endpoint`). Thread
//! `otlp`.
//!
//! It speaks OTLP over HTTP with JSON, so that the server needs no gRPC. Names and units are those
//! of rqlite. What fails is not sent again: the next report holds the same sums.

use crate::client::{Answer, Client, ClientSettings, TlsSettings};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::machine::process;
use ferrolite_base::sys::thread::{OnPanic, Periodic, Thread};
use ferrolite_base::telemetry::vars;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The limit for one report, also for the last one at a stop.
const REPORT_TIME_MAX: Duration = Duration::from_secs(5);

/// Where to send what.
#[derive(Clone, Debug)]
pub struct OtlpSettings {
    /// host:port.
    pub endpoint: String,
    /// `None`: plain HTTP.
    pub tls: Option<TlsSettings>,
    pub interval: Duration,
    pub node_id: String,
    pub version: String,
    pub started_at: SystemTime,
}

/// The running thread.
pub struct Otlp {
    poller: Periodic,
    exporter: Arc<Exporter>,
}

struct Exporter {
    client: Client,
    settings: OtlpSettings,
    error: Arc<Mutex<Option<String>>>,
}

impl Otlp {
    /// The collector need not run yet.
    ///
    /// # Errors
    /// The TLS settings are wrong, or the thread cannot be started.
    pub fn start(settings: OtlpSettings) -> Result<Otlp, String> {
        let tls = settings.tls.clone().unwrap_or_default();
        let client = Client::new(ClientSettings { tls, ..ClientSettings::default() })
            .map_err(|error| error.to_string())?;
        log::info!(
            target: "otlp",
            "reporting metrics to {} every {:?}", settings.endpoint, settings.interval
        );
        let exporter = Arc::new(Exporter { client, settings, error: Arc::default() });
        let polled = Arc::clone(&exporter);
        let thread = Thread::new("otlp", OnPanic::Alarm).stack_size(512 * 1024);
        let mut is_first = true;
        let poller = Periodic::start(thread, Cancel::default(), move |_| {
            if !std::mem::take(&mut is_first) {
                export(&polled);
            }
            polled.settings.interval
        });
        Ok(Otlp { poller: poller.map_err(|error| error.to_string())?, exporter })
    }

    /// A function that tells why the last report has failed.
    pub fn last_error(&self) -> impl Fn() -> Option<String> + use<> {
        let error = Arc::clone(&self.exporter.error);
        move || error.lock().clone()
    }

    /// Sends a last report.
    pub fn stop(mut self) {
        if self.poller.stop() {
            export(&self.exporter);
        }
    }
}

fn export(exporter: &Exporter) {
    let Exporter { client, settings, error: shown } = exporter;
    let scheme = if settings.tls.is_some() { "https" } else { "http" };
    let url = format!("{scheme}://{}/v1/metrics", settings.endpoint);
    let body = report(settings, SystemTime::now()).to_string();
    let request = client.post(&url).header("Content-Type", "application/json");
    let sent = request.body(body.as_bytes()).timeout(REPORT_TIME_MAX).attempts(1).send();
    let failed = sent.and_then(Answer::ok).err();
    if let Some(error) = failed.as_ref().filter(|_| shown.lock().is_none()) {
        log::warn!(
            target: "otlp",
            "error exporting metrics: {error}. The collector must take OTLP over HTTP there, usually at port 4318"
        );
    }
    *shown.lock() = failed.map(|error| format!("metrics are not exported: {error}"));
}

/// The message `ExportMetricsServiceRequest` as JSON.
fn report(settings: &OtlpSettings, now: SystemTime) -> Value {
    let nanos = |time: SystemTime| {
        time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos().to_string()
    };
    // The clock may have been set back since the start.
    let began = nanos(settings.started_at.min(now));
    let now = nanos(now);
    let metric = |name: String, unit: &str, is_gauge: bool, value: u64| {
        let point = json!({
            "startTimeUnixNano": began, "timeUnixNano": now, "asInt": value.to_string(),
        });
        match is_gauge {
            true => json!({"name": name, "unit": unit, "gauge": {"dataPoints": [point]}}),
            false => json!({
                "name": name,
                "unit": unit,
                // 2: the sums count from the start of the process.
                "sum": {"dataPoints": [point], "aggregationTemporality": 2, "isMonotonic": true},
            }),
        }
    };
    let mut metrics: Vec<Value> = vars::values()
        .map(|(group, key, value)| {
            metric(format!("rqlite.{group}.{key}"), unit(key), is_gauge(key), value)
        })
        .collect();
    let usage = process::usage();
    metrics.push(metric("process.memory.usage".into(), "By", true, usage.resident_bytes));
    metrics.push(metric("process.cpu.time".into(), "s", false, usage.cpu_seconds as u64));
    let attributes: Vec<Value> = [
        ("service.name", "rqlite"),
        ("service.version", &settings.version),
        ("service.instance.id", &settings.node_id),
    ]
    .map(|(key, value)| json!({"key": key, "value": {"stringValue": value}}))
    .into();
    json!({"resourceMetrics": [{
        "resource": {"attributes": attributes},
        "scopeMetrics": [{"scope": {"name": "ferrolite"}, "metrics": metrics}],
    }]})
}

/// Whether the value is the last one, and not a sum.
fn is_gauge(key: &str) -> bool {
    key.contains("duration") || key.ends_with("_size") || key.starts_with("last_")
}

fn unit(key: &str) -> &'static str {
    if key.ends_with("_us") {
        "us"
    } else if key.contains("duration") {
        "ms"
    } else if key.ends_with("_bytes") {
        "By"
    } else {
        ""
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_and_gauges_have_the_names_and_units_of_rqlite() {
        let settings = OtlpSettings {
            endpoint: String::new(),
            tls: None,
            interval: Duration::from_secs(1),
            node_id: "n1".to_owned(),
            version: "v1".to_owned(),
            started_at: UNIX_EPOCH + Duration::from_secs(1),
        };
        let report = report(&settings, UNIX_EPOCH + Duration::from_secs(2));
        let report = &report["resourceMetrics"][0];
        assert_eq!(report["resource"]["attributes"][2]["value"]["stringValue"], "n1");
        let metrics = report["scopeMetrics"][0]["metrics"].as_array().expect("a list");
        let find = |name: &str| metrics.iter().find(|metric| metric["name"] == name).expect(name);
        let sum = find("rqlite.http.executions");
        assert_eq!((&sum["unit"], &sum["sum"]["isMonotonic"]), (&json!(""), &json!(true)));
        let point = &sum["sum"]["dataPoints"][0];
        assert_eq!(point["startTimeUnixNano"], "1000000000");
        assert_eq!(point["timeUnixNano"], "2000000000");
        let gauge = find("rqlite.store.fsm_apply_duration_us");
        assert!(gauge["unit"] == "us" && gauge["gauge"]["dataPoints"][0]["asInt"].is_string());
        assert_eq!(find("rqlite.uploader.last_upload_bytes")["unit"], "By");
    }
}
