//! Raft consensus: leader election, log replication and membership changes.
//!
//! Read this first; then `state`, the three roles, and `writes` with `claims`. The paper is
//! Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm (Extended
//! Version)"; the thesis is Ongaro, "Consensus: Bridging Theory and Practice". Comments cite both.
//!
//! # The idea
//!
//! Every member holds a log of entries. One member, elected by a majority for a *term*, adds
//! entries and sends them to the others. What a majority holds durably is *committed*: it will be
//! in the log of every later leader, because a candidate needs the votes of a majority, any two
//! majorities share a member, and nobody votes for a log that is older than its own. Each member
//! applies committed entries in order, so all state machines go through the same states.
//!
//! A worked example. Five members; the leader of term 3 holds entries up to 9 durably, its
//! followers acknowledged 9, 7, 7 and 2. Sorted: 9 9 7 7 2. The third, 7, is what a majority
//! holds, and 7 is committed if entry 7 was made in term 3. If it was made in term 2, it is not
//! (paper, figure 8): it waits until an entry of term 3 after it is held by a majority. This is
//! why a leader's first act is an empty entry.
//!
//! # The interface
//!
//! [`Raft`] is a state machine without a clock, a socket or a disk. During a turn (one event-loop
//! iteration), its owner calls a method for each event: messages, ticks, proposals and completed WAL
//! writes. The resulting actions collect in an [`Output`]. At the end of the turn, the owner calls
//! [`Raft::flush`], submits the [`LogBatch`] if there is one, and passes the ticket of that write to
//! [`Raft::submitted`]. Everything in an `Output` may be carried out at once, in any order.
//!
//! ```text
//!   peers -- step -->  +-----------------------------+ -- messages, notices, reads -->
//!   time --- tick -->  |  Common                     |
//!   clients  propose   |    log   writes   claims    | -- flush: LogBatch --> the log lane
//!            read_index|  Role                       |                             |
//!                      |    Follower Candidate Leader| <-- durable(ticket) --------+
//!                      +-----------------------------+ -- applicable_index --> apply
//! ```
//!
//! # Which messages wait for the WAL
//!
//! A leader's appends and heartbeats are *orders*: they are sent in parallel with its own WAL write. A
//! message that depends on this member's durable state is a *claim*, and is held back until that state
//! is durable:
//!
//! | message | waits until durable |
//! | --- | --- |
//! | any | the term that it carries |
//! | granted vote | term and vote, which are one record |
//! | request for votes | the same, and the log up to the last entry that it advertises |
//! | acknowledged append | names the last durable index, so that it is true whenever it is sent |
//! | installed snapshot | the log's reset |
//!
//! A leader counts itself toward a quorum only for its durable entries, and a candidate counts its own
//! vote only once it is durable, so a single-member cluster needs no special rules. When the log is
//! truncated, so are the index ranges credited to the writes in flight (`writes`).
//!
//! # Elections
//!
//! Election timeouts are random between one and two times the base, except for the first election after
//! a leader is lost (`succession`). With pre-vote, a member first asks whether it would win. That
//! changes no term or vote, so a partitioned member does not disrupt the cluster when it returns.
//!
//! With `check_quorum`, a member that has heard from its leader within the base timeout grants no vote,
//! except in a leadership transfer (`leader::handover`), and a leader that has not heard from a quorum
//! for one timeout steps down.
//!
//! A request with a stale term gets a response with the current term, because lagging members could
//! otherwise block each other. How far one message can raise the term is limited, so that forged
//! messages cannot exhaust the range of terms.
//!
//! # Slow disks
//!
//! A leader whose disk stalls for an election timeout resigns only if another voter stores entries
//! much faster (`latency`), and can be elected without it. An election takes two fsyncs, which may
//! each take longer than the timeout. So the timeout does not expire while a member's term or vote
//! is being written, and a vote that arrives after the candidate's timeout still counts in its term.
//! If votes keep splitting, the random part of the timeout grows with the time of an fsync.
//!
//! # Membership
//!
//! A [`Configuration`] takes effect when its entry is applied. For successive configurations `C0`, `C1`
//! and `C2`, four rules make that safe:
//! - Each change affects one member, so the quorums of consecutive configurations overlap. A leader
//!   proposes `C2` only after it has applied `C1` and an entry of its own term.
//! - A leader does not commit past an unapplied change, so entries after `C1` need a quorum of `C1`.
//! - A member that knows a change to be committed does not campaign until it has applied it. A member
//!   that holds `C2` knows that `C1` is committed: the append that carried `C2` said so, and the WAL
//!   batch with `C2` stores that commit index. So a quorum of `C0` cannot elect a leader while a
//!   disjoint quorum of `C2` commits entries.
//! - A change is applied only once a commit index that covers it is durable. A member that `C1` removes
//!   keeps voting until a quorum of `C1` has applied the change. Members that have not learned that
//!   `C1` is committed still count it as a voter, and may need its vote to make progress.
//!
//! # Files
//!
//! | file | owns |
//! | --- | --- |
//! | `member`, `view` | the interface; the term check that all roles share; changes of role |
//! | `role`, `follower`, `candidate`, `leader` | what each role does |
//! | `state` | what every role keeps |
//! | `log` | entries in memory, conflicts, the base |
//! | `writes`, `claims` | what is durable, and what waits for it |
//! | `ballot`, `quorum`, `configuration` | votes and counting |
//! | `progress`, `latency`, `replication` | what followers have, and how they get the rest |
//! | `read_index` | linearizable reads without the log |
//! | `succession` | who campaigns first when a leader is lost |
//! | `leader::handover` | leadership transfer |
//!
//! Not in this module: the meaning of entries, creating and reassembling snapshots, and connections.
//! Not implemented: joint consensus (no etcd API can request it) and leader leases (reads never depend
//! on clocks).

mod ballot;
mod candidate;
mod claims;
mod configuration;
mod entry;
mod follower;
mod interface;
mod latency;
mod leader;
mod log;
mod member;
mod message;
mod next;
mod progress;
mod quorum;
mod read_index;
mod replication;
mod role;
mod state;
mod succession;
mod view;
mod writes;

pub use configuration::Configuration;
pub use entry::{Entry, EntryKind, Index, Term};
pub use interface::{
    HardState, LogBatch, Notice, Options, Output, Position, ReadReady, Refused, Restored, RoleName,
};
pub use member::Raft;
pub use message::{Message, ReadContext, SnapshotChunk, SnapshotId};
