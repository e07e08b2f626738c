//! What the file of `-cdc-config` accepts, but probably does not say what was meant.

use super::settings::CdcSettings;
use ferrolite_base::text::file::read_text;
use ferrolite_base::text::lint::{is_padded, repeated_keys};
use serde_json::{Map, Value};

const TIMES: [&str; 5] = [
    "max_batch_delay",
    "high_watermark_interval",
    "transmit_timeout",
    "transmit_min_backoff",
    "transmit_max_backoff",
];

/// One warning for each likely mistake. None if the file cannot be used, which is an error.
pub fn find(value: &str) -> Vec<String> {
    let warnings = read_text(value).ok().and_then(|text| in_text(&text)).unwrap_or_default();
    warnings.into_iter().map(|warning| format!("-cdc-config: {value}: {warning}")).collect()
}

fn in_text(text: &str) -> Option<Vec<String>> {
    let keys: Map<String, Value> = serde_json::from_str(text).ok()?;
    let backoff = CdcSettings::from_keys(&keys).ok()?.backoff;
    let mut warnings = repeated_keys(text.as_bytes());
    let text_of = |key| keys.get(key).and_then(Value::as_str).unwrap_or_default();
    let is_given = |key| keys.get(key).is_some_and(|value| !value.is_null());
    for key in TIMES {
        if let Some(ns @ ..1_000_000) = keys.get(key).and_then(Value::as_u64) {
            warnings.push(format!("{key:?} is {ns} nanoseconds: write a unit, as in \"{ns}s\""));
        }
    }
    for key in ["endpoint", "service_id", "table_filter"] {
        if is_padded(text_of(key)) {
            warnings.push(format!("{key:?} begins or ends with white space"));
        }
    }
    let mut warn_if =
        |applies, text: &str| warnings.extend(bool::then(applies, || text.to_owned()));
    let endpoint = text_of("endpoint");
    let filter = text_of("table_filter");
    warn_if(
        endpoint.contains('$') || text_of("service_id").contains('$'),
        "environment variables are not expanded in this file",
    );
    warn_if(
        is_given("tls") && !endpoint.starts_with("https://"),
        r#""tls" has no effect, because "endpoint" does not begin with https://"#,
    );
    warn_if(
        filter.contains([',', '%']) && !filter.contains('{'),
        r#""table_filter" is a regular expression, such as "^(orders|items)$""#,
    );
    warn_if(
        is_given("transmit_max_backoff") && !backoff.doubles,
        r#""transmit_max_backoff" has no effect without "transmit_retry_policy":"exponential""#,
    );
    warn_if(
        backoff.doubles && backoff.min > backoff.max,
        r#""transmit_min_backoff" is longer than "transmit_max_backoff""#,
    );
    Some(warnings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mistake_gets_one_warning() {
        let warnings =
            |more| in_text(&format!(r#"{{"endpoint":"http://h/",{more}}}"#)).expect(more);
        for (more, warning) in [
            (r#""transmit_timeout":5"#, r#""transmit_timeout" is 5 nanoseconds"#),
            (r#""endpoint":"stdout""#, r#""endpoint" twice"#),
            (r#""table_filter":"orders ""#, "white space"),
            (r#""table_filter":"orders,items""#, "regular expression"),
            (r#""service_id":"$SITE""#, "not expanded"),
            (r#""tls":{"server_name":"h"}"#, r#""tls" has no effect"#),
            (r#""transmit_max_backoff":"1m""#, "exponential"),
            (r#""transmit_retry_policy":1,"transmit_min_backoff":"1m""#, "is longer than"),
        ] {
            let found = warnings(more);
            assert!(matches!(&found[..], [one] if one.contains(warning)), "{more}: {found:?}");
        }
        assert_eq!(warnings(r#""transmit_timeout":5000000000,"table_filter":"^a{1,2}$""#), [""; 0]);
    }
}
