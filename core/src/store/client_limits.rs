//! The limits that an operator has set for clients.
//!
//! They are replicated once the cluster-wide version of the data formats (the format level) is at least 3.
//! Each member enforces them on its own clients before it proposes, so they never change an entry's result.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::hash;
use crate::codec::{DecodeError, Reader, Write};
use crate::limits::{CLIENT_LIMITS_MAX, IDENTITY_BYTES_MAX};

/// The identity whose limit applies to each client that has none of its own.
pub const DEFAULT_IDENTITY: &str = "*";

/// What one identity may use on each member. Zero is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limit {
    /// Requests per second.
    pub requests: u64,
    /// Bytes per second, written and read.
    pub bytes: u64,
    /// Open watches.
    pub watches: u64,
}

/// Sets or deletes a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// A user, the common name of a certificate, or an IP address.
    pub identity: String,
    /// None deletes it.
    pub limit: Option<Limit>,
}

/// All limits, by identity.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientLimits(BTreeMap<String, Limit>);

impl ClientLimits {
    /// Whether no limit is set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The limit that applies to a client, and the identity under which it is stored.
    #[must_use]
    pub fn applying_to(&self, identity: &str) -> Option<(&str, Limit)> {
        let found =
            self.0.get_key_value(identity).or_else(|| self.0.get_key_value(DEFAULT_IDENTITY));
        found.map(|(name, limit)| (name.as_str(), *limit))
    }

    /// All limits, sorted by identity.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Limit)> {
        self.0.iter().map(|(name, limit)| (name.as_str(), *limit))
    }

    /// Returns false, and changes nothing, if there is no room for the limit.
    pub(super) fn apply(&mut self, Change { identity, limit }: Change) -> bool {
        let is_full = self.0.len() >= CLIENT_LIMITS_MAX && !self.0.contains_key(&identity);
        match limit {
            Some(_) if is_full || identity.len() > IDENTITY_BYTES_MAX => return false,
            Some(limit) => self.0.insert(identity, limit),
            None => self.0.remove(&identity),
        };
        true
    }

    /// The limits' part of the state hash. Zero if none is set, to match versions without this feature.
    pub(super) fn hash(&self) -> u64 {
        if self.is_empty() {
            return 0;
        }
        let mut bytes = Vec::new();
        self.write(&mut bytes);
        hash::of_block(&bytes)
    }

    pub(super) fn write(&self, out: &mut impl Write) {
        out.put_count(self.0.len());
        for (identity, limit) in self.iter() {
            out.put_block(identity.as_bytes());
            limit.write(out);
        }
    }

    pub(super) fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        let rows = (0..reader.count()?).map(|_| Ok((reader.text()?, Limit::read(reader)?)));
        rows.collect::<Result<_, _>>().map(Self)
    }
}

impl Limit {
    fn write(self, out: &mut impl Write) {
        [self.requests, self.bytes, self.watches].into_iter().for_each(|it| out.put_varint(it));
    }

    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self { requests: reader.varint()?, bytes: reader.varint()?, watches: reader.varint()? })
    }
}

impl Change {
    pub(super) fn write(&self, out: &mut impl Write) {
        out.put_block(self.identity.as_bytes());
        out.put_flag(self.limit.is_some());
        self.limit.iter().for_each(|limit| limit.write(out));
    }

    pub(super) fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        let identity = reader.text()?;
        Ok(Self { identity, limit: reader.flag()?.then(|| Limit::read(reader)).transpose()? })
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn a_full_table_takes_changes_but_no_new_identity() {
        let mut limits = ClientLimits::default();
        let limit = Some(Limit { requests: 1, bytes: 300, watches: 2 });
        let mut apply =
            |name: usize, limit| limits.apply(Change { identity: name.to_string(), limit });
        assert!((1..=CLIENT_LIMITS_MAX).all(|name| apply(name, limit)));
        assert_eq!(
            [apply(0, limit), apply(1, limit), apply(1, None), apply(0, limit)],
            [false, true, true, true]
        );
        let mut bytes = Vec::new();
        limits.write(&mut bytes);
        assert_eq!(ClientLimits::read(&mut Reader::new(bytes.into())), Ok(limits));
    }
}
