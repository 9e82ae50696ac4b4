//! Tests the import of etcd's database files, and the replay of requests from its WAL.

use alloc::string::{String, ToString};

use super::*;
use crate::codec::Write as _;
use crate::store::alarm;
use crate::store::bolt::{self, Pages, Tree};
use crate::store::checkpoint::tests::{apply, load, put, settle, write};
use crate::store::command::Body;
use crate::store::export::tests::exported;
use crate::store::v3::auth::{Access, Caller, Change};
use crate::store::v3::{DeleteRange, Interval, LeaseId, Op, Put, Txn, Write};

type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

/// A database. Buckets and keys must be sorted.
fn database(buckets: &[(&str, Pairs)]) -> Bytes {
    let mut pages = Pages::written();
    let mut roots = Vec::new();
    for (name, pairs) in buckets {
        let mut tree = Tree::default();
        for (key, value) in pairs {
            tree.push(&mut pages, key, value.len(), |out| out.put_bytes(value));
        }
        roots.push((*name, tree.finish(&mut pages)));
    }
    let root = bolt::put_root(&mut pages, &roots);
    [bolt::meta(0, root, root + 1), bolt::meta(1, root, root + 1), pages.take()].concat().into()
}

fn message(numbers: &[(u8, i64)], texts: &[(u8, &[u8])]) -> Vec<u8> {
    let mut out = Vec::new();
    for (field, number) in numbers {
        out.put_byte(field << 3);
        out.put_varint(number.cast_unsigned());
    }
    for (field, text) in texts {
        out.put_byte(field << 3 | 2);
        out.put_block(text);
    }
    out
}

fn revision(main: i64, sub: usize) -> Vec<u8> {
    let mut key = Vec::new();
    v3::put_revision(&mut key, main, sub);
    key
}

fn created(main: i64, sub: usize, key: &str) -> (Vec<u8>, Vec<u8>) {
    (revision(main, sub), message(&[(2, main), (3, main), (4, 1)], &[(1, key.as_bytes())]))
}

fn tombstone(main: i64, sub: usize, key: &str) -> (Vec<u8>, Vec<u8>) {
    ([&revision(main, sub)[..], b"t"].concat(), message(&[], &[(1, key.as_bytes())]))
}

fn compacted(records: Pairs, to: i64) -> Bytes {
    let meta = Vec::from([(b"scheduledCompactRev".to_vec(), revision(to, 0))]);
    database(&[("key", records), ("meta", meta)])
}

/// The state of a file, as a member loads it from its first checkpoint.
fn imported(file: &Bytes) -> State {
    let bolt = Bolt::open(file).expect("the file is intact");
    let imported = import(&bolt, Membership::default(), v2::Store::new(), -1, 2);
    let (mut state, _) = imported.expect("the file is valid");
    state.check();
    let checkpoint = write(&mut state, &mut core::iter::empty());
    let (_, state) = load(&checkpoint, 999).expect("the checkpoint loads");
    state.check();
    state
}

fn all_keys() -> Interval {
    Interval::From(Bytes::from_static(&[0]))
}

/// The events of one revision, such as `-a` for a deletion of `a`.
fn events(state: &State, revision: i64) -> Vec<String> {
    let event = |change: v3::Change<'_>| {
        let sign = if change.is_removal { "-" } else { "+" };
        [sign, &String::from_utf8_lossy(change.record.key())].concat()
    };
    state.v3().changes(&all_keys(), revision, 0).map(event).collect()
}

