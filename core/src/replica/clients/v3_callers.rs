//! Authentication and authorization of requests while v3 auth is enabled.
//!
//! A request arrives with its credential ([`Request::ByClient`]), and continues unwrapped, with a caller.
//! Permissions are checked when a read is served and when a write is applied. A request that is
//! unauthenticated, or lacks a required `root` role, is already refused here, so that it costs neither a log
//! entry nor a password hash.
//!
//! **The local auth state may be stale.** A token whose login is not applied here waits for a read-index
//! round, and is refused only if it is still unknown afterwards. Logins also wait for a round, and so do
//! writes that would be refused, because the user or the permission may be new.

use alloc::boxed::Box;
use alloc::string::String;

use bytes::Bytes;

use super::credentials::{Login, Verdict};
use super::proposals;
use super::reads::{AskedBy, Pending, Purpose};
use super::sessions::{Reading, Wanted};
use crate::plant::Bug;
use crate::raft::Index;
use crate::replica::{
    Asker, Bearer, Credential, Effect, Effects, Failure, Job, JobId, Need, Password, Read, Replica,
    Request, RequestId, Response,
};
use crate::store::command::{Body, Guard};
use crate::store::v2::auth::PasswordHash;
use crate::store::v3;
use crate::store::v3::auth::{Access, Caller, ROOT, Refusal, User};

/// The result of identifying a client.
enum Identified {
    As(Caller),
    /// The token's login may not be applied here yet.
    Later,
    Unknown,
    /// A JWT that has to be verified first.
    Bearer(String),
}

impl Replica {
    /// Handles a request with a credential. `is_late` means that a read-index round has completed since the
    /// request arrived.
    pub(crate) fn on_call(
        &mut self,
        id: RequestId,
        (credential, request): (Credential, Request),
        is_late: bool,
        effects: &mut Effects,
    ) {
        if let (Credential::Password(login), Request::Permission(Need::Name)) =
            (&credential, &request)
        {
            return self.log_in(id, (**login).clone(), Wanted::Permission, effects);
        }
        // A plain permission check is local, and must work without a leader. A caller that is already
        // identified need not wait either.
        let is_known = matches!(credential, Credential::Known(_));
        let is_local = match &request {
            Request::Permission(need) => *need == Need::Name || self.has_joined(),
            // A keep-alive does not wait for a snapshot to load, which can take longer than the lease's TTL.
            Request::LeaseTime { renews: true, .. } => {
                self.is_loading_snapshot() && self.has_caught_up()
            }
            _ => false,
        };
        if !self.shows_state() && !is_known && !is_local {
            // The request waits until the local state may be served. That does not reveal what other members
            // have committed, so the wait does not count as a read-index round, and must not set `is_late`.
            let is_late = is_late || Bug::StaleRefusal.is_planted();
            let read = self.identify_later(id, (credential, request), is_late);
            return self.early.push(read);
        }
        match self.identify(&credential) {
            Identified::As(caller) => {
                let again = (!is_late && !is_known).then_some(credential);
                self.begin_for(id, (caller, again), request, effects);
            }
            Identified::Bearer(token) => {
                self.read_token(Reading { id, token, request, is_late }, effects);
            }
            Identified::Later if !is_late => {
                let read = self.identify_later(id, (credential, request), true);
                self.reads.gather(read);
            }
            Identified::Later | Identified::Unknown => {
                self.refuse(id, &request, Refusal::UnknownToken, effects);
            }
        }
    }

    fn identify_later(
        &mut self,
        id: RequestId,
        (credential, request): (Credential, Request),
        is_late: bool,
    ) -> Pending {
        self.proposals.unidentified.extend(request.is_write().then_some(id));
        let purpose = Purpose::Identify { credential, request: Box::new(request), is_late };
        self.new_read(AskedBy::Client(id), purpose)
    }

    /// Whether a request carries the token of a login that this member has not applied.
    pub(super) fn has_unapplied_token(&self, request: &Request) -> bool {
        let Request::ByClient { credential: Credential::Token(token), .. } = request else {
            return false;
        };
        self.state().v3_auth().is_enabled()
            && !self.sessions.are_signed()
            && place_of(token) > Some(self.machine.applied().index)
    }

