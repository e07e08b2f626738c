//! A site: the certificate authority, the clients' files, and a folder for each host. These files
//! are all of its state, so it can be moved and edited.

use super::changes::{CA, Changes, PUBLIC, SECRET};
use super::clients::{self, ADMIN};
use super::env_file::EnvFile;
use super::folder::{Folder, RETIRED};
use super::host::Host;
use super::prometheus::{self, PROMETHEUS, TARGETS};
use crate::cli::access::Defaults;
use crate::cli::command::quoted;
use crate::cli::key;
use anyhow::{Context, Result, bail, ensure};
use ferrolite_base::config::command_line::print;
use ferrolite_base::config::sources::FILE_IN_FOLDER;
use ferrolite_base::sys::files::if_found;
use ferrolite_base::telemetry::logging::complain;
use ferrolite_base::text::file::read_text;
use ferrolite_base::tls::{Authority, CertificateFiles};
use std::fs;
use std::path::{Path, PathBuf};
use std::slice;

pub(super) const CERTIFICATE: &str = "node.pem";
const KEY: &str = "node.key";
/// These settings concern a single host, or the first start of a cluster.
const NOT_INHERITED: [&str; 6] = [
    "auto-restore",
    "bootstrap-expect",
    "metered-link",
    "raft-leader-priority",
    "raft-non-voter",
    "rejoin",
];

pub(super) struct Site {
    pub path: PathBuf,
    /// The existing folders come first, in the order of their names.
    pub folders: Vec<Folder>,
    /// The clients' files. `write` stores those that have changed.
    pub env_files: Vec<EnvFile>,
    /// The errors of those that cannot be read.
    unreadable: Vec<String>,
    pub changes: Changes,
    pub warnings: Vec<String>,
}

impl Site {
    pub fn read(path: &Path) -> Result<Site> {
        ensure!(!path.is_file(), "{} is a file, but a site is a directory", path.display());
        let changes = Changes::begin(path)?;
        let folders = folders(path)?;
        for (at, one) in folders.iter().enumerate() {
            for other in &folders[..at] {
                ensure!(
                    !one.host.is(&other.host)
                        && one.id_and_address()?.0 != other.id_and_address()?.0,
                    "{} and {} have the same node-id or address: move the spare one out of the site",
                    other.path.display(),
                    one.path.display()
                );
            }
        }
        let (mut env_files, mut unreadable) = (Vec::new(), Vec::new());
        for path in entries(path)?.into_iter().filter(|path| EnvFile::is_one(path)) {
            match EnvFile::read(path) {
                Ok(file) => env_files.push(file),
                Err(error) => unreadable.push(format!("{error:#}")),
            }
        }
        let warnings = Vec::new();
        Ok(Site { path: path.into(), folders, env_files, unreadable, changes, warnings })
    }

    /// A site with at least one host, and with no file of a client that would miss a change.
    pub fn existing(path: &Path) -> Result<Site> {
        ensure!(!path.as_os_str().is_empty(), "the name of the site is empty");
        let site = Site::read(&PathBuf::from_iter(path.components()))?;
        ensure!(
            !site.folders.is_empty(),
            "{} is not a site: name the directory that ferrolite init has made",
            path.display()
        );
        ensure!(site.unreadable.is_empty(), site.unreadable.join("\n"));
        Ok(site)
    }

    pub fn has(&self, host: &Host) -> bool {
        self.folders.iter().any(|it| it.host.is(host))
    }

    /// The hosts that the others still name, although their folders are not in the site.
    pub fn absent_hosts(&self) -> Result<Vec<Host>> {
        let known: Vec<_> =
            self.folders.iter().map(Folder::id_and_address).collect::<Result<_>>()?;
        let mut named: Vec<Host> = Vec::new();
        for folder in &self.folders {
            let flags = folder.flags()?;
            let join = flags.list("join").iter();
            let unknown = join.filter(|it| !known.iter().any(|own| own.1.eq_ignore_ascii_case(it)));
            let unknown = unknown.filter_map(|address| Host::parse(address).ok());
            named.extend(unknown.map(|it| Host { http_port: it.http_port - 1, ..it }));
            // With discovery, only the clients have a list.
            if !flags.text("disco-mode").is_empty()
                && let Some(admin) = self.env_files.iter().find(|it| it.path.ends_with(ADMIN))
            {
                let urls = admin.urls()?;
                named.extend(
                    urls.iter().filter_map(|it| Host::parse(it.strip_prefix("https://")?).ok()),
                );
            }
        }
        named.retain(|host| !self.has(host));
        named.sort_by_key(Host::url);
        named.dedup_by(|one, other| one.is(other));
        Ok(named)
    }

    fn authority_files(&self) -> CertificateFiles {
        CertificateFiles { certificate: self.path.join(CA), key: self.path.join("ca.key") }
    }

    fn authority(&self) -> Result<Authority> {
        Authority::load(&self.authority_files()).context("cannot read the CA of the site")
    }

