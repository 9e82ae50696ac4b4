//! Size and count limits, with compile-time checks of how they relate.
//!
//! Anything that a client or peer can make grow has a limit. A full queue causes an error response or
//! backpressure on the socket, never more memory use. A *turn* is one iteration of the event loop.
//!
//! A *slice* is the part of a long operation that runs in one turn. A *checkpoint* is a Raft snapshot on
//! disk. An *import* copies a running etcd cluster, its *source*.

/// The default of `--max-request-bytes`: the largest encoded write (etcd: 1.5 MiB).
pub const REQUEST_BYTES_DEFAULT: usize = 1_572_864;
/// What gRPC adds to the request limit before it refuses a message (etcd: 512 KiB).
pub const REQUEST_OVERHEAD_BYTES: usize = 524_288;
/// The largest `--max-request-bytes` that is accepted.
pub const REQUEST_BYTES_MAX: usize = 64 << 20;
/// The largest body of a v2 form (etcd: 10 MiB).
pub const V2_BODY_BYTES_MAX: usize = 10 << 20;
/// The largest payload of one log entry.
pub const ENTRY_BYTES_MAX: usize = 80 << 20;
/// The largest append message: one entry of any allowed size, or many small ones.
pub const APPEND_BYTES_MAX: usize = ENTRY_BYTES_MAX + 1024;
/// Entries are batched into one append message up to this size. A larger entry is sent alone.
pub const APPEND_BYTES_TARGET: usize = 1 << 20;
/// The in-memory tail of the log, in payload bytes; older entries are read from disk.
pub const LOG_TAIL_BYTES_MAX: usize = 64 << 20;
/// The size of uncommitted entries above which a leader rejects proposals.
pub const UNCOMMITTED_BYTES_MAX: usize = 128 << 20;
/// Append messages in flight to one follower.
pub const INFLIGHT_MESSAGES_MAX: usize = 256;
/// Append bytes in flight to one follower.
pub const INFLIGHT_BYTES_MAX: usize = 16 << 20;
/// How far one message may raise a member's term without further checks. Exhausting the range of terms
/// in such steps takes an infeasible number of messages.
pub const TERM_STEP_MAX: u64 = 1 << 16;
/// How far a plausible message may raise a member's term, once per election timeout. No real series of
/// elections gets this far, and exhausting the range of terms in such jumps takes weeks.
pub const TERM_LEAP_MAX: u64 = 1 << 40;
/// The size of a WAL segment. Tests use far smaller ones.
pub const SEGMENT_BYTES: u64 = 64 << 20;
/// How much WAL space is preallocated ahead of the writer.
pub const ZEROS_AHEAD_BYTES: u64 = 4 << 20;
/// The free disk space required in addition to room for a checkpoint. Below it, writes that add data
/// are rejected. Deletes and new WAL segments use the reserve until a checkpoint frees space.
pub const DISK_RESERVE_BYTES: u64 = 4 * ZEROS_AHEAD_BYTES;
/// A checkpoint is not due until it would free this many bytes of log and deleted data.
pub const CHECKPOINT_LOG_BYTES_MIN: u64 = 256 << 20;
/// A chunk of a checkpoint is closed when it holds this much.
pub const CHECKPOINT_CHUNK_BYTES: usize = 1 << 20;
/// The largest item of a checkpoint: an event of the v2 history, which may hold the paths and values of
/// two log entries.
pub const CHECKPOINT_ITEM_BYTES_MAX: usize = 2 * ENTRY_BYTES_MAX + 1024;
/// The largest chunk of a checkpoint: the item that fills it may be the largest one.
pub const CHECKPOINT_CHUNK_BYTES_MAX: usize = CHECKPOINT_CHUNK_BYTES + CHECKPOINT_ITEM_BYTES_MAX;
/// One part of a snapshot on its way to a follower: small enough to cross a slow link in time.
pub const SNAPSHOT_PART_BYTES: usize = 128 << 10;
/// Entries that are applied in one turn of the driver's loop.
pub const APPLY_ENTRIES_PER_TURN: usize = 1_024;
/// Payload bytes that are applied in one turn of the driver's loop.
pub const APPLY_BYTES_PER_TURN: usize = 1 << 20;
/// Keys that v3 writes change, or look at, in one turn of the driver's loop.
pub const APPLY_KEYS_PER_TURN: u64 = 4_096;
/// Directories that v2 writes traverse or create, plus watchers that they check, in one turn.
pub const APPLY_DIRECTORIES_PER_TURN: usize = 4_096;
/// Keys that short reads (those not split into slices) may visit in one turn, once their read index is
/// applied. The last read may exceed the limit.
pub const READ_KEYS_PER_TURN: u64 = 4_000;
/// Keys that one slice of long work visits.
pub const SLICE_KEYS: usize = 1_000;
/// The v3 store frees partly used memory blocks by moving their live records out. This limits the emptied
/// blocks that readers still keep alive.
///
/// Above it, records are moved only out of blocks that are more than half garbage.
pub(crate) const HELD_BLOCKS_BYTES_MAX: usize = 64 << 20;
/// Large deletes in progress in the v3 store. A further one waits.
pub const REMOVALS_PENDING_MAX: usize = 16;
/// Revocations of expired leases in flight at once. The others wait, so that mass expiry does not delay
/// client requests.
pub const LEASES_REVOKED_AT_ONCE: usize = 256;
/// The commands of this member's clients that wait for their outcome, in bytes.
pub const WAITING_BYTES_MAX: usize = 256 << 20;
/// The size of commands being forwarded to the leader at once. Small and large commands each have this
/// limit.
pub const FORWARDED_BYTES_MAX: usize = 8 << 20;
/// The lowest value to which a small memory limit reduces `FORWARDED_BYTES_MAX`.
pub const FORWARDED_BYTES_MIN: usize = 4 << 20;
/// A forwarded command up to this size uses the heartbeat connection. It is too small to delay
/// heartbeats.
pub const SMALL_COMMAND_BYTES_MAX: usize = 4 << 10;
/// The total size of existing values that pending puts with `ignore_value` copy. The largest possible
/// value fits.
pub const COPIED_BYTES_MAX: usize = REQUEST_BYTES_MAX;
/// Requests that wait in the replica for their outcome.
pub const REQUESTS_PENDING_MAX: usize = 65_536;
/// Reads of many keys that are queued or in progress. It is below `REQUESTS_PENDING_MAX`, to leave room
/// for other requests.
pub const LONG_READS_MAX: usize = 4_096;
/// Reads of many keys that are pending inside transactions. One transaction may have thousands. At the limit,
/// further transactions that read are refused.
pub const LONG_READS_WITHIN_MAX: usize = 65_536;
/// The total size of incomplete requests and unread responses on all client connections. A slow
/// connection that holds much of it while others wait is closed.
pub const CONNECTIONS_BYTES_MAX: usize = 128 << 20;
/// The memory of all long-lived calls, such as watches. It is enough for more than 100,000 of them.
/// Above it, clients that hold more than their share are disconnected.
pub const OPEN_CALLS_BYTES_MAX: usize = 128 << 20;
/// The size of v2 events that wait for room in their watchers' connections, each event counted once.
/// Above it, the watchers with the largest backlog are dropped.
pub const BACKLOG_BYTES_MAX: usize = 128 << 20;
/// The size of the events sent to v2 watchers in one turn. An event counts once for each watcher.
pub const WATCHED_BYTES_PER_TURN: usize = 1 << 20;
/// The most operations in one list of a transaction (etcd: `--max-txn-ops`).
pub const TXN_OPS_MAX: usize = 128;
/// The most operations and comparisons in a transaction, including nested ones. They run without
/// yielding, and `--max-txn-ops` alone would allow a million.
pub const TXN_OPS_IN_ALL_MAX: usize = 4_096;
/// The most old states that one data directory keeps under `set-aside/`.
///
/// A member moves its damaged or diverged state there when it repairs itself from its peers. At the limit,
/// the next repair waits for the operator.
pub const SET_ASIDE_STATES_MAX: usize = 3;
/// The most additional states kept under `set-aside/` as a precaution, without proof that they hold lost
/// writes. At the limit, a new one replaces the oldest.
pub const PRECAUTIONARY_COPIES_MAX: usize = 2;
/// The most client identities for which a limit can be configured.
pub const CLIENT_LIMITS_MAX: usize = 1_000;

