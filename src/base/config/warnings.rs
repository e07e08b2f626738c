//! Flags that are accepted, but probably do not say what was meant. Pure functions.

use super::address::{is_port, split_host_port};
use super::command_line::split_flag;
use super::flags::{self, FLAGS, FlagKind};
use super::parse::RawFlags;
use crate::text::lint::is_padded;

const LOG_LEVELS: [&str; 6] = ["TRACE", "DEBUG", "INFO", "WARN", "ERROR", "OFF"];

/// One warning for each likely mistake.
pub fn find(raw: &RawFlags) -> Vec<String> {
    let mut warnings = Vec::new();
    let is_set = |name| !raw.text(name).is_empty();
    let expected = raw.int("bootstrap-expect");
    if expected > 1 && raw.list("join").is_empty() && !is_set("disco-mode") {
        warnings.push(format!(
            "-bootstrap-expect {expected} has no effect without -join or -disco-mode: this node cannot find its peers, and does not \
             start without data"
        ));
    }
    warnings.extend(raw.list("join").iter().filter_map(|address| of_join_address(address)));
    for (name, needs) in [
        ("disco-config", "disco-mode"),
        ("disco-key", "disco-mode"),
        ("changes-age", "changes-size"),
    ] {
        if flags::find(name).is_some_and(|at| raw.is_changed(&FLAGS[at])) && !is_set(needs) {
            warnings.push(format!("-{name} has no effect without -{needs}"));
        }
    }
    let level = raw.text("raft-log-level");
    if !LOG_LEVELS.iter().any(|known| known.eq_ignore_ascii_case(level)) {
        let known = LOG_LEVELS.join(", ");
        warnings
            .push(format!("-raft-log-level {level:?} is taken as INFO; the levels are {known}"));
    }
    for flag in FLAGS.iter().filter(|flag| matches!(flag.kind, FlagKind::Text(_))) {
        let name = flag.name;
        let value = raw.text(flag.name);
        if let Some((other, _)) = split_flag(value).filter(|(it, _)| flags::find(it).is_some()) {
            warnings
                .push(format!("-{name} has taken -{other} as its value: is the value missing?"));
        } else if is_padded(value) && name != "disco-config" {
            warnings.push(format!("the value of -{name} begins or ends with white space"));
        }
    }
    for (row, value, source) in raw.settings() {
        let name = row.name;
        let differs = raw.overridden.iter().any(|(key, lost)| *key == name && lost != value);
        // A container listens on its own addresses by design.
        if differs && !["http-addr", "raft-addr"].contains(&name) {
            warnings.push(format!(
                "-{name} ({source}) overrides the value in the folder of -config. With systemd, \
                 change it in FERROLITE_FLAGS"
            ));
        }
    }
    for name in raw.repeated_lists() {
        warnings.push(format!(
            "-{name} is given more than once, and only the last one counts: separate the values with commas"
        ));
    }
    if let Some(word @ ("true" | "false")) = raw.positionals.first().map(String::as_str) {
        warnings.push(format!("the data directory is {word:?}: write a switch as -flag={word}"));
    }
    warnings
}

/// Why no node can ever respond at this address of `-join`.
pub fn of_join_address(address: &str) -> Option<String> {
    let is_valid = |(host, port): (&str, &str)| is_port(port) && !is_padded(host);
    (!split_host_port(address).is_some_and(is_valid))
        .then(|| format!("-join needs Raft addresses such as host:4002, not {address:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warnings(line: &str) -> Vec<String> {
        let words: Vec<String> = line.split('|').map(str::to_owned).collect();
        find(&super::super::parse::parse(&words).expect("well-formed"))
    }

    #[test]
    fn each_mistake_gets_one_warning() {
        for (line, warning) in [
            ("-bootstrap-expect=3|d", "-bootstrap-expect 3 has no effect without -join or"),
            ("-join=a:1,http://b|d", "not \"http://b\""),
            ("-join=a:1, b:2|d", "not \" b:2\""),
            ("-join=a:1|-join=b:2|d", "-join is given more than once"),
            ("-disco-config={}|d", "-disco-config has no effect without -disco-mode"),
            ("-changes-age=1h|d", "-changes-age has no effect without -changes-size"),
            ("-raft-log-level=WARNING|d", "\"WARNING\" is taken as INFO"),
            ("-node-id|-fk|d", "-node-id has taken -fk as its value"),
            ("-node-id=n1\r|d", "-node-id begins or ends with white space"),
            ("-fk|false", "write a switch as -flag=false"),
        ] {
            let found = warnings(line);
            assert!(matches!(&found[..], [one] if one.contains(warning)), "{line}: {found:?}");
        }
    }

    #[test]
    fn sound_flags_get_none() {
        for line in [
            "d",
            "-bootstrap-expect=1|-raft-log-level=debug|-node-id=a|-node-id=b|d",
            "-bootstrap-expect=3|-join=a:1,[::1]:2|d",
            "-bootstrap-expect=3|-disco-mode=dns|-disco-config={}\n|d",
        ] {
            assert_eq!(warnings(line), [""; 0], "{line}");
        }
    }
}
