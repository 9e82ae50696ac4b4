use super::*;
use crate::store::v2::auth::Change;

const NOW: Instant = Instant(5);
const LATER: Instant = Instant(9);

fn password(text: &str) -> Password {
    Password(Bytes::copy_from_slice(text.as_bytes()))
}

fn hash(text: &str) -> PasswordHash {
    PasswordHash(text.into())
}

/// Credentials, and the ids of their jobs.
#[derive(Default)]
struct Fixture {
    credentials: Credentials,
    ids: Jobs,
}

impl Fixture {
    /// A fixture that has already generated the secret with which cached password results are keyed.
    fn new() -> Self {
        let mut fixture = Self::default();
        assert_eq!(fixture.ask(1, "h", "first"), None);
        let secret = fixture.jobs();
        assert_eq!(secret.len(), 1, "the secret is drawn before the first check");
        fixture.finished(secret[0], JobResult::Secret(Bytes::from("pepper")));
        let first = fixture.jobs();
        fixture.finished(first[0], JobResult::Verified(true));
        fixture
    }

    fn login(&mut self, id: u64, exists: bool, stored: &str, given: &str) -> Verdict {
        let (user, asker) = (Bytes::from("ann"), Asker { connection: id, wrong: 0 });
        let (password, hash) = (password(given), hash(stored));
        let login = Login { user, password, exists, hash, asker };
        self.credentials.verify(RequestId(id), login, LATER)
    }

    /// Whether the password is right, if that is known already.
    fn ask(&mut self, id: u64, stored: &str, given: &str) -> Option<bool> {
        match self.login(id, true, stored, given) {
            Verdict::Known(right) => Some(right),
            Verdict::Waits(left) => {
                assert!(left.is_empty(), "there is room for all");
                None
            }
        }
    }

    /// Takes the password jobs that are ready to start.
    fn jobs(&mut self) -> Vec<JobId> {
        let Self { credentials, ids } = self;
        core::iter::from_fn(|| credentials.next_job(ids)).map(|(id, _)| id).collect()
    }

    fn finished(&mut self, id: JobId, result: JobResult) -> Finished {
        self.credentials.finished(id, result)
    }
}

#[test]
fn a_password_is_checked_once_until_the_hash_changes() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.ask(2, "h", "first"), Some(true), "the first is remembered like any other");
    assert_eq!(fixture.ask(2, "h", "x"), None);
    assert_eq!(fixture.ask(3, "h", "x"), None);
    let jobs = fixture.jobs();
    assert_eq!(jobs.len(), 1, "both wait for one job");
    assert_eq!(fixture.ask(4, "h", "x"), None);
    assert!(fixture.jobs().is_empty(), "so does whoever asks while it is under way");
    let told = fixture.finished(jobs[0], JobResult::Verified(true));
    let Finished::Verified { requests, right: true, .. } = told else { panic!("{told:?}") };
    assert_eq!(requests, [2, 3, 4].map(RequestId));
    assert_eq!(fixture.ask(5, "h", "x"), Some(true));
    assert_eq!(fixture.ask(6, "h2", "x"), None, "another hash");
    assert_eq!(fixture.ask(7, "h", "y"), None, "another password");
    assert_eq!(fixture.jobs().len(), 2);
}

#[test]
fn wrong_passwords_push_each_other_out() {
    let mut fixture = Fixture::new();
    for number in 0..=REFUSED_MAX {
        assert_eq!(fixture.ask(9, "h", &alloc::format!("{number}")), None);
        let jobs = fixture.jobs();
        fixture.finished(jobs[0], JobResult::Verified(false));
    }
    assert_eq!(fixture.ask(9, "h", &alloc::format!("{REFUSED_MAX}")), Some(false));
    assert_eq!(fixture.ask(9, "h", "0"), None, "the first one is forgotten");
}

