//! The file `forced-copy`, and the check that it calls for at each start.
//!
//! The file lists the cluster from which this directory was [forced as a copy](ForcedCopy). It lists several if
//! that has happened repeatedly. An entry is written before the copy is forced, and is deleted once the
//! member has passed the check at one of that cluster's peer URLs, with a response from every other member.

use quorra_core::history::HistoryId;
use serde::{Deserialize, Serialize};

use super::facts::Facts;
use super::{Directory, Flags, Probes, Process, RecordFile, RecordFiles, Refusal, requests};
use crate::procedures::forced_start::LEFT_ON_WAIT;
use crate::procedures::rejoin::PAUSE;
use crate::procedures::{CopyCheck, Environment, ForcedCopy, ForcedStart, Level, Original};

/// How many entries are kept. Each can delay a start by the timeout of its requests.
const ENTRIES_MAX: usize = 4;
const REASON: &str = "this member checks whether it was moved into its original cluster";

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForcedCopies {
    /// Oldest first.
    entries: Vec<ForcedCopy>,
}

impl ForcedCopies {
    /// Records that the directory is about to be forced as a copy.
    pub fn add(&mut self, copy: ForcedCopy) {
        if self.entries.len() >= ENTRIES_MAX {
            self.entries.remove(0);
        }
        self.entries.push(copy);
    }

    /// Replaces the file, or deletes it if there is no entry.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn store<F: RecordFiles>(&self, files: &mut F) -> Result<(), F::Error> {
        if self.entries.is_empty() {
            return files.remove(RecordFile::ForcedCopy);
        }
        let text = serde_json::to_string(self).expect("all keys are strings or numbers");
        files.replace(RecordFile::ForcedCopy, &format!("{text}\n"))
    }

    /// A damaged file is no proof of a conflict, so it only causes a warning.
    fn read<F: RecordFiles>(files: &mut F, warn: impl FnOnce(&str)) -> Result<Self, F::Error> {
        let Some(bytes) = files.read(RecordFile::ForcedCopy)? else { return Ok(Self::default()) };
        Ok(serde_json::from_slice(&bytes).unwrap_or_else(|error| {
            warn(&format!(
                "{} is corrupt ({error}), so this member cannot check whether it was moved into the \
                 cluster that it is a copy of. Make sure that it was not, and delete this file",
                files.path(RecordFile::ForcedCopy)
            ));
            Self::default()
        }))
    }
}

/// Refuses the start of a forced copy that has moved into its original cluster, if that cluster continues.
/// `forcing` is set if this start is going to force the member as a copy.
pub(super) async fn check<D: Directory, P: Process<D>>(
    process: &mut P,
    directory: &D,
    facts: &Facts,
    flags: &Flags,
    forcing: Option<Original>,
) -> Result<(), Refusal<P::Error>> {
    let stored = ForcedCopies::read(&mut directory.records(), |it| process.log(Level::Warning, it));
    let stored = stored.map_err(P::Error::from)?;
    let path = directory.records().path(RecordFile::ForcedCopy);
    let (mut kept, mut conflict) = (ForcedCopies::default(), None);
    let (entries, current) = forced_entries(process, directory, facts, &stored).await?;
    for mut entry in entries {
        current.into_iter().for_each(|it| entry.add_history(it));
        match survey_patiently(process, flags, &entry).await? {
            CopyCheck::Elsewhere => {
                let text = format!(
                    "this member was forced as a copy, so each start contacts the peer URLs of its \
                     original cluster. If that cluster is gone for good, you can delete {path}"
                );
                process.log(Level::Info, &text);
            }
            CopyCheck::Conflict(reason) => (entry.is_contested, conflict) = (true, Some(reason)),
            CopyCheck::Clear(_) | CopyCheck::Inconclusive(_) if entry.is_contested => {
                conflict =
                    Some("an earlier start found that the original cluster was running".into());
            }
            CopyCheck::Inconclusive(reason) => conflict = Some(reason),
            CopyCheck::Clear(silent) if silent.is_empty() => continue,
            CopyCheck::Clear(silent) => {
                let text = format!(
                    "this member was forced as a copy, and takes the place of its original cluster, which \
                     cannot be checked at {}. If those members are running, stop them. If they are gone \
                     for good, delete {path}",
                    silent.join(", ")
                );
                process.log(Level::Warning, &text);
                entry.has_waited = true;
            }
        }
        kept.entries.push(entry);
    }
    if let Some(original) = forcing.filter(|it| conflict.is_none() && !it.is_alone()) {
        // Without its entry the copy would never be checked, so this write must succeed.
        kept.add(ForcedCopy::new(original, flags.peer_urls.clone(), false));
        kept.store(&mut directory.records()).map_err(P::Error::from)?;
    } else if kept != stored
        && let Err(error) = kept.store(&mut directory.records())
    {
        process.log(Level::Warning, &format!("cannot update {path}: {error}"));
    }
    conflict.map_or(Ok(()), |reason| Err(Refusal::MovedCopy { reason, path }))
}

