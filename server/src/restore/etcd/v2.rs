//! Recovers the v2 store of etcd 3.5 or earlier, from its last snapshot and the WAL entries after it.
//!
//! ```text
//! /0    members and cluster version      what is changed there takes an index
//! /1    keys
//! /2    users and roles, as JSON
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use quorra_core::limits::SLICE_KEYS;
use quorra_core::store::import::Message;
use quorra_core::store::v2::auth::{self, Auth, PasswordHash, Permissions};
use quorra_core::store::v2::{Condition, Path, Store, Write};
use quorra_core::time::WallTime;
use serde::Deserialize;

use super::v2_snapshot::{Content, NANOSECONDS, Node};

/// The JSON documents of users and roles, by their path under `/2`. `None` marks a directory.
type Documents = BTreeMap<String, Option<String>>;

/// A v2 store while the WAL is replayed onto it.
pub(super) struct Replay {
    store: Store,
    documents: Documents,
}

impl Replay {
    /// Starts from a snapshot.
    pub(super) fn new(snapshot: Content) -> Result<Self, String> {
        let (store, users) = snapshot.into_store()?;
        let mut documents = Documents::new();
        if let Some(users) = users {
            collect("", users, &mut documents);
        }
        Ok(Self { store, documents })
    }

    /// Applies an `etcdserverpb.Request`.
    pub(super) fn apply(&mut self, request: &Message) {
        carry_out(&mut self.store, &mut self.documents, request);
    }

    /// Advances the v2 index for `count` writes below `/0`. The index must match etcd's, because later
    /// requests use it in their conditions and in the names of in-order keys.
    pub(super) fn spend_indices(&mut self, count: usize) {
        for _ in 0..count {
            self.store.touch();
        }
    }

    /// The store with its users and roles.
    pub(super) fn finish(mut self) -> Result<Store, String> {
        self.store.forget_event_times();
        if self.documents.contains_key("/enabled") {
            self.store.import_auth(read_auth(&self.documents)?);
        }
        Ok(self.store)
    }
}

fn collect(path: &str, node: Node, documents: &mut Documents) {
    let Some(children) = node.children else {
        documents.insert(path.to_string(), Some(node.value));
        return;
    };
    documents.insert(path.to_string(), None);
    for (name, child) in children {
        collect(&format!("{path}/{name}"), child, documents);
    }
}

/// Applies a v2 request from the WAL as etcd does. A request that etcd rejected is rejected again.
fn carry_out(store: &mut Store, documents: &mut Documents, request: &Message) {
    let (method, path) = (request.text(2), request.text(3));
    if method == "SYNC" {
        let cutoff = WallTime(request.number(15).cast_signed());
        while !store.expire(cutoff, SLICE_KEYS) {}
        return;
    }
    if let Some(path) = path.strip_prefix(b"/1") {
        if let Some(write) = write(&method, Path::clean(path), request) {
            let expiration = request.number(9).cast_signed();
            // `write` uses a TTL of one second, so applying it one second early reproduces the expiration
            // time.
            let _refused = store.apply(&write, WallTime(expiration.saturating_sub(NANOSECONDS)));
        }
        return;
    }
    if let Some(path) = path.strip_prefix(b"/2")
        && !change_document(documents, &method, path, request)
    {
        return;
    }
    if method != "QGET" && method != "GET" {
        store.touch();
    }
}

/// Applies a write to users or roles, and returns false if it is rejected. Rejections are normal: etcd tries
/// to create its auth directories and the `enabled` key at every start.
fn change_document(
    documents: &mut Documents,
    method: &[u8],
    path: &[u8],
    request: &Message,
) -> bool {
    let path = String::from_utf8_lossy(path).trim_end_matches('/').to_owned();
    let is_there = documents.contains_key(&path);
    match (method, request.given(8)) {
        (b"DELETE", _) => return documents.remove(&path).is_some(),
        (_, Some(0)) if is_there => return false,
        (_, Some(1..)) if !is_there => return false,
        _ => {}
    }
    if method == b"PUT" || method == b"POST" {
        let is_directory = request.number(5) == 1;
        let text = String::from_utf8_lossy(&request.text(4)).into_owned();
        documents.insert(path, (!is_directory).then_some(text));
    }
    true
}

