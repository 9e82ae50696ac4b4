//! Generates any v3 request from its protobuf descriptor. Fields are drawn independently, within the limits
//! of the request's [`Style`].
//!
//! A field's name selects the pool that its value is drawn from. The pools are small, so that requests
//! collide and IDs are reused.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorra_net::proto::schema::{Field, FieldKind, Slot};
use quorra_net::proto::{Declared, TxnRequest};

use super::store::Store;
use crate::chance::Chance;
use crate::tenants::hash;

/// The lease IDs that clients choose themselves.
const LEASES: [i64; 4] = [1, 2, -3, i64::MAX];
pub(super) const USERS: [&str; 4] = ["root", "ann", "bob", "cat"];
pub(super) const ROLES: [&str; 4] = ["root", "red", "blue", "green"];
/// Repeated fields stay empty in messages that are nested deeper than this.
const DEPTH_MAX: usize = 4;
/// A multiple of the number of variants in each `oneof`, so that a number below it selects a variant evenly.
const VARIANTS_MULTIPLE: usize = 60;

/// The key, revision, lease and v2 path that recent requests have named, or that the member is working on.
/// Later requests often reuse them, to provoke conflicts.
#[derive(Default)]
pub(super) struct Aim {
    pub(super) key: u64,
    pub(super) revision: i64,
    pub(super) lease: i64,
    pub(super) path: String,
}

/// What all parts of one request have in common. Independent draws would almost never give a
/// transaction with only one kind of operation, or a long one in which no operation fails.
#[derive(Clone, Copy)]
struct Style {
    /// The position of the variant that each `oneof` takes. None if each draws its own.
    variant: Option<usize>,
    /// The optional fields that may be set, as one bit for each field number.
    fields: u64,
}

pub(super) struct Generator {
    pub(super) aim: Aim,
    pub(super) chance: Chance,
    pub(super) keys: u64,
    /// How many values in 1,000 are large enough to fill an HTTP/2 flow-control window.
    pub(super) large_values: u64,
    /// Every password that was drawn, by its hash. Passwords are unique, because a simulated hash has no salt
    /// that would make two hashes of one password differ.
    pub(super) passwords: BTreeMap<String, String>,
}

impl Generator {
    pub(super) fn message<M: Declared + Default>(&mut self, store: &Store) -> M {
        let variant = self.chance.per_mille(250).then(|| self.chance.index(VARIANTS_MULTIPLE));
        self.styled(store, variant)
    }

    /// A transaction whose operations are all ranges.
    pub(super) fn read_only_txn(&mut self, store: &Store) -> TxnRequest {
        self.styled(store, Some(0))
    }

    fn styled<M: Declared + Default>(&mut self, store: &Store, variant: Option<usize>) -> M {
        let fields = if self.chance.per_mille(250) { self.chance.bits() } else { u64::MAX };
        let mut message = M::default();
        self.fill(&mut message, store, Style { variant, fields }, 0);
        message
    }

    fn fill(&mut self, message: &mut dyn Declared, store: &Store, style: Style, depth: usize) {
        let descriptor = message.descriptor();
        let (variants, mut fields): (Vec<_>, Vec<_>) =
            descriptor.fields.iter().partition(|field| field.oneof.is_some());
        if !variants.is_empty() {
            let drawn = style.variant.unwrap_or_else(|| self.chance.index(variants.len()));
            fields.push(variants[drawn % variants.len()]);
        }
        for field in fields {
            let frequency = frequency(descriptor.name, field);
            let count = match field.is_repeated {
                true if depth > DEPTH_MAX => 0,
                true => self.chance.pick(&[0, 0, 1, 1, 2, 4]),
                false if frequency < 500 && (style.fields >> (field.number % 64)) & 1 == 0 => 0,
                false => usize::from(self.chance.per_mille(frequency)),
            };
            for _ in 0..count {
                let slot = message.slot(field.number).expect("the field is declared");
                self.set(slot, (descriptor.name, field), store, style, depth);
            }
        }
    }

    fn set(
        &mut self,
        slot: Slot<'_>,
        (message, field): (&str, &Field),
        store: &Store,
        style: Style,
        depth: usize,
    ) {
        match (slot, field.kind) {
            (Slot::Message(inner), _) => self.fill(inner, store, style, depth + 1),
            (Slot::Bool(flag), _) => *flag = true,
            (Slot::Int32(number), FieldKind::Enum(declared)) => {
                let is_unknown = self.chance.per_mille(20);
                *number = if is_unknown { 9 } else { self.chance.pick(declared.values).1 };
            }
            (Slot::Int64(number), _) => *number = self.number(field.name, store),
            (Slot::Bytes(bytes), _) => {
                *bytes = match field.name {
                    "value" => self.value().into(),
                    "range_end" if self.chance.per_mille(500) => {
                        self.chance.pick(&["\0", "z"]).into()
                    }
                    "prefix" => self.chance.pick(&["k", "k", "k1", "l"]).into(),
                    "delimiter" | "text" | "after" => {
                        self.chance.pick(&["1", "1", "2", "10", "a", "k1"]).into()
                    }
                    _ => self.key(),
                };
            }
            (Slot::Uint64(number), _) => {
                *number = match field.name {
                    "memberID" => self.chance.pick(&[1, u64::MAX]),
                    // These limits delay few requests, and refuse none.
                    "requests" => self.chance.pick(&[2_000, u64::MAX]),
                    _ => self.chance.pick(&[50_000_000, u64::MAX]),
                };
            }
            (Slot::String(text), _) => *text = self.text(message, field.name),
            _ => unreachable!("the generator needs values for the field {}", field.name),
        }
    }

