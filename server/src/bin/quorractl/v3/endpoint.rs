//! `endpoint`: queries each endpoint separately.

use std::io::{self, Write};
use std::time::Instant;

use clap::Command;
use quorra_net::proto::{
    AlarmRequest, AlarmResponse, HashKvRequest, HashKvResponse, RangeRequest, RangeResponse,
    StatusRequest, StatusResponse,
};

use super::client::{CallError, Client, Kind, wait};
use super::print::{Fields, Object, Out, Printable, Style, Table, header, json_of, nullable};
use super::{ERROR, failed, member};
use crate::endpoints::Endpoint;
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, number, verb};
use crate::go;

/// Declares the subcommand.
pub(super) fn command() -> Command {
    let all = boolean("cluster", "Use the endpoints of all members in the member list.");
    Command::new("endpoint")
        .about("Query the health, status or hash of each endpoint.")
        .arg(all.global(true))
        .subcommands([
            verb("endpoint health", "Check whether each endpoint can serve requests.", ""),
            verb(
                "endpoint status",
                "Print the version, data size and Raft status of each endpoint.",
                "",
            ),
            verb("endpoint hashkv", "Print the hash of the key history of each endpoint.", "").arg(
                number(
                    "rev",
                    "Hash the history up to this revision. 0 means the latest [default: 0].",
                )
                .value_name("REVISION"),
            ),
        ])
}

/// Runs a subcommand of this group.
pub(super) fn run(path: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let style = Style::of(flags)?;
    // `health` logs in per endpoint, because a failed login is part of its result.
    let client = match path[1] {
        "health" => Client::prepare(flags, out)?,
        _ => Client::open(flags, out)?,
    };
    let clients = each(&client, flags)?;
    match path[1] {
        "health" => health(&clients, style, out),
        "status" => {
            let call = |client: &Client| {
                client.call("etcdserverpb.Maintenance/Status", &StatusRequest {}, Kind::Read)
            };
            let (answers, failure) = ask_each(&clients, "status", call);
            style.print(&Statuses(answers), out)?;
            match failure {
                Some(_) => Err(Failure { code: ERROR, message: String::new() }),
                None => Ok(()),
            }
        }
        _ => {
            let request = HashKvRequest { revision: flags.number("rev") };
            let call = |client: &Client| {
                client.call("etcdserverpb.Maintenance/HashKV", &request, Kind::Read)
            };
            let (answers, failure) = ask_each(&clients, "hash", call);
            style.print(&Hashes(answers), out)?;
            failure.map_or(Ok(()), |error| Err(Failure::of_call(&error, ERROR, "")))
        }
    }
}

/// A client for each of the given endpoints, or with `--cluster` for all client URLs of all members.
pub(super) fn each(client: &Client, flags: &Flags<'_>) -> Result<Vec<Client>, Failure> {
    if !flags.is_set("cluster") {
        return Ok(client.endpoints.iter().map(|endpoint| client.at(endpoint)).collect());
    }
    let listed = member::listed(client, false).map_err(|error| {
        Failure::of_call(&error, ERROR, "failed to fetch endpoints from etcd cluster member list: ")
    })?;
    if listed.members.iter().all(|member| member.client_urls.is_empty()) {
        let reason = "no member has published its client URLs yet. The cluster may still be electing \
                      its first leader: try again, or leave out --cluster";
        return Err(failed(ERROR, reason));
    }
    let urls = listed.members.iter().flat_map(|member| &member.client_urls);
    let endpoints = urls.map(|url| Endpoint::parse(url, "http"));
    let clients = endpoints.map(|endpoint| endpoint.map(|endpoint| client.at(&endpoint)));
    clients.collect::<Result<_, _>>().map_err(|reason| failed(ERROR, reason))
}

