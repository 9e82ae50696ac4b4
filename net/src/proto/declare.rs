//! The macros that declare protobuf messages. A message's encoding and descriptor are derived from the Rust
//! types of its fields.
//!
//! ```text
//! messages! {
//!     package "etcdserverpb";
//!
//!     AlarmMember {
//!         1 member_id "memberID": u64,     // etcd's name, where it is not Rust's
//!         2 alarm: i32 as AlarmType,       // an enum
//!     }
//! }
//! ```
//!
//! This generates a struct that implements [`prost::Message`] and [`Declared`], using prost's encoders.

use bytes::{Buf, BufMut, Bytes};
use prost::DecodeError;
use prost::encoding::{self, DecodeContext, WireType};

use super::schema::{Declared, FieldKind, Slot, Value};

/// A type that a field may have.
pub(super) trait FieldType {
    const KIND: FieldKind;
    const IS_REPEATED: bool = false;
    const IS_OPTIONAL: bool = false;

    /// Whether the field is encoded. Proto3 omits default values, except in a oneof.
    fn is_set(&self) -> bool;
    fn value(&self) -> Option<Value<'_>>;
    fn slot(&mut self) -> Slot<'_>;
    fn put(&self, number: u32, out: &mut impl BufMut);
    fn bytes(&self, number: u32) -> usize;
    fn take(&mut self, wire: WireType, input: &mut impl Buf, depth: DecodeContext) -> Decoded;
}

pub(super) type Decoded = Result<(), DecodeError>;

/// Implements `put`, `bytes` and `take` of [`FieldType`] with prost's functions.
macro_rules! coded_by {
    ($codec:ident: $put:ident, $bytes:ident, $take:ident) => {
        fn put(&self, number: u32, out: &mut impl BufMut) {
            encoding::$codec::$put(number, self, out);
        }

        fn bytes(&self, number: u32) -> usize {
            encoding::$codec::$bytes(number, self)
        }

        fn take(&mut self, wire: WireType, input: &mut impl Buf, depth: DecodeContext) -> Decoded {
            encoding::$codec::$take(wire, self, input, depth)
        }
    };
}

macro_rules! scalar {
    ($type:ty, $kind:ident, $codec:ident) => {
        impl FieldType for $type {
            const KIND: FieldKind = FieldKind::$kind;

            fn is_set(&self) -> bool {
                *self != Self::default()
            }

            fn value(&self) -> Option<Value<'_>> {
                Some(Value::$kind(self))
            }

            fn slot(&mut self) -> Slot<'_> {
                Slot::$kind(self)
            }

            coded_by!($codec: encode, encoded_len, merge);
        }
    };
}

scalar!(bool, Bool, bool);
scalar!(i32, Int32, int32);
scalar!(u32, Uint32, uint32);
scalar!(i64, Int64, int64);
scalar!(u64, Uint64, uint64);
scalar!(f64, Double, double);
scalar!(String, String, string);
scalar!(Bytes, Bytes, bytes);

macro_rules! list_of {
    ($type:ty, $codec:ident: $put:ident, $bytes:ident) => {
        const KIND: FieldKind = <$type>::KIND;
        const IS_REPEATED: bool = true;

        fn is_set(&self) -> bool {
            !self.is_empty()
        }

        fn value(&self) -> Option<Value<'_>> {
            Some(Value::List(self.iter().filter_map(FieldType::value).collect()))
        }

        fn slot(&mut self) -> Slot<'_> {
            self.push(Default::default());
            FieldType::slot(self.last_mut().expect("one was just added"))
        }

        coded_by!($codec: $put, $bytes, merge_repeated);
    };
}

impl FieldType for Vec<i32> {
    list_of!(i32, int32: encode_packed, encoded_len_packed);
}

impl FieldType for Vec<f64> {
    list_of!(f64, double: encode_packed, encoded_len_packed);
}

impl FieldType for Vec<String> {
    list_of!(String, string: encode_repeated, encoded_len_repeated);
}

impl FieldType for Vec<Bytes> {
    list_of!(Bytes, bytes: encode_repeated, encoded_len_repeated);
}

