//! The files with which the users of a site connect, and the users of a new site.

use super::changes::{CA, SECRET};
use super::env_file::{EnvFile, word};
use super::host::Host;
use super::prometheus::{PROMETHEUS, new_job};
use super::site::Site;
use super::users_file::UsersFile;
use crate::cli::access::Defaults;
use crate::cli::command::quoted;
use anyhow::Result;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ferrolite_base::auth::password::hash;
use ferrolite_base::sys::random;
use std::io;
use std::path::PathBuf;

pub(super) const TOKEN: &str = "FERROLITE_TOKEN";
/// The destination of the backups. It is read from the file, because a variable would outlive the
/// change to another site.
pub(super) const BACKUPS: &str = "FERROLITE_BACKUPS";
pub(super) const ADMIN: &str = "admin.env";

pub(super) fn new_password() -> io::Result<String> {
    random::bytes::<16>().map(hex::encode)
}

pub(super) fn entry(name: &str, password: &str, rights: &str) -> String {
    format!("{{\"username\": \"{name}\", \"password\": \"{password}\", {rights}}}")
}

pub(super) fn urls(hosts: &[Host]) -> String {
    Vec::from_iter(hosts.iter().map(Host::url)).join(",")
}

impl Site {
    /// Writes the clients' files of a new site, and returns the nodes' file of users.
    pub fn create_users(&mut self, hosts: &[Host], backup: Option<&str>) -> Result<String> {
        let mut users = Vec::new();
        for (name, rights) in [
            ("admin", r#""perms": ["all"]"#),
            ("app", r#""perms": ["query", "execute"], "transaction_mode": "exclusive""#),
            ("monitor", r#""perms": ["status", "ready"]"#),
        ] {
            let password = new_password()?;
            users.push(entry(name, &hash(&password)?, rights));
            let (mut script, plain) = self.client_texts(hosts, &format!("{name}:{password}"))?;
            match name {
                "admin" => script.extend(backup.map(backups_line)),
                "app" => self.changes.create(self.path.join("app.dotenv"), SECRET, plain),
                _ => self.changes.create(
                    self.path.join(PROMETHEUS),
                    SECRET,
                    new_job(hosts, &password),
                ),
            }
            self.changes.create(self.path.join(format!("{name}.env")), SECRET, script);
        }
        // A node sends this password when it joins, so it cannot be a hash.
        let rights = r#""perms": ["join", "join-read-only", "remove"]"#;
        users.push(entry("node", &new_password()?, rights));
        users.push(r#"{"username": "*", "perms": ["ready"]}"#.to_owned());
        Ok(format!("[\n  {}\n]\n", users.join(",\n  ")))
    }

    /// Writes the script and the plain assignments of a client, and returns their paths.
    pub fn create_client(
        &mut self,
        name: &str,
        login: &str,
        is_admin: bool,
    ) -> Result<[PathBuf; 2]> {
        let hosts = Vec::from_iter(self.folders.iter().map(|it| it.host.clone()));
        let (mut script, plain) = self.client_texts(&hosts, login)?;
        let flags = self.folders[0].flags()?;
        let backup = Some(flags.text("auto-backup")).filter(|it| is_admin && it.contains("://"));
        script.extend(backup.map(backups_line));
        let paths = self.client_paths(name);
        for (path, text) in paths.iter().zip([script, plain]) {
            self.changes.create(path.clone(), SECRET, text);
        }
        Ok(paths)
    }

    pub fn client_paths(&self, name: &str) -> [PathBuf; 2] {
        ["env", "dotenv"].map(|it| self.path.join(format!("{}.{it}", name.replace('/', "_"))))
    }

    /// The scripts with which an admin of this site logs in.
    fn admin_scripts(&self) -> Vec<PathBuf> {
        let users = self.folders.first().and_then(|it| UsersFile::read(it).ok());
        let is_admin = |file: &EnvFile| -> Option<bool> {
            let login = file.get(Defaults::USER).ok()??;
            let (name, password) = login.split_once(':')?;
            users.as_ref().map(|it| it.is_admin(name) && it.accepts(name, password))
        };
        let others = self.env_files.iter().filter(|it| it.is_script() && !it.path.ends_with(ADMIN));
        let others = others.filter(|it| is_admin(it) == Some(true)).map(|it| it.path.clone());
        Some(self.path.join(ADMIN)).filter(|it| it.exists()).into_iter().chain(others).collect()
    }

    /// The line with which a shell gets the variables of an admin.
    pub fn admin_step(&self) -> String {
        match self.admin_scripts().first() {
            Some(path) => format!(". {}", quoted(path)),
            None => {
                "# Export RQLITE_HOST, FERROLITE_CA_CERT, and the RQLITE_USER of an admin.".into()
            }
        }
    }

    /// A client's variables as a script, and as plain assignments.
    fn client_texts(&self, hosts: &[Host], login: &str) -> Result<(String, String)> {
        let ca = std::path::absolute(self.path.join(CA))?;
        let variables: [(&str, String); 5] = [
            (Defaults::NODE, urls(&hosts[..1])),
            (Defaults::HOSTS, urls(hosts)),
            (Defaults::USER, login.to_owned()),
            (TOKEN, STANDARD.encode(login)),
            (Defaults::CA_CERT, ca.to_string_lossy().into_owned()),
        ];
        let lines = |start: &str| {
            let line = |(name, value): &(&str, String)| {
                format!("{start}{name}={}\n", word(value, start.is_empty()))
            };
            String::from_iter(variables.iter().map(line))
        };
        let script = format!(
            r#"# Source this file for the commands of ferrolite. The token is for libSQL's drivers.
{}# After a move, bash and zsh find ca.pem beside this file.
[ -r "$FERROLITE_CA_CERT" ] || FERROLITE_CA_CERT=$(dirname -- "$(realpath -- "${{BASH_SOURCE:-$0}}")")/ca.pem
"#,
            lines("export ")
        );
        Ok((script, lines("")))
    }

    pub fn changed_env_files(&self) -> Vec<PathBuf> {
        self.env_files.iter().filter(|it| it.is_changed).map(|it| it.path.clone()).collect()
    }

    pub fn tell_admin_of_backups(&mut self, url: &str) -> Result<()> {
        let scripts = self.admin_scripts();
        for file in self.env_files.iter_mut().filter(|it| scripts.contains(&it.path)) {
            file.edit(BACKUPS, |_| Some(url.to_owned()))?;
            if !file.text.contains(BACKUPS) {
                file.text.extend((!file.text.ends_with('\n')).then_some('\n'));
                file.text += &backups_line(url);
                file.is_changed = true;
            }
        }
        Ok(())
    }
}

fn backups_line(url: &str) -> String {
    format!("{BACKUPS}={}\n", quoted(url))
}
