//! Clients, and the faults of members, clocks, flags and the target.

use quorra_core::backup::Piece;
use quorra_core::replica::Request;
use quorra_core::store::command::Body;
use quorra_core::store::v3::{Put, Write};

use super::items::Item;
use super::model::WRONG_KEY;
use super::upload::Destination;
use super::{BackupWorld, SECOND, STEP};
use crate::chance::Chance;
use crate::check::Verdict;
use crate::core_world::clock::Skew;
use crate::faults::Fault;

/// The kinds of faults that are enabled in a run. With fewer kinds the checks are stricter, because a restore
/// has fewer valid reasons to be refused.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hazards {
    failure_rate: u64,
    crashes: bool,
    wrong_clocks: bool,
    wrong_flags: bool,
    lost_pieces: bool,
    lost_notes: bool,
    runs_full: bool,
    protects: bool,
    pub(super) forks: bool,
    /// The cluster was upgraded from an older version, and still writes that version's data format (level 2).
    pub(super) old_format: bool,
}

impl Hazards {
    pub(super) fn draw(chance: &mut Chance) -> Self {
        Self {
            failure_rate: chance.pick(&[0, 20, 100]),
            crashes: chance.per_mille(700),
            wrong_clocks: chance.per_mille(300),
            wrong_flags: chance.per_mille(400),
            lost_pieces: chance.per_mille(250),
            lost_notes: chance.per_mille(100),
            runs_full: chance.per_mille(300),
            protects: chance.per_mille(300),
            forks: chance.per_mille(500),
            old_format: chance.per_mille(150),
        }
    }
}

impl BackupWorld {
    pub(super) fn write(&mut self, number: usize) {
        let key = format!("key{}", self.chance.index(8)).into();
        let value = Some(format!("{:0100x}", self.chance.bits()).into());
        let put = Put { key, value, lease: Some(None), previous: false };
        let cluster = &mut self.clusters[number];
        let seat = self.chance.index(cluster.members.len());
        cluster.ask(seat, Request::Write(Body::V3(Write::Put(put))));
    }

    pub(super) fn make_trouble(&mut self) -> Verdict {
        self.target.failure_rate = self.hazards.failure_rate;
        self.damage_rate = if self.hazards.lost_pieces { 250 } else { 0 };
        if self.hazards.runs_full {
            self.target.quota = Some(self.target.bytes() * self.chance.pick(&[9, 10, 12, 20]) / 10);
        }
        if self.hazards.protects {
            self.target.protection = self.chance.pick(&[1, 4, 1_000]) * SECOND;
        }
        let living = self.living();
        let busy = Vec::from_iter(living.iter().copied().filter(|_| self.chance.per_mille(750)));
        for _ in 0..self.chance.between(10, 50) {
            if self.chance.per_mille(400) {
                let number = self.chance.pick(&living);
                self.strike(number)?;
            }
            busy.iter().for_each(|number| self.write(*number));
            if self.chance.per_mille(200) {
                let cluster = &mut self.clusters[self.chance.pick(&living)];
                let seat = self.chance.index(cluster.members.len());
                cluster.ask(seat, Request::Write(Item::draw(&mut self.chance)));
            }
            self.pass(STEP)?;
            if self.chance.per_mille(200) {
                self.try_any_restore()?;
            }
        }
        Ok(())
    }

    fn strike(&mut self, number: usize) -> Verdict {
        let (hazards, cluster) = (self.hazards, &mut self.clusters[number]);
        let any = self.chance.index(cluster.members.len());
        let seat = cluster.leader().filter(|_| self.chance.per_mille(700)).unwrap_or(any);
        let what = match self.chance.index(16) {
            0 if hazards.crashes => {
                cluster.crash(seat);
                "crashes"
            }
            1 if hazards.crashes => {
                cluster.stop(seat);
                "is stopped"
            }
            2 if hazards.crashes => {
                cluster.isolate(seat, true);
                "is isolated"
            }
            3 | 4 => {
                cluster
                    .ask(seat, Request::TransferLeadership(cluster.members[any].bootstrap.member));
                "is asked to transfer leadership"
            }
            5 => {
                cluster.ask(seat, Request::Backup);
                "is asked for a full backup"
            }
            6 | 7 if hazards.wrong_clocks => {
                let fault = self.chance.pick(&[Fault::WrongClock, Fault::ClockJump]);
                let clock = &mut cluster.members[seat].clock;
                clock.correct();
                Skew::default().harm(clock, fault, self.now, &mut self.chance);
                self.model.has_wrong_clocks = true;
                "gets a wrong clock"
            }
            8 if hazards.wrong_clocks => {
                cluster.members[seat].clock.correct();
                "gets the right time"
            }
            9 if hazards.wrong_flags => return self.misconfigure(number),
            10 if hazards.lost_pieces || hazards.lost_notes => {
                self.harm_target();
                return Ok(());
            }
            11.. => return self.heal(number),
            _ => return Ok(()),
        };
        self.note(format!("c{number} m{seat} {what}"));
        Ok(())
    }