impl<M: Declared + Default> FieldType for Vec<M> {
    list_of!(M, message: encode_repeated, encoded_len_repeated);
}

impl<M: Declared> FieldType for M {
    const KIND: FieldKind = FieldKind::Message(M::declaration);

    fn is_set(&self) -> bool {
        true
    }

    fn value(&self) -> Option<Value<'_>> {
        Some(Value::Message(self))
    }

    fn slot(&mut self) -> Slot<'_> {
        Slot::Message(self)
    }

    coded_by!(message: encode, encoded_len, merge);
}

impl<T: FieldType + Default> FieldType for Option<T> {
    const KIND: FieldKind = T::KIND;
    const IS_OPTIONAL: bool = !matches!(T::KIND, FieldKind::Message(_));

    fn is_set(&self) -> bool {
        self.is_some()
    }

    fn value(&self) -> Option<Value<'_>> {
        self.as_ref()?.value()
    }

    fn slot(&mut self) -> Slot<'_> {
        self.get_or_insert_default().slot()
    }

    fn put(&self, number: u32, out: &mut impl BufMut) {
        self.iter().for_each(|value| value.put(number, out));
    }

    fn bytes(&self, number: u32) -> usize {
        self.as_ref().map_or(0, |value| value.bytes(number))
    }

    fn take(&mut self, wire: WireType, input: &mut impl Buf, depth: DecodeContext) -> Decoded {
        T::take(self.get_or_insert_default(), wire, input, depth)
    }
}

/// Expands to its first argument, which gives an optional macro argument a default.
macro_rules! first {
    ($first:expr $(, $default:expr)?) => {
        $first
    };
}

/// Selects a variant of a oneof, and returns a mutable reference to its value.
macro_rules! chosen {
    ($oneof:expr, $union:ident::$variant:ident) => {{
        if !matches!($oneof, Some($union::$variant(_))) {
            $oneof = Some($union::$variant(Default::default()));
        }
        let Some($union::$variant(value)) = &mut $oneof else { unreachable!("it was just set") };
        value
    }};
}