/// Calls each endpoint in turn. Returns the responses, and the last error if any.
fn ask_each<A>(
    clients: &[Client],
    what: &str,
    call: impl Fn(&Client) -> Result<A, CallError>,
) -> (Vec<(Endpoint, A)>, Option<CallError>) {
    let (mut answers, mut failure) = (Vec::new(), None);
    for client in clients {
        let endpoint = &client.endpoints[0];
        match call(client) {
            Ok(answer) => answers.push((endpoint.clone(), answer)),
            Err(error) => {
                eprintln!("Failed to get the {what} of endpoint {endpoint} ({error})");
                failure = Some(error);
            }
        }
    }
    (answers, failure)
}

/// What `endpoint health` finds.
struct Health {
    endpoint: Endpoint,
    took: String,
    /// Empty if all is well.
    error: String,
}

/// Checks all endpoints concurrently.
fn health(clients: &[Client], style: Style, out: &mut dyn Write) -> Outcome {
    let mut found = wait(async {
        let mut asked = tokio::task::JoinSet::new();
        for client in clients {
            asked.spawn(health_of(client.clone()));
        }
        asked.join_all().await
    });
    let place = |it: &Health| clients.iter().position(|client| client.endpoints[0] == it.endpoint);
    found.sort_by_key(place);
    let healthy = found.iter().all(|it| it.error.is_empty());
    style.print(&Healths(found), out)?;
    if healthy { Ok(()) } else { Err(failed(ERROR, "unhealthy cluster")) }
}

/// Performs a linearizable read, for which "permission denied" also counts as healthy. Then checks for
/// alarms.
async fn health_of(client: Client) -> Health {
    let (limit, endpoint) = (client.command_timeout(), client.endpoints[0].clone());
    if let Err(error) = client.connect().await {
        return Health { endpoint, took: String::new(), error: error.to_string() };
    }
    let start = Instant::now();
    let request = RangeRequest { key: "health".into(), ..RangeRequest::default() };
    let read = client.ask::<RangeResponse>("etcdserverpb.KV/Range", &request, Kind::Read);
    let read = client.within(limit, read).await;
    let took = go::duration(start.elapsed());
    let error = match read {
        Err(error) if !error.is_permission_denied() => error.to_string(),
        _ => {
            let request = AlarmRequest::default();
            let method = "etcdserverpb.Maintenance/Alarm";
            let asked = client.ask::<AlarmResponse>(method, &request, Kind::Read);
            let left = limit.saturating_sub(start.elapsed());
            match client.within(left, asked).await {
                Ok(answer) if answer.alarms.is_empty() => String::new(),
                Ok(answer) => {
                    let names = answer.alarms.iter().map(|alarm| match alarm.alarm {
                        1 => "NOSPACE ",
                        2 => "CORRUPT ",
                        _ => "UNKNOWN ",
                    });
                    format!("Active Alarm(s): {}", names.collect::<String>())
                }
                Err(_) => "Unable to fetch the alarm list".to_string(),
            }
        }
    };
    Health { endpoint, took, error }
}

struct Healths(Vec<Health>);

impl Printable for Healths {
    fn simple(&self, _: Style, out: Out<'_>) -> io::Result<()> {
        for Health { endpoint, took, error } in &self.0 {
            if error.is_empty() {
                writeln!(
                    out,
                    "{endpoint} is healthy: successfully committed proposal: took = {took}"
                )?;
            } else {
                eprintln!("{endpoint} is unhealthy: failed to commit proposal: {error}");
            }
        }
        Ok(())
    }

    fn json(&self, _: Style) -> Option<String> {
        let object = |it: &Health| {
            Object::default()
                .text("endpoint", &it.endpoint.to_string())
                .field("health", it.error.is_empty())
                .text("took", &it.took)
                .text("error", &it.error)
                .finish()
        };
        Some(nullable(&self.0.iter().map(object).collect::<Vec<_>>()))
    }

    fn fields(&self, fields: Fields) -> Option<Fields> {
        Some(fields.each(&self.0, |fields, it| {
            fields
                .quoted("Endpoint", it.endpoint.to_string())
                .field("Health", it.error.is_empty())
                .field("Took", &it.took)
                .field("Error", &it.error)
                .gap()
        }))
    }

