//! Reads JSON configuration into types that derive `Deserialize`. Unlike with `serde_json` alone,
//! a key that is missing or `null` has the empty value of its type, as in Go; an array is no
//! struct; and an error names the key but never its value, which may be secret.

use super::duration;
use serde::Deserialize;
use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{self, DeserializeOwned, Deserializer, IntoDeserializer, Visitor};
use serde_json::{Map, Value};
use std::fmt::Display;
use std::time::Duration;

pub type Object = Map<String, Value>;
type Result<T, E = SettingsError> = std::result::Result<T, E>;

/// Why a configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error(transparent)]
    Syntax(#[from] serde_json::Error),
    #[error("unknown key {key:?}: the keys are {}", .known.join(", "))]
    UnknownKey { key: String, known: Vec<String> },
    #[error("{key:?} must be {expected}")]
    WrongType { key: String, expected: &'static str },
    #[error("invalid {key}{hint}")]
    WrongValue { key: String, hint: String },
    #[error("{0}")]
    Invalid(String),
    /// `context` usually names a file.
    #[error("{context}: {cause}")]
    In { context: String, cause: Box<dyn std::error::Error + Send + Sync> },
}

impl SettingsError {
    pub fn invalid(reason: impl Into<String>) -> Self {
        Self::Invalid(reason.into())
    }

    pub fn within(
        context: impl Display,
        cause: impl Into<Box<dyn std::error::Error + Send + Sync>>,
    ) -> Self {
        Self::In { context: context.to_string(), cause: cause.into() }
    }

    fn at(mut self, name: &str) -> Self {
        if let Self::WrongType { key, .. } | Self::WrongValue { key, .. } = &mut self {
            name.clone_into(key);
        }
        self
    }
}

/// For callers whose errors are texts.
impl From<SettingsError> for String {
    fn from(error: SettingsError) -> String {
        error.to_string()
    }
}

impl de::Error for SettingsError {
    fn custom<T: Display>(reason: T) -> Self {
        Self::Invalid(reason.to_string())
    }

    fn invalid_value(_: de::Unexpected<'_>, expected: &dyn de::Expected) -> Self {
        Self::WrongValue { key: String::new(), hint: format!(": it must be {expected}") }
    }

    fn unknown_field(key: &str, known: &[&str]) -> Self {
        Self::UnknownKey { key: key.into(), known: known.iter().map(|&key| key.into()).collect() }
    }
}

/// Whether the case of keys matters. If it does not, the exact spelling wins over others.
#[derive(Clone, Copy, PartialEq)]
pub enum Case {
    Exact,
    Any,
}

/// Of a repeated key, the last value counts.
pub fn parse_object(text: &str) -> Result<Object> {
    match serde_json::from_str(text)? {
        Value::Object(keys) => Ok(keys),
        _ => Err(SettingsError::invalid("the configuration must be a JSON object")),
    }
}

pub fn from_value<T: DeserializeOwned>(value: &Value, case: Case) -> Result<T> {
    serde_path_to_error::deserialize(Input(value, case)).map_err(|error| {
        let key = error.path().iter().next_back().map(ToString::to_string);
        error.into_inner().at(&key.unwrap_or_default())
    })
}

pub fn from_object<T: DeserializeOwned>(keys: &Object) -> Result<T> {
    from_value(&Value::Object(keys.clone()), Case::Exact)
}

/// One value, whatever is wrong with the others.
pub fn get<T: DeserializeOwned>(keys: &Object, key: &str) -> Result<T> {
    from_value(keys.get(key).unwrap_or(&Value::Null), Case::Exact).map_err(|error| error.at(key))
}

/// A text that counts as missing if it is empty.
#[derive(Default, Deserialize)]
#[serde(from = "String")]
pub struct Text(pub Option<String>);

impl From<String> for Text {
    fn from(text: String) -> Text {
        Text(Some(text).filter(|text| !text.is_empty()))
    }
}

/// A positive duration, as a text such as `1h30m` or `7d`, or as a number of nanoseconds.
pub struct Time(pub Duration);

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Time, D::Error> {
        let ns = match Value::deserialize(input)? {
            Value::String(text) => duration::parse_setting_ns(&text).ok(),
            Value::Number(ns) => ns.as_i64(),
            _ => return Err(de::Error::custom("invalid duration")),
        };
        match ns {
            Some(ns @ 1..) => Ok(Time(Duration::from_nanos(ns.unsigned_abs()))),
            _ => Err(de::Error::invalid_value(de::Unexpected::Unit, &"a time such as \"1h30m\"")),
        }
    }
}

