//! The server `quorra`.

use std::process::ExitCode;

/// What is freed goes back to the system within a second: `--memory-limit` goes by what the system
/// counts, and a member that was once full would refuse writes for good.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    quorra::start::main()
}
