//! Puts the values of variables into a file that names a destination.

use ferrolite_base::text::expand::{self, expand_strictly};
use ferrolite_base::text::json_config::{SettingsError, parse_object};

/// With a part of these left out, a cluster would store and seek its backups in another place.
const NAMING_KEYS: [&str; 4] = ["bucket", "path", "dir", "name"];
/// Stands around the name of a variable without a value. It is a noncharacter of Unicode.
const GAP: char = '\u{ffff}';

pub(crate) fn expand(text: &str) -> Result<String, SettingsError> {
    let expanded = expand_strictly(text)?;
    let Some((key, name)) = first_gap(text, |name| std::env::var(name).ok()) else {
        return Ok(expanded);
    };
    Err(SettingsError::Invalid(format!(
        "the variable {name} in {key:?} is not set or empty, which would name another destination. \
         Give it a value, or take it out of the file"
    )))
}

/// A key that names the destination, and a variable in it that has no value.
fn first_gap(text: &str, value_of: impl Fn(&str) -> Option<String>) -> Option<(String, String)> {
    let marked = expand::expand(text, |name| {
        value_of(name).filter(|it| !it.is_empty()).or_else(|| Some(format!("{GAP}{name}{GAP}")))
    });
    let keys = parse_object(&marked).ok()?;
    keys.get("sub")?.as_object()?.iter().find_map(|(key, value)| {
        let name = value.as_str()?.split(GAP).nth(1)?;
        let is_naming = NAMING_KEYS.iter().any(|it| it.eq_ignore_ascii_case(key));
        is_naming.then(|| (key.clone(), name.to_owned()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_name_of_the_destination_needs_all_its_variables() {
        let value_of = |name: &str| (name != "UNSET").then(|| name.replace("EMPTY", ""));
        for (sub, gap) in [
            (r#""bucket": "b", "path": "$UNSET""#, Some(("path", "UNSET"))),
            (r#""dir": "/nas/${EMPTY}/shop""#, Some(("dir", "EMPTY"))),
            (r#""name": "$SET-$EMPTY.gz""#, Some(("name", "EMPTY"))),
            (r#""bucket": "$SET", "path": "$$UNSET", "name": """#, None),
            (r#""endpoint": "$UNSET", "access_key_id": "$EMPTY""#, None),
        ] {
            let found = first_gap(&format!(r#"{{"sub": {{{sub}}}}}"#), value_of);
            assert_eq!(found.as_ref().map(|(key, name)| (&**key, &**name)), gap, "{sub}");
        }
    }
}
