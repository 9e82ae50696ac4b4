use alloc::vec;

use bytes::Bytes;

use super::*;
use crate::identity::Incarnation;
use crate::raft::{Entry, EntryKind, Index, Term};
use crate::store::alarm::{self, Alarm};
use crate::store::command::{self, Body, Command, Identity};
use crate::store::membership::{Change, Member, MembershipError};
use crate::store::v2::auth::Caller;

/// Applies commands as entries one after another, stamped with the time given.
struct Log {
    state: State,
    last: Index,
}

impl Log {
    fn new(slice_keys: usize) -> Self {
        Self { state: State::new(slice_keys), last: Index(0) }
    }

    fn apply_at(&mut self, seconds: i64, body: Body) -> Outcome {
        self.apply_for(None, seconds, body)
    }

    fn apply_for(&mut self, claim: Option<&Claim>, seconds: i64, body: Body) -> Outcome {
        self.apply_as(Claim::encode(claim), seconds, body)
    }

    fn apply_as(&mut self, user: Bytes, seconds: i64, body: Body) -> Outcome {
        let kind = command::entry_kind(&body);
        let stamp = WallTime(seconds * 1_000_000_000);
        let identity = Identity { member: MemberId(1), incarnation: Incarnation(1), counter: 1 };
        let payload = Command { identity, stamp, user, body }.encode();
        self.last = self.last.next();
        let entry = Entry::new(Term(1), self.last, kind, payload);
        let applied = self.state.apply(&entry).expect("the command is understood");
        assert_eq!(applied.identity, Some(identity));
        assert_eq!(applied.configuration.is_some(), kind == EntryKind::Configuration);
        self.state.check();
        applied.outcome
    }

    fn apply(&mut self, body: Body) -> Outcome {
        self.apply_at(1_700_000_000, body)
    }
}

fn member(id: u64) -> Member {
    Member {
        id: MemberId(id),
        name: String::new(),
        peer_urls: vec![alloc::format!("http://{id}")],
        client_urls: vec![],
        is_learner: false,
    }
}

fn publish(id: u64) -> Body {
    Body::Publish { member: MemberId(id), name: "n".into(), client_urls: vec!["http://c".into()] }
}

fn set(path: &str, ttl: Option<u64>) -> Body {
    Body::V2(v2::Write::Set {
        path: v2::Path::clean(path.as_bytes()),
        value: Bytes::from_static(b"v"),
        directory: false,
        ttl,
        refresh: false,
    })
}

#[test]
fn a_fresh_single_member_is_at_v2_index_3() {
    let mut log = Log::new(1);
    let outcome = log.apply(Body::Membership(Change::Add(member(1))));
    assert_eq!(outcome, Outcome::Members(Ok(vec![member(1)])));
    assert_eq!(log.apply(publish(1)), Outcome::Done);
    assert_eq!(log.apply(Body::ClusterVersion("3.5.0".into())), Outcome::Done);
    assert_eq!(log.state.v2().index(), 3);
    let counted = log.state.v2().statistics();
    assert_eq!((counted.creates.success, counted.sets.success), (1, 2), "as etcd counts them");
    assert_eq!(log.state.revision(), 1);
    assert_eq!(log.state.cluster_version(), Some("3.5.0"));
    assert_eq!(log.state.membership().members[&MemberId(1)].name, "n");
    assert!(log.state.configuration().voters.contains(&MemberId(1)));
}

#[test]
fn what_changes_nothing_takes_no_v2_index() {
    let mut log = Log::new(1);
    log.apply(Body::Membership(Change::Add(member(1))));
    let refused = log.apply(Body::Membership(Change::Add(member(1))));
    assert_eq!(refused, Outcome::Members(Err(MembershipError::IdExists)));
    log.apply(publish(2));
    assert_eq!(log.state.v2().index(), 1);
    log.apply(Body::Membership(Change::Add(member(2))));
    log.apply(Body::Membership(Change::Remove(MemberId(2))));
    assert_eq!(log.state.v2().index(), 4, "a removal takes two");
    let counted = log.state.v2().statistics();
    assert_eq!((counted.creates.success, counted.deletes.success), (3, 1));
}