    fn table(&self) -> Option<Table> {
        let row = |it: &Health| {
            let health = it.error.is_empty().to_string();
            vec![it.endpoint.to_string(), health, it.took.clone(), it.error.clone()]
        };
        let rows = self.0.iter().map(row).collect();
        Some(Table { columns: &["endpoint", "health", "took", "error"], rows })
    }
}

struct Hashes(Vec<(Endpoint, HashKvResponse)>);

impl Printable for Hashes {
    fn simple(&self, _: Style, out: Out<'_>) -> io::Result<()> {
        self.rows().print_lines(out)
    }

    fn json(&self, _: Style) -> Option<String> {
        let object = |(endpoint, answer): &(Endpoint, HashKvResponse)| {
            let name = go::json(&endpoint.to_string());
            Object::default().field("Endpoint", name).field("HashKV", json_of(answer)).finish()
        };
        Some(nullable(&self.0.iter().map(object).collect::<Vec<_>>()))
    }

    fn fields(&self, fields: Fields) -> Option<Fields> {
        Some(fields.each(&self.0, |fields, (endpoint, answer)| {
            fields
                .header(answer.header.as_ref())
                .quoted("Endpoint", endpoint.to_string())
                .field("Hash", answer.hash)
                .field("HashRevision", answer.hash_revision)
                .gap()
        }))
    }

    fn table(&self) -> Option<Table> {
        Some(self.rows())
    }
}

impl Hashes {
    fn rows(&self) -> Table {
        let row = |(endpoint, answer): &(Endpoint, HashKvResponse)| {
            vec![endpoint.to_string(), answer.hash.to_string(), answer.hash_revision.to_string()]
        };
        let rows = self.0.iter().map(row).collect();
        Table { columns: &["endpoint", "hash", "hash revision"], rows }
    }
}

struct Statuses(Vec<(Endpoint, StatusResponse)>);

impl Printable for Statuses {
    fn simple(&self, _: Style, out: Out<'_>) -> io::Result<()> {
        self.rows().print_lines(out)
    }

    fn json(&self, _: Style) -> Option<String> {
        let object = |(endpoint, answer): &(Endpoint, StatusResponse)| {
            let name = go::json(&endpoint.to_string());
            Object::default().field("Endpoint", name).field("Status", json_of(answer)).finish()
        };
        Some(nullable(&self.0.iter().map(object).collect::<Vec<_>>()))
    }

    fn fields(&self, fields: Fields) -> Option<Fields> {
        Some(fields.each(&self.0, |fields, (endpoint, answer)| {
            let downgrade = answer.downgrade_info.clone().unwrap_or_default();
            fields
                .header(answer.header.as_ref())
                .quoted("Version", &answer.version)
                .quoted("StorageVersion", &answer.storage_version)
                .field("DBSize", answer.db_size)
                .field("DBSizeInUse", answer.db_size_in_use)
                .field("DBSizeQuota", answer.db_size_quota)
                .field("Leader", answer.leader)
                .field("IsLearner", answer.is_learner)
                .field("RaftIndex", answer.raft_index)
                .field("RaftAppliedIndex", answer.raft_applied_index)
                .field("Errors", format_args!("[{}]", answer.errors.join(" ")))
                .quoted("Endpoint", endpoint.to_string())
                .quoted("DowngradeTargetVersion", &downgrade.target_version)
                .field("DowngradeEnabled", downgrade.enabled)
                .gap()
        }))
    }

    fn table(&self) -> Option<Table> {
        Some(self.rows())
    }
}

const STATUS_COLUMNS: [&str; 16] = [
    "endpoint",
    "ID",
    "version",
    "storage version",
    "db size",
    "in use",
    "percentage not in use",
    "quota",
    "is leader",
    "is learner",
    "raft term",
    "raft index",
    "raft applied index",
    "errors",
    "downgrade target version",
    "downgrade enabled",
];

impl Statuses {
    fn rows(&self) -> Table {
        Table { columns: &STATUS_COLUMNS, rows: self.0.iter().map(status_row).collect() }
    }
}

