//! A store that is exported as an etcd snapshot and imported again gives the same responses.

use proptest::prelude::*;

use super::*;
use crate::raft::{Index, Term};
use crate::store::bolt::{Bolt, Damage};
use crate::store::checkpoint::tests::{answers, any_body, apply, load, settle, write};
use crate::store::command::Body;
use crate::store::import::{import, import_v2, read_metadata, survey};
use crate::store::membership::Membership;
use crate::store::v2;

const AT: Position = Position { term: Term(3), index: Index(9) };

/// Exports the current state in parts, while the commands in `later` are applied.
pub(in crate::store) fn exported(
    state: &mut State,
    later: &mut impl Iterator<Item = Body>,
) -> Bytes {
    let export = core::iter::repeat_with(|| {
        let export = Export::of(state, AT, Scope::Both, 1, Instant(0));
        if export.is_none() {
            state.work();
        }
        export
    });
    let mut export = export.flatten().next().expect("nothing moves for ever");
    let (mut file, mut patience) = (Vec::new(), 1_000_000);
    while export.left() != Some(0) {
        let part = export.take(state, 700);
        file.extend_from_slice(&part);
        assert!(export.left().is_none_or(|left| part.len() == 700 || left == 0 || part.is_empty()));
        if let Some(body) = later.next() {
            apply(state, body);
            state.work();
        }
        patience -= 1;
        assert!(patience > 0, "it ends");
    }
    assert_eq!(export.checksum(), <[u8; 32]>::from(Sha256::digest(&file)));
    file.into()
}

fn imported(file: &Bytes) -> Result<State, Damage> {
    let bolt = Bolt::open(file)?;
    let v2 = import_v2(&bolt)?.expect("it was not left out");
    import(&bolt, Membership::default(), v2, -1, 2).map(|(state, orphans)| {
        assert_eq!(orphans, 0, "a lease that has keys is written");
        state
    })
}

/// Checks the buckets and the `snapshot status` statistics of an empty store's snapshot.
#[test]
fn an_empty_store_has_all_buckets() {
    let file = exported(&mut State::new(2), &mut core::iter::empty());
    let bolt = Bolt::open(&file).expect("it is whole");
    let names: Vec<_> = bolt.buckets().expect("it is").into_iter().map(|(name, _)| name).collect();
    assert_eq!(names, BUCKETS);
    let found = survey(&bolt).expect("it is");
    assert_eq!((found.keys, found.revision, found.bytes), (0, 0, file.len() as u64));
    assert_eq!(read_metadata(&bolt).expect("it is").applied_index, 9);
}

/// A running export holds back a compaction, and the next export has to wait for both.
#[test]
fn while_a_file_is_made_nothing_goes_that_it_needs() {
    let mut state = State::new(100);
    let put = |value| Body::V3(v3::Write::Put(crate::store::checkpoint::tests::put(b'a', value)));
    (0..9).for_each(|value| apply(&mut state, put(value)));
    settle(&mut state);
    let export = Export::of(&state, AT, Scope::Both, 1, Instant(0)).expect("nothing is moving");
    apply(&mut state, Body::V3(v3::Write::Compact { revision: 8, physical: false }));
    settle(&mut state);
    assert!(state.v3().is_compacting());
    assert!(Export::of(&state, AT, Scope::Both, 1, Instant(0)).is_none());
    drop(export);
    settle(&mut state);
    assert!(!state.v3().is_compacting());
    assert!(Export::of(&state, AT, Scope::Both, 1, Instant(0)).is_some());
}

/// Uses more leases than the export writes in one call, with both negative and positive IDs.
#[test]
fn leases_come_along_with_what_they_have_left() {
    let mut state = State::new(2);
    for id in (-700..700_i64).filter(|id| *id != 0) {
        let (lease, remaining) = (LeaseId(id), id.unsigned_abs() % 3);
        apply(&mut state, Body::LeaseGrant { lease, ttl: 9 });
        let granted_at = state.v3().lease(lease).expect("it was granted").granted_at;
        let own = v3::LeaseCheckpoint { lease, granted_at, remaining };
        let namesakes = v3::LeaseCheckpoint { lease, granted_at: granted_at.next(), remaining: 7 };
        apply(&mut state, Body::LeaseCheckpoint(Vec::from([own, namesakes])));
    }
    let revoke = |id| Body::LeaseRevoke { lease: LeaseId(id), expired: None };
    let file = exported(&mut state, &mut (-700..0).map(revoke));
    let mut found = imported(&file).expect("what was written is read");
    let checkpoint = write(&mut found, &mut (690..700).map(revoke));
    let (_, loaded) = load(&checkpoint, 999).expect("what was written is read");
    assert_eq!(loaded.v3().leases_len(), 1_399);
    for (id, lease) in loaded.v3().leases(None) {
        assert_eq!((lease.ttl, lease.remaining), (9, id.0.unsigned_abs() % 3));
    }
}

