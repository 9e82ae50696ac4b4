//! Where the servers are: flags, environment, SRV records.

pub(crate) use quorra::transport::grpc::Endpoint;

use crate::flags::Flags;

/// Splits a comma-separated list, and skips empty entries, such as after a trailing comma.
///
/// A list of only commas yields one empty entry, which is rejected later. Without any entry the default
/// endpoint would be used, and that may belong to another cluster.
fn entries(list: &str) -> Vec<&str> {
    // etcdctl reads the list as CSV, so it accepts the quotes that an environment file leaves.
    let entries = list.split(',').map(|entry| entry.trim_matches('"'));
    let entries: Vec<_> = entries.filter(|entry| !entry.trim().is_empty()).collect();
    if entries.is_empty() { vec![""] } else { entries }
}

/// The endpoints that flags and environment name; empty if they name none.
pub(crate) fn given<'a>(flags: &Flags<'a>) -> Vec<&'a str> {
    let repeated: Vec<_> =
        flags.texts("endpoints").into_iter().filter(|text| !text.is_empty()).collect();
    if !repeated.is_empty() {
        return repeated.into_iter().flat_map(entries).collect();
    }
    let text = flags
        .variable("ENDPOINTS")
        .or_else(|| flags.text_or("endpoint", &["ENDPOINT"]))
        .or_else(|| flags.text_or("peers", &["PEERS"]));
    text.map(entries).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_entries_of_a_list_are_skipped() {
        assert_eq!(entries(",a:1,, ,\"b:2\","), ["a:1", "b:2"]);
        assert_eq!(entries(","), [""]);
    }
}
