use alloc::boxed::Box;
use alloc::vec::Vec;
use alloc::{format, vec};

use proptest::prelude::*;

use super::*;
use crate::format::Level;
use crate::raft::{Entry, EntryKind, Index, Position, Term};
use crate::store::Outcome;
use crate::store::bolt::Bolt;
use crate::store::checkpoint::Loader;
use crate::store::command::{self, Body, Identity};
use crate::store::export::{Export, Scope};
use crate::store::import::{Feed, auth_step};
use crate::time::{Instant, WallTime};

const AT: Position = Position { term: Term(1), index: Index(1) };

fn apply(state: &mut State, body: Body) -> Outcome {
    let command = command::Command {
        identity: Identity::default(),
        stamp: WallTime(1),
        user: Bytes::new(),
        body,
    };
    let entry = Entry::new(AT.term, AT.index, EntryKind::Command, command.encode());
    let outcome = state.apply(&entry).expect("it is a command").outcome;
    state.finish_work();
    outcome
}

/// Applies a command, and restarts from a checkpoint.
fn order(state: &mut State, command: Command) -> Phase {
    apply(state, Body::Import(Box::new(command)));
    state.check();
    let (mut writer, mut loader) = (state.begin_checkpoint(AT).expect("at rest"), Loader::new(3));
    while let Some(bytes) = writer.next_chunk(state) {
        loader.feed(bytes).expect("it was just written");
    }
    let (_, loaded) = loader.finish().expect("it was just written");
    assert_eq!(state.live_import(), loaded.live_import());
    assert_eq!(state.source_watch(), loaded.source_watch());
    *state = loaded;
    state.live_import().expect("it is open").phase
}

fn step(state: &mut State, step: Step) -> Phase {
    let before = state.live_import().expect("it is open").steps;
    order(state, Command::Step(before, step))
}

fn opened() -> State {
    let mut state = State::new(3);
    apply(&mut state, Body::FormatLevel(Level::Two));
    order(&mut state, Command::Open);
    state
}

fn begun(id: u64) -> State {
    let mut state = State::new(3);
    apply(&mut state, Body::FormatLevel(Level::Three));
    order(&mut state, Command::Begin(id));
    state
}

fn fences(state: &State) -> Fences {
    Fences::new(state.live_import().expect("it is open"), state.source_watch(), 1)
}

fn pair(key: &'static str, create_revision: i64, mod_revision: i64) -> Pair {
    Pair { key: key.into(), create_revision, mod_revision, version: 1, ..Pair::default() }
}

fn put(key: u8, lease: Option<LeaseId>) -> v3::Put {
    let (key, value) = (Bytes::from(vec![key]), Some(Bytes::from(format!("{key}"))));
    v3::Put { key, value, lease: Some(lease), previous: false }
}

fn hash(state: &mut State) -> Outcome {
    match state.hash_history(0) {
        Outcome::Later(work) => loop {
            if let Some((_, outcome)) = state.work().into_iter().find(|(id, _)| *id == work) {
                break outcome;
            }
        },
        outcome => outcome,
    }
}

proptest! {
    #[test]
    fn a_snapshot_is_adopted_with_its_history(writes in prop::collection::vec((0..6_u8, 1..6_u8), 0..30)) {
        let mut source = State::new(3);
        for (kind, key) in writes {
            let lease = LeaseId(7);
            let range = v3::Interval::From(vec![key].into());
            let delete = v3::DeleteRange { interval: range, previous: false };
            let both = vec![v3::Op::Put(put(9, None)), v3::Op::Put(put(key, Some(lease)))];
            let body = match kind {
                0 => Body::V3(v3::Write::Put(put(key, None))),
                1 => Body::V3(v3::Write::Txn(v3::Txn { success: both, ..v3::Txn::default() })),
                2 => Body::V3(v3::Write::DeleteRange(delete)),
                3 => Body::V3(v3::Write::Compact { revision: source.revision(), physical: false }),
                4 => Body::LeaseGrant { lease, ttl: 10 },
                _ => Body::LeaseRevoke { lease, expired: None },
            };
            apply(&mut source, body);
        }
        let mut export = Export::of(&source, AT, Scope::Both, 0, Instant(0)).expect("at rest");
        let mut file = Vec::new();
        while export.left() != Some(0) {
            file.extend_from_slice(&export.take(&source, 4_096));
        }
        drop(export);
        let file = Bytes::from(file);
        let bolt = Bolt::open(&file).expect("intact");
        let (mut feed, mut state) = (Feed::new(&bolt).expect("intact"), opened());
        step(&mut state, Step::Reset { origin: Origin::default(), revision: feed.base_revision });
        step(&mut state, auth_step(&bolt).expect("intact"));
        while let Some(next) = feed.next_step().expect("intact") {
            step(&mut state, next);
            prop_assert_eq!(&state.live_import().expect("it is open").problem, "");
        }
        prop_assert_eq!(hash(&mut state), hash(&mut source));
        let (all, oldest) = (v3::Interval::From(vec![0].into()), source.v3().compact_revision().max(2));
        for revision in oldest..=source.revision() {
            let events = |state: &State| Vec::from_iter(
                state.v3().changes(&all, revision, 0).map(|it| (it.is_removal, it.record.key().to_vec()))
            );
            prop_assert_eq!(events(&state), events(&source));
        }
    }
}

