//! The folder of one host. Its `ferrolite.toml` is edited in place, so that the operator's settings
//! and comments stay.

use super::host::Host;
use anyhow::{Context, Result};
use ferrolite_base::config::RawFlags;
use ferrolite_base::config::sources::{FILE_IN_FOLDER, take_file};
use ferrolite_base::text::file::read_text;
use std::path::{Path, PathBuf};
use toml_edit::{Array, DocumentMut, Item, RawString, Value};

/// A folder with this file is no longer part of its site. It stays while its node may read it.
pub(super) const RETIRED: &str = "retired";

pub(super) struct Folder {
    pub path: PathBuf,
    pub host: Host,
    pub text: String,
    /// The text on disk. A new folder has none.
    pub stored: Option<String>,
}

impl Folder {
    pub fn read(path: PathBuf) -> Result<Folder> {
        let file = path.join(FILE_IN_FOLDER);
        let text = read_text(&file).context(file.display().to_string())?;
        let host = Host::parse(flags_of(&path, &text)?.text("http-adv-addr"));
        let host = host.context(format!("{}: http-adv-addr", file.display()))?;
        Ok(Folder { path, host, stored: Some(text.clone()), text })
    }

    pub fn is_new(&self) -> bool {
        self.stored.is_none()
    }

    pub fn flags(&self) -> Result<RawFlags> {
        flags_of(&self.path, &self.text)
    }

    /// The node's ID, and the address by which others join it.
    pub fn id_and_address(&self) -> Result<(String, String)> {
        let flags = self.flags()?;
        let text = |flag: &str| Some(flags.text(flag).to_owned()).filter(|it| !it.is_empty());
        let address = text("raft-adv-addr").unwrap_or_else(|| self.host.raft_address());
        Ok((text("node-id").unwrap_or_else(|| address.clone()), address))
    }

    pub fn set(&mut self, key: &str, value: impl Into<Value>) {
        let mut value: Value = value.into();
        self.edit(|document| match document.get_mut(key).and_then(Item::as_value_mut) {
            Some(old) => {
                *value.decor_mut() = old.decor().clone();
                *old = value;
            }
            None => {
                // The comments at the end may be about the last setting.
                let comments = text_of(Some(document.trailing()));
                document.set_trailing("");
                document.insert(key, Item::Value(value));
                if let Some(mut key) = document.key_mut(key) {
                    key.leaf_decor_mut().set_prefix(comments);
                }
            }
        });
    }

    /// The comments of the setting stay.
    pub fn remove(&mut self, key: &str) {
        self.edit(|document| {
            let mut later = document.iter().map(|(name, _)| name).skip_while(|name| *name != key);
            let next = later.nth(1).map(str::to_owned);
            drop(later);
            let Some((key, item)) = document.remove_entry(key) else { return };
            let mut comments = text_of(key.leaf_decor().prefix());
            let beside = text_of(item.as_value().and_then(|value| value.decor().suffix()));
            if beside.contains('#') {
                comments += &format!("{}\n", beside.trim());
            }
            if let Some(mut next) = next.and_then(|next| document.key_mut(&next)) {
                comments += &text_of(next.leaf_decor().prefix());
                next.leaf_decor_mut().set_prefix(comments);
            } else {
                comments += &text_of(Some(document.trailing()));
                document.set_trailing(comments);
            }
        });
    }

    /// Makes `wanted` the items of a list. Those that it has keep their order and their comments.
    pub fn set_list(&mut self, key: &str, wanted: &[String]) {
        let mut is_array = false;
        self.edit(|document| {
            let Some(array) = document.get_mut(key).and_then(Item::as_array_mut) else { return };
            is_array = true;
            for at in (0..array.len()).rev() {
                if !wanted.iter().any(|it| array.get(at).and_then(Value::as_str) == Some(it)) {
                    remove_item(array, at);
                }
            }
            for item in wanted {
                if !array.iter().any(|it| it.as_str() == Some(item)) {
                    push_item(array, item);
                }
            }
        });
        if !is_array {
            self.set(key, Array::from_iter(wanted));
        }
    }

    fn edit(&mut self, change: impl FnOnce(&mut DocumentMut)) {
        let mut document: DocumentMut = self.text.parse().expect("its flags have been read");
        let before = document.to_string();
        change(&mut document);
        let after = document.to_string();
        if after != before {
            // The library ends all lines with a line feed.
            let is_crlf = self.text.split('\n').next().is_some_and(|it| it.ends_with('\r'));
            let after = after.replace("\r\n", "\n");
            self.text = if is_crlf { after.replace('\n', "\r\n") } else { after };
        }
    }
}

fn text_of(raw: Option<&RawString>) -> String {
    raw.and_then(RawString::as_str).unwrap_or_default().to_owned()
}

/// The comments before an item are its prefix, so they pass to what follows it.
fn remove_item(array: &mut Array, at: usize) {
    let item = array.remove(at);
    let before = text_of(item.decor().prefix());
    let rest = text_of(array.get(at).map_or(Some(array.trailing()), |it| it.decor().prefix()));
    let after = text_of(item.decor().suffix()) + &rest;
    let joined = match after.trim_start_matches([' ', '\t', '\r']).starts_with('\n') {
        true => before.trim_end().to_owned() + &after,
        false if before.contains('\n') || at == 0 => before + after.trim_start(),
        false => after,
    };
    match array.get_mut(at) {
        Some(next) => next.decor_mut().set_prefix(joined),
        None => array.set_trailing(joined),
    }
}

/// In a list with a line for each item, the new one gets a line too.
fn push_item(array: &mut Array, item: &str) {
    let trailing = text_of(Some(array.trailing()));
    let Some(last) = array.iter_mut().last() else { return array.push(item) };
    let before = text_of(last.decor().prefix());
    let after = text_of(last.decor().suffix()) + &trailing;
    last.decor_mut().set_suffix("");
    let (prefix, rest) = match (before.rsplit_once('\n'), after.rsplit_once('\n')) {
        (Some((_, indent)), Some((comments, end))) => {
            (format!("{comments}\n{indent}"), format!("\n{end}"))
        }
        _ => (" ".to_owned(), after.clone()),
    };
    array.push_formatted(Value::from(item).decorated(prefix, ""));
    array.set_trailing(rest);
}

fn flags_of(folder: &Path, text: &str) -> Result<RawFlags> {
    let mut flags = RawFlags::default();
    take_file(&mut flags, &folder.join(FILE_IN_FOLDER).to_string_lossy(), text, Some(folder))?;
    Ok(flags)
}
