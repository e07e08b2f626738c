//! Tests `-auto-backup` and `-auto-restore` before a start, and changes nothing.

use super::access::PROBE_TIME_MAX;
use super::continuous::{self, Settings};
use super::periodic::settings::{self, BackupSettings, IfMissing, RestoreSettings};
use super::storage::{Kind, Location, MountGuard};
use super::{task, warnings};
use crate::backup::encryption::marker;
use crate::backup::error::BackupError::{self, Failed};
use crate::backup::error::Context;
use ferrolite_base::config::Config;
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_replica::node::Node;
use rustix::fs::{Access, access};
use std::io;
use std::path::{Path, PathBuf};

/// Each line begins with its flag.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// The node would not start, or would make no backup.
    pub errors: Vec<String>,
    pub warnings: Vec<String>,
}

/// The value of `-auto-backup`. A node stays with the undecoded path that release 0.5.0 has used,
/// also while that shows no backups because its mount is missing.
pub fn auto_backup(config: &Config) -> Option<PathBuf> {
    let flag = config.services.auto_backup.clone()?;
    let used = MountGuard::last_dir(&config.data_dir);
    let url = used.and_then(|used| Location::url_as_used(flag.to_str()?, used.to_str()?));
    Some(url.map_or(flag, PathBuf::from))
}

/// Reads both files, and lists their destinations.
pub fn check(config: &Config) -> Findings {
    let mut findings = Findings { errors: Vec::new(), warnings: warnings(config) };
    if let Some(file) = auto_backup(config) {
        let guard = settings::mount_guard(&file);
        guard.arm(&config.data_dir);
        findings.add("auto-backup", move || {
            guard.check()?;
            destination(&file)
        });
    }
    if let Some(file) = config.services.auto_restore.clone() {
        let has_data = Node::exists(&config.data_dir).unwrap_or(false);
        findings.add("auto-restore", move || source(&file, has_data));
    }
    findings
}

/// The likely mistakes that show without the network.
pub fn warnings(config: &Config) -> Vec<String> {
    let read = |flag, file: &Option<PathBuf>| {
        settings::read_file(flag, file.as_ref()?, |text| Ok(text.to_owned())).ok()
    };
    let backup = read("auto-backup", &config.services.auto_backup);
    let restore = read("auto-restore", &config.services.auto_restore);
    let mut found = warnings::find(backup.as_deref(), restore.as_deref(), &config.data_dir);
    let backup = &config.services.auto_backup;
    let restore = &config.services.auto_restore;
    let restore = restore.as_ref().filter(|_| restore != backup);
    for (flag, file) in [("auto-backup", backup.as_ref()), ("auto-restore", restore)] {
        let warnings = file.into_iter().flat_map(|file| warnings::of_destination(file));
        found.extend(warnings.map(|warning| format!("-{flag}: {warning}")));
    }
    found
}

/// Checks a URL for `-auto-backup` without the network, and adds `keep` unless it has a retention.
pub fn url_with_retention(url: &str, keep: &str) -> Result<String, String> {
    if Location::configuration_of_url(url).is_none() || url.contains(char::is_control) {
        return Err("expected s3://BUCKET/PATH, gs://BUCKET/PATH or file:///PATH".to_owned());
    }
    let separator = if url.contains('?') { '&' } else { '?' };
    Ok(match Settings::read(Path::new(url))?.and_then(|settings| settings.keep) {
        Some(_) => url.to_owned(),
        None => format!("{url}{separator}keep={keep}"),
    })
}

/// An error, or perhaps a warning.
type CheckResult = Result<Option<String>, BackupError>;

impl Findings {
    /// On a thread of its own, because a file server may hang.
    fn add(&mut self, flag: &str, test: impl FnOnce() -> CheckResult + Send + 'static) {
        let verdict = task::spawn("check", test).map_err(BackupError::Io).and_then(|verdict_rx| {
            let silence = |_| Err(Failed("the destination does not answer".into()));
            verdict_rx.recv_timeout(3 * PROBE_TIME_MAX).unwrap_or_else(silence)
        });
        match verdict {
            Ok(warning) => self.warnings.extend(warning.map(|text| format!("-{flag}: {text}"))),
            Err(error) => self.errors.push(format!("-{flag}: {error}")),
        }
    }
}

fn destination(file: &Path) -> CheckResult {
    let (directory, needs_list, keys, verify, marker) =
        match Settings::read(file).map_err(BackupError::other)? {
            Some(settings) => {
                (settings.location, true, settings.keys, settings.verify, marker::NAME.to_owned())
            }
            None => {
                let (settings, keys) =
                    BackupSettings::read_with_keys(file).map_err(BackupError::other)?;
                let split = settings.location.directory_and_name()?;
                let object = settings.location.to_string();
                if settings.location.kind() == Kind::File && Path::new(&object).is_dir() {
                    return Err(Failed(format!("{object}: there is a directory of this name")));
                }
                (split.0, settings.keep.is_some(), keys, settings.verify, marker::beside(&split.1))
            }
        };
    if verify {
        keys.check().context("restore tests cannot run")?;
    }
    let warning = match directory.kind() {
        Kind::File => writable(Path::new(&directory.to_string()))?,
        _ => bucket(&directory, needs_list)?,
    };
    if !keys.encrypts() {
        marker::refuse_plain(&*directory.open_directory(&Cancel::default())?, &marker, false)?;
    }
    Ok(warning.or(keys.check().err().map(|error| error.to_string())))
}

