//! A member's lifecycle: startup (`recovery`, `origin`), background work (`periodic_proposals`, `reports`, `compactor`,
//! `learners`), and shutdown (`ending`).

pub(super) mod cluster_clock;
pub(super) mod compactor;
mod disagreements;
pub(super) mod ending;
pub(super) mod first_key;
mod joining;
pub(super) mod learners;
pub(super) mod levels;
pub(super) mod lineage;
pub(super) mod origin;
pub(super) mod peers;
pub(super) mod periodic_proposals;
pub(super) mod recovery;
pub(super) mod repair;
pub(super) mod reports;
pub(super) mod tenure;
