//! Computes the statistics that `snapshot status` prints, without building a state.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::String;

use crc32c::crc32c_append;

use super::record::{Message, read_revision};
use crate::store::bolt::{Bolt, Damage, File};

/// The statistics of a snapshot file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// CRC-32C over the names of all buckets and their pairs.
    pub hash: u32,
    /// The revision of the newest record.
    pub revision: i64,
    /// The number of live keys.
    pub keys: usize,
    /// The total size of all pages.
    pub bytes: u64,
    /// The file's `storageVersion`. Empty if it has none.
    pub version: String,
}

/// Reads a whole file.
///
/// # Errors
/// When the file is damaged, or cannot be read.
pub fn survey<F: File>(bolt: &Bolt<'_, F>) -> Result<Survey, F::Error> {
    let mut found = Survey { bytes: bolt.bytes(), ..Survey::default() };
    let mut digest = 0;
    let mut alive = BTreeSet::<Box<[u8]>>::new();
    for (name, mut items) in bolt.buckets()? {
        digest = crc32c_append(digest, &name);
        while let Some((key, value)) = items.next_pair()? {
            digest = crc32c_append(digest, &key);
            digest = crc32c_append(digest, &value);
            match &name[..] {
                b"key" => {
                    let damage = |rule| Damage { rule, offset: items.offset() };
                    let (main, _, is_tombstone) = read_revision(&key).map_err(damage)?;
                    let pair = Message::read(value).map_err(damage)?;
                    found.revision = main;
                    match is_tombstone {
                        true => alive.remove(&pair.text(1)[..]),
                        false => alive.insert(pair.text(1)[..].into()),
                    };
                }
                b"meta" if key == b"storageVersion"[..] => {
                    found.version = String::from_utf8_lossy(&value).into();
                }
                _ => {}
            }
        }
    }
    (found.keys, found.hash) = (alive.len(), digest);
    Ok(found)
}
