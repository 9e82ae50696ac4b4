//! Generates `docs/reference/limits.md`, with each value taken from the constant that sets it.

use quorra_core::limits::*;
use quorra_net::http::Limits;

use super::generated_page;
use super::values::{count, duration, integer, size};

/// What is limited, the value, and what happens beyond it.
type Row = (&'static str, String, String);

fn row(limit: &'static str, value: impl Into<String>, beyond: impl Into<String>) -> Row {
    (limit, value.into(), beyond.into())
}

const INTRODUCTION: &str = "\
A limit applies to each member, and is fixed unless a [flag](configuration.md) is named. A message in the last
column is the error that the request gets. After `too many requests`, retry later.
";

const LARGE_RESPONSES: &str = "net/src/http2/connection/large.rs";
const TOO_MANY_REQUESTS: &str = "`etcdserver: too many requests`.";
const TOO_MANY_OPERATIONS: &str = "`etcdserver: too many operations in txn request`.";

fn storage() -> Vec<Row> {
    vec![
        row(
            "Resident memory (`--memory-limit`)",
            "80% of the memory of the host or cgroup, less the \
             [cleanup reserve](../runbooks/memory-limit.md#the-cleanup-reserve)",
            format!(
                "The cluster [rejects writes that add data](../runbooks/memory-limit.md). The member \
                 at its limit also rejects new watches, and accepts at most {} client \
                 connections.",
                count(integer("net/src/host/unauthenticated_peers.rs", "CONNECTIONS_WHEN_SHORT"))
            ),
        ),
        row(
            "Size of the v3 data, including history (`--quota-backend-bytes`)",
            size(QUOTA_BYTES_DEFAULT),
            "The [NOSPACE alarm](../runbooks/nospace.md) is raised, and writes that add data fail.",
        ),
        row(
            "Free disk space",
            format!("At least the size of the data plus {}", size(DISK_RESERVE_BYTES)),
            "With less, there is no room for the next snapshot file. Writes that add data fail \
             with `database space exceeded` (v2: `etcdserver: no space`), and deletes still work \
             (but on a btrfs that is completely full, the member exits). \
             The space of deleted data is freed soon, also after a restart. Writes resume by \
             themselves.",
        ),
        row(
            "WAL written since the last snapshot file",
            format!(
                "{}, and enough to [slow a restart by half](../performance.md#when-a-snapshot-is-written)",
                size(CHECKPOINT_LOG_BYTES_MIN)
            ),
            "The member writes a new snapshot file, and deletes the files that it no longer needs.",
        ),
        row(
            "Log kept for a lagging follower (`--snapshot-count`)",
            format!(
                "The number of entries that the flag sets, and at most 1/32 of the memory limit \
                 (between 4 MiB and {})",
                size(LOG_TAIL_BYTES_MAX)
            ),
            "A follower that lags further can be sent a snapshot instead.",
        ),
        row("Alarms of one type", count(ALARMS_MAX), "Further alarms are ignored."),
        row(
            "Other histories that a member remembers",
            quorra_net::arbitration::DISPUTES_MAX.to_string(),
            "It forgets the oldest one that has yielded to it.",
        ),
        row(
            "States that repairs have set aside",
            format!(
                "{SET_ASIDE_STATES_MAX}, each at most the size of the member's WAL and snapshot files"
            ),
            "The member does not [repair itself](data-directory.md#self-repair) again until you \
             delete one. None is ever deleted automatically.",
        ),
        row(
            "[Precautionary copies](data-directory.md#set-aside-states) besides those",
            PRECAUTIONARY_COPIES_MAX.to_string(),
            "The member deletes the oldest.",
        ),
    ]
}

fn requests() -> Vec<Row> {
    vec![
        row(
            "Size of a write (`--max-request-bytes`)",
            format!(
                "{} by default, and at most {}",
                size(REQUEST_BYTES_DEFAULT),
                size(REQUEST_BYTES_MAX)
            ),
            "`etcdserver: request is too large`.",
        ),
        row(
            "Size of any gRPC request",
            format!("`--max-request-bytes` plus {}", size(REQUEST_OVERHEAD_BYTES)),
            "`grpc: received message larger than max`. The body of a JSON \
             request may be half as large again.",
        ),
        row(
            "Time until a request is committed",
            format!(
                "{} plus twice `--election-timeout`",
                duration("core/src/replica/clients/proposals.rs", "REQUEST_TIME")
            ),
            "`etcdserver: request timed out`. A write may still be applied \
             later.",
        ),
        row(
            "Comparisons or operations in one list of a transaction (`--max-txn-ops`)",
            count(TXN_OPS_MAX),
            TOO_MANY_OPERATIONS,
        ),
        row(
            "Comparisons and operations of a transaction, including nested ones",
            format!(
                "{} or three times `--max-txn-ops`, whichever is larger",
                count(TXN_OPS_IN_ALL_MAX)
            ),
            TOO_MANY_OPERATIONS,
        ),
        row("Nesting depth of transactions", count(TXN_DEPTH_MAX), TOO_MANY_OPERATIONS),
        row(
            "Keys in the response to one transaction",
            "Depends on the other large responses in progress",
            "A transaction whose ranges return many millions of keys can fail with `etcdserver: \
             the response is too large`. Its writes are still applied.",
        ),
        row(
            "TTL of a lease",
            format!("{} s", count(integer("net/src/api/v3/lease.rs", "TTL_MAX"))),
            "`etcdserver: too large lease TTL`. A TTL below 1.5 times \
             `--election-timeout` is raised to that time, rounded up to seconds.",
        ),
        row(
            "Messages in the body of one JSON request",
            count(integer("net/src/json/mod.rs", "DOCUMENTS_MAX")),
            "The request is rejected.",
        ),
    ]
}

fn load() -> Vec<Row> {
    vec![
        row("Pending requests", count(REQUESTS_PENDING_MAX), TOO_MANY_REQUESTS),
        row("Size of all pending writes", size(WAITING_BYTES_MAX), TOO_MANY_REQUESTS),
        row(
            "Writes on their way from a follower to the leader",
            format!(
                "1/64 of the memory limit, from {} to {}; and as much for writes of up to {}",
                size(FORWARDED_BYTES_MIN),
                size(FORWARDED_BYTES_MAX),
                size(SMALL_COMMAND_BYTES_MAX)
            ),
            "Further writes wait at the follower.",
        ),
        row(
            "Refused reads that a member remembers while it is cut off",
            count(REQUESTS_PENDING_MAX),
            "Further reads are refused only after the request timeout.",
        ),
        row("Uncommitted entries at the leader", size(UNCOMMITTED_BYTES_MAX), TOO_MANY_REQUESTS),
        row(
            "Values that pending puts with `ignore_value` copy",
            size(COPIED_BYTES_MAX),
            format!("{TOO_MANY_REQUESTS} One request that exceeds the limit alone is too large."),
        ),
        row(
            "Pending reads of large ranges",
            format!(
                "{} requests, or {} ranges in transactions. The client with the most gives way",
                count(LONG_READS_MAX),
                count(LONG_READS_WITHIN_MAX)
            ),
            TOO_MANY_REQUESTS,
        ),
        row(
            "Pending writes that compare large ranges",
            format!("{}, half of them for one client", count(LONG_READS_MAX)),
            TOO_MANY_REQUESTS,
        ),
        row(
            "Unread large responses on one HTTP/2 connection",
            format!(
                "{}, or {} beyond the first {}, each for lists, gets, transactions, writes and other calls",
                count(integer(LARGE_RESPONSES, "LARGE_ANSWERS_MAX")),
                size(integer(LARGE_RESPONSES, "PARKED_BYTES_MAX")),
                count(integer(LARGE_RESPONSES, "SENT_MAX")),
            ),
            "Further calls of that kind wait. The other kinds pass.",
        ),
        row(
            "Client limits",
            format!(
                "{}, each for an identity of up to {}",
                count(CLIENT_LIMITS_MAX),
                size(IDENTITY_BYTES_MAX)
            ),
            "`limit set` fails. A client's longer name is cut.",
        ),
        row(
            "Requests that a client limit delays",
            format!(
                "{} for an identity, {} in all, {} each",
                count(DELAYED_REQUESTS_MAX),
                size(DELAYED_BYTES_MAX),
                duration("net/src/host/throttle.rs", "DELAY_MAX")
            ),
            TOO_MANY_REQUESTS,
        ),
        row(
            "Audit records that wait to be written",
            size(AUDIT_QUEUE_BYTES_MAX),
            "Records are dropped and counted, and a record marks the gap.",
        ),
        row(
            "Duration of one event-loop step",
            format!(
                "{} (a target, not enforced)",
                duration("net/src/statistics/steps.rs", "LONGEST")
            ),
            format!(
                "All other requests wait. `quorra_steps_slow_total` counts such stalls, \
                 `quorra_step_longest_seconds` has the longest, and those of {} or more are \
                 logged. A request is decoded in one step, so a very large one causes a stall.",
                duration("server/src/reactor/meter.rs", "WARNING_DURATION")
            ),
        ),
    ]
}

fn connections() -> Vec<Row> {
    let http1 = |name| duration("net/src/http1/mod.rs", name);
    vec![
        row(
            "Client connections",
            format!(
                "The open file limit minus {}",
                integer("server/src/system/descriptors.rs", "RESERVED")
            ),
            "New connections are closed. At startup the member raises its open file limit to the \
             hard limit.",
        ),
        row(
            "Streams on one HTTP/2 connection (`--max-concurrent-streams`)",
            format!("At most {}", count(STREAMS_MAX)),
            "Further streams are refused. gRPC clients wait for a free stream.",
        ),
        row(
            "Incomplete requests and unread responses of all clients",
            size(CONNECTIONS_BYTES_MAX),
            "Clients wait for buffer space, and connections that hold memory without making \
             progress are closed.",
        ),
        row(
            "Incomplete requests on one HTTP/2 connection",
            format!(
                "{}, and always room for the largest request",
                size(integer("net/src/http2/connection.rs", "HELD_BYTES_MAX"))
            ),
            TOO_MANY_REQUESTS,
        ),
        row(
            "Time for which a client reads none of its pending responses",
            duration("net/src/clients/connection.rs", "STALL_MAX"),
            "The connection is closed, or the call canceled. An idle connection has no time limit.",
        ),
        row(
            "Header of an HTTP/1 request",
            format!(
                "{} and {} fields",
                size(Limits::new(REQUEST_BYTES_DEFAULT).head_bytes),
                count(integer("net/src/http1/head.rs", "FIELDS_MAX"))
            ),
            "Status 431.",
        ),
        row(
            "Time to send an HTTP/1 request",
            format!(
                "{} for the header, and {} for the body with pauses of at most {}",
                http1("HEAD_TIMEOUT"),
                http1("BODY_TIMEOUT"),
                http1("BODY_PAUSE_MAX")
            ),
            "Status 408.",
        ),
        row(
            "Work to verify a certificate chain",
            format!(
                "{} possible issuers, and {} comparisons of names and policies",
                count(integer("server/src/transport/tls/x509/chain.rs", "CANDIDATES_MAX")),
                count(integer("server/src/transport/tls/x509/chain.rs", "COMPARISONS_MAX"))
            ),
            format!(
                "The handshake fails. The log has at most {} of the reason for any refusal.",
                size(integer("server/src/transport/tls/reason.rs", "REASON_BYTES_MAX"))
            ),
        ),
        row(
            "Time for a TLS handshake",
            duration("server/src/reactor/handshakes.rs", "HANDSHAKE_TIME_MAX"),
            format!(
                "The connection is closed. While too many handshakes are in progress, idle \
                 connections and handshakes that take more than {} are closed too.",
                duration("server/src/reactor/handshakes.rs", "PLACE_TIME_MIN")
            ),
        ),
        row(
            "Keepalive pings of a gRPC client (`--grpc-keepalive-min-time`)",
            format!(
                "{} pings that come too early",
                integer("net/src/http2/keepalive.rs", "STRIKES_MAX")
            ),
            "A connection without TLS is closed with `too_many_pings`.",
        ),
    ]
}

fn watches() -> Vec<Row> {
    vec![
        row(
            "Memory of all watches",
            format!("{}, enough for more than 100,000 watches", size(OPEN_CALLS_BYTES_MAX)),
            "The connections with the most or largest watches are closed, the newest first.",
        ),
        row(
            "One response of a v3 watch that is catching up",
            format!(
                "At most {} revisions",
                count(integer("net/src/api/v3/watch/reading.rs", "REVISIONS_MAX"))
            ),
            "The events are sent in several responses, which can be shorter than etcd's. No event \
             is lost unless its revision is compacted first.",
        ),
        row(
            "Revisions that v3 watches still receive after a compaction or a snapshot installation",
            format!(
                "{} after {}; at the memory limit, none after {}. Keys outside the watched range count too",
                size(integer("net/src/api/kept_revisions.rs", "BYTES_MAX")),
                duration("net/src/api/kept_revisions.rs", "GRACE"),
                duration("net/src/api/kept_revisions.rs", "SHORT_GRACE")
            ),
            "The streams that receive the largest one fail, with all their watches.",
        ),
        row(
            "Events of one revision for a gRPC watch without `fragment`",
            format!(
                "Less than {}, as in etcd",
                size(integer("net/src/api/v3/watch/large.rs", "MESSAGE_BYTES_LIMIT"))
            ),
            "The stream fails with `trying to send message larger than max`.",
        ),
        row(
            "v2 events that wait for slow clients",
            format!(
                "{}, with each event counted once however many watch it",
                size(BACKLOG_BYTES_MAX)
            ),
            "The connections that have the most left to read are closed.",
        ),
        row(
            "Client buffers, and v2 events that wait, at the memory limit",
            format!(
                "{} each, after {}",
                size(integer("net/src/host/crowd.rs", "SHORT_BYTES_MAX")),
                duration("net/src/host/shortage.rs", "GRACE")
            ),
            "Stalled connections, and those with the most v2 events left to read, are closed.",
        ),
        row(
            "v2 events that wait for one slow client",
            count(integer("net/src/api/v2/watcher.rs", "WAITING_MAX")),
            "The connection is closed.",
        ),
        row(
            "v2 events that the member has not sent yet, when writes outpace it",
            format!(
                "{} per watch, but only once all such events together take {}",
                count(V2_WATCHER_EVENTS),
                size(V2_QUEUED_BYTES_MAX)
            ),
            "The stream is closed, whereas etcd leaves it open and silent. The client must catch \
             up with long polls: as in etcd, a stream with a past `waitIndex` returns only one \
             event.",
        ),
        row(
            "v2 event history",
            format!(
                "{} events or {}, whichever is less; {} at the memory limit, and 1/32 of that limit \
                 during a restart",
                count(V2_HISTORY_EVENTS),
                size(V2_HISTORY_BYTES_MAX),
                size(V2_SHORT_HISTORY_BYTES_MAX)
            ),
            "A watch from an older index fails with error code 401, `The event in requested index \
             is outdated and cleared`.",
        ),
        row(
            "v2 event in one HTTP chunk",
            size(integer("net/src/api/v2/quotation.rs", "LONG_BYTES")),
            "The event can arrive in several chunks.",
        ),
    ]
}

fn v2() -> Vec<Row> {
    vec![
        row("Body of a request", size(V2_BODY_BYTES_MAX), "The request is rejected."),
        row(
            "Fields of a query or form",
            count(integer("net/src/api/v2/form.rs", "FIELDS_MAX")),
            "`number of URL query parameters exceeded limit`.",
        ),
        row("Components of a key", count(V2_PATH_DEPTH_MAX), "`key has too many components`."),
        row(
            "Keys that change while clients read large directory listings",
            size(V2_PREIMAGES_BYTES_MAX),
            "The oldest listing is aborted.",
        ),
        row(
            "Size of a cluster at the discovery service",
            format!("{} members", count(DISCOVERY_SIZE_MAX)),
            "No token is created.",
        ),
        row(
            "Data of one discovery token",
            size(DISCOVERY_TOKEN_BYTES_MAX),
            "A registration fails with status 403, `the discovery token is full`.",
        ),
        row(
            "Data of all discovery tokens",
            size(DISCOVERY_REGISTRY_BYTES_MAX),
            "New tokens and registrations fail with status 503. Delete old tokens under \
             `/v2/keys/_etcd/registry`.",
        ),
        row(
            "Requests in flight at a v2 proxy",
            format!("{}, and as many as it may have client connections", size(WAITING_BYTES_MAX)),
            "Status 503.",
        ),
        row(
            "v2 proxies that one request passes",
            count(integer("net/src/proxy/front.rs", "HOPS_MAX")),
            "Status 502, `forwarding loop`.",
        ),
    ]
}

fn authentication() -> Vec<Row> {
    let author = |name| size(integer("core/src/store/v3/author.rs", name));
    vec![
        row(
            "All v3 users and roles",
            size(V3_AUTH_BYTES_MAX),
            "The change fails with `etcdserver: mvcc: database space exceeded`.",
        ),
        row("All v2 users and roles", size(V2_AUTH_BYTES_MAX), "The change is rejected."),
        row(
            "Roles or paths in one list of a v2 request",
            count(integer("net/src/api/v2/auth/body.rs", "NAMES_MAX")),
            "The request is rejected.",
        ),
        row(
            "List of all v2 users with their roles",
            size(integer("net/src/api/v2/auth/print.rs", "LISTING_BYTES_MAX")),
            "Status 500. Get the users one at a time.",
        ),
        row(
            "Length of a v3 password",
            size(integer("net/src/api/v3/auth.rs", "BCRYPT_BYTES_MAX")),
            "Setting it fails with `bcrypt: password length exceeds 72 bytes`.",
        ),
        row(
            "Password checks",
            format!(
                "{PASSWORD_JOBS_MAX} at a time, and {} waiting",
                count(integer("core/src/replica/clients/credentials/queue.rs", "WAITING_MAX"))
            ),
            TOO_MANY_REQUESTS,
        ),
        row(
            "Simple tokens",
            count(integer("core/src/replica/clients/sessions.rs", "TOKENS_MAX")),
            "A token of a user who has many is invalidated. Its client must log in again.",
        ),
        row(
            "Length of a token",
            size(integer("net/src/api/v3/authorization.rs", "TOKEN_BYTES_MAX")),
            "The token is not accepted.",
        ),
        row(
            "User names that `quorractl history` records",
            format!(
                "{} each, and {} in total",
                author("NAME_BYTES_MAX"),
                author("NAMES_BYTES_MAX")
            ),
            "The write succeeds, but the name of its user is not recorded.",
        ),
    ]
}

fn operations() -> Vec<Row> {
    let (pins, urls) = ("core/src/store/v3/pins.rs", "net/src/api/peer_urls.rs");
    vec![
        row(
            "Peer URLs of one member",
            format!(
                "{}, of {} each",
                integer(urls, "URLS_MAX"),
                size(integer(urls, "URL_BYTES_MAX"))
            ),
            "The membership change is rejected.",
        ),
        row(
            "Silence on a peer connection",
            duration("net/src/peer/links/channel.rs", "SILENCE_MAX"),
            "The connection is closed and opened again.",
        ),
        row(
            "Speed of `snapshot save` while a compaction waits for it",
            format!(
                "At least {} every {}",
                size(integer("net/src/api/v3/snapshot.rs", "TAKEN_BYTES_MIN")),
                duration(pins, "PIN_TIME")
            ),
            format!(
                "A snapshot download blocks compaction, so a slower one is aborted. It is also \
                 aborted if the data has grown by half plus {} since it started.",
                size(integer(pins, "GROWN_BYTES_MAX"))
            ),
        ),
        row(
            "v2 keys that change during `snapshot save`",
            size(V2_SNAPSHOT_PREIMAGES_BYTES_MAX),
            "The download is aborted.",
        ),
        row(
            "WAL that is kept for an unreachable backup target",
            "`--backup-spool`".to_owned(),
            "The backup gets a gap, and continues with a full backup.",
        ),
        row(
            "Average rate at which the leader verifies its backup",
            format!("{}/s", size(BACKUP_VERIFY_BYTES_PER_SECOND as usize)),
            "A verification takes longer than `--backup-verify-every`.",
        ),
        row(
            "Time for the last upload of a member that stops",
            format!("{BACKUP_STOP_SECONDS} s"),
            "The member exits. The next leader uploads the rest.",
        ),
        row(
            "Time for which a silent source suspends the expiry of imported leases",
            format!("{} minutes", IMPORT_GRACE_SECONDS / 60),
            "They get one more TTL, and then expire unless they are renewed in this cluster.",
        ),
        row(
            "Slipped keys, and renewed leases, that `import status` lists",
            format!("{IMPORT_LISTED_MAX} each"),
            "Further ones are not listed.",
        ),
        row(
            "Rows in one response of the diagnostics API",
            count(integer("net/src/api/v3/insight/mod.rs", "ROWS_MAX")),
            "A larger limit in the request is reduced to this number.",
        ),
        row(
            "Open streams of the diagnostics API",
            count(integer("net/src/api/v3/insight/mod.rs", "STREAMS_MAX")),
            "Further streams fail with `ResourceExhausted`.",
        ),
        row(
            "Concurrent `MemberSeries` requests for other members",
            count(integer("net/src/statistics/survey.rs", "SINGLE_PEER_MAX")),
            "Further requests fail with `ResourceExhausted`.",
        ),
        row(
            "Spans that wait for the trace collector",
            count(integer("server/src/telemetry/otlp.rs", "QUEUE_SPANS_MAX")),
            "Further spans are dropped, and their number is logged.",
        ),
    ]
}

fn http_api() -> Vec<Row> {
    let constant = |file, name| integer(&format!("net/src/api/v3/http_api/{file}.rs"), name);
    vec![
        row("`timeout` of a wait; `ttl`", "24 hours; 10 years", "HTTP 400."),
        row("ETags in one condition", count(constant("conditions", "TAGS_MAX")), "HTTP 400."),
        row(
            "Record of an instance",
            size(integer("net/src/catalog/record.rs", "RECORD_BYTES_MAX")),
            "HTTP 413. Lists skip a larger record.",
        ),
        row(
            "Characters in the reason of an instance's state",
            count(integer("net/src/catalog/status.rs", "REASON_CHARACTERS_MAX")),
            "The reason is shortened.",
        ),
        row(
            "Invalid records in a list of services",
            count(constant("service_list", "SKIPPED_MAX")),
            "Further ones are only counted.",
        ),
        row(
            "Records in the dashboard's Services view",
            count(constant("parse", "DASHBOARD_RECORDS_MAX")),
            "The view asks for the name of a service.",
        ),
    ]
}

#[test]
fn the_reference_page_is_current() {
    let sections = [
        ("Memory, quota and disk", storage()),
        ("Requests", requests()),
        ("Load", load()),
        ("Connections", connections()),
        ("Watches", watches()),
        ("HTTP API", http_api()),
        ("v2 API, discovery service and proxy", v2()),
        ("Authentication", authentication()),
        ("Members, backups and diagnostics", operations()),
    ];
    let buffers = size(CONNECTIONS_BYTES_MAX + OPEN_CALLS_BYTES_MAX + BACKLOG_BYTES_MAX);
    let mut body = format!(
        "{INTRODUCTION}\n\
         When you size a member, add {buffers} of memory for client buffers, watches and queued \
         v2 events.\n"
    );
    for (heading, rows) in sections {
        body += &format!("\n## {heading}\n\nLimit | Value | What happens beyond it\n---|---|---\n");
        body.extend(
            rows.iter().map(|(limit, value, beyond)| format!("{limit} | {value} | {beyond}\n")),
        );
    }
    let source = "the code's constants by server/tests/end_to_end/reference/limits.rs";
    generated_page::assert_current("limits.md", "Limits reference", source, &body);
}
