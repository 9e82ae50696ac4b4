//! The `/v2/auth` endpoints, and the authentication of all v2 requests.
//!
//! | part | purpose |
//! | --- | --- |
//! | `gate` | authenticates requests for keys, members, users and roles |
//! | `basic` | parses the `Authorization` header |
//! | `body` | parses request bodies as Go's `encoding/json` does |
//! | `print` | writes response bodies as Go's `encoding/json` does |
//!
//! As in etcd, users and roles are read from this member's local state. A change is one request to the
//! replica, whose reply carries the result.

mod basic;
mod body;
mod gate;
mod print;

use quorra_core::replica::{
    Failure, Password, Reply, Request as ReplicaRequest, Response as Content,
};
use quorra_core::store::v2::auth::{Access, Change, ChangeError, Changed};

use self::body::{RoleBody, UserBody};
use super::form::Form;
use super::message;
use crate::api::respond;
use crate::api::{Begun, Exchange, Outcome, View};
use crate::go::http::{method_not_allowed, not_found};
use crate::http::{Method, Request, Response};

pub(in crate::api) use gate::{Said, is_open, said};
pub(super) use gate::{await_catch_up, guard_administration, guard_key};

/// What a path below `/v2/auth` names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place<'a> {
    Switch,
    Users,
    User(&'a [u8]),
    Roles,
    Role(&'a [u8]),
    /// A path below a user or a role, which is invalid.
    Deeper,
    Unknown,
}

impl<'a> Place<'a> {
    fn of(rest: &'a [u8]) -> Self {
        if rest == b"/enable" {
            return Self::Switch;
        }
        let mut names = rest.strip_suffix(b"/").unwrap_or(rest).split(|byte| *byte == b'/').skip(1);
        match (names.next(), names.next(), names.next()) {
            (Some(b"users"), None, _) => Self::Users,
            (Some(b"users"), Some(name), None) => Self::User(name),
            (Some(b"roles"), None, _) => Self::Roles,
            (Some(b"roles"), Some(name), None) => Self::Role(name),
            (Some(b"users" | b"roles"), Some(_), Some(_)) => Self::Deeper,
            _ => Self::Unknown,
        }
    }

    /// The error response for an invalid path or method. It takes precedence over authentication.
    fn refuse(self, method: &Method) -> Option<Response> {
        let listed = matches!(self, Self::Users | Self::Roles);
        match self {
            Self::Unknown => Some(not_found()),
            Self::Deeper => Some(message(400, "Invalid path")),
            _ if *method == Method::Get => None,
            _ if listed => Some(method_not_allowed("GET")),
            _ if matches!(method, Method::Put | Method::Delete) => None,
            _ => Some(method_not_allowed("GET,PUT,DELETE")),
        }
    }
}

/// Whether the request requires the role `root`. `rest` is the path after `/v2/auth`.
pub(super) fn is_guarded(request: &Request, rest: &[u8]) -> bool {
    let place = Place::of(rest);
    let open = place == Place::Switch && request.method == Method::Get;
    !open && place.refuse(&request.method).is_none()
}

/// Starts a request that is already authorized. `rest` is the path after `/v2/auth`.
pub(super) fn begin(request: &Request, rest: &[u8], view: View<'_>) -> Begun {
    let place = Place::of(rest);
    if let Some(refusal) = place.refuse(&request.method) {
        return respond(refusal);
    }
    let asked = match request.method {
        Method::Get if is_malformed_listing(place, request) => Err(internal_error()),
        Method::Get => Err(read(place, view)),
        Method::Put => put(place, request),
        _ => delete(place),
    };
    match asked {
        Ok(Asked { change, password, exchange }) => {
            let replica_request = ReplicaRequest::V2Auth { change, password };
            (Outcome::Ask(Box::new(replica_request)), Some(Box::new(exchange)))
        }
        Err(response) => respond(of_cluster(response, view)),
    }
}

/// The list endpoints take no parameters, but etcd parses them anyway and returns 500 if that fails.
fn is_malformed_listing(place: Place<'_>, request: &Request) -> bool {
    matches!(place, Place::Users | Place::Roles) && Form::parse(request).is_err()
}

fn of_cluster(response: Response, view: View<'_>) -> Response {
    let cluster = view.replica.membership().cluster;
    response.with("X-Etcd-Cluster-Id", cluster.to_string())
}

/// Converts a path segment to a user or role name, replacing invalid UTF-8.
fn text(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}

fn read(place: Place<'_>, view: View<'_>) -> Response {
    let auth = view.replica.state().v2().auth();
    let printed = match place {
        Place::Switch => Ok(print::switch(auth)),
        Place::Users => print::users(auth),
        Place::User(name) => print::user(auth, &text(name)),
        Place::Roles => print::roles(auth),
        Place::Role(name) => print::role(auth, &text(name)),
        Place::Deeper | Place::Unknown => return not_found(),
    };
    match printed {
        Ok(body) => Response::new(200, body).with("Content-Type", &b"application/json"[..]),
        Err((status, reason)) => message(status, &reason),
    }
}

/// A requested change, and the exchange that turns its result into a response.
struct Asked {
    change: Change,
    password: Option<Password>,
    exchange: ChangeExchange,
}

fn put(place: Place<'_>, request: &Request) -> Result<Asked, Response> {
    let invalid = || message(400, "Invalid JSON in request body.");
    match place {
        Place::User(name) => {
            let body: UserBody = body::parse(request).ok_or_else(invalid)?;
            let name = text(name);
            let (change, password) = body.change(&name).map_err(|text| message(400, text))?;
            Ok(Asked { change, password, exchange: ChangeExchange::new(Subject::User, name) })
        }
        Place::Role(name) => {
            let body: RoleBody = body::parse(request).ok_or_else(invalid)?;
            let name = text(name);
            let change = body.change(&name).map_err(|text| message(400, text))?;
            let created = matches!(change, Change::CreateRole(..));
            let exchange = ChangeExchange::new(Subject::Role { created }, name);
            Ok(Asked { change, password: None, exchange })
        }
        _ => Ok(Asked::plain(Change::Enable, Subject::Switch, String::new())),
    }
}

fn delete(place: Place<'_>) -> Result<Asked, Response> {
    Ok(match place {
        Place::User(name) => {
            Asked::plain(Change::DeleteUser(text(name)), Subject::GoneUser, text(name))
        }
        Place::Role(name) => {
            Asked::plain(Change::DeleteRole(text(name)), Subject::GoneRole, text(name))
        }
        _ => Asked::plain(Change::Disable, Subject::Switch, String::new()),
    })
}

impl Asked {
    fn plain(change: Change, subject: Subject, name: String) -> Self {
        Self { change, password: None, exchange: ChangeExchange::new(subject, name) }
    }
}

/// The kind of change, on which etcd's status codes and error messages depend. `Gone` means a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Subject {
    Switch,
    User,
    GoneUser,
    Role { created: bool },
    GoneRole,
}

