use super::*;
use crate::codec::DecodeError;
use crate::identity::MemberId;
use crate::peer_key::PeerKey;
use crate::raft::Entry;
use crate::raft::{Index, Term};
use crate::store::command::{Body, Command, Identity, entry_kind};
use crate::store::membership::{Change, Member};
use crate::store::{downgrade, v2};
use crate::time::WallTime;
use alloc::format;
use alloc::vec;
use proptest::prelude::*;

const AT: Position = Position { term: Term(3), index: Index(9) };

pub(in crate::store) fn apply(state: &mut State, body: Body) {
    apply_by(state, Bytes::new(), body);
}

/// Applies a command on behalf of an encoded caller.
fn apply_by(state: &mut State, user: Bytes, body: Body) {
    while state.is_blocked() {
        state.work();
    }
    let kind = entry_kind(&body);
    let stamp = WallTime(1_700_000_000_000_000_000);
    let command = Command { identity: Identity::default(), stamp, user, body };
    let entry = Entry::new(Term(3), Index(1), kind, command.encode());
    state.apply(&entry).expect("the command is understood");
}

pub(in crate::store) fn put(key: u8, value: u8) -> v3::Put {
    v3::Put {
        key: Bytes::copy_from_slice(&[key]),
        value: Some(Bytes::copy_from_slice(&[value; 9])),
        lease: Some(None),
        previous: false,
    }
}

/// Lease IDs, including a negative one, which clients may choose.
fn any_lease() -> impl Strategy<Value = i64> {
    prop::sample::select(vec![-7, 1, 2])
}

pub(in crate::store) fn any_body() -> impl Strategy<Value = Body> {
    let delete = |start, end| v3::DeleteRange {
        interval: v3::Interval::Between(
            Bytes::copy_from_slice(&[start]),
            Bytes::copy_from_slice(&[end]),
        ),
        previous: false,
    };
    prop_oneof![
        4 => (97..110_u8, any::<u8>())
            .prop_map(|(key, value)| Body::V3(v3::Write::Put(put(key, value)))),
        2 => (97..110_u8, 97..110_u8)
            .prop_map(move |(start, end)| Body::V3(v3::Write::DeleteRange(delete(start, end)))),
        1 => (97..110_u8, 97..104_u8, 104..110_u8).prop_map(move |(key, start, end)| {
            let txn = v3::Txn {
                success: vec![
                    v3::Op::Put(put(b'A', key)),
                    v3::Op::DeleteRange(delete(start, end)),
                    v3::Op::DeleteRange(delete(key, end)),
                    v3::Op::Put(put(b'B', key)),
                ],
                ..v3::Txn::default()
            };
            Body::V3(v3::Write::Txn(txn))
        }),
        1 => (1..30_i64)
            .prop_map(|revision| Body::V3(v3::Write::Compact { revision, physical: false })),
        2 => (0..9_u8, 0..400_usize).prop_map(|(name, length)| Body::V2(v2::Write::Set {
            path: v2::Path::clean(format!("/d/{name}").as_bytes()),
            value: vec![name; length].into(),
            directory: false,
            ttl: Some(5),
            refresh: false,
        })),
        1 => Just(Body::Membership(Change::Add(Member {
            id: MemberId(7),
            name: "seven".into(),
            peer_urls: vec!["http://7".into()],
            client_urls: vec![],
            is_learner: true,
        }))),
        2 => v2::auth::tests::any_change().prop_map(Body::V2Auth),
        2 => (any_lease(), 1..9_u64)
            .prop_map(|(id, ttl)| Body::LeaseGrant { lease: v3::LeaseId(id), ttl }),
        1 => any_lease()
            .prop_map(|id| Body::LeaseRevoke { lease: v3::LeaseId(id), expired: None }),
        3 => (97..110_u8, any_lease()).prop_map(|(key, id)| {
            let lease = Some(Some(v3::LeaseId(id)));
            Body::V3(v3::Write::Put(v3::Put { lease, ..put(key, 1) }))
        }),
        1 => Just(Body::ClusterVersion("3.5.0".into())),
        1 => Just(Body::Downgrade(downgrade::Change::Begin("3.4.0".into()))),
        1 => any::<[u8; 32]>()
            .prop_map(|key| Body::ClusterKey(PeerKey::new(&key).expect("the length of a key"))),
    ]
}

