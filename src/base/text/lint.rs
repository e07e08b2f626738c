//! Likely mistakes that any hand-written configuration can have. No result shows a value, which
//! may be secret.

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use std::collections::HashSet;
use std::fmt;

/// Whether a text begins or ends with a character that nobody sees.
pub fn is_padded(text: &str) -> bool {
    let is_unseen =
        |c: char| c.is_whitespace() || c.is_control() || matches!(c, '\u{200b}' | '\u{feff}');
    text.starts_with(is_unseen) || text.ends_with(is_unseen)
}

/// Whether a text is `$NAME` or `${NAME}`, with the capitals of an environment variable.
pub(crate) fn is_variable(text: &str) -> bool {
    let Some(name) = text.strip_prefix('$') else { return false };
    let name = name.strip_prefix('{').and_then(|name| name.strip_suffix('}')).unwrap_or(name);
    name.starts_with(|c: char| c.is_ascii_uppercase())
        && name.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_')
}

/// JSON has no comments, so people write them as keys.
pub fn is_comment(key: &str) -> bool {
    key.starts_with(['_', '#', '/'])
        || ["comment", "description", "note"].iter().any(|word| key.eq_ignore_ascii_case(word))
}

/// The keys that an object of a JSON document has twice.
pub fn repeated(json: &[u8]) -> Vec<String> {
    let mut found = Vec::new();
    // Whoever reads the document reports its errors.
    let _ = Repeats(&mut found).deserialize(&mut serde_json::Deserializer::from_slice(json));
    found
}

/// A warning for each of them.
pub fn repeated_keys(json: &[u8]) -> Vec<String> {
    let warning = |key| format!("an object has {key:?} twice, and only the last one counts");
    repeated(json).iter().map(warning).collect()
}

struct Repeats<'a>(&'a mut Vec<String>);

impl<'de> DeserializeSeed<'de> for Repeats<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<(), D::Error> {
        value.deserialize_any(self)
    }
}

macro_rules! accept {
    ($($visit:ident($($kind:ty)?)),+) => {
        $(fn $visit<E>(self $(, _: $kind)?) -> Result<(), E> {
            Ok(())
        })+
    };
}

impl<'de> Visitor<'de> for Repeats<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    accept!(visit_unit(), visit_bool(bool), visit_str(&str));
    accept!(visit_i64(i64), visit_u64(u64), visit_f64(f64));

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(Repeats(self.0))?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let mut seen = HashSet::new();
        while let Some(key) = members.next_key::<String>()? {
            self.0.extend(seen.replace(key).filter(|key| !is_comment(key)));
            members.next_value_seed(Repeats(self.0))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_repeated_only_within_one_object() {
        let json =
            br#"[{"a": 1.5, "b": {"a": null, "c": true, "c": -1}}, {"a": "", "_": 1, "_": 2}]"#;
        assert_eq!(
            repeated_keys(json),
            [r#"an object has "c" twice, and only the last one counts"#]
        );
    }
}
