//! A client for membership changes, which fails over between the members of one cluster.

use std::time::Duration;

use quorra_core::identity::MemberId;

use super::error::Cause;
use super::peer_route::PeerRoute;
use super::{CallError, Endpoint, Environment, Error, Plan, Step, is_secure};
use crate::grpc::{Code, Status};
use crate::proto::insight::{self, OverviewRequest, OverviewResponse};
use crate::proto::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberRemoveRequest,
};

/// How long a membership change is repeated while the cluster cannot accept it.
const PATIENCE: Duration = Duration::from_secs(60);
/// How long a membership change waits for running voters to count as started. If a leader change loses a
/// member's request to publish its name, it tries again after the request timeout, by default seven seconds.
const START_TIME: Duration = Duration::from_secs(15);
/// How long `Cluster::survey` waits for the cluster to have quorum.
const SURVEY_TIME: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(200);

/// The roles that the `Overview` RPC reports for an unreachable member and for the leader.
const SILENT: &str = "silent";
const LEADS: &str = "leads";

/// The members of a cluster at one moment.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Survey {
    /// The cluster's ID.
    pub cluster: u64,
    /// The member list, from a linearizable read.
    pub members: Vec<Member>,
    /// The IDs of the running members, as seen by the leader or by the member that was asked. It does not
    /// matter whether this client can reach them.
    pub up: Vec<u64>,
}

impl Survey {
    pub(super) fn is_up(&self, member: &Member) -> bool {
        self.up.contains(&member.id)
    }
}

/// One membership change.
#[derive(Clone, Copy, Debug)]
pub(super) enum Change<'a> {
    Remove(u64),
    AddLearner(&'a [String]),
    Promote(u64),
}

/// The endpoints of one cluster.
#[derive(Debug)]
pub struct Cluster<'a, E> {
    pub(super) environment: &'a E,
    /// The one that answered last comes first.
    endpoints: Vec<Endpoint>,
    /// Whether the client URLs in member lists are added to the endpoints.
    learns: bool,
    /// Known from the first response. An endpoint of another cluster is never used.
    id: Option<u64>,
    /// The ID of the member that a replacement adds, once it has been seen in the member list.
    successor: Option<u64>,
    survey_time: Duration,
}

impl<'a, E: Environment> Cluster<'a, E> {
    /// A client for endpoints that the operator has named. It also learns the other members' endpoints,
    /// because a procedure may remove the members that were named.
    pub fn new(environment: &'a E, endpoints: Vec<Endpoint>) -> Self {
        let survey_time = SURVEY_TIME;
        Self { environment, endpoints, learns: true, id: None, successor: None, survey_time }
    }

    /// Sets how long `survey` waits for quorum.
    #[must_use]
    pub fn waiting(self, survey_time: Duration) -> Self {
        Self { survey_time, ..self }
    }

    /// A client that uses only these endpoints, and only if they belong to the cluster `id`.
    pub(super) fn exactly(environment: &'a E, endpoints: Vec<Endpoint>, id: u64) -> Self {
        Self { learns: false, id: Some(id), ..Self::new(environment, endpoints) }
    }

    /// Asks who the members are, and which of them are running.
    ///
    /// # Errors
    /// If the cluster has no quorum, or refuses.
    pub async fn survey(&mut self) -> Result<Survey, Error> {
        let deadline = self.environment.now() + self.survey_time;
        loop {
            let error = match self.try_survey().await {
                Ok(survey) => return Ok(survey),
                Err(error) => error,
            };
            match error.cause() {
                Cause::Unavailable if self.environment.now() < deadline => {}
                Cause::Unavailable => return Err(Error::NoQuorum(error.to_string())),
                Cause::Unauthorized => return Err(Error::Unauthorized(error.to_string())),
                _ => return Err(Error::Failed(error.to_string())),
            }
            self.environment.sleep(PAUSE).await;
        }
    }

