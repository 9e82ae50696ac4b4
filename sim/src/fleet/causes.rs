//! The disturbances (conditions that explain a timeout, warning or election) that occur only in a fleet, the
//! simulation of whole servers.

use super::Fleet;
use crate::disturbances::{Cause, Causes};

impl Fleet {
    pub(super) fn add_own_causes(&self, seat: usize, causes: &mut Causes) {
        let (machine, wires) = (&self.machines[seat], &self.wires);
        causes.add_if(Cause::SlowDisk, !machine.hung.0.is_empty());
        causes.add_if(Cause::Link, wires.packet_bytes_max.keys().any(|(from, _)| *from == seat));
        causes.add_if(Cause::Weather, !wires.has_wide_peers && wires.is_narrow());
        causes.add_if(Cause::Priority, machine.flags.leader_priority > 0);
        causes.add_if(Cause::Fork, self.histories.has_forked && self.is_apart(seat));
    }

    /// Whether this member runs, but does not form one cluster with all other running members. For example,
    /// their leaders differ, or their history IDs (which change with each restore or forced start).
    fn is_apart(&self, seat: usize) -> bool {
        let Some(process) = &self.machines[seat].process else { return false };
        let side = |at: usize| {
            let replica = self.machines[at].replica()?;
            Some((
                replica.id(),
                (replica.state().history().map(|it| it.id), replica.raft().leader()),
            ))
        };
        let Some((id, own @ (Some(_), Some(_)))) = side(seat) else { return true };
        let mut others = (0..self.machines.len()).filter(|at| *at != seat).filter_map(side);
        process.host.is_withdrawn()
            || self.machines[seat].as_copy.is_some()
            || others.any(|other| other.0 == id || other.1 != own)
    }
}
