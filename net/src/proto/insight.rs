//! The messages of `quorra.Insight`. `docs/quorra.proto` is made from them, comments included.
//!
//! Times are milliseconds since 1970. Kinds, roles and levels are strings, not enums, so that an older tool
//! can display a value that was added later. Every response begins with the ID of the `member` that made it,
//! because a URL may lead to another member than the client expects.

use bytes::Bytes;

use super::declare::messages;

messages! {
    package "quorra";

    /// The range of revisions that can be read.
    Revisions {
        /// The current revision. For v2, the current index.
        1 revision: i64,
        2 compact_revision: i64,
    }

    /// A version of a key, a prefix, or a v2 directory.
    Row {
        /// In Children: the name after the requested prefix. A prefix ends with the delimiter.
        1 name: Bytes,
        /// In Find: the full key.
        2 key: Bytes,
        /// The row is a prefix or a v2 directory, not a key.
        3 folder: bool,
        /// For v2, the modified index.
        4 mod_revision: i64,
        5 version: i64,
        6 lease: i64,
        /// The size of the value, in bytes.
        7 size: i64,
        /// When this version was written, by the leader's clock.
        8 time: i64,
        /// The author: a user name, or the common name of a client certificate.
        9 by: String,
        /// The key was deleted because its lease expired.
        10 by_cluster: bool,
        /// In Children at an older revision: "changed" or "deleted", if that has happened since.
        11 since: String,
        /// In History: this revision deleted the key.
        12 deleted: bool,
        /// In History: the value, if `values` was set.
        13 value: Bytes,
        /// For v2: when the TTL expires.
        14 expiration: i64,
    }

    ChildrenRequest {
        /// "v3" (the default) or "v2".
        1 tree: String,
        /// For v2, a directory.
        2 prefix: Bytes,
        /// Separates the levels of a key: "/" by default, at most 1,024 bytes. For v2, only "/".
        3 delimiter: Bytes,
        /// The `after` of the previous response.
        4 after: Bytes,
        /// The maximum number of rows: 200 by default, at most 1,000.
        5 limit: i64,
        /// The revision to read. Zero means the current one, and is the only value for v2.
        6 revision: i64,
    }

    ChildrenResponse {
        1 member: String,
        2 header: Option<Revisions>,
        3 rows: Vec<Row>,
        4 more: bool,
        /// The `after` of the next request, if there may be more rows.
        5 after: Bytes,
    }

    FindRequest {
        1 prefix: Bytes,
        /// The literal text to search for, at most 1,024 bytes.
        2 text: Bytes,
        /// Search the values instead of the keys.
        3 in_values: bool,
        /// The `after` of the previous response.
        4 after: Bytes,
        /// The maximum number of rows: 200 by default, at most 1,000.
        5 limit: i64,
        /// The maximum number of keys to scan: 10,000 by default, which is also the limit.
        6 max_visited: i64,
    }

    FindResponse {
        1 member: String,
        2 header: Option<Revisions>,
        3 rows: Vec<Row>,
        /// The `after` of the next request. Empty when the search is complete.
        4 after: Bytes,
    }

    HistoryRequest {
        1 key: Bytes,
        /// Return only versions older than this revision. Zero means all versions.
        2 before: i64,
        /// The maximum number of rows: 200 by default, at most 1,000.
        3 limit: i64,
        4 values: bool,
    }

    HistoryResponse {
        1 member: String,
        2 header: Option<Revisions>,
        /// Newest first.
        3 versions: Vec<Row>,
        4 more: bool,
    }

    ChangesRequest {
        1 prefix: Bytes,
        /// The first revision to return.
        2 from: i64,
        /// How many changes of that revision to skip, because they were already returned.
        3 told: i64,
        /// The last revision to return. Zero means the current one.
        4 to: i64,
        /// The maximum number of rows: 200 by default, at most 1,000.
        5 limit: i64,
    }

    ChangesResponse {
        1 member: String,
        2 header: Option<Revisions>,
        3 changes: Vec<Change>,
        /// The `from` of the next request. Zero when there are no more changes.
        4 next: i64,
        /// The `told` of the next request.
        5 told: i64,
    }

    /// A change to one key. Fields without a comment are the same as in Row.
    Change {
        1 revision: i64,
        2 key: Bytes,
        /// "created", "changed" or "deleted".
        3 kind: String,
        4 size: i64,
        5 lease: i64,
        6 time: i64,
        7 by: String,
        8 by_cluster: bool,
    }

    TimesRequest {
        /// Return this many evenly spaced points, from the oldest revision to now.
        /// 2 to 500, and 60 by default.
        1 count: i64,
        /// If set, return only the point this many milliseconds ago.
        2 ago: i64,
        /// If set, return only the point at this time.
        3 at: i64,
    }

    TimesResponse {
        1 member: String,
        2 header: Option<Revisions>,
        /// Points whose revision was compacted are omitted.
        3 points: Vec<Point>,
    }

    /// The revision that was current at a given time.
    Point {
        1 time: i64,
        2 revision: i64,
        /// The revision came from a snapshot without timestamps, so it may be newer than `time`.
        3 undated: bool,
    }

    OverviewRequest {
        /// Send a response every second, instead of a single one.
        1 stream: bool,
    }

    OverviewResponse {
        1 member: String,
        /// The name of the member that served the request.
        2 answers: String,
        /// What its dashboard allows: "read" or "edit".
        3 ui: String,
        /// The health of the cluster: "good", "warn" or "bad".
        4 level: String,
        /// A one-line summary of the health, for display.
        5 verdict: String,
        /// A second line with details, for display.
        6 then: String,
        7 term: u64,
        /// The name of the leader, if there is one.
        8 leader: Option<String>,
        9 revision: i64,
        10 members: Vec<Member>,
        11 links: Vec<Link>,
        /// The cluster's ID.
        12 cluster: String,
        /// Absent unless the cluster is backed up continuously.
        13 backup: Option<BackupWindow>,
    }

    /// What can be restored from the continuous backup. A time is zero while it is not known.
    BackupWindow {
        /// Every point from this time on can be restored.
        1 from: i64,
        /// Every write that was acknowledged before this time is in the backup.
        2 until: i64,
        /// When the leader last verified all retained backup files.
        3 verified: i64,
    }

    /// An unreachable member has its last reported statistics, or none if it never reported any.
    Member {
        1 id: String,
        2 name: String,
        /// "leads" (leader), "follows" (follower), "learns" (learner), "silent" (unreachable),
        /// or "asks" (a candidate, or a voter that is waiting for a leader).
        3 role: String,
        /// Its client URLs.
        4 urls: Vec<String>,
        /// When it became unreachable.
        5 since: Option<i64>,
        /// Replication lag: the committed entries that it has not applied yet. For an unreachable
        /// member, the entries committed since its last report, if there are any.
        6 behind: Option<u64>,
        /// Replication lag, in seconds at the current write rate.
        7 late: Option<f64>,
        /// WAL fsync latency, p99, in milliseconds. Zero if there was no recent fsync.
        8 sync: Option<f64>,
        /// The size of its data, in bytes.
        9 size: Option<u64>,
        /// The size of its data, as a percentage of its storage quota.
        10 disk: Option<f64>,
        11 clients: Option<u64>,
        12 watchers: Option<u64>,
        13 version: Option<String>,
        /// For a learner: the fraction of the log that it has applied, from 0 to 1.
        14 has: Option<f64>,
        /// Its resident memory, in bytes. Absent if it has no memory limit.
        15 memory: Option<u64>,
        /// Its memory limit, in bytes.
        16 memory_limit: Option<u64>,
        17 peer_urls: Vec<String>,
    }

    Link {
        /// The names of two members.
        1 between: Vec<String>,
        /// The round-trip time, in milliseconds.
        2 ms: Option<f64>,
        /// When the connection was lost, if it is down.
        3 lost: Option<i64>,
    }

    SessionRequest {}

    SessionResponse {
        1 member: String,
        /// The caller's user, or the common name of its certificate. Empty if it has neither.
        2 user: String,
        /// The member's --ui-cluster-name, if it is set.
        3 cluster_name: String,
        /// The member's --ui-services-prefix, if it is set.
        4 services_prefix: String,
        /// When the first of the member's certificates expires.
        5 certificate_expiry: Option<i64>,
    }

    FindingsRequest {}

    FindingsResponse {
        1 member: String,
        /// `level` and `verdict` are the same as in OverviewResponse.
        2 level: String,
        3 verdict: String,
        /// Most severe first.
        4 findings: Vec<Finding>,
        /// The member's settings that protect data or access, as "flag=summary". They should be equal on all members.
        60 protections: Vec<String>,
    }

    Finding {
        /// A stable identifier: see reference/findings.md.
        1 id: String,
        /// The severity: "bad" (critical), "warn" (warning) or "note" (info).
        2 level: String,
        /// The name of the affected member. Absent if the finding concerns the whole cluster.
        3 about: Option<String>,
        /// The title.
        4 what: String,
        /// What was observed.
        5 evidence: String,
        /// The consequence, and what to do.
        6 follows: String,
        /// A command that fixes the problem. Empty if there is none.
        7 mend: String,
    }

    TimelineRequest {
        /// Omit terms and events that ended before this time.
        1 since: i64,
        /// Send a response every second, with what has happened or ended since the previous one.
        2 stream: bool,
        /// The `before` of the previous response, to get older events.
        3 before: u64,
    }

    TimelineResponse {
        1 member: String,
        /// The time of the oldest term or event that this member keeps.
        2 from: i64,
        /// The current time.
        3 to: i64,
        /// The names of the members.
        4 members: Vec<String>,
        5 terms: Vec<Reign>,
        /// Oldest first.
        6 events: Vec<Event>,
        /// The `before` of the next request. Zero if there are no older events.
        7 before: u64,
    }

    /// A Raft term that had a leader.
    Reign {
        1 term: u64,
        2 leader: String,
        3 from: i64,
        /// When the term ended, or the current time if it has not.
        4 to: i64,
        /// Why the previous term ended, if that is known.
        5 why: String,
    }

    Event {
        1 time: i64,
        /// For an event with a duration: when it ended, or the current time if it has not.
        2 to: Option<i64>,
        /// The name of the member that the event concerns.
        3 member: String,
        /// "vote" (election), "slow" (slow WAL fsync), "away" (unreachable member),
        /// "checkpoint" (Raft snapshot) or "members" (membership change).
        4 kind: String,
        5 text: String,
    }

    SeriesRequest {
        /// The start of the range, in milliseconds before now: 15 minutes by default, at most 24 hours.
        1 ago: i64,
        /// The end of the range, in milliseconds before now.
        2 before: i64,
    }

    /// `ago` and `before` are the same as in SeriesRequest.
    MemberSeriesRequest {
        1 ago: i64,
        2 before: i64,
        /// The ID of any member, in hexadecimal.
        3 member: String,
    }

    SeriesResponse {
        1 member: String,
        /// The time between two values, in seconds.
        2 interval: u32,
        3 series: Vec<Plot>,
    }

    Plot {
        /// The title of the chart, for display.
        1 name: String,
        2 unit: String,
        /// The number of decimal places to display.
        3 digits: u32,
        /// The limit of the first line, in its unit: the storage quota or the memory limit.
        4 top: Option<f64>,
        5 lines: Vec<Line>,
    }

    Line {
        1 label: String,
        /// Oldest first. A latency of zero means that nothing was measured in that interval.
        2 values: Vec<f64>,
    }

    TopRequest {
        /// Rank requests by "prefix" (the default), "key" or "client", or rank prefixes by "size".
        1 by: String,
        /// The number of path segments in a prefix: 2 by default, at most 32.
        2 depth: i64,
        /// How long to count requests, in seconds: 1 (the default) to 60.
        3 seconds: i64,
        /// The maximum number of rows: 200 by default. A member has at most 256.
        4 limit: i64,
    }

    TopResponse {
        1 member: String,
        /// Operations per second. If `by` is "size", the total number of bytes.
        2 total: f64,
        /// Only a limited number of prefixes, keys or clients are tracked. This is an upper bound on the
        /// operations per second of any untracked one.
        3 error: Option<f64>,
        /// Highest load first.
        4 rows: Vec<Load>,
    }

    /// The fields are the same as in TopRequest, except that `by` cannot be "size".
    ClusterTopRequest {
        1 by: String,
        2 depth: i64,
        3 seconds: i64,
        4 limit: i64,
    }

    /// The sum of the members' TopResponses.
    ClusterTopResponse {
        1 member: String,
        2 total: f64,
        3 error: f64,
        /// Highest load first. If `by` is "client", highest `cost` first.
        4 rows: Vec<Load>,
        /// The names of the members that are not counted: unreachable, busy, or older than 0.3.0.
        5 missing: Vec<String>,
    }

    /// The load on a prefix, key or client. `bytes`, `writes` and `reads` are per second, unless the
    /// request's `by` is "size".
    Load {
        /// Truncated to 512 bytes.
        1 name: Bytes,
        /// The fraction of the total, from 0 to 1.
        2 share: f64,
        3 bytes: f64,
        4 writes: Option<f64>,
        5 reads: Option<f64>,
        /// The margin of error of `writes` + `reads`.
        6 error: Option<f64>,
        7 watchers: Option<u64>,
        /// The number of keys. Set only if `by` is "size".
        8 keys: Option<u64>,
        /// Operations per second that authentication or permissions denied. They are not in `writes` and `reads`.
        9 denied: Option<f64>,
        /// Requests per second as a client's rate limit counts them: visiting 100 keys counts as one request.
        /// Set only if `by` is "client".
        10 cost: Option<f64>,
    }
}
