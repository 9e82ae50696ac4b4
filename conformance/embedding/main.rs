//! Runs each scenario, and checks that its embedded members leak no resources and change no process-wide
//! settings.

mod scenarios;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{alloc, fs, panic, thread};

use tokio::runtime::{Builder, Runtime};

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

const PATIENCE: Duration = Duration::from_secs(60);
const PROBE: &str = "a probe of the panic hook";

/// A binary can have only one global allocator, so this fails to compile if the embedded library sets one.
#[global_allocator]
static ALLOCATOR: alloc::System = alloc::System;
static PROBES: AtomicUsize = AtomicUsize::new(0);
static LOGGER: CountingLogger = CountingLogger(AtomicUsize::new(0));

struct CountingLogger(AtomicUsize);

impl log::Log for CountingLogger {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        if record.target().starts_with("quorra") {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn flush(&self) {}
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().expect("a runtime")
}

/// The descriptors, signal dispositions and limits of this process.
fn resources() -> Outcome<BTreeSet<String>> {
    let text = fs::read_to_string("/proc/self/status")? + &fs::read_to_string("/proc/self/limits")?;
    let is_kept =
        |line: &&str| ["SigCgt", "SigIgn", "SigBlk", "Max"].iter().any(|it| line.starts_with(it));
    let mut all = BTreeSet::from_iter(text.lines().filter(is_kept).map(String::from));
    for entry in fs::read_dir("/proc/self/fd")? {
        let path = entry?.path();
        all.insert(format!("{path:?} {:?}", fs::read_link(&path)?));
    }
    Ok(all)
}

fn check(name: &str, scenario: impl AsyncFn(&Path) -> Outcome) -> Outcome {
    let (directory, before) = (tempfile::tempdir()?, resources()?);
    runtime().block_on(scenario(directory.path())).map_err(|error| format!("{name}: {error}"))?;
    assert_eq!(resources()?, before, "{name}");
    // The kernel may list a thread for a moment after it was joined.
    let deadline = Instant::now() + PATIENCE;
    while fs::read_dir("/proc/self/task")?.count() > 1 {
        assert!(Instant::now() < deadline, "{name}: a thread is left");
        thread::sleep(Duration::from_millis(10));
    }
    assert!(panic::catch_unwind(|| panic::panic_any(PROBE)).is_err());
    assert_eq!(PROBES.swap(0, Ordering::Relaxed), 1, "{name}: the panic hook was replaced");
    println!("ok {name}");
    Ok(())
}

fn main() -> Outcome {
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        if panic.payload_as_str() == Some(PROBE) {
            PROBES.fetch_add(1, Ordering::Relaxed);
        } else {
            report(panic);
        }
    }));
    // Start a thread and a runtime before the checks, so that their one-time effects do not count as leaks:
    // Tokio opens a socket pair for the life of the process, and glibc installs a signal handler.
    drop(thread::spawn(runtime).join());

    check("separate members", scenarios::separate_members)?;
    check("a cluster", scenarios::cluster)?;
    check("typed errors", scenarios::typed_errors)?;
    log::set_logger(&LOGGER).expect("no member has installed a logger");
    log::set_max_level(log::LevelFilter::Info);
    check("a restart", scenarios::restart)?;
    assert!(LOGGER.0.load(Ordering::Relaxed) > 0, "a member logs to the program's logger");
    println!("ok the program's logger");
    Ok(())
}