/// Returns the entries whose forced start has taken effect, and the member's present history. That start may
/// have been interrupted, and the member then still belongs to its original cluster.
async fn forced_entries<D: Directory, P: Process<D>>(
    process: &mut P,
    directory: &D,
    facts: &Facts,
    stored: &ForcedCopies,
) -> Result<(Vec<ForcedCopy>, Option<HistoryId>), P::Error> {
    let (mut entries, recorded) = (stored.entries.clone(), facts.record.history());
    // Reading the data takes long. It is not needed if the file `history` was written after the forced start,
    // or if a takeover has just created the directory.
    let is_settled = |it: &ForcedCopy| match (recorded, it.original.etcd) {
        (Some(history), None) => {
            it.histories.contains(&history) || it.original.history.is_some_and(|it| it != history)
        }
        (_, Some(_)) => recorded.is_some() || facts.last_start.is_none(),
        (None, None) => false,
    };
    if entries.iter().all(is_settled) {
        return Ok((entries, recorded));
    }
    let probes = Probes { reason: REASON, serves_peers: false, members: None };
    let Some(now) = requests::read_former(process, directory, facts, Some(probes)).await? else {
        return Ok((entries, recorded));
    };
    entries.retain(|it| !now.membership.members.keys().any(|id| it.original.has_peer(*id)));
    Ok((entries, now.history))
}

/// The original members may be starting too. So the first start at a listed URL waits for those that are silent.
async fn survey_patiently<D: Directory, P: Process<D>>(
    process: &mut P,
    flags: &Flags,
    copy: &ForcedCopy,
) -> Result<CopyCheck, P::Error> {
    let (peers, mut end) = (process.peers(), None);
    loop {
        let result = survey(process, flags, copy).await?;
        let is_incomplete = matches!(&result, CopyCheck::Clear(silent) if !silent.is_empty());
        if !is_incomplete
            || copy.has_waited
            || copy.is_contested
            || end.is_some_and(|it| peers.now() >= it)
        {
            return Ok(result);
        }
        if end.is_none() {
            end = Some(peers.now() + LEFT_ON_WAIT);
            let text = format!(
                "this member was forced as a copy, and now runs at a peer URL of its original cluster. It \
                 waits up to {LEFT_ON_WAIT:?} for that cluster's other members to respond"
            );
            process.log(Level::Warning, &text);
        }
        let probes = Probes { reason: REASON, serves_peers: false, members: None };
        process.wait(Some(probes), peers.sleep(PAUSE)).await?;
    }
}

async fn survey<D: Directory, P: Process<D>>(
    process: &mut P,
    flags: &Flags,
    copy: &ForcedCopy,
) -> Result<CopyCheck, P::Error> {
    if copy.original.etcd.is_some() {
        return process.check_copy_of_etcd(copy);
    }
    let forced = ForcedStart::of_copy(copy, flags.peer_urls.clone(), process.random()?);
    let probes = Probes { reason: REASON, serves_peers: true, members: Some(forced.answer()) };
    let peers = process.peers();
    process.wait(Some(probes), forced.check_copy(copy, &peers)).await
}

#[cfg(test)]
mod tests {
    use quorra_core::identity::MemberId;
    use quorra_core::store::membership::Membership;

    use super::*;

    #[test]
    fn the_stored_format_is_unchanged() {
        let text = concat!(
            r#"{"entries":[{"original":{"member":18446744073709551615,"membership":{"cluster":2,"#,
            r#""members":{"3":{"id":3,"name":"a","peer_urls":["http://a"],"client_urls":[],"#,
            r#""is_learner":false}},"removed":[4]},"etcd":{"has_v3_writes":true},"committed":5,"#,
            r#""history":340282366920938463463374607431768211455,"root":null},"advertised":["http://b"],"#,
            r#""histories":[6],"is_contested":true,"has_waited":false}]}"#
        );
        let copies: ForcedCopies = serde_json::from_str(text).expect("it is valid");
        assert_eq!(copies.entries[0].original.history, Some(HistoryId(u128::MAX)));
        assert_eq!(serde_json::to_string(&copies).expect("it is valid"), text);
    }

    #[test]
    fn only_the_newest_entries_are_kept() {
        let mut copies = ForcedCopies::default();
        for id in 1..=6 {
            let original = Original::of_etcd(MemberId(id), Membership::default(), true);
            copies.add(ForcedCopy::new(original, Vec::new(), false));
        }
        assert!(copies.entries.iter().map(|it| it.original.member.0).eq(3..=6));
    }
}
