//! Replicated cluster metadata. It is small, and is written all at once at the start of a checkpoint.
//!
//! The hash, the checkpoint writer, a restore and the comparison each destructure it without `..`, so a
//! new field does not compile until all four say what becomes of it.
//!
//! *Level* means format level: the cluster-wide version of the data formats. A *history* is a cluster's log
//! since its bootstrap, restore or `--force-new-cluster`, and its *parent* is the history that it came from.
//! An *incarnation* is one run of a member's process.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::rc::Rc;
use alloc::string::String;

use super::State;
use crate::codec::{DecodeError, Reader, Write};
use crate::format::Level;
use crate::history::{History, Lineage};
use crate::identity::{ClusterId, Incarnation, MemberId};
use crate::peer_key::PeerKey;
use crate::raft::Configuration;
use crate::store::alarm::Alarms;
use crate::store::backup_record;
use crate::store::client_limits::ClientLimits;
use crate::store::downgrade::Downgrade;
use crate::store::fork_marker;
use crate::store::live_import::{Progress, SourceWatch};
use crate::store::membership::Membership;
use crate::store::term_marks::TermMarks;
use crate::store::v3::Authors;
use crate::store::v3::auth::Auth;
use crate::store::{command, hash};
use crate::time::WallTime;

/// Everything that is replicated apart from the two stores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::store) struct ClusterMetadata {
    pub(in crate::store) membership: Membership,
    pub(in crate::store) cluster_version: Option<String>,
    /// The timestamp of the newest command. A new leader continues the cluster's time from it.
    pub(in crate::store) stamp: WallTime,
    pub(in crate::store) cluster_key: Option<PeerKey>,
    /// The parent history. Stored in a checkpoint chunk of its own, from level 3 on. Not part of the state
    /// hash.
    pub(in crate::store) lineage: Option<Lineage>,
    /// Where the cluster is backed up. Like `lineage`, it has its own chunk from level 3 on, and is not
    /// hashed.
    pub(in crate::store) backup: Option<Box<backup_record::Record>>,
    /// The incarnation in which each member last published its name and client URLs. Not hashed, because
    /// checkpoints of earlier versions lack it.
    pub(in crate::store) published_in: BTreeMap<MemberId, Incarnation>,
    pub(in crate::store) alarms: Alarms,
    /// Stored in a checkpoint chunk of its own, unless it is empty.
    pub(in crate::store) client_limits: ClientLimits,
    pub(in crate::store) auth: Rc<Auth>,
    /// The names of the users who have written to the v3 store. Not part of the state hash.
    pub(in crate::store) authors: Rc<Authors>,
    pub(in crate::store) downgrade: Downgrade,
    /// Stored in a checkpoint chunk of its own, and only above level 1.
    pub(in crate::store) level: Level,
    /// Whether the v2 API is off by default. Stored in the chunk of `level`, and not part of the state hash.
    pub(in crate::store) is_v2_closed: bool,
    /// The progress of copying a running etcd cluster into this one. Stored in a checkpoint chunk of its own.
    pub(in crate::store) live_import: Option<Progress>,
    /// What the leader has seen of the etcd cluster that `live_import` copies. A restore drops it, so that a
    /// restored cluster never blocks writes to that etcd.
    pub(in crate::store) source_watch: Option<Rc<SourceWatch>>,
    /// One checksum per Raft term, which identifies the log that led to this state. Stored in a checkpoint
    /// chunk of its own, from level 4 on. Not part of the state hash.
    pub(in crate::store) term_marks: TermMarks,
}

impl State {
    /// The members.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        &self.metadata.membership
    }

    /// The [format level](crate::format) that the cluster uses.
    #[must_use]
    pub fn level(&self) -> Level {
        self.metadata.level
    }

    /// Whether members serve the v2 API only if they are told to explicitly.
    #[must_use]
    pub fn is_v2_closed(&self) -> bool {
        self.metadata.is_v2_closed
    }

    /// The alarms that were raised and not disarmed.
    #[must_use]
    pub fn alarms(&self) -> &Alarms {
        &self.metadata.alarms
    }

    /// The limits of clients.
    #[must_use]
    pub fn client_limits(&self) -> &ClientLimits {
        &self.metadata.client_limits
    }

    /// The downgrade that is in progress, if any.
    #[must_use]
    pub fn downgrade(&self) -> &Downgrade {
        &self.metadata.downgrade
    }

    /// The Raft configuration: the IDs of voters and learners.
    #[must_use]
    pub fn configuration(&self) -> Configuration {
        self.metadata.membership.configuration()
    }

    /// The incarnation in which a member last published its name and client URLs, if it ever has.
    #[must_use]
    pub fn published_in(&self, member: MemberId) -> Option<Incarnation> {
        self.metadata.published_in.get(&member).copied()
    }

    /// The replicated cluster version, once decided.
    #[must_use]
    pub fn cluster_version(&self) -> Option<&str> {
        self.metadata.cluster_version.as_deref()
    }

    /// The key with which members authenticate each other, once a leader has generated it.
    #[must_use]
    pub fn cluster_key(&self) -> Option<&PeerKey> {
        self.metadata.cluster_key.as_ref()
    }

    /// The history that this state belongs to, once its first leader has generated the cluster key.
    #[must_use]
    pub fn history(&self) -> Option<History> {
        let (key, lineage) = (self.cluster_key()?, self.metadata.lineage);
        let forced = lineage.and_then(|it| it.forced);
        let id = forced.unwrap_or_else(|| fork_marker::history_id(key, self.membership()));
        Some(History { id, parent: lineage.map(|it| it.parent) })
    }

    /// The parent history, if this one was restored from the parent's continuous backup. None after a restore
    /// from a snapshot file, which records the parent's index as zero.
    #[must_use]
    pub fn backed_up_parent(&self) -> Option<crate::history::Fork> {
        let lineage = self.metadata.lineage.filter(|it| it.forced.is_none())?;
        Some(lineage.parent).filter(|parent| parent.index.0 > 0)
    }

    /// Where the cluster is backed up, and with which key. None below format level 3.
    #[must_use]
    pub fn backup_record(&self) -> Option<&backup_record::Record> {
        self.metadata.backup.as_deref()
    }

    /// v3's users and roles.
    #[must_use]
    pub fn v3_auth(&self) -> &Auth {
        &self.metadata.auth
    }

    /// The names of the users who have written to the v3 store.
    #[must_use]
    pub fn authors(&self) -> &Authors {
        &self.metadata.authors
    }

    pub(crate) fn term_marks(&self) -> &TermMarks {
        &self.metadata.term_marks
    }

    /// The leader's timestamp in the newest command.
    #[must_use]
    pub fn stamp(&self) -> WallTime {
        self.metadata.stamp
    }
}

