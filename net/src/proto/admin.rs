//! The messages of `quorra.Admin`. `docs/quorra.proto` is made from them, comments included.

use bytes::Bytes;

use super::declare::messages;
use super::insight::BackupWindow;

messages! {
    package "quorra";

    BackupRequest {
        /// Start a full backup. Only the leader can start one. The response does not wait for it to finish.
        1 start: bool,
        /// Record that the cluster is no longer backed up. Allowed only if no member has --backup-to.
        2 forget: bool,
    }

    /// Only the leader knows the fields from `complete_until` to `failures`.
    BackupResponse {
        1 member: String,
        /// The value of --backup-to. Empty if this member has none.
        2 target: String,
        /// This member's time.
        3 now: i64,
        /// Since when this member is the one that backs up. Zero if it is not.
        4 active_since: i64,
        /// The client URLs of the leader, unless that is this member.
        5 leader_urls: Vec<String>,
        /// Every write that was acknowledged before this time is in the backup.
        6 complete_until: i64,
        /// When the newest verified full backup was started.
        7 last_full: i64,
        /// Why the backup is failing. Empty if it is not.
        8 failure: String,
        /// The number of failed attempts since the member started.
        9 failures: u64,
        /// The backup series that the leader writes to. A series is a full backup and the backup files that
        /// continue it without a gap.
        10 series: String,
        11 window: Option<BackupWindow>,
        /// Whether this member backs up, or could if it became the leader.
        12 can_take_over: bool,
    }

    UpgradeRequest {
        /// Finalize the upgrade: raise the format level, the cluster-wide version of the data and wire
        /// formats. The response follows once this member uses the new level.
        1 finalize: bool,
    }

    UpgradeResponse {
        1 member: String,
        /// The format level that the cluster uses.
        2 level: u64,
        /// The highest format level that this member supports.
        3 supported_level: u64,
        /// This member's time.
        4 now: i64,
        /// When the upgrade is finalized automatically. Zero if that is not planned.
        5 deadline: i64,
        6 members: Vec<UpgradeMember>,
        /// Descriptions of the safety features that take effect only once the upgrade is finalized.
        7 waiting: Vec<String>,
    }

    /// The durations are in milliseconds, and are set only while an upgrade is pending.
    UpgradeMember {
        1 id: String,
        2 name: String,
        /// The highest format level that both the listed member and the responding member support. Zero if
        /// the listed member is unreachable.
        3 supported_level: u64,
        /// For how long it has run the new version.
        4 running_time: i64,
        /// Its --upgrade-finalize-after. -1 is never.
        5 finalize_after: i64,
    }

    /// Replaces the limits of one client. Each member enforces them separately. Zero is unlimited.
    LimitSetRequest {
        /// A user, the common name of a certificate, or an IP address. "*" sets the default for each client
        /// that has no limit of its own.
        1 identity: String,
        /// Requests per second. Visiting 100 keys counts as one request.
        2 requests: u64,
        /// Bytes of keys and values per second, written and read.
        3 bytes: u64,
        /// Open watches.
        4 watches: u64,
    }

    /// Deletes the limits of one client. It also succeeds if there are none.
    LimitDeleteRequest {
        1 identity: String,
    }

    LimitListRequest {}

    LimitsResponse {
        1 member: String,
        2 limits: Vec<ClientLimit>,
    }

    ClientLimit {
        1 identity: String,
        2 requests: u64,
        3 bytes: u64,
        4 watches: u64,
        /// How many requests this member has delayed since the limit was set or the member started.
        5 delayed: u64,
        /// How many it has refused.
        6 refused: u64,
    }

    ImportRequest {
        /// "status" (the default), "finish", "abort", "end-watch" or "force-end-watch". The response does not wait for the action.
        1 action: String,
    }

    ImportResponse {
        1 member: String,
        /// "none", "loading", "following", "finishing", "releasing", "aborted" or "finished".
        2 phase: String,
        /// The client URLs of the source (the etcd cluster that is being imported), separated by commas.
        3 source: String,
        /// This member's revision.
        4 revision: i64,
        /// The newest revision that the source is known to have.
        5 source_revision: i64,
        /// Warnings for the operator, such as what the source has that is not imported.
        6 warning: String,
        /// Why the import does not advance. Empty while it does.
        7 problem: String,
        /// How often "finish" was started.
        8 attempts: u64,
        /// Why the last attempt has failed.
        9 failure: String,
        /// How long neither the source nor this cluster accepted writes during "finish", in milliseconds.
        10 pause: u64,
        /// The last attempt has failed because the imported data was outdated, so a new snapshot of the
        /// source is loaded.
        11 outdated: bool,
        /// The import's random ID. Zero if it has none, for example because version 0.2.0 began it.
        12 id: u64,
        /// The import is finished or aborted, and the leader still checks the source.
        13 watching: bool,
        /// Why the state of the source could not be verified. After "finish" it should be fenced (a CORRUPT
        /// alarm makes it reject writes), and after "abort" it should not be.
        14 unverified: String,
        /// How many revisions the source has made since "finish" made this cluster writable. This cluster
        /// lacks them.
        15 slipped_revisions: i64,
        /// The first 100 keys that those revisions changed, each cut to 256 bytes.
        16 slipped_keys: Vec<Bytes>,
        /// The hexadecimal IDs of the first 100 leases that clients have renewed at the source, and that have
        /// not expired there.
        17 renewed_leases: Vec<String>,
        /// The number of watchers at the source, or -1 if it is not known.
        18 source_watchers: i64,
        /// Imported leases do not expire for now, because the source does not respond and clients may still
        /// be renewing them there.
        19 leases_suspended: bool,
        /// The source also has a CORRUPT alarm that is not this import's.
        20 other_fence: bool,
        /// Every member of the source refuses connections.
        21 source_stopped: bool,
        /// While `watching` is set: the longest TTL of the imported leases that have keys. Zero if there are
        /// none, and absent if it is unknown.
        22 longest_lease_ttl: Option<u64>,
        /// The client URLs of the source's members, if "source" names none of them, as with a load balancer.
        23 source_member_urls: Vec<String>,
    }
}
