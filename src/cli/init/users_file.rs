//! A host's file of users. Entries and values are edited in its text, so that all else stays.

use super::folder::Folder;
use anyhow::{Context, Result, ensure};
use ferrolite_base::auth::CredentialFile;
use ferrolite_base::auth::password::Password;
use ferrolite_base::text::file::read_text;
use serde::de::IgnoredAny;
use serde_json::{Deserializer, Value, json};
use std::ops::Range;
use std::path::PathBuf;

pub(super) struct UsersFile {
    pub path: PathBuf,
    /// It is always valid.
    pub text: String,
    /// The users and the roles.
    pub entries: Vec<Value>,
}

/// A member of an entry. Nodes read its key in any case.
pub(super) fn member<'a>(entry: &'a Value, key: &str) -> &'a Value {
    let mut members = entry.as_object().into_iter().flatten();
    members.find(|(name, _)| name.eq_ignore_ascii_case(key)).map_or(&Value::Null, |it| it.1)
}

/// The texts in a member that is a list.
pub(super) fn list<'a>(entry: &'a Value, key: &str) -> Vec<&'a str> {
    member(entry, key).as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

impl UsersFile {
    pub fn read(folder: &Folder) -> Result<UsersFile> {
        let path = PathBuf::from(folder.flags()?.text("auth"));
        ensure!(
            path.starts_with(&folder.path),
            "{} has no file of users: put it there, and set auth = \"users.json\"",
            folder.path.display()
        );
        let text = read_text(&path).context(path.display().to_string())?;
        let mut file = UsersFile { path, text: String::new(), entries: Vec::new() };
        file.take(text)?;
        Ok(file)
    }

    /// Takes a text only if a node would.
    fn take(&mut self, text: String) -> Result<()> {
        CredentialFile::parse(text.as_bytes()).context(self.path.display().to_string())?;
        self.entries = serde_json::from_str(&text)?;
        self.text = text;
        Ok(())
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.entries.iter().filter_map(|entry| member(entry, "username").as_str())
    }

    /// Of several entries with one name, the last is valid.
    fn position(&self, name: &str) -> Option<usize> {
        self.entries.iter().rposition(|entry| member(entry, "username") == name)
    }

    pub fn user(&self, name: &str) -> Option<&Value> {
        self.position(name).map(|at| &self.entries[at])
    }

    /// Whether two users differ only in name and password.
    pub fn are_alike(&self, one: &str, other: &str) -> bool {
        let rights = |name: &str| {
            let mut members = self.user(name)?.as_object()?.clone();
            members.retain(|key, _| !["username", "password"].contains(&&*key.to_lowercase()));
            Some(members)
        };
        rights(one).is_some_and(|it| Some(it) == rights(other))
    }

    pub fn accepts(&self, name: &str, password: &str) -> bool {
        let stored = self.user(name).and_then(|user| member(user, "password").as_str());
        match stored.and_then(|text| Password::parse(text.to_owned()).ok()) {
            Some(Password::Plain(plain)) => plain == password,
            Some(Password::Hashed(hash)) => hash.fits(password),
            None => false,
        }
    }

    /// Whether the user can log in and has the permission `all`, by itself or by a role.
    pub fn is_admin(&self, name: &str) -> bool {
        let Some(user) = self.user(name) else { return false };
        let roles = list(user, "roles");
        let is_role =
            |it: &&Value| member(it, "role").as_str().is_some_and(|it| roles.contains(&it));
        let mut sources = self.entries.iter().filter(is_role).chain([user]);
        member(user, "password").is_string() && sources.any(|it| list(it, "perms").contains(&"all"))
    }

    /// Appends the text of an entry.
    pub fn add(&mut self, entry: &str) -> Result<()> {
        self.insert(self.entries.len(), entry)
    }

    fn insert(&mut self, at: usize, entry: &str) -> Result<()> {
        let spans = spans(&self.text);
        let mut text = self.text.clone();
        match at.checked_sub(1).map(|before| &spans[before]) {
            Some(before) => {
                let indent = &self.text[self.text[..before.start].trim_end().len()..before.start];
                text.insert_str(before.end, &format!(",{indent}{entry}"));
            }
            None => text = text.replacen('[', &format!("[\n  {entry}\n"), 1),
        }
        self.take(text)
    }

    /// Removes all entries of the user.
    pub fn remove(&mut self, name: &str) -> Result<()> {
        while let Some(at) = self.position(name) {
            let spans = spans(&self.text);
            let range = match (at.checked_sub(1), spans.get(at + 1)) {
                (Some(before), _) => spans[before].end..spans[at].end,
                (None, Some(next)) => spans[at].start..next.start,
                (None, None) => spans[at].clone(),
            };
            let mut text = self.text.clone();
            text.replace_range(range, "");
            self.take(text)?;
        }
        Ok(())
    }

    /// With another name, the user stays as it is, and a copy gets that name and the password.
    pub fn set_password(&mut self, name: &str, new_name: &str, password: &str) -> Result<()> {
        let at = self.position(name).context(format!("{} lacks {name}", self.path.display()))?;
        let span = spans(&self.text).swap_remove(at);
        let entry = with_member(&self.text[span.clone()], "password", password);
        if new_name != name {
            return self.insert(at + 1, &with_member(&entry, "username", new_name));
        }
        let mut text = self.text.clone();
        text.replace_range(span, &entry);
        self.take(text)
    }
}

fn with_member(entry: &str, key: &str, value: &str) -> String {
    let spans = spans(entry);
    let is_it = |name: &Range<usize>| {
        let name = serde_json::from_str::<String>(&entry[name.clone()]);
        name.is_ok_and(|name| name.eq_ignore_ascii_case(key))
    };
    let mut text = entry.to_owned();
    match spans.as_chunks().0.iter().rfind(|[name, _]| is_it(name)) {
        Some([_, old]) => text.replace_range(old.clone(), &json!(value).to_string()),
        None => {
            let end = spans.last().expect("a user has a name").end;
            text.insert_str(end, &format!(", {}: {}", json!(key), json!(value)));
        }
    }
    text
}

/// The places of the items of a valid array, or of the keys and values of an object.
fn spans(json: &str) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    let mut rest = json.trim_start().get(1..).unwrap_or_default();
    loop {
        rest = rest.trim_start_matches([' ', '\t', '\r', '\n', ',', ':']);
        let mut values = Deserializer::from_str(rest).into_iter::<IgnoredAny>();
        let Some(Ok(_)) = values.next() else { return found };
        let start = json.len() - rest.len();
        rest = &rest[values.byte_offset()..];
        found.push(start..json.len() - rest.len());
    }
}
