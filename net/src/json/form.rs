//! How single values are read.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;

use base64::engine::DecodePaddingMode;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig};
use base64::{DecodeError, Engine, alphabet};
use bytes::Bytes;
use serde::de::{
    Deserialize, DeserializeOwned, Deserializer, Error, Expected, IntoDeserializer, SeqAccess,
    Unexpected, Visitor,
};

use crate::proto::schema::Enumeration;

/// An error quotes at most this much of a string. No valid number is longer.
const QUOTED_BYTES_MAX: usize = 256;

/// The error for an unexpected string. Serde's own would quote and escape the whole string, however long.
pub(super) fn no_text<T, E: Error>(text: &str, expected: &dyn Expected) -> Result<T, E> {
    let quoted = &text[..text.floor_char_boundary(QUOTED_BYTES_MAX)];
    Err(E::invalid_type(Unexpected::Str(quoted), expected))
}

/// A boolean or a number that may not be given as a string.
#[derive(Default)]
pub(super) struct Scalar<T>(pub(super) T);

impl<'de, T: Deserialize<'de> + Default> Deserialize<'de> for Scalar<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self::default()).map(Self)
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for Scalar<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(std::any::type_name::<T>())
    }

    fn visit_bool<E: Error>(self, given: bool) -> Result<T, E> {
        T::deserialize(given.into_deserializer())
    }

    fn visit_i64<E: Error>(self, given: i64) -> Result<T, E> {
        T::deserialize(given.into_deserializer())
    }

    fn visit_u64<E: Error>(self, given: u64) -> Result<T, E> {
        T::deserialize(given.into_deserializer())
    }

    fn visit_f64<E: Error>(self, given: f64) -> Result<T, E> {
        T::deserialize(given.into_deserializer())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        no_text(text, &self)
    }
}

/// A field's name, borrowed unless it has escapes.
pub(super) struct Name<'de>(pub(super) Cow<'de, str>);

impl<'de> Deserialize<'de> for Name<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Text;
        impl<'de> Visitor<'de> for Text {
            type Value = Name<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a name")
            }

            fn visit_borrowed_str<E: Error>(self, text: &'de str) -> Result<Self::Value, E> {
                Ok(Name(Cow::Borrowed(text)))
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
                Ok(Name(Cow::Owned(text.to_string())))
            }
        }
        deserializer.deserialize_str(Text)
    }
}

/// A 64-bit integer, given as a JSON number or as a string that contains one.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Number<T>(pub(super) T);

impl<'de, T> Deserialize<'de> for Number<T>
where
    T: DeserializeOwned + TryFrom<i64> + TryFrom<u64>,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Digits<T>(PhantomData<T>);
        impl<T: DeserializeOwned + TryFrom<i64> + TryFrom<u64>> Visitor<'_> for Digits<T> {
            type Value = Number<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a 64-bit integer, or one as text")
            }

            fn visit_i64<E: Error>(self, number: i64) -> Result<Number<T>, E> {
                let wrong = |_| E::invalid_value(Unexpected::Signed(number), &self);
                T::try_from(number).map(Number).map_err(wrong)
            }

            fn visit_u64<E: Error>(self, number: u64) -> Result<Number<T>, E> {
                let wrong = |_| E::invalid_value(Unexpected::Unsigned(number), &self);
                T::try_from(number).map(Number).map_err(wrong)
            }

            fn visit_f64<E: Error>(self, number: f64) -> Result<Number<T>, E> {
                // `1e2` and `1.0` are integers, too.
                let wrong = || E::invalid_value(Unexpected::Float(number), &self);
                integer(number).map(Number).ok_or_else(wrong)
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Number<T>, E> {
                if text.len() > QUOTED_BYTES_MAX {
                    return no_text(text, &self);
                }
                let wrong = || E::invalid_value(Unexpected::Str(text), &self);
                let number = serde_json::from_str(text).ok();
                let rounded = || serde_json::from_str(text).ok().and_then(integer);
                number.or_else(rounded).map(Number).ok_or_else(wrong)
            }
        }
        deserializer.deserialize_any(Digits(PhantomData))
    }
}

/// Converts a float to `T`, if it is integral and in range.
fn integer<T: TryFrom<i64> + TryFrom<u64>>(number: f64) -> Option<T> {
    const BEYOND_I64: f64 = (1_u64 << 63) as f64;
    if number.fract() != 0.0 || !(-BEYOND_I64..2.0 * BEYOND_I64).contains(&number) {
        return None;
    }
    match number < 0.0 {
        true => T::try_from(number as i64).ok(),
        false => T::try_from(number as u64).ok(),
    }
}

/// As in Go, the unused bits after the last byte are ignored.
const BASE64: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_allow_trailing_bits(true)
    .with_decode_padding_mode(DecodePaddingMode::RequireCanonical);
const STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, BASE64);
const URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, BASE64);

/// Decodes standard or URL-safe base64, with or without padding, as etcd 3.7 does.
fn decode(text: &str) -> Result<Vec<u8>, DecodeError> {
    let engine = if text.contains(['-', '_']) { &URL_SAFE } else { &STANDARD };
    let missing = match text.len() % 4 {
        2 => "==",
        3 => "=",
        _ => return engine.decode(text),
    };
    match text.find('=') {
        Some(place) => Err(DecodeError::InvalidByte(place, b'=')),
        None => engine.decode([text, missing].concat()),
    }
}

/// Bytes: as base64, which may be broken into lines, or as a list of numbers (Go reads both).
#[derive(Clone, Debug, Default)]
pub(super) struct Base64(pub(super) Bytes);

impl<'de> Deserialize<'de> for Base64 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Encoded;
        impl<'de> Visitor<'de> for Encoded {
            type Value = Base64;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes as base64")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Base64, E> {
                let bytes = decode(text).or_else(|error| decode_lines(text, error));
                bytes
                    .map(|bytes| Base64(bytes.into()))
                    .map_err(|error| E::custom(format_args!("illegal base64 data: {error}")))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Base64, A::Error> {
                let mut bytes = Vec::new();
                while let Some(Scalar(byte)) = list.next_element::<Scalar<u8>>()? {
                    bytes.push(byte);
                }
                Ok(Base64(bytes.into()))
            }
        }
        deserializer.deserialize_any(Encoded)
    }
}

/// Retries a failed decode with the line breaks removed.
fn decode_lines(text: &str, error: DecodeError) -> Result<Vec<u8>, DecodeError> {
    if !text.contains(['\r', '\n']) {
        return Err(error);
    }
    decode(&text.replace(['\r', '\n'], ""))
}

/// Reads an enum value by name or number. An unknown name gives `None`, because etcd 3.7 ignores it.
pub(super) struct Enum(pub(super) &'static Enumeration);

impl Visitor<'_> for Enum {
    type Value = Option<i32>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.0.values.iter().map(|(name, _)| *name).collect();
        write!(f, "one of {}", names.join(", "))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Option<i32>, E> {
        let wrong = |_| E::invalid_value(Unexpected::Signed(number), &self);
        i32::try_from(number).map(Some).map_err(wrong)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Option<i32>, E> {
        let wrong = |_| E::invalid_value(Unexpected::Unsigned(number), &self);
        i32::try_from(number).map(Some).map_err(wrong)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Option<i32>, E> {
        Ok(self.0.number_of(text))
    }
}
