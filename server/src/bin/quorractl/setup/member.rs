//! One member's address, certificates and settings.
//!
//! A *side* is either the client listener or the peer listener. Each has its own CA.

use std::fs;
use std::net::IpAddr;

use quorra::transport::tls::Ca;
use rustls::pki_types::DnsName;
use serde_json::{Value, json};

use super::directory::{Directory, Side, checked_name};
use super::env_file;
use super::settings::OwnSettings;
use crate::new_files::{NewFiles, PUBLIC};

/// The offsets of the peer port and the metrics port from the client port.
const PEER: u16 = 1;
const METRICS: u16 = 2;

pub(super) struct Member {
    pub(super) name: String,
    /// A DNS name or an IP address. An IPv6 address has no brackets.
    host: String,
    port: u16,
}

impl Member {
    /// Parses `NAME=HOST[:PORT]`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let Some((name, address)) = text.split_once('=').filter(|_| !text.contains("://")) else {
            return Err(format!(
                "{text:?} is not NAME=HOST or NAME=HOST:PORT, such as infra1=10.0.0.1"
            ));
        };
        let (address, port) = match address.rsplit_once(':') {
            Some((host, port)) if host.ends_with(']') || !host.contains(':') => (host, port),
            _ => (address, "2379"),
        };
        let port = port.parse().ok().filter(|port| (1..=u16::MAX - METRICS).contains(port));
        let port = port.ok_or_else(|| format!("the port in {text:?} must be from 1 to 65533"))?;
        Ok(Self { name: checked_name(name)?.into(), host: host(address)?, port })
    }

    /// The members in the cluster's directory. One is skipped if its `quorra.env` no longer has a name and a
    /// client URL in the generated form.
    pub(super) fn all_in(directory: &Directory) -> impl Iterator<Item = Self> {
        let entries = fs::read_dir(directory.join("members")).into_iter().flatten().flatten();
        entries.filter_map(|entry| {
            let settings = fs::read_to_string(entry.path().join("quorra.env")).ok()?;
            let value = |name| env_file::value(&settings, name);
            let (name, url) = (value("ETCD_NAME")?, value("ETCD_ADVERTISE_CLIENT_URLS")?);
            Self::parse(&format!("{name}={}", url.strip_prefix("https://")?)).ok()
        })
    }

    /// Checks that both can be members of one cluster.
    pub(super) fn check_beside(&self, other: &Self) -> Result<(), String> {
        let problem = if self.name == other.name {
            "have the same name. Give each member its own"
        } else if self.listen_host() == other.listen_host()
            && (self.host == other.host || self.is_loopback())
            && self.port.abs_diff(other.port) <= METRICS
        {
            "would share a port. A member uses three ports in a row, so write HOST:2379, HOST:2382 and so on"
        } else if self.is_loopback() != other.is_loopback() {
            "cannot reach each other, because only one is on loopback. Give its network address"
        } else if self.ip().zip(other.ip()).is_some_and(|(a, b)| a.is_ipv4() != b.is_ipv4()) {
            "mix IPv4 and IPv6, but a peer must connect from the address in its certificate. Use one kind, or DNS names"
        } else {
            return Ok(());
        };
        Err(format!("the members {} and {} {problem}", self.name, other.name))
    }

    fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    pub(super) fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.ip().is_some_and(|ip| ip.is_loopback())
    }

    /// The IP address to listen on. A member cannot listen on a DNS name, so it then uses all interfaces, or
    /// loopback for `localhost`.
    fn listen_host(&self) -> &str {
        match self.ip() {
            Some(_) => &self.host,
            None if self.is_loopback() => "127.0.0.1",
            None => "0.0.0.0",
        }
    }

    pub(super) fn client_url(&self) -> String {
        url("https", &self.host, self.port)
    }

    pub(super) fn peer_url(&self) -> String {
        url("https", &self.host, self.port + PEER)
    }

    /// Adds the member's certificate for one side, and a copy of that side's CA certificate.
    pub(super) fn add_certificates(
        &self,
        files: &mut NewFiles,
        directory: &Directory,
        signer: &Signer<'_>,
    ) -> Result<(), String> {
        let mut hosts = vec![self.host.clone()];
        // Make the certificate valid for loopback too: clients may connect through a tunnel on localhost, and
        // a peer that listens on 127.0.0.2 connects from 127.0.0.1.
        if signer.side == Side::Client || self.is_loopback() {
            hosts.extend(["127.0.0.1", "::1", "localhost"].map(String::from));
        }
        if signer.side == Side::Client {
            hosts.extend_from_slice(signer.further_hosts);
        }
        hosts.sort();
        hosts.dedup();
        // A common name is also a user name. The prefix keeps a member named root from being root.
        let issued =
            signer.ca.issue(Some(&format!("member:{}", self.name)), &hosts, signer.days)?;
        files.add_pair(directory.member_certificate(&self.name, signer.side), &issued);
        files.add(directory.member(&self.name).join(signer.side.ca_file()), PUBLIC, signer.ca_pem);
        Ok(())
    }

    /// The member's settings, both as `quorra.env` and as `quorra.yaml`. `initial` has the flags for its
    /// first start.
    pub(super) fn settings(&self, directory: &Directory, initial: &[(&str, Value)]) -> OwnSettings {
        let listen = |scheme, offset| json!(url(scheme, self.listen_host(), self.port + offset));
        let settings = [
            ("name", json!(self.name)),
            ("listen-client-urls", listen("https", 0)),
            ("advertise-client-urls", json!(self.client_url())),
            ("listen-peer-urls", listen("https", PEER)),
            ("initial-advertise-peer-urls", json!(self.peer_url())),
            ("listen-metrics-urls", listen("http", METRICS)),
        ];
        let mut env =
            String::from("# Settings of quorra.service. To list all, run: quorra --help\n");
        env += &variable("data-dir", &json!("/var/lib/quorra/data"));
        let mut yaml = String::from(
            "# In this directory, run: quorra --config-file quorra.yaml\ndata-dir: data\n",
        );
        for (flag, value) in settings.iter().chain(initial) {
            env += &variable(flag, value);
            yaml += &format!("{flag}: {value}\n");
        }
        for (side, section, prefix) in [(Side::Client, "client", ""), (Side::Peer, "peer", "peer-")]
        {
            env += &variable(&format!("{prefix}client-cert-auth"), &json!(true));
            yaml += &format!("{section}-transport-security:\n  client-cert-auth: true\n");
            for (flag, file) in [
                ("cert-file", format!("{}.crt", side.stem())),
                ("key-file", format!("{}.key", side.stem())),
                ("trusted-ca-file", side.ca_file().into()),
            ] {
                env += &variable(&format!("{prefix}{flag}"), &json!(format!("/etc/quorra/{file}")));
                yaml += &format!("  {flag}: {file}\n");
            }
        }
        OwnSettings { home: directory.member(&self.name), env, yaml }
    }
}

