//! What a data directory says before its data is loaded.

use quorra_core::wal::Found;

use super::{Directory, RecordFile, RecordFiles, Refusal, records};
use crate::arbitration::Record;

/// Read once, at the beginning of a start. The default is an empty directory.
#[derive(Clone, Debug, Default)]
pub(super) struct Facts {
    pub(super) found: Vec<Found>,
    /// The content of the file `incarnation`, which holds the number of the last start. None if it is
    /// missing.
    pub(super) last_start: Option<Vec<u8>>,
    /// The directory was created with data already in it: by a restore, or by converting or migrating etcd's
    /// data.
    pub(super) began_with_data: bool,
    pub(super) is_removed: bool,
    pub(super) record: Record,
}

impl Facts {
    pub(super) fn read<D: Directory>(
        directory: &mut D,
        warn: impl FnOnce(&str),
    ) -> Result<Self, Refusal<D::Error>> {
        Ok(Self {
            found: directory.list()?,
            last_start: directory.records().read(RecordFile::Incarnation)?,
            began_with_data: records::read_layout(&mut directory.records())?["began_with_data"]
                == true,
            is_removed: directory.records().read(RecordFile::Removed)?.is_some(),
            record: records::read_history(&mut directory.records(), warn)?,
        })
    }
}
