//! Rotates certificates, keys and CAs in a cluster under load.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::*;

/// Longer than the interval at which TLS files are checked for changes.
const NOTICED: Duration = Duration::from_millis(1_200);

/// Clients that write until stopped, with a new connection per request.
struct Load {
    over: Arc<AtomicBool>,
    written: Arc<AtomicUsize>,
    failures: Arc<Mutex<Vec<String>>>,
    threads: Vec<JoinHandle<()>>,
}

impl Load {
    fn start(fortress: &Fortress) -> Self {
        let mut load = Self {
            over: Arc::default(),
            written: Arc::default(),
            failures: Arc::default(),
            threads: Vec::new(),
        };
        for (at, member) in fortress.cluster.members.iter().enumerate() {
            let (url, tls) = (member.client.clone(), fortress.tls.clone());
            let (over, written) = (load.over.clone(), load.written.clone());
            let failures = load.failures.clone();
            load.threads.push(std::thread::spawn(move || {
                while !over.load(Ordering::Relaxed) {
                    match put(&tls, &url, &format!("load/{at}")) {
                        Ok(answer) if answer.status < 300 => {
                            written.fetch_add(1, Ordering::Relaxed);
                        }
                        failed => failures
                            .lock()
                            .expect("nobody panics with it")
                            .push(format!("{url}: {failed:?}")),
                    }
                }
            }));
        }
        load
    }

    /// Waits until changed files must have been reloaded, and further writes have succeeded.
    fn go_on(&self) {
        let since = Instant::now();
        wait_for("files to be looked at", || (since.elapsed() >= NOTICED).then_some(()));
        let before = self.written.load(Ordering::Relaxed);
        wait_for("requests to go on", || {
            (self.written.load(Ordering::Relaxed) >= before + 10).then_some(())
        });
    }

    fn end(self) -> Vec<String> {
        self.over.store(true, Ordering::Relaxed);
        for thread in self.threads {
            thread.join().expect("a client does not panic");
        }
        Arc::into_inner(self.failures)
            .and_then(|failures| failures.into_inner().ok())
            .expect("the threads have gone")
    }
}

#[test]
fn certificates_and_authorities_are_swapped_under_load_with_no_failed_request() {
    let mut fortress = Fortress::start("tls-swap");
    let load = Load::start(&fortress);
    let old = client(&fortress.ca, Some(&keep(&fortress, "client")));
    let successor = Authority::new("successor");

    // Trust both CAs, then reissue every certificate, then trust only the new CA.
    replace(&fortress.ca, &format!("{}{}", fortress.authority.pem(), successor.pem()));
    load.go_on();
    for member in &fortress.cluster.members {
        successor.issue(&LOCAL, &Pair::at(&fortress.directory, &member.name));
    }
    successor.issue(&LOCAL, &Pair::at(&fortress.directory, "client"));
    load.go_on();
    replace(&fortress.ca, successor.pem());
    load.go_on();
    for member in &fortress.cluster.members {
        wait_for("the old certificate to be refused", || {
            get(&old, &member.client, "/health").is_err().then_some(())
        });
        let log = member.log();
        assert!(log.contains("reloaded the TLS files"), "{log}");
    }
    load.go_on();
    assert_eq!(load.end(), Vec::<String>::new(), "no request has failed");

    // A restart forces the peers to reconnect with their new certificates.
    let member = &mut fortress.cluster.members[0];
    member.kill();
    member.start();
    member.wait_until_healthy();
}

#[test]
fn a_broken_new_file_leaves_the_old_certificate_in_use() {
    let fortress = Fortress::start("tls-broken");
    let load = Load::start(&fortress);
    let pair = Pair::at(&fortress.directory, &fortress.cluster.members[0].name);
    replace(&pair.certificate, "-----BEGIN CERTIFICATE-----\nnonsense\n");
    replace(&fortress.revoked, "");
    load.go_on();
    let member = &fortress.cluster.members[0];
    let reason = "cannot reload the TLS files, so the previous ones stay in use";
    wait_for(reason, || member.log().contains(reason).then_some(()));
    // The repaired files take effect, and so do later revocations.
    fortress.authority.issue(&Subject { serial: 500, ..LOCAL }, &pair);
    let guest = Pair::at(&fortress.directory, "guest");
    fortress.authority.issue(&Subject { serial: 501, ..LOCAL }, &guest);
    let guest = client(&fortress.ca, Some(&guest));
    replace(&fortress.revoked, &fortress.authority.revoke(&[REVOKED]));
    load.go_on();
    assert!(get(&guest, &member.client, "/health").is_ok());
    replace(&fortress.revoked, &fortress.authority.revoke(&[REVOKED, 501]));
    wait_for("a certificate to be revoked", || {
        get(&guest, &member.client, "/health").is_err().then_some(())
    });
    assert_eq!(load.end(), Vec::<String>::new(), "no request has failed");
}

#[test]
fn a_new_crl_closes_the_connections_that_it_revokes() {
    let mut fortress = Fortress::new("tls-revoke");
    for (name, serial) in [("guest", 0x81), ("infra2", 0x1234)] {
        fortress
            .authority
            .issue(&Subject { serial, ..LOCAL }, &Pair::at(&fortress.directory, name));
    }
    fortress.cluster.members.iter_mut().for_each(Member::start);
    fortress.cluster.members.iter().for_each(Member::wait_until_healthy);
    let member = &fortress.cluster.members[0];
    let guest = client(&fortress.ca, Some(&Pair::at(&fortress.directory, "guest")));
    let connect = |tls: &ClientTls| {
        let socket = TcpStream::connect(&member.client.address).expect("it listens");
        BufReader::new(rustls::StreamOwned::new(
            tls.begin(member.client.host()).expect("a session"),
            socket,
        ))
    };
    let mut connections = [&guest, &fortress.tls].map(connect);
    let mut are_served = || {
        connections.each_mut().map(|stream| {
            let sent = stream.get_mut().write_all(b"GET /version HTTP/1.1\r\nHost: h\r\n\r\n");
            sent.and_then(|()| stream.skip_until(b'}')).is_ok_and(|bytes| bytes > 0)
        })
    };
    assert_eq!(are_served(), [true, true]);
    replace(&fortress.revoked, &fortress.authority.revoke(&[0x81]));
    member.wait_for_line(&["closed connections whose certificate is revoked"]);
    assert_eq!(are_served(), [false, true]);

    let wait_for_peers = |count| {
        wait_for("the number of active peers", || {
            let page = member.get("/metrics").ok()?;
            let is_active =
                |line: &&str| line.starts_with("etcd_network_active_peers") && line.ends_with(" 1");
            (page.text().lines().filter(is_active).count() == count).then_some(())
        });
    };
    wait_for_peers(2);
    replace(&fortress.revoked, &fortress.authority.revoke(&[0x1234]));
    wait_for_peers(1);
}

/// Copies a certificate that is about to be replaced.
fn keep(fortress: &Fortress, name: &str) -> Pair {
    let (from, to) = (
        Pair::at(&fortress.directory, name),
        Pair::at(&fortress.directory, &format!("{name}-old")),
    );
    fs::copy(&from.certificate, &to.certificate).expect("a copy");
    fs::copy(&from.key, &to.key).expect("a copy");
    to
}