/// How the members' certificates for one side are issued.
pub(super) struct Signer<'a> {
    pub(super) side: Side,
    pub(super) ca: &'a Ca,
    pub(super) ca_pem: &'a str,
    pub(super) further_hosts: &'a [String],
    pub(super) days: u16,
}

fn variable(flag: &str, value: &Value) -> String {
    let value = value.as_str().map_or_else(|| value.to_string(), String::from);
    env_file::line(&env_file::variable(flag), &value)
}

fn url(scheme: &str, host: &str, port: u16) -> String {
    match host.contains(':') {
        true => format!("{scheme}://[{host}]:{port}"),
        false => format!("{scheme}://{host}:{port}"),
    }
}

/// The same as [`host`], or a wildcard. TLS clients need at least two labels after the `*`.
pub(super) fn further_host(text: &str) -> Result<String, String> {
    let domain = text.strip_prefix("*.").and_then(|domain| host(domain).ok());
    let domain = domain.filter(|it| it.contains('.') && it.parse::<IpAddr>().is_err());
    domain.map_or_else(|| host(text), |domain| Ok(format!("*.{domain}")))
}

/// The canonical form of an IP address or DNS name.
pub(super) fn host(text: &str) -> Result<String, String> {
    let bare = text.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(text);
    match bare.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
        Ok(IpAddr::V6(ip)) if ip.is_unicast_link_local() => {
            Err(format!("{text} is a link-local address. Give one that needs no interface name"))
        }
        Ok(ip) if !ip.is_unspecified() && !ip.is_multicast() => Ok(ip.to_string()),
        Err(_) if DnsName::try_from(text).is_ok() => {
            Ok(text.trim_end_matches('.').to_ascii_lowercase())
        }
        _ => Err(format!(
            "invalid host {text:?}. Give the IP address or DNS name at which others reach the member"
        )),
    }
}
