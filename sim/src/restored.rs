//! The content of a restored snapshot, in a form that can be compared with the models.

use bytes::Bytes;
use quorra_core::raft::Index;
use quorra_core::store::v3::auth::Auth;
use quorra_core::store::v3::{Answer, Interval, LeaseId, Range, Record};
use quorra_core::store::{Outcome, State, v2};

use crate::model::rights::Rules;
use crate::model::{self, v3::Change};

/// The number of keys that the store handles in one step. It exceeds any run's keys, so reads take one step.
pub(crate) const SLICE_KEYS: usize = 1 << 20;

/// When a revision was made, in milliseconds, and by which user.
pub(crate) type Authorship = (i64, Option<String>);

/// What a restored state holds.
pub(crate) struct Restored {
    /// The applied index that the snapshot file records.
    pub(crate) index: Index,
    pub(crate) revision: i64,
    pub(crate) compact_revision: i64,
    /// All keys at the oldest revision that can be read, and at the newest.
    pub(crate) keys: [Vec<Record>; 2],
    /// The changes between those two revisions.
    pub(crate) changes: Vec<Change>,
    /// The time and author of each revision in `changes`.
    pub(crate) authorships: Vec<Authorship>,
    pub(crate) leases: Vec<LeaseId>,
    pub(crate) rules: Rules,
    pub(crate) v2: (u64, Option<v2::NodeView>),
}

impl std::fmt::Debug for Restored {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "revision {} behind entry {}", self.revision, self.index)
    }
}

fn all_keys() -> Interval {
    Interval::From(Bytes::from_static(b"\0"))
}

fn all_nodes() -> v2::Get {
    v2::Get { path: v2::Path::clean(b"/"), recursive: true, sorted: true }
}

impl Restored {
    pub(crate) fn of(index: Index, state: &mut State) -> Self {
        let (revision, compact_revision) = (state.revision(), state.v3().compact_revision());
        let (oldest, all) = (compact_revision.max(1), all_keys());
        let keys = [oldest, revision].map(|revision| {
            let mut outcome = state.range(&Range { revision, ..Range::of(all_keys()) });
            while matches!(outcome, Outcome::Later(_)) {
                outcome = state.work().pop().map_or(outcome, |(_, finished)| finished);
            }
            match outcome {
                Outcome::V3(Ok(Answer::Range(range))) => range.records.iter().cloned().collect(),
                other => panic!("a restored state answers {other:?} of revision {revision}"),
            }
        });
        let root = v2::auth::Claim {
            caller: v2::auth::Caller::User("root".into()),
            slash: true,
            recursive: true,
        };
        let nodes = match state.v2_get(v2::ListingId(0), &all_nodes(), Some(&root)) {
            Outcome::V2(Ok(event)) => Some(event.node.clone()),
            Outcome::V2Listing(mut listing) => {
                let mut nodes = v2::Assembly::default();
                while state.v2().list(&mut listing, SLICE_KEYS, &mut nodes) == v2::Progress::Paused
                {
                }
                nodes.finish()
            }
            _ => None,
        };
        let changes = (oldest + 1..=revision).flat_map(|at| state.v3().changes(&all, at, 0));
        let changes = changes.map(|change| match change.is_removal {
            true => Change::removal(change.record.key(), change.revision),
            false => Change { is_removal: false, record: change.record.clone() },
        });
        let authorships = (oldest + 1..=revision).map(|at| {
            let made = state.v3().authorship(at).unwrap_or_default();
            (made.time.0 / 1_000_000, state.authors().name(made.author).map(str::to_owned))
        });
        Self {
            index,
            authorships: authorships.collect(),
            revision,
            compact_revision,
            keys,
            changes: changes.collect(),
            leases: state.v3().leases(None).map(|(lease, _)| lease).collect(),
            rules: rules_of(state.v3_auth()),
            v2: (state.v2().index(), nodes),
        }
    }

    /// Names the first part of the state that differs from the models. `past` is every change of the v3
    /// model.
    pub(crate) fn difference(
        &self,
        (v3, past, authorships): (&model::v3::Model, &[Change], &[Authorship]),
        rules: &Rules,
        v2: &model::v2::Model,
    ) -> Option<&'static str> {
        let oldest = v3.compact_revision().max(1);
        let changes = past.iter().filter(|change| change.record.mod_revision() > oldest);
        let nodes = v2.get(&all_nodes()).ok().map(|event| event.node);
        let parts = [
            ("revision", self.revision == v3.revision()),
            ("compaction", self.compact_revision == v3.compact_revision()),
            ("keys", self.keys == [oldest, v3.revision()].map(|at| v3.records(at))),
            ("history", self.changes.iter().eq(changes)),
            ("times and authors", authorships.ends_with(&self.authorships)),
            ("leases", self.leases.iter().copied().eq(v3.leases())),
            ("users and roles", self.rules == *rules),
            ("v2 store", self.v2 == (v2.index(), nodes)),
        ];
        parts.into_iter().find(|(_, is_same)| !is_same).map(|(part, _)| part)
    }
}

fn rules_of(auth: &Auth) -> Rules {
    let users = auth.users().map(|(name, user)| {
        (name.into(), (user.hash.clone(), user.roles.iter().cloned().collect()))
    });
    let roles = auth.roles().map(|(name, granted)| {
        let granted = granted.iter().map(|it| ((it.key().clone(), it.end().clone()), it.access));
        (name.into(), granted.collect())
    });
    let (enabled, changes) = (auth.is_enabled(), auth.revision() - 1);
    Rules { enabled, changes, users: users.collect(), roles: roles.collect() }
}
