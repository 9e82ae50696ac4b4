//! The members of a throwaway cluster: their ports, flags and processes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Instant;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::child;
use super::scratch::Scratch;
use crate::system::ports::Reservation;
use crate::transport::tls::Ca;
use crate::util::shell::quote;

const READY: &str = "ready to serve client requests";
/// With the default timeout, the first election alone takes more than a second.
const QUICK_ELECTION: [&str; 2] = ["--heartbeat-interval=50", "--election-timeout=400"];
const TLS_FLAGS: [&str; 4] =
    ["cert-file=member.crt", "key-file=member.key", "trusted-ca-file=ca.crt", "client-cert-auth"];

/// Dropping it kills the members, and then deletes their files.
pub(super) struct Cluster {
    members: Vec<Member>,
    scratch: Scratch,
    has_tls: bool,
}

impl Cluster {
    /// `port` is the first member's client port. All other ports are free ones.
    pub(super) fn spawn(size: u8, port: u16, has_tls: bool) -> io::Result<Self> {
        let mut planned = Vec::new();
        for number in 1..=size {
            let client = Port::reserve(if number == 1 { port } else { 0 }, has_tls)?;
            planned.push((format!("dev{number}"), client, Port::reserve(0, has_tls)?));
        }
        let list = planned.iter().map(|(name, _, peer)| format!("{name}={}", peer.url));
        let list = Vec::from_iter(list).join(",");
        let mut cluster = Self { members: Vec::new(), scratch: Scratch::create()?, has_tls };
        let directory = &cluster.scratch.path;
        if has_tls {
            write_certificates(directory).map_err(io::Error::other)?;
        }
        for (name, client, peer) in planned {
            let mut command = child::command(Signal::KILL)?;
            child::unset(&mut command, |name| name.starts_with("ETCD_") || name == "NOTIFY_SOCKET");
            command
                .arg(std::env::current_exe()?)
                .args(["--name", &name, "--data-dir", &name, "--initial-cluster", &list])
                .args(["--listen-client-urls", &client.url, "--advertise-client-urls", &client.url])
                .args(["--listen-peer-urls", &peer.url, "--initial-advertise-peer-urls", &peer.url])
                .args(["--unsafe-no-fsync", "--ui=edit"]);
            if size > 1 {
                command.args(QUICK_ELECTION);
            }
            if has_tls {
                command.args(
                    TLS_FLAGS.iter().flat_map(|it| [format!("--{it}"), format!("--peer-{it}")]),
                );
            }
            let log = directory.join(format!("{name}.log"));
            command
                .stdin(cluster.scratch.share_lock()?)
                .stdout(Stdio::null())
                .stderr(File::create(&log)?);
            // In its own process group, a member does not get the Ctrl-C that is meant for the command.
            let process = command.current_dir(directory).process_group(0).spawn()?;
            cluster.members.push(Member { name, client, peer, log, process });
        }
        Ok(cluster)
    }

    /// Whether all members are ready. It reads their logs, because a request might reach another server that
    /// has taken the port.
    pub(super) fn is_ready(&mut self, deadline: Instant) -> io::Result<bool> {
        let mut are_ready = true;
        for member in &mut self.members {
            if let Some(status) = member.process.try_wait()? {
                let text = member.failure(&format!("did not start ({status})"));
                let is_taken =
                    text.contains(&io::Error::from(rustix::io::Errno::ADDRINUSE).to_string());
                let kind = if is_taken { io::ErrorKind::AddrInUse } else { io::ErrorKind::Other };
                return Err(io::Error::new(kind, text));
            }
            are_ready = are_ready && member.log().contains(READY);
            if !are_ready && Instant::now() > deadline {
                return Err(io::Error::other(member.failure("did not become ready")));
            }
        }
        Ok(are_ready)
    }

