//! `catalog list`.

use std::collections::BTreeMap;
use std::io::Write;

use clap::Command;
use quorra_net::catalog::{self, Address, State};
use quorra_net::proto::KeyValue;
use serde::Serialize;

use super::record::{self, Instance};
use super::requests::{RequestError, read_prefix};
use crate::failure::Outcome;
use crate::flags::{Flags, boolean, verb};
use crate::go;
use crate::insight::wants_json;
use crate::v3::client::{Client, wait};
use crate::v3::options::invalid;
use crate::v3::report::{Warnings, log};
use crate::v3::revision_reader::RevisionReader;
use crate::v3::{ERROR, failed};

type Instances = BTreeMap<Address, catalog::Instance>;

#[derive(Serialize)]
struct Described<'a> {
    #[serde(flatten)]
    instance: Instance<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<State>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

pub(super) fn command() -> Command {
    let all = "List failing, starting and drained instances too, each with its state and reason.";
    verb("catalog list", "List the addresses of a service, or all services.", "[NAME]")
        .arg(boolean("all", all))
        .after_help("It fails if there are none. With -w json, it also prints the metadata.")
}

pub(super) fn run(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let (root, is_json, shows_all) =
        (super::prefix(flags)?, wants_json(flags)?, flags.is_set("all"));
    let (name, prefix) = match flags.arguments()[..] {
        [] => (None, root.to_owned()),
        [name] => (Some(name), record::service_prefix(root, name).map_err(invalid)?),
        _ => return Err(invalid("catalog list takes at most one service name")),
    };
    let pairs = wait(read(&Client::open(flags, out)?, &prefix, shows_all));
    let (mut directory, warnings) =
        record::directory(root, &pairs.map_err(|it| failed(ERROR, it))?);
    Warnings::default().set(warnings);
    let mut services = directory.take_services();
    services.retain(|_, instances| {
        instances.retain(|_, it| shows_all || it.state() == State::Passing);
        !instances.is_empty()
    });
    if services.is_empty() {
        let hint = if shows_all { "" } else { ". --all also lists failing and drained ones" };
        return Err(failed(ERROR, format!("no instance is registered under {prefix:?}{hint}")));
    }
    let text = match (name.and_then(|name| services.get(name)), is_json) {
        (Some(instances), true) => go::json(&describe(instances, shows_all)),
        (None, true) => go::json(&BTreeMap::from_iter(
            services.iter().map(|(name, it)| (name, describe(it, shows_all))),
        )),
        _ if shows_all => table(&services),
        (Some(instances), _) => {
            Vec::from_iter(instances.keys().map(ToString::to_string)).join("\n")
        }
        (None, _) => Vec::from_iter(services.into_keys()).join("\n"),
    };
    Ok(writeln!(out, "{text}")?)
}

async fn read(
    client: &Client,
    prefix: &str,
    shows_all: bool,
) -> Result<Vec<KeyValue>, RequestError> {
    let mut reader = RevisionReader::new(client, None);
    let mut pairs = read_prefix(&mut reader, prefix).await?;
    if shows_all {
        let health = catalog::health_key(prefix);
        match read_prefix(&mut reader, &health).await {
            Err(error) if error.is_denial() => log(format_args!(
                "Warning: only passing instances are shown without read permission on {health}"
            )),
            read => pairs.extend(read?),
        }
    }
    Ok(pairs)
}

fn describe(instances: &Instances, shows_all: bool) -> Vec<Described<'_>> {
    Vec::from_iter(instances.iter().map(|(address, it)| Described {
        instance: Instance::new(address, &it.metadata),
        state: shows_all.then(|| it.state()),
        reason: shows_all.then(|| it.reason()),
    }))
}

fn table(services: &BTreeMap<String, Instances>) -> String {
    let mut rows = vec![["SERVICE", "ADDRESS", "STATE", "REASON"].map(String::from)];
    for (name, instances) in services {
        rows.extend(instances.iter().map(|(address, it)| {
            let reason = go::visible(&it.reason());
            [name.clone(), address.to_string(), it.state().name().into(), reason]
        }));
    }
    let [first, second] = [0, 1].map(|at| rows.iter().map(|it| it[at].len()).max().unwrap_or(0));
    let lines = rows.iter().map(|[name, address, state, reason]| {
        format!("{name:first$}  {address:second$}  {state:8}  {reason}").trim_end().to_owned()
    });
    Vec::from_iter(lines).join("\n")
}
