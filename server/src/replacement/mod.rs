//! Replacing a member, for `quorractl member replace` and `--rejoin-wiped`.
//!
//! Both use the ordinary client API, so they need the same permission as `member add`.

mod plan;
pub(crate) mod rejoin;

use std::fmt;
use std::time::{Duration, Instant};

use prost::Message;
use quorra_core::identity::MemberId;
use quorra_net::grpc::{Code, Status};
use quorra_net::proto::insight::{self, OverviewRequest, OverviewResponse};
use quorra_net::proto::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberRemoveRequest,
};

pub use self::plan::{Plan, Step};
use crate::grpc::{CallError, Endpoint, Failover, Kind};

/// How long a membership change is repeated while the cluster cannot accept it.
const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(200);

/// The role of an unreachable member in an overview.
const SILENT: &str = "silent";

/// Why a replacement has stopped.
#[derive(Debug)]
pub enum Error {
    /// No endpoint gave a linearizable member list, and nothing was changed.
    NoQuorum(String),
    /// Anything else.
    Failed(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoQuorum(reason) => write!(
                f,
                "no endpoint has quorum ({reason}), so nothing was changed. Start the other members. \
                 If a majority is lost for good, start one survivor with --force-new-cluster, or \
                 restore a backup"
            ),
            Self::Failed(reason) => f.write_str(reason),
        }
    }
}

/// The members of a cluster at one moment.
#[derive(Debug)]
pub struct Survey {
    /// The cluster's ID.
    pub cluster: u64,
    /// From a linearizable read.
    pub members: Vec<Member>,
    /// The IDs of those that are connected.
    up: Vec<String>,
}

impl Survey {
    /// Asks the cluster.
    ///
    /// # Errors
    /// If it has no quorum, or refuses.
    pub fn take(client: &Failover) -> Result<Self, Error> {
        let listed = list(client).map_err(classify)?;
        let own = overview(client).map_err(classify)?;
        // A follower may be the only one that cannot reach a member.
        let is_doubtful = own.iter().any(|member| member.role == SILENT);
        let leader = own.iter().find(|member| is_doubtful && member.role == "leads");
        let endpoint = leader.and_then(|leader| Endpoint::parse(leader.urls.first()?, "http").ok());
        let leaders = endpoint.and_then(|endpoint| overview(&client.at(&endpoint)).ok());
        let seen = own.iter().chain(leaders.iter().flatten());
        let up = seen.filter(|member| member.role != SILENT).map(|member| member.id.clone());
        let cluster = listed.header.map_or(0, |header| header.cluster_id);
        Ok(Self { cluster, members: listed.members, up: up.collect() })
    }

    /// Whether the leader, or the member that was asked, is connected to this one. The caller's own
    /// network does not matter.
    #[must_use]
    pub fn is_up(&self, member: &Member) -> bool {
        self.up.contains(&MemberId(member.id).to_string())
    }
}

fn classify(error: CallError) -> Error {
    match error {
        CallError::Deadline(reason) if !reason.is_empty() => Error::NoQuorum(reason),
        _ if is_unavailable(&error) => Error::NoQuorum(error.to_string()),
        _ => Error::Failed(error.to_string()),
    }
}

fn overview(client: &Failover) -> Result<Vec<insight::Member>, CallError> {
    let response = client.call("quorra.Insight/Overview", &OverviewRequest::default(), Kind::Read);
    response.map(|response: OverviewResponse| response.members)
}

fn list(client: &Failover) -> Result<MemberListResponse, CallError> {
    let request = MemberListRequest { linearizable: true };
    client.call("etcdserverpb.Cluster/MemberList", &request, Kind::Read)
}

fn is_unavailable(error: &CallError) -> bool {
    match error {
        CallError::Refused(status) => status.code == Code::Unavailable,
        CallError::Deadline(_) => true,
        CallError::Distrust(_) => false,
    }
}

/// Carries out one step, and returns the members after it. [`Step::Await`] has no time limit.
///
/// # Errors
/// If the cluster refuses the step, or stays unable to accept it.
pub fn perform(client: &Failover, plan: &Plan, step: Step) -> Result<Vec<Member>, Error> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        // A change that timed out may have been applied, so the list decides.
        let attempt = list(client).and_then(|MemberListResponse { members, .. }| {
            let is_done = attempt(client, plan, step, &members)?;
            Ok(is_done.then_some(members))
        });
        match attempt {
            Ok(Some(members)) => return Ok(members),
            Ok(None) => {}
            Err(error) => {
                let is_behind = error.to_string().ends_with("in sync with leader");
                let is_patient = step == Step::Await || Instant::now() < deadline;
                if !(is_behind || is_unavailable(&error) && is_patient) {
                    return Err(Error::Failed(format!("cannot {step}: {error}")));
                }
            }
        }
        std::thread::sleep(PAUSE);
    }
}

/// Returns whether the step is done. Otherwise it requests the change.
fn attempt(
    client: &Failover,
    plan: &Plan,
    step: Step,
    members: &[Member],
) -> Result<bool, CallError> {
    match (step, plan.successor(members)) {
        (Step::Remove(id), _) if members.iter().any(|member| member.id == id) => {
            change(client, "MemberRemove", &MemberRemoveRequest { id })
        }
        (Step::Add, None) => {
            let request = MemberAddRequest { peer_urls: plan.peer_urls.clone(), is_learner: true };
            let added = client.call("etcdserverpb.Cluster/MemberAdd", &request, Kind::Write);
            let _: MemberAddResponse = added.map_err(|error| naming_learner(error, members))?;
            Ok(false)
        }
        // A member publishes its name once it is connected to the leader.
        (Step::Await, Some(new)) => Ok(!new.name.is_empty()),
        (Step::Promote, Some(new)) if new.is_learner => {
            change(client, "MemberPromote", &MemberPromoteRequest { id: new.id })
        }
        (Step::Await | Step::Promote, None) => {
            let status = Status::new(Code::NotFound, "it was removed meanwhile");
            Err(CallError::Refused(status))
        }
        _ => Ok(true),
    }
}

/// Adds which learner is in the way. A mistyped URL leaves one that never starts.
fn naming_learner(error: CallError, members: &[Member]) -> CallError {
    let learner = members.iter().filter(|it| it.is_learner).max_by_key(|it| it.name.is_empty());
    match learner.filter(|_| error.says("etcdserver: too many learner members in cluster")) {
        Some(Member { id, peer_urls, .. }) => {
            let urls = peer_urls.join(",");
            let text = format!(
                "{error}. Promote the one at {urls}, or run \"quorractl member remove {id:x}\""
            );
            CallError::Refused(Status::new(Code::FailedPrecondition, text))
        }
        None => error,
    }
}

fn change(client: &Failover, method: &str, request: &impl Message) -> Result<bool, CallError> {
    // Both responses have the fields of a member list.
    let method = format!("etcdserverpb.Cluster/{method}");
    match client.call::<MemberListResponse>(&method, request, Kind::Write) {
        // Another run, or `--auto-promote`, was faster.
        Err(error) if error.says("etcdserver: can only promote a learner member") => Ok(false),
        Err(error) if error.says("etcdserver: member not found") => Ok(false),
        result => result.map(|_| false),
    }
}
