//! Requests of v3's clients, while v3's users count.
//!
//! What is asked comes with what the client shows of who he is ([`Request::ByClient`]), and goes on as
//! what it was, with a caller. A read is judged by the state that answers it, and a write where it
//! stands in the log. What takes the role `root`, or comes from nobody, is refused here already, so that
//! it costs neither an entry nor the hash of a password.
//!
//! **A token may be known elsewhere first.** One whose place in the log is not applied here waits for a
//! round that makes this member as new as the request; who is unknown then is unknown. So does a
//! login, and what changes something and would be refused: who may do it may be news as well.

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

/// Who a client is found to be.
enum Identified {
    As(Caller),
    /// This member may not know yet.
    Later,
    Unknown,
    /// What his token says must be found out.
    Bearer(String),
}

impl Replica {
    /// A client asks, and shows who he is. `is_late` if this member is as new as the request.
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
        // What takes a mere permission is local, and must be told also where nobody leads. Who is known
        // already is asked nothing.
        let is_known = matches!(credential, Credential::Known(_));
        let is_local = match &request {
            Request::Permission(need) => *need == Need::Name || self.has_joined(),
            // A load can take longer than a lease lasts.
            Request::LeaseTime { renews: true, .. } => {
                self.is_loading_snapshot() && self.has_caught_up()
            }
            _ => false,
        };
        if !self.shows_state() && !is_known && !is_local {
            // To wait for its own log tells this member nothing of what others have committed.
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

    /// What a signed token says is known.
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

    /// It is known who asks. He may show himself `again`, if there is something to it, once this
    /// member is as new as his request.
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

    /// While a snapshot is loaded, the keys of a lease are unknown. A client that may not write all keys
    /// gets an error at once, so that it has the time to renew at another member.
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
            // An alarm outweighs his rights (etcd), and that is found out where it stands in the log.
            Request::Write(Body::V3(write))
                if *caller != Caller::Nobody || state.alarm_against(write).is_some() =>
            {
                Guard::Open
            }
            Request::Write(body) => body.guard(),
            // Who catches up wants a copy of everything.
            Request::Read(Read::CheckDowngrade(_) | Read::V3Hash { .. } | Read::CaughtUp)
            | Request::V3Auth { .. }
            | Request::TransferLeadership(_)
            | Request::Backup
            | Request::FinalizeUpgrade
            | Request::Permission(Need::Root) => Guard::Root,
            Request::LeaseTime { lease, renews: true } => Guard::Lease(*lease),
            // Which leases he may see is looked at once, when they are told.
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

    /// Whether a read may be answered by the state as it is.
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
            // These were judged when they were asked.
            Read::CheckDowngrade(_) | Read::V3Hash { .. } | Read::CaughtUp => Ok(()),
            // These are judged by who answers them, or are for everybody.
            Read::V3AuthQuery(_) | Read::V2Get { .. } | Read::V2Watch(_) | Read::Barrier => Ok(()),
        }
    }

    /// Tells a client that he may not have what he asks.
    fn refuse(&self, id: RequestId, request: &Request, refusal: Refusal, effects: &mut Effects) {
        match request {
            Request::Read(read) => self.refuse_read(id, read, refusal, effects),
            _ => self.deny(id, refusal, effects),
        }
    }

    /// The same of a read; of watches, which one.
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

    /// Somebody wants to be known by a token. Perhaps he was made a user just now, by way of another
    /// member: this one is to know.
    pub(crate) fn on_log_in(&mut self, id: RequestId, login: Purpose) {
        self.sessions.wait(id, Wanted::Token);
        let read = self.new_read(AskedBy::Client(id), login);
        if Bug::StaleLogin.is_planted() && !self.shows_state() {
            return self.early.push(read);
        }
        self.reads.gather(read);
    }

    /// A read is over before its round is: it may have been a login, or a write.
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
        // Who does not exist costs as much as who does.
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

    /// The password of somebody who wants to log in was held against that hash.
    pub(crate) fn on_password(
        &mut self,
        id: RequestId,
        (name, hash): (&[u8], &PasswordHash),
        right: bool,
        wanted: Wanted,
        effects: &mut Effects,
    ) {
        let name = core::str::from_utf8(name).unwrap_or_default();
        // The password may have been changed while it was checked.
        let known = self.machine.state().v3_auth().user(name);
        let known = known.filter(|user| right && user.hash.as_ref() == Some(hash));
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

/// Whether a request is judged once more where it stands in the log.
fn is_judged_in_log(request: &Request) -> bool {
    matches!(
        request,
        Request::V3Auth { .. } | Request::Write(Body::V3(_) | Body::LeaseRevoke { .. })
    )
}

/// Who holds a signed token. He was known when it was signed.
fn caller_of(bearer: &Bearer) -> Caller {
    let name = Bytes::copy_from_slice(bearer.user.as_bytes());
    Caller::User { name, revision: bearer.revision }
}

/// Where the log has the login that a token is of.
fn place_of(token: &str) -> Option<Index> {
    let (_, place) = token.rsplit_once('.')?;
    place.parse().ok().map(Index)
}
