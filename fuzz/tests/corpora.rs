//! Every target over its corpus, and over mutations of it that are the same every time.

use quorra_fuzz::replay::replay;
use quorra_fuzz::{DRIVER_TARGETS, TARGETS, backup, canary, certificates, etcd_wal};

/// The number of mutations of each corpus file.
const MUTATIONS: u64 = 100;

#[test]
fn no_input_breaks_a_rule() {
    std::thread::scope(|scope| {
        for (name, target) in TARGETS {
            scope.spawn(move || replay(name, target, MUTATIONS));
        }
    });
}

/// Set `QUORRA_MUTATIONS` for a longer run.
#[test]
fn no_input_of_the_driver_breaks_a_rule() {
    let mutations =
        std::env::var("QUORRA_MUTATIONS").map_or(MUTATIONS, |it| it.parse().expect("a number"));
    std::thread::scope(|scope| {
        for (name, target) in DRIVER_TARGETS {
            scope.spawn(move || replay(name, *target, mutations));
        }
    });
}

/// Mutations reach the deeper checks only if the seeds pass the first ones. The certificates are also
/// the regression tests of malformed chains that were once accepted.
#[test]
fn the_seeds_of_the_driver_are_what_their_names_say() {
    let check = |target: &str, is_valid: fn(&[u8]) -> bool| {
        let folder = format!("{}/corpus/{target}", env!("CARGO_MANIFEST_DIR"));
        for path in std::fs::read_dir(folder).expect("a corpus").flatten().map(|it| it.path()) {
            let expected =
                path.file_name().is_some_and(|it| it.as_encoded_bytes().starts_with(b"valid-"));
            assert_eq!(is_valid(&std::fs::read(&path).expect("a file")), expected, "{path:?}");
        }
    };
    check("certificates", certificates::is_valid);
    check("backup", |bytes| backup::intact_pieces(bytes) == 1);
    check("etcd_wal", |bytes| {
        let read = |segment| {
            quorra::restore::etcd::fuzzing::committed_entries(segment, false).ok().flatten()
        };
        [bytes, &etcd_wal::segment(bytes)]
            .into_iter()
            .filter_map(read)
            .any(|entries| entries.len() > 5)
    });
}

/// `fuzz/run` and the corpora know the targets by these names.
#[test]
fn every_corpus_belongs_to_a_target() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/corpus");
    let entries = std::fs::read_dir(folder).expect("there are corpora");
    for entry in entries {
        let name = entry.expect("they can be listed").file_name();
        let known = TARGETS.iter().chain(DRIVER_TARGETS).any(|(target, _)| name == *target)
            || name == "canary";
        assert!(known, "{name:?} is no target's");
    }
}

/// Proves that the mutations can find a bug at all.
#[test]
#[should_panic(expected = "mid > len")]
fn the_canary_is_caught() {
    replay("canary", canary::run, MUTATIONS);
}

#[test]
fn the_canarys_corpus_itself_is_harmless() {
    replay("canary", canary::run, 0);
}