/// Writes a checkpoint of the present state, while `later` is applied.
pub(in crate::store) fn write(
    state: &mut State,
    later: &mut impl Iterator<Item = Body>,
) -> Vec<u8> {
    write_chunks(state, CHECKPOINT_CHUNK_BYTES, later).concat()
}

/// Like `write`, but with the given chunk size.
fn write_chunks(
    state: &mut State,
    chunk_bytes: usize,
    later: &mut impl Iterator<Item = Body>,
) -> Vec<Bytes> {
    let mut writer = loop {
        match state.begin_checkpoint(AT) {
            Some(writer) => break writer.in_chunks_of(chunk_bytes),
            None => drop(state.work()),
        }
    };
    let mut chunks = Vec::new();
    while let Some(chunk) = writer.next_chunk(state) {
        chunks.push(chunk);
        if let Some(body) = later.next() {
            apply(state, body);
        }
    }
    chunks
}

/// Loads a file, and asserts that a verifier reaches the same result.
pub(in crate::store) fn load(file: &[u8], piece: usize) -> Result<(Position, State), DecodeError> {
    let (mut loader, mut verifier) = (Loader::new(2).adopting(), Verifier::new());
    let pieces = || file.chunks(piece.max(1)).map(Bytes::copy_from_slice);
    let loaded = pieces().try_for_each(|piece| loader.feed(piece)).and_then(|()| loader.finish());
    let fed = pieces().try_for_each(|piece| verifier.feed(piece));
    let verified = fed.and_then(|()| verifier.finish());
    let refused = verified.as_ref().err().copied();
    assert_eq!(refused, loaded.as_ref().err().copied(), "they refuse the same");
    loaded
}

pub(in crate::store) fn settle(state: &mut State) {
    while state.has_work() {
        state.work();
    }
    state.check();
}

/// The v3 store's responses to reads at every revision.
pub(in crate::store) fn answers(state: &mut State) -> Vec<super::super::Outcome> {
    settle(state);
    let all = |revision| v3::Range {
        revision,
        ..v3::Range::of(v3::Interval::From(Bytes::from_static(&[0])))
    };
    let mut answers = Vec::new();
    for revision in 1..=state.revision() {
        let mut outcome = state.range(&all(revision));
        while let super::super::Outcome::Later(_) = outcome {
            outcome = state.work().pop().map_or(outcome, |(_, outcome)| outcome);
        }
        answers.push(outcome);
    }
    answers
}

/// Checkpoints of each format version, in hexadecimal.
const VERSION_2: [&str; 5] = [
    "430000003b3f77e90171756f7272610002090000000000000003000000000000000300000000",
    "000000ffffffffffffffff000000000000000000000105332e352e3000002a36fe9c971700",
    "370000000406323002020200012e020000000000000002000000000000000100000000000000",
    "0000000000000000010000006b767676767676767676030000",
    "1c000000986df500030101000000000000000000000000000000020100000000000000001900\
     0000913aab620403000000000000000100000000000000794877964471dafd",
];
const VERSION_3: [&str; 5] = [
    "44000000bf62458e0171756f7272610003090000000000000003000000000000000300000000",
    "000000ffffffffffffffff000000000000000000000105332e352e3000002a36fe9c97170000",
    "430000007300fc6d0202020001340068e5cf8b010200000000000000020000000000000001",
    "000000000000000000000000000000010000006b76767676767676767603000080d095ffbc31",
    "1c000000986df500030101000000000000000000000000000000020100000000000000001900\
     0000913aab620403000000000000000100000000000000794877964471dafd",
];

const VERSION_5: [&str; 1] = [
    "450000009408f9070171756f7272610005090000000000000003000000000000000300000000000000fffffffffffff\
     fff000000000000000000000105332e352e3000002a36fe9c971700000046000000d6eaf0940202020001360068e5cf\
     8b0100000200000000000000020000000000000001000000000000000000000000000000010000006b7676767676767\
     6767603000080d095ffbc31001c000000986df500030101000000000000000000000000000000020100000000000000\
     0019000000913aab620403000000000000000100000000000000794877964471dafd",
];

