//! Runs `quorra_net::procedures` as `quorra` and `quorractl` do, but over a [`Link`] and on madsim's clock.

use std::time::Duration;

use prost::Message;
use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::replica::Bootstrap;
use quorra_net::procedures::{
    self, CallError, Cluster, Endpoint, Environment, HttpAnswer, Level, Newcomer, Plan, Retirement,
    Step,
};
use quorra_net::proto::admin::UpgradeRequest;
use quorra_net::proto::{MemberAddRequest, MemberAddResponse};

use super::Report;
use super::intent::{Command, Naming};
use super::link::Link;
use super::settings::Flags;
use crate::fleet::calls::{Failure, Response};
use crate::fleet::machine::{peer_secret, peer_url};
use crate::tasks;

/// The default of `--command-timeout`.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Environment for Link {
    fn now(&self) -> Duration {
        Duration::from_nanos(tasks::now())
    }

    async fn sleep(&self, time: Duration) {
        madsim::time::sleep(time).await;
    }

    async fn ask_peers(
        &self,
        urls: &[String],
        method: &str,
        target: &str,
        timeout: Duration,
    ) -> Vec<Result<HttpAnswer, String>> {
        assert_eq!(method, "GET", "other methods need TLS, which is not simulated");
        let calls: Vec<_> = urls.iter().map(|url| self.get(url, target, timeout)).collect();
        let mut results = Vec::new();
        for call in calls {
            results.push(call.await.map(http_answer).map_err(|failure| format!("{failure:?}")));
        }
        results
    }

    async fn call<A: Message + Default>(
        &self,
        endpoint: &Endpoint,
        method: &str,
        request: &impl Message,
    ) -> Result<A, CallError> {
        match self.unary(&endpoint.url, method, &request.encode_to_vec(), TIMEOUT).await {
            Ok(message) => Ok(A::decode(message).expect("a member sends valid messages")),
            Err(Failure::Refused(status)) => Err(CallError::Refused(status)),
            Err(failure) => Err(CallError::Unreachable(format!("{}: {failure:?}", endpoint.url))),
        }
    }

    fn log(&self, _: Level, text: &str) {
        self.report(Report::Logged(self.place, text.into()));
    }
}

fn http_answer(Response { status, fields, body }: Response) -> HttpAnswer {
    let headers = fields.into_iter().map(|(name, it)| (name, String::from_utf8_lossy(&it).into()));
    HttpAnswer { status, headers: headers.collect(), body: body.into() }
}

fn newcomer(flags: &Flags) -> Newcomer {
    let mut newcomer = Newcomer::default();
    newcomer.name.clone_from(&flags.name);
    newcomer.peer_urls = vec![peer_url(flags.at)];
    for (name, at) in &flags.listed {
        newcomer.initial_cluster.entry(name.clone()).or_default().push(peer_url(*at));
    }
    newcomer.initial_cluster.values_mut().for_each(|urls| urls.sort());
    newcomer.token = "simulated".into();
    newcomer.is_existing = flags.is_existing;
    newcomer.rejoin_wiped = flags.rejoins_wiped;
    newcomer.requires_all_members = flags.requires_all_members;
    newcomer.trust.peer_key = flags.has_peer_secret.then(peer_secret);
    newcomer
}

/// The IDs that follow from these flags, for a bootstrap and for `snapshot restore`.
pub(super) fn initial_member(flags: &Flags) -> Bootstrap {
    newcomer(flags).intended()
}

/// The response of an empty member to `GET /members` while it decides. None if it gives none.
pub(super) fn answer_while_deciding(flags: &Flags) -> Option<String> {
    let Bootstrap { cluster, member, .. } = initial_member(flags);
    let listens = flags.rejoins_wiped || flags.requires_all_members;
    (listens && !flags.is_existing && flags.join.is_none())
        .then(|| procedures::empty_answer(cluster, member))
}

pub(super) async fn first_start(link: &Link, flags: &Flags) -> Result<Bootstrap, String> {
    let newcomer = newcomer(flags);
    let first = match flags.join.clone() {
        Some((id, url)) => procedures::join_history(link, &newcomer, id, &[url]).await,
        None => {
            procedures::first_start(link, &newcomer, |running| newcomer.identify(running)).await
        }
    };
    first.map_err(|error| error.to_string())
}

pub(super) async fn promote(link: &Link, flags: &Flags, cluster: ClusterId, id: MemberId) {
    let newcomer = match flags.join.clone() {
        Some((history, url)) => newcomer(flags).rejoining(link, history, &[url]).await,
        None => newcomer(flags),
    };
    procedures::promote(link, &newcomer, cluster, id).await;
}

/// Runs a command of `quorractl`.
pub(super) async fn run(link: &Link, urls: Vec<String>, command: &Command) -> Result<(), String> {
    let endpoints: Vec<Endpoint> = urls.into_iter().map(Endpoint::given).collect();
    let cluster = &mut Cluster::new(link, endpoints.clone());
    let result = match command {
        Command::Add { at, is_learner: true } => {
            let plan = Plan { peer_urls: vec![peer_url(*at)], steps: Vec::new() };
            cluster.perform(&plan, Step::Add).await.map(drop)
        }
        Command::Add { at, is_learner: false } => {
            let request = MemberAddRequest { peer_urls: vec![peer_url(*at)], is_learner: false };
            let method = "etcdserverpb.Cluster/MemberAdd";
            let added = link.call::<MemberAddResponse>(&endpoints[0], method, &request).await;
            return added.map(drop).map_err(|error| error.to_string());
        }
        Command::Replace { name, to, gives_url } => {
            let urls = gives_url.then(|| peer_url(*to)).into_iter().collect();
            procedures::replace(cluster, name, urls, false, |_| {}).await
        }
        Command::Typo(name) => procedures::replace(cluster, name, Vec::new(), false, |_| {}).await,
        Command::Retire(naming, machines) => {
            let word = |(name, at): &(String, usize)| match naming {
                Naming::Names => name.clone(),
                Naming::Pairs | Naming::Keep => format!("{name}={}", peer_url(*at)),
            };
            let words: Vec<String> = machines.iter().map(word).collect();
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            let retirement = match naming {
                Naming::Keep => Retirement::AllBut(&words),
                Naming::Names | Naming::Pairs => Retirement::Listed(&words),
            };
            procedures::retire(cluster, retirement, false, |_| {}).await
        }
        Command::Finalize => {
            let request = UpgradeRequest { finalize: true }.encode_to_vec();
            let finalized =
                link.unary(&endpoints[0].url, "quorra.Admin/Upgrade", &request, TIMEOUT).await;
            return finalized.map(drop).map_err(|failure| format!("{failure:?}"));
        }
    };
    result.map_err(|error| error.to_string())
}
