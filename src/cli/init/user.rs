//! `ferrolite user`: lists, adds and removes the users of a site, and changes their passwords.
//!
//! A node knows one password for each name, and clients cannot all change theirs at one instant. So
//! a new password belongs to a *successor*: a copy of the user with a name such as `app.v2`. The
//! *stem* is the name without that ending.

use super::changes::SECRET;
use super::clients::{TOKEN, entry, new_password};
use super::env_file::EnvFile;
use super::prometheus::Jobs;
use super::site::Site;
use super::steps;
use super::users_file::{UsersFile, list, member};
use crate::cli::access::Defaults;
use crate::cli::command::{Command, ParsedArgs, flag, quoted, switch};
use crate::cli::hash_password::read_password;
use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ferrolite_base::auth::CredentialFile;
use ferrolite_base::auth::password::hash;
use ferrolite_base::text::{escape_controls, suggest};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

pub(in crate::cli) const USER: Command = Command {
    summary: "list, add or remove the users of a site, or change a password",
    operands: "<list|add|password|remove> <site> [name]",
    about: "Changes the users in all folders of a site and in the clients' files, and prints the \
            next steps. It contacts no machine.",
    examples: &[
        ("Add a user who may read, and open the console", "add site reports"),
        ("Add one who may also write", "add -perms query,execute site shop"),
        ("Change a password without a failed request", "password site app"),
        ("Change a password that has leaked", "password -now site app"),
    ],
    flags: &[
        flag("perms", "NAME,...", "The permissions of a new user (default query,ui)."),
        flag("roles", "NAME,...", "The roles of a new user, who then has no default permissions."),
        flag("expires", "DATE", "The last day of a new user, such as 2027-06-30."),
        flag("transaction-mode", "standard|concurrent|exclusive", "The mode of a new user."),
        switch("ask", "Read the password from the terminal or stdin, instead of generating it."),
        switch("now", "Keep the name, and end the old password as soon as the nodes reload."),
    ],
    notes: &[
        "A new password comes with a new name, such as app.v2, so that the old one works until all \
         clients have changed over. Then remove the old name. The user with which nodes join keeps \
         its name.",
    ],
    ..Command::new("user", |args| {
        args.run(parse(args), |(action, site, name)| {
            action(&mut Users::read(Path::new(site))?, args, name)
        })
    })
};

/// The flags that become members of a new user's entry.
const RIGHTS: [&str; 4] = ["perms", "roles", "expires", "transaction-mode"];

type Action = fn(&mut Users, &ParsedArgs, &str) -> Result<i32>;

fn parse<'a>(args: &'a ParsedArgs) -> Result<(Action, &'a str, &'a str)> {
    let operands = &args.line.operands;
    let word = operands.first().map_or("", String::as_str);
    let (action, flags): (Action, Vec<&str>) = match word {
        "list" => (Users::list, Vec::new()),
        "add" => (Users::add, [&RIGHTS[..], &["ask"]].concat()),
        "password" => (Users::change_password, vec!["ask", "now"]),
        "remove" => (Users::remove, Vec::new()),
        _ => {
            let meant = suggest::meant(word, ["list", "add", "password", "remove"].into_iter());
            let hint = meant.map(|it| format!("\nDid you mean 'ferrolite user {it}'?"));
            bail!("user needs list, add, password or remove first{}", hint.unwrap_or_default());
        }
    };
    if let Some((flag, _)) = args.line.flags.iter().find(|(flag, _)| !flags.contains(flag)) {
        bail!("-{flag} cannot be used with {word}");
    }
    match &operands[1..] {
        [site] if word == "list" => Ok((action, site, "")),
        _ if word == "list" => bail!("user list takes <site>"),
        // The error must not repeat what may be a password.
        [site, name] if !name.contains(':') => Ok((action, site, name)),
        [] | [_] => bail!("missing argument: user {word} needs <site> <name>"),
        _ => bail!("user {word} takes only <site> <name>. To choose a password, add -ask"),
    }
}

struct Users {
    site: Site,
    /// One for each folder.
    files: Vec<UsersFile>,
}

impl Users {
    fn read(path: &Path) -> Result<Users> {
        let site = Site::existing(path)?;
        let files = site.folders.iter().map(UsersFile::read).collect::<Result<_>>()?;
        Ok(Users { site, files })
    }

    /// The names in any folder, in the order of the files.
    fn names(&self) -> Vec<String> {
        let mut names: Vec<String> = Vec::new();
        for name in self.files.iter().flat_map(UsersFile::names) {
            if !names.iter().any(|it| it == name) {
                names.push(name.to_owned());
            }
        }
        names
    }

    fn require(&self, name: &str) -> Result<()> {
        let names = self.names();
        let site = self.site.path.display();
        ensure!(
            names.iter().any(|it| it == name),
            "{site} has no user {name}, only {}",
            names.join(", ")
        );
        Ok(())
    }

    fn is_of_nodes(&self, name: &str) -> bool {
        self.site.folders.iter().any(|it| it.flags().is_ok_and(|it| it.text("join-as") == name))
    }

