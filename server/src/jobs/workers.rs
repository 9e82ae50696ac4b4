//! Runs the jobs that the core delegates. Random secrets are generated inline, and passwords are hashed on
//! worker threads.
//!
//! bcrypt takes tens of milliseconds of CPU by design. The replica schedules the jobs, and there is one
//! thread for each job that it may have in flight. A flood of wrong passwords therefore cannot stall the
//! event loop. JWTs have a separate thread, so authenticated clients never wait behind password checks.

use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use quorra_core::limits::PASSWORD_JOBS_MAX;
use quorra_core::replica::{Job, JobId, JobResult, Password};
use quorra_core::store::v2::auth::PasswordHash;
use quorra_core::time::WallTime;

use crate::jobs::backup;
use crate::jobs::live_import::Importer;
use crate::jobs::result_sender::ResultSender;
use crate::jobs::tokens::Tokens;
use crate::system::entropy::Entropy;
use crate::system::threads;

/// What is to be hashed.
enum Hashing {
    /// A new password.
    New(Password),
    /// A given password, to be compared with a stored one's hash.
    Comparison(Password, PasswordHash),
}

/// The worker threads' job and result channels.
pub struct Workers {
    entropy: Entropy,
    jobs: Sender<(JobId, Hashing)>,
    /// `None` unless tokens are JWTs.
    tokens: Option<Sender<(JobId, Job)>>,
    results: Receiver<(JobId, JobResult)>,
    result_sender: ResultSender,
    pub(crate) backups: Option<backup::Worker>,
    pub(crate) importer: Option<Importer>,
}

impl Workers {
    /// Starts the bcrypt threads with `cost` (`--bcrypt-cost`), and a JWT thread if `tokens` is given. They
    /// call `wake` after each result.
    pub fn start(
        entropy: Entropy,
        cost: u32,
        tokens: Option<Tokens>,
        wake: impl Fn() + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let (jobs, queue) = channel();
        let (sender, results) = channel();
        let queue = Arc::new(Mutex::new(queue));
        let result_sender = ResultSender::new(sender, wake);
        for _ in 0..PASSWORD_JOBS_MAX {
            let (queue, result_sender) = (Arc::clone(&queue), result_sender.clone());
            let work = move || {
                while let Some((id, hashing)) = next(&queue) {
                    result_sender.deliver(id, perform(hashing, cost));
                }
            };
            threads::spawn("password", work)?;
        }
        let tokens = tokens.map(|tokens| {
            let ((jobs, queue), result_sender) = (channel(), result_sender.clone());
            let work = move || {
                while let Ok((id, job)) = queue.recv() {
                    result_sender.deliver(id, with_token(&tokens, job));
                }
            };
            threads::spawn("token", work).map(|_| jobs)
        });
        Ok(Self {
            entropy,
            jobs,
            tokens: tokens.transpose()?,
            results,
            result_sender,
            backups: None,
            importer: None,
        })
    }

    pub(crate) fn result_sender(&self) -> ResultSender {
        self.result_sender.clone()
    }

    /// Runs a cheap job inline and returns its result. Queues any other job for a worker thread.
    pub fn begin(&mut self, id: JobId, job: Job) -> io::Result<Option<JobResult>> {
        let hashing = match job {
            Job::Secret(length) => {
                return self.entropy.secret(length).map(|secret| Some(JobResult::Secret(secret)));
            }
            job @ (Job::SignToken { .. } | Job::ReadToken(_)) => {
                // With an empty `--auth-token`, no token is issued and none is valid.
                let Some(tokens) = &self.tokens else {
                    return Ok(Some(match job {
                        Job::SignToken { .. } => JobResult::Token(None),
                        _ => JobResult::Bearer(None),
                    }));
                };
                assert!(tokens.send((id, job)).is_ok(), "the thread ends with the reactor");
                return Ok(None);
            }
            Job::Backup(task) => {
                self.backups.as_ref().expect("backups were enabled with a worker").begin(id, task);
                return Ok(None);
            }
            Job::Import(report) => {
                self.importer
                    .as_ref()
                    .expect("the import was enabled with a thread")
                    .begin(id, report);
                return Ok(None);
            }
            Job::HashPassword(password) => Hashing::New(password),
            Job::VerifyPassword { hash, password } => Hashing::Comparison(password, hash),
        };
        let sent = self.jobs.send((id, hashing));
        assert!(sent.is_ok(), "the threads end with the reactor, not before it");
        Ok(None)
    }

    /// The next result.
    pub fn take(&mut self) -> Option<(JobId, JobResult)> {
        self.results.try_recv().ok()
    }
}

/// The next job, or `None` once the event loop has ended. The queue's lock is held while waiting: one thread
/// waits for a job, and the others for the lock.
fn next(queue: &Mutex<Receiver<(JobId, Hashing)>>) -> Option<(JobId, Hashing)> {
    queue.lock().unwrap_or_else(PoisonError::into_inner).recv().ok()
}

fn with_token(tokens: &Tokens, job: Job) -> JobResult {
    match job {
        Job::SignToken { user, revision } => {
            let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let now = WallTime(i64::try_from(since.as_nanos()).unwrap_or(i64::MAX));
            JobResult::Token(tokens.sign(user, revision, now))
        }
        Job::ReadToken(token) => JobResult::Bearer(tokens.read(&token)),
        other => unreachable!("{other:?} is no token"),
    }
}

