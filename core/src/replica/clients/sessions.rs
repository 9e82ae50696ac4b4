//! The auth tokens of v3 users who have logged in.
//!
//! A login with a simple token goes through the log, so that all members know the token. As in etcd, each
//! member tracks its idle time separately. Tokens are not part of the replicated state, so a client has to
//! log in again at a member that has restarted.
//!
//! Tokens may instead be JWTs ([`Job::SignToken`]). Those are not stored, but their claims are cached for a
//! while, because verifying a signature takes a job.
//!
//! [`Job::SignToken`]: crate::replica::Job::SignToken

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::rc::Rc;
use alloc::string::String;

use crate::replica::{Bearer, JobId, Request, RequestId};
use crate::store::Session;
use crate::time::{Duration, Instant, WallTime};

/// The most simple tokens that are kept. Beyond that, `make_room` evicts one for each login.
const TOKENS_MAX: usize = 100_000;
/// The most JWTs whose claims are cached.
const BEARERS_MAX: usize = 4_096;
/// How long a JWT is cached before it is verified again, since its signing key may have been retired.
const BEARER_TIME: Duration = Duration::from_secs(60);
/// How long the user of an expired JWT stays known. Requests that are still running need it for their audit
/// records.
const EXPIRED_NAME_TIME: Duration = Duration::from_secs(60);
/// The most requests that may wait for the verification of a JWT.
const READING_MAX: usize = 4_096;

/// # Invariants
/// - Every token appears once in `by_end` and once in its user's set in `by_user`, under its expiry time.
/// - No set in `by_user` is empty.
pub(crate) struct Sessions {
    tokens: BTreeMap<Rc<str>, Known>,
    by_end: BTreeSet<(Instant, Rc<str>)>,
    by_user: BTreeMap<Rc<str>, BTreeSet<(Instant, Rc<str>)>>,
    /// The TTL of simple tokens. `None` if tokens are JWTs.
    ttl: Option<Duration>,
    bearers: BTreeMap<String, Bearer>,
    reading: BTreeMap<JobId, Reading>,
    /// The logins that wait for their password check.
    waiting: BTreeMap<RequestId, Wanted>,
    logins: u64,
}

/// The purpose of a password check.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wanted {
    Token,
    /// To authorize this request only, which needs no leader.
    Permission,
}

/// A request whose JWT is being verified.
pub(crate) struct Reading {
    pub(crate) id: RequestId,
    pub(crate) token: String,
    pub(crate) request: Request,
    /// A read-index round has completed since the request arrived.
    pub(crate) is_late: bool,
}

struct Known {
    user: Rc<str>,
    /// The fingerprint of the user's password: see [`crate::store::v3::auth::User::mark`].
    mark: u64,
    end: Instant,
}

impl Sessions {
    /// A simple token expires `ttl` after its last use. `None` selects JWTs.
    pub(crate) fn new(ttl: Option<Duration>) -> Self {
        Self {
            tokens: BTreeMap::new(),
            by_end: BTreeSet::new(),
            by_user: BTreeMap::new(),
            ttl,
            bearers: BTreeMap::new(),
            reading: BTreeMap::new(),
            waiting: BTreeMap::new(),
            logins: 0,
        }
    }

    /// The user to whom a token was issued, even if it has expired since.
    pub(crate) fn user_of(&self, token: &str) -> Option<&str> {
        let signed = || self.bearers.get(token).map(|bearer| &*bearer.user);
        self.tokens.get(token).map(|known| &*known.user).or_else(signed)
    }

    /// Whether tokens are JWTs.
    pub(crate) fn are_signed(&self) -> bool {
        self.ttl.is_none()
    }

    /// The cached claims of a JWT, unless they have expired.
    pub(crate) fn bearer(&mut self, now: WallTime, token: &str) -> Option<&Bearer> {
        if self.bearers.get(token).is_some_and(|bearer| bearer.end + EXPIRED_NAME_TIME <= now) {
            self.bearers.remove(token);
        }
        self.bearers.get(token).filter(|bearer| bearer.end > now)
    }

