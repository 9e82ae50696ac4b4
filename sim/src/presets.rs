//! Chooses the workloads that run on the fleet, the simulation of whole servers. The main workload deploys
//! the clusters, and other workloads may run on the same clusters.

use crate::api_workload::ApiWorld;
use crate::api_workload::generated::Generated;
use crate::chance::Chance;
use crate::check::Verdict;
use crate::check::memory::Healed;
use crate::exclusions;
use crate::fleet::Fleet;
use crate::host_workload::HostWorld;
use crate::import_workload::ImportWorld;
use crate::memory_workload::MemoryWorkload;
use crate::operator_workload::OperatorWorld;
use crate::options::{Options, World};
use crate::requests_workload::RequestsWorld;
use crate::small_disks::SmallDisks;
use crate::story::Kind;
use crate::trace::Trace;

/// With `--world fleet`, consecutive seeds cycle through these main workloads.
///
/// The length is prime, because the host workload also chooses its variants by remainders of the seed. With a
/// common factor, some variants would never run.
const ROTATION: [World; 11] = {
    use World::{Api, Host, Import, Operator, Requests};
    [Host, Operator, Api, Host, Import, Api, Host, Operator, Api, Host, Requests]
};

/// One seed in this many runs the `SmallDisks` workload instead. The number is prime for the same reason.
const SMALL_DISKS_INTERVAL: u64 = 37;

/// The main workload of a run, with its fleet.
pub(crate) enum Preset {
    Host(Box<HostWorld>),
    Operator(Box<OperatorWorld>),
    Import(Box<ImportWorld>),
    Api(Box<ApiWorld>),
    Requests(Box<RequestsWorld>),
    SmallDisks(Box<SmallDisks>),
    Memory(Box<MemoryWorkload>),
}

impl Preset {
    pub(crate) fn draw(world: World, seed: u64, options: &Options, trace: Trace) -> Self {
        let (combines, case, mut chance) =
            (world == World::Fleet, &options.case, Chance::new(seed).fork());
        let main = if combines { ROTATION[(seed % ROTATION.len() as u64) as usize] } else { world };
        let fills_disks = (combines || main == World::Requests)
            && seed % SMALL_DISKS_INTERVAL == SMALL_DISKS_INTERVAL - 1;
        let main = if fills_disks { World::Requests } else { main };
        let mut preset = match main {
            _ if fills_disks => Self::SmallDisks(SmallDisks::of_case(seed, case, trace).into()),
            World::Host => Self::Host(HostWorld::of_case(seed, options.plant, case, trace).into()),
            World::Operator => Self::Operator(OperatorWorld::of_case(seed, case, trace).into()),
            World::Import => Self::Import(ImportWorld::of_case(seed, case, trace).into()),
            World::Api => Self::Api(ApiWorld::of_case(seed, case, trace).into()),
            World::Requests => Self::Requests(RequestsWorld::of_case(seed, case, trace).into()),
            World::Memory => Self::Memory(MemoryWorkload::of_case(seed, case, trace).into()),
            World::Core | World::Backup | World::Fleet => unreachable!("{main:?} is no workload"),
        };
        if let Self::Operator(operator) = &mut preset
            && combines
            && chance.per_mille(400)
        {
            operator.generated = Some(Generated::secondary(&mut operator.fleet));
        }
        let fleet = preset.fleet();
        fleet.plant = options.plant;
        if exclusions::ignores_histories(main) {
            fleet.ignore_histories();
        }
        if exclusions::skips_invariants(main) {
            fleet.machines.iter_mut().for_each(|it| it.flags.checks_per_mille = 0);
        }
        let share = if main == World::Host { 250 } else { 600 };
        if combines && exclusions::allows_backups(main) && chance.per_mille(share) {
            fleet.enable_backups();
            if chance.per_mille(300) {
                fleet.tighten_backup_targets();
            }
        }
        let backups = if fleet.backs_up() { ", with backups" } else { "" };
        fleet.note(Kind::Phase, &format!("the {} workload{backups}", main.name()));
        preset
    }

    fn fleet(&mut self) -> &mut Fleet {
        match self {
            Self::Host(it) => &mut it.fleet,
            Self::Operator(it) => &mut it.fleet,
            Self::Import(it) => &mut it.fleet,
            Self::Api(it) => &mut it.server.fleet,
            Self::Memory(it) => &mut it.fleet,
            Self::Requests(it) => &mut it.fleet,
            Self::SmallDisks(it) => &mut it.fleet,
        }
    }

    /// Runs up to the first rule that breaks. Must be madsim's main task.
    pub(crate) async fn run(&mut self) -> Verdict {
        match self {
            Self::Host(it) => it.live(),
            Self::Operator(it) => it.run().await,
            Self::Import(it) => it.run().await,
            Self::Api(it) => it.run(),
            Self::Memory(it) => it.run(),
            Self::Requests(it) => it.run().await,
            Self::SmallDisks(it) => it.run().await,
        }
    }

    /// The fleet, and the processes whose memory is to be measured.
    pub(crate) fn into_parts(self) -> (Fleet, Vec<Healed>) {
        match self {
            Self::Host(it) => (it.fleet, it.healed),
            Self::Operator(it) => (it.fleet, Vec::new()),
            Self::Import(it) => (it.fleet, Vec::new()),
            Self::Api(it) => (it.server.fleet, Vec::new()),
            Self::Memory(it) => (it.fleet, Vec::new()),
            Self::Requests(it) => (it.fleet, Vec::new()),
            Self::SmallDisks(it) => (it.fleet, Vec::new()),
        }
    }
}