struct Input<'a>(&'a Value, Case);

impl Input<'_> {
    fn or_empty<T: Default>(&self, found: Option<T>, expected: &'static str) -> Result<T> {
        let wrong_type = SettingsError::WrongType { key: String::new(), expected };
        found.or(self.0.is_null().then(T::default)).ok_or(wrong_type)
    }
}

impl<'de> Deserializer<'de> for Input<'de> {
    type Error = SettingsError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        // The original error quotes the value.
        let invalid = |_| SettingsError::WrongValue { key: String::new(), hint: String::new() };
        self.0.deserialize_any(visitor).map_err(invalid)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_bool(self.or_empty(self.0.as_bool(), "true or false")?)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_str(self.or_empty(self.0.as_str(), "a text")?)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let items = self.0.as_array().filter(|items| items.iter().all(Value::is_string));
        let items = self.or_empty(items.map(Vec::as_slice), "a list of texts")?;
        visitor.visit_seq(SeqDeserializer::new(items.iter().filter_map(Value::as_str)))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        let keys = self.0.as_object();
        let keys =
            keys.ok_or(SettingsError::WrongType { key: String::new(), expected: "an object" })?;
        visitor.visit_map(MapDeserializer::new(members(keys, fields, self.1).into_iter()))
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str bytes byte_buf unit unit_struct
        newtype_struct tuple tuple_struct map enum identifier ignored_any
    }
}

impl<'de> IntoDeserializer<'de, SettingsError> for Input<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// The unknown keys, which a struct may refuse, and then all `fields`.
fn members<'a>(keys: &'a Object, fields: &[&'a str], case: Case) -> Vec<(&'a str, Input<'a>)> {
    let unknown = keys.iter().map(|(key, value)| (key.as_str(), value));
    let unknown = unknown.filter(|(key, _)| !fields.contains(key));
    let known = fields.iter().map(|&field| {
        let similar =
            keys.iter().find(|(key, _)| case == Case::Any && key.eq_ignore_ascii_case(field));
        (field, keys.get(field).or(similar.map(|(_, value)| value)).unwrap_or(&Value::Null))
    });
    unknown.chain(known).map(|(key, value)| (key, Input(value, case))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[derive(Deserialize)]
    struct Keys {
        token: Text,
        on: bool,
        count: Option<u8>,
        names: Vec<String>,
        delay: Option<Time>,
        inner: Option<Box<Keys>>,
    }

    #[test]
    fn null_is_missing_and_the_exact_spelling_wins() {
        let value = json!({"ON": true, "Token": "a", "token": "b", "count": null, "names": null,
            "delay": 5, "inner": {"token": ""}, "other": 1.5});
        let keys: Keys = from_value(&value, Case::Any).expect("valid");
        assert_eq!((keys.on, keys.token.0.as_deref(), keys.count), (true, Some("b"), None));
        assert_eq!(keys.delay.map(|delay| delay.0), Some(Duration::from_nanos(5)));
        assert!(keys.names.is_empty() && keys.inner.is_some_and(|inner| inner.token.0.is_none()));
        assert!(!from_value::<Keys>(&value, Case::Exact).expect("valid").on);
    }

    #[test]
    fn an_error_names_the_key_and_not_the_value() {
        for (value, expected) in [
            (json!({"token": 1234}), r#""token" must be a text"#),
            (json!({"inner": {"on": "s3cret"}}), r#""on" must be true or false"#),
            (json!({"inner": ["s3cret"]}), r#""inner" must be an object"#),
            (json!({"names": ["s3cret", null]}), r#""names" must be a list of texts"#),
            (json!({"count": "s3cret"}), "invalid count"),
            (json!({"count": 1234}), "invalid count"),
            (json!({"delay": "s3cret"}), r#"invalid delay: it must be a time such as "1h30m""#),
        ] {
            let error = from_value::<Keys>(&value, Case::Exact).err().expect(expected);
            assert_eq!(error.to_string(), expected);
        }
        let error = parse_object(r#""{\"token\": \"s3cret\"}""#).expect_err("encoded twice");
        assert_eq!(error.to_string(), "the configuration must be a JSON object");
    }
}
