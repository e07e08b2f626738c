//! The files with which the users of a site connect, and the users of a new site.

use super::changes::{CA, SECRET};
use super::env_file::word;
use super::host::Host;
use super::prometheus::{PROMETHEUS, new_job};
use super::site::Site;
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
/// The destination of the backups. Nodes ignore it, so that none adds its backups by mistake.
pub(super) const BACKUPS: &str = "FERROLITE_BACKUPS";
pub(super) const ADMIN: &str = "admin.env";

pub(super) fn new_password() -> io::Result<String> {
    random::bytes::<16>().map(hex::encode)
}

pub(super) fn entry(name: &str, password: &str, rights: &str) -> String {
    format!("{{\"username\": \"{name}\", \"password\": \"{password}\", {rights}}}")
}

pub(super) fn url(host: &Host) -> String {
    format!("https://{}", host.http_address())
}

pub(super) fn urls(hosts: &[Host]) -> String {
    Vec::from_iter(hosts.iter().map(url)).join(",")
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

    /// A client's variables as a script, and as plain assignments.
    pub fn client_texts(&self, hosts: &[Host], login: &str) -> Result<(String, String)> {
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
        for file in self.env_files.iter_mut().filter(|it| it.path.ends_with(ADMIN)) {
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
    format!("export {BACKUPS}={}\n", quoted(url))
}