    fn heal(&mut self, number: usize) -> Verdict {
        let cluster = &mut self.clusters[number];
        cluster.seats().for_each(|seat| cluster.isolate(seat, false));
        cluster.start(self.now)
    }

    /// Restarts the first member with a wrong flag.
    fn misconfigure(&mut self, number: usize) -> Verdict {
        let (mut flags, cluster) = (self.right_flags(), &mut self.clusters[number]);
        // A wrong key is only detectable if a backup is already encrypted and other members have the right
        // key.
        let can_tell =
            self.model.histories[number].encrypted.is_some() && cluster.members.len() > 1;
        match self.chance.index(5) {
            0 => flags.destination = None,
            1 => flags.destination = Some(Destination::Other),
            2 if can_tell => flags.keys = vec![WRONG_KEY],
            _ => flags.keys.clear(),
        }
        cluster.crash(0);
        cluster.members[0].flags = flags.clone();
        self.note(format!("c{number} m0 restarts with {flags:?}"));
        self.clusters[number].start(self.now)
    }

    /// Damages or loses one object, or loses it and all older ones, as an expiry rule would.
    fn harm_target(&mut self) {
        let (objects, loses_notes) = (&mut self.target.objects, self.hazards.lost_notes);
        let exposed = objects.keys().filter(|name| loses_notes || !name.ends_with(".meta"));
        let mut names = Vec::from_iter(exposed.cloned());
        self.chance.shuffle(&mut names);
        let Some(object) = names.first().and_then(|name| objects.get_mut(name)) else { return };
        if Piece::parse(&names[0]).is_some() && self.chance.per_mille(500) {
            object.bytes.truncate(self.chance.pick(&[0, object.bytes.len() / 2]));
            names.truncate(1);
            self.note(format!("the target damages {names:?}"));
        } else {
            let created = object.created;
            names.truncate(self.chance.pick(&[1, 1, usize::MAX]));
            names.retain(|name| objects[name].created <= created);
            objects.retain(|name, _| !names.contains(name));
            self.note(format!("the target loses {names:?}"));
        }
        self.model.harmed.extend(names);
        self.forget_traceless_encryption();
    }

    /// Below format level 3, only the target records that the backup is encrypted. Once it has lost every
    /// encrypted piece and heartbeat, the cluster cannot know that, so the model stops requiring encryption.
    fn forget_traceless_encryption(&mut self) {
        let mut pieces = self.target.objects.keys().filter_map(|name| Piece::parse(name));
        let has_heartbeat = self.target.objects.keys().any(|name| name.contains("-heartbeat-"));
        if !has_heartbeat && self.hazards.old_format && !pieces.any(|piece| piece.is_encrypted) {
            let histories = self.model.histories.iter_mut().zip(&self.clusters);
            for (history, _) in histories.filter(|(_, cluster)| cluster.has_old_format()) {
                history.encrypted = None;
            }
        }
    }

    pub(super) fn end_trouble(&mut self) -> Verdict {
        self.note("the faults end".into());
        (self.target.failure_rate, self.target.quota, self.target.protection) = (0, None, 0);
        self.damage_rate = 0;
        // Wait until delayed backup tasks have reached the target, and stopping members have exited.
        self.pass(3 * SECOND)?;
        for number in self.living() {
            self.wait(3 * SECOND, |world| !world.clusters[number].is_stopping())?;
            self.clusters[number].members.iter_mut().for_each(|member| member.clock.correct());
            self.heal(number)?;
            let flags = self.right_flags();
            if self.clusters[number].members[0].flags != flags {
                self.check_wrong_flags_are_reported(number)?;
                self.note(format!("c{number} m0 restarts with the right flags"));
                self.clusters[number].crash(0);
                self.clusters[number].members[0].flags = flags;
                self.heal(number)?;
            }
        }
        Ok(())
    }
}
