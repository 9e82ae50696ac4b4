//! The rules in `packaging/alerts.yaml` name only metrics that exist, and pass their unit tests.

use std::fs;
use std::io::ErrorKind;
use std::process::Command;

use super::in_repository;
use super::scrape::families;

const METRIC_PREFIXES: [&str; 5] = ["quorra_", "etcd_", "process_", "grpc_server_", "os_"];

#[test]
fn every_metric_in_the_rules_exists() {
    let rules = fs::read_to_string(in_repository("packaging/alerts.yaml")).expect("it is there");
    let words = rules.split(|character: char| !character.is_alphanumeric() && character != '_');
    let metrics: Vec<_> =
        words.filter(|word| METRIC_PREFIXES.iter().any(|it| word.starts_with(it))).collect();
    assert!(metrics.contains(&"quorra_memory_limit_bytes"), "{metrics:?}");
    for metric in metrics {
        assert!(families().contains_key(metric), "a member does not export {metric}");
    }
}

#[test]
fn promtool_accepts_the_rules_where_it_is_installed() {
    for arguments in [["check", "rules", "alerts.yaml"], ["test", "rules", "alerts_test.yaml"]] {
        let mut promtool = Command::new("promtool");
        let output = match promtool.args(arguments).current_dir(in_repository("packaging")).output()
        {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return crate::skipped::missing_tool("promtool");
            }
            output => output.expect("promtool runs"),
        };
        let printed = [output.stdout, output.stderr].concat();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&printed));
    }
}
