//! How a member starts: the one procedure that decides which cluster it starts in. The server and the
//! simulator both run it.
//!
//! A *history* is one line of committed log entries, begun by a bootstrap, a restore or
//! `--force-new-cluster`. When two histories meet, a stored *verdict* can decide between them. The loser has
//! *yielded*, and serves no clients. A *forced start* is one in which `--force-new-cluster` takes effect.
//!
//! | stored fact | file | durable | if it is lost |
//! | --- | --- | --- | --- |
//! | the IDs, and the initial members (`Origin`) | `origin` | before the first WAL record | Without a WAL, a directory that has run refuses to start. |
//! | term, vote and log | `wal/`, `snap/` | before any message relies on them | The member repairs itself, or refuses to start. |
//! | the end of the WAL, and the time on this version (`Tenure`, `Provenance`) | `mark` | within a second | One start cannot detect a truncated WAL, and the upgrade is finalized later. |
//! | the cluster key (`Root`), its first state (`Foundation`) and a parent history (`Lineage`) | the log | like any entry; in a forced start, before the member runs | As for the log. |
//! | the number of the last start | `incarnation` | after the recovery, before the member runs | It is taken from the WAL, or from the clock. |
//! | a restore has made the directory | `layout` | with the restore | A directory that has lost all its files passes for new. |
//! | verdicts, and the last start's flags ([`Record`](crate::arbitration::Record)) | `history` | in the background, also on a full disk | A verdict is learned again from a peer or the other history. |
//! | the history has yielded | `layout` | before that verdict | The next start writes it again. Until then, a damaged `history` passes for empty. |
//! | the cluster that the directory is a copy of ([`ForcedCopies`]) | `forced-copy` | before the copy is forced | The copy starts at that cluster's peer URLs without a check. |
//! | the member was removed | `removed` | when it exits for that | It serves until a peer reports the removal again. |
//!
//! The rest is derived from these. `Life` is the range of starts since the directory was created, and
//! `Beginning` what the log began with, until there is a cluster key. `Former` is the cluster that a forced
//! start would leave. Peers are sent a `Standing`, which says who may talk, and a `Profile`, which decides
//! who serves.
//!
//! [`start`] reads the directory once (`facts`). A pure function (`plan`) then names the next request to the
//! peers (`requests`), until it can choose a [`Step`]. Nothing is written before that. A member that keeps its
//! data must then pass the check for forced copies (`copies`).

mod copies;
mod directory;
mod facts;
mod plan;
pub mod records;
mod refusal;
mod requests;
#[cfg(test)]
mod tests;

use quorra_core::disk::File;
use quorra_core::history::HistoryId;
use quorra_core::identity::Incarnation;
use quorra_core::replica::{Bootstrap, Recovery, Replica};

pub use self::copies::ForcedCopies;
pub use self::directory::{Directory, Identify, Initial, Probes, Process, RecordFile, RecordFiles};
use self::facts::Facts;
pub use self::plan::Step;
use self::plan::{Next, Responses};
pub use self::refusal::Refusal;
pub use self::requests::Promotion;
use super::{Level, Original};
use crate::arbitration;

/// The flags that affect every start. [`Process::initial`] has those of a first start.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Flags {
    /// `--initial-advertise-peer-urls`
    pub peer_urls: Vec<String>,
    /// `--force-new-cluster`
    pub force_new_cluster: bool,
    /// `--join-history`, and the peer URLs at which to look for that history.
    pub join: Option<(HistoryId, Vec<String>)>,
    /// `--overrule-history`
    pub overrule: Option<HistoryId>,
    /// `--rejoin-wiped`
    pub rejoin_wiped: bool,
    /// `--bootstrap-requires-all-members`
    pub requires_all_members: bool,
    /// `--backup-to` is set.
    pub has_backup: bool,
}

impl Flags {
    /// Whether the operator expects that an empty directory may be a lost one.
    fn expects_wipes(&self) -> bool {
        self.rejoin_wiped || self.requires_all_members
    }
}

