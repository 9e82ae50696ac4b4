//! `init`: all files of a new cluster.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Command;
use quorra::system::entropy::random_hex;
use quorra::transport::tls::Ca;
use quorra::util::shell::quote;
use serde_json::json;

use super::directory::{Directory, SAN_FILE, SETTINGS_FILE, Side};
use super::env_file;
use super::error::Error;
use super::member::{Member, Signer};
use super::settings::Update;
use super::shared::{self, BACKUP_KEY, Files, Shared};
use crate::flags::{Flags, valued, verb};
use crate::new_files::{NewFiles, PRIVATE};

const NOTES: &str = "\
HOST is an IP address or a DNS name. PORT is the client port, by default 2379, and the next two ports \
serve peers and metrics. No file is ever overwritten.

  quorractl init infra1=10.0.0.1 infra2=10.0.0.2 infra3=10.0.0.3";

/// The variables that the generated `admin.env` unsets, because they would take precedence over the endpoints
/// or the certificate that it sets.
const CONFLICTING: &str = "ETCDCTL_API ETCDCTL_DISCOVERY_SRV ETCDCTL_USER ETCDCTL_USERNAME \
    ETCDCTL_PASSWORD ETCDCTL_PASSWORD_FILE ETCDCTL_AUTH_JWT_TOKEN ETCDCTL_INSECURE_SKIP_TLS_VERIFY";

pub(super) fn command() -> Command {
    verb(
        "init",
        "Write the CAs, certificates and settings for a new cluster with TLS.",
        "NAME=HOST[:PORT]...",
    )
    .args(super::common_flags())
    .arg(super::san_flag())
    .arg(
        valued("backup-to", "Target of the continuous backup, which all members can reach.")
            .value_name("URL"),
    )
    .arg(
        valued(
            "backup-key-file",
            "File of age-keygen that encrypts the backup. It is copied to the members.",
        )
        .value_name("FILE"),
    )
    .arg(
        valued("audit-log", "File on each member's host for its audit log, or stdout.")
            .value_name("PATH"),
    )
    .after_help(NOTES)
}

pub(super) fn run(directory: &Directory, days: u16, flags: &Flags<'_>) -> Result<String, String> {
    let (members, further_hosts) = (members(flags)?, &super::further_hosts(flags)?);
    let mut files = NewFiles::default();
    let (mut settings, mut named) = shared_settings(flags)?;
    for side in Side::BOTH {
        let (ca, own) = &Ca::create(if side == Side::Peer { "peer CA" } else { "client CA" })?;
        files.add_pair(directory.join(side.ca_file()), own);
        // With an empty CRL from the start, a revocation needs no restart.
        named.insert(side.crl_file().into(), ca.crl(&BTreeSet::new()).map_err(Error::from)?.into());
        settings += &env_file::line(side.crl_variable(), side.crl_file());
        let signer = Signer { side, ca, ca_pem: &own.certificate, further_hosts, days };
        for member in &members {
            member.add_certificates(&mut files, directory, &signer)?;
        }
        if side == Side::Client {
            files.add_pair(directory.client("root"), &ca.issue(Some("root"), &[], days)?);
        }
    }
    let random = |bytes| random_hex(bytes).map_err(|error| error.to_string());
    let list = Vec::from_iter(members.iter().map(|it| format!("{}={}", it.name, it.peer_url())));
    let token = format!("quorra-{}", random(8)?);
    let initial = [
        ("initial-cluster", json!(list.join(","))),
        ("initial-cluster-token", json!(token)),
        ("bootstrap-requires-all-members", json!(true)),
    ];
    let shared = Shared::parse(directory, settings.as_bytes(), &named)?;
    let own = Vec::from_iter(members.iter().map(|member| member.settings(directory, &initial)));
    for (path, mode, content) in Update::plan(&own, &shared)?.files {
        files.add(path, mode, content);
    }
    for (name, content) in named {
        files.add(directory.join(&name), PRIVATE, content);
    }
    files.add(directory.join(SETTINGS_FILE), PRIVATE, settings);
    if !further_hosts.is_empty() {
        files.add(directory.join(SAN_FILE), PRIVATE, further_hosts.join("\n") + "\n");
    }
    files.add(directory.join("cluster-token"), PRIVATE, token + "\n");
    files.add(directory.join("root.password"), PRIVATE, random(16)? + "\n");
    files.add(directory.join("admin.env"), PRIVATE, admin_env(directory, &members)?);
    files.write(match directory.join("admin.env").exists() {
        true => "Use \"quorractl cert\" to add to that cluster, or another --dir for a new one",
        false => {
            "There is no admin.env, so an earlier init may have been killed. Use another --dir"
        }
    })?;
    Ok(next_steps(directory, &members))
}