fn perform(hashing: Hashing, cost: u32) -> JobResult {
    match hashing {
        Hashing::New(password) => {
            let parts = bcrypt::hash_with_result(&password.0, cost)
                .expect("the flag's cost is one of bcrypt's, and the system has randomness");
            JobResult::Hashed(PasswordHash(parts.format_for_version(bcrypt::Version::TwoA)))
        }
        // A malformed stored hash matches no password.
        Hashing::Comparison(password, hash) => {
            let matches = |hash: String| bcrypt::verify(&password.0, &hash).unwrap_or(false);
            JobResult::Verified(canonical_hash(&hash.0).is_some_and(matches))
        }
    }
}

/// Removes what etcd ignores in a stored hash, and the `bcrypt` crate would reject: bytes after its end, such
/// as a newline, and the four unused bits of the salt. etcd stores a client's own hash unchanged.
fn canonical_hash(hash: &str) -> Option<String> {
    const HASH_BYTES: usize = 60;
    const LAST_SALT_DIGIT: usize = 28;
    let digits = base64::alphabet::BCRYPT.as_str().as_bytes();
    let mut bytes = hash.as_bytes().get(..HASH_BYTES)?.to_vec();
    let value = digits.iter().position(|digit| *digit == bytes[LAST_SALT_DIGIT])?;
    bytes[LAST_SALT_DIGIT] = digits[value & 0b11_0000];
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    const COST: u32 = 4;

    fn password(text: &str) -> Password {
        Password(Bytes::copy_from_slice(text.as_bytes()))
    }

    #[test]
    fn a_stored_hash_may_have_what_etcd_ignores() {
        let parts = bcrypt::hash_with_salt("secret", COST, [0; 16]).expect("the cost is valid");
        let hash = parts.format_for_version(bcrypt::Version::TwoY);
        let with_last_salt_digit = |digit| format!("{}{digit}{}", &hash[..28], &hash[29..]);
        let rows = [
            (format!("{hash}\n"), true),
            (with_last_salt_digit('N'), true),
            (with_last_salt_digit('O'), false),
            (with_last_salt_digit('é'), false),
            (hash[..59].to_owned(), false),
            (String::new(), false),
        ];
        for (stored, is_valid) in rows {
            for (text, is_right) in [("secret", is_valid), ("wrong", false)] {
                let comparison = Hashing::Comparison(password(text), PasswordHash(stored.clone()));
                let is_accepted = matches!(perform(comparison, COST), JobResult::Verified(true));
                assert_eq!(is_accepted, is_right, "{text} against {stored:?}");
            }
        }
    }

    fn matches(given: &str, stored: &str) -> bool {
        let hash = PasswordHash(stored.into());
        let result = perform(Hashing::Comparison(password(given), hash), COST);
        result == JobResult::Verified(true)
    }

    fn hash(text: &str) -> String {
        match perform(Hashing::New(password(text)), COST) {
            JobResult::Hashed(PasswordHash(hash)) => hash,
            other => panic!("{other:?} is no hash"),
        }
    }

    #[test]
    fn a_hash_is_gos_and_matches_its_password_alone() {
        let stored = hash("secret");
        assert!(stored.starts_with("$2a$04$"), "{stored}");
        assert_ne!(stored, hash("secret"), "each hash has a salt of its own");
        assert!(matches("secret", &stored));
        assert!(!matches("Secret", &stored) && !matches("", &stored));
        assert!(!matches("secret", "no hash"));
        // Made by Go's golang.org/x/crypto/bcrypt.
        let go = "$2a$10$XajjQvNhvvRt5GSeFk1xFeyqRrsxkhBkUiQeg0dt.wU1qD4aFDcga";
        assert!(matches("allmine", go));
    }

    #[test]
    fn bytes_beyond_bcrypts_length_do_not_count() {
        let long = "x".repeat(80);
        assert!(matches(&format!("{long}y"), &hash(&long)));
        assert!(!matches(&"x".repeat(71), &hash(&long)));
        let with_zero = hash("a\0b");
        assert!(matches("a\0b", &with_zero) && !matches("a", &with_zero));
    }

    #[test]
    fn every_job_is_answered_under_its_id() {
        let (sender, woken) = channel();
        let entropy = Entropy::open().expect("the system has a generator");
        let wake = move || {
            let _gone = sender.send(());
        };
        let mut workers =
            Workers::start(entropy, COST, None, wake).expect("threads can be started");
        let secret = workers.begin(JobId(99), Job::Secret(7)).expect("it can be read");
        assert!(matches!(secret, Some(JobResult::Secret(secret)) if secret.len() == 7));
        let stored = hash("right");
        for id in 0..20 {
            let given = if id % 2 == 0 { "right" } else { "wrong" };
            let hash = PasswordHash(stored.clone());
            let job = Job::VerifyPassword { hash, password: password(given) };
            assert_eq!(workers.begin(JobId(id), job).expect("it is queued"), None);
        }
        let mut answered = Vec::new();
        while answered.len() < 20 {
            woken.recv().expect("a thread runs");
            answered.extend(std::iter::from_fn(|| workers.take()));
        }
        for (JobId(id), result) in answered {
            assert_eq!(result, JobResult::Verified(id % 2 == 0), "job {id}");
        }
    }
}
