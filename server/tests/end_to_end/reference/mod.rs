//! The generated pages on limits and metrics are current, and the alert rules match the metrics.
//! The checks that the guarantees name exist.

mod alerts;
#[path = "../../../src/util/generated_page.rs"]
mod generated_page;
mod guarantees;
mod limits;
mod metrics;
mod scrape;
mod values;

use std::path::{Path, PathBuf};

/// The path of a file, given relative to the root of the repository.
fn in_repository(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file)
}
