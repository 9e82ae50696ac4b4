//! How machines are deployed, started, ended, wiped and copied.

use std::ops::Range;

use quorra_core::identity::ClusterId;
use quorra_core::replica::{Bootstrap, PlacementPolicy};
use quorra_net::arbitration::{RecordStore, Settings};
use quorra_net::host::Host;

use super::machine::{host_options, peer_secret};
use super::process::Process;
use super::{Fleet, MILLISECOND, News};
use crate::check::Verdict;
use crate::disk::{Crash, Disk};
use crate::member::{Standing, identity};
use crate::options::Plant;
use crate::wires::Owner;
use crate::world::{Planned, Shared, World, disks, processes};

impl Fleet {
    /// Makes these empty machines the initial members of a new cluster, and returns its history.
    pub(crate) fn deploy(&mut self, seats: Range<usize>, cluster: ClusterId) -> usize {
        let history = self.histories.begin();
        for machine in &mut self.machines[seats.clone()] {
            (machine.cluster, machine.history) = (cluster, Some(history));
            machine.founders = seats.clone().map(identity).collect();
            machine.standing = Standing::Member;
        }
        history
    }

    /// Deploys the swarm's voters as the only cluster, which the spares may join.
    pub(crate) fn deploy_voters(&mut self) {
        let seats = 0..self.swarm.voters;
        let cluster = ClusterId::of(&Vec::from_iter(seats.clone().map(|seat| identity(seat).id)));
        let history = Some(self.deploy(seats, cluster));
        self.machines.iter_mut().for_each(|it| (it.cluster, it.history) = (cluster, history));
    }

    /// Gives a new data directory the IDs that a procedure has chosen.
    pub(crate) fn assign(&mut self, seat: usize, first: &Bootstrap) {
        let machine = &mut self.machines[seat];
        (machine.cluster, machine.identity.id) = (first.cluster, first.member);
        machine.founders.clone_from(&first.members);
        self.affiliate(seat);
    }

    /// Starts a machine, unless it runs or is meant to stay down.
    pub(super) fn launch(&mut self, seat: usize) -> Verdict {
        let machine = &mut self.machines[seat];
        if !machine.is_stopped() || machine.held_down || machine.standing != Standing::Member {
            return Ok(());
        }
        if machine.flags.decides_start {
            self.news.push_back(News::Launch(seat));
            return Ok(());
        }
        machine.incarnation += 1;
        self.boot(seat, Settings::default())
    }

    /// Recovers the replica and starts the host, unless the disk or the log forbids that.
    pub(crate) fn boot(&mut self, seat: usize, mut settings: Settings) -> Verdict {
        self.wires.power(seat, true);
        self.close_connections(seat);
        let machine = &mut self.machines[seat];
        (machine.deciding, settings.record) = (None, machine.record.read());
        machine.disk.is_backed_up = self.backups.is_some();
        if settings.is_forced {
            (machine.history, self.histories.has_forked) = (None, true);
        }
        let (token_ttl, forgets_early) =
            (machine.flags.token_ttl, self.plant == Some(Plant::ShortHistory));
        let recovered = processes::recover_as(self, seat, settings.is_forced, |options| {
            options.v2_history_events -= usize::from(forgets_early);
            options.token_ttl = token_ttl;
        });
        let Some(mut replica) = recovered? else { return Ok(()) };

        let machine = &mut self.machines[seat];
        let (flags, now) = (&machine.flags, machine.clock.read(self.now));
        flags.version.into_iter().for_each(|level| replica.limit_level(level));
        self.backups.iter().for_each(|backups| backups.enable(&mut replica));
        replica.set_placement(PlacementPolicy::new(true, flags.leader_priority));
        if flags.imports {
            replica.enable_import();
        }
        machine.recovered = replica.raft().last().index;

        let mut options = host_options(seat, machine.incarnation, &self.swarm.knobs);
        (options.name, options.v3.txn_ops_max) = (flags.name.clone(), flags.txn_ops_max);
        let mut host = Host::new(options, *replica, now);
        if let Some((level, open)) = &flags.audit {
            host = host.with_audit(*level, open());
        }
        if self.swarm.knobs.has_peer_secret {
            host = host.with_peer_key(peer_secret());
        }
        let host = host.with_arbitration(settings, Box::new(machine.record.clone()), now);
        machine.process = Some(Process::new(host));
        self.news.push_back(News::Started(seat));
        self.wake(seat, self.now);
        self.observe(seat)
    }

    /// Ends a process. The operating system closes its connections, unless the power is cut.
    pub(super) fn end_process(&mut self, seat: usize, how: Crash) {
        let machine = &mut self.machines[seat];
        if machine.is_stopped() && how == Crash::Process {
            return;
        }
        machine.voters = machine.voters();
        (machine.process, machine.deciding, self.is_disturbed) = (None, None, true);
        self.news.push_back(News::Ended(seat, machine.incarnation));
        if machine.flags.is_supervised {
            let pause = self.chance.between(100, 2_500) * MILLISECOND;
            self.schedule(self.now + pause, Planned::Start(seat));
        }
        processes::crashed(self, seat, how);
        match how {
            Crash::Process => self.close_connections(seat),
            Crash::Power => self.wires.power(seat, false),
        }
    }

    fn close_connections(&mut self, seat: usize) {
        let open = self.wires.of(Owner::Member(seat, self.machines[seat].incarnation));
        open.into_iter().for_each(|(wire, side)| self.wires.close(wire, side));
    }

    /// Ends the process, and gives the machine an empty disk. Its member ID may be used again.
    pub(crate) fn wipe(&mut self, seat: usize) {
        self.end_process(seat, Crash::Process);
        disks::empty(self, seat);
        let (stage, member) = self.at(seat);
        stage.shared.forget(member.id);
        member.disk.excuse_losses();
        (self.machines[seat].history, self.machines[seat].as_copy) = (None, None);
    }

    /// Gives a stopped machine an older copy of its own disk, without regard to what is safe for Raft.
    pub(crate) fn revert_disk(&mut self, seat: usize, copy: Disk) {
        self.ignore_histories();
        self.histories.has_forked = true;
        let machine = &mut self.machines[seat];
        machine.disk = copy;
        machine.disk.excuse_losses();
        self.shared.forget(machine.identity.id);
        self.shared.durability.excuse_acknowledgements(machine.identity.id);
    }

    /// Gives an empty machine a copy of what another one has synced.
    pub(crate) fn copy_disk(&mut self, from: usize, to: usize) {
        let original = &self.machines[from];
        let (disk, record) = (original.disk.platter(), original.record.read());
        let (cluster, member, members) =
            (original.cluster, original.identity.id, original.founders.clone());
        self.histories.has_forked = true;
        self.shared.durability.excuse_acknowledgements(member);
        self.assign(to, &Bootstrap { cluster, member, members });
        let copy = &mut self.machines[to];
        (copy.disk, copy.as_copy) = (disk, Some(Shared::default()));
        copy.record.store(&record);
    }
}
