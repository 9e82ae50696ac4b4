//! Keeps a new cluster from accepting writes until it has begun to import a running etcd cluster (the
//! source).
//!
//! The import can only begin once all members are up, and some may lack `--import-from`. So a member with
//! that flag *announces* the import: it sends [`Message::ImportPending`] before each Raft message. A leader
//! that got such a member's vote has therefore heard of the import, and proposes no client's write. If a
//! quorum without the flag has accepted a write by itself, the members with the flag exit.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;

use sha1::{Digest, Sha1};

use crate::format::Level;
use crate::identity::MemberId;
use crate::plant::Bug;
use crate::replica::{Effect, Effects, Failure, Message, Replica};
use crate::store::command::Body;
use crate::store::live_import::Command;
use crate::time::Duration;

/// How often a follower asks for the import to begin.
const BEGIN_INTERVAL: Duration = Duration::from_secs(1);
/// An announcement stays valid for at least this many election timeouts. A leader that has lost its quorum
/// resigns before then, so it cannot forget the import just because it hears no peer.
const ANNOUNCEMENT_TIMEOUTS: u32 = 10;

impl Replica {
    /// Whether this member was started with `--import-from`, and no import has begun.
    pub(super) fn wants_import(&self) -> bool {
        self.importer.as_ref().is_some_and(|it| it.has_driver)
            && self.state().live_import().is_none()
    }

    /// Whether an import is about to begin.
    pub(in crate::replica) fn awaits_import(&self) -> bool {
        (self.wants_import() || self.peers.import_announced_at.is_some())
            && self.state().is_unused()
    }

    /// Announces a pending import before a Raft message to this peer. Followers only get Raft messages from
    /// the leader, so the leader also relays the announcements of others.
    pub(in crate::replica) fn announce_import(&self, to: MemberId, effects: &mut Effects) {
        if self.awaits_import()
            && (self.wants_import() || self.raft.leader() == Some(self.member))
            && !Bug::UnannouncedImport.is_planted()
        {
            effects.push(Effect::Send(to, Message::ImportPending));
        }
    }

    /// Called when a Raft message arrives. If there has been no announcement for a long time, `--import-from`
    /// was removed, so the pending import is forgotten.
    pub(in crate::replica) fn forget_withdrawn_import(&mut self) {
        let (now, timeout) = (self.now.monotonic, self.options.raft.election_timeout);
        self.peers
            .import_announced_at
            .take_if(|at| now.since(*at) > timeout * ANNOUNCEMENT_TIMEOUTS);
    }

    /// Why a pending import has not begun yet. None if no import is pending.
    #[must_use]
    pub fn import_waits_for(&self) -> Option<String> {
        if !self.is_importing() || self.state().live_import().is_some() {
            return None;
        }
        let begin = Body::Import(Box::new(Command::Begin(0)));
        Some(match (self.raft.leader(), self.levels.refuse(&begin, self.state())) {
            (None, _) => "it waits for a leader. Start all members of the new cluster".into(),
            (_, Some(Failure::FormatLevel { needed, lagging: Some(member) })) => format!(
                "it waits for member {member}, which is down or runs a version before {}. Start or \
                 upgrade that member, or remove it",
                needed.since()
            ),
            (_, Some(_)) => {
                "it waits for format level 3. If the members were upgraded, finalize the \
                             upgrade"
                    .into()
            }
            (_, None) => {
                "it waits for the leader to begin it. Check that every member was started \
                          with --import-from"
                    .into()
            }
        })
    }

    /// On a follower: proposes to begin the import, because a leader without `--import-from` would not.
    pub(super) fn ask_leader_to_begin(&mut self, effects: &mut Effects) {
        let (now, state) = (self.now.monotonic, self.machine.state());
        let follows = self.raft.leader().is_some_and(|leader| leader != self.member);
        if follows
            && state.level() >= Level::Three
            && state.live_import().is_none()
            && state.is_unused()
            && let Some(importer) = self.importer.as_mut().filter(|it| it.begin_due <= now)
        {
            importer.begin_due = now + BEGIN_INTERVAL;
            self.write_own(Body::Import(Box::new(Command::Begin(self.new_import_id()))), effects);
        }
    }

    /// Derives a random import ID by hashing the seed. The source's clients can see the ID, so it must not
    /// reveal the seed.
    pub(super) fn new_import_id(&self) -> u64 {
        let hash =
            Sha1::new().chain_update(b"import").chain_update(self.options.seed.to_le_bytes());
        hash.finalize().iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte))
    }
}
