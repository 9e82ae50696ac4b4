use quorra_core::wal::Found;

use super::plan::Next::{
    AskAsNewcomer as New, AskFormerPeers as Former, AskOtherHistory as Other, AskOwnHistory as Own,
    Refuse, Take,
};
use super::*;
use crate::arbitration::Record;
use crate::procedures::founder;

const OWN: HistoryId = HistoryId(1);
const RESUME: Next = Take(Step::Resume);

fn directory(files: &[File], has_run: bool, began_with_data: bool, record: &Record) -> Facts {
    let found = files.iter().map(|&file| Found { file, length: 1 }).collect();
    let last_start = has_run.then(|| b"7\n".into());
    Facts { found, last_start, began_with_data, is_removed: false, record: record.clone() }
}

/// Asserts that each possible response to `request` leads to the expected step.
fn assert_continues(facts: &Facts, flags: &Flags, request: Next) {
    let initial = founder(&[], [&Vec::new()], "token");
    let joining = Bootstrap { members: Vec::new(), ..initial };
    let rows = match request {
        New => vec![(Some(initial), None, Step::Bootstrap), (Some(joining), None, Step::Join)],
        Other => vec![(Some(joining), None, Step::LeaveHistory)],
        Own => {
            vec![(Some(joining), Some(true), Step::LeaveHistory), (None, Some(false), Step::Resume)]
        }
        Former => vec![(None, Some(true), Step::Force), (None, Some(false), Step::Resume)],
        Take(_) | Refuse => Vec::new(),
    };
    for (first, is_allowed, step) in rows {
        let responses = Responses { first, may_force: is_allowed, may_leave: is_allowed };
        assert_eq!(plan::next(facts, flags, &responses), Take(step));
    }
}

#[test]
fn every_directory_has_its_step_for_every_combination_of_flags() {
    use File::{Checkpoint, Mark, Origin, Repair, Segment};
    let ([serving, paused, yielded], none) = (Record::examples(OWN), Record::default());
    let member = [Mark, Segment(1)];
    // Without flags, with --force-new-cluster, with --join-history of another history, and with both.
    let rows = [
        ("empty", directory(&[], false, false, &none), [New, New, New, New]),
        ("begun", directory(&[Origin], false, false, &none), [RESUME, Former, RESUME, Former]),
        (
            "restored",
            directory(&[Origin, Checkpoint(1)], false, true, &none),
            [RESUME, Former, RESUME, Former],
        ),
        ("restored, no origin", directory(&[Checkpoint(1)], false, true, &none), [Refuse; 4]),
        ("restored, no files", directory(&[], false, true, &none), [Refuse; 4]),
        (
            "restored and run",
            directory(&member, true, true, &serving),
            [RESUME, Former, RESUME, Former],
        ),
        ("all files lost", directory(&[], true, false, &serving), [RESUME, New, RESUME, New]),
        ("only the mark", directory(&[Mark], true, false, &serving), [RESUME, New, RESUME, New]),
        (
            "only a snapshot",
            directory(&[Checkpoint(9)], true, false, &serving),
            [RESUME, Former, RESUME, Former],
        ),
        (
            "repairing",
            directory(&[Repair], true, false, &serving),
            [RESUME, Former, RESUME, Former],
        ),
        (
            "of version 0.3.0",
            directory(&member, true, false, &none),
            [RESUME, Former, RESUME, Former],
        ),
        ("serving", directory(&member, true, false, &serving), [RESUME, Former, RESUME, Former]),
        ("paused", directory(&member, true, false, &paused), [RESUME, Former, Other, Other]),
        ("yielded", directory(&member, true, false, &yielded), [RESUME, Former, Own, Own]),
    ];
    for (name, mut facts, expected) in rows {
        for combination in 0..256_usize {
            let has = |bit: usize| combination >> bit & 1 == 1;
            let join = if has(1) { Some(HistoryId(2)) } else { has(2).then_some(OWN) };
            let flags = Flags {
                peer_urls: Vec::new(),
                force_new_cluster: has(0),
                join: join.map(|history| (history, Vec::new())),
                overrule: has(3).then_some(HistoryId(2)),
                rejoin_wiped: has(4),
                requires_all_members: has(5),
                has_backup: has(6),
            };
            facts.is_removed = has(7);
            let next = plan::next(&facts, &flags, &Responses::default());
            assert_eq!(next, expected[combination % 4], "{name}, with {flags:?}");
            assert_continues(&facts, &flags, next);
        }
    }
}
