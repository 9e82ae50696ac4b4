//! `--rejoin-wiped`: a member without data replaces its former self.
//!
//! Before the start it removes the old ID and adds itself as a learner. After the start a thread asks
//! for its promotion. Every start with the flag continues from the member list, so a crash at any point
//! does no harm.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::replica::Bootstrap;
use quorra_core::store::membership::Member;

use super::{Error, Plan, Step, Survey, classify, perform};
use crate::flags::Config;
use crate::grpc::{CallError, Dialer, Endpoint, Failover, Settings, wait};
use crate::network::MemberTls;
use crate::tls::ClientTls;
use crate::urls::{self, Url};
use crate::{bootstrap, password_file};

const TIMEOUT: Duration = Duration::from_secs(5);
/// How long the other members may take to notice that the old process has gone.
const NOTICE_TIME: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_secs(1);

/// What a member needs to ask its cluster.
pub(crate) struct Rejoin {
    name: String,
    /// Sorted.
    peer_urls: Vec<String>,
    /// The other members, as the flags give them.
    peers: Vec<Url>,
    source: Option<IpAddr>,
    peer_tls: Option<ClientTls>,
    settings: Settings,
}

impl Rejoin {
    /// None without the flag.
    pub(crate) fn new(config: &Config, tls: &MemberTls) -> Result<Option<Self>, String> {
        if !config.rejoin_wiped {
            return Ok(None);
        }
        if config.discovery.is_some() || config.v3_discovery.is_some() {
            let text = "--rejoin-wiped cannot find the other members by etcd discovery. List them in \
                        --initial-cluster, or use --discovery-srv";
            return Err(text.into());
        }
        let password = config.security.rejoin_password_file.as_ref().map(|path| {
            password_file::read(path)
                .map_err(|error| format!("--rejoin-password-file {}: {error}", path.display()))
        });
        let dialer = Dialer {
            tls: tls.as_client()?,
            timeout: TIMEOUT,
            keepalive_time: 2 * TIMEOUT,
            keepalive_timeout: TIMEOUT,
            message_bytes_max: 16 << 20,
        };
        let user = password.transpose()?.map(|password| ("root".into(), password));
        let (command_timeout, request_bytes_max, debug) = (TIMEOUT, 1 << 20, false);
        let mut peer_urls = urls::strings(&config.advertise_peer_urls);
        peer_urls.sort();
        let mut peers = bootstrap::peer_urls(config)?;
        peers.retain(|url| !config.advertise_peer_urls.contains(url));
        Ok(Some(Self {
            name: config.name.clone(),
            peer_urls,
            peers,
            source: config.local_address,
            peer_tls: tls.dialing.clone(),
            settings: Settings { dialer, command_timeout, request_bytes_max, user, debug },
        }))
    }

    /// Makes room for this member in a running cluster. None if the start is an ordinary one: no
    /// cluster runs yet, or it expects this member as a voter.
    pub(crate) fn prepare(&self) -> Result<Option<Bootstrap>, String> {
        let Some(listed) = self.listed() else { return Ok(None) };
        let is_expected =
            |it: &Member| self.is_own(it) && !it.is_learner && it.client_urls.is_empty();
        if listed.iter().any(is_expected) || listed.iter().all(|it| it.client_urls.is_empty()) {
            return Ok(None);
        }
        log::warn!("the data directory is empty, so this member rejoins its cluster with a new ID");
        self.make_room(&listed).map(Some).map_err(|error| match error.to_string() {
            text if CallError::UNAUTHORIZED.iter().any(|it| text.contains(it)) => {
                format!("cannot rejoin: {text}. Give root's password in --rejoin-password-file")
            }
            text => format!("cannot rejoin: {text}"),
        })
    }

    fn make_room(&self, listed: &[Member]) -> Result<Bootstrap, Error> {
        let client = self.connect(listed)?;
        let survey = self.await_absence(&client)?;
        let plan = self.plan(&survey, |_| false)?;
        let mut members = survey.members;
        for step in plan.steps.iter().take_while(|step| **step != Step::Await) {
            log::info!("rejoining: {step}");
            members = perform(&client, &plan, *step)?;
        }
        let own = plan
            .successor(&members)
            .ok_or_else(|| Error::Failed("this member is not listed".into()))?;
        let (cluster, member) = (ClusterId(survey.cluster), MemberId(own.id));
        Ok(Bootstrap { cluster, member, members: Vec::new() })
    }

    /// A member that runs is never replaced, as it would be by a second process with the same flags.
    fn await_absence(&self, client: &Failover) -> Result<Survey, Error> {
        let deadline = Instant::now() + NOTICE_TIME;
        loop {
            let survey = Survey::take(client)?;
            if !survey.members.iter().any(|it| it.name == self.name && survey.is_up(it)) {
                return Ok(survey);
            }
            if Instant::now() >= deadline {
                let name = &self.name;
                return Err(Error::Failed(format!(
                    "the member {name} is running. Stop it, or check --name and --data-dir"
                )));
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// Asks for this member's promotion in the background, until it votes.
    pub(crate) fn promote_later(self) -> std::io::Result<()> {
        let promote = move || {
            let mut pause = PAUSE;
            while let Err(error) = self.promote() {
                log::warn!("cannot complete the rejoin, retrying in {pause:?}: {error}");
                std::thread::sleep(pause);
                pause = (2 * pause).min(60 * PAUSE);
            }
        };
        std::thread::Builder::new().name("rejoin".into()).spawn(promote).map(drop)
    }

    fn promote(&self) -> Result<(), Error> {
        let listed =
            self.listed().ok_or_else(|| Error::Failed("no other member answers".into()))?;
        if !listed.iter().any(|member| self.is_own(member) && member.is_learner) {
            return Ok(());
        }
        let client = self.connect(&listed)?;
        let survey = Survey::take(&client)?;
        let own = survey.members.iter().find(|member| member.peer_urls == self.peer_urls);
        let Some(own) = own.map(|own| own.id) else { return Ok(()) };
        let plan = self.plan(&survey, |member| member.id == own || survey.is_up(member))?;
        for step in &plan.steps {
            perform(&client, &plan, *step)?;
        }
        log::info!("this member has rejoined its cluster, and votes again");
        Ok(())
    }

    fn plan(
        &self,
        survey: &Survey,
        is_up: impl Fn(&quorra_net::proto::Member) -> bool,
    ) -> Result<Plan, Error> {
        Plan::new(&survey.members, &self.name, self.peer_urls.clone(), is_up).map_err(Error::Failed)
    }

    /// The members as one of the peers knows them.
    fn listed(&self) -> Option<Vec<Member>> {
        bootstrap::running_members(&self.peers, self.source, self.peer_tls.as_ref(), TIMEOUT)
    }

    fn is_own(&self, member: &Member) -> bool {
        member.peer_urls == self.peer_urls
    }

    fn connect(&self, listed: &[Member]) -> Result<Failover, Error> {
        let voters = listed.iter().filter(|member| !self.is_own(member) && !member.is_learner);
        let urls = voters.flat_map(|member| &member.client_urls);
        let endpoints: Vec<_> = urls.filter_map(|url| Endpoint::parse(url, "http").ok()).collect();
        if endpoints.is_empty() {
            return Err(Error::NoQuorum("no other voter has started".into()));
        }
        let client = Failover::new(endpoints, self.settings.clone(), None);
        wait(client.connect()).map_err(|error| match classify(error) {
            Error::Failed(reason) => Error::Failed(format!("cannot log in: {reason}")),
            no_quorum => no_quorum,
        })?;
        Ok(client)
    }
}
