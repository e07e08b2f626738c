//! Finds the destination of a site's backups, for the commands that read them.

use super::changes::CA;
use super::clients::{ADMIN, BACKUPS};
use super::env_file::EnvFile;
use super::folder::Folder;
use super::site::{CERTIFICATE, folders};
use crate::cli::access::Defaults;
use anyhow::{Context, Result, bail, ensure};
use ferrolite_base::config::sources::FILE_IN_FOLDER;
use ferrolite_base::telemetry::logging::complain;
use ferrolite_base::text::url::without_secrets;
use ferrolite_services::backup::storage::Location;
use std::fs;
use std::path::Path;

/// The destination that a site, the folder of a host, or `admin.env` stands for. `None`: the path
/// is none of these.
pub(in crate::cli) fn backups_of(path: &Path) -> Result<Option<String>> {
    if EnvFile::is_one(path) {
        let site = std::path::absolute(path)?.with_file_name("");
        let named = EnvFile::read(path.into())?.get(BACKUPS)?;
        let found = of_client(Some(&site), named)?;
        return found.map(Some).context(format!("{} names no backups", path.display()));
    }
    let folders = match [FILE_IN_FOLDER, CERTIFICATE].iter().all(|it| path.join(it).is_file()) {
        true => vec![Folder::read(path.into())?],
        false if path.join(CA).is_file() => folders(path)?,
        false => Vec::new(),
    };
    let mut found: Vec<String> = Vec::new();
    for folder in &folders {
        let own = folder.flags()?.text("auto-backup").to_owned();
        // Each folder has its own copy of a configuration file.
        let content = fs::read(&own).ok();
        let is_same =
            |other: &String| *other == own || content.is_some() && fs::read(other).ok() == content;
        if !own.is_empty() && !found.iter().any(is_same) {
            found.push(own);
        }
    }
    let shown = path.display();
    match found.len() {
        0 if !folders.is_empty() => {
            bail!("{shown} has no backups: ferrolite init -backup URL adds them")
        }
        0 | 1 => Ok(found.pop()),
        _ => bail!("the hosts of {shown} have different backups: name the folder of one host"),
    }
}

/// The destination of the site whose `admin.env` the shell has read. It is named on stderr.
pub(in crate::cli) fn default_backups() -> Result<Option<String>> {
    let named = std::env::var(BACKUPS).ok().filter(|it| !it.is_empty());
    let ca = Defaults::of_process().ca_cert;
    let found = of_client(ca.as_ref().and_then(|ca| Path::new(ca).parent()), named)?;
    Ok(found.inspect(|source| complain(format_args!("Using the backups at {}", shown(source)))))
}

fn shown(source: &str) -> String {
    Location::from_text(source).map_or_else(|_| without_secrets(source), |it| it.to_string())
}

/// Away from its site, a client has only the variable. Both must agree, because the variable may be
/// left from another site, or from before an edit.
fn of_client(site: Option<&Path>, named: Option<String>) -> Result<Option<String>> {
    let Some(site) = site else { return Ok(named) };
    let Some(own) = backups_of(site)? else { return Ok(named) };
    if let Some(named) = named {
        ensure!(
            named.split('?').next() == own.split('?').next(),
            "{BACKUPS} names {}, but the hosts of {} use {}: name the source, or correct {ADMIN}",
            shown(&named),
            site.display(),
            shown(&own)
        );
    }
    Ok(Some(own))
}
