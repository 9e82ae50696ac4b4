//! `member`: manages the cluster's membership.

use std::io::{self, Write};

use clap::Command;
use quorra::transport::urls::Url;
use quorra_net::json::{Dialect, Json};
use quorra_net::proto::{
    Declared, Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberRemoveRequest, MemberUpdateRequest,
};

use super::client::{CallError, Client, Kind};
use super::print::{Fields, Out, Printable, Style, Table, header};
use super::range::is_serializable;
use super::{BAD_ARGUMENTS, ERROR, failed, only};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, valued, verb};
use crate::go;

/// Declares the subcommand.
pub(super) fn command() -> Command {
    let peer_urls = || {
        valued(
            "peer-urls",
            "URLs at which the other members reach this member, separated by commas. This flag is \
             required.",
        )
        .value_name("URLS")
    };
    let consistency = valued(
        "consistency",
        "Consistency of the read: l for linearizable, or s for serializable, which needs no \
         quorum but may be stale [default: l].",
    )
    .value_name("LEVEL");
    Command::new("member")
        .about("Manage the members of the cluster.")
        .subcommands([
            verb("member list", "List the members.", "").arg(consistency),
            verb(
                "member add",
                "Add a member, and print the settings with which to start it.",
                "NAME",
            )
            .args([
                peer_urls(),
                boolean(
                    "learner",
                    "Add the member as a learner, which does not vote until it is promoted.",
                ),
            ]),
            verb("member remove", "Remove a member.", "ID"),
            verb("member update", "Change the peer URLs of a member.", "ID").arg(peer_urls()),
            verb("member promote", "Promote a learner to a voting member.", "ID|NAME"),
        ])
        .subcommands(super::replace::commands())
}

/// Runs a subcommand of this group.
pub(super) fn run(path: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    match path[1] {
        "replace" => return super::replace::replace(flags, out),
        "retire" => return super::replace::retire(flags, out),
        _ => {}
    }
    let style = Style::of(flags)?;
    match path[1] {
        "list" => {
            let serializable = is_serializable(flags)?;
            let listed = listed(&Client::open(flags, out)?, serializable)?;
            style.print(&Members(listed), out)
        }
        "add" => add(style, flags, out),
        verb => change(verb, style, flags, out),
    }
}

/// Lists the members. With `serializable`, the list is the endpoint's local view.
pub(super) fn listed(client: &Client, serializable: bool) -> Result<MemberListResponse, CallError> {
    let request = MemberListRequest { linearizable: !serializable };
    client.call("etcdserverpb.Cluster/MemberList", &request, Kind::Read)
}

fn add(style: Style, flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let wrong = |text: String| Err(failed(BAD_ARGUMENTS, text));
    let arguments = flags.arguments();
    let name = match arguments.as_slice() {
        [] => return wrong("member name not provided".into()),
        [name] => *name,
        many => {
            let urls = many.iter().filter(|it| it.to_lowercase().starts_with("http"));
            let hints: String =
                urls.map(|url| format!(", did you mean --peer-urls={url}")).collect();
            return wrong(format!("too many arguments{hints}"));
        }
    };
    let urls = peer_urls(flags)?;
    let client = Client::open(flags, out)?;
    let request =
        MemberAddRequest { peer_urls: checked(urls)?, is_learner: flags.is_set("learner") };
    let answer: MemberAddResponse =
        client.call("etcdserverpb.Cluster/MemberAdd", &request, Kind::Write)?;
    style.print(&answer, out)?;
    if !style.is_simple() {
        return Ok(());
    }
    // As in etcdctl, the URLs are repeated as they were given.
    let new = Member { peer_urls: vec![urls.into()], ..answer.member.unwrap_or_default() };
    writeln!(out)?;
    for (variable, value) in start_settings(name, &new, &answer.members) {
        writeln!(out, "{variable}={}", go::quote(value.as_bytes()))?;
    }
    Ok(())
}