/// Existing checkpoints must stay readable. A layout change needs a new version number in the header.
#[test]
fn the_bytes_of_version_5_stay_and_earlier_ones_are_read() {
    let mut state = State::new(10);
    apply(&mut state, Body::V3(v3::Write::Put(put(b'k', b'v'))));
    let interval = v3::Interval::From(Bytes::from_static(&[0]));
    let delete = v3::DeleteRange { interval, previous: false };
    apply(&mut state, Body::V3(v3::Write::DeleteRange(delete)));
    apply(&mut state, Body::ClusterVersion("3.5.0".into()));
    let file = write(&mut state, &mut core::iter::empty());
    let hex: alloc::string::String = file.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, VERSION_5.concat());
    let bytes = |text: &[&str]| {
        let digits = text.concat().into_bytes();
        let pairs = digits.chunks(2).map(|pair| core::str::from_utf8(pair).expect("text"));
        let bytes: Result<Vec<u8>, _> = pairs.map(|pair| u8::from_str_radix(pair, 16)).collect();
        bytes.expect("hexadecimal digits")
    };
    let (second, third) = (bytes(&VERSION_2), bytes(&VERSION_3));
    let mut first = second.clone();
    first[16] = 1;
    for earlier in [third, second, reseal(&first)] {
        let (_, loaded) = load(&earlier, 100).expect("an earlier version is still read");
        assert_eq!(loaded.hash(), state.hash());
    }
}

/// Authors and times must be in the checkpoint, because the log that had them is discarded.
#[test]
fn who_has_changed_what_and_when_is_in_it() {
    use v3::Author;
    use v3::auth::Caller;
    let mut state = State::new(10);
    let ann = Caller::User { name: "ann".into(), revision: 1 };
    let interval = v3::Interval::Key(Bytes::from_static(b"k"));
    let delete = v3::DeleteRange { interval, previous: false };
    apply_by(&mut state, ann.encode(), Body::V3(v3::Write::Put(put(b'k', b'v'))));
    apply_by(&mut state, Caller::Member.encode(), Body::V3(v3::Write::DeleteRange(delete)));
    apply(&mut state, Body::V3(v3::Write::Put(put(b'k', b'v'))));
    let file = write(&mut state, &mut core::iter::empty());
    let (_, loaded) = load(&file, 100).expect("what was written is read");
    for state in [&state, &loaded] {
        let told = (2..=4).map(|revision| {
            let found = state.v3().authorship(revision).expect("it is kept");
            (found.time, found.author, state.authors().name(found.author))
        });
        let ann = state.authors().find("ann").expect("he has a number");
        let expected = [(ann, Some("ann")), (Author::CLUSTER, None), (Author::NOBODY, None)];
        let expected =
            expected.map(|(author, name)| (WallTime(1_700_000_000_000_000_000), author, name));
        assert_eq!(told.collect::<Vec<_>>(), expected);
    }
}

#[test]
fn v3_users_are_in_it_and_count_when_it_is_read() {
    use v3::auth::Change;
    let mut state = State::new(10);
    let hash = Some(v2::auth::PasswordHash("h".into()));
    let grant = Change::GrantRole { user: "root".into(), role: "root".into() };
    for change in [Change::AddUser { name: "root".into(), hash }, grant, Change::Enable] {
        apply(&mut state, Body::V3Auth(change));
    }
    let file = write(&mut state, &mut core::iter::empty());
    let (_, loaded) = load(&file, 100).expect("what was written is read");
    assert!(loaded.v3_auth().is_enabled());
    assert_eq!(loaded.v3_auth(), state.v3_auth());
    assert_ne!(loaded.hash(), State::new(10).hash());
}

