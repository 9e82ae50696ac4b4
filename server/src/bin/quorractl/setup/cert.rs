//! `cert`: further certificates from the CAs that `init` has created.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;

use clap::Command;
use quorra::system::atomic_file::AtomicFile;
use quorra::system::entropy::random_hex;
use quorra::transport::tls::{Ca, CertificateSummary};
use quorra::util::shell::quote;
use serde_json::json;

use super::directory::{Directory, SAN_FILE, SETTINGS_FILE, Side, checked_name};
use super::error::Error;
use super::inventory;
use super::member::{self, Member, Signer};
use super::settings::{OwnSettings, Update};
use super::shared::{self, Shared};
use crate::flags::{Flags, boolean, verb};
use crate::new_files::{NewFiles, PRIVATE, PUBLIC};

const IF_IT_EXISTS: &str = "To extend its validity, use \"quorractl cert renew\". For a new key or \
                            address, move the old files away first. They stay valid unless you \
                            give them to \"quorractl cert revoke\"";

pub(super) fn command() -> Command {
    let nameless = "Name no user, for clients of the JSON gateway. They log in with a password.";
    let subcommands = [
        verb("cert client", "Issue a client certificate for the user NAME.", "NAME")
            .arg(boolean("no-common-name", nameless)),
        verb(
            "cert member",
            "Write the certificates and settings for a member that joins later.",
            "NAME=HOST[:PORT]",
        )
        .arg(super::san_flag()),
        verb(
            "cert renew",
            "Replace the certificates of these members and clients, keeping their keys and names. Without --days, \
             one that was issued for more than a year keeps that validity.",
            "NAME...",
        )
        .arg(boolean("all", "Renew all members and clients that are not revoked.")),
    ];
    let list = "List the certificates, when they expire, and whether they are revoked.";
    let revoke = "Add all certificates with the keys of these members, clients or certificate files to the CRLs.";
    let others = [verb("cert list", list, ""), verb("cert revoke", revoke, "NAME|FILE...")];
    Command::new("cert")
        .about("Issue, list, renew and revoke certificates with the CAs that init has written.")
        .subcommands(subcommands.map(|it| it.args(super::common_flags())))
        .subcommands(others.map(|it| it.arg(super::dir_flag())))
}

pub(super) fn client(
    directory: &Directory,
    days: u16,
    flags: &Flags<'_>,
) -> Result<String, String> {
    let [name] = flags.arguments()[..] else {
        return Err("cert client needs one user name".into());
    };
    let path = directory.client(checked_name(name)?);
    let common_name = (!flags.is_set("no-common-name")).then_some(name);
    let mut files = NewFiles::default();
    files.add_pair(path.clone(), &ca(directory, Side::Client)?.issue(common_name, &[], days)?);
    files.write(IF_IT_EXISTS)?;
    Ok(format!("Wrote {} and {}.", path.display(), path.with_extension("key").display()))
}

pub(super) fn member(
    directory: &Directory,
    days: u16,
    flags: &Flags<'_>,
) -> Result<String, String> {
    let [text] = flags.arguments()[..] else {
        return Err("cert member needs one NAME=HOST".into());
    };
    let member = Member::parse(text)?;
    for other in Member::all_in(directory).filter(|other| other.name != member.name) {
        other.check_beside(&member).map_err(|problem| {
            let own = directory.quoted(&format!("members/{}", other.name));
            format!("{problem}. If {} is no longer a member, move {own} away", other.name)
        })?;
    }
    let read = |name| {
        fs::read_to_string(directory.join(name))
            .map_err(|error| format!("cannot read {}: {error}", directory.quoted(name)))
    };
    let mut further_hosts = super::further_hosts(flags)?;
    if directory.join(SAN_FILE).exists() {
        for host in read(SAN_FILE)?.split_whitespace() {
            further_hosts.push(member::further_host(host)?);
        }
    }
    let mut files = NewFiles::default();
    for side in Side::BOTH {
        let signer = Signer {
            side,
            ca: &ca(directory, side)?,
            ca_pem: &read(side.ca_file())?,
            further_hosts: &further_hosts,
            days,
        };
        member.add_certificates(&mut files, directory, &signer)?;
    }
    // A joining member does not need the cluster token. It is set because a later restore needs the same
    // token on all members.
    let initial = [
        ("initial-cluster-token", json!(read("cluster-token")?.trim())),
        ("initial-cluster-state", json!("existing")),
    ];
    let mut members = OwnSettings::read_all(directory)?;
    members.push(member.settings(directory, &initial));
    let mut update = Update::plan(&members, &Shared::read(directory)?)?;
    let home = directory.member(&member.name);
    for (path, mode, content) in update.files.extract_if(.., |it| it.0.starts_with(&home)) {
        files.add(path, mode, content);
    }
    if !directory.has_shared_settings() {
        files.add(directory.join(SETTINGS_FILE), PRIVATE, shared::DEFAULTS);
    }
    files.write(IF_IT_EXISTS)?;
    update.write()?;
    Ok(format!(
        "Wrote {}. Before you start the member, run:\n  quorractl member add {} --learner --peer-urls {}\n\
         Append the ETCD_ lines of its output to quorra.env, or set initial-cluster in quorra.yaml.",
        directory.member(&member.name).display(),
        member.name,
        quote(&member.peer_url()),
    ))
}