#[test]
fn clients_write_only_after_the_switch() {
    let mut state = opened();
    let write = || Body::V3(v3::Write::Put(put(1, None)));
    let fail = Step::Fail { reason: "no answer".into(), reloads: false };
    assert_eq!(order(&mut state, Command::Finish), Phase::Loading);
    assert_eq!(step(&mut state, Step::Loaded), Phase::Following);
    assert_eq!(step(&mut state, Step::Switch { pause_millis: 1 }), Phase::Following);
    assert_eq!(order(&mut state, Command::Finish), Phase::Finishing);
    let first_fence = state.live_import().map(|import| import.fence(1));
    assert_eq!(step(&mut state, fail), Phase::Releasing);
    assert_eq!(step(&mut state, Step::Switch { pause_millis: 1 }), Phase::Releasing);
    assert_eq!(step(&mut state, Step::Released), Phase::Following);
    assert_eq!(order(&mut state, Command::Finish), Phase::Finishing);
    assert_ne!(state.live_import().map(|import| import.fence(1)), first_fence);
    let late = Command::Step(1, Step::Switch { pause_millis: 1 });
    assert_eq!(order(&mut state, late), Phase::Finishing);
    assert_eq!(apply(&mut state, write()), Outcome::Importing);
    assert_eq!(step(&mut state, Step::Switch { pause_millis: 1 }), Phase::Finished);
    assert_eq!(order(&mut state, Command::Abort), Phase::Finished);
    assert!(matches!(apply(&mut state, write()), Outcome::V3(Ok(_))));
}

#[test]
fn an_abort_releases_the_source_and_is_final() {
    let mut state = opened();
    step(&mut state, Step::Loaded);
    order(&mut state, Command::Finish);
    assert_eq!(order(&mut state, Command::Abort), Phase::Releasing);
    assert_eq!(step(&mut state, Step::Switch { pause_millis: 1 }), Phase::Releasing);
    assert_eq!(step(&mut state, Step::Released), Phase::Aborted);
    assert_eq!(order(&mut state, Command::Finish), Phase::Aborted);
    assert!(state.is_importing());
}

#[test]
fn a_missing_revision_starts_the_import_again() {
    let mut state = opened();
    step(&mut state, Step::Loaded);
    let pair = Pair {
        key: "k".into(),
        create_revision: 3,
        mod_revision: 3,
        version: 1,
        ..Pair::default()
    };
    assert_eq!(step(&mut state, Step::Changes(vec![pair], 3)), Phase::Loading);
    assert_eq!(state.revision(), 1);
}

#[test]
fn a_used_cluster_cannot_begin_an_import() {
    let mut state = State::new(3);
    apply(&mut state, Body::V3(v3::Write::Put(put(1, None))));
    apply(&mut state, Body::Import(Box::new(Command::Open)));
    assert_eq!(state.live_import(), None);
}

#[test]
fn a_cluster_with_only_v2_keys_cannot_begin_an_import() {
    let mut state = State::new(3);
    let (path, value) = (crate::store::v2::Path::clean(b"/k"), "v".into());
    apply(
        &mut state,
        Body::V2(crate::store::v2::Write::Set {
            path,
            value,
            directory: false,
            ttl: None,
            refresh: false,
        }),
    );
    assert!(!state.is_unused());
    apply(&mut state, Body::Import(Box::new(Command::Begin(1))));
    assert_eq!(state.live_import(), None);
}

#[test]
fn imports_with_the_same_flags_do_not_share_a_fence() {
    let [first, second] = [7, 8].map(|id| {
        let mut state = begun(id);
        step(&mut state, Step::Loaded);
        order(&mut state, Command::Finish);
        fences(&state)
    });
    assert!(first.contains(first.current()) && !first.contains(second.current()));
}

#[test]
fn an_old_import_gets_an_id_only_while_it_has_no_fence() {
    let mut state = opened();
    step(&mut state, Step::Loaded);
    order(&mut state, Command::Finish);
    apply(&mut state, Body::FormatLevel(Level::Three));
    order(&mut state, Command::Begin(7));
    assert_eq!(Some(fences(&state).current()), state.live_import().map(|import| import.fence(1)));
    step(&mut state, Step::Fail { reason: "no answer".into(), reloads: false });
    step(&mut state, Step::Released);
    order(&mut state, Command::Begin(7));
    order(&mut state, Command::Begin(8));
    assert_eq!(state.source_watch().map(|watch| watch.id), Some(7));
}

