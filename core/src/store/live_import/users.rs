//! The users and roles that a live import copies from its *source*, a running etcd cluster.
//!
//! They are read in two ways. The source's auth RPCs are cheap, but omit password hashes. A snapshot of the
//! source has the hashes too. The copy keeps the auth revision of its last snapshot, so its revision differs
//! from the source's for as long as a hash may be outdated.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::Step;
use crate::codec::Reader;
use crate::store::bolt::{Bolt, File};
use crate::store::import::{StoredPermission, effective_permissions, snapshot_auth};
use crate::store::v2::auth::PasswordHash;
use crate::store::v3::auth::{Auth, ROOT, User, record};

/// The lowest auth revision of a store that has a user or a role.
const FIRST_CHANGE: u64 = 2;

/// Users, roles and whether authentication is enabled. Unlike [`Auth`] it can be sent to another thread.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Users {
    encoded: Bytes,
    is_enabled: bool,
    revision: u64,
    has_users: bool,
}

/// What the source's RPCs say about its users and roles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listing {
    /// Whether authentication is enabled.
    pub is_enabled: bool,
    /// The roles of each user.
    pub users: BTreeMap<String, Vec<String>>,
    /// The permissions of each role.
    pub roles: BTreeMap<String, Vec<StoredPermission>>,
}

impl Users {
    pub(crate) fn of(auth: &Auth) -> Self {
        let mut encoded = Vec::new();
        record::put_all(&mut encoded, auth);
        Self {
            encoded: encoded.into(),
            is_enabled: auth.is_enabled(),
            revision: auth.revision(),
            has_users: auth.users().next().is_some(),
        }
    }

    /// Reads the users and roles of a snapshot.
    ///
    /// # Errors
    /// If the file is damaged or cannot be read.
    pub fn of_snapshot<F: File>(bolt: &Bolt<'_, F>) -> Result<Self, F::Error> {
        snapshot_auth(bolt).map(|auth| Self::of(&auth))
    }

    /// The step that replaces the cluster's users and roles with these.
    #[must_use]
    pub fn step(&self) -> Step {
        Step::Auth(self.encoded.clone())
    }

    /// Whether authentication is enabled.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Whether there is any user.
    #[must_use]
    pub fn has_users(&self) -> bool {
        self.has_users
    }

    /// Whether these users and roles were read from a snapshot that the source made at this auth revision.
    #[must_use]
    pub fn are_from_revision(&self, revision: u64) -> bool {
        // `FIRST_CHANGE` proves nothing if there are users, because `following` sets it without a snapshot.
        self.revision == revision && !(revision == FIRST_CHANGE && self.has_users)
    }

    /// The users and roles of `listing`, with the password hashes of `self`. A new user has no valid
    /// password.
    ///
    /// # Errors
    /// If the listing is too large, or has authentication enabled without a user `root`.
    pub fn following(&self, listing: &Listing) -> Result<Self, &'static str> {
        let old = record::read_all(&mut Reader::new(self.encoded.clone())).map_err(|it| it.rule)?;
        let is_empty = listing.users.is_empty() && listing.roles.is_empty();
        let revision = if is_empty { self.revision } else { self.revision.max(FIRST_CHANGE) };
        let mut auth = Auth::kept(listing.is_enabled, revision);
        for (name, listed) in &listing.roles {
            // For `root`, etcd lists a permission that it does not store.
            let permissions = match name == ROOT {
                true => old.roles().find(|(name, _)| *name == ROOT).map(|(_, it)| it.to_vec()),
                false => Some(effective_permissions(listed.clone())),
            };
            auth.put_role(name.clone(), Some(permissions.unwrap_or_default()));
        }
        for (name, roles) in &listing.users {
            let mut roles = roles.clone();
            roles.retain(|role| role == ROOT || auth.has_role(role));
            roles.sort_unstable();
            roles.dedup();
            let locked = || Some(PasswordHash(String::new()));
            let hash = old.user(name).map_or_else(locked, |user| user.hash.clone());
            auth.put_user(name.clone(), Some(User { hash, roles }));
        }
        auth.complete().map(|auth| Self::of(&auth))
    }
}
