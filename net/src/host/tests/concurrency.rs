//! Locks and elections through the gateway: the order of winners, and the cleanup after ended calls.

use super::watches::post;
use super::*;

const OTHER: ConnectionId = ConnectionId(2);
const THIRD: ConnectionId = ConnectionId(4);

impl Driver {
    /// Calls the v3 API, and returns all output that the connection has received.
    fn call(&mut self, id: ConnectionId, path: &str, body: &str) -> String {
        self.send(id, post(path, body).as_bytes());
        self.settle();
        self.text(id)
    }

    /// A member with these leases, and connections.
    fn with_leases(leases: &[i64]) -> Self {
        let mut driver = Self::new();
        [C, OTHER, THIRD].into_iter().for_each(|id| driver.open(id));
        for lease in leases {
            let granted = driver.call(C, "lease/grant", &format!(r#"{{"ID":{lease},"TTL":600}}"#));
            assert!(granted.contains("600"), "{granted}");
        }
        driver
    }

    /// How many keys there are.
    fn keys(&mut self) -> usize {
        let all = r#"{"key":"AA==","range_end":"AA==","keys_only":true}"#;
        self.call(C, "kv/range", all).matches("create_revision").count()
    }
}

/// The body of a request for the lock `m` with this lease.
fn lock(lease: i64) -> String {
    format!(r#"{{"name":"bQ==","lease":{lease}}}"#)
}

#[test]
fn contenders_win_in_the_order_of_their_coming() {
    let mut driver = Driver::with_leases(&[1, 2, 3]);
    assert!(driver.call(C, "lock/lock", &lock(1)).contains(r#""key":"bS8x""#));
    assert_eq!(driver.call(OTHER, "lock/lock", &lock(2)), "", "it is held");
    assert_eq!(driver.call(THIRD, "lock/lock", &lock(3)), "");
    driver.call(C, "lock/unlock", r#"{"key":"bS8x"}"#);
    assert!(driver.text(OTHER).contains(r#""key":"bS8y""#));
    assert_eq!(driver.text(THIRD), "");
    driver.call(C, "lease/revoke", r#"{"ID":2}"#);
    assert!(driver.text(THIRD).contains(r#""key":"bS8z""#));
}

#[test]
fn who_stops_waiting_leaves_the_queue() {
    let mut driver = Driver::with_leases(&[1, 2, 3]);
    driver.call(C, "lock/lock", &lock(1));
    driver.call(OTHER, "lock/lock", &lock(2));
    driver.call(THIRD, "lock/lock", &lock(3));
    assert_eq!(driver.keys(), 3);
    driver.input(Input::Closed(OTHER));
    driver.settle();
    assert_eq!(driver.keys(), 2, "his key is gone, and his lease is his own");
    driver.call(C, "lock/unlock", r#"{"key":"bS8x"}"#);
    assert!(driver.text(THIRD).contains(r#""key":"bS8z""#), "nobody waits for him");
    assert!(driver.host.left.is_empty() && driver.host.owners.is_empty());
}

/// A member that shuts down must delete the keys of its clients that wait for a lock. Otherwise such a key
/// would block all later contenders for as long as its lease is renewed.
#[test]
fn a_member_that_goes_takes_those_out_of_the_queue_who_wait_there() {
    let mut driver = Driver::with_leases(&[1, 2]);
    driver.call(C, "lock/lock", &lock(1));
    driver.call(OTHER, "lock/lock", &lock(2));
    driver.input(Input::Stop);
    driver.settle();
    (0..25).for_each(|_| driver.run(Duration::from_millis(5)));
    assert!(driver.text(OTHER).contains("server stopped"));
    let keys = driver.host.replica.state().v3().live_keys();
    assert!(driver.stopped && keys == 1, "{keys} keys are left");
}

/// A call that is canceled while its put is in flight must still delete the key. Otherwise that
/// blocks all later contenders until its lease expires.
#[test]
fn who_goes_before_he_is_in_the_queue_leaves_it_too() {
    let mut driver = Driver::with_leases(&[1, 2]);
    driver.send(OTHER, post("lock/lock", &lock(2)).as_bytes());
    driver.input(Input::Closed(OTHER));
    assert_eq!(driver.host.left.len(), 1, "its key is on its way");
    driver.settle();
    assert_eq!((driver.keys(), driver.host.left.len()), (0, 0));
    // The holder keeps the lock if it repeats its call and cancels that.
    driver.call(C, "lock/lock", &lock(1));
    driver.send(THIRD, post("lock/lock", &lock(1)).as_bytes());
    driver.input(Input::Closed(THIRD));
    driver.settle();
    assert_eq!((driver.keys(), driver.host.left.len()), (1, 0));
}

#[test]
fn a_call_without_a_lease_takes_its_own_along() {
    let mut driver = Driver::with_leases(&[1]);
    driver.call(C, "lock/lock", &lock(1));
    let timed = post("lock/lock", &lock(0)).replace("Host: h", "Host: h\r\nGrpc-Timeout: 2S");
    driver.send(OTHER, timed.as_bytes());
    driver.settle();
    assert_eq!((driver.text(OTHER).as_str(), driver.keys()), ("", 2));
    driver.run(Duration::from_secs(3));
    let text = driver.text(OTHER);
    assert!(text.starts_with("HTTP/1.1 504") && text.contains("deadline exceeded"), "{text}");
    driver.settle();
    let leases = driver.call(C, "lease/leases", "{}");
    assert!(driver.keys() == 1 && leases.matches("ID").count() == 1, "{leases}");
}

#[test]
fn observers_hear_what_leaders_say() {
    let mut driver = Driver::with_leases(&[1, 2]);
    let campaign = |lease, value| format!(r#"{{"name":"ZQ==","lease":{lease},"value":"{value}"}}"#);
    assert_eq!(driver.call(OTHER, "election/observe", r#"{"name":"ZQ=="}"#), "", "nobody leads");
    driver.call(C, "election/campaign", &campaign(1, "MQ=="));
    let told = driver.text(OTHER);
    assert!(told.contains(r#""value":"MQ==""#) && told.ends_with("}}}\n\r\n"), "{told}");
    assert_eq!(driver.call(THIRD, "election/campaign", &campaign(2, "Mg==")), "");
    assert_eq!(driver.text(OTHER), "", "who waits is not heard");
    let leader = r#""leader":{"name":"ZQ==","key":"ZS8x","rev":"2","lease":"1"}"#;
    let proclaim = |value| format!(r#"{{{leader},"value":"{value}"}}"#);
    driver.send(C, post("election/proclaim", &proclaim("YQ==")).as_bytes());
    driver.send(C, post("election/proclaim", &proclaim("Yg==")).as_bytes());
    driver.settle();
    let told = driver.text(OTHER);
    let (first, second) = (told.find("YQ==").expect("told"), told.find("Yg==").expect("told"));
    assert!(first < second, "{told}");
    driver.call(C, "election/resign", &format!("{{{leader}}}"));
    assert!(driver.text(THIRD).contains(r#""key":"ZS8y""#));
    assert!(driver.text(OTHER).contains(r#""value":"Mg==""#));
}

#[test]
fn a_candidate_whose_lease_has_ended_is_not_elected() {
    let mut driver = Driver::with_leases(&[1, 2, 3]);
    for (connection, lease) in [(C, 1), (OTHER, 2), (THIRD, 3)] {
        driver.call(connection, "election/campaign", &lock(lease));
    }
    driver.call(C, "lease/revoke", r#"{"ID":2}"#);
    driver.call(C, "lease/revoke", r#"{"ID":1}"#);
    assert!(driver.text(OTHER).contains("session is expired"));
    assert!(driver.text(THIRD).contains(r#""key":"bS8z""#));
}

#[test]
fn gateway_streams_end_with_an_error_at_a_shutdown() {
    let mut driver = Driver::with_leases(&[1]);
    driver.call(C, "election/campaign", &lock(1));
    driver.call(OTHER, "election/observe", r#"{"name":"bQ=="}"#);
    driver.call(THIRD, "watch", r#"{"create_request":{"key":"bQ=="}}"#);
    driver.input(Input::Stop);
    driver.settle();
    for text in [OTHER, THIRD].map(|stream| driver.text(stream)) {
        let error = r#"{"error":{"code":14,"message":"etcdserver: server stopped"}}"#;
        assert!(text.contains(error) && text.ends_with("0\r\n\r\n"), "{text}");
    }
}

#[test]
fn progress_is_not_reported_below_the_start_of_a_watch() {
    let mut driver = Driver::with_leases(&[]);
    for (stream, start, is_reported) in [(OTHER, 0, true), (THIRD, 2, false)] {
        let create = format!(r#"{{"create_request":{{"key":"bQ==","start_revision":{start}}}}}"#);
        let text = driver.call(stream, "watch", &(create + r#"{"progress_request":{}}"#));
        assert_eq!(text.contains(r#""watch_id":"-1""#), is_reported, "{text}");
    }
}
