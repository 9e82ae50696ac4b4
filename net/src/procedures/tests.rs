use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::peer_key::PeerKey;

use super::*;
use crate::proto::insight::{self, OverviewResponse};
use crate::proto::{self, Member, MemberListResponse, ResponseHeader};

fn peer(name: &str) -> String {
    format!("http://{name}:2380")
}

/// The settings of member `c`, which has no data, in an initial cluster of `a`, `b` and `c`. `flags` may
/// contain `all`, `rejoin` and `existing`.
fn newcomer(flags: &str) -> Newcomer {
    Newcomer {
        name: "c".into(),
        peer_urls: vec![peer("c")],
        initial_cluster: ["a", "b", "c"].map(|it| (it.to_owned(), vec![peer(it)])).into(),
        token: "token".into(),
        is_existing: flags.contains("existing"),
        rejoin_wiped: flags.contains("rejoin"),
        requires_all_members: flags.contains("all"),
        trust: Trust::default(),
    }
}

/// The response of a peer that has data. Each letter of `listed` names a member of its cluster, and those in
/// `started` have published their client URLs.
fn holding(listed: &str, started: &str, token: &str) -> Answer {
    let all: Vec<_> = listed.chars().map(|it| vec![peer(&it.to_string())]).collect();
    let mut first = founder(&all[0], &all, token);
    for member in &mut first.members {
        if started.contains(host_of(&member.peer_urls[0])) {
            member.client_urls = vec!["http://client:2379".into()];
        }
    }
    Answer::Member(Running::new(first.cluster, first.members))
}

fn empty(name: &str) -> Answer {
    let member = MemberId::of_bootstrap(&[peer(name)], "token");
    let bytes = empty_answer(newcomer("").intended().cluster, member);
    Answer::read(&HttpAnswer::parse(bytes.as_bytes()).ok_or_else(String::new))
}

fn decided(newcomer: &Newcomer, a: Answer, b: Answer) -> &'static str {
    let answers = BTreeMap::from([(peer("a"), a), (peer("b"), b)]);
    match decide(newcomer, &answers, |running| newcomer.identify(running)) {
        Decision::Bootstrap(_) => "bootstrap",
        Decision::Join(_) => "join",
        Decision::Rejoin(_) => "rejoin",
        Decision::Wait(_) => "wait",
        Decision::Refuse(_) => "refuse",
    }
}

#[test]
fn a_backup_is_restored_only_if_no_member_may_hold_newer_data() {
    let silent = || Answer::Unknown("connection refused".into());
    let restored = |started| {
        let Answer::Member(running) = holding("abc", started, "salted") else { unreachable!() };
        Answer::Member(Running::new(restored_id(running.cluster, "token"), running.members))
    };
    let rows = [
        (empty("a"), empty("b"), Ok(true)),
        (restored("a"), empty("b"), Ok(true)),
        (empty("a"), silent(), Err("b".to_owned())),
        (restored(""), silent(), Err("b".to_owned())),
        (restored("abc"), silent(), Ok(false)),
        (empty("a"), holding("abc", "abc", "token"), Ok(false)),
    ];
    for (a, b, expected) in rows {
        let answers = BTreeMap::from([(peer("a"), a), (peer("b"), b)]);
        assert_eq!(restore::decide(&newcomer("all"), &answers), expected, "{answers:?}");
    }
}

#[test]
fn the_first_start_follows_from_all_answers() {
    let silent = || Answer::Unknown("connection refused".into());
    let own = |started| holding("abc", started, "token");
    let behind = || Answer::Behind(newcomer("").intended().cluster);
    let restored = || {
        let Answer::Member(running) = own("") else { unreachable!() };
        Answer::Member(Running { was_restored: true, has_started: true, ..running })
    };
    let rows = [
        ("", restored(), silent(), "refuse"),
        ("all", restored(), restored(), "refuse"),
        ("rejoin", restored(), restored(), "join"),
        ("existing", restored(), silent(), "join"),
        ("", silent(), silent(), "bootstrap"),
        ("", own("ab"), silent(), "bootstrap"),
        ("", holding("abc", "abc", "old"), silent(), "bootstrap"),
        ("", own("ab"), own("abc"), "refuse"),
        ("", own("abc"), own("ab"), "refuse"),
        ("", behind(), silent(), "wait"),
        ("existing", own("ab"), own("abc"), "refuse"),
        ("existing", own("ab"), silent(), "join"),
        ("existing", silent(), silent(), "refuse"),
        ("rejoin", silent(), silent(), "bootstrap"),
        ("rejoin", own("ab"), own("abc"), "rejoin"),
        ("rejoin", own("ab"), silent(), "wait"),
        ("all", empty("a"), empty("b"), "bootstrap"),
        ("all", own(""), empty("b"), "bootstrap"),
        ("all", own("ab"), own("ab"), "bootstrap"),
        ("all", empty("a"), silent(), "wait"),
        ("all", own(""), silent(), "wait"),
        ("all", empty("a"), behind(), "wait"),
        ("all", empty("a"), empty("a"), "wait"),
        ("all", own("a"), empty("b"), "wait"),
        ("all", holding("abc", "", "old"), empty("b"), "wait"),
        ("all", holding("a", "a", "token"), empty("b"), "refuse"),
        ("all rejoin", holding("a", "a", "token"), empty("b"), "rejoin"),
        ("all rejoin", holding("a", "a", "token"), holding("bc", "bc", "token"), "wait"),
    ];
    for (row, (flags, a, b, expected)) in rows.into_iter().enumerate() {
        assert_eq!(decided(&newcomer(flags), a, b), expected, "row {row}");
    }
    let clone = Newcomer { peer_urls: vec![peer("d")], ..newcomer("rejoin existing") };
    assert_eq!(decided(&clone, own("abc"), own("abc")), "refuse");
}

