//! Schedules password hashing and verification as jobs, which the driver (the server or the simulator) runs
//! outside the event loop, and caches the results.
//!
//! bcrypt deliberately takes tens of milliseconds, so it runs as a job. The cache holds digests of the stored
//! hash and the password, keyed with a secret that is generated after each start. A digest does not
//! reveal the password. It covers the stored hash, so it stops matching once the password is changed or the
//! user is removed.
//!
//! A password that was recently verified or set is accepted at once. A first login has to queue with all
//! other attempts, including guesses: see `queue`.
//!
//! **A refusal does not reveal which users exist.** The password of an unknown user is checked against
//! another user's hash, in the same queue, and is refused whatever the result.
//!
//! # Invariants
//! - At most [`limits::PASSWORD_JOBS_MAX`] jobs are running. The rest wait here, where they can still be
//!   reordered.
//! - A request waits for at most one job, and gets its outcome once.

mod queue;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use sha2::{Digest as _, Sha256};

use self::queue::{Check, Queue};
use super::jobs::Jobs;
use crate::limits;
use crate::replica::{Asker, Job, JobId, JobResult, Password, RequestId};
use crate::store::command::Body;
use crate::store::v2::auth::PasswordHash;
use crate::time::Instant;

/// The most user changes that may wait for a password hash.
const CHANGES_MAX: usize = 64;
/// The most requests that may wait for one job.
const WAITERS_MAX: usize = 1_024;
/// The size of the cache of correct passwords.
const VERIFIED_MAX: usize = 4_096;
/// The size of the cache of wrong passwords: enough for clients that still use an old password.
const REFUSED_MAX: usize = 64;
const SECRET_BYTES: usize = 32;

type Digest = [u8; 32];

/// The key of the digests, without which they cannot be used to test guesses. `Debug` redacts it.
struct Secret(Bytes);

impl core::fmt::Debug for Secret {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// A request that waits for a job.
#[derive(Clone, Copy, Debug)]
struct Waiter {
    request: RequestId,
    deadline: Instant,
}

/// A login attempt.
#[derive(Debug)]
pub(crate) struct Login {
    pub(crate) user: Bytes,
    pub(crate) password: Password,
    /// Whether there is such a user.
    pub(crate) exists: bool,
    /// The user's password hash, or another user's if this user does not exist.
    pub(crate) hash: PasswordHash,
    pub(crate) asker: Asker,
}

/// A change of a user that lacks only the hash of its password.
#[derive(Debug)]
pub(crate) struct Unhashed {
    pub(crate) body: Body,
    /// The caller, encoded as in a command.
    pub(crate) user: Bytes,
}

#[derive(Debug)]
struct Hashing {
    unhashed: Unhashed,
    password: Password,
    waiter: Option<Waiter>,
}

#[derive(Debug)]
enum Task {
    Secret,
    Verify(Check),
    Hash(Hashing),
}

/// What is known of a password.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// The cache shows whether the password is correct.
    Known(bool),
    /// The check is queued. The listed requests, which may include this one, must be refused for lack of
    /// room.
    Waits(Vec<RequestId>),
}

/// What the caller has to do after a job has finished.
#[derive(Debug)]
pub(crate) enum Finished {
    /// Nothing.
    Nothing,
    /// The requests that waited for a password's check.
    Verified {
        /// The waiting requests.
        requests: Vec<RequestId>,
        /// Whether the user exists and the password matches.
        right: bool,
        /// The user name that the client sent.
        user: Bytes,
        /// The hash that the password was checked against.
        hash: PasswordHash,
    },
    /// A change is complete and may be proposed.
    Hashed(RequestId, Unhashed),
}

/// The password jobs, and the cached results of earlier ones.
#[derive(Debug, Default)]
pub(crate) struct Credentials {
    secret: Option<Secret>,
    verified: Recent<VERIFIED_MAX>,
    refused: Recent<REFUSED_MAX>,
    logins: Queue,
    changes: VecDeque<Hashing>,
    tasks: BTreeMap<JobId, Task>,
}