/// A change that waits for its outcome.
#[derive(Debug)]
struct ChangeExchange {
    subject: Subject,
    name: String,
}

impl ChangeExchange {
    fn new(subject: Subject, name: String) -> Self {
        Self { subject, name }
    }

    fn answer(&self, answer: &Changed) -> Response {
        let (status, body) = match answer {
            Changed::User { roles, created } => {
                (if *created { 201 } else { 200 }, print::changed_user(&self.name, roles.as_ref()))
            }
            Changed::Role(permissions) => {
                let created = self.subject == Subject::Role { created: true };
                (if created { 201 } else { 200 }, print::changed_role(&self.name, permissions))
            }
            Changed::Done => {
                return Response::new(200, "").with("Content-Type", "application/json");
            }
        };
        Response::new(status, body).with("Content-Type", "application/json")
    }

    fn refusal(&self, refusal: &ChangeError) -> Response {
        let (name, gone) =
            (&self.name, matches!(self.subject, Subject::GoneUser | Subject::GoneRole));
        let (status, text) = match refusal {
            ChangeError::NotPermitted => return not_permitted(),
            ChangeError::UserExists => (409, format!("User {name} already exists.")),
            ChangeError::NoSuchUser if gone => (404, format!("User {name} does not exist")),
            ChangeError::NoSuchUser => (404, format!("User {name} does not exist.")),
            ChangeError::EmptyPassword => {
                (400, format!("Cannot create user {name} with an empty password"))
            }
            ChangeError::UserUnchanged => {
                let text = "User not updated. Use grant/revoke/password to update the user.";
                (400, text.to_owned())
            }
            ChangeError::DuplicateRole(role) => {
                (409, format!("Granting duplicate role {role} for user {name}"))
            }
            ChangeError::UngrantedRole(role) => {
                (409, format!("Revoking ungranted role {role} for user {name}"))
            }
            ChangeError::RootUserNeeded => {
                (403, "Cannot delete root user while auth is enabled.".to_owned())
            }
            ChangeError::RoleExists => (409, format!("Role {name} already exists.")),
            ChangeError::NoSuchRole if gone => (404, format!("Role {name} doesn't exist.")),
            ChangeError::NoSuchRole => (404, format!("Role {name} does not exist.")),
            ChangeError::RoleUnchanged => {
                (400, "Role not updated. Use grant/revoke to update the role.".to_owned())
            }
            ChangeError::RootRole => (403, format!("Cannot modify role {name}: is root role.")),
            ChangeError::DuplicatePermission(access, pattern) => {
                let kind = if *access == Access::Read { "read" } else { "write" };
                (409, format!("Granting duplicate {kind} permission {pattern}"))
            }
            ChangeError::AlreadyEnabled => (409, "already enabled".to_owned()),
            ChangeError::AlreadyDisabled => (409, "already disabled".to_owned()),
            ChangeError::NoRootUser => {
                (409, "No root user available, please create one".to_owned())
            }
            ChangeError::TooLarge => (
                507,
                "users and roles would exceed their size limit; delete some of them first"
                    .to_owned(),
            ),
        };
        message(status, &format!("auth: {text}"))
    }
}

