//! This member's name and advertised URLs and the initial cluster, whose defaults depend on each
//! other.

use std::net::{IpAddr, UdpSocket};

use super::values::Values;
use crate::transport::urls::{self, Url};

const NAME_DEFAULT: &str = "default";
const CLIENT_URL_DEFAULT: &str = "http://localhost:2379";
const PEER_URL_DEFAULT: &str = "http://localhost:2380";

/// `--name`. It is never empty, because an empty name marks a member that has not started yet.
pub(super) fn name(values: &Values<'_>, warnings: &mut Vec<String>) -> String {
    let name = values.text("name");
    if !name.is_empty() {
        return name;
    }
    warnings.push(format!("--name is empty, so this member is named {NAME_DEFAULT:?}."));
    NAME_DEFAULT.into()
}

/// `--initial-cluster`; empty if it is unset.
///
/// etcd cannot tell its default, `default=http://localhost:2380`, from the same text given by an
/// operator. It drops that value when the member has another name or uses discovery, and
/// configurations that were copied from a sample rely on that.
pub(super) fn listed_members(values: &Values<'_>) -> String {
    let (cluster, name) = (values.text("initial-cluster"), values.text("name"));
    let discovers = ["discovery", "discovery-srv", "discovery-endpoints"]
        .iter()
        .any(|flag| !values.text(flag).is_empty());
    if cluster == format!("{NAME_DEFAULT}={PEER_URL_DEFAULT}")
        && (name != NAME_DEFAULT || discovers)
    {
        return String::new();
    }
    if !name.is_empty() {
        return cluster;
    }
    // `--name` is empty, so the `=URL` entries are this member's. They get the default name too.
    let named = |entry: &String| match entry.starts_with('=') {
        true => format!("{NAME_DEFAULT}{entry}"),
        false => entry.clone(),
    };
    values.list("initial-cluster").iter().map(named).collect::<Vec<_>>().join(",")
}

/// The URLs at which others are told to reach this member.
pub(super) struct Advertised {
    pub(super) peers: Vec<Url>,
    pub(super) clients: Vec<Url>,
}

impl Advertised {
    pub(super) fn read(
        values: &Values<'_>,
        listen_peer_urls: &[Url],
        listen_client_urls: &[Url],
    ) -> Result<Self, String> {
        let mut peers = values.urls("initial-advertise-peer-urls")?;
        // The default peer URL may be replaced by the host's address below. Keep it if it was set explicitly
        // and `--initial-cluster` has it too, or the two flags would disagree.
        let is_pinned = values.0.contains_key("initial-advertise-peer-urls")
            && listed_members(values).contains(PEER_URL_DEFAULT);
        if urls::join(&peers) == PEER_URL_DEFAULT && !is_pinned {
            advertise_default_route(&mut peers, listen_peer_urls);
        }
        let mut clients = values.urls("advertise-client-urls")?;
        if urls::join(&clients) == CLIENT_URL_DEFAULT {
            advertise_default_route(&mut clients, listen_client_urls);
        }
        Ok(Self { peers, clients })
    }
}

/// Warns of each URL in a flag's value that is accepted but probably not what was meant.
pub(super) fn warn_of_odd_urls(flag: &str, list: &str, warnings: &mut Vec<String>) {
    for text in list.split(',').map(str::trim) {
        let Ok(url) = Url::parse(text) else { continue };
        if let Err(reason) = url.checked_port() {
            warnings.push(format!("--{flag}: {reason}."));
        } else if url.address.ends_with(':') {
            warnings.push(format!("--{flag}: {url} has an empty port. Add the port number."));
        } else if !url.to_string().eq_ignore_ascii_case(text) {
            // The original is not repeated, because it may contain a password.
            warnings.push(format!("--{flag}: a URL was rewritten to its standard form, {url}."));
        }
    }
}

pub(super) fn default_cluster(name: &str, urls: &[Url]) -> String {
    urls.iter().map(|url| format!("{name}={url}")).collect::<Vec<_>>().join(",")
}

/// A member that listens on 0.0.0.0 advertises the address of its default route instead of `localhost`. No
/// packet is sent: connecting a UDP socket only selects a route.
fn advertise_default_route(advertised: &mut [Url], listening: &[Url]) {
    let everywhere = IpAddr::from([0, 0, 0, 0]);
    let is_everywhere =
        |url: &&Url| url.bind_address().is_ok_and(|address| address.ip() == everywhere);
    // As in etcd, only the first listen URL is considered.
    let Some(listener) = listening.first().filter(is_everywhere) else { return };
    let route = UdpSocket::bind(("0.0.0.0", 0))
        .and_then(|socket| socket.connect(("192.0.2.1", 9)).and_then(|()| socket.local_addr()));
    if let (Ok(route), Some(url)) = (route, advertised.first_mut()) {
        url.address = match route.ip() {
            IpAddr::V4(ip) => format!("{ip}:{}", listener.port()),
            IpAddr::V6(ip) => format!("[{ip}]:{}", listener.port()),
        };
    }
}
