//! `cert`: further certificates from the CAs that `init` has created.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;

use clap::Command;
use quorra::atomic_file::AtomicFile;
use quorra::entropy::random_hex;
use quorra::shell::quote;
use quorra::tls::Ca;
use serde_json::json;

use super::directory::{Directory, SAN_FILE, Side, checked_name};
use super::member::{self, Member, Signer};
use crate::flags::{Flags, boolean, verb};
use crate::new_files::{NewFiles, PUBLIC};

const IF_IT_EXISTS: &str = "To extend its validity, use \"quorractl cert renew\". For a new key or \
                            address, move the old files away first";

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
            "Replace the certificates of these members and clients, keeping their keys and names.",
            "NAME...",
        ),
    ];
    Command::new("cert")
        .about("Issue and renew certificates with the CAs that init has written.")
        .subcommands(subcommands.map(|it| it.args(super::common_flags())))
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
    // Joining does not need the token, but a later restore needs the same one on all members.
    let initial = [
        ("initial-cluster-token", json!(read("cluster-token")?.trim())),
        ("initial-cluster-state", json!("existing")),
    ];
    member.add_settings(&mut files, directory, &initial);
    files.write(IF_IT_EXISTS)?;
    Ok(format!(
        "Wrote {}. Before you start the member, run:\n  quorractl member add {} --learner --peer-urls {}\n\
         Append the ETCD_ lines of its output to quorra.env, or set initial-cluster in quorra.yaml.",
        directory.member(&member.name).display(),
        member.name,
        quote(&member.peer_url()),
    ))
}

/// The keys stay, so each certificate is replaced by one rename and always matches its key. The old
/// certificate is kept, because revoking a key takes all its serial numbers.
pub(super) fn renew(directory: &Directory, days: u16, flags: &Flags<'_>) -> Result<String, String> {
    let suffix = random_hex(4).map_err(|error| error.to_string())?;
    let (mut files, mut renames) = (NewFiles::default(), Vec::new());
    for name in BTreeSet::from_iter(flags.arguments()) {
        let mut found = Vec::new();
        if directory.member(checked_name(name)?).exists() {
            found.extend(Side::BOTH.map(|side| (side, directory.member_certificate(name, side))));
        }
        found
            .extend(Some((Side::Client, directory.client(name))).filter(|(_, path)| path.exists()));
        if found.is_empty() {
            return Err(format!(
                "{} has no member or client named {name}. Check the name and --dir",
                directory.quoted("")
            ));
        }
        for (side, path) in found {
            let renewed = ca(directory, side)?.renew(&path, days)?;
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
        return Err("cert renew needs the names of members or clients".into());
    }
    files.write("Repeat the command")?;
    let mut report = String::new();
    for (temporary, path) in renames {
        temporary
            .publish()
            .map_err(|error| format!("cannot replace {}: {error}", path.display()))?;
        report += &format!("Renewed {}.\n", path.display());
    }
    Ok(format!(
        "{report}Copy the new files to where they are used. Members need no restart.\n\
         The keys are unchanged, and the old certificates in {} stay valid until they expire.",
        directory.quoted("replaced")
    ))
}

fn ca(directory: &Directory, side: Side) -> Result<Ca, String> {
    let path = directory.join(side.ca_file());
    Ca::read(&path).map_err(|reason| match path.exists() {
        true => reason,
        false => {
            format!("{reason}. Set --dir to the directory that \"quorractl init\" has written")
        }
    })
}