    fn identify(&mut self, credential: &Credential) -> Identified {
        let auth = self.machine.state().v3_auth();
        let revision = auth.revision();
        Identified::As(match credential {
            Credential::Known(caller) => caller.clone(),
            Credential::Certificate(name) if !name.is_empty() => {
                Caller::User { name: name.clone(), revision }
            }
            Credential::Token(token) if auth.is_enabled() && self.sessions.are_signed() => {
                match self.sessions.bearer(self.now.wall, token) {
                    Some(bearer) => caller_of(bearer),
                    None => return Identified::Bearer(String::from(&**token)),
                }
            }
            Credential::Token(token) if auth.is_enabled() => {
                let found = self.sessions.find(self.now.monotonic, token);
                match found {
                    Some((user, mark))
                        if auth.user(user).map(User::mark) == Some(mark)
                            || Bug::LastingToken.is_planted() =>
                    {
                        Caller::User { name: Bytes::copy_from_slice(user.as_bytes()), revision }
                    }
                    None if place_of(token) > Some(self.machine.applied().index) => {
                        return Identified::Later;
                    }
                    _ => return Identified::Unknown,
                }
            }
            _ => Caller::Nobody,
        })
    }

    fn read_token(&mut self, reading: Reading, effects: &mut Effects) {
        let (job, token) = (self.jobs.next_id(), reading.token.clone());
        match self.sessions.read(job, reading) {
            None => effects.push(Effect::Job(job, Job::ReadToken(token))),
            Some(Reading { id, .. }) => self.reply(id, Err(Failure::TooManyRequests), effects),
        }
    }

    /// Continues a request after the verification of its JWT.
    pub(crate) fn on_bearer(&mut self, job: JobId, bearer: Option<Bearer>, effects: &mut Effects) {
        let Some(Reading { id, request, token, is_late }) =
            self.sessions.on_read(self.now.wall, job, bearer.as_ref())
        else {
            return;
        };
        match bearer {
            Some(bearer) => {
                let again = (!is_late).then(|| Credential::Token(token.into()));
                self.begin_for(id, (caller_of(&bearer), again), request, effects);
            }
            None => self.refuse(id, &request, Refusal::UnknownToken, effects),
        }
    }

    /// Authorizes and admits a request whose caller is identified. If `again` has a credential, a write that
    /// would be refused is checked once more after a read-index round.
    fn begin_for(
        &mut self,
        id: RequestId,
        (caller, again): (Caller, Option<Credential>),
        request: Request,
        effects: &mut Effects,
    ) {
        if self.cannot_authorize_renewal(&caller, &request) {
            return self.reply(id, Err(Failure::Timeout), effects);
        }
        let judged = self.judge_early(&caller, &request);
        if judged.is_err()
            && is_judged_in_log(&request)
            && let Some(credential) = again
        {
            let read = self.identify_later(id, (credential, request), true);
            return self.reads.gather(read);
        }
        match judged {
            Ok(()) => self.admit(id, request, Some(caller), effects),
            Err(refusal) => self.refuse(id, &request, refusal, effects),
        }
    }

    /// Whether a keep-alive cannot be authorized, because the lease's keys are unknown while a snapshot
    /// loads.
    ///
    /// That affects only a client that may not write all keys. It gets an error at once, so that it has time
    /// to renew at another member.
    fn cannot_authorize_renewal(&self, caller: &Caller, request: &Request) -> bool {
        let (auth, all) = (self.state().v3_auth(), v3::Interval::From(Bytes::from_static(&[0])));
        matches!(request, Request::LeaseTime { renews: true, .. })
            && self.is_loading_snapshot()
            && auth.is_enabled()
            && auth.check_keys(caller, &all, Access::Write).is_err()
    }

