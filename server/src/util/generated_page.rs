//! The check that a generated page of `docs/reference/` is current. Only tests include this file.

use std::fs;
use std::path::Path;

const REGENERATE: &str = "QUORRA_UPDATE_DOCS=1 cargo test -p quorra reference";

/// Fails unless the page has this title and body. With `QUORRA_UPDATE_DOCS` set, writes it first.
pub(crate) fn assert_current(file: &str, title: &str, source: &str, body: &str) {
    let page = format!(
        "# {title}\n\n<!-- Generated from {source}. To update it, run: {REGENERATE} -->\n\n{body}"
    );
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference").join(file);
    if std::env::var_os("QUORRA_UPDATE_DOCS").is_some() {
        fs::write(&path, &page).expect("the page can be written");
    }
    let is_current = fs::read_to_string(&path).is_ok_and(|written| written == page);
    assert!(is_current, "docs/reference/{file} is stale. Run: {REGENERATE}");
}
