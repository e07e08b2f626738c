//! The site's job for Prometheus. A parser finds the values, and only their text is edited, so that
//! all else stays.

use super::host::Host;
use anyhow::{Context, Result, anyhow, ensure};
use ferrolite_base::sys::files::if_found;
use ferrolite_base::text::file::read_text;
use saphyr_parser::{Event, Parser};
use serde_json::json;
use std::ops::Range;
use std::path::{Path, PathBuf};

pub(super) const PROMETHEUS: &str = "prometheus.yml";
/// A later `init` inserts its hosts after this text.
pub(super) const TARGETS: &str = "targets: [";

pub(super) fn targets(hosts: &[Host]) -> String {
    Vec::from_iter(hosts.iter().map(|host| json!(host.http_address()).to_string())).join(", ")
}

pub(super) fn new_job(hosts: &[Host], password: &str) -> String {
    let targets = targets(hosts);
    format!(
        r#"# Run Prometheus with this file, or copy the job into your own and put ca.pem beside that.
scrape_configs:
  - job_name: ferrolite
    scrape_interval: 15s
    scheme: https
    tls_config:
      ca_file: ca.pem
    basic_auth:
      username: monitor
      password: "{password}"
    static_configs:
      - {TARGETS}{targets}]
"#
    )
}

pub(super) struct Jobs {
    pub path: PathBuf,
    pub text: String,
    scalars: Vec<Scalar>,
}

/// A value in a mapping or in a list.
struct Scalar {
    value: String,
    range: Range<usize>,
    /// Its key. It is empty in a list.
    key: String,
    /// The key of its mapping or list, and a number that tells that from others.
    parent: (String, usize),
}

impl Jobs {
    /// `None`: the site has no such file.
    pub fn read(site: &Path) -> Result<Option<Jobs>> {
        let path = site.join(PROMETHEUS);
        let place = || path.display().to_string();
        let Some(text) = if_found(read_text(&path)).with_context(place)? else { return Ok(None) };
        let scalars = scalars(&text).with_context(place)?;
        Ok(Some(Jobs { path, text, scalars }))
    }

    /// For each job that logs in as this user: the position of the name, and that of the password.
    fn logins(&self, name: &str) -> Vec<(usize, Option<usize>)> {
        let all = self.scalars.iter().enumerate();
        let users = all.filter(|(_, it)| {
            it.parent.0 == "basic_auth" && it.key == "username" && it.value == name
        });
        let password = |user: &Scalar| {
            self.scalars.iter().position(|it| it.parent == user.parent && it.key == "password")
        };
        users.map(|(at, user)| (at, password(user))).collect()
    }

    pub fn logs_in_as(&self, name: &str) -> bool {
        !self.logins(name).is_empty()
    }

    /// Returns whether a job has changed. If several have the name, some may be for other servers,
    /// and `is_ours` tells them apart by their password.
    pub fn set_login(
        &mut self,
        name: &str,
        is_ours: impl Fn(&str) -> bool,
        (new_name, new_password): (&str, &str),
    ) -> Result<bool> {
        let logins = self.logins(name);
        let mut edits = Vec::new();
        for (user, password) in logins.iter().filter_map(|(user, at)| Some((*user, (*at)?))) {
            if logins.len() == 1 || is_ours(&self.scalars[password].value) {
                edits.extend((new_name != name).then_some((user, Some(new_name))));
                edits.push((password, Some(new_password)));
            }
        }
        self.apply(edits)
    }

    /// Returns whether a job had it.
    pub fn remove_target(&mut self, host: &Host) -> Result<bool> {
        let address = host.http_address();
        let is_it =
            |it: &Scalar| it.parent.0 == "targets" && it.value.eq_ignore_ascii_case(&address);
        let found = self.scalars.iter().enumerate().filter(|(_, it)| is_it(it));
        self.apply(found.map(|(at, _)| (at, None)).collect())
    }

    /// Replaces or removes values, and makes sure that all others still read the same.
    fn apply(&mut self, mut edits: Vec<(usize, Option<&str>)>) -> Result<bool> {
        let mut expected = Vec::from_iter(self.scalars.iter().map(|it| it.value.clone()));
        edits.sort();
        for (at, value) in edits.iter().rev() {
            let range = self.scalars[*at].range.clone();
            expected[*at] = value.unwrap_or_default().to_owned();
            match value {
                // JSON's strings are valid in YAML.
                Some(value) => self.text.replace_range(range, &json!(value).to_string()),
                None => self.text.replace_range(with_separator(&self.text, range), ""),
            }
        }
        self.scalars = scalars(&self.text).unwrap_or_default();
        let values = self.scalars.iter().map(|it| &it.value).filter(|it| !it.is_empty());
        ensure!(
            values.eq(expected.iter().filter(|it| !it.is_empty())),
            "{} has a form that cannot be edited: move it out of the site, and change it by hand",
            self.path.display()
        );
        Ok(!edits.is_empty())
    }
}

/// Widens an item of a list by its dash or its comma, and by its line if that holds nothing else.
fn with_separator(text: &str, item: Range<usize>) -> Range<usize> {
    let blanks = [' ', '\t', '\r'];
    let before = text[..item.start].trim_end_matches(blanks);
    let after = text[item.end..].trim_start_matches(blanks);
    let (start, rest) = match (before.strip_suffix(['-', ',']), after.strip_prefix(',')) {
        (_, Some(rest)) => (item.start, rest.trim_start_matches(blanks)),
        (Some(before), None) => (before.len(), &text[item.end..]),
        (None, None) => (item.start, after),
    };
    let line = text[..start].trim_end_matches(blanks);
    match rest.trim_start_matches(blanks).strip_prefix('\n') {
        Some(next) if line.ends_with('\n') => line.len()..text.len() - next.len(),
        _ => start..text.len() - rest.len(),
    }
}

fn scalars(text: &str) -> Result<Vec<Scalar>> {
    struct Open {
        name: (String, usize),
        is_mapping: bool,
        /// The key whose value comes next.
        key: Option<String>,
    }
    // The parser counts characters.
    let offsets = Vec::from_iter(text.char_indices().map(|(at, _)| at));
    let offset = |index: usize| offsets.get(index).copied().unwrap_or(text.len());
    let mut open: Vec<Open> = Vec::new();
    let mut found = Vec::new();
    for (number, event) in Parser::new_from_str(text).enumerate() {
        let (event, span) = event.map_err(|error| anyhow!("invalid YAML: {error}"))?;
        match (&event, open.last_mut()) {
            (Event::Scalar(key, ..), Some(parent)) if parent.is_mapping && parent.key.is_none() => {
                parent.key = Some(key.to_string());
            }
            (Event::Scalar(value, ..), Some(parent)) => {
                let range = offset(span.start.index())..offset(span.end.index());
                let key = parent.key.take().unwrap_or_default();
                // A missing value has no text.
                if !range.is_empty() {
                    let parent = parent.name.clone();
                    found.push(Scalar { value: value.to_string(), range, key, parent });
                }
            }
            (Event::Alias(_), Some(parent)) => parent.key = None,
            (Event::MappingStart(..) | Event::SequenceStart(..), parent) => {
                let name = (parent.and_then(|it| it.key.take()).unwrap_or_default(), number);
                let is_mapping = matches!(event, Event::MappingStart(..));
                open.push(Open { name, is_mapping, key: None });
            }
            (Event::MappingEnd | Event::SequenceEnd, _) => drop(open.pop()),
            _ => {}
        }
    }
    Ok(found)
}
