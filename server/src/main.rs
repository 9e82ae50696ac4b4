//! The server `quorra`.

use std::process::ExitCode;

use tikv_jemallocator::Jemalloc;

/// What is freed goes back to the system within a second: `--memory-limit` goes by what the system
/// counts, and a member that was once full would refuse writes for good.
#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

fn main() -> ExitCode {
    quorra::start::main()
}
