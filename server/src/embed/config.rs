//! The settings of an embedded member.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use super::{Error, Member};
use crate::flags::{self, Asked};
use crate::system::ports::Reservation;
use crate::transport::urls::{self, Scheme, Url};
use crate::util::redaction;

const FREE_PORT: &str = "http://127.0.0.1:0";

/// The settings of an embedded member: the flags of `quorra`. `ETCD_*` variables are ignored.
#[derive(Clone)]
#[must_use]
pub struct Config {
    flags: BTreeMap<String, OsString>,
    ports: Vec<Arc<Reservation>>,
}

impl Config {
    /// A cluster of one member, on free ports of 127.0.0.1.
    ///
    /// `memory-limit` is off by default, because it would count the memory of the whole program.
    pub fn new(data_dir: impl AsRef<Path>) -> Self {
        Self { flags: BTreeMap::new(), ports: Vec::new() }
            .flag("data-dir", data_dir.as_ref())
            .flag("listen-client-urls", FREE_PORT)
            .flag("listen-peer-urls", FREE_PORT)
            .flag("memory-limit", "-1")
    }

    /// The members `m1`, `m2` and so on of a new cluster, on free ports of 127.0.0.1. Each gets a data
    /// directory of that name in `directory`.
    ///
    /// # Errors
    /// If `size` is 0, one of the members has data, or no port is free.
    pub fn cluster(directory: impl AsRef<Path>, size: usize) -> Result<Vec<Self>, Error> {
        if size == 0 {
            return Err(Error::Config("a cluster needs at least one member".into()));
        }
        let (mut members, mut list) = (Vec::new(), Vec::new());
        for name in (1..=size).map(|number| format!("m{number}")) {
            let data_dir = directory.as_ref().join(&name);
            if data_dir.join("member").exists() {
                return Err(Error::Config(format!(
                    "{} holds a member, whose peers would not find it on a new port. Restart it with \
                     its previous settings, or use another directory",
                    data_dir.display()
                )));
            }
            let mut member = Self::new(data_dir).flag("name", &name);
            list.push(format!("{name}={}", member.choose_ports("listen-peer-urls")?));
            members.push(member);
        }
        Ok(members.into_iter().map(|it| it.flag("initial-cluster", list.join(","))).collect())
    }

    /// Sets a flag, such as `("enable-v2", "false")`, and replaces its previous value.
    ///
    /// In `listen-client-urls` and `listen-peer-urls`, port 0 stands for a free port. Those URLs are
    /// advertised unless others are set. As on the command line, `config-file` replaces all other flags.
    pub fn flag(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.flags.insert(name.trim_start_matches('-').into(), value.as_ref().into());
        self
    }

    /// Starts the member, and returns when it has loaded its data and listens.
    ///
    /// With flags that make a start wait for other members, such as `discovery`, this waits too. Start
    /// such members from a thread each.
    ///
    /// # Errors
    /// Why it cannot start. Nothing of it is running then.
    pub fn start(mut self) -> Result<Member, Error> {
        let clients = self.choose_ports("listen-client-urls")?;
        let peers = self.choose_ports("listen-peer-urls")?;
        let mut complete = self.clone();
        complete.flags.entry("advertise-client-urls".into()).or_insert_with(|| clients.into());
        complete.flags.entry("initial-advertise-peer-urls".into()).or_insert_with(|| peers.into());
        let settings = complete.parse()?;
        if !settings.reuse_port {
            let urls = settings.listen_peer_urls.iter().chain(&settings.listen_client_urls);
            for url in urls.chain(&settings.listen_http_urls).chain(&settings.listen_metrics_urls) {
                reserve(url)?;
            }
        }
        Member::start(self, settings)
    }

    /// Replaces port 0 in the URLs of a flag, and returns its new value.
    fn choose_ports(&mut self, flag: &str) -> Result<String, Error> {
        let mut list = Url::parse_list(&self.flags[flag].to_string_lossy())
            .map_err(|reason| Error::Config(format!("--{flag}: {}", redaction::urls(&reason))))?;
        for url in &mut list {
            if let Some(host) = url.address.strip_suffix(":0")
                && let Some(port) = reserve(url)?
            {
                url.address = format!("{host}:{}", port.address.port());
                self.ports.push(Arc::new(port));
            }
        }
        self.flags.insert(flag.into(), urls::join(&list).into());
        Ok(urls::join(&list))
    }

    fn parse(&self) -> Result<flags::Config, Error> {
        if let Some((name, _)) = self.flags.iter().find(|(_, value)| value.to_str().is_none()) {
            return Err(Error::Config(format!("the value of --{name} is not valid UTF-8")));
        }
        match flags::read(self.arguments().collect(), []) {
            Ok(Asked::Member(settings, warnings)) => {
                warnings.iter().for_each(|warning| log::warn!("{warning}"));
                Ok(*settings)
            }
            Ok(Asked::Text(_)) => {
                Err(Error::Config("--help, --man and --version start no member".into()))
            }
            Err(usage) => Err(Error::Config(redaction::usage(&usage.message).trim_end().into())),
        }
    }

    fn arguments(&self) -> impl Iterator<Item = String> {
        self.flags.iter().map(|(name, value)| format!("--{name}={}", value.display()))
    }

    /// The equivalent command line, without secrets.
    pub(super) fn command_line(&self) -> Vec<String> {
        let words = std::iter::once("quorra".to_owned()).chain(self.arguments());
        redaction::command_line(&Vec::from_iter(words))
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Config").field(&self.command_line()).finish()
    }
}

/// Reserves the URL's TCP port. Returns `None` for a Unix socket.
fn reserve(url: &Url) -> Result<Option<Reservation>, Error> {
    if matches!(url.scheme, Scheme::Unix | Scheme::Unixs) {
        return Ok(None);
    }
    Reservation::new(url.bind_address().map_err(Error::Config)?)
        .map(Some)
        .map_err(|cause| Error::Listen { url: url.to_string(), cause: Arc::new(cause) })
}
