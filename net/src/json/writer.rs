//! Writes any protobuf message as JSON, using its field descriptors. The dialects that imitate etcd omit
//! fields with zero values.

use std::collections::BTreeMap;
use std::io;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::BytesMut;
use serde::ser::{Serialize, SerializeMap, Serializer};

use crate::proto::schema::{Declared, Descriptor, Field, FieldKind, Value};

/// A variant of the JSON encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// Proto3's mapping: 64-bit numbers as text, enums by name, a oneof among the other fields.
    Gateway,
    /// Go's encoding of the structs: integers and enums as numbers, and a oneof as an object.
    Etcdctl,
    /// The same with the ids of members and clusters as hexadecimal text, also if they are zero.
    EtcdctlHex,
    /// For the `quorra.Insight` responses about keys: like the gateway, but empty lists are written.
    Keys,
    /// For the other `quorra` responses, which clients plot and sum: integers as numbers, and zeros are
    /// written.
    Figures,
}

impl Dialect {
    /// The dialect of a gateway response. In the `quorra` package, responses about keys are recognized by
    /// their `header` field, which the others lack.
    fn of(response: &Descriptor) -> Self {
        match response.package {
            "quorra" if response.fields.iter().any(|field| field.name == "header") => Self::Keys,
            "quorra" => Self::Figures,
            _ => Self::Gateway,
        }
    }

    /// What is written for a field that protobuf leaves out.
    fn zero(self, field: &Field) -> Option<Value<'static>> {
        match self {
            Self::Keys | Self::Figures if field.is_repeated => Some(Value::List(Vec::new())),
            Self::Figures if !field.is_optional => match field.kind {
                FieldKind::Message(_) => None,
                FieldKind::Bool => Some(Value::Bool(&false)),
                FieldKind::String | FieldKind::Bytes => Some(Value::String("")),
                _ => Some(Value::Int32(&0)),
            },
            _ => self.is_hexadecimal(field).then_some(Value::Uint64(&0)),
        }
    }

    fn is_hexadecimal(self, field: &Field) -> bool {
        self == Self::EtcdctlHex
            && matches!(field.kind, FieldKind::Uint64)
            && (field.name.ends_with("ID") || field.name.ends_with("_id"))
    }
}

/// A message in a dialect, as something that serde writes.
#[derive(Clone, Copy, Debug)]
pub struct Json<'a>(pub &'a dyn Declared, pub Dialect);

/// Appends a message as the gateway writes it.
pub fn put(out: &mut BytesMut, message: &dyn Declared) {
    let dialect = Dialect::of(message.descriptor());
    serde_json::to_writer(Appender(out), &Json(message, dialect)).expect("a buffer grows");
}

/// A faster `BufMut::writer`. JSON is written a few bytes at a time, and that adapter costs a call and a loop
/// per write.
struct Appender<'a>(&'a mut BytesMut);

impl io::Write for Appender<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Serialize for Json<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let Self(message, dialect) = *self;
        let mut object = out.serialize_map(None)?;
        for field in message.descriptor().fields {
            let value = message.value(field.number).or_else(|| dialect.zero(field));
            let Some(value) = &value else { continue };
            let value = FieldValue { field, value, dialect };
            match field.oneof.filter(|_| dialect != Dialect::Gateway) {
                None => object.serialize_entry(field.name, &value)?,
                Some(oneof) => {
                    let exported = oneof[..1].to_uppercase() + &oneof[1..];
                    object.serialize_entry(&exported, &BTreeMap::from([(field.name, value)]))?;
                }
            }
        }
        object.end()
    }
}

struct FieldValue<'a> {
    field: &'a Field,
    value: &'a Value<'a>,
    dialect: Dialect,
}

impl Serialize for FieldValue<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let Self { field, value, dialect } = *self;
        if let (Value::Int32(number), FieldKind::Enum(names)) = (value, field.kind)
            && let Some(name) = names.name_of(**number).filter(|_| dialect == Dialect::Gateway)
        {
            return name.serialize(out);
        }
        match (value, dialect) {
            (Value::Int64(number), Dialect::Gateway | Dialect::Keys) => out.collect_str(number),
            (Value::Uint64(number), Dialect::Gateway | Dialect::Keys) => out.collect_str(number),
            (Value::Uint64(id), _) if dialect.is_hexadecimal(field) => {
                format!("{id:x}").serialize(out)
            }
            (Value::Int64(number), _) => number.serialize(out),
            (Value::Uint64(number), _) => number.serialize(out),
            (Value::Int32(number), _) => number.serialize(out),
            (Value::Uint32(number), _) => number.serialize(out),
            // As Go and JavaScript write them: 3, not 3.0.
            (Value::Double(number), _) => match **number as i64 {
                whole if whole as f64 == **number => whole.serialize(out),
                _ => number.serialize(out),
            },
            (Value::Bool(truth), _) => truth.serialize(out),
            (Value::String(text), _) => text.serialize(out),
            (Value::Bytes(bytes), _) => STANDARD.encode(bytes).serialize(out),
            (Value::Message(within), _) => Json(*within, dialect).serialize(out),
            (Value::List(values), _) => {
                out.collect_seq(values.iter().map(|value| Self { field, value, dialect }))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::*;

    #[test]
    fn each_dialect_has_its_numbers_enums_and_oneofs() {
        let alarm = AlarmMember { member_id: 255, alarm: AlarmType::NOSPACE };
        let op = ResponseOp { response: Some(ResponseOpKind::Put(PutResponse::default())) };
        let (name, peer_urls) = ("a \"b\"".into(), vec!["a".into(), String::new()]);
        let member = Member { name, peer_urls, is_learner: true, ..Member::default() };
        let rows: [(&dyn Declared, _, _); _] = [
            (&alarm, Dialect::Gateway, r#"{"memberID":"255","alarm":"NOSPACE"}"#),
            (&alarm, Dialect::Etcdctl, r#"{"memberID":255,"alarm":1}"#),
            (&alarm, Dialect::EtcdctlHex, r#"{"memberID":"ff","alarm":1}"#),
            (&AlarmMember { member_id: 0, alarm: 9 }, Dialect::Gateway, r#"{"alarm":9}"#),
            (&op, Dialect::Gateway, r#"{"response_put":{}}"#),
            (&op, Dialect::Etcdctl, r#"{"Response":{"response_put":{}}}"#),
            (
                &member,
                Dialect::Gateway,
                r#"{"name":"a \"b\"","peerURLs":["a",""],"isLearner":true}"#,
            ),
        ];
        for (message, dialect, expected) in rows {
            assert_eq!(serde_json::to_string(&Json(message, dialect)).expect("JSON"), expected);
        }
    }
}
