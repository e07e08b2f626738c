//! `ferrolite user`: lists, adds and removes the users of a site, and changes a `password`.

mod password;

use super::changes::SET_ASIDE;
use super::clients::entry;
use super::env_file::EnvFile;
use super::folder::RETIRED;
use super::prometheus::Jobs;
use super::site::{Site, entries};
use super::steps;
use super::users_file::{UsersFile, list, member};
use crate::cli::access::Defaults;
use crate::cli::command::{Command, ParsedArgs, flag, quoted, switch};
use anyhow::{Result, bail, ensure};
use ferrolite_base::auth::CredentialFile;
use ferrolite_base::auth::password::hash;
use ferrolite_base::text::{escape_controls, suggest};
use password::{password, stem, version};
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
        ensure!(
            stem(name) == name,
            "invalid name {name:?}: such endings are for changed passwords. Use {}-v{}",
            stem(name),
            version(name)
        );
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
        let is_admin = self.files[0].is_admin(name);
        let paths = self.site.create_client(name, &format!("{name}:{password}"), is_admin)?;
        let [shown, plain_shown] = paths.map(quoted);
        let after = format!(
            "\nThen the user can log in. The password is in RQLITE_USER of {shown} and {plain_shown}.\n"
        );
        self.write(&format!("The site has the new user {name}, with {rights}."), &after)
    }

    fn remove(&mut self, _: &ParsedArgs, name: &str) -> Result<i32> {
        self.require(name)?;
        ensure!(!self.is_of_nodes(name), "{name} cannot be removed: the nodes join as this user");
        let copies = self.copies(name);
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
        for file in &self.site.env_files {
            let login = file.get(Defaults::USER)?;
            users.extend(
                login.filter(|it| password_in(it, name).is_some()).map(|_| file.path.clone()),
            );
        }
        let jobs = Jobs::read(&self.site.path)?;
        users.extend(jobs.filter(|jobs| jobs.logs_in_as(name)).map(|jobs| jobs.path));
        let (removed, others): (Vec<PathBuf>, Vec<PathBuf>) =
            users.into_iter().partition(|it| EnvFile::is_one(it) && is_named_after(it, name));
        removed.iter().for_each(|path| self.site.changes.remove(path.clone()));
        self.site
            .warnings
            .extend(others.iter().map(|it| format!("{} logs in as {name}", it.display())));
        let mut summary = format!("The site no longer has the user {name}.");
        if !removed.is_empty() {
            summary += &format!(" Its files are set aside: {}", steps::listed(&removed));
        }
        for copy in copies {
            summary += &format!("\n{copy} remains, with the same rights and its own password.");
            if version(&copy) < version(name) && !removed.is_empty() {
                summary += &format!(
                    " Copy its files back from the folder in {} that the change of its password made.",
                    quoted(self.site.path.join(SET_ASIDE))
                );
            }
        }
        if name == "*" {
            self.site.warnings.push("health checks now need a password for /readyz".to_owned());
        }
        self.write(&summary, "")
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

    fn warn_of_hosts_left_out(&mut self) -> Result<()> {
        let (site, file) = (quoted(&self.site.path), quoted(&self.files[0].path));
        for host in self.site.absent_hosts()? {
            let id = host.id();
            self.site.warnings.push(format!(
                "{id} has no folder in {site}, so it keeps its old users and passwords: give it \
                 {file}, or run ferrolite retire {site} {id}"
            ));
        }
        for folder in entries(&self.site.path)?.iter().filter(|it| it.join(RETIRED).exists()) {
            self.site.warnings.push(format!(
                "{} is retired, so it keeps its old users and passwords: stop its node, and delete \
                 the folder",
                quoted(folder)
            ));
        }
        Ok(())
    }

    /// Prints `after` behind the steps for the machines.
    fn write(&mut self, summary: &str, after: &str) -> Result<i32> {
        self.warn_of_differences();
        self.warn_of_hosts_left_out()?;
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

/// The password in `NAME:PASSWORD`, if it is this user's.
fn password_in<'a>(login: &'a str, name: &str) -> Option<&'a str> {
    login.strip_prefix(name)?.strip_prefix(':')
}

fn is_named_after(path: &Path, name: &str) -> bool {
    path.file_stem().is_some_and(|it| it == name || it == stem(name))
}
