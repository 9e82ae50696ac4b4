//! `POST /rejoin/..` on the peer port: how a wiped member replaces itself in the member list without a user's
//! credentials.
//!
//! The caller must have a verified peer certificate, and may change only members on the hosts that this
//! certificate names. To add a learner it needs a *ticket*: a short-lived MAC of the peer URLs, which is
//! issued only while a member at those URLs is listed. So a host that was removed for good cannot come back.
//! A member that is connected is never removed. With `--peer-secret-file`, each path begins with
//! `/rejoin/PROOF/`, where `PROOF` is a MAC of the rest of the path.
//!
//! ```text
//! /rejoin/ticket/ID        the ticket for that member's peer URLs
//! /rejoin/remove/ID
//! /rejoin/add/TICKET?URLS  as a learner
//! /rejoin/promote/ID
//! ```

use quorra_core::identity::MemberId;
use quorra_core::peer_key::PeerKey;
use quorra_core::replica::{
    Credential, Failure, Reply, Request as ReplicaRequest, Response as Content,
};
use quorra_core::store::command::Body;
use quorra_core::store::membership::{Change, Member, MembershipError};
use quorra_core::store::v3::auth::Caller;

use super::authorization;
use super::errors::{self, Denial};
use crate::api::{Begun, Exchange, Outcome, View, peer_urls, respond};
use crate::go::http::method_not_allowed;
use crate::grpc::{Code, Status};
use crate::http::{Method, Request, Response};
use crate::procedures::{CODE, hex, host_of, rejoin_proof};
use crate::tls::Identity;

const NANOSECONDS: i64 = 1_000_000_000;
/// A ticket is valid in the hour of its issue, and in the hours before and after it.
const TICKET_PERIOD: i64 = 3600 * NANOSECONDS;

/// Begins a request; `rest` is what follows `/rejoin/`.
/// `secret` is that of `--peer-secret-file`.
pub(in crate::api) fn begin(
    request: &Request,
    rest: &[u8],
    secret: Option<&PeerKey>,
    view: View<'_>,
) -> Begun {
    if request.method != Method::Post {
        return respond(method_not_allowed("POST"));
    }
    let rest = String::from_utf8_lossy(rest);
    let path = proved(&rest, secret).ok_or_else(|| Denial::NotPermitted.into());
    path.and_then(|path| route(request, path, view)).unwrap_or_else(|it| respond(refusal(it)))
}

/// The path after the proof of the peer secret. None if a proof is needed, and is wrong or missing.
fn proved<'a>(rest: &'a str, secret: Option<&PeerKey>) -> Option<&'a str> {
    let Some(secret) = secret else { return Some(rest) };
    let (shown, path) = rest.split_once('/')?;
    let expected = secret.prove(&[rejoin_proof(secret, path).as_bytes()]);
    secret.accepts(&[shown.as_bytes()], &expected).then_some(path)
}

