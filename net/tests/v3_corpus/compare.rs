//! Compares actual responses with recorded ones. The corpus's README describes the placeholders.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

/// Fields that later etcd releases have added. A response may have them even if the recording does not.
const ADDED_LATER: [&str; 4] = ["hash_revision", "storageVersion", "dbSizeQuota", "downgradeInfo"];

/// Values captured from earlier responses, by name.
pub(crate) type Captured = BTreeMap<String, String>;

/// A request with its placeholders resolved.
pub(crate) fn expanded(value: &Value, start: i64, captured: &Captured) -> Value {
    let inner = |value: &Value| expanded(value, start, captured);
    match value {
        Value::Object(fields) => {
            fields.iter().map(|(name, value)| (name.clone(), inner(value))).collect()
        }
        Value::Array(items) => items.iter().map(inner).collect(),
        Value::String(text) => {
            let known = captured.iter().find_map(|(name, value)| {
                let place = format!("${{{name}}}");
                text.contains(&place).then(|| text.replace(&place, value))
            });
            Value::String(known.unwrap_or_else(|| expanded_text(text, start)))
        }
        other => other.clone(),
    }
}

fn expanded_text(text: &str, start: i64) -> String {
    if let Some(offset) = text.strip_prefix("@auth+") {
        // Every scenario begins on a member without users, whose auth revision is 1.
        let offset: u64 = offset.parse().expect("an offset is a number");
        return (1 + offset).to_string();
    }
    if let Some(offset) = offset(text) {
        return (start + offset).to_string();
    }
    let repeated = text.strip_prefix("$rep:").and_then(|rest| rest.split_once(':'));
    match repeated {
        Some((character, count)) => {
            STANDARD.encode(character.repeat(count.parse().expect("a count is a number")))
        }
        None => text.to_owned(),
    }
}

/// Whether the text has the form of a simple token: sixteen letters and a log index.
fn is_token(text: &str) -> bool {
    let Some((letters, place)) = text.split_once('.') else { return false };
    letters.len() == 16
        && letters.bytes().all(|byte| byte.is_ascii_alphabetic())
        && place.parse::<u64>().is_ok()
}

/// `@+N`: a revision relative to the scenario's start.
fn offset(text: &str) -> Option<i64> {
    text.strip_prefix('@')?.parse().ok()
}

/// The differences from the closest recorded response. `expect_alt` holds those of other etcd releases.
pub(crate) fn with_recorded(step: &Value, found: &Value, start: i64) -> Vec<String> {
    let others = step["expect_alt"].as_array().into_iter().flatten();
    let recorded = std::iter::once(&step["expect"]).chain(others);
    let differences = recorded.map(|expected| in_any_order(step, expected, found, start));
    differences.min_by_key(Vec::len).unwrap_or_default()
}

/// Like `differences`, but the step may allow a short list to be in any order.
fn in_any_order(step: &Value, expected: &Value, found: &Value, start: i64) -> Vec<String> {
    let mut expected = expected.clone();
    let mut wrong = differences(&expected, found, start);
    let Some(name) = step["unordered"][0].as_str() else { return wrong };
    let list = format!("/response/{name}");
    for _ in 1..expected.pointer(&list).and_then(Value::as_array).map_or(0, Vec::len) {
        if let Some(Value::Array(items)) = expected.pointer_mut(&list) {
            items.rotate_left(1);
        }
        let other = differences(&expected, found, start);
        wrong = if other.len() < wrong.len() { other } else { wrong };
    }
    wrong
}

/// The differences between two values, each with its path.
pub(crate) fn differences(expected: &Value, found: &Value, start: i64) -> Vec<String> {
    let mut differences = Vec::new();
    compare(expected, found, start, "$", &mut differences);
    differences
}

fn compare(expected: &Value, found: &Value, start: i64, at: &str, wrong: &mut Vec<String>) {
    match (expected, found) {
        (Value::Object(fields), Value::Object(others)) => {
            for (name, value) in fields {
                match others.get(name) {
                    Some(other) => compare(value, other, start, &format!("{at}.{name}"), wrong),
                    None if value == "?" => {}
                    None => wrong.push(format!("{at}.{name} is missing")),
                }
            }
            let extra = others.keys().filter(|name| !fields.contains_key(*name));
            let extra = extra.filter(|name| !ADDED_LATER.contains(&name.as_str()));
            wrong.extend(extra.map(|name| format!("{at}.{name} is unexpected")));
        }
        (Value::Array(items), Value::Array(others)) if items.len() == others.len() => {
            for (index, (item, other)) in items.iter().zip(others).enumerate() {
                compare(item, other, start, &format!("{at}[{index}]"), wrong);
            }
        }
        (Value::String(text), _) if matches(text, found, start) => {}
        _ if expected == found => {}
        _ => wrong.push(format!("{at}: expected {}, got {}", short(expected), short(found))),
    }
}

fn matches(text: &str, found: &Value, start: i64) -> bool {
    if matches!(text, "*" | "?") {
        return true;
    }
    if let Some(bounds) = text.strip_prefix('~') {
        let (low, high) = bounds.split_once("..").expect("a range has two ends");
        let number = |text: &str| text.parse::<i64>().ok();
        let found = found.as_i64().or_else(|| found.as_str().and_then(number));
        return found
            .is_some_and(|found| number(low) <= Some(found) && Some(found) <= number(high));
    }
    if let Some(part) = text.strip_prefix("$re:") {
        if part.starts_with("^[A-Za-z]{16}") {
            return found.as_str().is_some_and(is_token);
        }
        // In the replayed scenarios, every regular expression is a literal, except one that matches versions.
        let is_version = |text: &str| text.split('.').all(|number| number.parse::<u32>().is_ok());
        return found.as_str().is_some_and(|found| match part.starts_with("^[0-9]+") {
            true => is_version(found),
            false => found.contains(part),
        });
    }
    found.as_str() == Some(&expanded_text(text, start))
}

fn short(value: &Value) -> String {
    let mut text = value.to_string();
    if text.len() > 300 {
        text.truncate(300);
        text.push_str("...");
    }
    text
}
