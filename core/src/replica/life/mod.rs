//! A member's life: how it begins (`recovery`, `origin`), what it does of itself while it
//! runs (`duties`, `reports`, `compactor`, `learners`), and how it ends (`ending`).

pub(super) mod cluster_clock;
pub(super) mod compactor;
mod disagreements;
pub(super) mod duties;
pub(super) mod ending;
mod joining;
pub(super) mod learners;
pub(super) mod levels;
pub(super) mod lineage;
pub(super) mod origin;
pub(super) mod peers;
pub(super) mod recovery;
pub(super) mod repair;
pub(super) mod reports;
pub(super) mod tenure;