    /// Makes a request wait for a verification job. Returns the request if too many are waiting.
    pub(crate) fn read(&mut self, job: JobId, reading: Reading) -> Option<Reading> {
        if self.reading.len() >= READING_MAX {
            return Some(reading);
        }
        self.reading.insert(job, reading);
        None
    }

    /// Caches the claims of a valid JWT, and returns the request that waited for the job.
    pub(crate) fn on_read(
        &mut self,
        now: WallTime,
        job: JobId,
        bearer: Option<&Bearer>,
    ) -> Option<Reading> {
        let reading = self.reading.remove(&job)?;
        if let Some(bearer) = bearer {
            if self.bearers.len() >= BEARERS_MAX {
                self.forget_bearer(now);
            }
            let end = bearer.end.min(now + BEARER_TIME);
            self.bearers.insert(reading.token.clone(), Bearer { end, ..bearer.clone() });
        }
        Some(reading)
    }

    /// Evicts the JWTs that are no longer needed, or else the one that expires first.
    fn forget_bearer(&mut self, now: WallTime) {
        self.bearers.retain(|_, bearer| bearer.end + EXPIRED_NAME_TIME > now);
        if self.bearers.len() < BEARERS_MAX {
            return;
        }
        let first = self.bearers.iter().min_by_key(|(_, bearer)| bearer.end);
        if let Some(token) = first.map(|(token, _)| token.clone()) {
            self.bearers.remove(&token);
        }
    }

    /// The client is gone.
    pub(crate) fn cancel(&mut self, request: RequestId) {
        self.end_wait(request);
        self.reading.retain(|_, reading| reading.id != request);
    }

