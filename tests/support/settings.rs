//! The settings of a test cluster: those of `ferrolite init`, changed by lines of `settings.txt`.
//!
//! Nodes get them as flags. With `-config FOLDER`, each new cluster would wait for seconds, and
//! each flag of a test would put a warning into the logs that the judges read.

use super::rng::Rng;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::process::Command;
use std::{fmt, fs};

const VARIABLE: &str = "FERROLITE_TEST_SETUP";
const PRODUCTION: &str = "production";
const DEFAULTS: &str = "defaults";
/// Separates this draw from the others that a test makes with the same seed.
const STREAM: u64 = 2368 << 32;
/// The launchers name and connect their nodes, and their client has no TLS.
const OF_LAUNCHERS: [&str; 9] = [
    "node-id",
    "http-addr",
    "raft-addr",
    "http-adv-addr",
    "raft-adv-addr",
    "join",
    "bootstrap-expect",
    "http-cert",
    "http-key",
];

/// The value of each flag, by its name.
type Values = BTreeMap<String, String>;

struct Line {
    name: &'static str,
    percent: u64,
    flags: Vec<&'static str>,
}

fn table() -> impl Iterator<Item = Line> {
    include_str!("settings.txt").lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        let name = words.next().filter(|word| !word.starts_with('#'))?;
        let percent = words.next().and_then(|word| word.parse().ok()).expect("a percentage");
        Some(Line { name, percent, flags: words.collect() })
    })
}

/// Some lines of the table. It is displayed as the variable that chooses them again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings(String);

impl Settings {
    /// The lines that `FERROLITE_TEST_SETUP` names, or else those of the seed, or else production.
    pub fn choose(seed: Option<u64>) -> Settings {
        match std::env::var(VARIABLE) {
            Ok(names) if !names.is_empty() => Settings(names),
            _ => seed.map_or_else(|| Settings::named(PRODUCTION), Settings::draw),
        }
    }

    /// The names are separated by commas.
    pub fn named(names: &str) -> Settings {
        Settings(names.to_owned())
    }

    pub fn draw(seed: u64) -> Settings {
        let mut rng = Rng::new(seed ^ STREAM);
        let drawn = table().filter(|line| rng.percent(line.percent));
        match &Vec::from_iter(drawn.map(|line| line.name))[..] {
            [] | [PRODUCTION, ..] => Settings::named(PRODUCTION),
            [DEFAULTS, ..] => Settings::named(DEFAULTS),
            names => Settings(names.join(",")),
        }
    }

    /// The flags for all members of one cluster, whose files and backups replace `dir/site`. The
    /// test itself controls the flags whose names begin with one of `own`, so those are left out.
    pub fn flags(&self, server: &Path, dir: &Path, own: &[&str]) -> Result<Vec<String>, String> {
        let mut names = Vec::from_iter(self.0.split(','));
        if let Some(name) = names.iter().find(|name| table().all(|line| line.name != **name)) {
            return Err(format!("{self}: settings.txt has no line {name:?}"));
        }
        let mut values = Values::new();
        if !names.contains(&DEFAULTS) {
            names.push(PRODUCTION);
            values = match init(server, &dir.join("site")) {
                Ok(values) => values,
                Err(_) if lacks_init(server) => {
                    println!("{} has no init, and runs with its defaults", server.display());
                    return Ok(Vec::new());
                }
                Err(error) => return Err(format!("ferrolite init: {error}")),
            };
        }
        for flag in table().filter(|line| names.contains(&line.name)).flat_map(|line| line.flags) {
            let (name, value) = flag[1..].split_once('=').expect("a flag with a value");
            values.insert(name.to_owned(), value.to_owned());
        }
        // Oracles compare with SQLite, where foreign keys are either on or off.
        values.entry("fk".to_owned()).or_insert_with(|| "false".to_owned());
        let is_own = |name: &str| own.iter().any(|start| name.starts_with(start));
        values.retain(|name, value| !value.is_empty() && !is_own(name));
        Ok(values.iter().map(|(name, value)| format!("-{name}={value}")).collect())
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{VARIABLE}={}", self.0)
    }
}

/// Whether the program is a release from before that command.
fn lacks_init(server: &Path) -> bool {
    Command::new(server).arg("-h").output().is_ok_and(|help| {
        let text = [help.stdout, help.stderr].concat();
        let text = String::from_utf8_lossy(&text);
        text.contains("serve") && !text.split_whitespace().any(|word| word == "init")
    })
}

/// Makes a site with one host, and reads that host's settings.
fn init(server: &Path, site: &Path) -> Result<Values, Box<dyn Error>> {
    let site = std::path::absolute(site)?;
    if site.exists() {
        fs::remove_dir_all(&site)?;
    }
    let backup = format!("-backup=file://{}/backups", site.display());
    let made = Command::new(server).args(["init", &backup]).arg(&site).arg("localhost").output()?;
    if !made.status.success() {
        return Err(String::from_utf8_lossy(&made.stderr).into());
    }
    let (folder, mut values) = (site.join("localhost"), Values::new());
    for line in fs::read_to_string(folder.join("ferrolite.toml"))?.lines() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, value) = line.split_once(" = ").ok_or("a line has no value")?;
        // The values that `init` writes are also JSON.
        let value = match serde_json::from_str(value)? {
            _ if OF_LAUNCHERS.contains(&name) => continue,
            Value::String(it) if folder.join(&it).is_file() => {
                folder.join(it).display().to_string()
            }
            Value::String(text) => text,
            other => other.to_string(),
        };
        values.insert(name.to_owned(), value);
    }
    let mode = admit_everybody(values.get("auth").ok_or("it names no users")?)?;
    values.insert("transaction-mode".to_owned(), mode);
    Ok(values)
}

/// Lets clients do everything without a password. Returns the transaction mode of the user `app`.
fn admit_everybody(file: &str) -> Result<String, Box<dyn Error>> {
    let mut users: Vec<Value> = serde_json::from_slice(&fs::read(file)?)?;
    users.retain(|user| user["username"] != "*");
    users.push(json!({"username": "*", "perms": ["all"]}));
    fs::write(file, json!(users).to_string())?;
    let app = users.iter().find(|user| user["username"] == "app").ok_or("it has no user app")?;
    Ok(app["transaction_mode"].as_str().unwrap_or_default().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The checks for every change run these seeds. If the table changes, choose a `STREAM` that
    /// fits.
    #[test]
    fn the_first_seeds_cover_production_the_defaults_and_every_line() {
        let has = |seed, name| Settings::draw(seed).0.split(',').any(|it| it == name);
        assert!(has(0, "no-fk") && has(0, "changes") && has(1, PRODUCTION) && has(3, DEFAULTS));
        for line in table() {
            assert!((1..=10).any(|seed| has(seed, line.name)), "{}", line.name);
        }
        assert!((450..550).contains(&(0..1000).filter(|seed| has(*seed, PRODUCTION)).count()));
    }
}
