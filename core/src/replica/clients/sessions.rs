//! Who is known by a token: v3's users who have logged in.
//!
//! A login is a command, so that all members know the token; how long ago it was used each of them
//! counts for itself (etcd). Tokens are no part of the state: who asks a member that was started anew
//! has to log in again.
//!
//! Tokens may also be signed ([`Job::SignToken`]). Then nobody remembers them, but what one says is kept
//! for a while, since to check a signature takes a job.
//!
//! [`Job::SignToken`]: crate::replica::Job::SignToken

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::rc::Rc;
use alloc::string::String;

use crate::replica::{Bearer, JobId, Request, RequestId};
use crate::store::Session;
use crate::time::{Duration, Instant, WallTime};

/// Tokens that are known at once. Beyond that one goes of the user who has most.
const TOKENS_MAX: usize = 100_000;
/// Signed tokens whose content is remembered.
const BEARERS_MAX: usize = 4_096;
/// For how long one is remembered before it is read again: the keys that it was signed with may have
/// been given up.
const BEARER_TIME: Duration = Duration::from_secs(60);
/// Requests that wait until a signed token is read.
const READING_MAX: usize = 4_096;

/// # Invariants
/// - `by_end` has every token once, under its end, and so has its user's row in `by_user`. No row is
///   empty.
pub(crate) struct Sessions {
    tokens: BTreeMap<Rc<str>, Known>,
    by_end: BTreeSet<(Instant, Rc<str>)>,
    by_user: BTreeMap<Rc<str>, BTreeSet<(Instant, Rc<str>)>>,
    /// None if tokens are signed.
    ttl: Option<Duration>,
    bearers: BTreeMap<String, Bearer>,
    reading: BTreeMap<JobId, Reading>,
    /// Requests of those who want to log in, while their passwords are checked.
    waiting: BTreeMap<RequestId, Wanted>,
    logins: u64,
}

/// What a password is shown for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wanted {
    Token,
    /// For this request alone: that takes no leader.
    Permission,
}

/// A request whose signed token is being read.
pub(crate) struct Reading {
    pub(crate) id: RequestId,
    pub(crate) token: String,
    pub(crate) request: Request,
    /// This member is as new as the request.
    pub(crate) is_late: bool,
}

struct Known {
    user: Rc<str>,
    /// Of his password: see [`crate::store::v3::auth::User::mark`].
    mark: u64,
    end: Instant,
}

impl Sessions {
    /// A token counts for `ttl` after it was used last, if it is not signed.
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

    /// Whether tokens are signed.
    pub(crate) fn are_signed(&self) -> bool {
        self.ttl.is_none()
    }

    /// What a signed token says, if it was read before and has not expired.
    pub(crate) fn bearer(&mut self, now: WallTime, token: &str) -> Option<&Bearer> {
        if self.bearers.get(token).is_some_and(|bearer| bearer.end <= now) {
            self.bearers.remove(token);
        }
        self.bearers.get(token)
    }

    /// A request waits for this job. It comes back if there are too many.
    pub(crate) fn read(&mut self, job: JobId, reading: Reading) -> Option<Reading> {
        if self.reading.len() >= READING_MAX {
            return Some(reading);
        }
        self.reading.insert(job, reading);
        None
    }

    /// A signed token was read: who waited for that.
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

    /// Forgets what is over, or else what is soonest.
    fn forget_bearer(&mut self, now: WallTime) {
        self.bearers.retain(|_, bearer| bearer.end > now);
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

    /// Takes the requests that wait here, for a member that goes.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = RequestId> + use<> {
        core::mem::take(&mut self.reading).into_values().map(|reading| reading.id)
    }

    /// A request waits for the check of a password.
    pub(crate) fn wait(&mut self, request: RequestId, wanted: Wanted) {
        self.waiting.insert(request, wanted);
    }

    /// It does so no more. What it wanted, if it did.
    pub(crate) fn end_wait(&mut self, request: RequestId) -> Option<Wanted> {
        self.waiting.remove(&request)
    }

    /// A number that no other login of this start has.
    pub(crate) fn next_login(&mut self) -> u64 {
        self.logins += 1;
        self.logins
    }

    /// A command has changed who is known.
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

    /// Forgets a token, so that another one of this user has room: his own that was not used for longest
    /// if he has his share, or else one of whoever has most. Nobody logs others out by logging in.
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

    /// Whose token it is, and the mark of his password when he got it. It counts anew.
    pub(crate) fn find(&mut self, now: Instant, token: &str) -> Option<(&str, u64)> {
        let known = self.tokens.get_mut(token).filter(|known| known.end > now)?;
        let ttl = self.ttl?;
        let end = now + ttl;
        // Moved only now and then: it is asked for with every request.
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

    /// Whoever logged in a hundred thousand times logged everybody else out.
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

    /// What one said counted as long as it did itself, although the operator had given up its key.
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
    }
}
