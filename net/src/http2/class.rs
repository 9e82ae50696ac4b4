//! Sorts requests into classes. Each class has its own limits on a connection, so unread lists (reads of many
//! keys) do not hold up a put, and waiting puts do not hold up a keep-alive.
//!
//! The class is a guess from the request alone. A wrong guess costs only fairness.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use crate::api::v3::http_api;
use crate::http::{Method, Request};

/// A range with a limit up to this is not a list.
const FEW_KEYS: u64 = 16;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Class {
    /// Leases, watches, logins, health checks and administration.
    #[default]
    Control,
    Write,
    /// A transaction that may return a list.
    Transaction,
    Get,
    List,
}

impl Class {
    pub(super) const COUNT: usize = 5;

    pub(super) fn of(request: &Request) -> Self {
        let has = |text: &[u8], part: &[u8]| memchr::memmem::find(text, part).is_some();
        let read = |is_list| if is_list { Self::List } else { Self::Get };
        let has_end = || has(&request.body, b"range_end") || has(&request.body, b"rangeEnd");
        if http_api::is_addressed(request) {
            let is_read = http_api::is_read(request);
            return if is_read { read(http_api::is_list(request)) } else { Self::Write };
        }
        if request.path.starts_with(b"/v2/keys") {
            let query = request.query.as_deref().unwrap_or_default();
            return match request.method {
                Method::Get if has(query, b"wait=true") => Self::Control,
                Method::Get => read(has(query, b"recursive=true")),
                _ => Self::Write,
            };
        }
        match request.path.rsplit(|byte| *byte == b'/').next().unwrap_or_default() {
            b"Range" => read(is_list(&request.body).unwrap_or(true)),
            b"range" => read(has_end()),
            b"Put" | b"put" | b"DeleteRange" | b"deleterange" | b"LeaseGrant" => Self::Write,
            b"Txn" => of_transaction(&request.body).unwrap_or(Self::Transaction),
            b"txn" if has_end() => Self::Transaction,
            b"txn" => Self::Write,
            b"RangeStream" | b"Snapshot" | b"snapshot" | b"LeaseLeases" | b"leases" => Self::List,
            b"LeaseTimeToLive" | b"timetolive" => Self::Get,
            _ => Self::Control,
        }
    }
}

/// The class of an encoded `TxnRequest`. None if it is long, nested or not well formed.
fn of_transaction(mut message: &[u8]) -> Option<Class> {
    const COMPARE: u32 = 1;
    const RANGE: u32 = 1;
    const PUT: u32 = 2;
    const DELETE_RANGE: u32 = 3;
    const OPERATIONS_MAX: usize = 16;
    let mut class = Class::Get;
    for _ in 0..OPERATIONS_MAX {
        if message.is_empty() {
            return Some(class);
        }
        let (list, mut operation) = take_message(&mut message)?;
        if list != COMPARE {
            match take_message(&mut operation)? {
                (RANGE, range) if !is_list(range)? => {}
                (PUT | DELETE_RANGE, _) => class = Class::Write,
                _ => return Some(Class::Transaction),
            }
        }
    }
    None
}

/// Takes a field that is a message, with its number.
fn take_message<'a>(message: &mut &'a [u8]) -> Option<(u32, &'a [u8])> {
    let (field, WireType::LengthDelimited) = decode_key(message).ok()? else { return None };
    let length = decode_varint(message).ok()?.try_into().ok()?;
    Some((field, message.split_off(..length)?))
}

/// Whether an encoded `RangeRequest` may return many keys. None if it is not well formed.
fn is_list(mut message: &[u8]) -> Option<bool> {
    const RANGE_END: u32 = 2;
    const LIMIT: u32 = 3;
    const COUNT_ONLY: u32 = 9;
    const FIELDS_MAX: usize = 16;
    let (mut has_end, mut is_short) = (false, false);
    for _ in 0..FIELDS_MAX {
        if message.is_empty() {
            return Some(has_end && !is_short);
        }
        match decode_key(&mut message).ok()? {
            (LIMIT | COUNT_ONLY, WireType::Varint) => {
                is_short |= (1..=FEW_KEYS).contains(&decode_varint(&mut message).ok()?);
            }
            (field, wire_type) => {
                has_end |= field == RANGE_END;
                skip_field(wire_type, field, &mut message, DecodeContext::default()).ok()?;
            }
        }
    }
    None
}
