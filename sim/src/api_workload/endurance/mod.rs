//! Endurance tests ("trials"), in which clients or the member have to wait for a long time, or repeatedly.
//!
//! A trial runs after the last comparison with the models, because those expect every call to be served
//! promptly. It checks the behavior both below and above the limits in `docs/reference/limits.md`.

mod clients;
mod stalls;
mod timeouts;
mod uploads;

use super::Actors;
use super::connections::Server;
use crate::chance::Chance;
use crate::check::Verdict;
use crate::disturbances::Cause;
use crate::world::World;
use clients::Clients;

#[derive(Clone, Copy)]
pub(super) enum Trial {
    Stalls,
    Timeouts,
    Uploads,
}

impl Trial {
    /// Draws the trial of a run. Two thirds of the runs have none.
    pub(super) fn draw(chance: &mut Chance) -> Option<Self> {
        [Self::Stalls, Self::Timeouts, Self::Uploads].get(chance.index(9)).copied()
    }

    /// Runs the trial. The member must have no authentication, alarms or client limits.
    pub(super) fn run(self, server: &mut Server, actors: &mut Actors) -> Verdict {
        server.fleet.set_disturbed(Cause::Overload, 0, true);
        let (clients, chance) = (&mut Clients::new(server), &mut actors.chance);
        match self {
            Self::Stalls => stalls::run(clients, chance),
            Self::Timeouts => timeouts::run(clients, &actors.checker.audit, chance),
            Self::Uploads => uploads::run(clients, chance),
        }
    }
}
