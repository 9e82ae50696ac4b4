//! The resource usage of this process.

use std::time::Duration;

use quorra_core::time::WallTime;
use quorra_net::host::Measured;
use sysinfo::{Process, ProcessRefreshKind, ProcessesToUpdate, System};

pub(crate) fn usage() -> Measured {
    let details = ProcessRefreshKind::nothing().with_memory().with_cpu();
    let Ok(mut system) = System::new() else { return Measured::default() };
    own_process(&mut system, details).map_or_else(Measured::default, |process| Measured {
        processor_time: Duration::from_millis(process.accumulated_cpu_time()),
        resident_bytes: process.memory(),
        virtual_bytes: process.virtual_memory(),
        descriptors: process.open_files().unwrap_or(0) as u64,
        started: WallTime(process.start_time().cast_signed().saturating_mul(1_000_000_000)),
        ..Measured::default()
    })
}

pub(super) fn own_process(system: &mut System, details: ProcessRefreshKind) -> Option<&Process> {
    let own = sysinfo::get_current_pid().ok()?;
    system.refresh_processes_specifics(
        ProcessesToUpdate::Some(&[own]),
        true,
        details.without_tasks(),
    );
    system.process(own)
}