#[test]
fn the_source_is_watched_from_the_switch_until_the_operator_ends_that() {
    let mut state = begun(7);
    step(&mut state, Step::Loaded);
    step(&mut state, Step::Changes(vec![pair("k", 2, 2)], 2));
    order(&mut state, Command::EndWatch);
    order(&mut state, Command::Finish);
    assert!(!state.watches_source());
    step(&mut state, Step::Switch { pause_millis: 1 });
    assert!(state.watches_source() && state.shares_leases_with_source());
    let watch = state.source_watch().expect("it has an ID");
    assert_eq!(watch.switch_revision, 2);
    assert_eq!(watch.sample, [Witness::new("k".into(), Some(&pair("k", 2, 2)))]);
    let seen = Observation {
        revision: 2,
        are_users_unknown: true,
        slipped_revisions: 1,
        slipped_keys: vec!["k".into()],
        renewed_leases: vec![LeaseId(5)],
        watchers: Some(3),
        ..Observation::default()
    };
    order(&mut state, Command::Observed(Box::new(seen)));
    order(&mut state, Command::Contact(Contact::Silent));
    assert!(state.shares_leases_with_source());
    order(&mut state, Command::Contact(Contact::Lost));
    assert!(state.watches_source() && !state.shares_leases_with_source());
    order(&mut state, Command::EndWatch);
    assert!(!state.watches_source());
}

#[test]
fn a_compacted_source_is_recognized_only_by_a_key_that_it_still_has() {
    let witness = |found: Option<Pair>| [Witness::new("k".into(), found.as_ref())];
    let ours = witness(Some(pair("k", 2, 4)));
    let lineage = |theirs| Lineage::at_later_revision(5, &ours, &witness(theirs));
    assert_eq!(lineage(Some(pair("k", 2, 4))), Lineage::Same);
    assert_eq!(lineage(Some(pair("k", 2, 9))), Lineage::Same);
    assert_eq!(lineage(Some(pair("k", 2, 3))), Lineage::Different);
    assert_eq!(lineage(Some(pair("k", 3, 9))), Lineage::Different);
    assert_eq!(
        lineage(Some(Pair { value: "other".into(), ..pair("k", 2, 4) })),
        Lineage::Different
    );
    assert_eq!(lineage(Some(pair("k", 6, 6))), Lineage::Unknown);
    assert_eq!(lineage(None), Lineage::Unknown);
}

#[test]
fn listed_users_keep_their_passwords_and_new_ones_have_none_that_works() {
    use crate::store::v2::auth::PasswordHash;
    let user = |hash: &str| v3::auth::User { hash: Some(PasswordHash(hash.into())), roles: vec![] };
    let mut auth = v3::auth::Auth::kept(false, 9);
    auth.put_user("root".into(), Some(user("secret")));
    auth.put_user("leaver".into(), Some(user("old")));
    let users = [("root".into(), vec!["root".into()]), ("new".into(), vec!["deleted".into()])];
    let listing = Listing { is_enabled: true, users: users.into(), ..Listing::default() };
    let followed = Users::of(&auth).following(&listing).expect("it has a root");
    assert!(followed.are_from_revision(9));
    let mut state = begun(7);
    step(&mut state, followed.step());
    let auth = state.v3_auth();
    assert!(auth.is_enabled());
    assert_eq!((auth.user("leaver"), auth.user("new")), (None, Some(&user(""))));
    assert_eq!(auth.user("root").map(|root| &root.hash), Some(&user("secret").hash));
}

#[test]
fn the_hash_without_a_revision_is_that_of_the_current_state() {
    let hashes = [false, true].map(|remembers| {
        let mut state = State::new(3);
        if remembers {
            state.v3_mut().remember_hashes();
        }
        apply(&mut state, Body::V3(v3::Write::Put(put(1, None))));
        apply(&mut state, Body::V3(v3::Write::Put(put(1, None))));
        apply(&mut state, Body::V3(v3::Write::Compact { revision: 3, physical: false }));
        hash(&mut state)
    });
    assert_eq!(hashes[0], hashes[1]);
}

#[test]
fn a_copy_that_is_aborted_during_a_reload_stays_partial() {
    let reset = |revision| Step::Reset { origin: Origin::default(), revision };
    let copy = |state: &State| {
        (state.has_partial_import(), state.source_watch().expect("it has an ID").replaced_revision)
    };
    let mut state = begun(7);
    step(&mut state, reset(5));
    assert_eq!(copy(&state), (true, 0));
    step(&mut state, Step::Loaded);
    assert_eq!(copy(&state), (false, 0));
    step(&mut state, reset(8));
    step(&mut state, reset(9));
    assert_eq!(order(&mut state, Command::Abort), Phase::Aborted);
    assert_eq!(copy(&state), (true, 5));
}