    fn judge_early(&self, caller: &Caller, request: &Request) -> Result<(), Refusal> {
        let state = self.machine.state();
        let auth = state.v3_auth();
        if !auth.is_enabled() {
            return Ok(());
        }
        let guard = match request {
            Request::Write(Body::V3(v3::Write::Compact { .. })) => Guard::Root,
            // As in etcd, an alarm takes precedence over a permission error. Both are checked at apply.
            Request::Write(Body::V3(write))
                if *caller != Caller::Nobody || state.alarm_against(write).is_some() =>
            {
                Guard::Open
            }
            Request::Write(body) => body.guard(),
            // `CaughtUp` precedes requests that expose all data, such as a snapshot download.
            Request::Read(Read::CheckDowngrade(_) | Read::V3Hash { .. } | Read::CaughtUp)
            | Request::V3Auth { .. }
            | Request::TransferLeadership(_)
            | Request::Backup
            | Request::FinalizeUpgrade
            | Request::Permission(Need::Root) => Guard::Root,
            Request::LeaseTime { lease, renews: true } => Guard::Lease(*lease),
            // Permissions on the listed leases are checked only once, when the list is served.
            Request::Read(Read::Alarms(_) | Read::Members { .. } | Read::Leases)
            | Request::LeaseGrant { .. }
            | Request::LeaseTime { .. }
            | Request::Permission(Need::Name) => Guard::Name,
            Request::Permission(Need::Keys(interval)) => {
                return auth.check_keys(caller, interval, Access::Read);
            }
            _ => Guard::Open,
        };
        state.judge_v3(guard, caller)
    }

    /// Authorizes a read against the current state.
    pub(crate) fn judge_read(&self, read: &Read, caller: &Caller) -> Result<(), Refusal> {
        let state = self.machine.state();
        let auth = state.v3_auth();
        if !auth.is_enabled() {
            return Ok(());
        }
        match read {
            Read::V3Range { range, .. } => auth.check_keys(caller, &range.interval, Access::Read),
            Read::V3ReadTxn { txn, .. } => auth.check_txn(caller, txn, state.v3()),
            Read::V3Watch { interval, .. } => auth.check_keys(caller, interval, Access::Read),
            Read::LeaseKeys(lease) => auth.check_lease(caller, (*lease, state.v3()), Access::Read),
            Read::Alarms(_) | Read::Members { .. } => auth.check_known(caller),
            Read::Leases => {
                auth.check_known(caller)?;
                let everything = v3::Interval::From(Bytes::from_static(&[0]));
                if auth.check_keys(caller, &everything, Access::Read).is_ok() {
                    return Ok(());
                }
                let mut leases = state.v3().leases(None);
                leases.try_for_each(|(id, _)| {
                    auth.check_lease(caller, (id, state.v3()), Access::Read)
                })
            }
            // `judge_early` has authorized these.
            Read::CheckDowngrade(_) | Read::V3Hash { .. } | Read::CaughtUp => Ok(()),
            // These are authorized where they are served, or need no permission.
            Read::V3AuthQuery(_) | Read::V2Get { .. } | Read::V2Watch(_) | Read::Barrier => Ok(()),
        }
    }

    /// Replies with an auth error.
    fn refuse(&self, id: RequestId, request: &Request, refusal: Refusal, effects: &mut Effects) {
        match request {
            Request::Read(read) => self.refuse_read(id, read, refusal, effects),
            _ => self.deny(id, refusal, effects),
        }
    }

    /// Replies to a read with an auth error. For a watch, the reply includes its number.
    pub(crate) fn refuse_read(
        &self,
        id: RequestId,
        read: &Read,
        refusal: Refusal,
        effects: &mut Effects,
    ) {
        match read {
            Read::V3Watch { number, .. } => {
                let denied = Response::V3WatchDenied { number: *number, refusal };
                self.reply(id, Ok(denied), effects);
            }
            _ => self.deny(id, refusal, effects),
        }
    }

    fn deny(&self, id: RequestId, refusal: Refusal, effects: &mut Effects) {
        self.reply(id, Ok(Response::V3(Err(v3::Error::Auth(refusal)))), effects);
    }

    /// Starts a login. It waits for a read-index round, because the user may just have been created through
    /// another member.
    pub(crate) fn on_log_in(&mut self, id: RequestId, login: Purpose) {
        self.sessions.wait(id, Wanted::Token);
        let read = self.new_read(AskedBy::Client(id), login);
        if Bug::StaleLogin.is_planted() && !self.shows_state() {
            return self.early.push(read);
        }
        self.reads.gather(read);
    }

