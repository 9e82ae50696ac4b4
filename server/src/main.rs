//! The server `quorra`.

use std::process::ExitCode;

/// jemalloc returns freed memory to the OS within a second. `--memory-limit` is compared with resident
/// memory, so a member that reached the limit once would otherwise reject writes forever.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    quorra::start::main()
}