/// A member whose data is loaded, and from which the running server (`Host`) can be built.
#[non_exhaustive]
pub struct Started {
    /// Its data.
    pub replica: Box<Replica>,
    /// The number of this start, which is durable.
    pub incarnation: Incarnation,
    /// For [`Host::with_arbitration`](crate::host::Host::with_arbitration).
    pub arbitration: arbitration::Settings,
    /// Its directory or its log says that it was removed.
    pub is_removed: bool,
    /// Set if the member may have rejoined as a learner. The caller must run it while the member serves.
    pub promotion: Option<Promotion>,
}

/// Starts a member. It may be interrupted at any point, and repeated.
///
/// # Errors
/// If the member must not start, or cannot.
pub async fn start<D: Directory, P: Process<D>>(
    process: &mut P,
    directory: &mut D,
    flags: &Flags,
) -> Result<Started, Refusal<P::Error>> {
    let mut has_lost_record = false;
    let facts = Facts::read(directory, |text| {
        has_lost_record = true;
        process.log(Level::Warning, text);
    });
    let mut facts = facts.map_err(Refusal::convert)?;
    let (step, first, original) = choose(process, directory, &facts, flags).await?;
    if matches!(step, Step::Resume | Step::Force) {
        copies::check(process, directory, &facts, flags, original).await?;
    }
    warnings(step, &facts, flags).for_each(|text| process.log(Level::Warning, text));
    process.prepare(first.as_ref(), if first.is_some() { &[] } else { &facts.found })?;
    if step == Step::LeaveHistory {
        let aside = directory.move_aside().map_err(P::Error::from)?;
        let text = format!(
            "this member joins another history. Its old data stays in {aside} until you delete it. To \
             export that, run: quorractl snapshot save --data-dir {aside} yielded.db"
        );
        process.log(Level::Warning, &text);
        facts = Facts::default();
    }

    let path = directory.records().path(RecordFile::Incarnation);
    let incarnation = records::next_incarnation(
        facts.last_start.as_deref(),
        &facts.found,
        process.start_time(),
        |header| {
            process
                .log(Level::Warning, &format!("{path} is corrupt, and is restored from the WAL"));
            directory.read(header)
        },
    );
    let incarnation = incarnation.ok_or(Refusal::DamagedIncarnation(path))?;
    let (seed, is_first) = (process.random()?, first.is_some());
    let options = process.options(first.as_ref(), incarnation, seed);
    let recovery = Recovery::start(options, facts.found, first, process.now())
        .skipping_covered_wal(!flags.has_backup);
    // `--force-new-cluster` also allows a bootstrap in a directory that has lost everything but the file
    // `mark`.
    let recovery = match step == Step::Force || is_first && flags.force_new_cluster {
        true => recovery.forcing_new_cluster(),
        false => recovery.repairing(),
    };
    let replica = process.recover(directory, step, recovery).await?;
    records::store_incarnation(&mut directory.records(), incarnation).map_err(P::Error::from)?;

    // An earlier forced start may have crashed after its entries were durable, but before it updated
    // `history`.
    let is_forced = step == Step::Force || facts.record.predates_forced_start(&replica);
    // A member that has not caught up may have believed a host that was itself removed, and then forced. It
    // serves nothing until its own cluster accepts it, so it can ask the members that it knows again.
    let asks_again = !replica.has_joined() && !replica.membership().members.is_empty();
    if facts.is_removed && (is_forced || is_first || asks_again) {
        directory.records().remove(RecordFile::Removed).map_err(P::Error::from)?;
    }
    // A lost record may have said that a sole voter was paused because it had been wiped. The file is
    // replaced only once the member has listened for peers, so that an interrupted start listens again.
    let is_alone = replica.raft().configuration().is_sole_voter(replica.id());
    let listens_first = has_lost_record && is_alone && !facts.is_removed;
    // Writing the file `history` now reserves disk space for a later verdict. A failure is tolerated, because
    // a full disk must not prevent the start.
    if !listens_first
        && let Err(error) = records::store_history(&mut directory.records(), &facts.record)
    {
        process
            .log(Level::Warning, &format!("cannot reserve space in the data directory: {error}"));
    }
    // The file `removed` may have been deleted above, either directly or by `store_history`.
    facts.is_removed =
        facts.is_removed && !matches!(directory.records().read(RecordFile::Removed), Ok(None));

    let (cluster, member) = (replica.status().cluster, replica.id());
    let is_removed = facts.is_removed || replica.membership().removed.contains(&member);
    let may_be_learner = !is_removed && replica.member().is_none_or(|own| own.is_learner);
    let promotion = (may_be_learner && (flags.rejoin_wiped || flags.join.is_some()))
        .then(|| Promotion { cluster, member, join: flags.join.clone() });
    // The record of a first start stays blank until the member has listened.
    let is_new = is_first || facts.record.history().is_none() && !facts.began_with_data;
    let arbitration = arbitration::Settings {
        record: facts.record,
        was_removed: facts.is_removed,
        has_force_flag: flags.force_new_cluster,
        is_forced,
        overrule: flags.overrule,
        join: flags.join.as_ref().map(|(history, _)| *history),
        may_be_wiped: is_new && flags.expects_wipes() || has_lost_record,
    };
    Ok(Started { replica, incarnation, arbitration, is_removed, promotion })
}

