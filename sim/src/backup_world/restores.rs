//! Restores, and the rule that each gives the requested point of the intended history, or refuses.
//!
//! A *history* is what one cluster has committed. A cluster that was started from its data has a *child*
//! history. A *series* is a chain of backup files without gaps.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorra_core::backup::{Content, Goal, Piece, Recovered, Refused, Request};
use quorra_core::store::Outcome;
use quorra_core::store::v3::{Answer, Interval, Range};
use quorra_core::time::WallTime;

use super::model::{History, Model, WRONG_KEY, Write};
use super::{BackupWorld, SECOND};
use crate::check::{Rule, Under, Verdict, Violation, require};
use crate::core_world::clock::Clock;

/// What a correct wall clock shows at this virtual time.
fn wall(time: u64) -> WallTime {
    Clock::new(1_000).read(time).wall
}

impl BackupWorld {
    /// A request for some point in or around a history.
    pub(super) fn draw_request(&mut self, number: usize) -> Request {
        let (history, chance) = (&self.model.histories[number], &mut self.chance);
        let back = chance.pick(&[4, 40]);
        let write = history.writes.iter().nth_back(chance.index(back));
        let mut request = Request::new(match (chance.index(6), write) {
            (0 | 1, Some(write)) => Goal::Revision(write.revision),
            (2, Some(write)) => Goal::Time(WallTime(write.stamp.0 - chance.pick(&[0, 1]))),
            (2 | 3, _) => Goal::Time(wall(chance.between(history.begun, self.now + SECOND))),
            _ => Goal::Latest,
        });
        let series = write.and_then(|write| write.logged_in).filter(|_| chance.per_mille(300));
        request.series = series.map(|series| series.to_string());
        request
    }

    pub(super) fn try_any_restore(&mut self) -> Verdict {
        let number = self.chance.index(self.clusters.len());
        let request = self.draw_request(number);
        let place = self.chance.index(2 * self.target.objects.len() + 1);
        self.restore_as_advised(&request, self.target.objects.keys().nth(place).cloned()).map(drop)
    }

