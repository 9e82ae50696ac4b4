//! Runs `quorra_net::procedures` as `quorra` and `quorractl` do, but over a [`Link`] and on madsim's clock.

use std::time::Duration;

use prost::Message;
use quorra_net::procedures::{
    self, CallError, Cluster, Endpoint, Environment, HttpAnswer, Level, Plan, Retirement, Step,
};
use quorra_net::proto::admin::UpgradeRequest;
use quorra_net::proto::{MemberAddRequest, MemberAddResponse};

use super::Report;
use super::intent::{Command, Naming};
use super::link::Link;
use crate::fleet::calls::{Failure, Response};
use crate::fleet::machine::peer_url;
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
