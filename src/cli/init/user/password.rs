//! `ferrolite user password`.
//!
//! A node knows one password for each name, and clients cannot all change theirs at one instant. So
//! a new password belongs to a *successor*: a copy of the user with a name such as `app.v2`. The
//! *stem* is the name without that ending.

use super::{Users, is_named_after, password_in};
use crate::cli::access::Defaults;
use crate::cli::command::{ParsedArgs, quoted};
use crate::cli::hash_password::read_password;
use crate::cli::init::clients::{TOKEN, new_password};
use crate::cli::init::prometheus::Jobs;
use crate::cli::init::steps;
use anyhow::{Result, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ferrolite_base::auth::password::hash;
use std::path::PathBuf;

impl Users {
    /// The predecessors and successors of a user. One with other rights is neither.
    pub(super) fn copies(&self, name: &str) -> Vec<String> {
        let is_alike = |other: &str| self.files.iter().any(|it| it.are_alike(name, other));
        let mut names = self.names();
        names.retain(|it| it != name && stem(it) == stem(name) && is_alike(it));
        names
    }

    pub(super) fn change_password(&mut self, args: &ParsedArgs, name: &str) -> Result<i32> {
        ensure!(name != "*", "* stands for everybody, and has no password");
        let names = self.names();
        let newest = names.iter().filter(|it| stem(it) == stem(name)).max_by_key(|it| version(it));
        // The stem stands for its successor once it has been removed itself.
        let is_gone = name == stem(name) && !names.iter().any(|it| it == name);
        let name = newest.filter(|_| is_gone).map_or(name, String::as_str);
        self.require(name)?;
        let site = quoted(&self.site.path);
        let removal = |name: &str| format!("ferrolite user remove {site} {}", quoted(name));
        let is_of_nodes = self.is_of_nodes(name);
        for copy in self.copies(name) {
            if version(&copy) > version(name) && !is_of_nodes {
                bail!(
                    "{copy} already replaces {name}. When all clients use it, or at once after a \
                     leak, end the old password: {}",
                    removal(name)
                );
            }
            let warning = format!("{copy} keeps its own password. To end that: {}", removal(&copy));
            self.site.warnings.push(warning);
        }
        let new_name = match is_of_nodes || args.has("now") {
            true => name.to_owned(),
            false => format!("{}.v{}", stem(name), newest.map_or(1, |it| version(it)) + 1),
        };
        let password = password(args)?;
        let clients = steps::for_clients(&self.set_logins(name, &new_name, &password)?);
        // A node sends its password when it joins, so that cannot be a hash.
        let stored = if is_of_nodes { password.clone() } else { hash(&password)? };
        self.files.iter_mut().try_for_each(|it| it.set_password(name, &new_name, &stored))?;
        let summary = format!("The site has a new password for {name}.");
        if new_name == name {
            let effect = match is_of_nodes {
                true => {
                    "Only joining and leaving need it, so add or remove no host until all nodes have it."
                }
                false => "Clients with the old one fail as soon as a node has the new one.",
            };
            return self.write(&format!("{summary} {effect}"), &clients);
        }
        self.write(
            &format!("{summary} It belongs to the new name {new_name}, and the old one still works as {name}."),
            &format!(
                "{clients}Where a client has its own settings, change the name to {new_name} as well as the password.

When all clients use {new_name}, end the old password:
    {}
",
                removal(name)
            ),
        )
    }

    /// Changes the clients' files, and returns their paths. A user without one gets one, because a
    /// generated password stands nowhere else.
    fn set_logins(&mut self, name: &str, new_name: &str, password: &str) -> Result<Vec<PathBuf>> {
        let login = format!("{new_name}:{password}");
        let is_valid = |old: &str| self.files.iter().any(|file| file.accepts(name, old));
        for file in &mut self.site.env_files {
            // Another file may be for another cluster, which has a user of the same name.
            let is_own = is_named_after(&file.path, name);
            let is_ours =
                |old: &str| password_in(old, name).is_some_and(|it| is_own || is_valid(it));
            file.edit(Defaults::USER, |old| is_ours(old).then(|| login.clone()))?;
            file.edit(TOKEN, |token| {
                let old = String::from_utf8(STANDARD.decode(token).ok()?).ok()?;
                is_ours(&old).then(|| STANDARD.encode(&login))
            })?;
        }
        let mut changed = self.site.changed_env_files();
        if changed.is_empty() && !self.is_of_nodes(name) {
            let is_free = |it: &str| !self.site.client_paths(it).iter().any(|path| path.exists());
            let base = if is_free(stem(name)) { stem(name) } else { new_name };
            ensure!(
                is_free(base),
                "no file of the site logs in as {name}, and the name for a new one is taken: rename {}",
                steps::listed(&self.site.client_paths(base))
            );
            let is_admin = self.files[0].is_admin(name);
            changed.extend(self.site.create_client(base, &login, is_admin)?);
        }
        if let Some(mut jobs) = Jobs::read(&self.site.path)? {
            if jobs.set_login(name, is_valid, (new_name, password))? {
                changed.push(jobs.path.clone());
                self.site.changes.replace(jobs.path, jobs.text);
            } else if jobs.logs_in_as(name) {
                let path = jobs.path.display();
                self.site
                    .warnings
                    .push(format!("{path} lacks the password of {name}: change it by hand"));
            }
        }
        Ok(changed)
    }
}

pub(super) fn password(args: &ParsedArgs) -> Result<String> {
    if args.has("ask") { read_password() } else { Ok(new_password()?) }
}

/// The first successor is `.v2`, so `.v1` is a part of the stem.
fn split(name: &str) -> (&str, u32) {
    let parts = name.rsplit_once(".v").and_then(|(stem, it)| Some((stem, it.parse::<u16>().ok()?)));
    parts.filter(|it| it.1 > 1).map_or((name, 1), |(stem, version)| (stem, version.into()))
}

pub(super) fn stem(name: &str) -> &str {
    split(name).0
}

pub(super) fn version(name: &str) -> u32 {
    split(name).1
}