#[test]
fn an_error_never_means_empty() {
    for (status, body) in [(404, ""), (503, ""), (200, ""), (200, "[]"), (200, "[{}]")] {
        let answer = Answer::read(&Ok(HttpAnswer { status, headers: vec![], body: body.into() }));
        assert!(matches!(answer, Answer::Unknown(_)), "{status} {body}");
    }
}

#[test]
fn the_password_goes_only_to_verified_servers() {
    let (plain, secure) = ("http://a:2379", "https://a:2379");
    let peers = [peer("a")];
    let key = PeerKey::of_text(b"secret");
    let with_secret = Trust { peer_key: Some(key.clone()), nonce: 1, ..Trust::default() };
    let proved = |key: &PeerKey, sender, query: &str| {
        let body = format!(r#"[{{"id":7,"peerURLs":["{}"],"clientURLs":["{plain}"]}}]"#, peers[0]);
        let proof = members_proof(key, MemberId(sender), query.as_bytes(), body.as_bytes());
        let headers = vec![(CLUSTER.into(), ClusterId(1).to_string()), (PROOF.into(), proof)];
        let answer = HttpAnswer { status: 200, headers, body: body.into() };
        with_secret.allows(plain, &with_secret.proved_urls(&peers[0], &answer), &peers)
    };
    assert!(proved(&key, 7, "challenge=1"));
    assert!(!proved(&PeerKey::of_text(b"guess"), 7, "challenge=1"));
    assert!(!proved(&key, 8, "challenge=1"), "relayed from another member");
    assert!(!proved(&key, 7, "challenge=2"), "recorded earlier");
    assert!(!with_secret.allows(secure, &[], &peers), "anybody can get a public certificate");
    let with_ca = Trust { has_client_ca: true, requires_client_tls: true, ..Trust::default() };
    assert!(with_ca.allows(secure, &[], &peers));
    assert!(!with_ca.allows(plain, &[plain.into()], &peers));
    assert!(Trust::default().allows(plain, &[], &peers));
    assert!(!Trust::default().allows("http://elsewhere:2379", &[], &peers));
}

/// A cluster whose members answer at their names. An added member starts as `starts_as`.
#[derive(Default)]
struct Fake {
    members: RefCell<Vec<Member>>,
    starts_as: &'static str,
    time: Cell<Duration>,
}

impl Fake {
    /// Each word is `NAME@HOST`. The IDs count from 1.
    fn of(words: &str, starts_as: &'static str) -> Self {
        let member = |(id, word): (u64, &str)| {
            let (name, host) = word.split_once('@').expect("NAME@HOST");
            Self::member(id, name, peer(host))
        };
        let members = RefCell::new((1..).zip(words.split(' ')).map(member).collect());
        Self { members, starts_as, ..Self::default() }
    }

    fn member(id: u64, name: &str, url: String) -> Member {
        let client_urls = Vec::from_iter((!name.is_empty()).then(|| host_of(&url).to_owned()));
        Member { id, name: name.into(), peer_urls: vec![url], client_urls, is_learner: false }
    }

    fn cluster(&self) -> Cluster<'_, Self> {
        Cluster::new(self, vec![Endpoint::given("a")])
    }

    fn voters(&self) -> String {
        let members = self.members.borrow();
        members.iter().filter(|it| !it.is_learner).map(|it| host_of(&it.peer_urls[0])).collect()
    }
}

impl Environment for Fake {
    fn now(&self) -> Duration {
        self.time.get()
    }

