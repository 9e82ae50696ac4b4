//! Estimates how long a restart would take, to decide when a checkpoint is worth writing.
//!
//! This crate has no clock, so the unit of cost is the time to load one byte of a checkpoint (a Raft snapshot
//! on disk). Replaying a byte of the WAL costs 1.5. A checkpoint is due when a restart would take 1.5 times
//! as long as it would from a new checkpoint. So one is due after a third of the data was overwritten. A
//! store that only grows gets few checkpoints, because they would save little time.

/// The fixed cost of decoding and applying an entry, in addition to its bytes.
const ENTRY_COST: u64 = 512;

/// What a restart would read now.
pub(super) struct RestartCost {
    /// The size of the state in the newest checkpoint.
    pub(super) checkpoint_bytes: u64,
    /// The WAL after it.
    pub(super) log_bytes: u64,
    pub(super) entries: u64,
}

impl RestartCost {
    /// Whether a checkpoint of a state of `state_bytes` is due. It is not, unless the WAL since the last
    /// checkpoint, plus the amount by which the state has shrunk, exceeds `bytes_min`.
    pub(super) fn is_excessive(&self, state_bytes: u64, bytes_min: u64) -> bool {
        let replaced = self.log_bytes + self.checkpoint_bytes.saturating_sub(state_bytes);
        let replay = self.log_bytes + self.log_bytes / 2 + self.entries * ENTRY_COST;
        replaced > bytes_min && self.checkpoint_bytes + replay > state_bytes + state_bytes / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_is_due_when_it_shortens_a_restart_by_a_third() {
        for (case, [checkpoint, log, state], entries, expected) in [
            ("little was written", [1, 256, 1], 1_000_000, false),
            ("a small state", [1, 257, 1], 1_000, true),
            ("less than a third was rewritten", [3_000, 990, 3_000], 1_000, false),
            ("a third was rewritten", [3_000, 1_000, 3_000], 1_000, true),
            ("many small entries", [3_000, 300, 3_000], 3_000_000, true),
            ("only growth", [1_000, 3_000, 4_000], 1_000, false),
            ("a WAL larger than the state", [0, 3_001, 3_000], 1, true),
            ("half was deleted", [3_000, 0, 1_500], 2, true),
        ] {
            let cost =
                RestartCost { checkpoint_bytes: checkpoint << 20, log_bytes: log << 20, entries };
            assert_eq!(cost.is_excessive(state << 20, 256 << 20), expected, "{case}");
        }
    }
}