    fn list(&mut self, _: &ParsedArgs, _: &str) -> Result<i32> {
        let mut rows = vec![("name".to_owned(), "permissions".to_owned())];
        for name in self.names() {
            let all = Vec::from_iter(self.files.iter().map(|file| file.user(&name)));
            let user = all.iter().flatten().next().expect("the name is from a file");
            let mut parts = vec![list(user, "perms").join(",")];
            parts.extend(list(user, "roles").iter().map(|role| format!("role {role}")));
            for (key, label) in [("transaction_mode", "mode"), ("expires", "expires")] {
                parts.extend(member(user, key).as_str().map(|it| format!("{label} {it}")));
            }
            parts
                .extend(all.iter().any(|it| *it != all[0]).then(|| "differs between hosts".into()));
            parts.retain(|part| !part.is_empty());
            rows.push((name, parts.join("; ")));
        }
        let width = rows.iter().map(|(name, _)| name.chars().count()).max().unwrap_or(0);
        let lines = rows.iter().map(|(name, rights)| format!("{name:width$}  {rights}"));
        let text =
            lines.map(|line| format!("{}\n", escape_controls(line.trim_end(), &[]))).collect();
        self.warn_of_differences();
        self.site.write(|_| text)
    }

    fn add(&mut self, args: &ParsedArgs, name: &str) -> Result<i32> {
        ensure!(
            name.starts_with(|c: char| c.is_alphanumeric())
                && name.chars().all(|c| c.is_alphanumeric() || "._-@+".contains(c)),
            "invalid name {name:?}: begin with a letter or a digit, and use only those and . _ - @ +"
        );
        if let Some(other) = self.names().iter().find(|it| *it == name || stem(it) == name) {
            bail!("there is already a user {other}: ferrolite user password changes its password");
        }
        let rights = rights(args)?;
        let password = password(args)?;
        let entry = entry(name, &hash(&password)?, &rights);
        let warnings =
            |file: &UsersFile| CredentialFile::parse(file.text.as_bytes()).map(|it| it.warnings);
        for file in &mut self.files {
            let known = warnings(file)?;
            file.add(&entry)?;
            // What a node would only warn of, such as an unknown permission, is a mistake here.
            if let Some(mistake) = warnings(file)?.iter().find(|it| !known.contains(it)) {
                bail!("{mistake}");
            }
        }
        let hosts = Vec::from_iter(self.site.folders.iter().map(|it| it.host.clone()));
        let (script, plain) = self.site.client_texts(&hosts, &format!("{name}:{password}"))?;
        let [env, dotenv] = ["env", "dotenv"].map(|it| self.site.path.join(format!("{name}.{it}")));
        let (shown, plain_shown) = (quoted(&env), quoted(&dotenv));
        self.site.changes.create(env, SECRET, script);
        self.site.changes.create(dotenv, SECRET, plain);
        let after = format!(
            "\nThen the user can log in. The password is in RQLITE_USER of {shown} and {plain_shown}.\n"
        );
        self.write(&format!("The site has the new user {name}, with {rights}."), &after)
    }

    fn remove(&mut self, _: &ParsedArgs, name: &str) -> Result<i32> {
        self.require(name)?;
        ensure!(!self.is_of_nodes(name), "{name} cannot be removed: the nodes join as this user");
        for file in &mut self.files {
            let is_lasting = |name: &str| {
                let expires = file.user(name).and_then(|it| member(it, "expires").as_str());
                expires.is_none_or(|it| it.eq_ignore_ascii_case("never"))
            };
            // One who expires cannot take the place of one who does not.
            let replaces = |it: &str| file.is_admin(it) && (is_lasting(it) || !is_lasting(name));
            ensure!(
                !file.is_admin(name) || file.names().any(|it| it != name && replaces(it)),
                "{name} is the last admin: first add another user with -perms all"
            );
            file.remove(name)?;
        }
        let mut users: Vec<PathBuf> = Vec::new();
        for file in &mut self.site.env_files {
            let login = file.get(Defaults::USER)?;
            users.extend(
                login.filter(|it| password_in(it, name).is_some()).map(|_| file.path.clone()),
            );
        }
        let jobs = Jobs::read(&self.site.path)?;
        users.extend(jobs.filter(|jobs| jobs.logs_in_as(name)).map(|jobs| jobs.path));
        for path in users {
            match EnvFile::is_one(&path) && is_named_after(&path, name) {
                true => self.site.changes.remove(path),
                false => self.site.warnings.push(format!("{} logs in as {name}", path.display())),
            }
        }
        if name == "*" {
            self.site.warnings.push("health checks now need a password for /readyz".to_owned());
        }
        self.write(&format!("The site no longer has the user {name}."), "")
    }

