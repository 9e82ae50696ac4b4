//! Simulates set-aside states: files that a member keeps in numbered directories when it repairs itself.
//!
//! A member sets its files aside if they are damaged, or a copy of its state if that is "outvoted" (differs
//! from the quorum's). To salvage a state is to recover what is intact from its files.

use std::collections::BTreeMap;
use std::mem;

use quorra_core::disk::{DiskRead, File};
use quorra_core::limits::SET_ASIDE_STATES_MAX;
use quorra_core::replica::RecoveryError;
use quorra_core::salvage::{Salvaged, salvage};
use quorra_core::wal::Found;

use super::Disk;
use super::file::Image;

type Files = BTreeMap<File, Image>;

/// The files that repairs have set aside on one disk.
#[derive(Clone, Debug, Default)]
pub(super) struct SetAside {
    /// Complete states, by their numbers.
    states: BTreeMap<u64, Files>,
    /// What a self-repair has moved so far.
    pub(super) partial: Files,
}

impl SetAside {
    /// Deletes the set-aside state that `file` names, if any. A member requests this for a state from before
    /// its last restart that it had saved only as a precaution, without evidence of divergence.
    pub(super) fn remove(&mut self, file: File) {
        if let File::Outvoted(number) = file {
            self.states.remove(&number);
        }
    }

    pub(super) fn images(&self) -> impl Iterator<Item = &Image> {
        self.states.values().chain([&self.partial]).flat_map(Files::values)
    }

    fn close(&mut self) {
        if !self.partial.is_empty() {
            let number = self.states.keys().next_back().map_or(1, |highest| highest + 1);
            self.states.insert(number, mem::take(&mut self.partial));
        }
    }
}

impl Disk {
    pub(super) fn has(&self, file: File) -> bool {
        self.files.get(&file).is_some_and(|slot| slot.published.is_some())
    }

    /// Turns `partial` into a numbered state if the move is complete. It counts as complete once
    /// `File::Mark`, which records how far the WAL is durable, is no longer among the member's own files.
    pub(super) fn close_set_aside(&mut self) {
        if !self.has(File::Mark) {
            self.set_aside.close();
        }
    }

    /// Moves copies of outvoted (divergent) states to the set-aside states, because a start does not list
    /// them among the member's own files.
    pub(super) fn collect_outvoted(&mut self) {
        for (file, slot) in self.files.extract_if(.., |file, _| matches!(file, File::Outvoted(_))) {
            if let (File::Outvoted(number), Some(image)) = (file, slot.published) {
                let replaced = self.set_aside.states.insert(number, [(file, image)].into());
                assert!(replaced.is_none(), "a set-aside state is never overwritten");
            }
        }
    }

    /// The numbers of the states that a start finds.
    pub(crate) fn set_aside_numbers(&self) -> Vec<u64> {
        self.set_aside.states.keys().copied().collect()
    }

    /// The outvoted states that were set aside since the last start, oldest first.
    fn outvoted(&self) -> impl Iterator<Item = (u64, &Image)> {
        self.files.iter().filter_map(|(file, slot)| match file {
            File::Outvoted(number) => Some((*number, slot.published.as_ref()?)),
            _ => None,
        })
    }

    /// The numbers of all set-aside states, including those created since the last start.
    pub(crate) fn all_set_aside_numbers(&self) -> Vec<u64> {
        self.set_aside.states.keys().copied().chain(self.outvoted().map(|it| it.0)).collect()
    }

    /// Deletes the oldest set-aside state, as an operator would. The member may be running.
    fn delete_oldest_set_aside(&mut self) {
        if let Some(oldest) = self.all_set_aside_numbers().first() {
            self.set_aside.states.remove(oldest);
            self.files.remove(&File::Outvoted(*oldest));
        }
    }

    /// Salvages the newest outvoted state of the running member, using only synced data.
    pub(crate) fn salvage_outvoted(&self) -> Option<Result<Salvaged, RecoveryError>> {
        let (number, image) = self.outvoted().last()?;
        Some(salvage_files([(&File::Outvoted(number), image)].into_iter()))
    }

    /// An operator deletes the oldest states until there is room for another.
    pub(crate) fn make_room_for_repair(&mut self) {
        while self.all_set_aside_numbers().len() >= SET_ASIDE_STATES_MAX {
            self.delete_oldest_set_aside();
        }
    }

    /// What `snapshot save --salvage` recovers from the member's own files, using only synced data.
    pub(crate) fn salvage_own(&self) -> Result<Salvaged, RecoveryError> {
        let own = self.files.iter().filter(|(file, _)| !matches!(file, File::Outvoted(_)));
        let own = own.filter_map(|(file, slot)| Some((file, slot.published.as_ref()?)));
        let moved = self.set_aside.partial.iter().filter(|_| self.has(File::Mark));
        salvage_files(moved.chain(own))
    }

    /// Salvages the newest state that a self-repair has set aside, if there is one.
    pub(crate) fn salvage_set_aside(&self) -> Option<Result<Salvaged, RecoveryError>> {
        let states = self.set_aside.states.values().chain([&self.set_aside.partial]);
        let newest = states.rev().find(|files| files.contains_key(&File::Mark))?;
        Some(salvage_files(newest.iter()))
    }

    /// A copy of the disk's synced data, with random corruption added.
    pub(crate) fn with_more_damage(&self) -> Self {
        let mut copy = Self { chance: self.chance.clone().fork(), ..self.platter() };
        for _ in 0..copy.chance.between(1, 4) {
            copy.rot();
        }
        copy
    }
}

fn salvage_files<'a>(
    files: impl Iterator<Item = (&'a File, &'a Image)>,
) -> Result<Salvaged, RecoveryError> {
    let files: Files = files.map(|(file, image)| (*file, image.platter())).collect();
    let found = files.iter().map(|(file, image)| Found { file: *file, length: image.length() });
    let read = |read: DiskRead| Some(files.get(&read.file)?.read(read.offset, read.length));
    salvage(&Vec::from_iter(found), 1_000, read)
}
