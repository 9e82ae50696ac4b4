//! Tests that cannot run on this machine say so, and in CI a missing tool is a failure.

use std::io::Write;

/// Lists the running test as skipped. `eprintln!` would be captured, and hidden when the test passes.
pub(crate) fn report(reason: &str) {
    let thread = std::thread::current();
    let line = format!("skipped: {}: {reason}\n", thread.name().unwrap_or("a test"));
    std::io::stderr().write_all(line.as_bytes()).expect("stderr is open");
}

/// Fails if `QUORRA_REQUIRE_TOOLS` is set, as it is in `.ci/run`.
pub(crate) fn missing_tool(tool: &str) {
    let reason = format!("{tool} is not installed");
    assert!(std::env::var_os("QUORRA_REQUIRE_TOOLS").is_none(), "{reason}");
    report(&reason);
}

/// Reports the tool as missing unless `is_found`, and returns `is_found`.
pub(crate) fn has_tool(tool: &str, is_found: bool) -> bool {
    if !is_found {
        missing_tool(tool);
    }
    is_found
}