    fn text(&mut self, message: &str, name: &str) -> String {
        let is_role = name == "role" || message.starts_with("AuthRole");
        match name {
            "tree" => "v3",
            "password" => {
                let length =
                    if self.chance.per_mille(60) { self.chance.pick(&[72, 73]) } else { 1 };
                return self.password(length);
            }
            "hashedPassword" => self.chance.pick(&["aGFzaA==", "!"]),
            "identity" => self.chance.pick(&["*", "*", "ann", "root", "10.0.0.9", "fd00::9"]),
            _ if self.chance.per_mille(100) => "root",
            _ => self.chance.pick(&if is_role { ROLES } else { USERS }[1..]),
        }
        .into()
    }

    /// Draws a new, unique password of at least this length.
    pub(super) fn password(&mut self, length: usize) -> String {
        let password = format!("{:p>length$}", self.passwords.len());
        self.passwords.insert(hash(&password).0, password.clone());
        password
    }

    fn number(&mut self, name: &str, store: &Store) -> i64 {
        match name {
            "lease" | "ID" => self.lease(store),
            "TTL" => self.chance.pick(&[-1, 1, 1, 1, 1, 2, 2, 3, 60, 9_000_000_000, 9_000_000_001]),
            "watch_id" => self.chance.pick(&[1, 1, 2, 2, 3, 4, -2, i64::MAX]),
            "from" | "to" | "before" => self.revision(store),
            _ if name.ends_with("revision") => self.revision(store),
            _ => self.chance.pick(&[-1, 1, 1, 2, 3, 10, 11, i64::MAX]),
        }
    }

    fn lease(&mut self, store: &Store) -> i64 {
        let existing = Vec::from_iter(store.leases.keys().copied());
        match self.chance.index(4) {
            0 if !existing.is_empty() => self.chance.pick(&existing),
            1 | 2 if self.aim.lease != 0 => self.aim.lease,
            _ => self.chance.pick(&LEASES),
        }
    }

    fn revision(&mut self, store: &Store) -> i64 {
        if self.chance.per_mille(30) {
            return self.chance.pick(&[-1, -2, i64::MIN, i64::MAX]);
        }
        let (oldest, newest) = (store.compacted().max(1), store.revision());
        let any = self.chance.between(oldest as u64, newest as u64) as i64;
        let near =
            self.chance.pick(&[oldest, any, any, newest, self.aim.revision, self.aim.revision]);
        self.aim.revision = near + self.chance.pick(&[-1, 0, 0, 0, 1]);
        self.aim.revision
    }

    pub(super) fn key(&mut self) -> Bytes {
        // A key so long that the audit log and `top` truncate it, with the limit inside a UTF-8
        // character.
        if self.chance.per_mille(3) {
            return format!("k{}", "\u{e9}".repeat(520)).into();
        }
        if self.chance.per_mille(100) {
            return Bytes::from_static(self.chance.pick(&[&b"\0"[..], b"k", b"k0\0", b"\xff\xff"]));
        }
        if self.chance.per_mille(800) {
            self.aim.key = self.chance.between(0, self.keys);
        }
        format!("k{}", self.aim.key).into()
    }

    pub(super) fn value(&mut self) -> String {
        if self.chance.per_mille(30) {
            return "\"\\ \n\r\t\u{1}<&+%\u{e9}\u{2029}".repeat(self.chance.pick(&[1, 9]));
        }
        let length = if self.chance.per_mille(self.large_values) { 5_000 } else { 1 };
        self.chance.pick(&["a", "b", "c"]).repeat(length)
    }
}

/// How often in 1,000 a field is set. Fields that make a request fail or return nothing are rare.
fn frequency(message: &str, field: &Field) -> u64 {
    match (message, field.name) {
        (_, "key") => 995,
        ("AuthUserAddRequest", "password") => 1_000,
        (_, "name" | "user" | "role" | "perm" | "identity") => 970,
        (_, "password" | "action" | "alarm" | "permType") | ("Permission", "range_end") => 800,
        _ if field.oneof.is_some() => 995,
        ("CompactionRequest", "revision") | (_, "ID" | "TTL" | "result" | "target") => 900,
        ("RangeRequest" | "WatchCreateRequest", "range_end") | (_, "value" | "watch_id") => 700,
        (_, "ignore_value" | "ignore_lease" | "count_only") => 80,
        (_, name) if name.starts_with("min_") || name.starts_with("max_") => 80,
        _ => 350,
    }
}