/// The variables with which a member that was just added is started.
pub(super) fn start_settings(
    name: &str,
    new: &Member,
    members: &[Member],
) -> [(&'static str, String); 4] {
    let pairs = members.iter().flat_map(|member| {
        // The member that is being replaced may still be listed, under the same name at another address. Use
        // its ID as its name, or `--initial-cluster` would merge the two.
        let own = match member.id == new.id {
            true => name.to_owned(),
            false if member.name == name => format!("{:x}", member.id),
            false => member.name.clone(),
        };
        member.peer_urls.iter().map(move |url| format!("{own}={url}"))
    });
    [
        ("ETCD_NAME", name.into()),
        ("ETCD_INITIAL_CLUSTER", pairs.collect::<Vec<_>>().join(",")),
        ("ETCD_INITIAL_ADVERTISE_PEER_URLS", new.peer_urls.join(",")),
        ("ETCD_INITIAL_CLUSTER_STATE", "existing".into()),
    ]
}

fn peer_urls<'a>(flags: &Flags<'a>) -> Result<&'a str, Failure> {
    let urls = flags.text("peer-urls");
    urls.ok_or_else(|| failed(BAD_ARGUMENTS, "member peer urls not provided"))
}

/// Splits a comma-separated list of URLs, and validates each.
pub(super) fn checked(text: &str) -> Result<Vec<String>, Failure> {
    for url in text.split(',') {
        let (scheme, _) = url.trim().split_once(':').unwrap_or_default();
        let is_scheme = scheme.starts_with(|first: char| first.is_ascii_alphabetic())
            && scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c));
        Url::parse(url.trim()).map_err(|reason| match scheme.is_empty() || is_scheme {
            true => failed(ERROR, reason),
            false => {
                let text = "first path segment in URL cannot contain colon";
                failed(ERROR, format!("parse {}: {text}", go::quote(url.trim().as_bytes())))
            }
        })?;
    }
    Ok(text.split(',').map(str::to_string).collect())
}

/// Changes the member that the only argument names.
fn change(verb: &str, style: Style, flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let argument = only(flags, "member ID is not provided")?;
    let id = go::parse_uint(argument, 16).map_err(|reason| {
        failed(BAD_ARGUMENTS, format!("bad member ID arg ({reason}), expecting ID in Hex"))
    });
    // Only `promote` also takes a name.
    let id = if verb == "promote" { id } else { Ok(id?) };
    let urls = if verb == "update" { peer_urls(flags)? } else { "" };
    let client = Client::open(flags, out)?;
    let id = id.or_else(|failure| {
        let mut named = listed(&client, false)?.members;
        named.retain(|it| it.name == argument && !argument.is_empty());
        if let [member] = &named[..] { Ok(member.id) } else { Err(failure) }
    })?;
    let (done, answer) = match verb {
        "remove" => {
            let request = MemberRemoveRequest { id };
            let method = "etcdserverpb.Cluster/MemberRemove";
            ("removed from", client.call(method, &request, Kind::Write)?)
        }
        "update" => {
            let request = MemberUpdateRequest { id, peer_urls: checked(urls)? };
            let method = "etcdserverpb.Cluster/MemberUpdate";
            ("updated in", client.call(method, &request, Kind::Write)?)
        }
        _ => {
            let request = MemberPromoteRequest { id };
            let method = "etcdserverpb.Cluster/MemberPromote";
            ("promoted in", client.call(method, &request, Kind::Write)?)
        }
    };
    style.print(&Changed { id, done, answer }, out)
}

/// As in etcdctl, `--hex` affects the JSON of member responses only.
fn json(answer: &dyn Declared, style: Style) -> String {
    go::json(&Json(answer, if style.hexadecimal { Dialect::EtcdctlHex } else { Dialect::Etcdctl }))
}

/// The result of `member list`.
struct Members(MemberListResponse);

impl Printable for Members {
    fn simple(&self, _: Style, out: Out<'_>) -> io::Result<()> {
        self.rows().print_lines(out)
    }

