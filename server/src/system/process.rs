//! The resource usage of this process, as the OS reports it.
//!
//! Usage is read only when `/metrics` is requested. An unavailable value is reported as zero.

use quorra_net::host::Measured;

/// Measures this process.
#[must_use]
pub fn measure() -> Measured {
    crate::system::os::usage()
}

#[cfg(test)]
mod tests {
    use quorra_core::time::WallTime;

    use super::*;

    #[test]
    fn this_process_has_memory_and_descriptors() {
        let measured = measure();
        assert!(measured.resident_bytes > 1 << 16);
        assert!(measured.virtual_bytes >= measured.resident_bytes);
        assert!(measured.descriptors > 2);
        assert!(measured.started > WallTime(1_600_000_000_000_000_000));
    }
}
