//! Puts the values of variables into the text of a configuration file.

use super::json_config::SettingsError;
use std::cell::RefCell;

/// Replaces every `$NAME` and `${NAME}` by its value, and `$$` by one dollar sign. A name that
/// `value_of` does not know becomes empty. A dollar sign before anything else stays.
pub fn expand(text: &str, value_of: impl Fn(&str) -> Option<String>) -> String {
    replace(text, |name, _| value_of(name))
}

/// `value_of` also gets the message of `${NAME:?message}`, which may be empty.
fn replace(text: &str, mut value_of: impl FnMut(&str, Option<&str>) -> Option<String>) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('$') {
        out.push_str(before);
        if let Some(after) = after.strip_prefix('$') {
            out.push('$');
            rest = after;
            continue;
        }
        let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let braced = after.strip_prefix('{').and_then(|after| after.split_once('}'));
        let required = braced.and_then(|(inner, _)| inner.split_once(":?"));
        let required = required.filter(|(name, _)| name.chars().all(is_part));
        let (name, behind) = braced
            .map(|(inner, behind)| (required.map_or(inner, |(name, _)| name), behind))
            .filter(|(name, _)| name.chars().all(is_part))
            .unwrap_or_else(|| after.split_at(after.find(|c| !is_part(c)).unwrap_or(after.len())));
        if name.is_empty() {
            out.push('$');
            rest = after;
        } else {
            out.push_str(&value_of(name, required.map(|(_, message)| message)).unwrap_or_default());
            rest = behind;
        }
    }
    out + rest
}

/// [`expand`] with the environment of this process.
pub fn expand_env(text: &str) -> String {
    expand(text, |name| std::env::var(name).ok())
}

/// Like [`expand_env`], for a JSON document. A name without a value may only be a whole text, such
/// as `"$KEY"`: that is a key that was not given. Elsewhere it is an error, because `"$DISK/app"`
/// would send backups to another destination.
///
/// # Errors
/// The first name that has none, for the operator.
pub fn expand_strictly(text: &str) -> Result<String, SettingsError> {
    expand_all(text, |name| std::env::var(name).ok())
}

/// As in Compose, `${NAME:?}` and `${NAME:?message}` need a value that is not empty.
///
/// # Errors
/// The first such name that has none.
pub fn require_values(
    text: &str,
    value_of: impl Fn(&str) -> Option<String>,
) -> Result<(), SettingsError> {
    let mut error = None;
    replace(text, |name, message| {
        let message = message.filter(|_| value_of(name).is_none_or(|value| value.is_empty()))?;
        let colon = if message.is_empty() { "" } else { ": " };
        error.get_or_insert(format!(
            "the variable {name} is required, but is not set or empty{colon}{message}"
        ));
        None
    });
    error.map_or(Ok(()), |text| Err(SettingsError::Invalid(text)))
}

fn expand_all(
    text: &str,
    value_of: impl Fn(&str) -> Option<String>,
) -> Result<String, SettingsError> {
    require_values(text, &value_of)?;
    let missing = RefCell::new(None);
    let expanded = expand(text, |name| {
        let value = value_of(name);
        let is_whole_text = || {
            [format!("\"${name}\""), format!("\"${{{name}}}\"")].iter().any(|t| text.contains(t))
        };
        if value.is_none() && !is_whole_text() {
            missing.borrow_mut().get_or_insert_with(|| name.to_owned());
        }
        value
    });
    match missing.into_inner() {
        None => Ok(expanded),
        Some(name) => Err(SettingsError::Invalid(format!(
            "the variable {name} is not set in the environment (write $$ for a dollar sign)"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::expand;

    fn expand_all(text: &str, value_of: fn(&str) -> Option<String>) -> Result<String, String> {
        Ok(super::expand_all(text, value_of)?)
    }

    #[test]
    fn variables_are_replaced() {
        let value_of = |name: &str| match name {
            "TOKEN" => Some("s3$cret".to_owned()),
            "a_1" => Some("x".to_owned()),
            _ => None,
        };
        for (text, expected) in [
            ("", ""),
            ("no variable", "no variable"),
            (r#"{"token":"$TOKEN"}"#, r#"{"token":"s3$cret"}"#),
            ("${TOKEN}s $a_1.$a_1", "s3$crets x.x"),
            ("$NONE-${NONE}-", "--"),
            ("p$$a_1 $$$a_1", "p$a_1 $x"),
            ("5$ $. ${ ${} ü$", "5$ $. ${ ${} ü$"),
        ] {
            assert_eq!(expand(text, value_of), expected, "{text}");
        }
    }

    #[test]
    fn a_required_variable_needs_a_value_that_is_not_empty() {
        let value_of = |name: &str| (name != "UNSET").then(|| name.replace("EMPTY", ""));
        let expanded = expand_all("${A:?}/${B:?name it}/$${EMPTY:?}/${:?}", value_of);
        assert_eq!(expanded.as_deref(), Ok("A/B/${EMPTY:?}/${:?}"));
        for (text, end) in [(r#""${UNSET:?}""#, "or empty"), ("a/${EMPTY:?name it}", ": name it")] {
            let error = expand_all(text, value_of).expect_err(text);
            assert!(error.contains("is required") && error.ends_with(end), "{error}");
        }
    }

    #[test]
    fn a_variable_without_a_value_is_named() {
        let value_of = |name: &str| (name == "EMPTY").then(String::new);
        assert_eq!(expand_all("$EMPTY$$x", value_of).as_deref(), Ok("$x"));
        assert_eq!(expand_all(r#"["$KEY", "${ID}"]"#, value_of).as_deref(), Ok(r#"["", ""]"#));
        let error = expand_all("$EMPTY ${NAS}/$DIR", value_of).expect_err("two are missing");
        assert!(error.contains("the variable NAS is not set"), "{error}");
    }
}
