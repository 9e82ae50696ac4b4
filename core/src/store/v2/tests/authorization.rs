//! Watches and the permissions of their users.

use alloc::vec;

use super::watching::{pull, watch};
use super::*;
use auth::{Caller, Change as Rule, PasswordHash, Permissions};

fn put(name: &str, hash: &str) -> Rule {
    let hash = Some(PasswordHash(hash.into()));
    Rule::PutUser { name: name.into(), hash, has_list: false }
}

fn change(store: &mut Store, rule: &Rule) {
    store.change_auth(rule).expect("a change that can be made");
}

fn claim(name: &'static str) -> Option<Claim> {
    let caller = Caller::User(Bytes::from(name));
    Some(Claim { caller, slash: false, recursive: false })
}

fn reading(pattern: &str) -> Option<Permissions> {
    Some(Permissions { read: Some(vec![pattern.into()]), write: None })
}

/// Ann may read what begins with `/a`, root everything, guests nothing.
fn guarded() -> Store {
    let mut store = Store::new();
    let revoke = Some(Permissions::everything());
    for rule in [
        put("root", "r"),
        put("ann", "a"),
        Rule::CreateRole("reader".into(), reading("/a*").unwrap_or_default()),
        Rule::UpdateUser {
            name: "ann".into(),
            hash: None,
            grant: vec!["reader".into()],
            revoke: vec![],
        },
        Rule::Enable,
        Rule::UpdateRole { name: "guest".into(), grant: None, revoke },
    ] {
        change(&mut store, &rule);
    }
    store
}

/// Unlike in etcd, a watch ends when its user loses read permission. Not even its queued events are
/// delivered.
#[test]
fn whoever_may_not_read_any_more_hears_nothing_more() {
    let (name, hash) = (String::from("ann"), None);
    let revoked = [
        Rule::UpdateRole { name: "reader".into(), grant: None, revoke: reading("/a*") },
        Rule::UpdateUser { name, hash, grant: vec![], revoke: vec!["reader".into()] },
        Rule::DeleteUser("ann".into()),
        Rule::DeleteRole("reader".into()),
        put("ann", "another password"),
    ];
    for rule in revoked {
        for works in [false, true] {
            let mut store = guarded();
            let watches = [("/a/k", false, "ann"), ("/a", true, "ann"), ("/a", true, "root")];
            for (id, (key, stream, reader)) in (1..).zip(watches) {
                let watch = watch(key, stream, stream, 0);
                store.watch(WatchId(id), &watch, claim(reader).as_ref()).expect("from now on");
            }
            store.apply(&set("/a/k=1", None), NOON).expect("a set succeeds");
            change(&mut store, &rule);
            while works && store.work(1) {
                store.check();
            }
            store.apply(&set("/a/k=2", None), NOON).expect("a set succeeds");
            assert_eq!(pull(&mut store, 1), ["Denied"], "{rule:?}");
            assert_eq!(pull(&mut store, 2), ["Denied"], "{rule:?}");
            assert_eq!(pull(&mut store, 3).len(), 2, "{rule:?}");
            assert_eq!(store.statistics().watchers, 1);
            store.check();
        }
    }
}

#[test]
fn guests_hear_no_more_once_rules_count_for_them() {
    let mut store = Store::new();
    store.watch(WatchId(1), &watch("/a", false, true, 0), None).expect("from now on");
    change(&mut store, &put("root", "r"));
    change(&mut store, &Rule::Enable);
    store.apply(&set("/a=1", None), NOON).expect("a set succeeds");
    assert_eq!(pull(&mut store, 1).len(), 1, "guests may read at first");
    let revoke = reading("/*");
    change(&mut store, &Rule::UpdateRole { name: "guest".into(), grant: None, revoke });
    while store.work(1) {}
    assert_eq!(store.ready(), Some(WatchId(1)), "it ends without waiting for an event");
    assert_eq!(pull(&mut store, 1), ["Denied"]);
}
