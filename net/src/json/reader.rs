//! Reads any protobuf message from JSON, using its field descriptors.

use std::fmt;

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor,
};

use super::form::{Base64, Enum, Name, Number, Scalar, no_text};
use crate::proto::schema::{Declared, Field, FieldKind, Slot};

/// A message, as something that serde reads.
#[derive(Default)]
pub(super) struct Document<M>(pub(super) M);

impl<'de, M: Declared + Default> Deserialize<'de> for Document<M> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let mut message = M::default();
        input.deserialize_any(Fields(&mut message))?;
        Ok(Self(message))
    }
}

/// Reads an object. A field may appear only once in either spelling, and only one field of a oneof may be
/// set.
struct Fields<'a>(&'a mut dyn Declared);

impl<'de> Visitor<'de> for Fields<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        no_text(text, &self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let fields = self.0.descriptor().fields;
        let (mut seen, mut has_chosen) = (0_u32, false);
        while let Some(Name(name)) = map.next_key()? {
            let Some(place) = fields.iter().position(|field| is_called(field, &name)) else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            let duplicate = || Err(Error::custom(format_args!("duplicate field {name:?}")));
            if seen & 1 << place != 0 {
                return duplicate();
            }
            seen |= 1 << place;
            let field = &fields[place];
            let is_given = map.next_value_seed(Values(self.0, field))?;
            if is_given && field.oneof.is_some() && std::mem::replace(&mut has_chosen, true) {
                return duplicate();
            }
        }
        Ok(())
    }
}

fn is_called(field: &Field, name: &str) -> bool {
    field.name == name || field.camel_case().eq(name.bytes())
}

/// Reads the JSON value of a field: null, a single value, or a list. Returns false for null.
struct Values<'a>(&'a mut dyn Declared, &'a Field);

