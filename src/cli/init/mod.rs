//! `ferrolite init` writes the files of a secure cluster, and `user` and `retire` change them. All
//! print the next `steps`.
//!
//! A `site` is a directory with a certificate authority, the files of the `clients`, and a `folder`
//! for each `host`. `env_file`, `prometheus` and `users_file` each edit one kind of file. `changes`
//! writes all edits or none. `backups` finds the site's destination for other commands.

mod backups;
mod changes;
mod clients;
mod env_file;
mod folder;
mod host;
mod prometheus;
mod retire;
mod site;
mod steps;
mod user;
mod users_file;

pub(super) use backups::{backups_of, default_backups};
pub(super) use retire::RETIRE;
pub(super) use user::USER;

use super::command::{Command, ParsedArgs, flag, switch};
use anyhow::{Error, Result, bail, ensure};
use ferrolite_base::config::validate::BOOTSTRAP_EXPECT_MAX;
use ferrolite_services::backup::check::url_with_retention;
use host::{Host, shared_name};
use site::Site;
use std::path::PathBuf;

pub(super) const COMMAND: Command = Command {
    summary: "write the configuration of a secure cluster",
    operands: "<site> [host ...]",
    about: "Writes a folder for each host into the folder <site>, with its settings, certificate, \
            cluster key and users, and prints the next steps. It contacts no machine.",
    examples: &[
        ("A cluster of three", "-backup s3://bucket/shop site db1 db2 db3"),
        ("Add a host", "site db4"),
        ("Add a name for all hosts", "-name db.example.com site"),
        ("Renew all certificates", "-renew site"),
    ],
    flags: &[
        flag("backup", "URL", "The destination of continuous backups, by default with keep=30d."),
        flag("name", "NAME", "Add a shared name or IP address to all certificates. Repeatable."),
        switch("renew", "Reissue the certificates of the named hosts, or of all."),
    ],
    notes: &[
        "A host is the name or IP address by which clients and nodes reach it. With HOST:PORT, the \
         API uses that port instead of 4001, and Raft the next one.",
        "An added host inherits the settings and files of the first folder, and the shared names. \
         Keys and passwords are never replaced, and a renewal keeps all names.",
    ],
    ..Command::new("init", |args| args.run(Options::of(args), run))
};

struct Options {
    site: PathBuf,
    hosts: Vec<Host>,
    backup: Option<String>,
    names: Vec<String>,
    renews: bool,
}

impl Options {
    fn of(args: &ParsedArgs) -> Result<Options> {
        let (site, hosts) = match &args.line.operands[..] {
            [site, hosts @ ..] if !hosts.is_empty() || !args.line.flags.is_empty() => (site, hosts),
            _ => {
                bail!("missing argument: init needs a folder and hosts, such as: site db1 db2 db3")
            }
        };
        ensure!(!site.is_empty(), "the name of the site is empty");
        ensure!(
            hosts.len() as u64 <= BOOTSTRAP_EXPECT_MAX,
            "too many hosts: the limit is {BOOTSTRAP_EXPECT_MAX}"
        );
        let backup = args.value("backup").map(|url| url_with_retention(url, "30d"));
        let names = args.line.flags.iter().filter(|(flag, _)| *flag == "name");
        Ok(Options {
            site: PathBuf::from(site).components().collect(),
            hosts: hosts.iter().map(|text| Host::parse(text)).collect::<Result<_>>()?,
            backup: backup.transpose().map_err(|error| Error::msg(error).context("-backup"))?,
            names: names.map(|it| shared_name(it.1.unwrap_or_default())).collect::<Result<_>>()?,
            renews: args.has("renew"),
        })
    }
}

fn run(options: Options) -> Result<i32> {
    let mut site = Site::read(&options.site)?;
    let shown = options.site.display();
    let new = Vec::from_iter(options.hosts.iter().filter(|host| !site.has(host)).cloned());
    match &new[..] {
        [] if site.folders.is_empty() => bail!("{shown} has no hosts: name them after the site"),
        [] => {}
        [host, ..] if options.renews => bail!("{shown} has no host {}", host.http_address()),
        _ if site.folders.is_empty() => {
            site.create(&new, &options.names, options.backup.as_deref())?
        }
        _ => site.grow(&new, &options.names)?,
    }
    if options.renews || !options.names.is_empty() {
        let Options { hosts, names, renews, .. } = &options;
        let is_named = |host: &Host| hosts.iter().any(|it| it.shares_a_port_with(host));
        site.renew(|host| *renews && (hosts.is_empty() || is_named(host)), names)?;
    }
    if let Some(url) = &options.backup {
        site.set_backup(url)?;
    }
    let flags = site.folders[0].flags()?;
    let backup = flags.text("auto-backup");
    if backup.is_empty() {
        site.warnings.push("the cluster has no backups: run init again with -backup URL".into());
    }
    site.warn_of_two_voters(site.folders.len());
    site.write(|site| steps::of(site, backup))
}
