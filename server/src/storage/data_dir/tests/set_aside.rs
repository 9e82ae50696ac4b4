//! Self-repairs on a real file system, interrupted at each step.
//!
//! In a *self-repair*, a member moves its damaged files to `member/set-aside`, and gets the data from the
//! leader again. The files of one repair form a *state*.

use super::*;

const FILES: [File; 4] = [File::Segment(1), File::Segment(2), File::Checkpoint(9), File::Mark];

/// Performs the repair that recovery would request for the files in the directory.
fn repair(directory: &DataDir) -> Result<(), DataDirError> {
    let exists = |file: &File| directory.paths().of(*file).exists();
    let begin = [DiskOp::Create(File::Repair), DiskOp::Publish(File::Repair)];
    let mut operations = Vec::from_iter(begin.into_iter().filter(|_| !exists(&File::Repair)));
    operations.extend(FILES.into_iter().filter(exists).map(DiskOp::SetAside));
    directory.write(operations.into_iter().chain([DiskOp::Remove(File::Repair)]))
}

fn fill(directory: &DataDir, extension: &str, text: &str) {
    directory.establish().expect("it can be made");
    for path in FILES.map(|file| directory.paths().of(file).with_added_extension(extension)) {
        fs::write(path, text).expect("it can be written");
    }
}

/// The contents of the files of each state.
fn contents(states: &[SetAside]) -> Vec<String> {
    let read = |path| fs::read_to_string(path).expect("it is there");
    states.iter().map(|state| state.paths().map(read).collect()).collect()
}

#[test]
fn no_crash_and_no_later_repair_loses_or_mixes_states() {
    for syncs in 0.. {
        let scratch = Scratch::new("set-aside");
        let directory = DataDir::open(&scratch.0).expect("it is free");
        // Create the files as version 0.2.0 leaves them.
        fill(&directory, "damaged", "a");
        fill(&directory, "", "b");
        SYNCS_LEFT.set(syncs);
        let is_complete = repair(&directory).is_ok();
        SYNCS_LEFT.set(usize::MAX);
        let mut states = SetAside::list(directory.paths());
        states.push(SetAside::own(directory.paths()).expect("it can be listed"));
        let found = contents(&states);
        assert!(["aaaa", "bbbb"].iter().all(|all| found.contains(&all.to_string())), "{found:?}");
        if !is_complete {
            repair(&directory).expect("it resumes");
        }
        fill(&directory, "", "c");
        repair(&directory).expect("nothing interrupts it");
        let states = SetAside::list(directory.paths());
        assert_eq!(contents(&states), ["aaaa", "bbbb", "cccc"], "after {syncs} syncs");
        if is_complete {
            break;
        }
    }
}
