//! v3's users with real passwords and tokens: three members, one of them killed and started again.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use quorra::transport::client::{Client, Limits, Request};
use serde_json::{Value, json};

use crate::cluster::{Cluster, Member, REQUEST_TIMEOUT};
use crate::etcdctl::etcdctl;
use crate::snapshots::Etcd;

/// A call of the gateway, with a token if there is one.
pub(crate) fn call(member: &Member, token: &str, path: &str, body: &Value) -> (u16, Value) {
    let mut client = Client::new(REQUEST_TIMEOUT);
    if !token.is_empty() {
        client.authorize(token.to_owned());
    }
    let (path, body) = (format!("/v3/{path}"), body.to_string());
    let request = Request {
        method: "POST",
        path: &path,
        content_type: "application/json",
        body: body.as_bytes(),
    };
    let answer = client.exchange(&member.client, &request, Limits::within(REQUEST_TIMEOUT));
    let answer = answer.expect("the member answers");
    (answer.status, serde_json::from_slice(&answer.body).unwrap_or_default())
}

pub(crate) fn log_in(member: &Member, name: &str, password: &str) -> Result<String, u16> {
    let credentials = json!({"name": name, "password": password});
    let (status, answer) = call(member, "", "auth/authenticate", &credentials);
    answer["token"].as_str().map(ToOwned::to_owned).ok_or(status)
}

/// Creates `root`, and `ann` with read and write permission on `a`, and enables authentication.
pub(crate) fn set_up(member: &Member) {
    let steps = [
        ("user/add", json!({"name": "root", "password": "secret"})),
        ("user/grant", json!({"user": "root", "role": "root"})),
        ("user/add", json!({"name": "ann", "password": "pass"})),
        ("role/add", json!({"name": "r"})),
        ("role/grant", json!({"name": "r", "perm": {"permType": "READWRITE", "key": "YQ=="}})),
        ("user/grant", json!({"user": "ann", "role": "r"})),
        ("enable", json!({})),
    ];
    for (path, body) in steps {
        let (status, answer) = call(member, "", &format!("auth/{path}"), &body);
        assert_eq!(status, 200, "{path}: {answer}");
    }
}

fn put(member: &Member, token: &str, key: &str) -> u16 {
    call(member, token, "kv/put", &json!({"key": key, "value": "MQ=="})).0
}

#[test]
fn who_logs_in_at_one_member_is_known_by_all_until_they_are_started_anew() {
    let mut cluster = Cluster::new("v3-auth", 3);
    for member in &mut cluster.members {
        member.add_flags(&["--bcrypt-cost".to_owned(), "5".to_owned()]);
        member.start();
    }
    cluster.members.iter().for_each(Member::wait_until_healthy);
    set_up(&cluster.members[0]);
    for member in &cluster.members {
        let (_, status) = call(member, "", "auth/status", &json!({}));
        assert_eq!(status["enabled"], true, "a member that is asked has heard of it");
    }
    for (at, member) in cluster.members.iter().enumerate() {
        let ann = log_in(member, "ann", "pass").expect("it is her password");
        assert_eq!(log_in(member, "ann", "wrong"), Err(400));
        // The other members must accept the token even if they have not applied the login yet.
        for other in &cluster.members {
            assert_eq!(put(other, &ann, "YQ=="), 200, "logged in at {at}");
            assert_eq!(put(other, &ann, "Yg=="), 403);
            assert_eq!(put(other, "", "YQ=="), 400);
            let (status, body) = call(other, "expired.1", "lease/keepalive", &json!({"ID": 1}));
            assert_eq!((status, &body["error"]["code"]), (401, &json!(16)));
        }
    }
    let ann = log_in(&cluster.members[0], "ann", "pass").expect("it is her password");
    let last = cluster.members.last_mut().expect("there are three");
    assert_eq!(
        put(last, &ann, "YQ=="),
        200,
        "it has the login on its disk, and will not hear it anew"
    );
    last.kill();
    last.start();
    last.wait_until_healthy();
    assert_eq!(put(last, &ann, "YQ=="), 401, "a start forgets who has logged in");
    assert_eq!(put(last, "", "YQ=="), 400, "but no rule");
    let again = log_in(last, "ann", "pass").expect("it is her password");
    assert_eq!(put(last, &again, "YQ=="), 200);
    assert_eq!(put(&cluster.members[0], &ann, "YQ=="), 200);
}

/// One member with the users of [`set_up`], at the most verbose log level.
fn guarded(test: &str) -> Cluster {
    let mut cluster = Cluster::new(test, 1).with(&["--bcrypt-cost=4", "--log-level=debug"]);
    cluster.members[0].start();
    cluster.members[0].wait_until_healthy();
    set_up(&cluster.members[0]);
    cluster
}