fn route(request: &Request, rest: &str, view: View<'_>) -> Result<Begun, Status> {
    let denied = || Status::from(Denial::NotPermitted);
    let identity = view.identity.ok_or_else(denied)?;
    let key = view.replica.state().cluster_key().filter(|_| view.replica.has_caught_up());
    let key = key.ok_or_else(|| Status::new(Code::Unavailable, "this member has not caught up"))?;
    let period = view.now.wall.0.div_euclid(TICKET_PERIOD);
    let ticket = |urls: &[String], period: i64| {
        hex(&key.prove(&[b"rejoin ticket", &period.to_le_bytes(), urls.join(",").as_bytes()]))
    };
    let owned = |id: &str| {
        let id = MemberId(u64::from_str_radix(id, 16).map_err(|_| denied())?);
        let missing = || errors::of_replica(Failure::Membership(MembershipError::NotFound));
        let member = view.replica.membership().members.get(&id).ok_or_else(missing)?;
        names_all(identity, &member.peer_urls).then_some(member).ok_or_else(denied)
    };
    let absent = |id: &str| {
        let member = owned(id)?;
        let is_connected = view.statistics.peers.get(&member.id).is_some_and(|peer| peer.is_up);
        match is_connected || member.id == view.replica.id() {
            true => Err(Status::new(Code::Unavailable, "that member is running")),
            false => Ok(member),
        }
    };
    let change = match rest.split_once('/').ok_or_else(denied)? {
        ("ticket", id) => {
            let urls = peer_urls::checked(&absent(id)?.peer_urls).map_err(|_| denied())?;
            return Ok(respond(Response::new(200, ticket(&urls, period))));
        }
        ("remove", id) => Change::Remove(absent(id)?.id),
        ("promote", id) => Change::Promote(owned(id)?.id),
        ("add", shown) => {
            let query = String::from_utf8_lossy(request.query.as_deref().unwrap_or_default());
            let urls: Vec<_> = query.split(',').map(String::from).collect();
            let peer_urls = peer_urls::checked(&urls).map_err(|_| denied())?;
            // Comparing MACs of the tickets, instead of the tickets, prevents timing attacks.
            let shown = key.prove(&[shown.as_bytes()]);
            let is_valid = |period| key.accepts(&[ticket(&peer_urls, period).as_bytes()], &shown);
            if !names_all(identity, &peer_urls) || !(period - 1..=period + 1).any(is_valid) {
                return Err(denied());
            }
            let id = MemberId::of_added(&peer_urls, view.now.wall.0.div_euclid(NANOSECONDS));
            let (name, client_urls) = (String::new(), Vec::new());
            Change::Add(Member { id, name, peer_urls, client_urls, is_learner: true })
        }
        _ => return Err(denied()),
    };
    let member = Credential::Known(Caller::Member);
    let replica_request =
        authorization::by_client(&member, ReplicaRequest::Write(Body::Membership(change)));
    Ok((Outcome::Ask(Box::new(replica_request)), Some(Box::new(Changing))))
}

/// Whether the certificate is valid for the host of each URL.
fn names_all(identity: &Identity, urls: &[String]) -> bool {
    let names = |host: &str| match host.parse() {
        Ok(address) => identity.addresses.contains(&address),
        Err(_) => identity.dns_names.iter().any(|name| match name.strip_prefix("*.") {
            Some(domain) => {
                host.split_once('.').is_some_and(|it| it.1.eq_ignore_ascii_case(domain))
            }
            None => name.eq_ignore_ascii_case(host),
        }),
    };
    urls.iter().all(|url| url.starts_with("https://") && names(host_of(url)))
}

fn refusal(status: Status) -> Response {
    let http_status = if status.code == Code::PermissionDenied { 403 } else { 409 };
    Response::new(http_status, status.message.into_owned()).with(CODE, status.code.digits())
}

#[derive(Debug)]
struct Changing;

impl Exchange for Changing {
    fn on_reply(&mut self, reply: Reply, _view: View<'_>) -> Outcome {
        Outcome::Respond(match reply.outcome {
            Ok(Content::Members(_)) => Response::new(200, ""),
            Ok(_) => refusal(Denial::NotPermitted.into()),
            Err(failure) => refusal(errors::of_replica(failure)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_a_peer_secret_each_request_must_prove_it() {
        let secret = PeerKey::of_text(b"secret");
        let proof = rejoin_proof(&secret, "remove/1");
        assert_eq!(proved(&format!("{proof}/remove/1"), Some(&secret)), Some("remove/1"));
        assert_eq!(proved(&format!("{proof}/remove/2"), Some(&secret)), None);
        assert_eq!(proved("remove/1", Some(&secret)), None);
        assert_eq!(proved("remove/1", None), Some("remove/1"));
    }

    #[test]
    fn a_certificate_covers_only_the_hosts_that_it_names() {
        let identity = Identity {
            common_name: "10.0.0.2".into(),
            dns_names: vec!["a.example".into(), "*.pods.example".into()],
            addresses: vec![[10, 0, 0, 1].into()],
            is_first_hand: false,
        };
        let rows = [
            ("https://10.0.0.1:1,https://A.example:1,https://x.pods.example:1", true),
            ("https://10.0.0.1:1,https://10.0.0.2:1", false),
            ("http://10.0.0.1:1", false),
            ("https://pods.example:1", false),
            ("https://x.y.pods.example:1", false),
        ];
        for (urls, expected) in rows {
            let list: Vec<_> = urls.split(',').map(String::from).collect();
            assert_eq!(names_all(&identity, &list), expected, "{urls}");
        }
    }
}
