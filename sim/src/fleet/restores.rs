//! Checks restores from a simulated cluster's continuous backup.
//!
//! A restore to a point that the backup lacks is refused, with advice on which points to restore instead.
//! Those are checked too. A target stores backups as files called pieces: full backups and runs of log
//! entries. A series is a sequence of pieces without gaps. A history is a cluster's lineage since its
//! bootstrap, restore or forced start.

use quorra_core::backup::{Content, Goal, Piece, Refusal, Request, Restored, Series};
use quorra_core::identity::ClusterId;
use quorra_core::raft::Index;
use quorra_core::replica::Replica;
use quorra_core::store::v3::Store;
use quorra_core::time::WallTime;
use quorra_net::proto::KeyValue;

use crate::backup_target::{Client, Key, Target, as_advised};
use crate::chance::Chance;
use crate::check::consensus::Consensus;
use crate::check::{Rule, Verdict, Violation, derived, services};
use crate::trace::Trace;

/// Restores the end of one series from a target with several histories, and compares it with a member.
pub(super) fn check_series(
    mut client: Client<'_>,
    series: Series,
    backed_up: Index,
    replica: &Replica,
) -> Verdict {
    let mut request = Request::new(Goal::Latest);
    request.series = Some(series.to_string());
    let fails = |why| Rule::Backup.broken(&format!("the end of {series} is refused: {why:?}"));
    let Restored { state, point, .. } = request.restore(&mut client).map_err(fails)?.restored;
    Rule::Backup.require(point.index >= backed_up, || {
        format!("entry {backed_up} is backed up, and {series} ends at entry {}", point.index)
    })?;
    let (restored, live) = (state.v3(), replica.state().v3());
    let revision = restored.revision().min(live.revision());
    let is_compacted = revision < restored.compact_revision().max(live.compact_revision());
    let keys = |store: &Store| Vec::from_iter(store.records_at(revision).map(KeyValue::from));
    Rule::ExactRestore.require_unless(
        is_compacted,
        is_compacted || keys(restored) == keys(live),
        || format!("{series} has other keys at revision {revision} than its cluster"),
    )
}

/// An operator who restores from a target that holds one history.
pub(super) struct Drill<'a> {
    pub(super) target: &'a mut Target,
    pub(super) keys: &'a [Key],
    pub(super) cluster: ClusterId,
    pub(super) log: &'a Consensus,
    pub(super) now: u64,
    pub(super) chance: &'a mut Chance,
    pub(super) trace: &'a mut Trace,
}

impl Drill<'_> {
    /// Restores the latest point, which must include entry `backed_up`. Then requests points that the target
    /// does not hold.
    pub(super) fn run(&mut self, backed_up: Index) -> Verdict {
        let end = self.restore(&Request::new(Goal::Latest))?;
        Rule::Backup.require(end >= backed_up, || {
            format!("entry {backed_up} is backed up, and the restore ends at entry {end}")
        })?;
        let beyond =
            self.chance.pick(&[Goal::Time(WallTime(i64::MAX / 2)), Goal::Revision(1 << 40)]);
        self.follow_advice(beyond, backed_up)?;
        self.follow_advice(Goal::Time(WallTime(0)), Index(0))?;
        self.lose_log_piece()
    }

    /// Temporarily removes a log piece. A restore must then still offer every entry before the gap.
    fn lose_log_piece(&mut self) -> Verdict {
        let pieces = || self.target.objects.keys().filter_map(|name| Piece::parse(name));
        let full = pieces().filter(|it| it.taken().is_some()).map(|it| it.end.index).max();
        let mut logs = Vec::from_iter(pieces().filter(|it| Some(it.end.index) > full));
        logs.sort_by_key(|it| it.end.index);
        // The last piece is spared, because the target may hold no evidence that it existed.
        let [earlier @ .., _] = &logs[..] else { return Ok(()) };
        if earlier.is_empty() {
            return Ok(());
        }
        let lost = self.chance.pick(earlier);
        let Content::Log { after } = lost.content else { unreachable!("no full backup is newer") };
        let object = self.target.objects.remove_entry(&lost.to_string());
        self.follow_advice(Goal::Latest, after)?;
        self.target.objects.extend(object);
        Ok(())
    }

    /// Requests a `goal` that should be refused. Each point offered instead must be restorable, and one must
    /// include the entry `least`.
    fn follow_advice(&mut self, goal: Goal, least: Index) -> Verdict {
        let result =
            Request::new(goal).restore_or_offer(&mut self.target.client(self.now, self.keys));
        let refused = match result {
            // The removed piece has left no gap, because another leader has uploaded its entries too.
            Ok(found) if goal == Goal::Latest => return self.compare(found.restored),
            Ok(_) => return Err(Rule::ExactRestore.broken(&format!("{goal:?} is not refused"))),
            Err(refused) => refused,
        };
        let mut best = None;
        for offer in &refused.offers {
            let index = self.restore(&as_advised(*offer))?;
            Rule::ExactRestore
                .require(index == offer.index, || format!("{offer} restores entry {index}"))?;
            self.trace.count("advised restores");
            best = best.max(Some(index));
        }
        Rule::ExactRestore.require(best >= Some(least), || {
            format!("the target holds entry {least}, and {goal:?} gets {refused:?}")
        })
    }

    /// Returns the last entry of the restored state.
    fn restore(&mut self, request: &Request) -> Result<Index, Violation> {
        let fails =
            |why: Refusal| Rule::Backup.broken(&format!("{:?} is refused: {why:?}", request.goal));
        let found = request.restore(&mut self.target.client(self.now, self.keys)).map_err(fails)?;
        let index = found.restored.point.index;
        self.compare(found.restored).map(|()| index)
    }

    /// The state must equal a replay of the log, and the models of both APIs, users and leases.
    fn compare(&self, Restored { mut state, point, .. }: Restored) -> Verdict {
        let (index, entries) = (point.index, self.log.whole_ledger()?);
        let part = state.difference(&derived::replay(self.cluster, self.log.ledger(), index)?);
        Rule::Backup.require(part.is_none(), || {
            format!("the restore of entry {index} differs from a replay of the log in its {part:?}")
        })?;
        services::check_restored(&entries, index, &mut state)
    }
}
