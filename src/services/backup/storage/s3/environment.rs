//! The settings that all AWS tools share: `AWS_*` variables, `~/.aws/config` and
//! `~/.aws/credentials`. The files are read at each use, because keys in them are rotated.

use super::super::Error;
use ferrolite_base::text::file::read_text;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The keys of a section. One that is nested under `s3 =` is named `s3.KEY`.
pub type Section = BTreeMap<String, String>;

/// The variable that names a shared file, and its name in `~/.aws`.
type SharedFile = (&'static str, &'static str);
const CONFIG: SharedFile = ("AWS_CONFIG_FILE", "config");
const CREDENTIALS: SharedFile = ("AWS_SHARED_CREDENTIALS_FILE", "credentials");

/// Variables by their names.
pub struct Environment(pub BTreeMap<String, String>);

/// An address that is used when none is configured. No unit test may reach it.
pub fn default_address(url: &str) -> String {
    if cfg!(test) { "unreachable://in-tests" } else { url }.to_owned()
}

/// Amazon's own endpoint of a service.
pub fn amazon(service: &str, region: &str) -> String {
    let suffix = if region.starts_with("cn-") { ".cn" } else { "" };
    default_address(&format!("https://{service}.{region}.amazonaws.com{suffix}"))
}

impl Environment {
    pub fn of_process() -> Environment {
        let texts = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        Environment(texts.filter(|(name, _)| name.starts_with("AWS_") || name == "HOME").collect())
    }

    pub fn variable(&self, name: &str) -> Option<String> {
        self.0.get(name).filter(|value| !value.is_empty()).cloned()
    }

    pub fn profile_name(&self) -> String {
        let name = self.variable("AWS_PROFILE").or_else(|| self.variable("AWS_DEFAULT_PROFILE"));
        name.unwrap_or_else(|| "default".to_owned())
    }

    /// A profile from both files. The credentials file takes precedence.
    pub fn profile(&self, name: &str) -> Option<Section> {
        let files = [self.file(CONFIG), self.file(CREDENTIALS)];
        files.iter().filter_map(|text| section(text, name)).reduce(|mut config, credentials| {
            if credentials.contains_key("aws_access_key_id") {
                // A token is valid only with its own key.
                config.remove("aws_session_token");
            }
            config.extend(credentials);
            config
        })
    }

    fn in_profile(&self, key: &str) -> Option<String> {
        self.profile(&self.profile_name())?.remove(key)
    }

    /// The variable `AWS_KEY`, or else `key` in the profile.
    pub fn setting(&self, key: &str) -> Option<String> {
        self.variable(&format!("AWS_{}", key.to_uppercase())).or_else(|| self.in_profile(key))
    }

    pub fn is_set_to(&self, key: &str, value: &str) -> bool {
        self.setting(key).is_some_and(|found| found.eq_ignore_ascii_case(value))
    }

    pub fn region(&self) -> Option<String> {
        let variable = self.variable("AWS_REGION").or_else(|| self.variable("AWS_DEFAULT_REGION"));
        variable.or_else(|| self.in_profile("region"))
    }

    /// The configured endpoint of `s3` or `sts`.
    pub fn endpoint(&self, service: &str) -> Option<String> {
        if self.is_set_to("ignore_configured_endpoint_urls", "true") {
            return None;
        }
        let in_services = || {
            let name = format!("services {}", self.in_profile("services")?);
            section(&self.file(CONFIG), &name)?.remove(&format!("{service}.endpoint_url"))
        };
        self.variable(&format!("AWS_ENDPOINT_URL_{}", service.to_uppercase()))
            .or_else(|| self.variable("AWS_ENDPOINT_URL"))
            .or_else(in_services)
            .or_else(|| self.in_profile("endpoint_url"))
            .map(|url| url.trim_end_matches('/').to_owned())
    }

    pub fn wants_path_style(&self) -> bool {
        self.in_profile("s3.addressing_style").is_some_and(|style| style == "path")
    }

    fn path(&self, (variable, name): SharedFile) -> Option<PathBuf> {
        let in_home = || Some(PathBuf::from(self.variable("HOME")?).join(".aws").join(name));
        self.variable(variable).map(PathBuf::from).or_else(in_home)
    }

    fn file(&self, file: SharedFile) -> String {
        self.path(file).and_then(|path| read_text(path).ok()).unwrap_or_default()
    }

    /// # Errors
    /// A shared file exists, but cannot be read.
    pub fn check_files(&self) -> Result<(), Error> {
        let paths = [CONFIG, CREDENTIALS].into_iter().filter_map(|file| self.path(file));
        paths.filter(|path| path.exists()).try_for_each(|path| {
            let named = |error| Error::refused(format_args!("{}: {error}", path.display()));
            read_text(&path).map(drop).map_err(named)
        })
    }