impl<'de> DeserializeSeed<'de> for Values<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<bool, D::Error> {
        input.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for Values<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a sequence")
    }

    fn visit_none<E: Error>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_some<D: Deserializer<'de>>(self, input: D) -> Result<bool, D::Error> {
        match self.1.is_repeated {
            true => input.deserialize_any(self),
            false => Single(self.0, self.1).deserialize(input).map(|()| true),
        }
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<bool, E> {
        no_text(text, &self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<bool, A::Error> {
        while list.next_element_seed(Single(self.0, self.1))?.is_some() {}
        Ok(true)
    }
}

/// One value of a field.
struct Single<'a>(&'a mut dyn Declared, &'a Field);

impl<'de> DeserializeSeed<'de> for Single<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        let Self(message, field) = self;
        if let FieldKind::Enum(names) = field.kind {
            // An unknown enum name is ignored, and adds no element to a list.
            if let Some(number) = input.deserialize_any(Enum(names))?
                && let Some(Slot::Int32(slot)) = message.slot(field.number)
            {
                *slot = number;
            }
            return Ok(());
        }
        match message.slot(field.number).expect("the field is from its declaration") {
            Slot::Bool(slot) => *slot = Scalar::deserialize(input)?.0,
            Slot::Int32(slot) => *slot = Number::deserialize(input)?.0,
            Slot::Uint32(slot) => *slot = Number::deserialize(input)?.0,
            Slot::Int64(slot) => *slot = Number::deserialize(input)?.0,
            Slot::Uint64(slot) => *slot = Number::deserialize(input)?.0,
            Slot::Double(slot) => *slot = Scalar::deserialize(input)?.0,
            Slot::String(slot) => *slot = String::deserialize(input)?,
            Slot::Bytes(slot) => *slot = Base64::deserialize(input)?.0,
            Slot::Message(within) => input.deserialize_any(Fields(within))?,
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::read;
    use crate::proto::*;

    #[test]
    fn both_names_and_all_forms_are_read() {
        let range = RangeRequest {
            key: "a".into(),
            range_end: "z".into(),
            limit: 5,
            sort_order: 2,
            keys_only: true,
            ..Default::default()
        };
        let rows = [
            r#"{"key":"YQ==","range_end":"eg==","limit":5,"sort_order":2,"keys_only":true}"#,
            r#"{"key":"YQ==","rangeEnd":"eg==","limit":"5","sortOrder":"DESCEND","keysOnly":true}"#,
            r#" {"k\u0065y":"YQ==","rangeEnd":"eg==","limit":"5","sortOrder":"DESCEND",
                "keysOnly":true,"revision":null,"nope":{"a":[1,2]}} {"key":"another document"}"#,
        ];
        for text in rows {
            assert_eq!(read::<RangeRequest>(text.as_bytes()), Ok(range.clone()), "{text}");
        }
        assert_eq!(read::<RangeRequest>(b" \n"), Ok(RangeRequest::default()));
        assert_eq!(read::<StatusRequest>(b"{\"x\":1}"), Ok(StatusRequest {}));
    }

    #[test]
    fn what_go_forgives_is_forgiven() {
        let bytes =
            ["YWI=", "YWJ=", "YWI", "YW\\nI=", "YWI=\\r\\n"].map(|text| format!("\"{text}\""));
        for key in bytes.into_iter().chain(["[97, 98]".to_string()]) {
            let text = format!("{{\"key\":{key}}}");
            let range = read::<RangeRequest>(text.as_bytes());
            assert_eq!(range.map(|range| range.key), Ok("ab".into()), "{text}");
        }
        for limit in ["\" 5 \"", "5.0", "0.5e1", "\"5e0\""] {
            let text = format!("{{\"limit\":{limit},\"key\":\"_-8\",\"sort_order\":\"UP\"}}");
            let range = read::<RangeRequest>(text.as_bytes()).expect(&text);
            assert_eq!((range.limit, &range.key[..], range.sort_order), (5, &[0xff, 0xef][..], 0));
        }
    }

    /// Regression test: the unknown name `nodelete` was read as `NOPUT`, so the watch got only deletions.
    #[test]
    fn a_filter_of_no_known_name_filters_nothing() {
        for (filters, expected) in [
            (r#"["NODELETE"]"#, &[1][..]),
            (r#"["nodelete"]"#, &[]),
            (r#"["x","NOPUT",1]"#, &[0, 1]),
        ] {
            let text = format!(r#"{{"create_request":{{"filters":{filters}}}}}"#);
            let request = read::<WatchRequest>(text.as_bytes()).expect(&text).request;
            let Some(WatchRequestKind::Create(watch)) = request else { panic!("{request:?}") };
            assert_eq!(watch.filters, expected, "{text}");
        }
    }

    #[test]
    fn oneofs_lie_flat() {
        let text = r#"{"compare":[{"key":"YQ==","target":"MOD","result":"NOT_EQUAL",
            "mod_revision":"7"}],"success":[{"requestPut":{"key":"Yg=="}},{}],"failure":null}"#;
        let txn = read::<TxnRequest>(text.as_bytes()).expect("a transaction");
        let compare = &txn.compare[0];
        assert_eq!((compare.target, compare.result), (2, 3));
        assert_eq!(compare.target_union, Some(CompareTarget::ModRevision(7)));
        assert!(matches!(&txn.success[0].request, Some(RequestOpKind::Put(put)) if put.key == "b"));
        assert_eq!((txn.success.len(), txn.success[1].request.is_none()), (2, true));
    }

    #[test]
    fn nonsense_is_an_error() {
        let deep = format!("{}{}", r#"{"success":[{"request_txn":"#.repeat(100), "{}");
        let rows = [
            r#"{"key":"#,
            "[]",
            "null",
            r#"{"key":"!!"}"#,
            r#"{"key":"YQ="}"#,
            r#"{"key":"Y"}"#,
            r#"{"key":"YQ==="}"#,
            r#"{"key":"Y Q=="}"#,
            r#"{"key":123}"#,
            r#"{"key":[256]}"#,
            r#"{"limit":"+1"}"#,
            r#"{"limit":"01"}"#,
            r#"{"limit":"x"}"#,
            r#"{"limit":""}"#,
            r#"{"limit":1.5}"#,
            r#"{"limit":9223372036854775808}"#,
            r#"{"limit":1e19}"#,
            r#"{"keys_only":"true"}"#,
            r#""str""#,
            r#"{"range_end":null,"rangeEnd":""}"#,
        ];
        for text in rows {
            assert!(read::<RangeRequest>(text.as_bytes()).is_err(), "{text}");
        }
        assert!(read::<Compare>(br#"{"version":1,"lease":1}"#).is_err());
        assert!(read::<Compare>(br#"{"version":1,"lease":null}"#).is_ok());
        assert!(read::<TxnRequest>(deep.as_bytes()).is_err());
        assert!(read::<TxnRequest>(br#"{"success":[[]]}"#).is_err());
    }

    /// Regression test: a 2.7 MB request caused a 38 MB error response.
    #[test]
    fn an_error_quotes_little() {
        let long = format!("\"{}\"", "\x7f€".repeat(10_000));
        let fields = [r#"{"limit":_}"#, r#"{"keys_only":_}"#, r#"{"key":[_]}"#, "_"];
        let within = fields.map(|range| format!(r#"{{"success":[{{"request_range":{range}}}]}}"#));
        for form in within.iter().map(String::as_str).chain(["_", r#"{"success":_}"#]) {
            let (before, behind) = form.rsplit_once('_').expect("it has a place");
            let error = read::<TxnRequest>([before, &long, behind].concat().as_bytes());
            assert!(error.is_err_and(|text| text.len() < 2_000 && text.contains('€')), "{form}");
        }
    }
}