/// A write is authorized by the permissions at its log index, which may have changed since it was proposed.
#[test]
fn a_write_is_judged_where_it_stands_in_the_log() {
    use v2::auth::{Change as Rule, ChangeError, PasswordHash, Permissions};
    let mut log = Log::new(1);
    let claim = |name: &'static str| {
        let caller = Caller::User(Bytes::from(name));
        Claim { caller, slash: false, recursive: false }
    };
    let (root, ann) = (claim("root"), claim("ann"));
    let put = |name: &str| {
        let hash = Some(PasswordHash("h".into()));
        Body::V2Auth(Rule::PutUser { name: name.into(), hash, has_list: false })
    };
    let revoke = Body::V2Auth(Rule::UpdateRole {
        name: "guest".into(),
        grant: None,
        revoke: Some(Permissions::everything()),
    });
    for body in [put("root"), put("ann"), Body::V2Auth(Rule::Enable)] {
        assert!(matches!(log.apply(body), Outcome::V2Auth(Ok(_))));
    }
    assert!(matches!(log.apply(set("/a", None)), Outcome::V2(Ok(_))), "guests may, so far");
    let denied = Outcome::V2Auth(Err(ChangeError::NotPermitted));
    assert_eq!(log.apply(revoke.clone()), denied, "it was asked before the rules counted");
    assert_eq!(log.apply_for(Some(&ann), 1, revoke.clone()), denied);
    assert!(matches!(log.apply_for(Some(&root), 1, revoke), Outcome::V2Auth(Ok(_))));
    let index = log.state.v2().index();
    for claim in [None, Some(&ann), Some(&claim("nobody"))] {
        let outcome = log.apply_for(claim, 1, set("/a", None));
        let Outcome::V2(Err(error)) = outcome else { panic!("{claim:?}: {outcome:?}") };
        assert_eq!((error.kind, error.index), (v2::ErrorKind::Unauthorized, index));
    }
    let add = || Body::Membership(Change::Add(member(1)));
    assert_eq!(log.apply_for(Some(&ann), 1, add()), denied);
    assert_eq!(log.state.v2().index(), index, "what is denied takes no index");
    assert!(matches!(log.apply_for(Some(&root), 1, add()), Outcome::Members(Ok(_))));
    assert!(matches!(log.apply_for(Some(&root), 1, set("/a", None)), Outcome::V2(Ok(_))));
}

/// Users `root` and `u`, who may write `a`, and a lease 7 that has the key `z`.
fn log_with_users() -> Log {
    use v3::auth::{Access, Change, Permission};
    let mut log = Log::new(1);
    let hash = Some(v2::auth::PasswordHash("h".into()));
    let add = |name: &str| Change::AddUser { name: name.into(), hash: hash.clone() };
    let give = |user: &str, role: &str| Change::GrantRole { user: user.into(), role: role.into() };
    let permission = Permission::new(Access::Write, "a".into(), Bytes::new());
    let permission = permission.expect("it is an interval");
    let changes = [
        add("root"),
        give("root", "root"),
        add("u"),
        Change::AddRole("r".into()),
        Change::Grant { role: "r".into(), permission },
        give("u", "r"),
    ];
    for change in changes {
        assert_eq!(log.apply(Body::V3Auth(change)), Outcome::V3Auth(v3::auth::Information::Done));
    }
    log.apply(Body::LeaseGrant { lease: v3::LeaseId(7), ttl: 60 });
    assert!(matches!(log.apply(v3_put("z", Some(7), false)), Outcome::V3(Ok(_))));
    log.apply(Body::V3Auth(Change::Enable));
    log
}

fn v3_put(key: &'static str, lease: Option<i64>, previous: bool) -> Body {
    let (key, value) = (Bytes::from(key), Some(Bytes::new()));
    let lease = Some(lease.map(v3::LeaseId));
    Body::V3(v3::Write::Put(v3::Put { key, value, lease, previous }))
}