/// Asks the peers until the kind of start is decided. For a member that starts without data, also returns its
/// cluster and member IDs. For one that is forced as a copy, also returns the original cluster.
async fn choose<D: Directory, P: Process<D>>(
    process: &mut P,
    directory: &D,
    facts: &Facts,
    flags: &Flags,
) -> Result<(Step, Option<Bootstrap>, Option<Original>), Refusal<P::Error>> {
    let (mut responses, mut original) = (Responses::default(), None);
    loop {
        match plan::next(facts, flags, &responses) {
            Next::AskAsNewcomer => {
                responses.first = Some(requests::ask_as_newcomer(process, flags).await?);
            }
            Next::AskOwnHistory => {
                responses.may_leave =
                    Some(requests::ask_own_history(process, directory, facts, flags).await?);
            }
            Next::AskOtherHistory => {
                responses.first = Some(requests::ask_other_history(process, flags).await?);
            }
            Next::AskFormerPeers => {
                let (may_force, copied) =
                    requests::ask_former_peers(process, directory, facts, flags).await?;
                (responses.may_force, original) = (Some(may_force), copied);
            }
            Next::Take(step) => return Ok((step, responses.first, original)),
            Next::Refuse => {
                return Err(Refusal::IncompleteRestore(
                    directory.records().path(RecordFile::Layout),
                ));
            }
        }
    }
}

/// What the operator should know about this step.
fn warnings(step: Step, facts: &Facts, flags: &Flags) -> impl Iterator<Item = &'static str> {
    let keeps_data = matches!(step, Step::Resume | Step::Force);
    let names_other =
        flags.join.as_ref().zip(facts.record.history()).is_some_and(|(named, own)| named.0 != own);
    let lacks_mark = !facts.found.is_empty()
        && facts.found.iter().all(|it| !matches!(it.file, File::Mark | File::Origin));
    let all = [
        (
            keeps_data && names_other && facts.record.has_yielded(),
            "--join-history is ignored, because this member's cluster still serves, and no longer lists \
             the host that was forced. Stop that host, and restart this member without the flag. To join \
             that host nevertheless, first remove this member from its cluster, or stop its peers",
        ),
        (
            keeps_data && names_other && !facts.record.has_yielded(),
            "--join-history is ignored, because this member's history has not yielded",
        ),
        (
            keeps_data && lacks_mark,
            "the file \"mark\" is missing, so this start cannot detect a truncated WAL",
        ),
        (
            flags.force_new_cluster && matches!(step, Step::Force | Step::Bootstrap),
            "--force-new-cluster is set, so all other members are removed from the cluster. Remove \
             this flag before the next start",
        ),
    ];
    all.into_iter().filter_map(|(applies, text)| applies.then_some(text))
}