    async fn try_survey(&mut self) -> Result<Survey, CallError> {
        let members = self.list().await?;
        let mut seen = self.overview(&self.endpoints[0]).await?;
        // Ask the leader too, because a follower may be the only one that cannot reach a member.
        let is_doubtful = seen.iter().any(|member| member.role == SILENT);
        let leader = seen.iter().find(|member| is_doubtful && member.role == LEADS);
        let is_leaders =
            |it: &&Endpoint| leader.is_some_and(|leader| leader.urls.contains(&it.url));
        if let Some(endpoint) = self.endpoints.iter().find(is_leaders) {
            seen.extend(self.overview(endpoint).await.unwrap_or_default());
        }
        let is_up = |id: &u64| {
            seen.iter().any(|it| it.role != SILENT && it.id == MemberId(*id).to_string())
        };
        let up = members.iter().map(|member| member.id).filter(is_up).collect();
        Ok(Survey { cluster: self.id.unwrap_or_default(), members, up })
    }

    async fn overview(&self, endpoint: &Endpoint) -> Result<Vec<insight::Member>, CallError> {
        let request = OverviewRequest::default();
        let response = self.environment.call(endpoint, "quorra.Insight/Overview", &request).await;
        response.map(|response: OverviewResponse| response.members)
    }

    async fn list_at(
        &self,
        endpoint: &Endpoint,
        linearizable: bool,
    ) -> Result<(u64, Vec<Member>), CallError> {
        let (method, request) =
            ("etcdserverpb.Cluster/MemberList", MemberListRequest { linearizable });
        let MemberListResponse { header, members } =
            self.environment.call(endpoint, method, &request).await?;
        let id = header.map_or(0, |header| header.cluster_id);
        match self.id {
            Some(own) if own != id => Err(CallError::Unreachable(format!(
                "{} belongs to cluster {id:x}, not to {own:x}",
                endpoint.url
            ))),
            _ => Ok((id, members)),
        }
    }

    /// The local member list of each endpoint that responds. They need no quorum, and may be outdated.
    pub(super) async fn local_lists(&self) -> Vec<Vec<Member>> {
        let mut lists = Vec::new();
        for endpoint in &self.endpoints {
            lists.extend(self.list_at(endpoint, false).await.map(|(_, members)| members));
        }
        lists
    }

    /// A linearizable member list from the first endpoint that gives one.
    pub(super) async fn list(&mut self) -> Result<Vec<Member>, CallError> {
        let mut errors = Vec::new();
        for at in 0..self.endpoints.len() {
            match self.list_at(&self.endpoints[at], true).await {
                Ok((id, members)) => {
                    self.id = Some(id);
                    self.endpoints.rotate_left(at);
                    self.learn(&members);
                    return Ok(members);
                }
                Err(error) => errors.push(error),
            }
        }
        // Return the most informative error: a refusal before a missing response, and last a certificate
        // error, which says nothing about the other endpoints.
        let rank = |error: &CallError| match (error, error.cause()) {
            (CallError::Distrusted(_), _) => 3,
            (CallError::Unreachable(_), _) => 2,
            (_, Cause::Unavailable) => 1,
            _ => 0,
        };
        let none = || CallError::Unreachable("no other voter has started".into());
        Err(errors.into_iter().min_by_key(rank).unwrap_or_else(none))
    }

    /// Adds the members' client URLs to the endpoints. If TLS is in use, plaintext URLs are skipped to
    /// protect the password.
    fn learn(&mut self, members: &[Member]) {
        let needs_tls = is_secure(&self.endpoints[0].url);
        for url in members.iter().flat_map(|member| &member.client_urls) {
            let is_known = self.endpoints.iter().any(|it| it.url == *url);
            if self.learns && !is_known && (is_secure(url) || !needs_tls) {
                self.endpoints.push(Endpoint::given(url));
            }
        }
    }

    /// Carries out one step, and returns the members after it. [`Step::Await`] has no time limit.
    ///
    /// # Errors
    /// If the cluster refuses the step, or stays unable to accept it.
    pub async fn perform(&mut self, plan: &Plan, step: Step) -> Result<Vec<Member>, Error> {
        self.perform_by(plan, step, &mut PeerRoute::default()).await
    }