    pub fn create(&mut self, hosts: &[Host], names: &[String], backup: Option<&str>) -> Result<()> {
        let files = self.authority_files();
        ensure!(
            !files.certificate.exists(),
            "{} has a CA, but no readable folder of a host: copy the folders back, or name a new site",
            self.path.display()
        );
        let authority = Authority::generate()?;
        let pem = authority.to_pem()?;
        self.changes.create(files.certificate, PUBLIC, pem.certificate);
        self.changes.create(files.key, SECRET, pem.key);
        let shared = [
            ("users.json".into(), self.create_users(hosts, backup)?.into()),
            ("cluster.key".into(), key::new_file()?.into()),
        ];
        for host in hosts {
            let folder =
                self.add(host, (&authority, names), include_str!("ferrolite.toml"), &shared)?;
            folder.set("bootstrap-expect", hosts.len() as i64);
        }
        self.connect()
    }

    /// A new host gets the settings and the files of the first folder.
    pub fn grow(&mut self, hosts: &[Host], names: &[String]) -> Result<()> {
        let authority = self.authority()?;
        let names = [names, &self.shared_names(&authority)].concat();
        let model = self.folders[0].text.clone();
        let shared = self.shared_files()?;
        for host in hosts {
            let folder = self.add(host, (&authority, &names), &model, &shared)?;
            NOT_INHERITED.iter().for_each(|key| folder.remove(key));
        }
        let added = clients::urls(hosts);
        self.warnings.append(&mut self.unreadable);
        for file in &mut self.env_files {
            file.edit(Defaults::HOSTS, |old| Some(format!("{added},{old}")))?;
        }
        let job = self.path.join(PROMETHEUS);
        let targets = prometheus::targets(hosts);
        match read_text(&job).ok().filter(|text| text.matches(TARGETS).count() == 1) {
            Some(text) if text.contains(&targets) => {}
            Some(text) => {
                self.changes.replace(job, text.replace(TARGETS, &format!("{TARGETS}{targets}, ")));
            }
            None => self.warnings.push(format!("add {targets} to the targets of Prometheus")),
        }
        self.connect()
    }

    /// The names that all our certificates have, except for that of a site's only machine.
    fn shared_names(&self, authority: &Authority) -> Vec<String> {
        let read = |it: &Folder| authority.names_in(&it.path.join(CERTIFICATE)).ok().flatten();
        let all = Vec::from_iter(self.folders.iter().filter_map(|it| Some((&it.host, read(it)?))));
        let mut shared = all.first().map(|(_, names)| names.clone()).unwrap_or_default();
        shared.retain(|name| all.iter().all(|(_, names)| names.contains(name)));
        shared.retain(|name| all.iter().any(|(host, _)| host.name != *name));
        shared
    }

    fn shared_files(&mut self) -> Result<Vec<(PathBuf, Vec<u8>)>> {
        let model = &self.folders[0];
        let flags = model.flags()?;
        for path in ["auth", "cluster-key"].map(|flag| Path::new(flags.text(flag))) {
            let is_missing = path.starts_with(&model.path) && !path.exists();
            ensure!(!is_missing, "{} is missing, and a new host needs a copy", path.display());
        }
        let mut own = [FILE_IN_FOLDER, CERTIFICATE, KEY].map(|it| model.path.join(it)).to_vec();
        own.extend(["http-cert", "http-key"].map(|flag| flags.text(flag).into()));
        let mut files = Vec::new();
        for path in entries(&model.path)?.iter().filter(|it| it.is_file() && !own.contains(it)) {
            let name = path.strip_prefix(&model.path)?;
            let content = fs::read(path).context(path.display().to_string())?;
            let agrees = |it: &Folder| fs::read(it.path.join(name)).is_ok_and(|it| it == content);
            if !self.folders.iter().all(agrees) {
                let path = path.display();
                self.warnings.push(format!("new hosts get {path}, which differs on other hosts"));
            }
            files.push((name.to_owned(), content));
        }
        Ok(files)
    }

    fn add(
        &mut self,
        host: &Host,
        (authority, names): (&Authority, &[String]),
        text: &str,
        shared: &[(PathBuf, Vec<u8>)],
    ) -> Result<&mut Folder> {
        if let Some(other) = self.folders.iter().find(|it| it.host.shares_a_port_with(host)) {
            bail!(
                "{} and {} would share a port: a host needs its port and the next one",
                other.host.http_address(),
                host.http_address()
            );
        }
        let path = self.path.join(host.id());
        ensure!(
            !path.join(RETIRED).exists(),
            "{} is retired: stop its node, and delete the folder first",
            path.display()
        );
        let pem = authority.issue(&[slice::from_ref(&host.name), names].concat())?;
        self.changes.folder(&path);
        self.changes.create(path.join(CERTIFICATE), PUBLIC, pem.certificate);
        self.changes.create(path.join(KEY), SECRET, pem.key);
        for (name, content) in shared {
            self.changes.create(path.join(name), SECRET, content.clone());
        }
        let mut folder = Folder { path, host: host.clone(), text: text.to_owned(), stored: None };
        host.settings().iter().for_each(|(key, value)| folder.set(key, value.as_str()));
        folder.set("http-cert", CERTIFICATE);
        folder.set("http-key", KEY);
        Ok(self.folders.push_mut(folder))
    }