    async fn sleep(&self, time: Duration) {
        self.time.set(self.time.get() + time);
        assert!(self.now() < Duration::from_secs(1000), "the procedure does not end");
    }

    async fn ask_peers(
        &self,
        urls: &[String],
        _: &str,
        _: &str,
        _: Duration,
    ) -> Vec<Result<HttpAnswer, String>> {
        urls.iter().map(|_| Err("connection refused".into())).collect()
    }

    async fn call<A: Message + Default>(
        &self,
        endpoint: &Endpoint,
        method: &str,
        request: &impl Message,
    ) -> Result<A, CallError> {
        let (mut members, request) = (self.members.borrow_mut(), request.encode_to_vec());
        if !members.iter().any(|it| it.client_urls.contains(&endpoint.url)) {
            return Err(CallError::Unreachable("connection refused".into()));
        }
        let id = || proto::MemberRemoveRequest::decode(&*request).expect("an ID").id;
        let mut response = Vec::new();
        match method.rsplit('/').next().expect("a method") {
            "MemberRemove" => members.retain(|it| it.id != id()),
            "MemberPromote" => members.iter_mut().for_each(|it| it.is_learner &= it.id != id()),
            "MemberAdd" => {
                let mut urls = proto::MemberAddRequest::decode(&*request).expect("URLs").peer_urls;
                members.push(Member {
                    is_learner: true,
                    ..Self::member(99, self.starts_as, urls.remove(0))
                });
            }
            "Overview" => {
                let up = members.iter().filter(|it| !it.name.is_empty());
                let seen = |it: &Member| insight::Member {
                    id: MemberId(it.id).to_string(),
                    ..Default::default()
                };
                response =
                    OverviewResponse { members: up.map(seen).collect(), ..Default::default() }
                        .encode_to_vec();
            }
            _ => {
                let header = Some(ResponseHeader::default());
                response = MemberListResponse { header, members: members.clone() }.encode_to_vec();
            }
        }
        Ok(A::decode(&*response).expect("the method's response"))
    }

    fn log(&self, _: Level, _: &str) {}
}

fn run<T>(procedure: impl Future<Output = T>) -> T {
    match pin!(procedure).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => value,
        Poll::Pending => unreachable!("the fake never waits"),
    }
}

#[test]
fn a_replacement_outlives_its_only_endpoint_and_promotes_no_stranger() {
    for (target, starts_as, succeeds, voters) in [
        ("a", "a", true, "x"),
        ("1", "a", true, "x"),
        ("a", "other", false, "a"),
        ("b", "b", false, "a"),
    ] {
        let fake = Fake::of("a@a", starts_as);
        let result = run(replace(&mut fake.cluster(), target, vec![peer("x")], false, |_| {}));
        assert_eq!((result.is_ok(), &*fake.voters()), (succeeds, voters), "{target} {result:?}");
    }
}

#[test]
fn retire_removes_exactly_the_members_that_are_meant() {
    let (a, b, c) = ("a=http://a:2380", "b=http://b:2380", "c=http://c:2380");
    let rows = [
        (Retirement::Listed(&["d"]), false, "abcd"),
        (Retirement::Listed(&["d=http://d:2380", "e=http://e:2380"]), true, "abc"),
        (Retirement::Listed(&["4", "a"]), true, "bc"),
        (Retirement::Listed(&["b=http://c:2380"]), false, "abcd"),
        (Retirement::AllBut(&[a, b, c]), true, "abc"),
        (Retirement::AllBut(&[b, c]), true, "bc"),
        (Retirement::AllBut(&[a, b, "c=http://typo:2380"]), false, "abcd"),
        (Retirement::AllBut(&[a, "d=http://d:2380"]), false, "abcd"),
        (Retirement::AllBut(&[a, b, c, "d=http://d:2380", "e=http://e:2380"]), true, "abcd"),
    ];
    for (retirement, succeeds, voters) in rows {
        let fake = Fake::of("a@a b@b c@c @d", "");
        for _ in 0..if voters.contains('a') { 2 } else { 1 } {
            let result = run(retire(&mut fake.cluster(), retirement, false, |_| {}));
            assert_eq!(
                (result.is_ok(), &*fake.voters()),
                (succeeds, voters),
                "{retirement:?} {result:?}"
            );
        }
    }
    let down = Fake::of("@a", "");
    assert!(run(retire(&mut down.cluster(), Retirement::AllBut(&[a]), false, |_| {})).is_err());
    let lenient = Retirement::AllButIfReachable(&[a]);
    assert_eq!(run(retire(&mut down.cluster(), lenient, false, |_| {})), Ok(()));
}