    /// Like `perform`, but can fall back to the peer port for changes that a client is not permitted to make.
    pub(super) async fn perform_by(
        &mut self,
        plan: &Plan,
        step: Step,
        route: &mut PeerRoute,
    ) -> Result<Vec<Member>, Error> {
        let began = self.environment.now();
        loop {
            // A change that timed out may have been applied, so each attempt first reads the member list.
            let (members, result) = match self.list().await {
                Ok(members) => {
                    let result = match self.next(plan, step, &members) {
                        Ok(Next::Done) => return Ok(members),
                        Ok(Next::Wait) => Ok(()),
                        Ok(Next::Request(change)) => route.request(self, change).await,
                        Err(error) => Err(error),
                    };
                    (members, result)
                }
                Err(error) => (Vec::new(), Err(error)),
            };
            if let Err(error) = result {
                let now = self.environment.now();
                let is_patient = step == Step::Await || now < began + PATIENCE;
                let text = format!("cannot {step}: {error}");
                match error.cause() {
                    Cause::LearnerBehind => {}
                    Cause::NotStarted if now < began + START_TIME => {}
                    Cause::Unavailable | Cause::Outdated if is_patient => {}
                    Cause::Unavailable => return Err(Error::Busy(text)),
                    Cause::TooManyLearners => {
                        return Err(Error::Busy(naming_learner(text, &members)));
                    }
                    Cause::Unauthorized => return Err(Error::Unauthorized(text)),
                    Cause::Outdated | Cause::NotStarted | Cause::Other => {
                        return Err(Error::Failed(text));
                    }
                }
            }
            self.environment.sleep(PAUSE).await;
        }
    }

    /// From now on, only the member with this ID is awaited and promoted.
    pub(super) fn expect_successor(&mut self, id: Option<u64>) {
        self.successor = id;
    }

    fn next<'p>(
        &mut self,
        plan: &'p Plan,
        step: Step,
        members: &[Member],
    ) -> Result<Next<'p>, CallError> {
        let is_expected = |new: &&Member| self.successor.is_none_or(|id| id == new.id);
        Ok(match (step, plan.successor(members).filter(is_expected)) {
            (Step::Remove(id), _) if members.iter().any(|member| member.id == id) => {
                Next::Request(Change::Remove(id))
            }
            (Step::Add, None) => Next::Request(Change::AddLearner(&plan.peer_urls)),
            (Step::Add, Some(new)) => {
                self.successor = Some(new.id);
                Next::Done
            }
            // A member publishes its name once it is connected to the leader.
            (Step::Await, Some(new)) if new.name.is_empty() => Next::Wait,
            (Step::Promote, Some(new)) if new.is_learner => Next::Request(Change::Promote(new.id)),
            (Step::Await | Step::Promote, None) => {
                let status = Status::new(Code::NotFound, "it was removed meanwhile");
                return Err(CallError::Refused(status));
            }
            _ => Next::Done,
        })
    }

    /// Requests a change at the endpoint that has just sent the member list.
    pub(super) async fn request(&self, change: Change<'_>) -> Result<(), CallError> {
        let (environment, endpoint) = (self.environment, &self.endpoints[0]);
        // The responses to a removal and to a promotion have the same fields as a `MemberListResponse`, and
        // are decoded as one.
        match change {
            Change::Remove(id) => {
                let (method, request) =
                    ("etcdserverpb.Cluster/MemberRemove", MemberRemoveRequest { id });
                environment.call::<MemberListResponse>(endpoint, method, &request).await.map(drop)
            }
            Change::AddLearner(urls) => {
                let request = MemberAddRequest { peer_urls: urls.to_vec(), is_learner: true };
                let method = "etcdserverpb.Cluster/MemberAdd";
                environment.call::<MemberAddResponse>(endpoint, method, &request).await.map(drop)
            }
            Change::Promote(id) => {
                let (method, request) =
                    ("etcdserverpb.Cluster/MemberPromote", MemberPromoteRequest { id });
                environment.call::<MemberListResponse>(endpoint, method, &request).await.map(drop)
            }
        }
    }
}

/// What a step needs, given the member list.
enum Next<'a> {
    Done,
    Wait,
    Request(Change<'a>),
}

/// Extends a "too many learners" error with the learner that is in the way. One that never started is
/// preferred, because it may be left over from a mistyped URL.
fn naming_learner(text: String, members: &[Member]) -> String {
    match members.iter().filter(|it| it.is_learner).max_by_key(|it| it.name.is_empty()) {
        Some(Member { id, peer_urls, .. }) => format!(
            "{text}. Promote the one at {}, or run \"quorractl member remove {id:x}\"",
            peer_urls.join(",")
        ),
        None => text,
    }
}
