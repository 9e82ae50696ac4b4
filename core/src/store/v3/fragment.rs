//! Decodes one block of a [snapshot](super::Snapshot) without the blocks before it, to recover data from a
//! damaged file.

use alloc::vec::Vec;

use bytes::Bytes;

use super::record::validated;
use super::{Lease, LeaseId, Pair, Record};
use crate::codec::{DecodeError, Reader};

/// The last change of each key in the block. If the block only has the tombstone of a key that began in the
/// previous block, that pair's key is empty, because tombstones do not store keys.
pub(in crate::store) fn last_changes(
    items: &mut Reader,
    version: u8,
) -> Result<Vec<Pair>, DecodeError> {
    let mut pairs = Vec::new();
    while items.remaining() > 0 {
        let mut pair = Pair::default();
        for _ in 0..items.count()? {
            pair.mod_revision = items.varint()?.cast_signed();
            pair.sub = u32::try_from(items.varint()?)
                .map_err(|_| items.error("a revision has too many changes"))?;
            if items.flag()? {
                let record = Record::transient(validated(items.block()?, version)?);
                [pair.key, pair.value] = [record.key(), record.value()].map(Bytes::copy_from_slice);
                (pair.create_revision, pair.version, pair.lease) =
                    (record.create_revision(), record.version(), record.lease());
            } else {
                pair.version = 0;
                // The time and the author of the deletion.
                for _ in 0..u8::from(version > 2) + u8::from(version > 4) {
                    items.varint()?;
                }
            }
        }
        pairs.push(pair);
    }
    Ok(pairs)
}

pub(in crate::store) fn leases(items: &mut Reader) -> Result<Vec<(LeaseId, Lease)>, DecodeError> {
    core::iter::from_fn(|| (items.remaining() > 0).then(|| Lease::read(items))).collect()
}
