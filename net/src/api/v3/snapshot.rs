//! `Snapshot`: streams the state as an etcd snapshot file.
//!
//! The file shows one point in time, and is generated while the client downloads it ([`Export`]). The
//! download holds a *pin*, which blocks compaction of the history that it needs. If a compaction is waiting,
//! a very slow download is aborted.
//!
//! While only v2 authentication is enabled, any client may take a snapshot. It then includes the v2
//! keys and users only if the caller has the v2 role `root`.

use bytes::{Bytes, BytesMut};
use quorra_core::raft::Position;
use quorra_core::replica::{self, Credential, Failure, Read, Reply, Response as Content};
use quorra_core::store::export::{Export, Scope};
use quorra_core::store::v2::auth::Caller;
use quorra_core::store::v3::auth::Refusal;
use quorra_core::time::{Duration, Instant};

use super::stream::Stream;
use super::{authorization, errors};
use crate::api::v2::{self, Said};
use crate::api::{Begun, Exchange, Left, Outcome, View};
use crate::grpc::{Code, Status};
use crate::http::Request;
use crate::proto::{self, SnapshotResponse};

/// The number of file bytes in each message except the last ones, as in etcd.
const PART_BYTES: usize = 32 << 10;
/// How often to retry starting the export while that is not possible.
const TRY_INTERVAL: Duration = Duration::from_millis(20);
/// How often to check whether the export's pin was revoked.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// How much the client must download for the pin to be extended.
const TAKEN_BYTES_MIN: u64 = 1 << 20;

#[derive(Debug)]
struct Snapshot {
    stream: Stream,
    /// The auth revision at which the caller was authorized; see [`authorization::rules`].
    rules: Option<u64>,
    /// The caller is authorized.
    is_permitted: bool,
    /// The v2 caller, and the hash of the v2 users and roles at that time. Set while only v2
    /// authentication is enabled.
    v2_caller: Option<(Caller, u64)>,
    /// None until the export has begun.
    export: Option<Export>,
    /// The whole file was sent, and only its checksum remains.
    is_told: bool,
    /// The bytes sent since the pin was last extended.
    taken_bytes: u64,
    next_look: Instant,
}

/// Begins a stream.
pub(super) fn begin(stream: Stream, request: &Request, view: View<'_>) -> Begun {
    let format = stream.format;
    if let Err(status) = format.read::<proto::SnapshotRequest>(&request.body) {
        return (stream.end(Err(status), view), None);
    }
    let mut snapshot = Snapshot {
        stream,
        rules: None,
        is_permitted: false,
        v2_caller: None,
        export: None,
        is_told: false,
        taken_bytes: 0,
        next_look: view.now.monotonic + TRY_INTERVAL,
    };
    // Catch up first, so that the snapshot includes what clients saw before a restart.
    let mut replica_request = replica::Request::Read(Read::CaughtUp);
    if !authorization::are_open(view) {
        replica_request = authorization::by_client(
            &authorization::credential(format, &request.headers, view),
            replica_request,
        );
    }
    if is_guarded_by_v2(view) {
        let caller = match v2::said(&request.headers, view) {
            Said::Known(caller) => caller,
            Said::Claimed(user, password) => {
                let caller = Caller::User(user.clone());
                replica_request =
                    replica::Request::Authenticate { user, password, asker: view.asker };
                caller
            }
            Said::Nonsense => Caller::Guest,
        };
        snapshot.v2_caller = Some((caller, view.replica.state().v2().auth().hash()));
    }
    (Outcome::Ask(Box::new(replica_request)), Some(Box::new(snapshot)))
}

/// Whether v2 authentication is enabled and v3 authentication is not.
fn is_guarded_by_v2(view: View<'_>) -> bool {
    let state = view.replica.state();
    state.v2().auth().is_enabled() && !state.v3_auth().is_enabled()
}

impl Exchange for Snapshot {
    fn on_reply(&mut self, reply: Reply, view: View<'_>) -> Outcome {
        match reply.outcome {
            Ok(Content::V3(Err(error))) => self.stream.end(Err(errors::of_store(error)), view),
            Ok(Content::Authenticated(false)) => {
                self.stream.end(Err(errors::Denial::WrongPassword.into()), view)
            }
            // v3 authentication may have been enabled during the password check.
            Ok(Content::Authenticated(true)) => Outcome::Ask(Box::new(authorization::by_client(
                &Credential::None,
                replica::Request::Read(Read::CaughtUp),
            ))),
            Ok(_) => {
                (self.rules, self.is_permitted) = (authorization::rules(view), true);
                self.stream.speak()
            }
            Err(failure) => self.stream.end(Err(errors::of_replica(failure)), view),
        }
    }

