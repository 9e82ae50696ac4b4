//! Tests the WAL on a disk that may lose any write that was not synced.

mod crash;
mod format;
mod model;
mod places;
mod rules;
mod space;