    /// Settings that AWS tools ignore too, so that they are no error.
    pub fn unused_credentials(&self) -> Vec<String> {
        if self.variable("AWS_ACCESS_KEY_ID").or(self.variable("AWS_ACCESS_KEY")).is_some() {
            let profile = self.variable("AWS_PROFILE");
            let unused = |name| format!("AWS_ACCESS_KEY_ID is used, and not the profile {name:?}");
            return profile.map(unused).into_iter().collect();
        }
        let missing = [CONFIG, CREDENTIALS].into_iter().filter_map(|(variable, _)| {
            let path = self.variable(variable)?;
            let error = std::fs::metadata(&path).err()?;
            Some(format!("{variable} is ignored, so another identity may sign: {path}: {error}"))
        });
        let token = self.variable("AWS_SESSION_TOKEN");
        let token = token.map(|_| "AWS_SESSION_TOKEN is ignored without its key".to_owned());
        let lacks_file = self.variable("AWS_WEB_IDENTITY_TOKEN_FILE").is_none();
        let role = self.variable("AWS_ROLE_ARN").filter(|_| lacks_file).map(|_| {
            let why = "AWS_ROLE_ARN is ignored without AWS_WEB_IDENTITY_TOKEN_FILE";
            format!("{why}: only the profile {:?} can sign", self.profile_name())
        });
        missing.chain(token).chain(role).collect()
    }

    /// For a profile that gives no credentials: a line of the files that was meant to give some.
    pub fn stray_credentials(&self, profile: &str, has_role: bool) -> Option<String> {
        [CREDENTIALS, CONFIG].into_iter().find_map(|file| {
            let number = stray_line(&self.file(file), profile, has_role)?;
            Some(format!("line {number} of {}", self.path(file)?.display()))
        })
    }
}

/// Also finds lines before the first section, and under a title that is nearly right.
fn stray_line(text: &str, profile: &str, has_role: bool) -> Option<usize> {
    let words = ["key", "secret", "token", "source", "credential", "sso"];
    let mut is_meant = true;
    for (line, number) in text.lines().map(|line| without_comment(line.trim())).zip(1..) {
        if let Some(rest) = line.strip_prefix('[') {
            let name = title(rest.split(']').next().unwrap_or_default());
            is_meant = name.eq_ignore_ascii_case(profile);
            continue;
        }
        let (key, value) = line.split_once(['=', ':']).unwrap_or((line, line));
        let key = key.to_lowercase();
        let fits = words.iter().any(|word| key.contains(word)) || !has_role && key.contains("role");
        // These name no other identity than the platform's.
        let is_harmless = key.trim() == "role_session_name"
            || ["Ec2InstanceMetadata", "EcsContainer"].contains(&value.trim());
        if is_meant && fits && !is_harmless && !value.trim().is_empty() {
            return Some(number);
        }
    }
    None
}

/// The name of a profile, from the text between the brackets.
fn title(text: &str) -> &str {
    let text = text.trim();
    let name = text.strip_prefix("profile").filter(|name| name.starts_with([' ', '\t']));
    name.unwrap_or(text).trim().trim_matches(['"', '\''])
}

fn section(text: &str, name: &str) -> Option<Section> {
    let mut found = None::<Section>;
    let mut is_chosen = false;
    // A key without a value, and its indentation.
    let mut parent = None::<(String, usize)>;
    for line in text.lines() {
        let indent = line.len() - line.trim_start().len();
        let line = without_comment(line.trim());
        if let Some((text, _)) = line.strip_prefix('[').and_then(|line| line.split_once(']')) {
            is_chosen = title(text) == name;
            parent = None;
            if is_chosen {
                found.get_or_insert_default();
            }
        } else if is_chosen
            && let Some((keys, (key, value))) = found.as_mut().zip(line.split_once(['=', ':']))
        {
            let key = key.trim().to_lowercase();
            let value = value.trim().trim_matches('"');
            parent = parent.filter(|(_, outer)| indent > *outer);
            match &parent {
                Some((parent, _)) => drop(keys.insert(format!("{parent}.{key}"), value.to_owned())),
                None if value.is_empty() => parent = Some((key, indent)),
                None => drop(keys.insert(key, value.to_owned())),
            }
        }
    }
    found
}

fn without_comment(line: &str) -> &str {
    let mut marks = line.match_indices(['#', ';']).map(|(at, _)| &line[..at]);
    marks.find(|before| before.is_empty() || before.ends_with([' ', '\t'])).unwrap_or(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_is_read_from_a_shared_file() {
        let text = "
            # a comment
            [default] ; another
            AWS_ACCESS_KEY_ID = one # the old one
            s3 =
              region = nested
            [profile other]
            region=eu-central-1
            aws_access_key_id=two = 2
            ";
        let value = |profile, key: &str| section(text, profile)?.remove(key);
        assert_eq!(value("default", "aws_access_key_id").as_deref(), Some("one"));
        assert_eq!(value("default", "s3.region").as_deref(), Some("nested"));
        assert_eq!(value("other", "aws_access_key_id").as_deref(), Some("two = 2"));
        assert_eq!(value("other", "region").as_deref(), Some("eu-central-1"));
        assert_eq!(value("default", "region"), None);
        assert_eq!(value("none", "region"), None);
    }
}
