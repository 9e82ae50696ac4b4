//! Recognizes the leases that the HTTP API grants: the upper half of their ID is a checksum of their key.

/// The upper half of a positive lease ID.
pub(crate) fn tag_of(owner: &[u8]) -> i64 {
    i64::from(crc32c::crc32c(owner) >> 1).max(1)
}

/// Whether the HTTP API has granted the lease for this key.
pub(crate) fn is_lease_of(owner: &[u8], lease: i64) -> bool {
    lease >> 32 == tag_of(owner)
}