#[test]
fn leases_have_a_chunk_of_their_own_and_find_their_keys_again() {
    let mut state = State::new(10);
    let lease = v3::LeaseId(-2);
    apply(&mut state, Body::LeaseGrant { lease, ttl: 300 });
    let leased = v3::Put { lease: Some(Some(lease)), ..put(b'k', b'v') };
    apply(&mut state, Body::V3(v3::Write::Put(leased)));
    let chunks = write_chunks(&mut state, CHECKPOINT_CHUNK_BYTES, &mut core::iter::empty());
    let payload: Vec<u8> = vec![6, 0xfe, 255, 255, 255, 255, 255, 255, 255, 0xac, 2, 1];
    assert_eq!(&chunks[1][FRONT_BYTES..], payload);
    let (_, mut loaded) = load(&chunks.concat(), 100).expect("what was written is read");
    assert_eq!(loaded.v3().lease(lease).map(|lease| lease.ttl), Some(300));
    apply(&mut loaded, Body::LeaseRevoke { lease, expired: Some(Index(2)) });
    assert!(loaded.v3().lease(lease).is_some(), "another one was meant");
    apply(&mut loaded, Body::LeaseRevoke { lease, expired: Some(Index(1)) });
    assert_eq!((loaded.v3().lease(lease), loaded.revision()), (None, 3));
    let orphan = [&chunks[0], &chunks[2], &chunks[3], &chunks[4]].map(|chunk| chunk.to_vec());
    let error = load(&orphan.concat(), 100).err().map(|error| error.rule);
    assert_eq!(error, Some("the snapshot is missing chunks"));
}

/// An oversized chunk cannot be loaded, and by then the log that it replaces may be gone.
///
/// v2 events and the versions of a v3 key can each hold up to 10 MiB. So a chunk must exceed its target size
/// by at most one value, and no value may be written more than twice.
#[test]
fn many_large_values_of_one_key_make_no_large_chunk() {
    const VALUE: usize = 100_000;
    let mut state = State::new(1_000);
    for number in 0..40 {
        let value: Bytes = vec![number; VALUE].into();
        let path = v2::Path::clean(b"/big");
        let (directory, ttl, refresh) = (false, None, false);
        let set = v2::Write::Set { path, value: value.clone(), directory, ttl, refresh };
        apply(&mut state, Body::V2(set));
        let put = v3::Put { value: Some(value), ..put(b'k', 0) };
        apply(&mut state, Body::V3(v3::Write::Put(put)));
    }
    let chunks = write_chunks(&mut state, 2 * VALUE, &mut core::iter::empty());
    let largest = chunks.iter().map(Bytes::len).max();
    assert!(largest < Some(3 * VALUE + 1_000), "{largest:?}");
    let file = chunks.concat();
    assert!(file.len() < 82 * VALUE, "{} bytes", file.len());
    let (_, mut loaded) = load(&file, 1 << 20).expect("what was written is read");
    assert_eq!(answers(&mut loaded), answers(&mut state));
    let again = write(&mut loaded, &mut core::iter::empty());
    assert_eq!(again, write(&mut state, &mut core::iter::empty()));
}

