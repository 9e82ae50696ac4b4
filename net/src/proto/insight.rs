//! The messages of `quorra.Insight`. `docs/quorra.proto` is made from them, comments included.
//!
//! Times are milliseconds since 1970. Kinds, roles and levels are words, not enums: a tool can show
//! one that is newer than itself. Every response begins with the id of the `member` that made it,
//! for a URL may lead to another one than it seems to.

use bytes::Bytes;

use super::declare::messages;

messages! {
    package "quorra";

    /// Which revisions can be read.
    Revisions {
        /// The present one; of v2, its index.
        1 revision: i64,
        2 compact_revision: i64,
    }

    /// A version of a key, or a folder.
    Row {
        /// Of Children: what follows the prefix. A folder's ends with the delimiter.
        1 name: Bytes,
        /// Of Find: the whole key.
        2 key: Bytes,
        3 folder: bool,
        /// Of v2, the modified index.
        4 mod_revision: i64,
        5 version: i64,
        6 lease: i64,
        /// Of the value, in bytes.
        7 size: i64,
        /// When it was made, by the leader's clock.
        8 time: i64,
        /// A user, or the name in a client's certificate.
        9 by: String,
        /// It has ended with its lease.
        10 by_cluster: bool,
        /// Of Children in the past: "changed" or "deleted", if that has happened since.
        11 since: String,
        /// Of History: this revision deleted the key.
        12 deleted: bool,
        /// Of History, if values were asked for.
        13 value: Bytes,
        /// Of v2: when its time to live ends.
        14 expiration: i64,
    }

    ChildrenRequest {
        /// "v3" (the default) or "v2".
        1 tree: String,
        /// Of v2, a directory.
        2 prefix: Bytes,
        /// What ends a folder's name: up to 1,024 bytes, "/" by default. v2 has no other.
        3 delimiter: Bytes,
        /// From the response before.
        4 after: Bytes,
        /// 200 by default, at most 1,000.
        5 limit: i64,
        /// Zero is the present. v2 has no other.
        6 revision: i64,
    }

    ChildrenResponse {
        1 member: String,
        2 header: Option<Revisions>,
        3 rows: Vec<Row>,
        4 more: bool,
        /// Where to go on, if there may be more.
        5 after: Bytes,
    }

    FindRequest {
        1 prefix: Bytes,
        /// Up to 1,024 bytes; no pattern.
        2 text: Bytes,
        /// Look in values instead of names.
        3 in_values: bool,
        /// From the response before.
        4 after: Bytes,
        /// 200 by default, at most 1,000.
        5 limit: i64,
        /// Keys to look at: 10,000 by default, and at most.
        6 max_visited: i64,
    }

    FindResponse {
        1 member: String,
        2 header: Option<Revisions>,
        3 rows: Vec<Row>,
        /// Where to go on; empty at the end.
        4 after: Bytes,
    }

    HistoryRequest {
        1 key: Bytes,
        /// Only versions before this revision; zero is all.
        2 before: i64,
        /// 200 by default, at most 1,000.
        3 limit: i64,
        4 values: bool,
    }

    HistoryResponse {
        1 member: String,
        2 header: Option<Revisions>,
        /// The newest first.
        3 versions: Vec<Row>,
        4 more: bool,
    }

    ChangesRequest {
        1 prefix: Bytes,
        /// The first revision.
        2 from: i64,
        /// How many of its changes to pass over.
        3 told: i64,
        /// The last revision; zero is the present.
        4 to: i64,
        /// 200 by default, at most 1,000.
        5 limit: i64,
    }

    ChangesResponse {
        1 member: String,
        2 header: Option<Revisions>,
        3 changes: Vec<Change>,
        /// The next request's `from`; zero at the end.
        4 next: i64,
        /// And its `told`.
        5 told: i64,
    }

    /// What a revision did to a key; other fields as in a Row.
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
        /// So many points, evenly from the oldest revision to now: 60 by default, 2 to 500.
        1 count: i64,
        /// Or the point so many milliseconds ago.
        2 ago: i64,
        /// Or the point at this time.
        3 at: i64,
    }

    TimesResponse {
        1 member: String,
        2 header: Option<Revisions>,
        /// Without those that were compacted.
        3 points: Vec<Point>,
    }

    /// The newest revision at a time.
    Point {
        1 time: i64,
        2 revision: i64,
        /// The revision came from a snapshot, which has no times: it may have been made later.
        3 undated: bool,
    }

    OverviewRequest {
        /// A response each second, instead of one.
        1 stream: bool,
    }

    OverviewResponse {
        1 member: String,
        /// That member's name.
        2 answers: String,
        /// What its page may do: "read" or "edit".
        3 ui: String,
        /// "good", "warn" or "bad".
        4 level: String,
        /// How the cluster is, in a sentence.
        5 verdict: String,
        /// What that means.
        6 then: String,
        7 term: u64,
        /// A name.
        8 leader: Option<String>,
        9 revision: i64,
        10 members: Vec<Member>,
        11 links: Vec<Link>,
        /// The cluster's ID.
        12 cluster: String,
    }

    /// The figures of a silent member are its last; one that was never heard has none.
    Member {
        1 id: String,
        2 name: String,
        /// "leads", "follows", "learns", "asks" or "silent".
        3 role: String,
        /// For clients.
        4 urls: Vec<String>,
        /// When it fell silent.
        5 since: Option<i64>,
        /// Entries that it has yet to apply. Of a silent member: those committed since, if any.
        6 behind: Option<u64>,
        /// The same in seconds.
        7 late: Option<f64>,
        /// 99 of 100 syncs of its log take fewer milliseconds.
        8 sync: Option<f64>,
        /// Of its data, in bytes.
        9 size: Option<u64>,
        /// The same in percent of its quota.
        10 disk: Option<f64>,
        11 clients: Option<u64>,
        12 watchers: Option<u64>,
        13 version: Option<String>,
        /// A learner's share of the log, 0 to 1.
        14 has: Option<f64>,
    }

    Link {
        /// The names of two members.
        1 between: Vec<String>,
        /// The round trip.
        2 ms: Option<f64>,
        /// Or when it broke.
        3 lost: Option<i64>,
    }

    FindingsRequest {}

    FindingsResponse {
        1 member: String,
        /// This and the verdict as in Overview.
        2 level: String,
        3 verdict: String,
        /// The worst first.
        4 findings: Vec<Finding>,
    }

    Finding {
        /// See `quorractl doctor explain`.
        1 id: String,
        /// "bad", "warn" or "note".
        2 level: String,
        /// A member's name, unless it is about the cluster.
        3 about: Option<String>,
        4 what: String,
        5 evidence: String,
        6 follows: String,
        /// A command that fixes it; empty if there is none.
        7 mend: String,
    }

    TimelineRequest {
        /// Nothing that was over before this time.
        1 since: i64,
        /// Go on with a response each second: what has happened or ended since the one before.
        2 stream: bool,
        /// From a response that left older events out.
        3 before: u64,
    }

    TimelineResponse {
        1 member: String,
        /// How far this member remembers.
        2 from: i64,
        /// Now.
        3 to: i64,
        /// Names.
        4 members: Vec<String>,
        5 terms: Vec<Reign>,
        /// The latest last.
        6 events: Vec<Event>,
        /// What to ask for the older events that did not fit; zero if all did.
        7 before: u64,
    }

    /// A term with a leader.
    Reign {
        1 term: u64,
        2 leader: String,
        3 from: i64,
        /// Now, if it is not over.
        4 to: i64,
        /// Why the one before ended, if that is known.
        5 why: String,
    }

    Event {
        1 time: i64,
        /// The end of one that lasts; now, if it is not over.
        2 to: Option<i64>,
        /// A name.
        3 member: String,
        /// As "vote", "slow" or "away".
        4 kind: String,
        5 text: String,
    }

    SeriesRequest {
        /// From so many milliseconds ago on: 15 minutes by default, at most a day.
        1 ago: i64,
        /// Without the last so many milliseconds.
        2 before: i64,
    }

    SeriesResponse {
        1 member: String,
        /// Between two values, in seconds.
        2 interval: u32,
        3 series: Vec<Plot>,
    }

    Plot {
        1 name: String,
        2 unit: String,
        /// To show behind the point.
        3 digits: u32,
        /// Where the axis ends, if that is known.
        4 top: Option<f64>,
        5 lines: Vec<Line>,
    }

    Line {
        1 label: String,
        /// The latest last.
        2 values: Vec<f64>,
    }

    TopRequest {
        /// Requests by "prefix" (the default), "key" or "client"; or prefixes by "size".
        1 by: String,
        /// Folders of a prefix: 2 by default, at most 32.
        2 depth: i64,
        /// How long requests are counted: 1 to 60.
        3 seconds: i64,
        /// 200 by default; there are at most 256.
        4 limit: i64,
    }

    TopResponse {
        1 member: String,
        /// Operations a second; by size, bytes.
        2 total: f64,
        /// The most operations a second that a name without a counter had.
        3 error: Option<f64>,
        /// The heaviest first.
        4 rows: Vec<Load>,
    }

    /// Of requests, what is counted is told per second.
    Load {
        /// Cut at 512 bytes.
        1 name: Bytes,
        /// Of the total, 0 to 1.
        2 share: f64,
        3 bytes: f64,
        4 writes: Option<f64>,
        5 reads: Option<f64>,
        /// How far writes and reads together may be off.
        6 error: Option<f64>,
        7 watchers: Option<u64>,
        /// By size.
        8 keys: Option<u64>,
    }
}