/// Declares the messages of a package; see the module.
macro_rules! messages {
    (package $package:literal; $(
        $(#[$doc:meta])*
        $message:ident $($name:literal)? {
            $(
                $(#[$field_doc:meta])*
                $number:literal $field:ident $($field_name:literal)?: $type:ty $(as $enum:ident)?,
            )*
            $(oneof $oneof:ident $($oneof_name:literal)?: $union:ident {$(
                $(#[$variant_doc:meta])*
                $choice:literal $variant:ident $variant_name:literal: $variant_type:ty,
            )+})?
        }
    )*) => {$(
        $(#[$doc])*
        #[doc = concat!("\n\nA message of `", $package, "`.")]
        #[derive(Clone, Debug, Default, PartialEq)]
        pub struct $message {
            $(
                $(#[$field_doc])*
                $(#[doc = concat!("See [`", stringify!($enum), "`].")])?
                #[doc = concat!("Field ", $number, ".")]
                pub $field: $type,
            )*
            $(
                /// The one of these fields that is set.
                pub $oneof: Option<$union>,
            )?
        }

        $(
            #[doc = concat!("The oneof of [`", stringify!($message), "`].")]
            #[derive(Clone, Debug, PartialEq)]
            pub enum $union {$(
                $(#[$variant_doc])*
                #[doc = concat!("Field ", $choice, ".")]
                $variant($variant_type),
            )+}
        )?

        #[allow(unused, reason = "some messages have no fields, and most no oneof")]
        const _: () = {
            use ::bytes::{Buf, BufMut};
            use prost::encoding::{DecodeContext, WireType, skip_field};
            use $crate::proto::declare::{Decoded, FieldType, chosen, first};
            use $crate::proto::schema::{Declared, Descriptor, Field, FieldKind, Slot, Value};

            $(const ONEOF: &str = first!($($oneof_name,)? stringify!($oneof));)?
            static DESCRIPTOR: Descriptor = Descriptor {
                package: $package,
                name: first!($($name,)? stringify!($message)),
                fields: &[
                    $(Field {
                        number: $number,
                        name: first!($($field_name,)? stringify!($field)),
                        kind: first!($(FieldKind::Enum($enum::DECLARATION),)? <$type>::KIND),
                        is_repeated: <$type>::IS_REPEATED,
                        is_optional: <$type>::IS_OPTIONAL,
                        oneof: None,
                    },)*
                    $($(Field {
                        number: $choice,
                        name: $variant_name,
                        kind: <$variant_type>::KIND,
                        is_repeated: false,
                        is_optional: false,
                        oneof: Some(ONEOF),
                    },)+)?
                ],
            };
            assert!(DESCRIPTOR.fields.len() <= 32);

            impl Declared for $message {
                fn declaration() -> &'static Descriptor {
                    &DESCRIPTOR
                }

                fn descriptor(&self) -> &'static Descriptor {
                    &DESCRIPTOR
                }

                fn value(&self, number: u32) -> Option<Value<'_>> {
                    match number {
                        $($number if self.$field.is_set() => FieldType::value(&self.$field),)*
                        $($($choice => match &self.$oneof {
                            Some($union::$variant(value)) => FieldType::value(value),
                            _ => None,
                        },)+)?
                        _ => None,
                    }
                }

                fn slot(&mut self, number: u32) -> Option<Slot<'_>> {
                    Some(match number {
                        $($number => FieldType::slot(&mut self.$field),)*
                        $($($choice => FieldType::slot(chosen!(self.$oneof, $union::$variant)),)+)?
                        _ => return None,
                    })
                }

                fn protobuf(&self) -> Vec<u8> {
                    prost::Message::encode_to_vec(self)
                }
            }

            impl prost::Message for $message {
                fn encode_raw(&self, out: &mut impl BufMut) {
                    $(if self.$field.is_set() {
                        FieldType::put(&self.$field, $number, out);
                    })*
                    $($(if let Some($union::$variant(value)) = &self.$oneof {
                        FieldType::put(value, $choice, out);
                    })+)?
                }

                fn encoded_len(&self) -> usize {
                    let mut bytes = 0;
                    $(if self.$field.is_set() {
                        bytes += FieldType::bytes(&self.$field, $number);
                    })*
                    $($(if let Some($union::$variant(value)) = &self.$oneof {
                        bytes += FieldType::bytes(value, $choice);
                    })+)?
                    bytes
                }

                fn merge_field(
                    &mut self,
                    number: u32,
                    wire: WireType,
                    input: &mut impl Buf,
                    depth: DecodeContext,
                ) -> Decoded {
                    let (field, taken): (_, Decoded) = match number {
                        $($number => {
                            let value = &mut self.$field;
                            (stringify!($field), FieldType::take(value, wire, input, depth))
                        })*
                        $($($choice => {
                            let value = chosen!(self.$oneof, $union::$variant);
                            (ONEOF, FieldType::take(value, wire, input, depth))
                        })+)?
                        _ => return skip_field(wire, number, input, depth),
                    };
                    taken.map_err(|mut error| {
                        error.push(DESCRIPTOR.name, field);
                        error
                    })
                }

                fn clear(&mut self) {
                    *self = Self::default();
                }
            }
        };
    )*};
}

/// Declares the enums of a package: each with Rust's name, etcd's name, and its values.
macro_rules! enums {
    (package $package:literal; $(
        $enum:ident $name:literal { $($value:ident = $number:literal),+ }
    )*) => {$(
        #[doc = concat!("The numbers of `", $package, ".", $name, "`.")]
        #[derive(Debug)]
        pub enum $enum {}

        impl $enum {
            $(
                #[doc = concat!("Value ", $number, ".")]
                pub const $value: i32 = $number;
            )+
            /// All of them, with their names.
            pub const DECLARATION: &$crate::proto::schema::Enumeration =
                &$crate::proto::schema::Enumeration {
                    package: $package,
                    name: $name,
                    values: &[$((stringify!($value), $number)),+],
                };
        }
    )*};
}

pub(super) use {chosen, enums, first, messages};
