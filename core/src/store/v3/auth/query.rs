//! Questions about users and roles.

use alloc::string::String;
use alloc::vec::Vec;

use super::{Auth, Caller, Permission, ROOT, Refusal};

/// What can be asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    /// Whether the rules count. Everybody may know.
    Status,
    /// The roles of a user. He may know them.
    User(String),
    /// The names of all users.
    Users,
    /// What a role permits. Who has it may know.
    Role(String),
    /// The names of all roles.
    Roles,
}

/// What is answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Information {
    /// To a change.
    Done,
    /// To who logs in: by this he is known.
    Token(String),
    /// To [`Query::Status`].
    Status {
        /// Whether the rules count.
        enabled: bool,
        /// How many changes there were.
        revision: u64,
    },
    /// Names of users or roles, in their order.
    Names(Vec<String>),
    /// To [`Query::Role`]; none for the role `root`, which permits everything.
    Role(Option<Vec<Permission>>),
}

impl Information {
    /// How much it tells: names, or permissions.
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Names(names) => names.len(),
            Self::Role(permissions) => permissions.as_ref().map_or(0, Vec::len),
            Self::Done | Self::Token(_) | Self::Status { .. } => 0,
        }
    }
}

impl Auth {
    /// Answers a question.
    ///
    /// # Errors
    /// The caller may not know it, or there is no such user or role.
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