fn status_row((endpoint, answer): &(Endpoint, StatusResponse)) -> Vec<String> {
    let id = header(answer.header.as_ref()).member_id;
    let size = |bytes: i64| go::humanize(u64::try_from(bytes).unwrap_or_default());
    // A database of size zero has no unused space.
    let used = (answer.db_size_in_use.saturating_mul(100)).checked_div(answer.db_size);
    let downgrade = answer.downgrade_info.clone().unwrap_or_default();
    vec![
        endpoint.to_string(),
        format!("{id:x}"),
        answer.version.clone(),
        answer.storage_version.clone(),
        size(answer.db_size),
        size(answer.db_size_in_use),
        format!("{}%", 100 - used.unwrap_or(100)),
        size(answer.db_size_quota),
        (answer.leader == id).to_string(),
        answer.is_learner.to_string(),
        answer.raft_term.to_string(),
        answer.raft_index.to_string(),
        answer.raft_applied_index.to_string(),
        answer.errors.join(", "),
        downgrade.target_version,
        downgrade.enabled.to_string(),
    ]
}

#[cfg(test)]
mod tests {
    use quorra_net::proto::{DowngradeInfo, ResponseHeader};

    use super::super::print::Form;
    use super::*;

    /// An answer recorded from etcd 3.7.4, and what its etcdctl printed of it.
    #[test]
    fn a_recorded_status_prints_in_every_form() {
        let id = 3_211_106_759_432_434_375;
        let header = ResponseHeader { cluster_id: 7, member_id: id, revision: 2, raft_term: 2 };
        let status = StatusResponse {
            header: Some(header),
            version: "3.7.4".into(),
            db_size: 20_480,
            leader: id,
            raft_index: 5,
            raft_term: 2,
            raft_applied_index: 5,
            errors: Vec::new(),
            db_size_in_use: 16_384,
            is_learner: false,
            storage_version: "3.7.0".into(),
            db_size_quota: 2_147_483_648,
            downgrade_info: Some(DowngradeInfo::default()),
        };
        let endpoint = Endpoint::parse("127.0.0.1:34379", "http").expect("an endpoint");
        let statuses = Statuses(vec![(endpoint, status)]);
        let printed = |form| {
            let style = Style { form, hexadecimal: false, values_only: false };
            let mut out = Vec::new();
            style.print(&statuses, &mut out).expect("the form is supported");
            String::from_utf8(out).expect("text")
        };
        assert_eq!(
            printed(Form::Simple),
            "127.0.0.1:34379, 2c902495a3d372c7, 3.7.4, 3.7.0, 20 kB, 16 kB, 20%, 2.1 GB, true, \
             false, 2, 5, 5, , , false\n"
        );
        assert_eq!(
            printed(Form::Json),
            concat!(
                r#"[{"Endpoint":"127.0.0.1:34379","Status":{"header":{"cluster_id":7,"member_id":"#,
                r#"3211106759432434375,"revision":2,"raft_term":2},"version":"3.7.4","dbSize":"#,
                r#"20480,"leader":3211106759432434375,"raftIndex":5,"raftTerm":2,"#,
                r#""raftAppliedIndex":5,"dbSizeInUse":16384,"storageVersion":"3.7.0","#,
                r#""dbSizeQuota":2147483648,"downgradeInfo":{}}}]"#,
                "\n"
            )
        );
        assert_eq!(
            printed(Form::Fields),
            "\"ClusterID\" : 7\n\"MemberID\" : 3211106759432434375\n\"Revision\" : 2\n\
             \"RaftTerm\" : 2\n\"Version\" : \"3.7.4\"\n\"StorageVersion\" : \"3.7.0\"\n\
             \"DBSize\" : 20480\n\"DBSizeInUse\" : 16384\n\"DBSizeQuota\" : 2147483648\n\
             \"Leader\" : 3211106759432434375\n\"IsLearner\" : false\n\"RaftIndex\" : 5\n\
             \"RaftAppliedIndex\" : 5\n\"Errors\" : []\n\"Endpoint\" : \"127.0.0.1:34379\"\n\
             \"DowngradeTargetVersion\" : \"\"\n\"DowngradeEnabled\" : false\n\n"
        );
    }
}