    fn on_pull(&mut self, bytes: usize, view: View<'_>) -> Outcome {
        let state = view.replica.state();
        if let Err(status) = self.check_pin() {
            return self.stream.end(Err(status), view);
        }
        let is_of = self.export.as_ref().is_none_or(|export| state.v3().is_held_by(export.pin()));
        if !is_of || view.replica.is_fenced() {
            return self.stream.end(Err(errors::of_replica(Failure::LeaderChanged)), view);
        }
        if self.export.as_ref().is_some_and(|export| export.is_overtaken(state)) {
            let text = "etcdserver: the snapshot download was aborted, because too many v2 keys \
                        changed during it; retry over a faster connection";
            return self.stream.end(Err(Status::new(Code::ResourceExhausted, text)), view);
        }
        let status = view.replica.status();
        let at = Position { term: status.term, index: status.applied_index };
        if self.export.is_none() {
            if view.replica.import_forbids_snapshot() {
                return self.stream.end(Err(errors::of_replica(Failure::Importing)), view);
            }
            let Some(scope) = self.scope(view) else {
                return self.stream.end(Err(errors::of_auth(Refusal::OldRevision)), view);
            };
            self.export = Export::of(state, at, scope, view.asker.connection, view.now.monotonic);
            if self.export.is_some() {
                self.next_look = view.now.monotonic + LOOK_INTERVAL;
            }
        }
        let version = view.replica.spoken_version();
        let part = |remaining_bytes, blob| SnapshotResponse {
            header: None,
            remaining_bytes,
            blob,
            version: version.clone(),
        };
        let mut out = BytesMut::new();
        let Some(export) = &mut self.export else { return Outcome::Wait };
        while out.len() < bytes && !self.is_told {
            let blob = export.take(state, PART_BYTES);
            if blob.is_empty() {
                return Outcome::Data(out.freeze());
            }
            self.taken_bytes += blob.len() as u64;
            if self.taken_bytes >= TAKEN_BYTES_MIN {
                self.taken_bytes = 0;
                export.pin().extend(view.now.monotonic);
            }
            let remaining_bytes = export.left().expect("what is taken was counted");
            self.is_told = remaining_bytes == 0;
            self.stream.put(&mut out, &part(remaining_bytes, blob), view);
        }
        if !self.is_told {
            return Outcome::Data(out.freeze());
        }
        let blob = Bytes::copy_from_slice(&export.checksum());
        self.stream.put(&mut out, &part(0, blob), view);
        Outcome::All(vec![Outcome::Data(out.freeze()), self.stream.end(Ok(()), view)])
    }

    fn held_bytes(&self) -> usize {
        self.export.as_ref().map_or(0, Export::held_bytes)
    }

    fn on_left(&mut self, _reply: Option<Reply>, view: View<'_>) -> Left {
        view.statistics.requests.snapshots.count(self.stream.took(view));
        self.stream.left(view)
    }

    fn deadline(&self) -> Option<Instant> {
        self.stream.deadline().into_iter().chain([self.next_look]).min()
    }

    fn on_deadline(&mut self, view: View<'_>) -> Outcome {
        let looked = self.stream.look(view).and_then(|()| self.look(view));
        match looked {
            Err(status) => self.stream.end(Err(status), view),
            Ok(()) if self.export.is_none() && self.is_permitted => self.stream.speak(),
            Ok(()) => Outcome::Wait,
        }
    }
}

impl Snapshot {
    /// The stores that the caller may export now. None if users or roles have changed since the
    /// caller was authorized.
    fn scope(&self, view: View<'_>) -> Option<Scope> {
        if authorization::rules(view).is_some_and(|rules| self.rules != Some(rules)) {
            return None;
        }
        if !is_guarded_by_v2(view) {
            return Some(Scope::Both);
        }
        let auth = view.replica.state().v2().auth();
        let (caller, _) = self.v2_caller.as_ref().filter(|(_, hash)| *hash == auth.hash())?;
        Some(if auth.permits_administration(caller) { Scope::Both } else { Scope::V3 })
    }

    /// Checks periodically whether the download must be aborted because it blocks a compaction.
    fn look(&mut self, view: View<'_>) -> Result<(), Status> {
        if self.next_look > view.now.monotonic {
            return Ok(());
        }
        let interval = if self.export.is_some() { LOOK_INTERVAL } else { TRY_INTERVAL };
        self.next_look = view.now.monotonic + interval;
        self.check_pin()
    }

    fn check_pin(&self) -> Result<(), Status> {
        if self.export.as_ref().is_some_and(|export| export.pin().is_revoked()) {
            let text = "etcdserver: the snapshot download was aborted, because it is slow and \
                        blocks a compaction; retry over a faster connection";
            return Err(Status::new(Code::ResourceExhausted, text));
        }
        Ok(())
    }
}
