//! Message descriptors for code that handles all messages generically: JSON and gRPC reflection.

use std::fmt;

use bytes::Bytes;

/// A protobuf message type that has a `Descriptor`, and whose fields can be accessed by field number.
pub trait Declared: prost::Message + fmt::Debug {
    /// The declaration of this type.
    fn declaration() -> &'static Descriptor
    where
        Self: Sized;

    /// Like `declaration`, but callable on a trait object.
    fn descriptor(&self) -> &'static Descriptor;

    /// The value of the field `number`. `None` if the field would not be encoded: it is zero or empty, or
    /// another field of its oneof is set.
    fn value(&self, number: u32) -> Option<Value<'_>>;

    /// The place to store a decoded value of the field `number`, or `None` if there is no such field. A
    /// repeated field gets a new element, and a oneof switches to this field.
    fn slot(&mut self, number: u32) -> Option<Slot<'_>>;

    /// The message as protobuf.
    fn protobuf(&self) -> Vec<u8>;
}

/// The declaration of a message.
#[derive(Debug)]
pub struct Descriptor {
    /// The package, such as `etcdserverpb`.
    pub package: &'static str,
    /// The name within the package, such as `PutRequest`.
    pub name: &'static str,
    /// The fields, in the order in which they are encoded. There are at most 32.
    pub fields: &'static [Field],
}

/// The declaration of a field.
#[derive(Debug)]
pub struct Field {
    /// The protobuf field number.
    pub number: u32,
    /// The field's name, which JSON uses.
    pub name: &'static str,
    /// The type of the value, or of each element.
    pub kind: FieldKind,
    /// Whether it is a list.
    pub is_repeated: bool,
    /// Whether it is a scalar whose zero differs from its absence (proto3's `optional`).
    pub is_optional: bool,
    /// The oneof that it belongs to. A message has at most one.
    pub oneof: Option<&'static str>,
}

impl Field {
    /// The field's name in camel case, which JSON may use too, as ASCII bytes: `rangeEnd` for `range_end`.
    pub fn camel_case(&self) -> impl Iterator<Item = u8> {
        let before = std::iter::once(0).chain(self.name.bytes());
        before.zip(self.name.bytes()).filter_map(|pair| match pair {
            (_, b'_') => None,
            (b'_', letter) => Some(letter.to_ascii_uppercase()),
            (_, letter) => Some(letter),
        })
    }
}

/// The types of protobuf that are in use.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "protobuf's own names")]
pub enum FieldKind {
    Bool,
    Int32,
    Uint32,
    Int64,
    Uint64,
    Double,
    String,
    Bytes,
    Enum(&'static Enumeration),
    /// Holds a function because messages can be recursive, as transactions are.
    Message(fn() -> &'static Descriptor),
}

/// The declaration of an enum. A field of this type may also hold an undeclared number, such as one that a
/// later release has added.
#[derive(Debug)]
pub struct Enumeration {
    /// The package, such as `etcdserverpb`.
    pub package: &'static str,
    /// The name within the package, such as `RangeRequest.SortOrder`.
    pub name: &'static str,
    /// Names and their numbers.
    pub values: &'static [(&'static str, i32)],
}

impl Enumeration {
    /// The name of the enum value with this number, if there is one.
    #[must_use]
    pub fn name_of(&self, number: i32) -> Option<&'static str> {
        self.values.iter().find(|(_, known)| *known == number).map(|(name, _)| *name)
    }

    /// The number of the enum value with this name, if there is one.
    #[must_use]
    pub fn number_of(&self, name: &str) -> Option<i32> {
        self.values.iter().find(|(known, _)| *known == name).map(|(_, number)| *number)
    }
}

/// The value of a field. An enum value is represented by its number.
#[derive(Debug)]
#[allow(missing_docs, reason = "protobuf's own names")]
pub enum Value<'a> {
    Bool(&'a bool),
    Int32(&'a i32),
    Uint32(&'a u32),
    Int64(&'a i64),
    Uint64(&'a u64),
    Double(&'a f64),
    String(&'a str),
    Bytes(&'a [u8]),
    Message(&'a dyn Declared),
    List(Vec<Self>),
}

/// A mutable reference to a field's value.
#[derive(Debug)]
#[allow(missing_docs, reason = "protobuf's own names")]
pub enum Slot<'a> {
    Bool(&'a mut bool),
    Int32(&'a mut i32),
    Uint32(&'a mut u32),
    Int64(&'a mut i64),
    Uint64(&'a mut u64),
    Double(&'a mut f64),
    String(&'a mut String),
    Bytes(&'a mut Bytes),
    Message(&'a mut dyn Declared),
}