impl Credentials {
    /// Checks a password against the cache, or queues its verification. Call [`Self::next_job`] afterwards,
    /// as after every method that adds or finishes work.
    pub(crate) fn verify(
        &mut self,
        request: RequestId,
        login: Login,
        deadline: Instant,
    ) -> Verdict {
        let waiter = Waiter { request, deadline };
        let Login { user, password, exists, hash, asker } = login;
        let digest = self.secret.as_ref().map(|secret| digest(secret, &user, &hash, &password));
        let mut check = None;
        if let Some(digest) = &digest {
            if self.verified.contains(digest) {
                return Verdict::Known(true);
            }
            if self.refused.contains(digest) {
                return Verdict::Known(false);
            }
            if let Some(waiters) = self.waiters_of(digest) {
                return Verdict::Waits(join(waiters, waiter).into_iter().collect());
            }
            check = self.logins.remove(&user, digest);
        }
        let mut check = check.unwrap_or_else(|| {
            let waiters = Vec::new();
            Check { user, exists, hash, password, digest, waiters }
        });
        let late = join(&mut check.waiters, waiter);
        let displaced = self.logins.push(check, asker).into_iter().flat_map(|check| check.waiters);
        Verdict::Waits(late.into_iter().chain(displaced.map(|waiter| waiter.request)).collect())
    }

    /// Queues the hashing of a new password. Returns false if the queue is full.
    pub(crate) fn hash(
        &mut self,
        request: RequestId,
        unhashed: Unhashed,
        password: Password,
        deadline: Instant,
    ) -> bool {
        let has_room = self.changes.len() < CHANGES_MAX;
        if has_room {
            let waiter = Some(Waiter { request, deadline });
            self.changes.push_back(Hashing { unhashed, password, waiter });
        }
        has_room
    }

    /// The next job to start, if fewer than the limit are running. Changes come before logins, because only
    /// an administrator can request them while auth is enabled.
    pub(crate) fn next_job(&mut self, ids: &mut Jobs) -> Option<(JobId, Job)> {
        let waits = !self.logins.is_empty() || !self.changes.is_empty();
        if !waits || self.tasks.len() >= limits::PASSWORD_JOBS_MAX {
            return None;
        }
        let Some(secret) = &self.secret else {
            // The secret is generated before any other job starts, so that every result can be cached.
            let begins = self.tasks.is_empty();
            return begins.then(|| self.begin(ids, Task::Secret, Job::Secret(SECRET_BYTES)));
        };
        if let Some(hashing) = self.changes.pop_front() {
            let job = Job::HashPassword(hashing.password.clone());
            return Some(self.begin(ids, Task::Hash(hashing), job));
        }
        let mut check = self.logins.pop()?;
        check.digest = Some(digest(secret, &check.user, &check.hash, &check.password));
        let (hash, password) = (check.hash.clone(), check.password.clone());
        let job = Job::VerifyPassword { hash, password };
        Some(self.begin(ids, Task::Verify(check), job))
    }

    fn begin(&mut self, ids: &mut Jobs, task: Task, job: Job) -> (JobId, Job) {
        let id = ids.next_id();
        self.tasks.insert(id, task);
        (id, job)
    }

    /// The waiters of the running check with this digest.
    fn waiters_of(&mut self, wanted: &Digest) -> Option<&mut Vec<Waiter>> {
        self.tasks.values_mut().find_map(|task| match task {
            Task::Verify(check) if check.digest.as_ref() == Some(wanted) => {
                Some(&mut check.waiters)
            }
            _ => None,
        })
    }

    /// A job is done.
    pub(crate) fn finished(&mut self, id: JobId, result: JobResult) -> Finished {
        match (self.tasks.remove(&id), result) {
            (Some(Task::Secret), JobResult::Secret(secret)) => {
                self.secret = Some(Secret(secret));
                Finished::Nothing
            }
            (Some(Task::Verify(check)), JobResult::Verified(right)) => {
                let Check { user, exists, hash, digest, waiters, .. } = check;
                let right = right && exists;
                match digest {
                    Some(digest) if right => self.verified.insert(digest),
                    Some(digest) => self.refused.insert(digest),
                    None => {}
                }
                let requests = waiters.into_iter().map(|waiter| waiter.request).collect();
                Finished::Verified { requests, right, user, hash }
            }
            (Some(Task::Hash(hashing)), JobResult::Hashed(hash)) => self.hashed(hashing, hash),
            // The job is unknown, or the result is of the wrong kind.
            _ => Finished::Nothing,
        }
    }

    fn hashed(&mut self, hashing: Hashing, hash: PasswordHash) -> Finished {
        let Hashing { mut unhashed, password, waiter } = hashing;
        // The request was cancelled or has timed out.
        let Some(waiter) = waiter else { return Finished::Nothing };
        if let (Some(secret), Some(user)) = (&self.secret, user_of(&unhashed.body)) {
            let user = Bytes::copy_from_slice(user.as_bytes());
            self.verified.insert(digest(secret, &user, &hash, &password));
        }
        match &mut unhashed.body {
            Body::V2Auth(change) => change.set_hash(hash),
            Body::V3Auth(change) => change.set_hash(hash),
            _ => {}
        }
        Finished::Hashed(waiter.request, unhashed)
    }