    /// Cleans up after a pending read that is abandoned, in case it stood for a login or a write.
    pub(crate) fn end_wait(&mut self, read: &Pending) {
        if let AskedBy::Client(id) = read.asked_by {
            self.sessions.end_wait(id);
            self.proposals.unidentified.remove(&id);
        }
    }

    pub(crate) fn log_in(
        &mut self,
        id: RequestId,
        (user, password, asker): (String, Password, Asker),
        wanted: Wanted,
        effects: &mut Effects,
    ) {
        let auth = self.machine.state().v3_auth();
        if !auth.is_enabled() {
            return self.deny(id, Refusal::NotEnabled, effects);
        }
        let known = auth.user(&user);
        if known.is_some_and(|known| known.hash.is_none()) {
            return self.deny(id, Refusal::NoPassword, effects);
        }
        // An unknown user is checked against root's hash, so that timing does not reveal which users exist.
        let held_against = known.or_else(|| auth.user(ROOT)).and_then(|user| user.hash.clone());
        let Some(hash) = held_against else {
            return self.deny(id, Refusal::WrongPassword, effects);
        };
        let name = Bytes::copy_from_slice(user.as_bytes());
        let login =
            Login { user: name, password, exists: known.is_some(), hash: hash.clone(), asker };
        let deadline = proposals::deadline(self.now, &self.options);
        match self.credentials.verify(id, login, deadline) {
            Verdict::Known(right) => {
                self.on_password(id, (user.as_bytes(), &hash), right, wanted, effects);
            }
            Verdict::Waits(left) => {
                self.sessions.wait(id, wanted);
                for request in left {
                    self.sessions.end_wait(request);
                    self.reply(request, Err(Failure::TooManyRequests), effects);
                }
            }
        }
        self.begin_password_jobs(effects);
    }

    /// Continues a login after its password was checked against `hash`.
    pub(crate) fn on_password(
        &mut self,
        id: RequestId,
        (name, hash): (&[u8], &PasswordHash),
        right: bool,
        wanted: Wanted,
        effects: &mut Effects,
    ) {
        let name = core::str::from_utf8(name).unwrap_or_default();
        // The password may have been changed while it was checked, or authentication disabled.
        let auth = self.machine.state().v3_auth();
        let known = auth.user(name).filter(|user| right && user.hash.as_ref() == Some(hash));
        if known.is_none() && !auth.is_enabled() {
            return self.deny(id, Refusal::NotEnabled, effects);
        }
        if wanted == Wanted::Permission && known.is_some() {
            return self.reply(id, Ok(Response::Done), effects);
        }
        if self.sessions.are_signed() && known.is_some() {
            let revision = self.machine.state().v3_auth().revision();
            let job = Job::SignToken { user: name.into(), revision };
            return effects.push(Effect::Job(self.jobs.begin(id), job));
        }
        let letters = self.credentials.letters(self.sessions.next_login());
        let (Some(user), Some(letters)) = (known, letters) else {
            return self.deny(id, Refusal::WrongPassword, effects);
        };
        let login = Body::V3Login { user: name.into(), mark: user.mark(), letters };
        self.write(Some(id), Bytes::new(), login, effects);
    }
}

/// Whether a request is authorized again when it is applied.
fn is_judged_in_log(request: &Request) -> bool {
    matches!(
        request,
        Request::V3Auth { .. } | Request::Write(Body::V3(_) | Body::LeaseRevoke { .. })
    )
}

/// The caller for a JWT, with the auth revision at which the token was signed.
fn caller_of(bearer: &Bearer) -> Caller {
    let name = Bytes::copy_from_slice(bearer.user.as_bytes());
    Caller::User { name, revision: bearer.revision }
}

/// The log index of the login that issued a simple token.
fn place_of(token: &str) -> Option<Index> {
    let (_, place) = token.rsplit_once('.')?;
    place.parse().ok().map(Index)
}
