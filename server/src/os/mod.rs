//! The system calls that only Linux has, and their substitutes on other Unix systems.
//!
//! Both sides have the same items. A build with `QUORRA_PORTABLE=1` uses the portable side on Linux,
//! so that it can be tested there. The public items are for `quorractl`, and are not a stable API.
//!
//! Two things need no substitute. Every sync goes through [`std::fs::File`], which uses `F_FULLFSYNC`
//! on macOS. And code that reads `/proc` handles its absence at run time, as it must in a chroot.

#[cfg(not(portable))]
mod linux;
#[cfg(any(portable, test))]
#[cfg_attr(
    not(portable),
    allow(dead_code, unreachable_pub, reason = "unit test builds only check that it compiles")
)]
mod portable;

#[cfg(not(portable))]
pub use linux::*;
#[cfg(portable)]
pub use portable::*;