    /// Derives the sixteen unpredictable letters of a token from its login number. `None` until the secret is
    /// generated.
    pub(crate) fn letters(&self, number: u64) -> Option<String> {
        const LETTERS: &[u8; 52] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
        let mut hasher = Sha256::new();
        hasher.update(&self.secret.as_ref()?.0);
        hasher.update(b"letters of a token");
        hasher.update(number.to_le_bytes());
        let digest: Digest = hasher.finalize().into();
        let (pairs, _) = digest.as_chunks::<2>();
        let letter =
            |pair: &[u8; 2]| LETTERS[usize::from(u16::from_le_bytes(*pair)) % LETTERS.len()];
        Some(pairs.iter().map(|pair| char::from(letter(pair))).collect())
    }

    /// The client is gone. A job that was begun is not stopped.
    pub(crate) fn cancel(&mut self, request: RequestId) {
        self.take(|waiter| waiter.request == request);
    }

    /// Takes the requests whose time is up.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<RequestId> {
        self.take(|waiter| waiter.deadline <= now)
    }

    /// Takes all waiting requests, at shutdown.
    pub(crate) fn drain(&mut self) -> Vec<RequestId> {
        self.take(|_| true)
    }

    fn take(&mut self, mut wanted: impl FnMut(&Waiter) -> bool) -> Vec<RequestId> {
        let mut taken = self.logins.take_waiters(&mut wanted);
        for task in self.tasks.values_mut() {
            match task {
                Task::Verify(check) => {
                    taken.extend(check.waiters.extract_if(.., |waiter| wanted(waiter)));
                }
                Task::Hash(hashing) => {
                    taken.extend(hashing.waiter.take_if(|waiter| wanted(waiter)));
                }
                Task::Secret => {}
            }
        }
        self.changes.retain_mut(|change| {
            taken.extend(change.waiter.take_if(|waiter| wanted(waiter)));
            change.waiter.is_some()
        });
        taken.into_iter().map(|waiter| waiter.request).collect()
    }

    /// When the first request's time is up.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let under_way = self.tasks.values().flat_map(|task| match task {
            Task::Verify(check) => check.waiters.as_slice(),
            Task::Hash(hashing) => hashing.waiter.as_slice(),
            Task::Secret => &[],
        });
        let changes = self.changes.iter().flat_map(|change| &change.waiter);
        let waiters = under_way.chain(changes).chain(self.logins.waiters());
        waiters.map(|waiter| waiter.deadline).min()
    }
}

/// The user whose password a command can set.
fn user_of(body: &Body) -> Option<&str> {
    match body {
        Body::V2Auth(change) => change.user(),
        Body::V3Auth(change) => change.user(),
        _ => None,
    }
}

/// Adds a request to the waiters of a check. Returns the request if there are too many.
fn join(waiters: &mut Vec<Waiter>, waiter: Waiter) -> Option<RequestId> {
    if waiters.len() >= WAITERS_MAX {
        return Some(waiter.request);
    }
    waiters.push(waiter);
    None
}

fn digest(secret: &Secret, user: &Bytes, hash: &PasswordHash, password: &Password) -> Digest {
    let mut hasher = Sha256::new();
    hasher.update(&secret.0);
    for part in [&user[..], hash.0.as_bytes()] {
        hasher.update((part.len() as u64).to_le_bytes());
        hasher.update(part);
    }
    hasher.update(&password.0);
    hasher.finalize().into()
}

/// The digests that were put in last, at most `MAX`.
#[derive(Default)]
struct Recent<const MAX: usize> {
    known: BTreeSet<Digest>,
    order: VecDeque<Digest>,
}

impl<const MAX: usize> Recent<MAX> {
    fn contains(&self, digest: &Digest) -> bool {
        self.known.contains(digest)
    }

    fn insert(&mut self, digest: Digest) {
        if !self.known.insert(digest) {
            return;
        }
        self.order.push_back(digest);
        if self.order.len() > MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
    }
}

impl<const MAX: usize> core::fmt::Debug for Recent<MAX> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{} of at most {MAX}", self.order.len())
    }
}

#[cfg(test)]
mod tests;