#[test]
fn deletions_at_the_compacted_revision_are_still_events() {
    let records = [created(4, 0, "kept"), tombstone(5, 0, "a"), tombstone(5, 1, "b")];
    let file = compacted([&records[..], &[created(6, 0, "a")]].concat(), 5);
    let mut state = imported(&file);
    assert_eq!(events(&state, 5), ["-a", "-b"]);
    assert_eq!(state.v3().live_keys(), 2);
    let (history, _) = state.v3().past(b"b", 0, 10);
    assert!(matches!(history[..], [v3::Version::Deletion(5, _)]), "no version is made up");

    let again = exported(&mut state, &mut core::iter::empty());
    let records_of = |file| {
        let bolt = Bolt::open(file).expect("the file is intact");
        let buckets = bolt.buckets().expect("the file is intact");
        let (_, mut items) = buckets.into_iter().find(|(name, _)| name == "key").expect("keys");
        core::iter::from_fn(|| Some(items.next_pair().ok()??.0)).collect::<Vec<_>>()
    };
    assert_eq!(records_of(&again), records_of(&file));

    apply(&mut state, Body::V3(Write::Compact { revision: 6, physical: false }));
    settle(&mut state);
    state.check();
    assert_eq!(state.v3().keys(), 2, "the next compaction removes what is left of b");
}

#[test]
fn a_key_can_be_deleted_and_put_in_the_compacted_revision() {
    let records = [created(2, 0, "a"), tombstone(3, 0, "a"), created(3, 1, "a")];
    assert_eq!(events(&imported(&compacted(records.into(), 3)), 3), ["-a", "+a"]);
}

#[test]
fn the_current_revision_can_be_above_the_newest_record() {
    let current = |file: &Bytes| current_revision(&Bolt::open(file).expect("the file is intact"));
    let bumped = compacted(Vec::from([created(2, 0, "a")]), 1_000);
    assert_eq!(current(&bumped), Ok(1_000));
    assert_eq!(current(&compacted(Vec::from([created(2, 0, "a"), created(3, 0, "b")]), 2)), Ok(3));
    assert_eq!(current(&database(&[("key", Vec::new())])), Ok(1));

    // etcdutl only looks at the records, so Quorra's own snapshot has one at the current revision.
    let file = exported(&mut imported(&bumped), &mut core::iter::empty());
    let found = survey(&Bolt::open(&file).expect("the file is intact")).expect("it is valid");
    assert_eq!((found.revision, found.keys), (1_000, 1));
    assert_eq!(imported(&file).hash(), imported(&bumped).hash());
}

fn with_auth(roles: Pairs, users: Pairs) -> Bytes {
    let auth = Vec::from([(b"authRevision".to_vec(), 9_u64.to_be_bytes().to_vec())]);
    database(&[("auth", auth), ("authRoles", roles), ("authUsers", users), ("key", Vec::new())])
}

fn permissions(state: &State) -> Vec<(Access, &[u8], &[u8])> {
    let all = state.v3_auth().roles().flat_map(|(_, permissions)| permissions);
    all.map(|it| (it.access, &it.key()[..], &it.end()[..])).collect()
}

#[test]
fn a_range_that_is_stored_twice_is_revoked_at_once() {
    let stored = [(0, ""), (0, "b"), (1, "b"), (7, "c")]
        .map(|(kind, end)| message(&[(1, kind)], &[(2, b"a"), (3, end.as_bytes())]));
    let fields = stored.iter().map(|permission| (2, &permission[..]));
    let role = message(&[], &[(1, &b"r"[..])].into_iter().chain(fields).collect::<Vec<_>>());
    let mut state = imported(&with_auth(Vec::from([(b"r".to_vec(), role)]), Vec::new()));
    let single = (Access::Read, &b"a"[..], &b""[..]);
    assert_eq!(permissions(&state), [single, (Access::ReadWrite, b"a", b"b")]);
    let revoke = Change::Revoke { role: "r".into(), key: "a".into(), end: "b".into() };
    apply(&mut state, Body::V3Auth(revoke));
    assert_eq!(permissions(&state), [single]);
}