    /// Lets each host join all others, so that it finds its cluster after the loss of its disk.
    fn connect(&mut self) -> Result<()> {
        let all: Vec<_> = self.folders.iter().map(Folder::flags).collect::<Result<_>>()?;
        let count = all.len() as i64;
        for (folder, flags) in self.folders.iter_mut().zip(&all) {
            if !flags.text("disco-mode").is_empty() {
                continue;
            }
            let mut join = flags.list("join").to_vec();
            join.extend(all.iter().map(|other| other.text("raft-adv-addr").to_owned()));
            join.retain(|address| !["", flags.text("raft-adv-addr")].contains(&address.as_str()));
            join.sort();
            join.dedup();
            folder.set_list("join", &join);
            // The first hosts form a cluster if they are all empty and reach no member. After a
            // growth, that must take more than two lost disks, and leave no quorum elsewhere.
            let founders = flags.int("bootstrap-expect");
            if founders < count && (founders < 3 || 2 * founders <= count) {
                folder.remove("bootstrap-expect");
                folder.remove("auto-restore");
            }
        }
        Ok(())
    }

    pub fn set_backup(&mut self, url: &str) -> Result<()> {
        for folder in &mut self.folders {
            ensure!(
                ["", url].contains(&folder.flags()?.text("auto-backup")),
                "{} has other backups: leave out -backup, or change auto-backup in each {FILE_IN_FOLDER}",
                folder.path.display()
            );
            folder.set("auto-backup", url);
        }
        self.tell_admin_of_backups(url)
    }

    /// Renews the certificates that are due, or that lack one of `names`.
    pub fn renew(&mut self, is_due: impl Fn(&Host) -> bool, names: &[String]) -> Result<()> {
        let concerns = |it: &&Folder| !it.is_new() && (is_due(&it.host) || !names.is_empty());
        for Folder { path, host, .. } in self.folders.iter().filter(concerns) {
            let authority = self.authority()?;
            let files =
                CertificateFiles { certificate: path.join(CERTIFICATE), key: path.join(KEY) };
            match authority.names_in(&files.certificate)? {
                Some(old) if !is_due(host) && names.iter().all(|it| old.contains(it)) => {}
                Some(old) => {
                    let all = [slice::from_ref(&host.name), &old, names].concat();
                    let pem = authority.renew(&all, &files)?;
                    self.changes.replace(files.certificate, pem);
                }
                None => {
                    let file = files.certificate.display();
                    self.warnings.push(format!("{file} is from another CA, and is not renewed"));
                }
            }
        }
        Ok(())
    }

    pub fn warn_of_two_voters(&mut self, voters: usize) {
        if voters == 2 {
            self.warnings.push("two voters stop when either fails: add a third host".into());
        }
    }

    /// Stores all changes, prints the next steps and the warnings, and gives the exit status.
    pub fn write(&mut self, steps: impl FnOnce(&Site) -> String) -> Result<i32> {
        for Folder { path, text, stored, .. } in &self.folders {
            let file = path.join(FILE_IN_FOLDER);
            match stored {
                // An operator may add secrets to the settings.
                None => self.changes.create(file, SECRET, text.clone()),
                Some(stored) if stored != text => self.changes.replace(file, text.clone()),
                Some(_) => {}
            }
        }
        for file in &self.env_files {
            if file.is_changed {
                self.changes.replace(file.path.clone(), file.text.clone());
            }
            let path = file.path.display();
            let warning = |name| format!("{path} computes {name}, so check that by hand");
            self.warnings.extend(file.computed.iter().map(warning));
        }
        let aside = self.changes.write()?;
        let aside = aside.map(|path| format!("\nThe old files are in {}.\n", quoted(path)));
        let status = print(&(steps(self) + &aside.unwrap_or_default()));
        self.warnings.iter().for_each(|warning| complain(format_args!("warning: {warning}")));
        Ok(status)
    }
}

/// The folders of a site's hosts, in the order of their names.
pub(super) fn folders(site: &Path) -> Result<Vec<Folder>> {
    let paths = entries(site)?.into_iter().filter(|it| it.join(FILE_IN_FOLDER).exists());
    paths.filter(|it| !it.join(RETIRED).exists()).map(Folder::read).collect()
}

/// The sorted paths in a folder, which need not exist.
pub(super) fn entries(folder: &Path) -> Result<Vec<PathBuf>> {
    let found = if_found(fs::read_dir(folder)).context(folder.display().to_string())?;
    let paths = found.into_iter().flatten().map(|entry| Ok(entry?.path()));
    let mut paths = paths.collect::<Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}