/// The first start creates what is missing of `dir`.
fn writable(dir: &Path) -> CheckResult {
    let exists = |path: &&Path| match path.symlink_metadata() {
        Err(error) => error.kind() != io::ErrorKind::NotFound,
        Ok(_) => true,
    };
    let nearest = dir.ancestors().find(exists).unwrap_or(dir);
    let checked = nearest.metadata().and_then(|meta| match meta.is_dir() {
        true => Ok(access(nearest, Access::WRITE_OK | Access::EXEC_OK)?),
        false => Err(io::ErrorKind::NotADirectory.into()),
    });
    checked.context(format_args!("cannot write to {}", nearest.display()))?;
    let missing = dir.parent().filter(|parent| !parent.exists());
    Ok(missing.map(|parent| {
        format!("{} does not exist and will be created. Is a mount missing?", parent.display())
    }))
}

fn bucket(directory: &Location, needs_list: bool) -> CheckResult {
    let storage = directory.open_directory(&Cancel::default())?;
    // A prefix without objects keeps the response short.
    match storage.list("ferrolite-check", PROBE_TIME_MAX) {
        Ok(_) => Ok(None),
        Err(error) if error.is_denial() && !needs_list => Ok(Some(format!(
            "{error}. With credentials that can only write, backups are made but not checked"
        ))),
        Err(error) => Err(error).context("cannot list the destination"),
    }
}

fn source(file: &Path, has_data: bool) -> CheckResult {
    let settings = RestoreSettings::read(file).map_err(BackupError::other)?;
    let keys = settings::read_keys("auto-restore", file).map_err(BackupError::other)?;
    // Such a node ignores the flag.
    if has_data {
        return Ok(None);
    }
    let if_missing = IfMissing::read(file)?;
    match continuous::restorable(&settings.location, &keys, &Cancel::default()) {
        Err(error)
            if settings.continue_on_failure && !error.needs_operator()
                || if_missing.is_some_and(|it| it.permits(&error)) =>
        {
            Ok(Some(format!("a new cluster would start empty: {error}")))
        }
        verdict => verdict,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::continuous::testing::Scratch;

    fn checked(scratch: &Scratch, flag: &str, keys: &str, dir: &str) -> Findings {
        let root = scratch.dir().display();
        let sub = format!(r#""type": "file", "sub": {{"dir": "{root}/{dir}", "name": "a.gz"}}"#);
        let file = format!("{root}/settings.json");
        std::fs::write(&file, format!("{{{keys}, {sub}}}")).expect("it is written");
        check(&Config::from_words(&[flag, &file, &format!("{root}/data")]).expect("valid flags"))
    }

    #[test]
    fn a_destination_is_tested_and_not_created() {
        let scratch = Scratch::new();
        let backup = |keys, dir| checked(&scratch, "-auto-backup", keys, dir);
        assert_eq!(backup(r#""interval": "1h""#, "nas"), Findings::default());
        let unmounted = backup(r#""continuous": true"#, "nas");
        assert!(unmounted.warnings[0].contains("Is a mount missing?"), "{unmounted:?}");
        let on_file = backup(r#""interval": "1h""#, "settings.json/nas");
        assert!(on_file.errors[0].starts_with("-auto-backup: cannot write to"), "{on_file:?}");
        let misspelt = backup(r#""intervall": "1h""#, "nas");
        assert!(misspelt.errors[0].contains("unknown key \"intervall\""), "{misspelt:?}");
        assert_eq!(std::fs::read_dir(scratch.dir()).expect("it is listed").count(), 1);
    }

    #[test]
    fn a_restore_without_a_backup_is_an_error_unless_it_may_fail() {
        let scratch = Scratch::new();
        let counts = |keys| {
            let findings = checked(&scratch, "-auto-restore", keys, "nas");
            (findings.errors.len(), findings.warnings.len())
        };
        assert_eq!(counts(r#""version": 1"#), (1, 0));
        assert_eq!(counts(r#""continue_on_failure": true"#), (0, 1));
        let if_missing = r#""continue_if_missing": true"#;
        assert_eq!(counts(if_missing), (1, 0), "the directory is not mounted");
        std::fs::create_dir(scratch.dir().join("nas")).expect("a directory");
        assert_eq!(counts(if_missing), (0, 1));
        assert_eq!(counts(r#""continue_if_missing": true, "continue_on_failure": true"#), (1, 0));
        std::fs::write(scratch.dir().join("nas/METADATA.json"), r#"{"name": "a.gz"}"#)
            .expect("a file");
        assert_eq!(counts(if_missing), (1, 0), "there was a backup");
    }
}
