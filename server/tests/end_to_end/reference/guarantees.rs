//! Each promise in `docs/guarantees.md` names simulator rules or tests, and all of them exist.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::in_repository;

/// Adds the tests below `path`, and the rules that the code there uses.
fn collect_checks(path: &Path, checks: &mut BTreeSet<String>) {
    if path.is_dir() {
        for entry in fs::read_dir(path).expect("the directory is readable") {
            collect_checks(&entry.expect("the entry is readable").path(), checks);
        }
    } else if path.extension().is_some_and(|it| it == "rs") {
        let source = fs::read_to_string(path).expect("the source is readable");
        let tests = source.split("#[test]\n").skip(1).filter_map(|it| it.split_once("fn "));
        let tests = tests.filter(|(before, _)| !before.contains("#[ignore")).map(|(_, rest)| rest);
        let is_simulator = path.starts_with(in_repository("sim/src"));
        let rules = source.split("Rule::").skip(1).filter(|_| is_simulator);
        for rest in tests.chain(rules) {
            checks
                .insert(rest.chars().take_while(|it| it.is_alphanumeric() || *it == '_').collect());
        }
    }
}

#[test]
fn each_promise_names_checks_that_exist() {
    let mut checks = BTreeSet::new();
    for directory in ["core", "net", "server", "sim"] {
        collect_checks(&in_repository(directory), &mut checks);
    }
    let page = fs::read_to_string(in_repository("docs/guarantees.md")).expect("the page exists");
    let (promised, _) =
        page.split_once("\n## What is not promised").expect("it is the last section");
    for section in promised.split("\n## ").skip(1) {
        let Some((_, rows)) = section.split_once("Promise | Checked by\n---|---\n") else {
            panic!("this section has no table of promises: {section}")
        };
        for row in rows.trim_end().lines() {
            let names = row.split_once('|').map_or("", |(_, names)| names.trim());
            assert!(!names.is_empty(), "this promise names no rule or test: {row}");
            for name in names.split(", ") {
                assert!(
                    checks.contains(name.trim_matches('`')),
                    "{name} is no rule or test: {row}"
                );
            }
        }
    }
}