/// Covers authorization bypasses of some etcd releases, including CVE-2026-33343 and CVE-2026-33413: nested
/// transactions, `prev_kv` without read permission, and leases with other users' keys.
#[test]
fn a_v3_write_is_judged_where_it_stands_in_the_log() {
    use v3::auth::{Caller as V3Caller, Refusal};
    let mut log = log_with_users();
    let revision = log.state.v3_auth().revision();
    let caller = |name: &'static str| V3Caller::User { name: name.into(), revision }.encode();
    let within = |body: Body| {
        let Body::V3(v3::Write::Put(put)) = body else { panic!("it is a put") };
        let inner = v3::Txn { failure: vec![v3::Op::Put(put)], ..v3::Txn::default() };
        let txn = v3::Txn { success: vec![v3::Op::Txn(inner)], ..v3::Txn::default() };
        Body::V3(v3::Write::Txn(txn))
    };
    let revoke = || Body::LeaseRevoke { lease: v3::LeaseId(7), expired: None };
    let alarm = Alarm { kind: alarm::Kind::NoSpace, member: MemberId(1) };
    let add = Body::Membership(Change::Add(member(1)));
    let compact = Body::V3(v3::Write::Compact { revision: 1, physical: false });
    let rows = [
        (caller("u"), v3_put("a", None, false), None),
        (caller("u"), v3_put("a", None, true), Some(Refusal::NotPermitted)),
        (caller("u"), v3_put("a", Some(7), false), Some(Refusal::NotPermitted)),
        (caller("u"), v3_put("b", None, false), Some(Refusal::NotPermitted)),
        (caller("u"), within(v3_put("a", None, false)), None),
        (caller("u"), within(v3_put("b", None, false)), Some(Refusal::NotPermitted)),
        (caller("u"), within(v3_put("a", Some(7), false)), Some(Refusal::NotPermitted)),
        (caller("u"), within(v3_put("a", None, true)), Some(Refusal::NotPermitted)),
        (caller("u"), revoke(), Some(Refusal::NotPermitted)),
        (caller("u"), compact.clone(), Some(Refusal::NotPermitted)),
        (caller("u"), Body::Alarm(alarm::Change::Raise(alarm)), Some(Refusal::NotPermitted)),
        (caller("u"), add.clone(), Some(Refusal::NotPermitted)),
        (Bytes::new(), v3_put("a", None, false), Some(Refusal::Nameless)),
        (Bytes::new(), revoke(), Some(Refusal::Nameless)),
        (V3Caller::Member.encode(), compact, None),
        (caller("root"), revoke(), None),
        (caller("root"), add, None),
        (caller("root"), Body::V3Auth(v3::auth::Change::DeleteUser("u".into())), None),
        (caller("root"), v3_put("a", None, false), Some(Refusal::OldRevision)),
        (caller("u"), v3_put("a", None, false), Some(Refusal::OldRevision)),
    ];
    for (user, body, refusal) in rows {
        let before = log.state.revision();
        let outcome = log.apply_as(user.clone(), 1, body.clone());
        match refusal {
            Some(refusal) => {
                assert_eq!(outcome, refused(refusal), "{body:?} by {user:?}");
                assert_eq!(log.state.revision(), before, "what is refused changes nothing");
            }
            None => assert!(!matches!(outcome, Outcome::V3(Err(_))), "{body:?}: {outcome:?}"),
        }
        while log.state.has_work() {
            log.state.work();
        }
    }
}

/// Anything that both the v2 and the v3 API can change is authorized by only one API's users at a time.
#[test]
fn nobody_gets_round_the_users_of_one_api_by_the_other() {
    use v2::auth::{Change as Rule, ChangeError};
    let v2_root = Claim { caller: Caller::User("root".into()), slash: false, recursive: false };
    let denied = Outcome::V2Auth(Err(ChangeError::NotPermitted));
    let add = || Body::Membership(Change::Add(member(1)));
    let enable_v2 = |log: &mut Log| {
        let hash = Some(v2::auth::PasswordHash("h".into()));
        let put = Rule::PutUser { name: "root".into(), hash, has_list: false };
        for rule in [put, Rule::Enable] {
            assert!(matches!(log.apply(Body::V2Auth(rule)), Outcome::V2Auth(Ok(_))));
        }
    };
    let mut log = Log::new(1);
    enable_v2(&mut log);
    let role = || Body::V3Auth(v3::auth::Change::AddRole("r".into()));
    assert_eq!(log.apply(role()), denied, "who is nobody in v2 makes no users in v3");
    assert_eq!(
        log.apply_for(Some(&v2_root), 1, role()),
        Outcome::V3Auth(v3::auth::Information::Done)
    );
    let mut log = Log::new(1);
    enable_v2(&mut log);
    assert_eq!(log.apply(add()), denied, "he was not asked for a name, and has to have one by now");
    assert_eq!(log.apply_for(Some(&v2_root), 1, add()), Outcome::Members(Ok(vec![member(1)])));
    let mut log = log_with_users();
    assert_eq!(log.apply(add()), denied);
    let disable = Body::V2Auth(Rule::Disable);
    assert_eq!(log.apply(disable), denied, "who is nobody in v3 makes no users in v2");
    assert_eq!(log.apply_for(Some(&v2_root), 1, add()), denied, "v3's users count for members");
}

/// While a large deletion is in progress, members can disagree on which keys a lease has.
#[test]
fn a_write_that_leases_decide_waits_for_removals() {
    use v3::auth::Caller as V3Caller;
    let mut log = log_with_users();
    let revision = log.state.v3_auth().revision();
    let caller = |name: &'static str| V3Caller::User { name: name.into(), revision }.encode();
    for key in ["x", "y"] {
        log.apply_as(caller("root"), 1, v3_put(key, Some(7), false));
    }
    let interval = v3::Interval::From("x".into());
    let removal = v3::DeleteRange { interval, previous: false };
    log.apply_as(caller("root"), 1, Body::V3(v3::Write::DeleteRange(removal)));
    assert!(log.state.has_work(), "three keys take more than one slice");
    let payload = |name, body| {
        let (identity, stamp) = (Identity::default(), WallTime(0));
        Command { identity, stamp, user: caller(name), body }.encode()
    };
    assert!(log.state.has_to_wait(&payload("u", v3_put("a", Some(7), false))));
    assert!(!log.state.has_to_wait(&payload("u", v3_put("a", None, false))));
    while log.state.has_work() {
        log.state.work();
    }
    assert!(!log.state.has_to_wait(&payload("u", v3_put("a", Some(7), false))));
    let outcome = log.apply_as(caller("u"), 1, v3_put("a", Some(7), false));
    assert!(matches!(outcome, Outcome::V3(Ok(_))), "it has no keys of others any more");
}