/// Converts a request into a write to the v2 keys. `None` if the request changes nothing.
fn write(method: &Bytes, path: Path, request: &Message) -> Option<Write> {
    let value = request.text(4);
    let is = |field| request.number(field) == 1;
    let (directory, recursive, refresh) = (is(5), is(12), is(17));
    let ttl = (request.number(9) != 0).then_some(1);
    let condition = Condition {
        value: Some(request.text(6)).filter(|value| !value.is_empty()),
        index: Some(request.number(7)).filter(|index| *index > 0),
    };
    let has_condition = condition.value.is_some() || condition.index.is_some();
    Some(match (&method[..], request.given(8)) {
        (b"POST", _) => Write::Create { path, value, directory, ttl, in_order: true },
        (b"PUT", Some(0)) => Write::Create { path, value, directory, ttl, in_order: false },
        (b"PUT", _) if has_condition => {
            Write::CompareAndSwap { path, value, ttl, refresh, condition }
        }
        (b"PUT", Some(_)) => Write::Update { path, value, ttl, refresh },
        (b"PUT", None) => Write::Set { path, value, directory, ttl, refresh },
        (b"DELETE", _) if has_condition => Write::CompareAndDelete { path, condition },
        (b"DELETE", _) => Write::Delete { path, directory, recursive },
        _ => return None,
    })
}

/// A user's document.
#[derive(Deserialize)]
struct User {
    user: String,
    #[serde(default)]
    password: String,
    #[serde(default)]
    roles: Option<Vec<String>>,
}

/// A role's document.
#[derive(Deserialize)]
struct Role {
    role: String,
    permissions: Kinds,
}

#[derive(Deserialize)]
struct Kinds {
    kv: Lists,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Lists {
    read: Option<Vec<String>>,
    write: Option<Vec<String>>,
}

fn read_auth(documents: &Documents) -> Result<Auth, String> {
    let (mut users, mut roles) = (Vec::new(), Vec::new());
    let files = documents.iter().filter_map(|(path, text)| Some((path, text.as_ref()?)));
    for (path, text) in files {
        let malformed = |error| format!("/2{path}: {error}");
        if path.starts_with("/roles/") {
            let Role { role, permissions: Kinds { kv } } =
                serde_json::from_str(text).map_err(malformed)?;
            roles.push((role, Permissions { read: kv.read, write: kv.write }));
        } else if path.starts_with("/users/") {
            let User { user, password, roles } = serde_json::from_str(text).map_err(malformed)?;
            users.push((user, auth::User { hash: PasswordHash(password), roles }));
        }
    }
    let enabled = documents.get("/enabled").is_some_and(|text| text.as_deref() == Some("true"));
    Ok(Auth::imported(enabled, users, roles)?)
}

#[cfg(test)]
mod tests {
    use quorra_core::codec::Write as _;

    use super::*;

    fn request(method: &str, path: &str, value: &str, exists: Option<u64>) -> Message {
        let mut text = Vec::new();
        for (field, given) in [(2_u8, method), (3, path), (4, value)] {
            text.put_byte(field << 3 | 2);
            text.put_block(given.as_bytes());
        }
        if let Some(exists) = exists {
            text.put_byte(8 << 3);
            text.put_varint(exists);
        }
        Message::read(text.into()).expect("it is a message")
    }

    /// After a restart, etcd tries to create its v2 auth flag as `false` again. The request fails but stays
    /// in the WAL, so it must fail in the replay too, or a takeover would disable v2 authentication.
    #[test]
    fn what_etcd_refused_is_refused_again() {
        let (mut store, mut documents) = (Store::new(), Documents::new());
        let rows = [
            (request("PUT", "/2/enabled", "false", Some(0)), "false", 1),
            (request("PUT", "/2/enabled", "true", Some(1)), "true", 2),
            (request("PUT", "/2/enabled", "false", Some(0)), "true", 2),
            (request("PUT", "/2/users/x", "{}", Some(1)), "true", 2),
            (request("DELETE", "/2/users/x", "", None), "true", 2),
        ];
        for (request, enabled, index) in rows {
            carry_out(&mut store, &mut documents, &request);
            assert_eq!(documents["/enabled"].as_deref(), Some(enabled), "{request:?}");
            assert_eq!(store.index(), index, "{request:?}");
        }
        assert_eq!(documents.len(), 1);
    }
}
