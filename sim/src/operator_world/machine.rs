//! How the operator starts, stops and wipes a machine, and the procedures that precede a start.

use quorra_core::replica::{Bootstrap, Former, needs_bootstrap};
use quorra_net::arbitration;
use quorra_net::procedures::{ForcedStart, find_history};

use super::intent::Intent;
use super::one_store::Protected;
use super::settings::{Flags, Listing, Service};
use super::{MILLISECOND, OperatorWorld, Report, procedures};
use crate::check::{Rule, Verdict};
use crate::coverage::Activity;
use crate::disk::Crash;
use crate::fleet::machine::{Deciding, address_of, peer_url};
use crate::member::{self, StartError};
use crate::story::Kind;
use crate::world::{Planned, Step, World};

impl OperatorWorld {
    pub(crate) fn named(&self, machines: &[usize]) -> Vec<(String, usize)> {
        machines.iter().map(|at| (self.fleet.machines[*at].flags.name.clone(), *at)).collect()
    }

    /// The machines in the leader's member list, or the wanted ones if there is no leader.
    pub(super) fn member_machines(&self) -> Vec<usize> {
        let Some((_, leader)) = self.leader() else { return self.wanted.clone() };
        let members = leader.membership().members.values();
        members.filter_map(|member| Some(address_of(&member.peer_urls[0])?.0)).collect()
    }

    pub(super) fn flags(&self, at: usize) -> Flags {
        let Service { listing, history_flags, .. } = &self.services[at];
        let with_own = |mut machines: Vec<usize>| {
            machines.extend((!machines.contains(&at)).then_some(at));
            self.named(&machines)
        };
        let listed = match listing {
            Listing::Wanted => with_own(self.wanted.clone()),
            Listing::Alone => with_own(Vec::new()),
            Listing::Members => with_own(self.member_machines()),
            Listing::Copied(listed) => listed.clone(),
        };
        let has_switched =
            self.deployment.switches_to_existing && self.ledger.newest_acknowledged().is_some();
        Flags {
            at,
            name: self.fleet.machines[at].flags.name.clone(),
            listed,
            is_existing: has_switched && !matches!(listing, Listing::Alone)
                || matches!(listing, Listing::Members),
            rejoins_wiped: self.deployment.rejoins_wiped || matches!(listing, Listing::Copied(_)),
            requires_all_members: self.deployment.requires_all_members,
            has_peer_secret: self.fleet.swarm.knobs.has_peer_secret,
            join: history_flags.join.clone(),
        }
    }

    /// Enables the service, which starts within this time.
    pub(crate) fn enable(&mut self, at: usize, within: u64) {
        self.fleet.machines[at].held_down = false;
        let time = self.fleet.now + self.fleet.chance.between(0, within);
        self.fleet.schedule(time, Planned::Start(at));
    }

    /// Stops the service until it is enabled again.
    pub(crate) fn disable(&mut self, at: usize) {
        self.fleet.machines[at].held_down = true;
        self.kill(at, Crash::Process);
    }

    /// Ends the process, with its tasks. The supervisor restarts it if it is enabled.
    pub(crate) fn kill(&mut self, at: usize, how: Crash) {
        self.nodes[at].restart();
        self.fleet.crash(at, how);
    }

    /// Stops the service, and gives the machine an empty disk.
    pub(crate) fn wipe(&mut self, at: usize) -> Verdict {
        self.disable(at);
        self.check_directory(at)?;
        if self.services[at].id.take().is_some() {
            self.fleet.trace.record(self.fleet.now, &Step::Wiped { seat: at });
        }
        self.fleet.wipe(at);
        let machine = &mut self.services[at];
        (machine.activity, machine.history_flags, machine.advice) = Default::default();
        self.meetings.forget(at);
        if self.protected == Protected::Survivor(at) {
            self.protected = Protected::None;
        }
        self.ledger.wiped(at);
        Ok(())
    }

    /// Checks that an export of the directory would hold every write that it has applied.
    pub(super) fn check_directory(&self, at: usize) -> Verdict {
        let machine = &self.services[at];
        let Some(id) = machine.id.filter(|_| self.ledger.writes_held(at) > 0) else {
            return Ok(());
        };
        let options = member::options(&self.fleet.swarm.knobs, id, self.incarnation + 1, 0);
        let now = self.fleet.machines[at].clock.read(self.fleet.now);
        let (state, _) = member::recover(
            &mut self.fleet.machines[at].disk.platter(),
            options,
            (None, false),
            now,
        )
        .and_then(|replica| replica.into_final_state().map_err(StartError::Content))
        .map_err(|error| Rule::LastCopy.broken(&format!("m{at} cannot be read: {error}")))?;
        self.ledger.check_recovered(at, &state)
    }

    fn begin_incarnation(&mut self, at: usize) -> u64 {
        self.fleet.wires.power(at, true);
        self.incarnation = (self.incarnation + 1).max(self.fleet.now / MILLISECOND);
        self.fleet.machines[at].incarnation = self.incarnation;
        self.incarnation
    }