/// Expiry follows the leader's timestamp in each command, even if it goes back. If the state used the highest
/// timestamp so far, one far in the future would stop all expiry until then.
#[test]
fn a_time_to_live_counts_from_the_stamp_of_its_own_command() {
    let mut log = Log::new(10);
    log.apply_at(2_000_000_000, Body::V2Sync);
    let outcome = log.apply_at(1_700_000_000, set("/a", Some(5)));
    let Outcome::V2(Ok(event)) = outcome else { panic!("the set succeeds: {outcome:?}") };
    assert_eq!(event.node.expiration, Some(WallTime(1_700_000_005_000_000_000)));
    log.apply_at(1_700_000_006, Body::V2Sync);
    assert_eq!(log.state.v2().next_deadline(), None);
}

#[test]
fn an_expiry_of_many_nodes_is_sliced_and_blocks() {
    let mut sliced = Log::new(2);
    let mut whole = Log::new(1000);
    for log in [&mut sliced, &mut whole] {
        for name in ["/a", "/b", "/c", "/d", "/e"] {
            log.apply(set(name, Some(1)));
        }
    }
    assert_eq!(whole.apply_at(1_800_000_000, Body::V2Sync), Outcome::Done);
    assert_eq!(sliced.apply_at(1_800_000_000, Body::V2Sync), Outcome::Done);
    assert!(sliced.state.is_blocked());
    assert_eq!(sliced.state.hash(), None);
    while sliced.state.has_work() {
        assert!(sliced.state.work().is_empty());
    }
    assert_eq!(sliced.state.v2().index(), 10);
    assert_eq!(sliced.state.hash(), whole.state.hash());
    assert!(whole.state.hash().is_some());
}

#[test]
fn entries_are_applied_while_a_long_listing_is_told() {
    let mut log = Log::new(2);
    for name in ["/d/a", "/d/b", "/d/c"] {
        log.apply(set(name, None));
    }
    let get = v2::Get { path: v2::Path::clean(b"/d"), recursive: false, sorted: true };
    let id = v2::ListingId(1);
    let Outcome::V2Listing(mut listing) = log.state.v2_get(id, &get, None) else {
        panic!("it does not fit a slice")
    };
    let mut assembly = v2::Assembly::default();
    let mut slices = 0;
    while log.state.v2().list(&mut listing, 1, &mut assembly) == v2::Progress::Paused {
        slices += 1;
        log.apply(set(&alloc::format!("/d/bb{slices}"), None));
        assert!(!log.state.is_blocked());
    }
    assert_eq!(assembly.finish().map(|node| node.nodes.len()), Some(3));
    log.state.v2_mut().end_listing(id);
    while log.state.has_work() {
        log.state.work();
    }
}

#[test]
fn a_state_is_taken_apart_in_slices() {
    let mut log = Log::new(2);
    for number in 0..20 {
        log.apply(set(&alloc::format!("/d{number}/a"), Some(60)));
        let key = Bytes::from(alloc::format!("k{number}"));
        let (value, lease) = (Some(Bytes::new()), Some(None));
        log.apply(Body::V3(v3::Write::Put(v3::Put { key, value, lease, previous: false })));
    }
    let interval = v3::Interval::From(Bytes::from_static(b"a"));
    let removal = v3::DeleteRange { interval, previous: false };
    log.apply(Body::V3(v3::Write::DeleteRange(removal)));
    while log.state.has_work() {
        log.state.work();
    }
    let mut slices = 1;
    while !log.state.dismantle() {
        slices += 1;
    }
    assert!(slices > 20, "sixty nodes and keys do not fit into a few slices of two: {slices}");
    assert!(log.state.dismantle(), "and then nothing is left");
}

#[test]
fn an_unknown_command_is_an_error_not_a_guess() {
    let mut state = State::new(1);
    let entry = |kind, payload| Entry::new(Term(1), Index(1), kind, payload);
    let garbage = entry(EntryKind::Command, Bytes::from_static(&[1, 2, 3]));
    assert!(state.apply(&garbage).is_err());
    let body = Body::Membership(Change::Remove(MemberId(1)));
    let command =
        Command { identity: Identity::default(), stamp: WallTime(1), user: Bytes::new(), body };
    assert!(state.apply(&entry(EntryKind::Command, command.encode())).is_err());
}
