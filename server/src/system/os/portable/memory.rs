//! The memory of this process and of its host.

use std::sync::Mutex;

use sysinfo::{Process, ProcessRefreshKind, System};

use super::usage::own_process;
use crate::system::os::Room;

#[derive(Debug)]
pub(crate) struct ResidentMemory(Box<Mutex<System>>);

impl ResidentMemory {
    pub(crate) fn open() -> Option<Self> {
        Some(Self(Box::new(Mutex::new(System::new().ok()?)))).filter(|it| it.bytes().is_some())
    }

    pub(crate) fn bytes(&self) -> Option<u64> {
        let mut system = self.0.lock().ok()?;
        own_process(&mut system, ProcessRefreshKind::nothing().with_memory()).map(Process::memory)
    }
}

pub(crate) fn memory_bytes() -> Option<u64> {
    let mut system = System::new().ok()?;
    system.refresh_memory();
    Some(system.total_memory()).filter(|bytes| *bytes > 0)
}

/// Returns a function that measures this process's memory use and its limit. The limit is the host's total
/// memory, not its free memory, because macOS grows its swap space on demand to page out other processes.
pub(crate) fn room_gauge() -> impl Fn() -> Option<Room> + Send {
    let (resident, host) = (ResidentMemory::open(), memory_bytes());
    move || {
        Some(Room { used_bytes: resident.as_ref()?.bytes()?, bytes_max: host?, owner: "its host" })
    }
}