    /// Takes the requests that wait for a JWT verification, at shutdown.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = RequestId> + use<> {
        core::mem::take(&mut self.reading).into_values().map(|reading| reading.id)
    }

    /// A request waits for the check of a password.
    pub(crate) fn wait(&mut self, request: RequestId, wanted: Wanted) {
        self.waiting.insert(request, wanted);
    }

    /// Ends a request's wait for a password check. Returns the check's purpose if the request was waiting.
    pub(crate) fn end_wait(&mut self, request: RequestId) -> Option<Wanted> {
        self.waiting.remove(&request)
    }

    /// A login number that is unique until this member restarts.
    pub(crate) fn next_login(&mut self) -> u64 {
        self.logins += 1;
        self.logins
    }

    /// Applies a login, or the invalidation of all tokens.
    pub(crate) fn change(&mut self, now: Instant, session: Session) {
        let Some(ttl) = self.ttl else { return };
        match session {
            Session::AllEnded => {
                self.tokens.clear();
                self.by_end.clear();
                self.by_user.clear();
            }
            Session::Begun { token, user, mark } => {
                while let Some((end, oldest)) = self.by_end.first()
                    && *end <= now
                {
                    let oldest = Rc::clone(oldest);
                    self.forget(&oldest);
                }
                if self.tokens.len() >= TOKENS_MAX {
                    self.make_room(&user);
                }
                let (token, user): (Rc<str>, Rc<str>) = (token.into(), user.into());
                let end = now + ttl;
                self.by_end.insert((end, Rc::clone(&token)));
                let row = self.by_user.entry(Rc::clone(&user)).or_default();
                row.insert((end, Rc::clone(&token)));
                self.tokens.insert(token, Known { user, mark, end });
            }
        }
    }

    /// Evicts one least recently used token to make room for a login.
    ///
    /// The token is this user's if the user already has a fair share, and otherwise belongs to the user with
    /// the most. Repeated logins therefore cannot log other users out.
    fn make_room(&mut self, user: &str) {
        let share = TOKENS_MAX / self.by_user.len().max(1);
        let own = self.by_user.get(user).filter(|row| row.len() >= share);
        let row = own.or_else(|| self.by_user.values().max_by_key(|row| row.len()));
        let oldest = row.and_then(|row| row.first()).map(|(_, token)| Rc::clone(token));
        if let Some(oldest) = oldest {
            self.forget(&oldest);
        }
    }

    fn forget(&mut self, token: &str) {
        let Some((token, Known { user, end, .. })) = self.tokens.remove_entry(token) else {
            return;
        };
        let place = (end, token);
        self.by_end.remove(&place);
        if let Some(row) = self.by_user.get_mut(&user) {
            row.remove(&place);
            if row.is_empty() {
                self.by_user.remove(&user);
            }
        }
    }

    /// Returns a token's user and the password fingerprint at login, and refreshes the token's TTL.
    pub(crate) fn find(&mut self, now: Instant, token: &str) -> Option<(&str, u64)> {
        let known = self.tokens.get_mut(token).filter(|known| known.end > now)?;
        let ttl = self.ttl?;
        let end = now + ttl;
        // This runs for every request, so the indexes are updated only once per sixteenth of the TTL.
        if end.since(known.end) * 16 >= ttl
            && let Some(row) = self.by_user.get_mut(&known.user)
        {
            let mut place = (known.end, token.into());
            for places in [&mut self.by_end, row] {
                places.remove(&place);
            }
            place.0 = end;
            row.insert(place.clone());
            self.by_end.insert(place);
            known.end = end;
        }
        Some((&known.user, known.mark))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begin(sessions: &mut Sessions, now: u64, token: &str) {
        let session = Session::Begun { token: token.into(), user: "u".into(), mark: 7 };
        sessions.change(Instant(now), session);
    }

    #[test]
    fn a_token_counts_as_long_as_it_is_used() {
        let mut sessions = Sessions::new(Some(Duration::from_nanos(100)));
        begin(&mut sessions, 0, "a");
        assert_eq!(sessions.find(Instant(99), "a"), Some(("u", 7)));
        assert_eq!(sessions.find(Instant(198), "a"), Some(("u", 7)));
        assert_eq!(sessions.find(Instant(298), "a"), None);
        begin(&mut sessions, 300, "b");
        assert_eq!(sessions.tokens.len(), 1, "what is over is forgotten");
        sessions.change(Instant(301), Session::AllEnded);
        assert_eq!(sessions.find(Instant(301), "b"), None);
    }

    /// A user who logs in often enough to reach the token limit must not evict the tokens of other users.
    #[test]
    fn who_logs_in_often_logs_only_himself_out() {
        let ttl = Duration::from_nanos(u64::from(u32::MAX));
        let mut sessions = Sessions::new(Some(ttl));
        begin(&mut sessions, 0, "root's");
        for login in 0..TOKENS_MAX as u64 + 10 {
            let (token, user) = (alloc::format!("{login}"), "ann".into());
            sessions.change(Instant(1 + login), Session::Begun { token, user, mark: 7 });
        }
        assert_eq!(sessions.tokens.len(), TOKENS_MAX);
        assert!(sessions.find(Instant(999_999), "root's").is_some());
        assert!(sessions.find(Instant(999_999), "0").is_none());
        begin(&mut sessions, 1_000_000, "another of root's");
        assert_eq!((sessions.tokens.len(), sessions.by_end.len()), (TOKENS_MAX, TOKENS_MAX));
        assert!(sessions.find(Instant(1_000_001), "root's").is_some());
    }

    /// If a verified JWT were cached until it expires, it would stay valid after the operator has retired its
    /// key.
    #[test]
    fn a_signed_token_is_read_again_after_a_while() {
        let mut sessions = Sessions::new(None);
        let reading = Reading {
            id: RequestId(1),
            token: "t".into(),
            request: Request::Read(crate::replica::Read::Barrier),
            is_late: false,
        };
        assert!(sessions.read(JobId(1), reading).is_none());
        let end = WallTime(i64::MAX);
        let bearer = Bearer { user: "u".into(), revision: 1, end };
        assert!(sessions.on_read(WallTime(0), JobId(1), Some(&bearer)).is_some());
        assert!(sessions.bearer(WallTime(59_000_000_000), "t").is_some());
        assert!(sessions.bearer(WallTime(60_000_000_000), "t").is_none());
        assert_eq!(sessions.user_of("t"), Some("u"), "a running request still needs the name");
        assert!(sessions.bearer(WallTime(120_000_000_000), "t").is_none());
        assert_eq!(sessions.user_of("t"), None);
    }
}