    fn json(&self, style: Style) -> Option<String> {
        Some(json(&self.0, style))
    }

    fn fields(&self, fields: Fields) -> Option<Fields> {
        let fields = fields.header(self.0.header.as_ref());
        Some(fields.each(&self.0.members, |fields, member| {
            let named = fields.id("ID", member.id).quoted("Name", &member.name);
            named
                .each(&member.peer_urls, |fields, url| fields.quoted("PeerURL", url))
                .each(&member.client_urls, |fields, url| fields.quoted("ClientURL", url))
                .field("IsLearner", member.is_learner)
                .gap()
        }))
    }

    fn table(&self) -> Option<Table> {
        Some(self.rows())
    }

    fn message(&self) -> Option<&dyn Declared> {
        Some(&self.0)
    }
}

impl Members {
    fn rows(&self) -> Table {
        let row = |member: &Member| {
            vec![
                format!("{:x}", member.id),
                if member.name.is_empty() { "unstarted" } else { "started" }.to_string(),
                member.name.clone(),
                member.peer_urls.join(","),
                member.client_urls.join(","),
                member.is_learner.to_string(),
            ]
        };
        Table {
            columns: &["ID", "Status", "Name", "Peer Addrs", "Client Addrs", "Is Learner"],
            rows: self.0.members.iter().map(row).collect(),
        }
    }
}

impl Printable for MemberAddResponse {
    fn simple(&self, _: Style, out: Out<'_>) -> io::Result<()> {
        let member = self.member.clone().unwrap_or_default();
        let learner = if member.is_learner { " as learner " } else { " " };
        let cluster = header(self.header.as_ref()).cluster_id;
        writeln!(out, "Member {:16x} added{learner}to cluster {cluster:16x}", member.id)
    }

    fn json(&self, style: Style) -> Option<String> {
        Some(json(self, style))
    }

    fn message(&self) -> Option<&dyn Declared> {
        Some(self)
    }
}

/// What was done to a member.
struct Changed {
    id: u64,
    /// The action for the message, such as "removed from".
    done: &'static str,
    answer: MemberListResponse,
}

impl Printable for Changed {
    fn simple(&self, _: Style, out: Out<'_>) -> io::Result<()> {
        let cluster = header(self.answer.header.as_ref()).cluster_id;
        writeln!(out, "Member {:16x} {} cluster {cluster:16x}", self.id, self.done)
    }

    fn json(&self, style: Style) -> Option<String> {
        Some(json(&self.answer, style))
    }

    fn message(&self) -> Option<&dyn Declared> {
        Some(&self.answer)
    }
}

#[cfg(test)]
mod tests {
    use quorra_net::proto::ResponseHeader;

    use super::super::print::Form;
    use super::*;

    #[test]
    fn a_member_that_was_added_is_named_with_spaces_before_a_short_id() {
        let header = ResponseHeader { cluster_id: 0xcf35_41d8_2322_dc81, ..Default::default() };
        let member = Member { id: 0x0235_9138_75c1_4de3, is_learner: true, ..Member::default() };
        let members = vec![member.clone()];
        let answer = MemberAddResponse { header: Some(header), member: Some(member), members };
        let printed = |form, hexadecimal| {
            let mut out = Vec::new();
            let style = Style { form, hexadecimal, values_only: false };
            style.print(&answer, &mut out).expect("the form is supported");
            String::from_utf8(out).expect("text")
        };
        assert_eq!(
            printed(Form::Simple, false),
            "Member  235913875c14de3 added as learner to cluster cf3541d82322dc81\n"
        );
        assert_eq!(
            printed(Form::Json, true),
            concat!(
                r#"{"header":{"cluster_id":"cf3541d82322dc81","member_id":"0"},"member":{"ID":"#,
                r#""235913875c14de3","isLearner":true},"members":[{"ID":"235913875c14de3","#,
                r#""isLearner":true}]}"#,
                "\n"
            )
        );
    }
}
