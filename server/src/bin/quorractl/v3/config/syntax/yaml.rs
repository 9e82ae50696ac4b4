//! Reads YAML 1.2, and writes what both YAML 1.1 and 1.2 read back unchanged.

use std::cell::Cell;
use std::fmt;

use serde::de::{self, DeserializeSeed, VariantAccess};
use serde::{Deserialize, Serialize};
use yaml_serde::{Deserializer, Value};

use super::{SyntaxError, without_value};

/// The most memory that a text may need once its aliases are expanded.
const EXPANDED_BYTES_MAX: usize = 64 << 20;

impl From<yaml_serde::Error> for SyntaxError {
    fn from(error: yaml_serde::Error) -> Self {
        let mut problem = without_value(&error.to_string()).to_owned();
        if let Some(location) = error.location().filter(|_| !problem.contains(" at line ")) {
            problem += &format!(" at line {}", location.line());
        }
        Self { format: "YAML", problem }
    }
}

pub(super) fn documents(text: &str) -> Result<Vec<Value>, SyntaxError> {
    let (text, room) = (text.trim_start_matches('\u{feff}'), Cell::new(EXPANDED_BYTES_MAX));
    Deserializer::from_str(text).try_for_each(|document| Budget(&room).deserialize(document))?;
    Deserializer::from_str(text).map(|document| Ok(Value::deserialize(document)?)).collect()
}

/// One document, with its merge keys applied.
pub(crate) fn parse(text: &str) -> Result<Value, SyntaxError> {
    let mut documents = documents(text)?.into_iter().filter(|it| !it.is_null());
    let mut value = documents.next().unwrap_or_default();
    if documents.next().is_some() {
        return Err(SyntaxError {
            format: "one YAML document",
            problem: "give each its own key".into(),
        });
    }
    merge(&mut value)?;
    Ok(value)
}

/// Applies merge keys (`<<`), innermost first, because the YAML library ignores a `<<` within a merged
/// mapping.
fn merge(value: &mut Value) -> Result<(), yaml_serde::Error> {
    match value {
        Value::Mapping(entries) => entries.values_mut().try_for_each(merge)?,
        Value::Sequence(items) => items.iter_mut().try_for_each(merge)?,
        _ => {}
    }
    value.apply_merge()
}

/// Visits a document without building it, and counts down the bytes that it would need.
#[derive(Clone, Copy)]
struct Budget<'a>(&'a Cell<usize>);

impl Budget<'_> {
    fn spend<E: de::Error>(self, bytes: usize) -> Result<(), E> {
        let left = self.0.get().checked_sub(bytes).map(|left| self.0.set(left));
        left.ok_or_else(|| {
            E::custom(format!("it expands to more than {} MiB", EXPANDED_BYTES_MAX >> 20))
        })
    }
}

impl<'de> DeserializeSeed<'de> for Budget<'_> {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, node: D) -> Result<(), D::Error> {
        self.spend(size_of::<Value>())?;
        node.deserialize_any(self)
    }
}

macro_rules! accept {
    ($($method:ident($($value:ty)?)),*) => {
        $(fn $method<E>(self $(, _: $value)?) -> Result<(), E> {
            Ok(())
        })*
    };
}

impl<'de> de::Visitor<'de> for Budget<'_> {
    type Value = ();

    accept!(
        visit_unit(),
        visit_none(),
        visit_bool(bool),
        visit_i64(i64),
        visit_u64(u64),
        visit_f64(f64)
    );

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<(), E> {
        self.spend(text.len())
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(self)?.is_some() {}
        Ok(())
    }

    fn visit_map<A: de::MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        while entries.next_entry_seed(self, self)?.is_some() {}
        Ok(())
    }

    fn visit_enum<A: de::EnumAccess<'de>>(self, tagged: A) -> Result<(), A::Error> {
        tagged.variant_seed(self)?.1.newtype_variant_seed(self)
    }
}

/// Block style without a final newline. A scalar takes one line, so it fits at any indentation.
///
/// The library's writer leaves `no` and `22:22` unquoted, which YAML 1.1 reads as false and as a number.
pub(crate) fn print(value: &impl Serialize) -> Result<String, SyntaxError> {
    Ok(node(&yaml_serde::to_value(value)?))
}

