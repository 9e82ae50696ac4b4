//! What a process needs from the operating system: clocks, threads, memory, signals and files.

pub mod atomic_file;
pub mod clock;
pub mod descriptors;
pub mod entropy;
pub mod memory;
#[doc(hidden)]
pub mod os;
pub(crate) mod ports;
pub mod process;
pub mod signals;
pub(crate) mod threads;
