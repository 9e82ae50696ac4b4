//! Scripted scenarios for self-repair and member removal, which are safe only if the other voters can form a
//! quorum. Members must refuse exactly the unsafe cases.

use quorra_core::replica::{Failure, Request};
use quorra_core::store::membership::{Change, MembershipError};

use super::CoreWorld;
use super::member;
use super::membership::by_operator;
use super::scenes::MARKED;
use crate::check::{Rule, Verdict};
use crate::disk::Crash;
use crate::history::Outcome;
use crate::world::{Step, World};

/// How long to wait until `--strict-reconfig-check` counts a peer as connected, in nanoseconds. It requires 5
/// s, on a clock that may be slow.
const CONNECTED: u64 = 6_500_000_000;

impl CoreWorld {
    /// Starts a damaged copy of a voter's directory in a cluster of one or two voters. It must not begin a
    /// self-repair, which discards its data, because the other voters are not a quorum.
    pub(super) fn repair_copy(&mut self) -> Verdict {
        let voters = self.settled_seats();
        let seat = self.chance.pick(&voters);
        if voters.len() > 2 || self.is_impaired() {
            return Ok(());
        }
        let marked = self.now + MARKED;
        self.run_until(|world| world.now >= marked)?;
        let original = &self.members[seat];
        let mut copy = original.disk.platter();
        copy.make_room_for_repair();
        copy.flip_old_bit();
        let options =
            member::options(&self.swarm.knobs, original.id(), original.incarnation + 1, 0);
        let started =
            member::recover(&mut copy, options, (None, false), original.clock.read(self.now));
        Rule::LastCopy.require(!started.is_ok_and(|it| it.is_repairing()), || {
            format!("m{seat} would repair itself, although the cluster has {} voters", voters.len())
        })
    }

    /// Requests a voter's removal while a minority is down. `--strict-reconfig-check` must refuse it if the
    /// running voters would not be a quorum afterwards.
    pub(super) fn remove_strictly(&mut self) -> Verdict {
        let Some((_, asked)) = self.cast("a voter is removed with the strict check") else {
            return Ok(());
        };
        let voters = self.settled_seats();
        for &seat in &voters {
            self.witness(
                seat,
                Request::Publish { name: format!("m{seat}"), client_urls: Vec::new() },
            );
        }
        self.come_to_rest("the voters have published their names")?;
        self.restart_with_strict_check(asked, true)?;
        let connected = self.now + CONNECTED;
        self.run_until(|world| world.now >= connected)?;

        let mut down = Vec::from_iter(voters.iter().copied().filter(|it| *it != asked));
        self.chance.shuffle(&mut down);
        down.truncate((voters.len() - 1) / 2 - usize::from(self.chance.per_mille(300)));
        down.iter().for_each(|seat| self.crash(*seat, Crash::Process));
        let target = self.chance.pick(&voters);
        let removal = self.witness(asked, by_operator(Change::Remove(self.members[target].id())));
        self.pass_timeouts(1)?;
        let left = voters.iter().filter(|it| **it != target && !down.contains(it)).count();
        let (size, outcome) = (voters.len() - 1, self.outcome(removal));
        let is_expected = match outcome {
            Outcome::Refused(Failure::Membership(MembershipError::Unhealthy)) => left <= size / 2,
            // Other errors are allowed. For example, if a `Publish` request above was lost, its member has no
            // name and counts as not started.
            Outcome::Refused(_) => true,
            _ => left > size / 2,
        };
        Rule::MembershipChange.require(is_expected, || {
            format!(
                "without m{target}, {left} of {size} voters run, and its removal is {outcome:?}"
            )
        })?;
        down.iter().try_for_each(|seat| self.start(*seat))?;
        self.come_to_rest("a voter was removed with the strict check")?;
        self.restart_with_strict_check(asked, false)
    }

    fn restart_with_strict_check(&mut self, seat: usize, is_strict: bool) -> Verdict {
        self.trace.record(self.now, &Step::Phase("--strict-reconfig-check is changed"));
        self.crash(seat, Crash::Process);
        let others = std::mem::replace(&mut self.swarm.knobs.strict_reconfig_check, is_strict);
        self.start(seat)?;
        self.swarm.knobs.strict_reconfig_check = others;
        self.come_to_rest("a member has restarted")
    }
}
