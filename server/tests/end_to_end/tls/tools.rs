//! TLS with common clients: curl, which negotiates HTTP/2 over TLS, and etcdctl.

use std::fs;
use std::process::{Child, Command, Output, Stdio};

use super::*;
use crate::binaries;
use crate::etcdctl::long_timeouts;

/// A tool, and the flags that pass it the test cluster's certificates.
struct Tool<'a> {
    name: &'a str,
    flags: [&'static str; 3],
    fortress: &'a Fortress,
}

impl<'a> Tool<'a> {
    fn curl(fortress: &'a Fortress) -> Self {
        Self { name: "curl", flags: ["--cacert", "--cert", "--key"], fortress }
    }

    fn is_installed(&self) -> bool {
        crate::skipped::has_tool(self.name, Command::new(self.name).arg("--help").output().is_ok())
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let own = Pair::at(&self.fortress.directory, "client");
        let files = [&self.fortress.ca, &own.certificate, &own.key];
        let mut command = Command::new(self.name);
        for (flag, file) in self.flags.iter().zip(files) {
            command.arg(flag).arg(file);
        }
        command.args(arguments);
        command
    }

    /// Runs the tool, and returns its output. A failure shows both stdout and stderr.
    fn run(&self, arguments: &[&str]) -> String {
        let output: Output = self.command(arguments).output().expect("it was found before");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let (out, err) = (text(&output.stdout), text(&output.stderr));
        assert!(output.status.success(), "{} {arguments:?}\n{out}\n{err}", self.name);
        out
    }
}

/// A child process that is killed when dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // The process may have exited already.
        let _gone = self.0.kill();
        let _gone = self.0.wait();
    }
}

