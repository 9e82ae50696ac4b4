//! What becomes of a snapshot: it is restored as `quorractl snapshot restore` does it, and a member
//! is started on the directory, after a power cut and a start that did not get through.

use std::time::Duration;

use bytes::Bytes;
use quorra_core::disk::{DiskOp, File};
use quorra_core::identity::ClusterId;
use quorra_core::raft::Index;
use quorra_core::replica::Bootstrap;
use quorra_core::store::bolt::{Bolt, Damage};
use quorra_core::store::export::CHECKSUM_BYTES;
use quorra_core::store::import::{import, import_v2, particulars};
use quorra_core::store::membership::Membership;
use quorra_core::store::v3::auth::Auth;
use quorra_core::store::v3::{Answer, Interval, LeaseId, Range, Record};
use quorra_core::store::{Outcome, State, v2};
use quorra_core::time::Now;
use sha2::{Digest, Sha256};

use crate::chance::Chance;
use crate::check::{Verdict, Violation, require};
use crate::core_world::identity;
use crate::core_world::member::{StartError, bootstrap, options, recover};
use crate::disk::{Condition, Crash, Disk};
use crate::faults::Knobs;
use crate::model::rights::Rules;
use crate::model::{self, v3::Change};

/// More keys than any world has: every read is answered at once.
const SLICE_KEYS: usize = 1 << 20;

/// When a revision was made, in milliseconds, and by which user.
pub(crate) type Authorship = (i64, Option<String>);

/// What a restored state holds.
pub(crate) struct Restored {
    /// The entry behind which the file says that it was made.
    pub(crate) index: Index,
    pub(crate) revision: i64,
    pub(crate) compact_revision: i64,
    /// All keys at the oldest revision that can be read, and at the newest.
    pub(crate) keys: [Vec<Record>; 2],
    /// What has changed between them.
    pub(crate) changes: Vec<Change>,
    /// Of each revision among them.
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

/// Restores what `Snapshot` has streamed.
///
/// # Errors
/// When it is refused, or the member that is started on it holds something else.
pub(crate) fn restore(
    file: Bytes,
    knobs: &Knobs,
    now: Now,
    chance: Chance,
) -> Result<Restored, Violation> {
    let founder = identity(0);
    let bootstrap = bootstrap(ClusterId::of(&[founder.id]), founder.id, vec![founder]);
    let mut disk = Disk::new(Condition::good((Duration::ZERO, Duration::ZERO)), chance);
    let (index, mut state) = onto(&mut disk, file, &bootstrap)?;
    start_on(disk, &state, &bootstrap, knobs, now)?;
    Ok(Restored::of(index, &mut state))
}

/// Makes an empty disk the data directory of an initial member that starts from a snapshot. Returns the
/// snapshot's applied index and its state.
pub(crate) fn onto(
    disk: &mut Disk,
    mut file: Bytes,
    bootstrap: &Bootstrap,
) -> Result<(Index, State), Violation> {
    let checksum = file.split_off(file.len().saturating_sub(CHECKSUM_BYTES));
    require(Sha256::digest(&file)[..] == checksum, || "a snapshot has a wrong checksum".into())?;
    let members = bootstrap.members.iter().map(|member| (member.id, member.clone())).collect();
    let membership = Membership { cluster: bootstrap.cluster, members, removed: [].into() };
    let refused = |damage: Damage| Violation(format!("a snapshot is refused: {damage:?}"));
    let bolt = Bolt::open(&file).map_err(refused)?;
    let index = Index(particulars(&bolt).map_err(refused)?.applied_index);
    let v2 = import_v2(&bolt).map_err(refused)?.unwrap_or_default();
    let (mut state, _) = import(&bolt, membership, v2, -1, SLICE_KEYS).map_err(refused)?;
    state.check();
    install(disk, &mut state, bootstrap);
    Ok((index, state))
}

/// Makes an empty disk the data directory of an initial member that starts with this state.
pub(crate) fn install(disk: &mut Disk, state: &mut State, bootstrap: &Bootstrap) {
    let at = Bootstrap::FOUNDED_BEHIND;
    let file = File::Checkpoint(at.index.0);
    let mut checkpoint = state.begin_checkpoint(at).expect("nothing is done to a new state");
    let chunks: Vec<_> = std::iter::from_fn(|| checkpoint.next_chunk(state)).collect();
    let write = DiskOp::Write { file, offset: 0, bytes: chunks.concat().into() };
    disk.write_at_start(vec![DiskOp::Create(file), write, DiskOp::Publish(file)]);
    disk.write_at_start(bootstrap.operations());
}

fn start_on(
    mut disk: Disk,
    state: &State,
    bootstrap: &Bootstrap,
    knobs: &Knobs,
    now: Now,
) -> Verdict {
    let mut incomplete = disk.platter();
    let checkpoint = File::Checkpoint(Bootstrap::FOUNDED_BEHIND.index.0);
    incomplete.write_at_start(vec![DiskOp::Remove(checkpoint)]);
    let started =
        recover(&mut incomplete, options(knobs, bootstrap.member, 1, 0), (None, false), now);
    require(started.is_err(), || "a restored member starts without its checkpoint".into())?;
    disk.condition.interrupts = true;
    let replica = loop {
        disk.crash(Crash::Power);
        match recover(&mut disk, options(knobs, bootstrap.member, 1, 0), (None, false), now) {
            Ok(replica) => break replica,
            Err(StartError::Disk) => {}
            Err(error) => {
                return Err(Violation(format!("a restored member does not start: {error}")));
            }
        }
    };
    let is_same = state.hash().is_some() && replica.state().hash() == state.hash();
    require(is_same, || "a restored member holds another state than its snapshot".into())
}

impl Restored {
    fn of(index: Index, state: &mut State) -> Self {
        let (revision, compact_revision) = (state.revision(), state.v3().compact_revision());
        let (oldest, all) = (compact_revision.max(1), all_keys());
        let keys = [oldest, revision].map(|revision| {
            match state.range(&Range { revision, ..Range::of(all_keys()) }) {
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

    /// The first thing in which it differs from the models; `past` is all that v3's has changed.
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