/// The text of the shared settings, and the files that it names.
fn shared_settings(flags: &Flags<'_>) -> Result<(String, Files), Error> {
    const KEY_FILE: &str = "backup.key";
    // This setting is only for new clusters. So it is not in `shared::DEFAULTS`, which also applies to
    // existing directories that have no `settings.env`.
    const CERT_AUTH: &str = "ETCD_HTTP_API_CERT_AUTH=true\n";
    let (mut text, mut named) = ([shared::DEFAULTS, CERT_AUTH].concat(), Files::new());
    for flag in ["backup-to", "audit-log", "backup-key-file"] {
        let Some(mut value) = flags.given_text(flag) else { continue };
        if value.is_empty() || value.contains(char::is_control) {
            return Err(Error::Invalid(format!("--{flag} is empty, or has a control character")));
        }
        let variable = env_file::variable(flag);
        if variable == BACKUP_KEY {
            named.insert(KEY_FILE.into(), shared::read_file(BACKUP_KEY, Path::new(value))?);
            value = KEY_FILE;
        }
        text += &env_file::line(&variable, value);
    }
    Ok((text, named))
}

fn members(flags: &Flags<'_>) -> Result<Vec<Member>, String> {
    let mut members: Vec<Member> = Vec::new();
    for text in flags.arguments().iter().flat_map(|list| list.split(',')) {
        let member = Member::parse(text)?;
        members.iter().try_for_each(|earlier| earlier.check_beside(&member))?;
        members.push(member);
    }
    if members.is_empty() {
        return Err("init needs NAME=HOST for each member, such as infra1=10.0.0.1".into());
    }
    Ok(members)
}

fn admin_env(directory: &Directory, members: &[Member]) -> Result<String, String> {
    let absolute = |path: PathBuf| {
        let path = std::path::absolute(path).ok().and_then(|it| it.to_str().map(quote));
        path.ok_or(
            "the working directory is gone, or its path is not UTF-8. Give an absolute --dir",
        )
    };
    Ok(format!(
        "# Source this file to run quorractl and etcdctl as root.\nunset {CONFLICTING}\n\
         export ETCDCTL_ENDPOINTS={}\nexport ETCDCTL_CACERT={}\nexport ETCDCTL_CERT={}\nexport ETCDCTL_KEY={}\n",
        quote(&Vec::from_iter(members.iter().map(Member::client_url)).join(",")),
        absolute(directory.join(Side::Client.ca_file()))?,
        absolute(directory.client("root"))?,
        absolute(directory.client("root").with_extension("key"))?,
    ))
}

fn next_steps(directory: &Directory, members: &[Member]) -> String {
    let start = match members[0].is_loopback() {
        true => "Start all members. In each directory below",
        false => {
            "Copy each member's directory to its host, and run \"sudo ./install\" in it.\n   Or, without the package, in each directory below"
        }
    };
    format!(
        "Wrote {}. It holds the keys of the CAs, so keep it private and off the members.\n\
         The settings of all members are in its {SETTINGS_FILE}.\n\n\
         1. {start} {}, run:\n     quorra --config-file quorra.yaml\n\
         2. Enable authentication:\n     . {}\n     \
         quorractl auth enable --create-root --user root --password-file {}",
        directory.quoted(""),
        directory.quoted("members"),
        directory.quoted("admin.env"),
        directory.quoted("root.password"),
    )
}