/// A longer client identity is truncated to this length.
pub const IDENTITY_BYTES_MAX: usize = 512;

/// The most requests of one client identity that a member delays to enforce that client's limit.
pub const DELAYED_REQUESTS_MAX: usize = 2_048;

/// The total size of the requests that a member delays to enforce client limits. One identity may use half of
/// it.
pub const DELAYED_BYTES_MAX: usize = 32 << 20;

/// Audit records that wait to be written. Further ones are dropped and counted.
pub const AUDIT_QUEUE_BYTES_MAX: usize = 8 << 20;

/// The most active alarms of one kind. Further ones are ignored.
pub const ALARMS_MAX: usize = 1_000;
/// Streams of one HTTP/2 connection at once, however many `--max-concurrent-streams` allows.
pub const STREAMS_MAX: u32 = 16_384;
/// How deep transactions may nest.
pub const TXN_DEPTH_MAX: usize = 16;
/// How many components a v2 path may have.
pub const V2_PATH_DEPTH_MAX: usize = 1_000;
/// The total size of v2 users and roles. A checkpoint copies them in a single step.
pub const V2_AUTH_BYTES_MAX: usize = 4 << 20;
/// The total size of v3 users and roles. A checkpoint copies them in a single step.
pub const V3_AUTH_BYTES_MAX: usize = 4 << 20;
/// A v2 response that may exceed this size is streamed at the pace of the client.
pub const V2_WHOLE_ANSWER_BYTES_MAX: usize = 32 << 10;
/// The size of old versions of v2 nodes that are kept for streamed responses. Above it, the oldest
/// response is aborted.
pub const V2_PREIMAGES_BYTES_MAX: usize = 64 << 20;
/// The size of old versions of v2 nodes kept for a snapshot in progress. Above it, the snapshot is
/// aborted. With its buffers and its copies of users and roles, a snapshot stays within 32 MB.
pub const V2_SNAPSHOT_PREIMAGES_BYTES_MAX: usize = 16 << 20;
/// Passwords that are hashed concurrently. This is enough for interactive logins, and leaves the other
/// CPUs to the event loop and the disk threads.
pub const PASSWORD_JOBS_MAX: usize = 2;
/// Events that the v2 history keeps (etcd).
pub const V2_HISTORY_EVENTS: usize = 1_000;
/// The total size of keys and values in the v2 history. With large events, a watch cannot start as far
/// back.
pub const V2_HISTORY_BYTES_MAX: usize = 256 << 20;
/// The size of the v2 history while a member is short of memory. The history holds deleted values, so
/// deletes would otherwise free nothing.
pub const V2_SHORT_HISTORY_BYTES_MAX: usize = 4 << 20;
/// Events that may wait for one v2 watcher in any case (etcd).
pub const V2_WATCHER_EVENTS: usize = 100;
/// A v2 watcher may queue more than `V2_WATCHER_EVENTS` while all queues together stay within this
/// size, because one turn can apply far more writes. An event counts once for each watcher.
pub const V2_QUEUED_BYTES_MAX: usize = 64 << 20;
/// The largest cluster size of a discovery token.
pub const DISCOVERY_SIZE_MAX: usize = 1_000;
/// The data stored under one discovery token. The registrations of the largest cluster fit.
pub const DISCOVERY_TOKEN_BYTES_MAX: u64 = 1 << 20;
/// The data stored under all discovery tokens. Above it, new tokens and registrations are rejected.
pub const DISCOVERY_REGISTRY_BYTES_MAX: u64 = 64 << 20;
/// A backup's file of log entries is closed when it holds this many bytes.
pub const BACKUP_PIECE_BYTES: usize = 4 << 20;
/// The highest average rate at which a leader reads its backup to verify it.
pub const BACKUP_VERIFY_BYTES_PER_SECOND: u64 = 16 << 20;
/// How long a member that stops may take to upload the rest of its log.
pub const BACKUP_STOP_SECONDS: u64 = 5;
/// An import copies changes in batches. A batch ends at the first revision boundary after this many bytes.
pub const IMPORT_STEP_BYTES: usize = 512 << 10;
/// How long imported leases are kept from expiring while the source of a finished import is
/// unreachable.
pub const IMPORT_GRACE_SECONDS: u64 = 600;
/// How many leases are read in one check of the source of a finished import.
pub const IMPORT_LEASES_PER_CHECK: usize = 2_048;
/// The most keys, and the most leases, that the status of an import lists as written or renewed at the source
/// after the source was made read-only.
pub const IMPORT_LISTED_MAX: usize = 100;
/// The default of `--quota-backend-bytes` (etcd: 2 GiB).
pub const QUOTA_BYTES_DEFAULT: u64 = 2 << 30;

