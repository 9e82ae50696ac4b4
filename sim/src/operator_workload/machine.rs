//! How the operator starts, stops and wipes a machine, and what the ledger learns from a start.
//!
//! The ledger is the checker's record of the writes that each data directory has applied. A service is a
//! machine's server process under a supervisor, as with systemd.

use quorra_core::history::HistoryId;
use quorra_core::replica::Bootstrap;
use quorra_net::procedures::Newcomer;
use quorra_net::procedures::start::{self, Initial, Refusal};

use super::intent::Intent;
use super::settings::{Listing, Service};
use super::{CLONE, MILLISECOND, OperatorWorld};
use crate::check::{Rule, Verdict};
use crate::coverage::Activity;
use crate::disk::{Crash, Disk};
use crate::fleet::Launch;
use crate::fleet::machine::{address_of, peer_secret, peer_url};
use crate::fleet::waiting::Waiting;
use crate::member::{self, StartError};
use crate::story::Kind;
use crate::world::{Planned, Step, World};

impl OperatorWorld {
    pub(crate) fn named(&self, machines: &[usize]) -> Vec<(String, usize)> {
        machines.iter().map(|at| (self.fleet.machines[*at].flags.name.clone(), *at)).collect()
    }

    /// The machines in the leader's member list, or those that the operator wants in the cluster if there is
    /// no leader.
    pub(super) fn member_machines(&self) -> Vec<usize> {
        let Some((_, leader)) = self.leader() else { return self.wanted.clone() };
        let members = leader.membership().members.values();
        members.filter_map(|member| Some(address_of(&member.peer_urls[0])?.0)).collect()
    }

    /// The flags that the machine uses if its data directory is empty, such as `--initial-cluster`.
    pub(crate) fn newcomer(&self, at: usize) -> Newcomer {
        let Service { listing, is_neighbor, .. } = &self.services[at];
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
        let mut newcomer = Newcomer::default();
        newcomer.name.clone_from(&self.fleet.machines[at].flags.name);
        newcomer.peer_urls = vec![peer_url(at)];
        for (name, at) in listed {
            newcomer.initial_cluster.entry(name).or_default().push(peer_url(at));
        }
        newcomer.initial_cluster.values_mut().for_each(|urls| urls.sort());
        newcomer.token = if *is_neighbor { "neighbor" } else { "simulated" }.into();
        newcomer.is_existing = has_switched && !matches!(listing, Listing::Alone)
            || matches!(listing, Listing::Members);
        newcomer.rejoin_wiped =
            self.deployment.rejoins_wiped || matches!(listing, Listing::Copied(_));
        newcomer.requires_all_members = self.deployment.requires_all_members;
        newcomer.trust.peer_key = self.fleet.swarm.knobs.has_peer_secret.then(peer_secret);
        newcomer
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
        // It may have paused a member that has started since the last check.
        self.check_availability_now()?;
        self.disable(at);
        self.forget_directory(at, self.fleet.machines[at].disk.platter())?;
        self.fleet.wipe(at);
        let service = &mut self.services[at];
        (service.activity, service.history_flags, service.is_neighbor) = Default::default();
        Ok(())
    }

    /// Checks the data directory that a machine is giving up (`old`), and drops all that is recorded about
    /// it.
    fn forget_directory(&mut self, at: usize, old: Disk) -> Verdict {
        self.check_export(at, old)?;
        self.late_restores.replace(at, None);
        let service = &mut self.services[at];
        if service.id.take().is_some() {
            self.fleet.trace.record(self.fleet.now, &Step::Wiped { seat: at });
        }
        (service.advice, service.history, service.is_damaged) = Default::default();
        self.meetings.forget(at);
        self.ledger.wiped(at);
        Ok(())
    }

    /// An older copy of a sole voter can become the leader of a member that has later writes. The member may
    /// take that leader's state, if it has set its own aside with all of those writes.
    pub(super) fn note_set_aside(&mut self, at: usize) -> Verdict {
        let is_rival = self.services[at].history == self.services[CLONE].history
            && self.ledger.are_split(at, CLONE);
        let machine = &self.fleet.machines[at];
        let Some(replica) = machine.replica().filter(|_| is_rival) else { return Ok(()) };
        if self.ledger.is_continued_by(at, replica.state()) {
            return Ok(());
        }
        if let Some(Ok(saved)) = machine.disk.salvage_outvoted() {
            self.ledger.check_recovered(at, &saved.state)?;
            self.ledger.set_aside(at);
            self.services[at].seen = 0;
        }
        Ok(())
    }

    /// Checks that an export of the directory would hold every write that it has applied.
    pub(super) fn check_directory(&self, at: usize) -> Verdict {
        self.check_export(at, self.fleet.machines[at].disk.platter())
    }

    fn check_export(&self, at: usize, mut copy: Disk) -> Verdict {
        let machine = &self.services[at];
        let Some(id) = machine.id.filter(|_| self.ledger.writes_held(at) > 0) else {
            return Ok(());
        };
        let options = member::options(&self.fleet.swarm.knobs, id, self.incarnation + 1, 0);
        let now = self.fleet.machines[at].clock.read(self.fleet.now);
        let (state, _) = member::recover(&mut copy, options, (None, false), now)
            .and_then(|replica| replica.into_final_state().map_err(StartError::Content))
            .map_err(|error| Rule::LastCopy.broken(&format!("m{at} cannot be read: {error}")))?;
        self.ledger.check_recovered(at, &state)
    }