/// A flood of wrong guesses must not lock out the client that has the right password.
#[test]
fn who_knows_his_password_is_next_whoever_guesses_it() {
    let mut fixture = Fixture::new();
    for guess in 100..1_000 {
        fixture.login(guess, true, "h", &alloc::format!("{guess}"));
    }
    let guesses = fixture.jobs();
    assert_eq!(guesses.len(), limits::PASSWORD_JOBS_MAX);
    assert_eq!(fixture.ask(50, "h", "right"), None);
    fixture.finished(guesses[0], JobResult::Verified(false));
    let next = fixture.jobs();
    let told = fixture.finished(next[0], JobResult::Verified(true));
    assert!(matches!(told, Finished::Verified { requests, .. } if requests == [RequestId(50)]));
}

/// A login as an unknown user must cost a hash too, or its timing would reveal which users exist.
#[test]
fn whoever_does_not_exist_waits_as_long_and_is_never_right() {
    let mut fixture = Fixture::new();
    for (id, known) in [(2, None), (3, Some(false))] {
        match (fixture.login(id, false, "root's", "root's password"), known) {
            (Verdict::Waits(left), None) => assert!(left.is_empty()),
            (Verdict::Known(right), Some(known)) => assert_eq!(right, known),
            (verdict, _) => panic!("{verdict:?}"),
        }
        if let Some(job) = fixture.jobs().first() {
            let told = fixture.finished(*job, JobResult::Verified(true));
            assert!(matches!(told, Finished::Verified { right: false, .. }));
        }
    }
}

#[test]
fn who_sets_a_password_has_shown_it() {
    let mut fixture = Fixture::new();
    let change = Change::PutUser { name: "ann".into(), hash: None, has_list: false };
    let unhashed = Unhashed { body: Body::V2Auth(change), user: Bytes::new() };
    assert!(fixture.credentials.hash(RequestId(2), unhashed, password("new"), LATER));
    let job = fixture.jobs()[0];
    fixture.finished(job, JobResult::Hashed(hash("h2")));
    assert_eq!(fixture.ask(3, "h2", "new"), Some(true));
    assert_eq!(fixture.ask(4, "h", "new"), None, "nothing is known until the change is made");
}

#[test]
fn whoever_has_gone_is_told_nothing() {
    let mut fixture = Fixture::new();
    let unhashed = || {
        let body = Body::V2Auth(Change::DeleteUser("never proposed".into()));
        Unhashed { body, user: Bytes::new() }
    };
    assert!(fixture.credentials.hash(RequestId(2), unhashed(), password("x"), LATER));
    fixture.ask(3, "h", "y");
    fixture.ask(4, "h", "y");
    let jobs = fixture.jobs();
    assert_eq!(jobs.len(), 2);
    fixture.ask(5, "h", "z");
    assert!(fixture.credentials.hash(RequestId(6), unhashed(), password("x"), LATER));
    fixture.credentials.cancel(RequestId(3));
    assert_eq!(fixture.credentials.deadline(), Some(LATER));
    assert_eq!(fixture.credentials.expire(NOW), []);
    let mut expired = fixture.credentials.expire(LATER);
    expired.sort_unstable();
    assert_eq!(expired, [2, 4, 5, 6].map(RequestId));
    assert_eq!(fixture.credentials.deadline(), None);
    let told = fixture.finished(jobs[0], JobResult::Hashed(hash("h")));
    assert!(matches!(told, Finished::Nothing));
    let told = fixture.finished(jobs[1], JobResult::Verified(true));
    assert!(matches!(told, Finished::Verified { requests, .. } if requests.is_empty()));
    assert!(fixture.jobs().is_empty(), "what nobody waits for is not begun");
}

#[test]
fn nothing_printed_shows_a_password_or_the_secret() {
    let mut fixture = Fixture::new();
    fixture.ask(2, "stored", "sesame");
    let waiting = alloc::format!("{:?}", fixture.credentials);
    fixture.jobs();
    let all = alloc::format!("{waiting} {:?}", fixture.credentials);
    for hidden in ["stored", "sesame", "pepper"] {
        assert!(!all.contains(hidden), "{hidden}: {all}");
    }
    assert!(all.contains("Secret(..)"), "{all}");
}
