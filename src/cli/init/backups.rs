//! Finds the destination of a site's backups, for the commands that read them.

use super::changes::CA;
use super::clients::BACKUPS;
use super::env_file::EnvFile;
use super::folder::Folder;
use super::site::{CERTIFICATE, entries, folders};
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
        let found = of_client(&EnvFile::read(path.into())?)?;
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

/// The destination for the client's file that the shell has read. It is named on stderr.
///
/// Variables may be left from another site. So the file must be beside the CA, with the same login
/// and the same node.
pub(in crate::cli) fn default_backups() -> Result<Option<String>> {
    let Defaults { node: Some(node), user: Some(user), ca_cert: Some(ca), .. } =
        Defaults::of_process()
    else {
        return Ok(None);
    };
    let paths = entries(&std::path::absolute(ca)?.with_file_name("")).unwrap_or_default();
    let files = paths.into_iter().filter(|it| EnvFile::is_one(it)).flat_map(EnvFile::read);
    let is_read = |file: &EnvFile| {
        file.get(Defaults::USER).is_ok_and(|it| it.as_ref() == Some(&user))
            && file.urls().is_ok_and(|it| it.contains(&node))
    };
    for file in files.filter(is_read) {
        if let Some(source) = of_client(&file)? {
            complain(format_args!("Using the backups at {}", shown(&source)));
            return Ok(Some(source));
        }
    }
    complain(format_args!(
        "No file beside {} names backups for the {} and {} of this shell.",
        Defaults::CA_CERT,
        Defaults::NODE,
        Defaults::USER
    ));
    Ok(None)
}

fn shown(source: &str) -> String {
    Location::from_text(source).map_or_else(|_| without_secrets(source), |it| it.to_string())
}

/// Away from its site, a client's file has only its own line. In its site, both must agree.
fn of_client(file: &EnvFile) -> Result<Option<String>> {
    let named = file.get(BACKUPS)?;
    let site = std::path::absolute(&file.path)?.with_file_name("");
    let urls = file.urls()?;
    let is_named = |folder: &Folder| urls.iter().any(|url| folder.host.has_url(url));
    // The file may lie in the site of another cluster.
    if !site.join(CA).is_file() || !folders(&site)?.iter().any(is_named) {
        return Ok(named);
    }
    let Some(own) = backups_of(&site)? else { return Ok(named) };
    if let Some(named) = named {
        ensure!(
            named.split('?').next() == own.split('?').next(),
            "{BACKUPS} names {}, but the hosts of {} use {}: name the source, or correct {}",
            shown(&named),
            site.display(),
            shown(&own),
            file.path.display()
        );
    }
    Ok(Some(own))
}
