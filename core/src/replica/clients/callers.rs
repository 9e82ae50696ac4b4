//! Authentication and authorization of requests while v2 auth is enabled.
//!
//! The password is checked first ([`Request::Authenticate`]), and the request then arrives inside
//! [`Request::OnBehalf`]. A read is authorized against the state that serves it. A write is checked here, so
//! that most refusals cost no log entry, and again when it is applied. The check at apply is authoritative.

use super::credentials::{Finished, Login, Unhashed, Verdict};
use super::proposals;
use super::reads::Principal;
use crate::replica::{
    Asker, Effect, Effects, Failure, JobId, JobResult, Password, Replica, Request, RequestId,
    Response,
};
use crate::store::command::Body;
use crate::store::v2;
use crate::store::v2::auth::{Access, Change, ChangeError, Claim, ROOT, User};

impl Replica {
    /// Whether the local users and roles can be trusted.
    ///
    /// The state must not be known to be corrupt. It must also include everything committed before this
    /// member joined, and everything that the member served before its restart.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        let is_wrong = self.raft.fenced_at().is_some() || self.storage.is_overruled();
        !is_wrong && self.machine.has_applied_enough() && self.has_joined()
    }

    pub(crate) fn on_behalf(
        &mut self,
        id: RequestId,
        claim: Claim,
        request: Request,
        effects: &mut Effects,
    ) {
        match request {
            Request::Write(Body::V2(write)) => {
                let v2 = self.machine.state().v2();
                let refused = v2.authorize(Some(&claim), write.path(), Access::Write).err();
                if let Some(error) = refused.filter(|_| self.has_caught_up()) {
                    return self.reply(id, Ok(Response::V2(Err(error))), effects);
                }
                self.write(Some(id), Claim::encode(Some(&claim)), Body::V2(write), effects);
            }
            Request::V2Auth { change, password } => {
                if self.is_administrator(id, &claim, effects) {
                    self.change_auth(id, change, password, Some(claim), effects);
                }
            }
            Request::Write(body @ (Body::Membership(_) | Body::ClientLimit(_))) => {
                if self.is_administrator(id, &claim, effects) {
                    let user = Claim::encode(Some(&claim));
                    self.write(Some(id), user, body, effects);
                }
            }
            Request::V3Auth { change, password } => {
                if self.is_administrator(id, &claim, effects) {
                    let user = Claim::encode(Some(&claim));
                    let unhashed = Unhashed { body: Body::V3Auth(change), user };
                    self.hash_and_write(id, unhashed, password, effects);
                }
            }
            Request::FinalizeUpgrade => {
                if self.is_administrator(id, &claim, effects) {
                    self.finalize_upgrade(id, effects);
                }
            }
            Request::Read(read) => self.read(id, read, Principal::V2(claim), effects),
            // v2 auth does not cover any other request.
            other => self.admit(id, other, None, effects),
        }
    }

    fn is_administrator(&self, id: RequestId, claim: &Claim, effects: &mut Effects) -> bool {
        let auth = self.machine.state().v2().auth();
        let permitted = auth.permits_administration(&claim.caller) || !self.has_caught_up();
        if !permitted {
            self.reply(id, Ok(Response::V2Auth(Err(ChangeError::NotPermitted))), effects);
        }
        permitted
    }

    /// Proposes a change of users and roles, once its password is hashed.
    pub(crate) fn change_auth(
        &mut self,
        id: RequestId,
        change: Change,
        password: Option<Password>,
        claim: Option<Claim>,
        effects: &mut Effects,
    ) {
        let unhashed = Unhashed { body: Body::V2Auth(change), user: Claim::encode(claim.as_ref()) };
        self.hash_and_write(id, unhashed, password, effects);
    }

    /// Proposes a change of a user, once its password is hashed, if it has one.
    pub(crate) fn hash_and_write(
        &mut self,
        id: RequestId,
        unhashed: Unhashed,
        password: Option<Password>,
        effects: &mut Effects,
    ) {
        let Some(password) = password else {
            return self.write(Some(id), unhashed.user, unhashed.body, effects);
        };
        let deadline = proposals::deadline(self.now, &self.options);
        if !self.credentials.hash(id, unhashed, password, deadline) {
            self.reply(id, Err(Failure::TooManyRequests), effects);
        }
        self.begin_password_jobs(effects);
    }

    pub(crate) fn begin_password_jobs(&mut self, effects: &mut Effects) {
        while let Some((id, job)) = self.credentials.next_job(&mut self.jobs) {
            effects.push(Effect::Job(id, job));
        }
    }

    pub(crate) fn authenticate(
        &mut self,
        id: RequestId,
        user: bytes::Bytes,
        password: Password,
        asker: Asker,
        effects: &mut Effects,
    ) {
        let known = self.user(&user);
        // An unknown user's password is checked against root's hash, so that the response time does not
        // reveal which users exist. Without a root user the login is refused at once.
        let Some(held_against) = known.or_else(|| self.user(ROOT.as_bytes())) else {
            return self.reply(id, Ok(Response::Authenticated(false)), effects);
        };
        let (exists, hash) = (known.is_some(), held_against.hash.clone());
        let login = Login { user, password, exists, hash, asker };
        let deadline = proposals::deadline(self.now, &self.options);
        match self.credentials.verify(id, login, deadline) {
            Verdict::Known(right) => self.reply(id, Ok(Response::Authenticated(right)), effects),
            Verdict::Waits(left) => {
                for request in left {
                    self.sessions.end_wait(request);
                    self.reply(request, Err(Failure::TooManyRequests), effects);
                }
            }
        }
        self.begin_password_jobs(effects);
    }

    fn user(&self, name: &[u8]) -> Option<&User> {
        let name = core::str::from_utf8(name).ok()?;
        self.machine.state().v2().auth().user(name)
    }

    /// Handles the result of a password job.
    pub(crate) fn on_credentials(&mut self, id: JobId, result: JobResult, effects: &mut Effects) {
        match self.credentials.finished(id, result) {
            Finished::Nothing => {}
            Finished::Verified { requests, right, user, hash } => {
                // The password may have been changed while it was checked.
                let is_still = self.user(&user).is_some_and(|user| user.hash == hash);
                for request in requests {
                    if let Some(wanted) = self.sessions.end_wait(request) {
                        self.on_password(request, (&user, &hash), right, wanted, effects);
                    } else {
                        let right = right && is_still;
                        self.reply(request, Ok(Response::Authenticated(right)), effects);
                    }
                }
            }
            Finished::Hashed(request, Unhashed { body, user }) => {
                self.write(Some(request), user, body, effects);
            }
        }
        self.begin_password_jobs(effects);
    }

    /// Opens a watch, if the caller may read.
    pub(crate) fn watch(
        &mut self,
        id: RequestId,
        watch: &v2::Watch,
        claim: Option<&Claim>,
    ) -> Response {
        let state = self.machine.state_mut();
        match state.v2().authorize(claim, &watch.path, Access::Read) {
            Ok(()) => self.watches.open(id, watch, claim, state),
            Err(error) => Response::V2(Err(error)),
        }
    }
}