    /// Reports the members that have exited, and returns how many still run. Those keep running, because a
    /// test may kill a member on purpose.
    pub(super) fn report_exits(&mut self) -> io::Result<usize> {
        for at in (0..self.members.len()).rev() {
            if let Some(status) = self.members[at].process.try_wait()? {
                super::report(&self.members.remove(at).failure(&format!("has exited ({status})")));
            }
        }
        Ok(self.members.len())
    }

    fn endpoints(&self) -> Vec<&str> {
        self.members.iter().map(|member| member.client.url.as_str()).collect()
    }

    fn dashboard(&self) -> String {
        format!("{}/ui/", self.members[0].client.url)
    }

    /// What `etcdctl` and `quorractl` need to reach the cluster.
    pub(super) fn variables(&self) -> BTreeMap<&'static str, String> {
        let mut variables = BTreeMap::from([("ETCDCTL_ENDPOINTS", self.endpoints().join(","))]);
        if self.has_tls {
            let files = [
                ("ETCDCTL_CACERT", "ca.crt"),
                ("ETCDCTL_CERT", "root.crt"),
                ("ETCDCTL_KEY", "root.key"),
            ];
            variables
                .extend(files.map(|(name, file)| {
                    (name, self.scratch.path.join(file).display().to_string())
                }));
        }
        variables
    }

    pub(super) fn text(&self) -> String {
        let variables =
            self.variables().into_iter().map(|(name, value)| format!(" {name}={}", quote(&value)));
        format!(
            "Endpoints: {}\nDashboard: {}{}\nData, logs: {} (deleted on exit)\nFor clients: export{}",
            self.endpoints().join(","),
            self.dashboard(),
            if self.has_tls {
                " (it needs the client certificate, so run: quorractl ui)"
            } else {
                ""
            },
            self.scratch.path.display(),
            String::from_iter(variables),
        )
    }

    pub(super) fn json(&self) -> String {
        let members = self.members.iter().map(|it| {
            json!({ "name": it.name, "pid": it.process.id(), "client_url": it.client.url, "peer_url": it.peer.url })
        });
        let description = json!({
            "endpoints": self.endpoints(), "dashboard": self.dashboard(), "env": self.variables(),
            "directory": self.scratch.path.to_string_lossy(), "members": Value::from_iter(members),
        });
        description.to_string()
    }
}

struct Member {
    name: String,
    client: Port,
    peer: Port,
    log: PathBuf,
    process: Child,
}

impl Member {
    fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    fn failure(&self, what: &str) -> String {
        let log = self.log();
        let lines = Vec::from_iter(log.lines());
        let end = lines[lines.len().saturating_sub(3)..].join("\n");
        format!("{} {what}. Its log ends with:\n{end}", self.name)
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _exited = self.process.kill().and_then(|()| self.process.wait());
    }
}

/// A reserved port and its URL.
struct Port {
    url: String,
    _reservation: Reservation,
}

impl Port {
    fn reserve(port: u16, has_tls: bool) -> io::Result<Self> {
        let wanted = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let reservation = Reservation::new(wanted).map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("cannot listen on {wanted}: {error}. Choose another --port"),
            )
        })?;
        let address = reservation.address;
        Ok(Self {
            url: format!("{}://{address}", if has_tls { "https" } else { "http" }),
            _reservation: reservation,
        })
    }
}

fn write_certificates(directory: &Path) -> Result<(), String> {
    const DAYS: u16 = 365;
    let (ca, own) = Ca::create("dev CA")?;
    let member = ca.issue(Some("member:dev"), &["127.0.0.1".into(), "localhost".into()], DAYS)?;
    let root = ca.issue(Some("root"), &[], DAYS)?;
    for (name, text) in [
        ("ca.crt", own.certificate),
        ("member.crt", member.certificate),
        ("member.key", member.key),
        ("root.crt", root.certificate),
        ("root.key", root.key),
    ] {
        let path = directory.join(name);
        let file = File::options().write(true).create_new(true).mode(0o600).open(&path);
        file.and_then(|mut file| file.write_all(text.as_bytes()))
            .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    }
    Ok(())
}