fn node(value: &Value) -> String {
    let indented = |value| node(value).replace('\n', "\n  ");
    let entry = |(key, value)| {
        let (name, separator) = (indented(key), if is_block(value) { "\n  " } else { " " });
        // YAML allows `key: value` only for a key of one short line. Any other needs the explicit form
        // `? key`.
        let name = if is_block(key) || name.len() > 1000 { format!("? {name}\n") } else { name };
        format!("{name}:{separator}{}", indented(value))
    };
    match value {
        Value::Null => "null".into(),
        Value::Bool(it) => it.to_string(),
        // YAML 1.1 needs a point in a float, and a sign in its exponent.
        Value::Number(it) => match it.as_f64().filter(|float| it.is_f64() && float.is_finite()) {
            Some(float) if float.fract() == 0.0 => format!("{float:.1}"),
            Some(float) => float.to_string(),
            None => it.to_string(),
        },
        Value::String(it) => string(it),
        Value::Sequence(it) if it.is_empty() => "[]".into(),
        Value::Mapping(it) if it.is_empty() => "{}".into(),
        Value::Sequence(it) => {
            Vec::from_iter(it.iter().map(|it| format!("- {}", indented(it)))).join("\n")
        }
        Value::Mapping(it) => Vec::from_iter(it.iter().map(entry)).join("\n"),
        Value::Tagged(it) => {
            format!("{}{}{}", it.tag, if is_block(&it.value) { "\n" } else { " " }, node(&it.value))
        }
    }
}

fn is_block(value: &Value) -> bool {
    value.as_sequence().is_some_and(|it| !it.is_empty())
        || value.as_mapping().is_some_and(|it| !it.is_empty())
}

fn string(text: &str) -> String {
    const RESERVED: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];
    let is_plain = text.starts_with(|it: char| it.is_ascii_alphabetic() || it == '/')
        && text.chars().all(|it| it.is_ascii_alphanumeric() || "_-./".contains(it))
        && !RESERVED.iter().any(|word| word.eq_ignore_ascii_case(text));
    let escape = |it: char| match it {
        '"' | '\\' | '\n' | '\r' | '\t' => it.escape_default().to_string(),
        _ if it.is_control() || "\u{2028}\u{2029}\u{feff}\u{fffe}\u{ffff}".contains(it) => {
            format!("\\u{:04x}", u32::from(it))
        }
        _ => it.to_string(),
    };
    if is_plain {
        text.into()
    } else {
        format!("\"{}\"", String::from_iter(text.chars().map(escape)))
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn merges_are_followed_and_aliases_are_limited() {
        let value = parse("a: &a {x: 1}\nb: &b {<<: *a, z: 2}\nc: {<<: *b, z: no}").expect("valid");
        assert_eq!(print(&value["c"]).expect("plain data"), "z: \"no\"\nx: 1");
        let bomb = format!("[&a {}{}]", "x".repeat(1 << 18), ", *a".repeat(300));
        assert!(parse(&bomb).is_err_and(|it| it.problem.contains("64 MiB")));
        assert!(parse("a\n---\nb").is_err());
    }

    fn values() -> impl Strategy<Value = Value> {
        let scalar = prop_oneof![
            Just(Value::Null),
            any::<i64>().prop_map(Value::from),
            any::<f64>().prop_map(Value::from),
            "(?s).{0,4}|[ -;a-z\n]{0,4}|null|True|nan|1e3".prop_map(Value::from),
        ];
        scalar.prop_recursive(3, 20, 3, |inner| {
            prop_oneof![
                vec(inner.clone(), 0..3).prop_map(Value::Sequence),
                vec((inner.clone(), inner), 0..3)
                    .prop_map(|it| Value::Mapping(it.into_iter().collect())),
            ]
        })
    }

    proptest! {
        #[test]
        fn what_is_printed_reads_back(value in values()) {
            prop_assert_eq!(documents(&node(&value))?, [value]);
        }
    }
}