impl ClusterMetadata {
    /// The metadata's part of the state hash.
    pub(super) fn hash(&self) -> u64 {
        let Self {
            membership,
            cluster_version,
            alarms,
            client_limits,
            auth,
            downgrade,
            level,
            live_import,
            source_watch,
            stamp: _,
            cluster_key: _,
            lineage: _,
            backup: _,
            published_in: _,
            authors: _,
            is_v2_closed: _,
            term_marks: _,
        } = self;
        let parts = [
            hash::of_block(cluster_version.as_deref().unwrap_or_default().as_bytes()),
            membership.hash(),
            alarms.hash(),
            client_limits.hash(),
            auth.hash(),
            downgrade.hash(),
            live_import.as_ref().map_or(0, Progress::hash)
                ^ source_watch.as_deref().map_or(0, SourceWatch::hash),
            // Zero at level 1, so that the hash matches that of members running 0.1.0, which has no levels.
            u64::from(level.number() - 1),
        ];
        parts.into_iter().fold(0, u64::wrapping_add)
    }

    /// Encodes the fields that are stored in a checkpoint's header.
    pub(in crate::store) fn write(&self, out: &mut impl Write) {
        out.put_u64(self.membership.cluster.0);
        out.put_count(self.membership.members.len());
        self.membership.members.values().for_each(|member| command::put_member(out, member));
        out.put_count(self.membership.removed.len());
        self.membership.removed.iter().for_each(|id| out.put_u64(id.0));
        out.put_flag(self.cluster_version.is_some());
        if let Some(version) = &self.cluster_version {
            out.put_block(version.as_bytes());
        }
        out.put_i64(self.stamp.0);
        out.put_count(self.published_in.len());
        for (member, incarnation) in &self.published_in {
            out.put_u64(member.0);
            out.put_u64(incarnation.0);
        }
        out.put_count(self.alarms.iter().count());
        self.alarms.iter().for_each(|alarm| command::put_alarm(out, &alarm));
        out.put_block(self.downgrade.target().unwrap_or_default().as_bytes());
        if let Some(key) = &self.cluster_key {
            out.put_bytes(key.as_bytes());
        }
    }

    /// The counterpart of [`Self::write`].
    ///
    /// Version 1 ends with the stamp, version 2 has no alarms, and version 3 has no downgrade target. Any
    /// bytes left at the end are the cluster key. Fields that have their own chunks, such as v3 users and
    /// authors, get their defaults.
    pub(in crate::store) fn read(reader: &mut Reader, version: u8) -> Result<Self, DecodeError> {
        let mut membership =
            Membership { cluster: ClusterId(reader.u64()?), ..Membership::default() };
        for _ in 0..reader.count()? {
            let member = command::read_member(reader)?;
            membership.members.insert(member.id, member);
        }
        for _ in 0..reader.count()? {
            membership.removed.insert(MemberId(reader.u64()?));
        }
        let cluster_version = if reader.flag()? { Some(reader.text()?) } else { None };
        let stamp = WallTime(reader.i64()?);
        let mut published_in = BTreeMap::new();
        let starts = if reader.remaining() > 0 { reader.count()? } else { 0 };
        for _ in 0..starts {
            published_in.insert(MemberId(reader.u64()?), Incarnation(reader.u64()?));
        }
        let mut alarms = Alarms::default();
        for _ in 0..if version > 2 { reader.count()? } else { 0 } {
            alarms.0.insert(command::read_alarm(reader)?);
        }
        let target = if version > 3 { reader.text()? } else { String::new() };
        let downgrade = Downgrade { target: Some(target).filter(|target| !target.is_empty()) };
        let has_key = reader.remaining() > 0;
        let cluster_key = has_key.then(|| command::read_key(reader)).transpose()?;
        let (auth, authors) = (Rc::default(), Rc::default());
        Ok(Self {
            membership,
            cluster_version,
            stamp,
            cluster_key,
            lineage: None,
            backup: None,
            published_in,
            alarms,
            client_limits: ClientLimits::default(),
            downgrade,
            auth,
            authors,
            level: Level::One,
            is_v2_closed: false,
            live_import: None,
            source_watch: None,
            term_marks: TermMarks::default(),
        })
    }
}