impl Exchange for ChangeExchange {
    fn on_reply(&mut self, reply: Reply, view: View<'_>) -> Outcome {
        Outcome::Respond(match reply.outcome {
            Ok(Content::V2Auth(Ok(answer))) => of_cluster(self.answer(&answer), view),
            Ok(Content::V2Auth(Err(ChangeError::NotPermitted))) => not_permitted(),
            Ok(Content::V2Auth(Err(refusal))) => of_cluster(self.refusal(&refusal), view),
            Err(failure) => of_cluster(failed(failure), view),
            Ok(other) => unreachable!("{other:?} does not answer a change of authentication"),
        })
    }
}

/// The response to a caller that is not an administrator. It omits the cluster ID header.
pub(super) fn not_permitted() -> Response {
    message(401, "Insufficient credentials")
}

/// As in etcd, this API does not reveal the cause of an internal failure.
fn failed(_failure: Failure) -> Response {
    internal_error()
}

fn internal_error() -> Response {
    message(500, "Internal Server Error")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_name_users_and_roles() {
        let rows: [(&str, Place<'_>); 12] = [
            ("/enable", Place::Switch),
            ("/enable/", Place::Unknown),
            ("/users", Place::Users),
            ("/users/", Place::Users),
            ("/users/ann", Place::User(b"ann")),
            ("/users/ann/", Place::User(b"ann")),
            ("/users/ann/x", Place::Deeper),
            ("/roles", Place::Roles),
            ("/roles/r", Place::Role(b"r")),
            ("/roles/r/x/y", Place::Deeper),
            ("/usersx", Place::Unknown),
            ("", Place::Unknown),
        ];
        for (rest, place) in rows {
            assert_eq!(Place::of(rest.as_bytes()), place, "{rest}");
        }
    }

    #[test]
    fn methods_and_paths_are_refused_before_anybody_asks_who() {
        let rows = [
            ("/users", Method::Get, None),
            ("/users", Method::Put, Some(405)),
            ("/users/ann", Method::Post, Some(405)),
            ("/users/ann/x", Method::Post, Some(400)),
            ("/enable", Method::Delete, None),
            ("/enable", Method::Head, Some(405)),
            ("/other", Method::Get, Some(404)),
        ];
        for (rest, method, expected) in rows {
            let refused = Place::of(rest.as_bytes()).refuse(&method);
            assert_eq!(refused.map(|response| response.status), expected, "{method:?} {rest}");
        }
    }
}
