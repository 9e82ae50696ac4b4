//! Requests to an etcd's peer port, for facts that its member list does not show. None of them changes anything.

use std::net::IpAddr;
use std::time::Duration;

use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::store::membership::Member;
use quorra_net::api::VERSION;
use quorra_net::procedures::HttpAnswer;
use serde_json::Value;

use crate::bootstrap::replacement::ask_peers;
use crate::transport::client::Request;
use crate::transport::tls::ClientTls;

/// Why an etcd rejects a Raft stream from some member ID.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Rejection {
    /// It has applied the removal of that member.
    Removed,
    /// That ID is another of its members.
    Peer,
    /// That ID is its own, or one that it has never listed. While etcd stops, it has no peers at all.
    NoPeer,
    /// It is a Quorra older than 0.3.0, whose member list looks like etcd's.
    NotEtcd,
}

/// Why the requests have not shown which member an etcd is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Inconclusive {
    #[error("{0}")]
    Failed(String),
    #[error("a request for a Raft stream got an unexpected response with status {0}")]
    Unexpected(u16),
    #[error("it is starting or stopping")]
    InTransition,
}

/// Sends requests to the peer ports of one cluster.
pub(super) struct Probes<'a> {
    pub(super) cluster: ClusterId,
    pub(super) source: Option<IpAddr>,
    pub(super) tls: Option<&'a ClientTls>,
    pub(super) timeout: Duration,
}

impl Probes<'_> {
    /// Sends `GET /members` to all of these URLs at once.
    pub(super) fn member_lists(&self, urls: &[String]) -> Vec<Result<HttpAnswer, String>> {
        let request = Request { method: "GET", path: "/members", content_type: "", body: b"" };
        ask_peers(urls, &request, "", self.source, self.tls, self.timeout)
    }

    fn send(&self, url: &str, request: &Request<'_>, headers: &str) -> Result<HttpAnswer, String> {
        ask_peers(&[url.to_owned()], request, headers, self.source, self.tls, self.timeout)
            .remove(0)
    }

    /// Requests a Raft stream in the name of `from`. etcd looks that ID up before it checks the header `X-Raft-To`.
    /// The request lacks that header, so no stream is ever opened.
    pub(super) fn rejection(&self, url: &str, from: MemberId) -> Result<Rejection, Inconclusive> {
        let path = format!("/raft/stream/message/{:x}", from.0);
        let request = Request { method: "GET", path: &path, content_type: "", body: b"" };
        let headers =
            format!("X-Etcd-Cluster-ID: {:x}\r\nX-Server-Version: {VERSION}\r\n", self.cluster.0);
        let answer = self.send(url, &request, &headers).map_err(Inconclusive::Failed)?;
        match String::from_utf8_lossy(&answer.body).trim_end() {
            "removed member" => Ok(Rejection::Removed),
            "to field mismatch" => Ok(Rejection::Peer),
            "error sender not found" => Ok(Rejection::NoPeer),
            text if text.contains("etcd's peer protocol") => Ok(Rejection::NotEtcd),
            _ => Err(Inconclusive::Unexpected(answer.status)),
        }
    }

    /// Whether the etcd at `url` has the ID `voter`, which is the only former voter in its `list`. The URL does
    /// not tell: data can be copied to another address, and a new member can have the address of a removed one.
    pub(super) fn runs_as(
        &self,
        url: &str,
        voter: MemberId,
        list: &[Member],
    ) -> Result<bool, Inconclusive> {
        match self.rejection(url, voter)? {
            Rejection::Peer | Rejection::Removed => return Ok(false),
            // It cannot be in a cluster with etcd, so it has taken over that voter's data.
            Rejection::NotEtcd => return Ok(true),
            Rejection::NoPeer => {}
        }
        // Rule out that it is another member, which has closed its peers in order to stop.
        let is_proven = match list.iter().find(|it| it.id != voter) {
            Some(other) => self.rejection(url, other.id)? == Rejection::Peer,
            None => self.is_leader(url)?,
        };
        is_proven.then_some(true).ok_or(Inconclusive::InTransition)
    }

    /// Uses the request with which a follower forwards a lease renewal. The empty body names lease 0, which never
    /// exists. Only a leader looks for it.
    fn is_leader(&self, url: &str) -> Result<bool, Inconclusive> {
        let content_type = "application/protobuf";
        let request = Request { method: "POST", path: "/leases", content_type, body: b"" };
        let answer = self.send(url, &request, "").map_err(Inconclusive::Failed)?;
        Ok(answer.body.starts_with(b"lease not found"))
    }

    /// Uses the request of etcd's corruption check. It asks for the newest hash, because any other revision can
    /// fail, and etcd 3.4 then panics in its handler.
    pub(super) fn revision(&self, url: &str) -> Option<i64> {
        let (path, body) = ("/members/hashkv", br#"{"revision":0}"#);
        let request = Request { method: "GET", path, content_type: "application/json", body };
        let answer = self.send(url, &request, "").ok()?;
        serde_json::from_slice::<Value>(&answer.body).ok()?["header"]["revision"].as_i64()
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use super::*;

    /// Whether a server that lists the members 1 and 2, and sends these bodies in turn, runs as member 1.
    fn runs_as_first(bodies: &'static [&str]) -> Result<bool, Inconclusive> {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("it is bound"));
        std::thread::spawn(move || {
            for body in bodies {
                let (mut stream, _) = listener.accept().expect("a connection");
                let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
                lines.find(String::is_empty).expect("the end of the headers");
                let head = format!("HTTP/1.1 404 Not Found\r\nContent-Length: {}", body.len());
                write!(stream, "{head}\r\n\r\n{body}").expect("the client waits");
            }
        });
        let list = [1, 2].map(|id| Member {
            id: MemberId(id),
            name: String::new(),
            peer_urls: Vec::new(),
            client_urls: Vec::new(),
            is_learner: id == 2,
        });
        let timeout = Duration::from_secs(60);
        let probes = Probes { cluster: ClusterId(1), source: None, tls: None, timeout };
        probes.runs_as(&url, MemberId(1), &list)
    }

    #[test]
    fn only_a_running_etcd_shows_which_member_it_is() {
        const NO_PEER: &str = "error sender not found\n";
        assert_eq!(runs_as_first(&["to field mismatch\n"]), Ok(false));
        assert_eq!(runs_as_first(&[NO_PEER, "to field mismatch\n"]), Ok(true));
        assert_eq!(runs_as_first(&[NO_PEER, NO_PEER]), Err(Inconclusive::InTransition));
        assert_eq!(runs_as_first(&["a proxy's page"]), Err(Inconclusive::Unexpected(404)));
        assert!(matches!(runs_as_first(&[NO_PEER]), Err(Inconclusive::Failed(_))));
    }

    #[test]
    fn quorra_0_1_and_0_2_are_recognized() {
        for text in [
            &["this member does not speak etcd's peer protocol"],
            &["this member runs Quorra, which does not support etcd's peer protocol"],
        ] {
            assert_eq!(runs_as_first(text), Ok(true));
        }
    }
}