#[test]
fn curl_speaks_http2_to_everything() {
    let fortress = Fortress::start("tls-curl");
    let curl = Tool::curl(&fortress);
    if !curl.is_installed() {
        return;
    }
    let base = fortress.cluster.members[0].client.to_string();
    let key = format!("{base}/v2/keys/a");
    let created = curl.run(&["-sSi", &key, "-XPUT", "-d", "value=1"]);
    assert!(created.starts_with("HTTP/2 201"), "{created}");
    assert!(created.contains("\nx-etcd-index: "), "{created}");
    let read = curl.run(&["-sSi", &key, "-H", "Origin: http://a.example"]);
    assert!(read.starts_with("HTTP/2 200"), "{read}");
    assert!(read.contains("access-control-allow-origin: *"), "{read}");
    assert!(curl.run(&["-sSI", &key]).starts_with("HTTP/2 200"));
    assert!(curl.run(&["-sSi", "-XOPTIONS", &key]).starts_with("HTTP/2 200"));
    let missing = curl.run(&["-sSi", &format!("{key}b?quorum=true")]);
    assert!(missing.starts_with("HTTP/2 404") && missing.contains(":100,"), "{missing}");
    let metrics = curl.run(&["-sSi", &format!("{base}/metrics")]);
    assert!(metrics.starts_with("HTTP/2 200"), "{metrics}");
    assert!(metrics.contains("etcd_server_has_leader 1"), "{metrics}");
    let range = curl.run(&["-sSi", &format!("{base}/v3/kv/range"), "-d", r#"{"key":"YQ=="}"#]);
    assert!(range.starts_with("HTTP/2 200"), "{range}");
    let old = curl.run(&["-sSi", "--http1.1", "--tls-max", "1.2", &key]);
    assert!(old.starts_with("HTTP/1.1 200"), "{old}");
}

#[test]
fn watchers_hear_their_headers_at_once_and_each_event_when_it_happens() {
    let fortress = Fortress::start("tls-watch");
    let curl = Tool::curl(&fortress);
    if !curl.is_installed() {
        return;
    }
    let url = fortress.cluster.members[0].client.clone();
    let (head, body) = (fortress.directory.join("head"), fortress.directory.join("body"));
    let watched = format!("{url}/v2/keys/w?wait=true&stream=true&recursive=true");
    let (head_path, body_path) = (head.display().to_string(), body.display().to_string());
    let watch = curl
        .command(&["-sSN", "-D", &head_path, "-o", &body_path, &watched])
        .stdout(Stdio::null())
        .spawn();
    let _watch = Running(watch.expect("curl was found before"));
    let text = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    wait_for("the watch's head", || {
        let head = text(&head);
        (head.starts_with("HTTP/2 200") && head.contains("x-etcd-index")).then_some(())
    });
    for (events, name) in [(1, "a"), (2, "b")] {
        assert_eq!(put(&fortress.tls, &url, &format!("w/{name}")).expect("it").status, 201);
        wait_for("an event", || {
            (text(&body).matches("\"action\":\"set\"").count() == events).then_some(())
        });
    }
}

/// HAProxy with `sni req.hdr(host)` sends the port as part of the server name.
///
/// In TLS 1.3, the client first offers a key exchange group that the member lacks, so that the ClientHello is
/// sent twice.
#[test]
fn a_server_name_with_a_port_is_ignored() {
    let fortress = Fortress::start("tls-server-name");
    let own = Pair::at(&fortress.directory, "client");
    let request = fortress.directory.join("request");
    fs::write(&request, "GET /version HTTP/1.0\r\n\r\n").expect("a file");
    for version in ["-tls1_2", "-tls1_3"] {
        let output = Command::new("openssl")
            .args(["s_client", "-quiet", version, "-groups", "X448:P-521:P-256"])
            .args(["-connect", &fortress.cluster.members[0].client.address])
            .args(["-servername", "localhost:2379"])
            .args(["-cert".as_ref(), own.certificate.as_path(), "-key".as_ref(), &own.key])
            .stdin(fs::File::open(&request).expect("it was written"))
            .output();
        let Ok(output) = output else {
            return crate::skipped::missing_tool("openssl");
        };
        assert!(String::from_utf8_lossy(&output.stdout).contains("etcdserver"), "{output:?}");
    }
}

#[test]
fn etcdctl_works_with_certificates_over_both_apis() {
    if crate::etcdctl::has_v2("etcdctl") {
        works_over_both_apis("etcdctl", &Fortress::start("tls-etcdctl"));
    }
}

#[test]
fn quorractl_works_with_certificates_over_both_apis() {
    works_over_both_apis(&binaries::quorractl(), &Fortress::start("tls-quorractl"));
}

/// A key's history names the certificate's owner as the author of a write, even with authentication disabled.
#[test]
fn a_certificate_tells_who_has_changed_a_key() {
    let (name, fortress) = (&binaries::quorractl(), &Fortress::start("tls-author"));
    let tool = Tool { name, flags: ["--cacert", "--cert", "--key"], fortress };
    let endpoint = format!("--endpoints={}", fortress.cluster.members[0].client);
    tool.run(&[&endpoint, "put", "name", "value"]);
    let history = tool.run(&[&endpoint, "history", "name"]);
    assert!(history.contains("client"), "{history}");
}

/// Runs etcdctl, or a tool with the same flags, against a cluster that requires client certificates.
fn works_over_both_apis(name: &str, fortress: &Fortress) {
    let v2 = Tool { name, flags: ["--ca-file", "--cert-file", "--key-file"], fortress };
    let v3 = Tool { flags: ["--cacert", "--cert", "--key"], ..v2 };
    let endpoints = format!("--endpoints={}", fortress.cluster.endpoints());
    let run = |tool: &Tool<'_>, api: &str, arguments: &[&str]| {
        let all = [&[endpoints.as_str()], &long_timeouts(api)[..], arguments].concat();
        let output = tool.command(&all).env("ETCDCTL_API", api).output().expect("it was found");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let (out, err) = (text(&output.stdout), text(&output.stderr));
        assert!(output.status.success(), "{name} {arguments:?}\n{out}\n{err}");
        out
    };
    assert!(run(&v2, "2", &["cluster-health"]).contains("cluster is healthy"));
    assert_eq!(run(&v2, "2", &["set", "/message", "Hello"]), "Hello\n");
    assert_eq!(run(&v2, "2", &["get", "/message"]), "Hello\n");
    assert_eq!(run(&v3, "3", &["put", "name", "value"]), "OK\n");
    assert_eq!(run(&v3, "3", &["get", "name"]), "name\nvalue\n");
    assert_eq!(run(&v3, "3", &["member", "list"]).lines().count(), 3);
}