/// Runs `cert renew`. The private keys stay, so each certificate is replaced by one rename and always matches
/// its key.
///
/// The old certificate is kept, because revoking a key needs the serial numbers of all its certificates.
pub(super) fn renew(directory: &Directory, days: u16, flags: &Flags<'_>) -> Result<String, String> {
    let suffix = random_hex(4).map_err(|error| error.to_string())?;
    let (mut files, mut renames) = (NewFiles::default(), Vec::new());
    let all = if flags.is_set("all") { inventory::entries(directory)? } else { Vec::new() };
    let all = all.iter().map(|it| it.name.as_str()).filter(|name| !name.is_empty());
    let mut report = String::new();
    for name in BTreeSet::from_iter(all.chain(flags.arguments())) {
        let mut found = Vec::new();
        if directory.member(checked_name(name)?).exists() {
            found.extend(Side::BOTH.map(|side| (side, directory.member_certificate(name, side))));
        }
        found
            .extend(Some((Side::Client, directory.client(name))).filter(|(_, path)| path.exists()));
        if found.is_empty() {
            return Err(Error::NoSuchName(directory.quoted(""), name.into()).into());
        }
        for (side, path) in found {
            let (ca, old) =
                (ca(directory, side)?, CertificateSummary::read(&path).map_err(Error::from)?);
            if inventory::revoked(directory, side)?.contains(&old.serial) {
                if flags.arguments().contains(&name) {
                    return Err(format!(
                        "{} is revoked, and a renewal would make its key valid again. Move the old files away, and issue new ones",
                        path.display()
                    ));
                }
                report += &format!("Skipped {}, which is revoked.\n", path.display());
                continue;
            }
            let previous = (old.expires - old.begins).whole_days().try_into().unwrap_or(days);
            let days = match flags.given_number("days") {
                Some(_) => days,
                None => days.max(previous).min(ca.days_left()).max(1),
            };
            let renewed = ca.renew(&path, days)?;
            AtomicFile::remove_abandoned(&path);
            let temporary = AtomicFile::create(&path, PUBLIC)
                .and_then(|new| new.file().write_all(renewed.as_bytes()).map(|()| new))
                .map_err(|error| {
                    format!("cannot write {}: {error}. Nothing was changed", path.display())
                })?;
            let old = fs::read(&path)
                .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
            files.add(directory.replaced(&path, &suffix), PUBLIC, old);
            renames.push((temporary, path));
        }
    }
    if renames.is_empty() {
        return Err("cert renew needs the names of members or clients, or --all".into());
    }
    files.write("Repeat the command")?;
    for (temporary, path) in renames {
        temporary
            .publish()
            .map_err(|error| format!("cannot replace {}: {error}", path.display()))?;
        let expires = CertificateSummary::read(&path).map_err(Error::from)?.expires.date();
        report += &format!("Renewed {}. It expires on {expires}.\n", path.display());
    }
    Ok(format!(
        "{report}Copy the new files to where they are used. Members need no restart.\n\
         The keys are unchanged, and the old certificates in {} stay valid until they expire.",
        directory.quoted("replaced")
    ))
}

pub(super) fn ca(directory: &Directory, side: Side) -> Result<Ca, String> {
    let path = directory.join(side.ca_file());
    Ca::read(&path).map_err(|reason| match path.exists() {
        true => reason,
        false => {
            format!("{reason}. Set --dir to the directory that \"quorractl init\" has written")
        }
    })
}