    /// Starts the service with its present settings.
    pub(super) fn launch(&mut self, at: usize) -> Verdict {
        self.incarnation = (self.incarnation + 1).max(self.fleet.now / MILLISECOND);
        self.fleet.machines[at].incarnation = self.incarnation;
        let (newcomer, service) = (self.newcomer(at), &mut self.services[at]);
        let (mut flags, given) = (start::Flags::default(), service.history_flags.clone());
        flags.peer_urls.clone_from(&newcomer.peer_urls);
        (flags.force_new_cluster, flags.overrule) = (given.forces, given.overrule);
        flags.join = given.join.map(|(history, url)| (history, vec![url]));
        flags.rejoin_wiped = newcomer.rejoin_wiped;
        flags.requires_all_members = newcomer.requires_all_members;
        if service.id.is_none() {
            let listed = newcomer.peers().into_iter().filter_map(|url| Some(address_of(&url)?.0));
            self.ledger
                .deciding(at, &Vec::from_iter(listed.filter(|_| flags.requires_all_members)));
            self.fleet
                .trace
                .record(self.fleet.now, &format!("m{at} starts empty: {newcomer:?}").as_str());
            let rejoins = flags.rejoin_wiped && self.ledger.newest_acknowledged().is_some();
            service.activity = rejoins.then_some(Activity::Rejoin);
        }
        let link = self.mailbox.link(at, Intent::Rejoin(at));
        self.fleet.begin_start(
            at,
            flags,
            link.clone(),
            Initial::Listed(link, Box::new(newcomer), None),
        )
    }

    pub(super) fn on_launch(&mut self, at: usize, launch: Launch) -> Verdict {
        match launch {
            Launch::Waiting => {}
            Launch::MovedAside(old) => self.forget_directory(at, *old)?,
            Launch::Took(_, Some(first)) => self.on_new_directory(at, &first),
            Launch::Took(start::Step::Force, _) => {
                self.note(Kind::Member(at), format!("m{at} forces a new cluster"));
                self.fleet.trace.count("forced starts");
                self.meetings.forget(at);
            }
            Launch::Took(..) => {}
            Launch::Refused(refusal) => {
                self.note(Kind::Member(at), format!("m{at} does not start: {refusal}"));
                let is_by_peers =
                    matches!(refusal, Refusal::NotAccepted(_) | Refusal::HistoryNotFound(..));
                // Only a scenario copies a disk to a machine that the cluster may list.
                let is_moved_copy = matches!(refusal, Refusal::MovedCopy { .. })
                    && self.fleet.machines[at].as_copy.is_some()
                    && at != CLONE;
                // A full copy-on-write disk can record only that the member has yielded, not to whom.
                let is_marked = refusal.to_string().contains("too full to store the verdict")
                    && self.fleet.machines[at].disk.space.has_refused_overwrite;
                let is_expected =
                    is_by_peers || is_moved_copy || is_marked || self.services[at].is_damaged;
                Rule::Starts.require(is_expected, || format!("m{at} cannot start: {refusal}"))?;
            }
            Launch::Running { is_forced, promotion } => {
                // The flag also reverses the decisions that were made while this start was delayed.
                if self.overruling.take_if(|it| *it == at).is_some() {
                    self.meetings = Default::default();
                }
                let service = &mut self.services[at];
                service.seen = 0;
                let history = self.fleet.machines[at].replica().and_then(|it| it.state().history());
                // A forced start gives the cluster a new history ID. A member that crashes before it has
                // saved that ID in `member/history` reports the same forced start again, so count a new
                // cluster only if the ID has changed.
                if is_forced && (history.is_none() || history.map(|it| it.id) != service.history) {
                    self.ledger.branched(at, self.fleet.now);
                    let member =
                        self.fleet.machines[at].replica().map(quorra_core::replica::Replica::id);
                    // A forced start also applies uncommitted entries. If the cluster key is among them, this
                    // member has never shown the history that it leaves. Below format level 3, the new
                    // history does not record its parent either, which is then the key's first history.
                    let parent =
                        service.history.or_else(|| Some(history?.parent?.id)).or_else(|| {
                            let key = self.fleet.machines[at].replica()?.state().cluster_key()?;
                            (HistoryId::of_key(key) != history?.id).then(|| HistoryId::of_key(key))
                        });
                    self.availability.forced(history.map(|it| it.id), parent.zip(member));
                }
                if let Some(promotion) = promotion {
                    let (link, newcomer) =
                        (self.mailbox.link(at, Intent::Rejoin(at)), self.newcomer(at));
                    self.nodes[at]
                        .spawn(move || async move { promotion.run(&link, newcomer).await });
                }
                self.observe(at)?;
                // Another cluster may pause this member, and stop before the next regular check.
                self.check_availability_now()?;
            }
        }
        self.take_mail()
    }

    fn on_new_directory(&mut self, at: usize, first: &Bootstrap) {
        let verb = if first.members.is_empty() { "joins" } else { "bootstraps" };
        self.fleet.trace.count(verb);
        self.note(Kind::Member(at), format!("m{at} {verb} with ID {:x}", first.member.0));
        // A disk fault can leave the directory empty.
        if !self.fleet.machines[at].disk.clone().open().is_empty() {
            self.ledger.decided(first);
            self.services[at].id = Some(first.member);
        }
    }
}