    fn change_password(&mut self, args: &ParsedArgs, name: &str) -> Result<i32> {
        ensure!(name != "*", "* stands for everybody, and has no password");
        let names = self.names();
        let newest = names.iter().filter(|it| stem(it) == stem(name)).max_by_key(|it| version(it));
        // The stem stands for its successor once it has been removed itself.
        let is_gone = name == stem(name) && !names.iter().any(|it| it == name);
        let name = newest.filter(|_| is_gone).map_or(name, String::as_str);
        self.require(name)?;
        let site = quoted(&self.site.path);
        let removal = format!("ferrolite user remove {site} {}", quoted(name));
        let is_of_nodes = self.is_of_nodes(name);
        let new_name = match newest.filter(|newest| *newest != name) {
            _ if is_of_nodes || args.has("now") => name.to_owned(),
            Some(newest) => {
                bail!("{newest} already replaces {name}. Finish that change first: {removal}")
            }
            None => format!("{}.v{}", stem(name), version(name) + 1),
        };
        let password = password(args)?;
        let clients = self.set_logins(name, &new_name, &password)?;
        // A node sends its password when it joins, so that cannot be a hash.
        let stored = if is_of_nodes { password.clone() } else { hash(&password)? };
        self.files.iter_mut().try_for_each(|it| it.set_password(name, &new_name, &stored))?;
        let clients = steps::for_clients(&clients);
        let (first, last) = match new_name == name {
            _ if is_of_nodes => (
                "Only joining and leaving need it, so add or remove no host until all nodes have it.".to_owned(),
                String::new(),
            ),
            true => ("Clients with the old one fail as soon as a node has the new one.".to_owned(), String::new()),
            false => (
                format!("It belongs to the new name {new_name}, and the old one still works as {name}."),
                format!("\nWhen all clients use {new_name}, end the old password:\n    {removal}\n"),
            ),
        };
        self.write(&format!("The site has a new password for {name}. {first}"), &(clients + &last))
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
            let hosts = Vec::from_iter(self.site.folders.iter().map(|it| it.host.clone()));
            let mut paths = [stem(name), new_name]
                .into_iter()
                .map(|it| self.site.path.join(format!("{}.env", it.replace('/', "_"))));
            let path = paths.find(|path| !path.exists());
            let path = path.context(format!(
                "the site's files do not log in as {name}: move {name}.env away"
            ))?;
            let (script, _) = self.site.client_texts(&hosts, &login)?;
            self.site.changes.create(path.clone(), SECRET, script);
            changed.push(path);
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

    fn warn_of_differences(&mut self) {
        let sorted = |file: &UsersFile| {
            let mut entries = Vec::from_iter(file.entries.iter().map(Value::to_string));
            entries.sort();
            entries
        };
        let first = &self.files[0];
        for file in self.files.iter().filter(|file| sorted(file) != sorted(first)) {
            let (one, other) = (first.path.display(), file.path.display());
            self.site
                .warnings
                .push(format!("{one} and {other} differ, but all hosts need the same users"));
        }
    }

    /// Prints `after` behind the steps for the machines.
    fn write(&mut self, summary: &str, after: &str) -> Result<i32> {
        self.warn_of_differences();
        for file in &self.files {
            self.site.changes.replace(file.path.clone(), file.text.clone());
        }
        self.site.write(|site| {
            let updates = steps::updates(site).unwrap_or_default();
            format!(
                "{summary}\n\n{updates}\nWait until each node has logged \"users read again\", which takes a few seconds.\n{after}"
            )
        })
    }
}

/// The members of a new user's entry, apart from its name and password.
fn rights(args: &ParsedArgs) -> Result<String> {
    let mut members = Vec::new();
    for flag in RIGHTS {
        let given = args.line.flags.iter().filter(|(name, _)| *name == flag);
        let words = given.flat_map(|(_, value)| value.unwrap_or_default().split(','));
        let words = Vec::from_iter(words.map(|word| json!(word.trim()).to_string()));
        let value = match (flag, &words[..]) {
            ("perms", []) if !args.has("roles") => r#"["query", "ui"]"#.to_owned(),
            (_, []) => continue,
            ("perms" | "roles", _) => format!("[{}]", words.join(", ")),
            (_, [word]) => word.clone(),
            _ => bail!("-{flag} takes one value"),
        };
        members.push(format!("\"{}\": {value}", flag.replace('-', "_")));
    }
    Ok(members.join(", "))
}

fn password(args: &ParsedArgs) -> Result<String> {
    if args.has("ask") { read_password() } else { Ok(new_password()?) }
}

/// The password in `NAME:PASSWORD`, if it is this user's.
fn password_in<'a>(login: &'a str, name: &str) -> Option<&'a str> {
    login.strip_prefix(name)?.strip_prefix(':')
}

fn is_named_after(path: &Path, name: &str) -> bool {
    path.file_stem().is_some_and(|it| it == name || it == stem(name))
}

fn split(name: &str) -> (&str, u32) {
    let parts = name.rsplit_once(".v").and_then(|(stem, it)| Some((stem, it.parse::<u16>().ok()?)));
    parts.map_or((name, 1), |(stem, version)| (stem, version.into()))
}

fn stem(name: &str) -> &str {
    split(name).0
}

fn version(name: &str) -> u32 {
    split(name).1
}
