//! The faults that strike while the operator works. They also hit first starts and rejoins.

use super::{CONSOLE, Event, MACHINES, OperatorWorld};
use crate::chance::nanos;
use crate::disk::Crash;
use crate::faults::Fault;
use crate::host_world::wires::Owner;
use crate::network::PARTITIONS;

impl OperatorWorld {
    pub(super) fn begin_faults(&mut self) {
        let faults: Vec<Fault> = self.swarm.faults.keys().copied().collect();
        faults.into_iter().for_each(|fault| self.plan_strike(fault));
    }

    fn plan_strike(&mut self, fault: Fault) {
        let pause = self.chance.between(0, 2 * nanos(self.swarm.faults[&fault]));
        self.queue.push(self.now + pause, Event::Strike(fault));
    }

    pub(super) fn on_strike(&mut self, fault: Fault) {
        if !self.is_troubled {
            return;
        }
        self.plan_strike(fault);
        let enabled: Vec<usize> =
            (0..MACHINES).filter(|at| self.machines[*at].is_enabled).collect();
        if enabled.is_empty() {
            return;
        }
        let victim = self.chance.pick(&enabled);
        self.trace.strike(fault);
        match fault {
            Fault::Kill => self.kill(victim, Crash::Process),
            Fault::PowerCut => self.kill(victim, Crash::Power),
            Fault::Reset => {
                let open = self.wires.of(Owner::Member(victim, self.machines[victim].incarnation));
                open.into_iter().for_each(|(wire, _)| self.wires.cut(wire));
            }
            Fault::Partition => {
                self.wires.network.part(self.chance.pick(&PARTITIONS), CONSOLE + 1);
                self.queue.push(self.now + nanos(self.chance.spell()), Event::Heal);
            }
            _ => unreachable!("{fault:?} is not drawn"),
        }
    }
}
