//! Every bound in one place, checked against its neighbours.
//!
//! What strangers can grow has a bound here; a full queue is an answer to the client or an unread
//! socket, never more memory.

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
/// How much of an append message is filled with more than one entry.
pub const APPEND_BYTES_TARGET: usize = 1 << 20;
/// The in-memory tail of the log, in payload bytes; older entries are read from disk.
pub const LOG_TAIL_BYTES_MAX: usize = 64 << 20;
/// What a leader holds uncommitted before it refuses proposals.
pub const UNCOMMITTED_BYTES_MAX: usize = 128 << 20;
/// Append messages in flight to one follower.
pub const INFLIGHT_MESSAGES_MAX: usize = 256;
/// Append bytes in flight to one follower.
pub const INFLIGHT_BYTES_MAX: usize = 16 << 20;
/// How far any message may raise a member's term: to use up all terms in such steps takes more
/// messages than anybody can send.
pub const TERM_STEP_MAX: u64 = 1 << 16;
/// How far a member's term may rise once an election timeout, if there is reason to believe it: beyond
/// all elections that can be held, and to use up all terms in such leaps takes weeks.
pub const TERM_LEAP_MAX: u64 = 1 << 40;
/// A log segment; tests use far smaller ones.
pub const SEGMENT_BYTES: u64 = 64 << 20;
/// How far zeros run ahead of the log's writer.
pub const ZEROS_AHEAD_BYTES: u64 = 4 << 20;
/// What must be free on the disk beside room for a checkpoint of the state, or writes that take space
/// are refused. Removals, and the log's next segments, live on it until a checkpoint frees the rest.
pub const DISK_RESERVE_BYTES: u64 = 4 * ZEROS_AHEAD_BYTES;
/// A checkpoint is not due until it replaces this much of the log and of deleted data.
pub const CHECKPOINT_LOG_BYTES_MIN: u64 = 256 << 20;
/// A chunk of a checkpoint is closed when it holds this much.
pub const CHECKPOINT_CHUNK_BYTES: usize = 1 << 20;
/// The largest item of a checkpoint: a past event of v2, which may show the path and the value of
/// two entries.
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
/// Directories that v2 writes pass or make, and watchers that they look at, in one turn of the driver's loop.
pub const APPLY_DIRECTORIES_PER_TURN: usize = 4_096;
/// Keys that reads which need no slices may look at in one turn of the driver's loop, once they are
/// confirmed; the last one may exceed it.
pub const READ_KEYS_PER_TURN: u64 = 4_000;
/// Keys that one slice of long work visits.
pub const SLICE_KEYS: usize = 1_000;
/// Blocks of the v3 store that only readers still hold, after their records were moved. Beyond it, records
/// are moved only out of blocks that are more than half dead.
pub(crate) const HELD_BLOCKS_BYTES_MAX: usize = 64 << 20;
/// Removals of many keys that go on in the v3 store; another one waits.
pub const REMOVALS_PENDING_MAX: usize = 16;
/// Leases whose time is up that are revoked at once; the others wait, and so do no clients.
pub const LEASES_REVOKED_AT_ONCE: usize = 256;
/// The commands of this member's clients that wait for their outcome, in bytes.
pub const WAITING_BYTES_MAX: usize = 256 << 20;
/// How much of those is on its way to the leader at once, for small and for large commands each.
pub const FORWARDED_BYTES_MAX: usize = 8 << 20;
/// The same under a small memory limit.
pub const FORWARDED_BYTES_MIN: usize = 4 << 20;
/// A forwarded command up to this size shares the connection of the heartbeats, and delays nobody there.
pub const SMALL_COMMAND_BYTES_MAX: usize = 4 << 10;
/// The values that those copy without carrying them (`ignore_value`). The largest one fits.
pub const COPIED_BYTES_MAX: usize = REQUEST_BYTES_MAX;
/// Requests that wait in the replica for their outcome.
pub const REQUESTS_PENDING_MAX: usize = 65_536;
/// Reads of many keys that wait for their turn, or are being worked off: others find room beside.
pub const LONG_READS_MAX: usize = 4_096;
/// Reads of many keys that wait within transactions, which may have thousands each. Beyond them such
/// transactions are refused.
pub const LONG_READS_WITHIN_MAX: usize = 65_536;
/// What all clients' connections hold together of requests that are not complete and of answers
/// that are not taken. Whoever keeps it from others has to go.
pub const CONNECTIONS_BYTES_MAX: usize = 128 << 20;
/// What the calls of all clients hold that wait, as watches do: room for more than 100,000 of them.
/// Beyond it greedy clients have to go.
pub const OPEN_CALLS_BYTES_MAX: usize = 128 << 20;
/// What v2 events take that wait for room in their watchers' connections, each event counted once.
/// Beyond it those have to go who have most left to read.
pub const BACKLOG_BYTES_MAX: usize = 128 << 20;
/// What v2 watches are told in one turn of the driver's loop: each event counts for each of them.
pub const WATCHED_BYTES_PER_TURN: usize = 1 << 20;
/// The most operations in one list of a transaction (etcd: `--max-txn-ops`).
pub const TXN_OPS_MAX: usize = 128;
/// The most operations and conditions of a transaction with all those within it: they are carried out
/// in one go, and `--max-txn-ops` alone would allow a million.
pub const TXN_OPS_IN_ALL_MAX: usize = 4_096;
/// States that repairs have set aside in one data directory. Another repair waits for the operator.
pub const SET_ASIDE_STATES_MAX: usize = 3;
/// Further states that were set aside without proof of a loss. Another one replaces the oldest.
pub const PRECAUTIONARY_COPIES_MAX: usize = 2;
/// Identities that have a limit.
pub const CLIENT_LIMITS_MAX: usize = 1_000;