const _: () = assert!(REQUEST_BYTES_DEFAULT <= REQUEST_BYTES_MAX);
const _: () = assert!(REQUEST_BYTES_MAX + REQUEST_OVERHEAD_BYTES < ENTRY_BYTES_MAX);
const _: () = assert!(V2_BODY_BYTES_MAX < ENTRY_BYTES_MAX);
const _: () = assert!(V2_BODY_BYTES_MAX < CONNECTIONS_BYTES_MAX);
const _: () = assert!(V2_BODY_BYTES_MAX < V2_SNAPSHOT_PREIMAGES_BYTES_MAX);
const _: () = assert!(V2_SNAPSHOT_PREIMAGES_BYTES_MAX <= V2_PREIMAGES_BYTES_MAX);
const _: () = assert!(LONG_READS_MAX < REQUESTS_PENDING_MAX);
const _: () = assert!(TERM_STEP_MAX < TERM_LEAP_MAX);
const _: () = assert!(ENTRY_BYTES_MAX < APPEND_BYTES_MAX);
const _: () = assert!(APPEND_BYTES_TARGET < INFLIGHT_BYTES_MAX);
const _: () = assert!(ENTRY_BYTES_MAX < UNCOMMITTED_BYTES_MAX);
const _: () = assert!(UNCOMMITTED_BYTES_MAX <= WAITING_BYTES_MAX);
const _: () = assert!(ZEROS_AHEAD_BYTES < SEGMENT_BYTES);
const _: () = assert!(2 * ENTRY_BYTES_MAX < CHECKPOINT_ITEM_BYTES_MAX);
const _: () = assert!(V2_AUTH_BYTES_MAX < CHECKPOINT_ITEM_BYTES_MAX);
const _: () = assert!(V3_AUTH_BYTES_MAX < CHECKPOINT_ITEM_BYTES_MAX);
const _: () =
    assert!(CHECKPOINT_CHUNK_BYTES + CHECKPOINT_ITEM_BYTES_MAX <= CHECKPOINT_CHUNK_BYTES_MAX);
const _: () = assert!(CHECKPOINT_CHUNK_BYTES_MAX < u32::MAX as usize);
