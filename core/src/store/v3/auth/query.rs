//! Read-only requests about users and roles.

use alloc::string::String;
use alloc::vec::Vec;

use super::{Auth, Caller, Permission, ROOT, Refusal};

/// A read-only auth request. It requires the role `root` unless stated otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    /// Whether authentication is enabled. Requires no permission.
    Status,
    /// The roles of a user. Users may read their own.
    User(String),
    /// The names of all users.
    Users,
    /// The permissions of a role. Users that have the role may read them.
    Role(String),
    /// The names of all roles.
    Roles,
}

/// The response to an auth request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Information {
    /// A change has been applied.
    Done,
    /// The auth token of a successful login.
    Token(String),
    /// The response to [`Query::Status`].
    Status {
        /// Whether authentication is enabled.
        enabled: bool,
        /// The auth revision.
        revision: u64,
    },
    /// Sorted names of users or roles.
    Names(Vec<String>),
    /// The response to [`Query::Role`]; `None` for the role `root`, which permits everything.
    Role(Option<Vec<Permission>>),
}

impl Information {
    /// The number of names or permissions in the response.
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Names(names) => names.len(),
            Self::Role(permissions) => permissions.as_ref().map_or(0, Vec::len),
            Self::Done | Self::Token(_) | Self::Status { .. } => 0,
        }
    }
}

impl Auth {
    /// Authorizes and serves a query.
    ///
    /// # Errors
    /// If the caller lacks permission, or there is no such user or role.
    pub fn answer(&self, caller: &Caller, query: &Query) -> Result<Information, Refusal> {
        let is_root = self.check_root(caller);
        let names = |names: Vec<&String>| names.into_iter().cloned().collect();
        match query {
            Query::Status => {
                Ok(Information::Status { enabled: self.is_enabled(), revision: self.revision() })
            }
            Query::User(name) => {
                is_root.or_else(
                    |refused| {
                        if caller.name() == Some(name) { Ok(()) } else { Err(refused) }
                    },
                )?;
                let user = self.user(name).ok_or(Refusal::NoSuchUser)?;
                Ok(Information::Names(user.roles.clone()))
            }
            Query::Role(name) => {
                let user = caller.name().and_then(|name| self.user(name));
                let has_it = user.is_some_and(|user| user.roles.contains(name));
                is_root.or_else(|refused| if has_it { Ok(()) } else { Err(refused) })?;
                let role = self.roles.get(name).ok_or(Refusal::NoSuchRole)?;
                Ok(Information::Role((name != ROOT).then(|| role.permissions.clone())))
            }
            Query::Users => {
                is_root.map(|()| Information::Names(names(self.users.keys().collect())))
            }
            Query::Roles => {
                is_root.map(|()| Information::Names(names(self.roles.keys().collect())))
            }
        }
    }
}