/// The expiry of a restored lease must not look like an anonymous client's revocation. With authentication
/// enabled that would be rejected, and the lease's keys would never be deleted.
#[test]
fn a_restored_lease_ends_although_users_count() {
    use v3::auth::Change;
    let (mut state, lease) = (State::new(2), LeaseId(7));
    apply(&mut state, Body::LeaseGrant { lease, ttl: 9 });
    let root = Change::AddUser { name: "root".into(), hash: None };
    let role = Change::GrantRole { user: "root".into(), role: "root".into() };
    for change in [root, role, Change::Enable] {
        apply(&mut state, Body::V3Auth(change));
    }
    let file = exported(&mut state, &mut core::iter::empty());
    let mut found = imported(&file).expect("what was written is read");
    let expired = found.v3().lease(lease).map(|lease| lease.granted_at);
    assert!(found.v3_auth().is_enabled() && expired.is_some());
    apply(&mut found, Body::LeaseRevoke { lease, expired });
    assert_eq!(found.v3().lease(lease), None);
}

/// A restore must not grant access that the original cluster denied.
#[test]
fn users_and_roles_come_along() {
    use v3::auth::Change;
    let grant = |access, key: &'static str, end: &'static str| {
        let permission = Permission::new(access, key.into(), end.into()).expect("it is one");
        Change::Grant { role: "r".into(), permission }
    };
    let add = |name: &str, hash: Option<&str>| {
        let hash = hash.map(|hash| v2::auth::PasswordHash(hash.into()));
        Change::AddUser { name: name.into(), hash }
    };
    let give = |user: &str, role: &str| Change::GrantRole { user: user.into(), role: role.into() };
    let changes = [
        add("root", Some("$2a$10$root")),
        add("ann", Some("$2a$10$ann")),
        add("by certificate", None),
        add("locked out", Some("")),
        Change::AddRole("r".into()),
        Change::AddRole("empty".into()),
        grant(Access::ReadWrite, "b", "\0"),
        grant(Access::Read, "b", ""),
        grant(Access::Write, "a", "c"),
        give("root", "root"),
        give("ann", "r"),
        give("ann", "empty"),
        Change::Enable,
    ];
    let mut state = State::new(2);
    let mut compare = |change: Option<Change>| {
        change.into_iter().for_each(|change| apply(&mut state, Body::V3Auth(change)));
        let file = exported(&mut state, &mut core::iter::empty());
        let found = imported(&file).expect("what was written is read");
        found.v3_auth().check();
        assert_eq!(found.v3_auth(), state.v3_auth());
        found.v3_auth().is_enabled()
    };
    assert!(!compare(None));
    assert!(changes.map(|change| compare(Some(change))).ends_with(&[true]), "the last one counts");
}

/// Uses so many revisions that their times and authors take several values in the `quorra_history` bucket.
#[test]
fn times_and_authors_come_along() {
    use crate::raft::{Entry, EntryKind};
    use crate::store::checkpoint::tests::put;
    use crate::store::command::{Command, Identity};
    use crate::time::WallTime;
    let mut state = State::new(50);
    for number in 0..1_500_u16 {
        let [high, low] = number.to_be_bytes();
        let interval = v3::Interval::From(Bytes::from_static(&[128]));
        let write = match number % 100 {
            99 => v3::Write::DeleteRange(v3::DeleteRange { interval, previous: false }),
            _ => v3::Write::Put(put(low.max(1), high)),
        };
        let name = alloc::format!("user {high}").into();
        let user = v3::auth::Caller::User { name, revision: 1 }.encode();
        let stamp = WallTime((1_700_000_000_000 + i64::from(number)) * 1_000_000);
        let command = Command { identity: Identity::default(), stamp, user, body: Body::V3(write) };
        let entry = Entry::new(Term(3), Index(1), EntryKind::Command, command.encode());
        state.apply(&entry).expect("the command is valid");
        settle(&mut state);
    }
    apply(&mut state, Body::V3(v3::Write::Compact { revision: 300, physical: false }));
    settle(&mut state);
    let history = |state: &State| {
        let authorships = (2..=state.revision()).filter_map(|it| state.v3().authorship(it));
        let named =
            authorships.map(|it| (it.time, state.authors().name(it.author).map(Into::into)));
        named.collect::<Vec<(_, Option<alloc::string::String>)>>()
    };
    let expected = history(&state);
    let newest = (WallTime(1_700_000_001_499_000_000), Some("user 5".into()));
    assert_eq!(expected.last(), Some(&newest));
    let file = exported(&mut state, &mut core::iter::empty());
    assert_eq!(history(&imported(&file).expect("what was written is read")), expected);
}

