//! A client's variables: a script (`NAME.env`) or plain assignments (`NAME.dotenv`, `.env`).
//! Only values are edited, so that all else stays.

use crate::cli::access::Defaults;
use crate::cli::command::quoted;
use anyhow::{Context, Result, bail};
use ferrolite_base::text::file::read_text;
use std::ops::Range;
use std::path::{Path, PathBuf};

#[derive(Clone)]
pub(super) struct EnvFile {
    pub path: PathBuf,
    pub text: String,
    pub is_changed: bool,
    /// The variables whose values a shell computes. They are not edited.
    pub computed: Vec<&'static str>,
}

impl EnvFile {
    pub fn is_one(path: &Path) -> bool {
        path.is_file() && (is_plain(path) || path.extension().is_some_and(|it| it == "env"))
    }

    pub fn is_script(&self) -> bool {
        !is_plain(&self.path)
    }

    pub fn read(path: PathBuf) -> Result<EnvFile> {
        let text = read_text(&path).context(path.display().to_string())?;
        Ok(EnvFile { path, text, is_changed: false, computed: Vec::new() })
    }

    /// Gives each assignment of a variable the value that `change` returns, if it returns one.
    pub fn edit(
        &mut self,
        name: &'static str,
        mut change: impl FnMut(&str) -> Option<String>,
    ) -> Result<()> {
        let is_plain = is_plain(&self.path);
        let mut text = String::new();
        let line_end = if self.text.contains('\n') { '\n' } else { '\r' };
        for (number, line) in (1..).zip(self.text.split_inclusive(line_end)) {
            let mut line = line.to_owned();
            let place = || format!("{}: line {number}", self.path.display());
            match value_of(&line, name, is_plain).with_context(place)? {
                Some((range, Some(old))) => {
                    if let Some(new) = change(&old).filter(|new| *new != old) {
                        let word = match line[range.clone()].chars().next() {
                            // Quotes that the old value did not need are the operator's style.
                            Some(mark @ ('"' | '\'')) if is_bare(&new) && is_bare(&old) => {
                                format!("{mark}{new}{mark}")
                            }
                            _ => word(&new, is_plain),
                        };
                        line.replace_range(range, &word);
                        self.is_changed = true;
                    }
                }
                Some((_, None)) => self.computed.push(name),
                None => {}
            }
            text += &line;
        }
        self.text = text;
        Ok(())
    }

    /// The last value of a variable, unless that is empty or computed.
    pub fn get(&self, name: &'static str) -> Result<Option<String>> {
        let mut found = None;
        self.clone().edit(name, |value| {
            found = Some(value.to_owned());
            None
        })?;
        Ok(found.filter(|it| !it.is_empty()))
    }

    /// The URLs of the nodes that it names.
    pub fn urls(&self) -> Result<Vec<String>> {
        let values = [self.get(Defaults::NODE)?, self.get(Defaults::HOSTS)?];
        let urls = values.iter().flatten().flat_map(|it| it.split(','));
        Ok(urls.map(|it| it.trim().to_owned()).collect())
    }
}

fn is_plain(path: &Path) -> bool {
    path.ends_with(".env") || path.extension().is_some_and(|it| it == "dotenv")
}

fn is_bare(value: &str) -> bool {
    value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-:,=+@[]".contains(&byte))
}

/// Writes a value. It gets quotes only if it needs them, because `docker --env-file` keeps them.
pub(super) fn word(value: &str, is_plain: bool) -> String {
    match is_plain {
        _ if is_bare(value) => value.to_owned(),
        true if is_bare(&value.replace(['!', '%', '*', '?', '^'], "")) => value.to_owned(),
        true => format!("'{}'", value.replace('\'', r"\'")),
        false => quoted(value),
    }
}

/// The place of the value if the line assigns `name`, and the value unless it is computed.
fn value_of(
    line: &str,
    name: &str,
    is_plain: bool,
) -> Result<Option<(Range<usize>, Option<String>)>> {
    let start = line.trim_start();
    let start = start.strip_prefix("export").map_or(start, str::trim_start);
    let assigned = start.strip_prefix(name).and_then(|it| it.trim_start().strip_prefix('='));
    let Some(rest) = assigned else { return Ok(None) };
    let rest = if is_plain { rest.trim_start_matches([' ', '\t']) } else { rest };
    let at = line.len() - rest.len();
    let mut value = String::new();
    let mut open: Option<char> = None;
    let mut chars = rest.char_indices().peekable();
    let mut end = rest.len();
    while let Some((index, c)) = chars.next() {
        match (open, c) {
            (None, ';') | (None, '\t' | '\n' | '\r' | ' ') if c != ';' || !is_plain => {
                end = index;
                break;
            }
            (None, '"' | '\'') if !is_plain || index == 0 => open = Some(c),
            (Some(mark), _) if mark == c => open = None,
            (None | Some('"'), '$' | '`') => return Ok(Some((at..at, None))),
            (_, '\\') => {
                let escapes = |(_, next): &(usize, char)| match open {
                    None => !is_plain,
                    Some('"') => "\"\\$`".contains(*next),
                    // The last quote closes the value, even after a backslash.
                    Some(_) => is_plain && *next == '\'' && rest[index + 2..].contains('\''),
                };
                value.push(chars.next_if(escapes).map_or(c, |(_, next)| next));
            }
            _ => value.push(c),
        }
    }
    if open.is_some() {
        bail!("the value of {name} lacks its closing quote");
    }
    Ok(Some((at..at + end, Some(value))))
}