/// A longer identity of a client is cut to this length.
pub const IDENTITY_BYTES_MAX: usize = 512;

/// Requests of one identity that its limit delays on a member.
pub const DELAYED_REQUESTS_MAX: usize = 2_048;

/// The size of all requests that limits delay on a member. One identity may use half of it.
pub const DELAYED_BYTES_MAX: usize = 32 << 20;

/// Audit records that wait to be written. Further ones are dropped and counted.
pub const AUDIT_QUEUE_BYTES_MAX: usize = 8 << 20;

/// Alarms of one kind: one more changes nothing.
pub const ALARMS_MAX: usize = 1_000;
/// Streams of one HTTP/2 connection at once, however many `--max-concurrent-streams` allows.
pub const STREAMS_MAX: u32 = 16_384;
/// How deep transactions may nest.
pub const TXN_DEPTH_MAX: usize = 16;
/// How many components a v2 path may have.
pub const V2_PATH_DEPTH_MAX: usize = 1_000;
/// What v2 users and roles may take together; a checkpoint copies them in one go.
pub const V2_AUTH_BYTES_MAX: usize = 4 << 20;
/// What v3 users and roles may take together; a checkpoint copies them in one go.
pub const V3_AUTH_BYTES_MAX: usize = 4 << 20;
/// A v2 read whose answer may take more is answered bit by bit, as its reader takes it.
pub const V2_WHOLE_ANSWER_BYTES_MAX: usize = 32 << 10;
/// What is kept of changed v2 nodes for readers of large answers. Beyond it the one that began first
/// is given up.
pub const V2_PREIMAGES_BYTES_MAX: usize = 64 << 20;
/// What is kept of v2 nodes that have changed since a snapshot began; beyond it that is given up. With
/// its copies of users and roles and its buffers, a snapshot stays within 32 MB.
pub const V2_SNAPSHOT_PREIMAGES_BYTES_MAX: usize = 16 << 20;
/// Passwords that are hashed at once: enough to keep up with people, and the other processors are
/// the reactor's and the disk's.
pub const PASSWORD_JOBS_MAX: usize = 2;
/// Events that the v2 history keeps (etcd).
pub const V2_HISTORY_EVENTS: usize = 1_000;
/// What their keys and values may take together: a watch can begin less far back where they are large.
pub const V2_HISTORY_BYTES_MAX: usize = 256 << 20;
/// The same while a member is short of memory: or deleting would free nothing.
pub const V2_SHORT_HISTORY_BYTES_MAX: usize = 4 << 20;
/// Events that may wait for one v2 watcher in any case (etcd).
pub const V2_WATCHER_EVENTS: usize = 100;
/// More may, while all that wait take less than this, each event counted for each of its watchers: a turn
/// applies many more writes than a hundred.
pub const V2_QUEUED_BYTES_MAX: usize = 64 << 20;
/// The most members that a discovery token is made for.
pub const DISCOVERY_SIZE_MAX: usize = 1_000;
/// What one discovery token holds: the registrations of the largest cluster.
pub const DISCOVERY_TOKEN_BYTES_MAX: u64 = 1 << 20;
/// What all discovery tokens hold together; beyond it neither tokens nor members are taken.
pub const DISCOVERY_REGISTRY_BYTES_MAX: u64 = 64 << 20;
/// A log piece of a backup is closed when it holds this much.
pub const BACKUP_PIECE_BYTES: usize = 4 << 20;
/// The highest average rate at which a leader reads its backup to verify it.
pub const BACKUP_VERIFY_BYTES_PER_SECOND: u64 = 16 << 20;
/// How long a member that stops may take to upload the rest of its log.
pub const BACKUP_STOP_SECONDS: u64 = 5;
/// A step of a live import is closed, at the end of a revision, when it holds this much.
pub const IMPORT_STEP_BYTES: usize = 512 << 10;
/// How long imported leases do not expire while the source of a finished import is silent.
pub const IMPORT_GRACE_SECONDS: u64 = 600;
/// How many leases are read in one check of the source of a finished import.
pub const IMPORT_LEASES_PER_CHECK: usize = 2_048;
/// How many keys of slipped writes, and how many renewed leases, the status of an import lists.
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
