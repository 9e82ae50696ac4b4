//! Writes a request as JSON, in any of the spellings that protobuf's JSON mapping allows.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE};
use quorra_net::proto::Declared;
use quorra_net::proto::schema::{Field, FieldKind, Value};
use serde_json::Value as Json;

use crate::chance::Chance;

pub(super) fn spell(message: &dyn Declared, chance: &mut Chance) -> Json {
    let fields = message.descriptor().fields.iter().filter_map(|field| {
        let value = spell_value(message.value(field.number)?, field, chance);
        let name = match chance.per_mille(500) {
            true => field.camel_case().map(char::from).collect(),
            false => field.name.to_owned(),
        };
        Some((name, value))
    });
    Json::Object(fields.collect())
}

fn spell_value(value: Value<'_>, field: &Field, chance: &mut Chance) -> Json {
    let as_text = chance.per_mille(500);
    match (value, field.kind) {
        (Value::Int32(number), FieldKind::Enum(values)) => {
            values.name_of(*number).filter(|_| as_text).map_or_else(|| (*number).into(), Json::from)
        }
        (Value::Int64(number), _) if as_text => number.to_string().into(),
        (Value::Uint64(number), _) if as_text => number.to_string().into(),
        (Value::Int32(number), _) => (*number).into(),
        (Value::Uint32(number), _) => (*number).into(),
        (Value::Int64(number), _) => (*number).into(),
        (Value::Uint64(number), _) => (*number).into(),
        (Value::Double(number), _) => (*number).into(),
        (Value::Bool(flag), _) => (*flag).into(),
        (Value::String(text), _) => text.into(),
        (Value::Bytes(bytes), _) => {
            chance.pick(&[&STANDARD, &STANDARD_NO_PAD, &URL_SAFE]).encode(bytes).into()
        }
        (Value::Message(inner), _) => spell(inner, chance),
        (Value::List(items), _) => {
            items.into_iter().map(|item| spell_value(item, field, chance)).collect()
        }
    }
}