    /// Starts the service . An empty directory needs the first-start decision.
    pub(super) fn launch(&mut self, at: usize) -> Verdict {
        let machine = &mut self.fleet.machines[at];
        let is_empty = needs_bootstrap(&machine.disk.open(), machine.disk.has_run, false);
        let incarnation = self.begin_incarnation(at);
        if !is_empty {
            return self.launch_with_data(at, incarnation);
        }
        let flags = self.flags(at);
        let guarded = flags.listed.iter().map(|(_, at)| *at).filter(|_| flags.requires_all_members);
        self.ledger.deciding(at, &guarded.collect::<Vec<_>>());
        self.fleet.trace.record(self.fleet.now, &format!("m{at} starts empty: {flags:?}").as_str());
        let link = self.mailbox.link(at, Intent::Rejoin(at));
        self.fleet.machines[at].deciding =
            Some(Deciding::new(procedures::answer_while_deciding(&flags)));
        let rejoins = flags.rejoins_wiped && self.ledger.newest_acknowledged().is_some();
        self.services[at].activity = rejoins.then_some(Activity::Rejoin);
        self.nodes[at].spawn(move || async move {
            let decision = procedures::first_start(&link, &flags).await;
            link.report(Report::Decided(at, incarnation, decision));
        });
        Ok(())
    }

    /// Starts a member that has data. Its flags may make it ask its peers first.
    fn launch_with_data(&mut self, at: usize, incarnation: u64) -> Verdict {
        let (link, machine) =
            (self.mailbox.link(at, Intent::Nothing), &mut self.fleet.machines[at]);
        let (record, flags) = (machine.record.read(), &self.services[at].history_flags);
        if let Some((id, url)) = flags.join.clone().filter(|(id, _)| record.may_leave_for(*id)) {
            machine.deciding = Some(Deciding::new(None));
            self.nodes[at].spawn(move || async move {
                let is_found = find_history(&link, id, &[url]).await.is_some();
                link.report(Report::FoundHistory(at, incarnation, is_found));
            });
            return Ok(());
        }
        if !flags.forces {
            return self.boot(at, None, false);
        }
        let options = member::options(&self.fleet.swarm.knobs, machine.identity.id, incarnation, 0);
        let (found, now) = (machine.disk.open(), machine.clock.read(self.fleet.now));
        let Some(former) = Former::read(&options, &found, now, |it| machine.disk.read(it).ok())
        else {
            return self.boot(at, None, true);
        };
        let start = ForcedStart::new(former, record, vec![peer_url(at)], self.fleet.chance.bits());
        machine.deciding = Some(Deciding::new(Some(start.answer())));
        self.nodes[at].spawn(move || async move {
            let is_forced = start.may_force(&link).await;
            link.report(Report::Forces(at, incarnation, is_forced));
        });
        Ok(())
    }

    /// `--join-history` sets the data aside, or exits if it has not found its history.
    pub(super) fn leave_history(&mut self, at: usize, is_found: bool) -> Verdict {
        self.kill(at, Crash::Process);
        if is_found {
            let join = self.services[at].history_flags.join.take();
            self.wipe(at)?;
            self.services[at].history_flags.join = join;
            self.enable(at, 0);
        }
        Ok(())
    }

    pub(super) fn on_decision(
        &mut self,
        at: usize,
        decision: Result<Bootstrap, String>,
    ) -> Verdict {
        let first = match decision {
            Ok(first) => first,
            Err(reason) => {
                self.fleet.trace.count("first starts refused");
                self.note(Kind::Member(at), format!("m{at} does not start: {reason}"));
                self.kill(at, Crash::Process);
                return Ok(());
            }
        };
        let verb = if first.members.is_empty() { "joins" } else { "bootstraps" };
        self.fleet.trace.count(verb);
        self.note(Kind::Member(at), format!("m{at} {verb} with ID {:x}", first.member.0));
        self.fleet.assign(at, &first);
        self.boot(at, Some(&first), false)?;
        // A disk fault can leave the directory empty.
        let machine = &self.fleet.machines[at];
        if machine.process.is_some() || !machine.disk.clone().open().is_empty() {
            self.ledger.decided(&first);
            self.services[at].id = Some(first.member);
        }
        Ok(())
    }

    /// Forces a new cluster on a member while all are stopped. It refuses if its log does not list it.
    pub(super) fn force(&mut self, at: usize) -> Verdict {
        self.begin_incarnation(at);
        self.fleet.machines[at].held_down = false;
        self.boot(at, None, true)
    }

    /// Starts the host, and the procedure that promotes it.
    pub(super) fn boot(
        &mut self,
        at: usize,
        first: Option<&Bootstrap>,
        is_forced: bool,
    ) -> Verdict {
        if is_forced {
            self.note(Kind::Member(at), format!("m{at} forces a new cluster"));
            self.fleet.trace.count("forced starts");
            self.meetings.forget(at);
            self.protected = Protected::None;
        }
        let (flags, given) = (self.flags(at), &self.services[at].history_flags);
        let mut settings = arbitration::Settings::default();
        (settings.is_forced, settings.has_force_flag) = (is_forced, given.forces);
        settings.overrule = given.overrule;
        settings.may_be_wiped =
            first.is_some() && (flags.rejoins_wiped || flags.requires_all_members);
        let record = self.fleet.machines[at].record.read();
        self.fleet.boot(at, settings)?;
        let Some(replica) = self.fleet.machines[at].replica() else { return Ok(()) };
        // An earlier forced start may have failed after its entries were durable.
        if is_forced || record.predates_forced_start(replica) {
            self.ledger.branched(at, self.fleet.now);
        }
        let (cluster, id) = (replica.status().cluster, replica.id());
        let may_be_learner = !replica.membership().removed.contains(&replica.id())
            && replica.member().is_none_or(|own| own.is_learner);
        self.services[at].seen = 0;
        if (flags.rejoins_wiped || flags.join.is_some()) && may_be_learner {
            let link = self.mailbox.link(at, Intent::Rejoin(at));
            self.nodes[at].spawn(move || async move {
                procedures::promote(&link, &flags, cluster, id).await;
            });
        }
        self.observe(at)
    }
}