/// GHSA-xg4h-6gfc-h4m8: etcd authorized an open-ended watch by its first key alone.
#[test]
fn the_right_to_one_key_opens_no_watch_of_all_that_follow() {
    let cluster = guarded("v3-auth-open-end");
    let member = &cluster.members[0];
    let ann = log_in(member, "ann", "pass").expect("it is her password");
    for (end, is_refused) in [("", false), ("AA==", true)] {
        let body = json!({"create_request": {"key": "YQ==", "range_end": end}}).to_string();
        let mut stream = TcpStream::connect(&member.client.address).expect("the member listens");
        stream.set_read_timeout(Some(REQUEST_TIMEOUT)).expect("the timeout is not zero");
        let fields = format!("Host: x\r\nAuthorization: {ann}\r\nContent-Length: {}", body.len());
        write!(stream, "POST /v3/watch HTTP/1.1\r\n{fields}\r\n\r\n{body}").expect("it reads");
        let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
        let first = lines.find(|line| line.contains("created")).expect("it answers");
        assert_eq!(first.contains("permission denied"), is_refused, "{first}");
    }
}

/// CVE-2023-32082: etcd returned a lease's keys to users who may not read them.
#[test]
fn a_lease_tells_its_keys_only_to_who_may_read_them_all() {
    let cluster = guarded("v3-auth-lease-keys");
    let member = &cluster.members[0];
    let root = log_in(member, "root", "secret").expect("it is his password");
    let ann = log_in(member, "ann", "pass").expect("it is her password");
    assert_eq!(call(member, &root, "lease/grant", &json!({"ID": 7, "TTL": 600})).0, 200);
    for (key, status) in [("YQ==", 200), ("Yg==", 403)] {
        assert_eq!(call(member, &root, "kv/put", &json!({"key": key, "lease": 7})).0, 200);
        let asked = json!({"ID": 7, "keys": true});
        assert_eq!(call(member, &ann, "lease/timetolive", &asked).0, status, "with {key}");
    }
}

/// CVE-2021-28235: with debugging enabled, etcd exposed the passwords of users who logged in.
#[test]
fn debugging_shows_no_password_and_no_token() {
    let mut cluster = guarded("v3-auth-debugging");
    let member = &mut cluster.members[0];
    let root = log_in(member, "root", "secret").expect("it is his password");
    let change = json!({"name": "ann", "password": "swordfish"});
    assert_eq!(call(member, &root, "auth/user/changepw", &change).0, 200);
    assert!(log_in(member, "ann", "swordfish").is_ok());
    assert_eq!(log_in(member, "root", "swordfish"), Err(400));
    let pages = ["/debug/requests", "/debug/vars", "/metrics"];
    let pages = pages.map(|path| member.get(path).expect("the member answers").text());
    member.terminate();
    for shown in pages.into_iter().chain([member.log()]) {
        assert!(!shown.contains("swordfish") && !shown.contains(&root), "{shown}");
    }
}

/// GHSA-528j-9r78-wffx: etcd wrote passwords to its WAL in plain text.
#[test]
fn no_password_reaches_the_write_ahead_log() {
    let mut cluster = guarded("v3-auth-on-disk");
    let member = &mut cluster.members[0];
    let root = log_in(member, "root", "secret").expect("it is his password");
    for (path, password) in [("auth/user/add", "swordfish1"), ("auth/user/changepw", "swordfish2")]
    {
        let user = json!({"name": "baravelli", "password": password});
        assert_eq!(call(member, &root, path, &user).0, 200);
        assert!(log_in(member, "baravelli", password).is_ok());
    }
    member.kill();
    let files = fs::read_dir(member.data_dir.join("member/wal")).expect("it is there").flatten();
    let bytes: Vec<_> = files.map(|file| fs::read(file.path()).expect("it is a file")).collect();
    let has = |word| bytes.iter().any(|file| String::from_utf8_lossy(file).contains(word));
    assert!(has("baravelli") && !has("swordfish"));
}

#[test]
fn users_of_etcd_log_in_with_the_passwords_that_they_had_there() {
    if !Etcd::is_installed() {
        return;
    }
    let mut cluster = Cluster::new("v3-auth-of-etcd", 1);
    let member = &mut cluster.members[0];
    let etcd = Etcd::start(member);
    let steps = [
        "user add root:secret",
        "user grant-role root root",
        "user add ann:pass",
        "role add r",
        "role grant-permission r readwrite a",
        "user grant-role ann r",
        "auth enable",
    ];
    for step in steps {
        let words: Vec<_> = step.split(' ').collect();
        etcdctl("3", &member.client.address, &words, "");
    }
    etcd.stop();
    member.start();
    member.wait_until_healthy();
    assert_eq!(log_in(member, "ann", "wrong"), Err(400));
    let ann = log_in(member, "ann", "pass").expect("it is her password");
    assert_eq!([put(member, &ann, "YQ=="), put(member, &ann, "Yg==")], [200, 403]);
    assert_eq!(put(member, "", "YQ=="), 400, "nobody is let in who was not before");
    let root = log_in(member, "root", "secret").expect("it is his password");
    assert_eq!(put(member, &root, "Yg=="), 200);
}

#[test]
fn an_empty_auth_token_disables_password_logins() {
    let mut cluster = Cluster::new("no-tokens", 1).with(&["--auth-token=", "--bcrypt-cost=4"]);
    let member = &mut cluster.members[0];
    member.start();
    member.wait_until_healthy();
    set_up(member);
    assert!(log_in(member, "ann", "pass").is_err());
    assert_eq!(put(member, "ann.1", "YQ=="), 401);
    assert!(member.is_healthy());
}
