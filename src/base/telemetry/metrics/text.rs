//! Writes the text format of Prometheus, version 0.0.4. Pure.

use super::Histogram;
use std::fmt::{Display, Write};
use std::sync::atomic::Ordering;

/// The content type of the text.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Names and values that tell apart the samples of a metric.
pub type Labels<'a> = &'a [(&'a str, &'a str)];

/// The text so far.
#[derive(Default)]
pub struct Text(String);

impl Text {
    pub fn into_string(self) -> String {
        self.0
    }

    /// A value that can go up and down.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, "gauge", help);
        self.sample(name, &[], value);
    }

    /// A number that only grows while the process runs. Its name ends in `_total`.
    pub fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, "counter", help);
        self.sample(name, &[], value);
    }

    /// Begins a metric with several samples, which must follow directly.
    pub fn family(&mut self, name: &str, kind: &str, help: &str) {
        self.write(format_args!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
    }

    pub fn sample(&mut self, name: &str, labels: Labels<'_>, value: impl Display) {
        self.0.push_str(name);
        for (n, (label, text)) in labels.iter().enumerate() {
            let before = if n == 0 { '{' } else { ',' };
            let text = text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
            self.write(format_args!("{before}{label}=\"{text}\""));
        }
        self.0.push_str(if labels.is_empty() { " " } else { "} " });
        self.write(format_args!("{value}\n"));
    }

    /// The samples of a histogram, which belong to the metric that was begun last.
    pub fn histogram(&mut self, name: &str, labels: Labels<'_>, histogram: &Histogram) {
        let mut count = 0;
        let limits = histogram.limits().iter().map(|limit| histogram.shown(*limit).to_string());
        for (limit, part) in limits.chain(["+Inf".to_owned()]).zip(&histogram.parts) {
            count += part.load(Ordering::Relaxed);
            let labels = [labels, &[("le", limit.as_str())]].concat();
            self.sample(&format!("{name}_bucket"), &labels, count);
        }
        let sum = histogram.shown(histogram.sum.load(Ordering::Relaxed));
        self.sample(&format!("{name}_sum"), labels, sum);
        self.sample(&format!("{name}_count"), labels, count);
    }

    fn write(&mut self, text: std::fmt::Arguments<'_>) {
        self.0.write_fmt(text).expect("a String takes all that is written");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_that_of_the_specification() {
        let mut text = Text::default();
        text.gauge("room", "Free room.", 1.5);
        text.family("size", "histogram", "Sizes.");
        let histogram = Histogram::of_counts();
        histogram.record(2);
        histogram.record(5000);
        text.histogram("size", &[("of", "a\"b\\c\n")], &histogram);
        let text = text.into_string();
        assert!(text.starts_with(
            "# HELP room Free room.\n# TYPE room gauge\nroom 1.5\n# HELP size Sizes.\n# TYPE size histogram\n"
        ));
        let name = r#"{of="a\"b\\c\n""#;
        for line in [
            format!(r#"size_bucket{name},le="1"}} 0"#),
            format!(r#"size_bucket{name},le="2"}} 1"#),
            format!(r#"size_bucket{name},le="+Inf"}} 2"#),
            format!("size_sum{name}}} 5002"),
            format!("size_count{name}}} 2"),
        ] {
            assert!(text.contains(&format!("\n{line}\n")), "{line}\n{text}");
        }
    }
}