#[test]
fn only_the_option_says_that_a_user_has_no_password() {
    let user = |name: &str, hash: &str, no_password| {
        let options = message(&[(1, no_password)], &[]);
        let fields = [(1, name.as_bytes()), (2, hash.as_bytes()), (4, &options)];
        (name.as_bytes().to_vec(), message(&[], &fields))
    };
    let users = Vec::from([user("certificate", "$2a$", 1), user("locked", "", 0)]);
    let state = imported(&with_auth(Vec::new(), users));
    let hashes = state.v3_auth().users().map(|(_, user)| user.hash.as_ref().map(|it| &it.0[..]));
    assert_eq!(hashes.collect::<Vec<_>>(), [None, Some("")]);
}

#[test]
fn an_alarm_of_no_type_blocks_nothing() {
    let alarms = [0, 2].map(|kind| (message(&[(1, 5), (2, kind)], &[]), Vec::new()));
    let state = imported(&database(&[("alarm", alarms.into()), ("key", Vec::new())]));
    assert!(state.alarms().iter().eq([Alarm { kind: Kind::Corrupt, member: MemberId(5) }]));
}

const V3_4: Release = Release(3, 4);

/// Replays requests onto an empty database.
fn replayed(release: Release, requests: &[(Request, Caller)]) -> Result<State, ReplayError> {
    let file = database(&[("key", Vec::new())]);
    let (bolt, mut state) = (Bolt::open(&file).expect("the file is intact"), imported(&file));
    let mut replay = Replay::new(&bolt, &mut state, release).expect("the file is valid");
    requests.iter().try_for_each(|(request, caller)| replay.apply(request.clone(), caller))?;
    state.check();
    Ok(state)
}

fn anonymous(requests: impl IntoIterator<Item = Request>) -> Vec<(Request, Caller)> {
    requests.into_iter().map(|request| (request, Caller::Nobody)).collect()
}

fn txn(success: impl Into<Vec<Op>>) -> Txn {
    Txn { success: success.into(), ..Txn::default() }
}

fn grant(access: Access, key: &'static str, end: &'static str) -> Request {
    let permission = StoredPermission { access: Some(access), key: key.into(), end: end.into() };
    Request::GrantPermission("r".into(), permission)
}

/// Enables authentication with the users `root` and `ann`, who has no role. The auth revision is 4.
fn enable_auth() -> Vec<(Request, Caller)> {
    let add = |name: &str| Change::AddUser { name: name.to_string(), hash: None };
    let grant = Change::GrantRole { user: "root".into(), role: "root".into() };
    anonymous([add("root"), add("ann"), grant, Change::Enable].map(Request::Auth))
}

fn user(name: &'static str, revision: u64) -> Caller {
    Caller::User { name: name.into(), revision }
}

#[test]
fn leases_alarms_and_compactions_are_replayed() {
    let leased = |key, id| Request::Write(Write::Put(Put { lease: Some(Some(id)), ..put(key, 0) }));
    let (first, second, third) = (LeaseId(1), LeaseId(2), LeaseId(3));
    let no_space = Alarm { kind: Kind::NoSpace, member: MemberId(1) };
    let requests = [
        Request::GrantLease(first, 60),
        Request::GrantLease(second, -1),
        Request::GrantLease(third, i64::MAX),
        leased(b'a', first),
        leased(b'b', second),
        Request::CheckpointLeases(Vec::from([(second, 1)])),
        Request::Alarm(alarm::Change::Raise(no_space)),
        leased(b'c', second),
        Request::GrantLease(third, 60),
        Request::RevokeLease(first),
        Request::Write(Write::Compact { revision: 4, physical: false }),
    ];
    let state = replayed(V3_4, &anonymous(requests)).expect("every release agrees");
    assert_eq!((state.revision(), state.v3().compact_revision()), (4, 4));
    assert_eq!(events(&state, 4), ["-a"]);
    let leases = state.v3().leases(None).map(|(id, lease)| (id, lease.ttl, lease.remaining));
    assert_eq!(leases.collect::<Vec<_>>(), [(second, 2, 1)]);
    assert!(state.alarms().iter().eq([no_space]));
}

