//! The run-time switch for mutants: deliberate bugs that the simulator should detect. `sim/mutants/run` adds
//! this file to a scratch copy of `quorra-core`.
//!
//! `QUORRA_MUTANTS` lists the numbers of the active mutants. Active or not, each mutant reports on
//! standard error when it is first reached, and when it would first make a difference.

extern crate std;

use core::sync::atomic::{AtomicBool, Ordering};
use std::sync::LazyLock;
use std::vec::Vec;

const MUTANTS_MAX: usize = 4096;

static REACHED: [AtomicBool; MUTANTS_MAX] = [const { AtomicBool::new(false) }; MUTANTS_MAX];
static TRIGGERED: [AtomicBool; MUTANTS_MAX] = [const { AtomicBool::new(false) }; MUTANTS_MAX];
static ACTIVE: LazyLock<Vec<usize>> = LazyLock::new(|| {
    let list = std::env::var("QUORRA_MUTANTS").unwrap_or_default();
    list.split(',').filter_map(|number| number.parse().ok()).collect()
});

fn report(flag: &AtomicBool, event: &str, mutant: usize) {
    if !flag.load(Ordering::Relaxed) {
        flag.store(true, Ordering::Relaxed);
        std::eprintln!("mutant {mutant} {event}");
    }
}

/// Whether the mutant is active. Also reports it as triggered, which means that it would make a difference.
pub fn is_active(mutant: usize) -> bool {
    report(&TRIGGERED[mutant], "triggered", mutant);
    ACTIVE.contains(&mutant)
}

/// The value of a mutated condition.
pub fn pick(mutant: usize, original: bool, mutated: bool) -> bool {
    report(&REACHED[mutant], "reached", mutant);
    if original != mutated && is_active(mutant) { mutated } else { original }
}
