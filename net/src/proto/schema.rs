//! Message descriptors for code that handles all messages generically: JSON and gRPC reflection.

use std::fmt;

use bytes::Bytes;

/// A message that knows its declaration, and whose fields can be reached by their numbers.
pub trait Declared: prost::Message + fmt::Debug {
    /// The declaration of this type.
    fn declaration() -> &'static Descriptor
    where
        Self: Sized;

    /// Like `declaration`, but callable on a trait object.
    fn descriptor(&self) -> &'static Descriptor;

    /// What a field holds. None if it would not be sent: it is zero or empty, or another of its
    /// oneof is set.
    fn value(&self, number: u32) -> Option<Value<'_>>;

    /// Where a field's next value goes: a list grows by one, a oneof becomes this field. None if
    /// there is no such field.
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
    /// In the order in which they are written; at most 32.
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
    /// Its other name in JSON, as ASCII: `rangeEnd` for `range_end`.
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

/// The declaration of an enum. A field of it may hold any number, also one of a later release.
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
    /// What a number is called, if it is declared.
    #[must_use]
    pub fn name_of(&self, number: i32) -> Option<&'static str> {
        self.values.iter().find(|(_, known)| *known == number).map(|(name, _)| *name)
    }

    /// What a name stands for, if it is declared.
    #[must_use]
    pub fn number_of(&self, name: &str) -> Option<i32> {
        self.values.iter().find(|(known, _)| *known == name).map(|(_, number)| *number)
    }
}

/// What a field holds. An enum is its number.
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
