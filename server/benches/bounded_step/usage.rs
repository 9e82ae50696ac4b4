//! The CPU and memory use of a member's process, as Linux reports them.

use std::fs;
use std::time::Duration;

use crate::cluster::Member;

/// The CPU time of all the member's threads.
pub(crate) fn cpu(member: &Member) -> Duration {
    let threads = fs::read_dir(format!("/proc/{}/task", member.process_id())).expect("it runs");
    let nanoseconds = threads.filter_map(|thread| {
        let figures = fs::read_to_string(thread.ok()?.path().join("schedstat")).ok()?;
        figures.split(' ').next()?.parse::<u64>().ok()
    });
    Duration::from_nanos(nanoseconds.sum())
}

/// The peak growth of the member's resident memory during `work`, in megabytes.
pub(crate) fn growth<T>(member: &Member, work: impl FnOnce() -> T) -> (f64, T) {
    const RESET_PEAK: &str = "5";
    let file = |name| format!("/proc/{}/{name}", member.process_id());
    let peak = || {
        let status = fs::read_to_string(file("status")).expect("it runs");
        let mut words = status.split_whitespace().skip_while(|word| *word != "VmHWM:");
        words.nth(1).and_then(|word| word.parse::<f64>().ok()).expect("a number of KiB")
    };
    fs::write(file("clear_refs"), RESET_PEAK).expect("it is ours");
    let before = peak();
    let done = work();
    ((peak() - before).max(0.0) * 1024.0 / 1e6, done)
}
