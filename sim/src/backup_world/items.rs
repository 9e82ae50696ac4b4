//! What clients create without making a v3 revision: v2 directories, users and leases.

use bytes::Bytes;
use quorra_core::store::command::Body;
use quorra_core::store::v3::LeaseId;
use quorra_core::store::v3::auth::Change;
use quorra_core::store::{State, v2};

use crate::chance::Chance;

/// A lease TTL in seconds that is longer than any run.
const TTL: u64 = 1_000_000;

/// Something that a client has created. It has a random name, and is never deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Item {
    Directory(v2::Path),
    User(String),
    Lease(LeaseId),
}

impl Item {
    pub(super) fn draw(chance: &mut Chance) -> Body {
        let number = chance.bits() >> 1;
        match chance.index(3) {
            0 => Body::V2(v2::Write::Set {
                path: v2::Path::clean(format!("/{number}").as_bytes()),
                value: Bytes::new(),
                directory: true,
                ttl: None,
                refresh: false,
            }),
            1 => Body::V3Auth(Change::AddUser { name: number.to_string(), hash: None }),
            _ => Body::LeaseGrant { lease: LeaseId(number.cast_signed()), ttl: TTL },
        }
    }

    pub(super) fn created_by(body: &Body) -> Option<Self> {
        match body {
            Body::V2(v2::Write::Set { path, .. }) => Some(Self::Directory(path.clone())),
            Body::V3Auth(Change::AddUser { name, .. }) => Some(Self::User(name.clone())),
            Body::LeaseGrant { lease, .. } => Some(Self::Lease(*lease)),
            _ => None,
        }
    }

    pub(super) fn is_in(&self, state: &State) -> bool {
        match self {
            Self::Directory(path) => state.v2().bytes_below(path).is_some(),
            Self::User(name) => state.v3_auth().user(name).is_some(),
            Self::Lease(id) => state.v3().lease(*id).is_some(),
        }
    }
}
