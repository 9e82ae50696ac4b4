//! Recognizes the leases that Quorra's HTTP API (`/kv`, `/services`) grants for a key: the upper 32 bits of
//! such a lease's ID are a checksum of that key.

/// The upper 32 bits of a lease ID for the key `owner`, chosen so that the ID is positive.
pub(crate) fn tag_of(owner: &[u8]) -> i64 {
    i64::from(crc32c::crc32c(owner) >> 1).max(1)
}

/// Whether the HTTP API has granted the lease for this key.
pub(crate) fn is_lease_of(owner: &[u8], lease: i64) -> bool {
    lease >> 32 == tag_of(owner)
}