    /// Restores without the permission to read the file `denied`, and checks the result. Returns the result
    /// with the number of the history that it matches.
    pub(super) fn restore(
        &mut self,
        request: &Request,
        denied: Option<String>,
    ) -> Result<Result<(usize, Recovered), Refused>, Violation> {
        let keys = [&[WRONG_KEY][..], &self.model.keys].concat();
        let mut client = self.target.client(self.now, &keys);
        client.denied = denied;
        let result = request.restore_or_offer(&mut client);
        let shown = result.as_ref().map(|it| (it.series.to_string(), it.restored.state.revision()));
        let text =
            format!("a restore of {:?} in {:?} gives {shown:?}", request.goal, request.series);
        self.trace.record(self.now, &text.as_str());
        self.trace.count(if result.is_ok() { "restores" } else { "refused restores" });
        let mut recovered = match result {
            Ok(recovered) => recovered,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let mut verdict = Ok(());
        // Clusters on copies of the same disks share the series from before the copy, so any of them may
        // match.
        let original =
            self.model.writers[&recovered.series].first().map(|it| self.model.original(*it));
        for number in
            (0..self.clusters.len()).filter(|it| Some(self.model.original(*it)) == original)
        {
            verdict = self.model.check_restore(number, request, &mut recovered);
            if verdict.is_ok() {
                return Ok(Ok((number, recovered)));
            }
        }
        let verdict = verdict.map_err(|why| Violation(format!("{text}, but {why}")));
        Err(verdict.under(Rule::ExactRestore).expect_err("a series has a writer"))
    }
}

impl Model {
    fn check_restore(&self, number: usize, request: &Request, found: &mut Recovered) -> Verdict {
        let (history, state) = (&self.histories[number], &mut found.restored.state);
        let all = Range::of(Interval::From(Bytes::from_static(b"\0")));
        let (revision, Outcome::V3(Ok(Answer::Range(range)))) =
            (state.revision(), state.range(&all))
        else {
            return Err(Violation("its keys cannot be read".into()));
        };
        let keys = BTreeMap::from_iter(range.records.iter().map(|it| (it.key(), it.value())));
        require(keys == history.keys_at(revision), || format!("c{number} had other keys then"))?;
        let point = found.restored.point.index;
        let wrong = history.items.iter().find(|(at, item)| item.is_in(state) != (*at <= point));
        require(wrong.is_none(), || format!("c{number} differs at entry {point} in {wrong:?}"))?;
        if self.harmed.is_empty() && !self.has_twin(number) {
            let (least, unread, last) = found
                .omitted
                .map_or((0, 0, history.confirmed), |it| (it.writes, it.unread, it.last.index));
            let all =
                history.writes.iter().map(|it| it.index).chain(history.items.iter().map(|it| it.0));
            let later = all.filter(|index| point < *index && *index <= last).count() as u64;
            require((least..=least + unread).contains(&later), || {
                format!("it leaves {later} writes behind, and reports {:?}", found.omitted)
            })?;
        }
        let next = history.all_writes().find(|write| write.revision > revision);
        match request.goal {
            Goal::Revision(wanted) => require(revision == wanted, || "that is another one".into())?,
            Goal::Point(name) => {
                require(found.restored.point.index == name.index, || "that is another one".into())?;
            }
            Goal::Time(time) => {
                let last = history.all_writes().rfind(|write| write.revision <= revision);
                self.check_time(time, last, next.filter(|_| found.restored.is_exact))?;
            }
            Goal::Latest => {
                let is_owed = |write: &&Write| {
                    write.index <= history.confirmed
                        && write
                            .logged_in
                            .is_some_and(|it| request.series.is_none() || it == found.series)
                };
                let owed = history.writes.iter().rfind(is_owed).map_or(0, |write| write.revision);
                // Stored writes may be missing if `.meta` files were lost, or if a later series continues
                // this one. Retention may then have deleted all of this series except a daily full backup.
                // A cluster that has met its copy begins a new branch, whose heartbeats do not reveal that the
                // old series has lost its last piece.
                let last = history.writes.iter().rfind(is_owed).map(|write| write.index);
                let mut lost = self.harmed.iter().filter_map(|name| Piece::parse(name));
                let has_lost_end = self.has_twin(number)
                    && lost.any(|it| {
                        it.series == found.series
                            && it.content == Content::Log { after: point }
                            && Some(it.end.index) >= last
                    });
                let is_excused =
                    self.has_lost_notes() || found.continued_in.is_some() || has_lost_end;
                require(revision >= owed || is_excused, || format!("revision {owed} was stored"))?;
            }
        }
        if request.series.is_some() || self.has_lost_notes() {
            return Ok(());
        }
        let mut others =
            (0..self.histories.len()).filter(|it| self.original(*it) != self.original(number));
        let rival = others.find(|other| self.could_mean(*other, number, request.goal));
        rival.map_or(Ok(()), |rival| Err(Violation(format!("c{rival} could be meant as well"))))
    }

    /// Checks the last write that a restore to a time has, and the first one that it lacks.
    fn check_time(&self, time: WallTime, last: Option<&Write>, next: Option<&Write>) -> Verdict {
        // With wrong clocks, `health.rs` checks the times of the writes that are in the backup.
        if self.has_wrong_clocks {
            return Ok(());
        }
        require(last.is_none_or(|write| write.stamp <= time), || "that write is later".into())?;
        require(next.is_none_or(|write| wall(write.committed) > time), || {
            "the next write was committed by then".into()
        })
    }

    /// Whether `goal` also fits the history `other`, so that restoring `chosen` was ambiguous.
    fn could_mean(&self, other: usize, chosen: usize, goal: Goal) -> bool {
        let history = &self.histories[other];
        let Some(first) = history.first_stored.filter(|_| history.last_heartbeat > 0) else {
            return false;
        };
        match goal {
            Goal::Point(_) => false,
            Goal::Latest => !self.has_succeeded(&self.histories[chosen], other),
            Goal::Time(time) => {
                !self.has_wrong_clocks
                    && (wall(first)..wall(history.last_heartbeat)).contains(&time)
            }
            Goal::Revision(revision) => {
                let is_stored =
                    |it: &Write| it.revision == revision && it.index <= history.confirmed;
                history.writes.iter().any(is_stored)
                    && history.keys_at(revision) != self.histories[chosen].keys_at(revision)
            }
        }
    }

    /// Whether `child` descends from `ancestor`, and the ancestor wrote its last periodic progress marker no
    /// later than the next history in that line of descent stored its first backup file.
    fn has_succeeded(&self, child: &History, ancestor: usize) -> bool {
        child.parent().is_some_and(|parent| {
            match self.original(parent) == self.original(ancestor) {
                true => Some(self.histories[ancestor].last_heartbeat) <= child.first_stored,
                false => self.has_succeeded(&self.histories[parent], ancestor),
            }
        })
    }
}
