//! A ring buffer that drops its oldest element when full, and never allocates beyond its limit.

use std::collections::VecDeque;

/// Appends `latest`. If the ring already has `most` elements, its oldest one is dropped.
pub(super) fn push<T>(ring: &mut VecDeque<T>, most: usize, latest: T) {
    if ring.len() >= most {
        ring.pop_front();
    } else if ring.len() == ring.capacity() {
        ring.reserve_exact(ring.len().clamp(1, most - ring.len()));
    }
    ring.push_back(latest);
}
