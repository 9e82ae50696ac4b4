//! Lets a member that has lost its data (`--rejoin-wiped`) remove, add and promote itself through the peer
//! port, authorized by its peer certificate.
//!
//! This route is needed if `root` has no password. The server side is `api::v3::own_membership`.

use std::time::Duration;

use quorra_core::peer_key::PeerKey;

use super::cluster::Change;
use super::error::Cause;
use super::peers::{CODE, rejoin_proof};
use super::{CallError, Cluster, Environment};
use crate::grpc::Status;

const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct PeerRoute {
    /// The peer URLs with TLS at which members of the cluster have answered.
    pub(super) peers: Vec<String>,
    /// From `--peer-secret-file`.
    pub(super) secret: Option<PeerKey>,
    /// A token that a peer issues before the old member is removed. It allows adding a learner at that
    /// member's URLs.
    ticket: Option<String>,
}

impl PeerRoute {
    /// Requests a change through the client API, and through the peer port if the client API denies it.
    pub(super) async fn request<E: Environment>(
        &mut self,
        cluster: &Cluster<'_, E>,
        change: Change<'_>,
    ) -> Result<(), CallError> {
        let refusal = match cluster.request(change).await {
            Err(error) if error.is_unauthorized() && !self.peers.is_empty() => error,
            result => return result,
        };
        let environment = cluster.environment;
        let target = match (change, &self.ticket) {
            (Change::Remove(id), _) => {
                let ticket = self.post(environment, &format!("ticket/{id:x}"), &refusal).await?;
                self.ticket = Some(ticket);
                format!("remove/{id:x}")
            }
            (Change::AddLearner(urls), Some(ticket)) => format!("add/{ticket}?{}", urls.join(",")),
            (Change::AddLearner(_), None) => return Err(refusal),
            (Change::Promote(id), _) => format!("promote/{id:x}"),
        };
        self.post(environment, &target, &refusal).await.map(drop)
    }

    /// Tries the peers in turn. Returns `refusal` if they lack this route, as versions before 0.3.0 do.
    async fn post(
        &self,
        environment: &impl Environment,
        target: &str,
        refusal: &CallError,
    ) -> Result<String, CallError> {
        let path = target.split_once('?').map_or(target, |(path, _)| path);
        let proof =
            self.secret.as_ref().map(|key| rejoin_proof(key, path) + "/").unwrap_or_default();
        let (target, mut error) = (format!("/rejoin/{proof}{target}"), refusal.clone());
        for peer in self.peers.chunks(1) {
            match environment.ask_peers(peer, "POST", &target, TIMEOUT).await.pop() {
                Some(Ok(answer)) if answer.status == 200 => {
                    return Ok(String::from_utf8_lossy(&answer.body).into_owned());
                }
                Some(Ok(answer)) => {
                    let status = |code: &str| Status::read(code.as_bytes(), &answer.body).err();
                    let Some(status) = answer.header(CODE).and_then(status) else { continue };
                    error = CallError::Refused(status);
                    if error.cause() != Cause::Unavailable {
                        break;
                    }
                }
                Some(Err(reason)) => error = CallError::Unreachable(reason),
                None => {}
            }
        }
        Err(error)
    }
}