#[test]
fn a_delete_that_takes_many_slices_and_finds_nothing_takes_no_revision() {
    let delete = DeleteRange { interval: all_keys(), previous: true };
    let puts = txn((1..50).map(|key| Op::Put(put(key, 0))).collect::<Vec<_>>());
    let writes = [Write::Txn(puts), Write::DeleteRange(delete.clone()), Write::DeleteRange(delete)];
    let state = replayed(V3_4, &anonymous(writes.map(Request::Write))).expect("they are plain");
    assert_eq!((state.revision(), state.v3().live_keys()), (3, 0));
}

#[test]
fn replay_checks_only_the_permissions_that_etcd_checks_when_it_applies() {
    let write = |key| Request::Write(Write::Put(put(key, 0)));
    let requests = [
        (write(b'a'), user("root", 4)),
        (write(b'b'), user("root", 3)),
        (write(b'c'), user("ann", 4)),
        (Request::Auth(Change::Disable), user("ann", 4)),
        (Request::GrantLease(LeaseId(1), 60), Caller::Nobody),
        (Request::GrantLease(LeaseId(2), 60), Caller::Nobody),
        (Request::RevokeLease(LeaseId(1)), Caller::Nobody),
        (Request::Write(Write::Compact { revision: 2, physical: false }), Caller::Nobody),
    ];
    let state = replayed(V3_4, &[&enable_auth()[..], &requests].concat()).expect("they are plain");
    assert_eq!((state.revision(), state.v3().compact_revision()), (2, 2));
    assert_eq!(events(&state, 2), ["+a"]);
    assert!(state.v3_auth().is_enabled());
    assert!(state.v3().leases(None).map(|(id, _)| id).eq([LeaseId(2)]));
}

#[test]
fn a_replayed_grant_adds_to_a_range_that_is_not_the_first_of_its_key() {
    let requests = [
        Request::Auth(Change::AddRole("r".into())),
        grant(Access::Write, "a", ""),
        grant(Access::Read, "a", ""),
        grant(Access::Write, "a", "b"),
        grant(Access::Read, "a", "b"),
    ];
    let state = replayed(V3_4, &anonymous(requests)).expect("the ranges are valid");
    let single = (Access::Read, &b"a"[..], &b""[..]);
    assert_eq!(permissions(&state), [single, (Access::ReadWrite, b"a", b"b")]);
    assert_eq!(state.v3_auth().revision(), 6);
}

#[test]
fn a_failing_read_in_a_transaction_counts_on_replay_only_since_3_7() {
    let future = Op::Range(v3::Range { revision: 99, ..v3::Range::of(all_keys()) });
    let requests = anonymous([Request::Write(Write::Txn(txn([future, Op::Put(put(b'a', 0))])))]);
    let revision = |release| replayed(release, &requests).map(|state| state.revision());
    assert_eq!([Release::V3_6, Release::V3_7].map(revision), [Ok(2), Ok(1)]);
}

#[test]
fn what_patch_releases_disagree_on_is_not_guessed() {
    let nested = Request::Write(Write::Txn(txn([Op::Txn(txn([Op::Put(put(b'a', 0))]))])));
    let requests = [&enable_auth()[..], &[(nested, user("ann", 4))]].concat();
    let revision = |release| replayed(release, &requests).map(|state| state.revision());
    assert_eq!([V3_4, Release::V3_7].map(revision), [Err(ReplayError::DependsOnRelease), Ok(1)]);

    let role = Request::Auth(Change::AddRole("r".into()));
    let requests = anonymous([role, grant(Access::Read, "b", "a")]);
    let revision = |release| replayed(release, &requests).map(|state| state.v3_auth().revision());
    assert_eq!([V3_4, Release::V3_6].map(revision), [Err(ReplayError::DependsOnRelease), Ok(2)]);
}