/// Repeated compactions and long transactions must not delay a checkpoint forever, or the WAL fills the disk.
#[test]
fn who_compacts_again_and_again_keeps_no_checkpoint_off() {
    let mut state = State::new(3);
    for key in 0..100 {
        apply(&mut state, Body::V3(v3::Write::Put(put(key, 1))));
    }
    let all = v3::Interval::From(Bytes::from_static(&[0]));
    let (target, result) = (v3::CompareTarget::Version(0), v3::CompareResult::Greater);
    let long = v3::Txn {
        compares: vec![v3::Compare { interval: all, target, result }],
        success: vec![v3::Op::Put(put(0, 2))],
        failure: Vec::new(),
    };
    let mut begins = |turn: usize| {
        if !state.is_blocked() {
            let compact = v3::Write::Compact { revision: state.revision(), physical: false };
            let is_txn = turn.is_multiple_of(2);
            apply(
                &mut state,
                Body::V3(if is_txn { v3::Write::Txn(long.clone()) } else { compact }),
            );
        }
        state.work();
        let begun = state.begin_checkpoint(AT);
        begun.map(|writer| writer.abandon(&mut state)).is_some()
    };
    assert!((0..1_000).any(&mut begins));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    /// A loaded checkpoint equals the state at its start, regardless of concurrent writes and pending
    /// deletions, and then behaves like the original.
    #[test]
    fn a_checkpoint_is_the_state_it_was_taken_of(
        before in prop::collection::vec(any_body(), 0..40),
        later in prop::collection::vec(any_body(), 0..20),
        slice in 1..4_usize,
        piece in 1..200_usize,
        chunk in 10..900_usize,
    ) {
        let mut original = State::new(slice);
        let mut twin = State::new(usize::MAX);
        for body in &before {
            apply(&mut original, body.clone());
            apply(&mut twin, body.clone());
        }
        let file = write_chunks(&mut original, chunk, &mut later.iter().cloned()).concat();
        let (at, mut loaded) = load(&file, piece).expect("the checkpoint is whole");
        prop_assert_eq!(at, AT);
        settle(&mut twin);
        prop_assert_eq!(loaded.hash(), twin.hash());
        settle(&mut loaded);
        prop_assert_eq!(loaded.bytes(), twin.bytes());
        prop_assert_eq!(loaded.membership(), twin.membership());
        prop_assert_eq!(answers(&mut loaded), answers(&mut twin));
        for body in later {
            apply(&mut loaded, body.clone());
            apply(&mut twin, body);
        }
        prop_assert_eq!(answers(&mut loaded), answers(&mut twin));
        prop_assert_eq!(loaded.hash(), twin.hash());
    }

    #[test]
    fn no_damage_goes_unseen(
        bodies in prop::collection::vec(any_body(), 0..20),
        place: prop::sample::Index,
        bit in 0..8_u8,
        cut: prop::sample::Index,
    ) {
        let mut state = State::new(10);
        bodies.into_iter().for_each(|body| apply(&mut state, body));
        let file = write(&mut state, &mut core::iter::empty());
        let mut damaged = file.clone();
        damaged[place.index(file.len())] ^= 1_u8 << bit;
        prop_assert!(load(&damaged, 100).is_err());
        prop_assert!(load(&file[..cut.index(file.len())], 100).is_err());
        let doubled = [&file[..], &file[..]].concat();
        prop_assert!(load(&doubled, 100).is_err());
    }

    /// The random chunks have valid checksums, so they reach the decoders.
    #[test]
    fn no_bytes_make_the_loader_panic(
        chunks in prop::collection::vec((0..8_u8, prop::collection::vec(any::<u8>(), 0..60)), 0..6),
        keep in 0..4_usize,
    ) {
        let mut state = State::new(10);
        apply(&mut state, Body::V3(v3::Write::Put(put(b'a', b'b'))));
            let mut writer = state.begin_checkpoint(AT).expect("nothing is blocked");
        let mut file = Vec::new();
        for _ in 0..keep {
            file.extend(writer.next_chunk(&mut state).into_iter().flatten());
        }
        writer.abandon(&mut state);
        for (kind, content) in chunks {
            let payload = [&[kind][..], &content].concat();
            file.put_u32(u32::try_from(payload.len()).expect("the payload is short"));
            file.put_u32(crc32c(&payload));
            file.put_bytes(&payload);
        }
        prop_assert!(load(&file, 1000).is_err());
    }
}

/// A verifier can retain many directories. Dropping them all at once would stall the event loop.
#[test]
fn what_a_verifier_keeps_is_dropped_in_slices() {
    let mut state = State::new(10);
    for number in 0..2 * SLICE_KEYS {
        let path = v2::Path::clean(format!("/{number}").as_bytes());
        apply(
            &mut state,
            Body::V2(v2::Write::Set {
                path,
                value: Bytes::new(),
                directory: true,
                ttl: None,
                refresh: false,
            }),
        );
    }
    let file = write(&mut state, &mut core::iter::empty());
    let mut verifier = Verifier::new();
    verifier.feed(file.into()).expect("it is a checkpoint");
    let (_, mut remains) = verifier.finish().expect("it is whole");
    let slices = core::iter::from_fn(|| (!remains.dismantle()).then_some(())).count();
    assert!(slices >= 2, "no slice drops more than {SLICE_KEYS} of them");
}