fn v2_set(path: &str, value: &Bytes) -> Body {
    let (path, value) = (v2::Path::clean(path.as_bytes()), value.clone());
    Body::V2(v2::Write::Set { path, value, directory: false, ttl: Some(60), refresh: false })
}

fn v2_remove(path: &str) -> Body {
    let path = v2::Path::clean(path.as_bytes());
    Body::V2(v2::Write::Delete { path, directory: true, recursive: true })
}

#[test]
fn the_v2_store_is_that_of_one_moment_however_many_slices_it_takes() {
    let mut state = State::new(50);
    let (old, new) = (Bytes::from("old"), Bytes::from("a longer value"));
    let path = |n: usize| alloc::format!("/{}/_hidden/{n}", n % 7);
    (0..3 * VISITS_MAX).for_each(|n| apply(&mut state, v2_set(&path(n), &old)));
    apply(&mut state, v2_set("/large", &Bytes::from(alloc::vec![7; 3 * AHEAD_BYTES])));
    apply(&mut state, v2_remove("/6"));
    let expected = state.v2().hash();
    let changes = (0..).map(|n| v2_set(&path(n * 13), &new));
    let mut later = [v2_remove("/5"), v2_remove("/large")].into_iter().chain(changes);
    let file = exported(&mut state, &mut later);
    let found = imported(&file).expect("what was written is read");
    found.v2().check();
    assert_eq!(found.v2().hash(), expected);
    assert!(state.v2().has_work(), "what was kept for the file can go");
    settle(&mut state);
    state.v2().check();

    let mut damaged = file.to_vec();
    let value = damaged.windows(3).rposition(|bytes| bytes == b"old").expect("it is in the file");
    damaged[value] ^= 1;
    let refused = imported(&damaged.into()).expect_err("it is another store");
    assert_eq!(refused.rule, "the hash of the v2 store does not match");
}

#[test]
fn a_file_is_given_up_when_too_much_of_v2_has_to_be_kept_for_it() {
    let mut state = State::new(50);
    let large = Bytes::from(alloc::vec![7; crate::limits::V2_SNAPSHOT_PREIMAGES_BYTES_MAX / 8]);
    let paths = ["/a", "/b", "/c", "/d", "/e", "/f", "/g", "/h"];
    paths.iter().for_each(|path| apply(&mut state, v2_set(path, &large)));
    let export = Export::of(&state, AT, Scope::Both, 1, Instant(0)).expect("nothing is moving");
    for path in paths {
        assert!(!export.is_overtaken(&state));
        apply(&mut state, v2_remove(path));
    }
    assert!(export.is_overtaken(&state));
    state.v2().check();
}

proptest! {
    /// The export may start while a compaction has been applied, but has not removed its history yet.
    #[test]
    fn a_file_is_that_of_any_moment(bodies in prop::collection::vec(any_body(), 0..60)) {
        let mut state = State::new(2);
        bodies.into_iter().for_each(|body| apply(&mut state, body));
        let file = exported(&mut state, &mut core::iter::empty());
        let mut found = imported(&file).expect("what was written is read");
        prop_assert_eq!(answers(&mut found), answers(&mut state));
    }

    #[test]
    fn what_is_exported_is_imported(
        before in prop::collection::vec(any_body(), 0..60),
        later in prop::collection::vec(any_body(), 0..30),
    ) {
        let mut state = State::new(2);
        before.into_iter().for_each(|body| apply(&mut state, body));
        let expected = answers(&mut state);
        let v2_hash = state.v2().hash();
        let file = exported(&mut state, &mut later.into_iter());
        let mut found = imported(&file).expect("what was written is read");
        prop_assert_eq!(answers(&mut found), expected);
        prop_assert_eq!(found.v2().hash(), v2_hash);
        // The imported state survives a checkpoint and a second export.
        let checkpoint = write(&mut found, &mut core::iter::empty());
        let (_, mut loaded) = load(&checkpoint, 999).expect("what was written is read");
        prop_assert_eq!(loaded.hash(), found.hash());
        let again = exported(&mut loaded, &mut core::iter::empty());
        let keys = |file: &Bytes| survey(&Bolt::open(file).expect("it is whole"));
        prop_assert_eq!(keys(&again), keys(&file));
    }
}
