//! `catalog drain` and `catalog resume`. Each reads the keys of a service instance, and changes them in one
//! transaction unless they have changed meanwhile.
//!
//! An instance has up to three keys: its *record* while it should get traffic, its *status* while it runs
//! without a record, and its *drain key* from `drain` until `resume`.

use std::io::Write;

use clap::Command;
use quorra_net::catalog::{self, Address, Keys, Record, State, Status};
use quorra_net::proto::{
    KeyValue, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, RequestOp, TxnRequest,
};
use tokio::time::timeout;

use super::requests::{RequestError, commit, pause, read_key, read_prefix};
use crate::bulk_txn;
use crate::failure::Outcome;
use crate::flags::{Flags, verb};
use crate::v3::client::{Client, Kind, wait};
use crate::v3::options::{invalid, text};
use crate::v3::report::log;
use crate::v3::revision_reader::{RevisionReader, request};
use crate::v3::{ERROR, failed};

const ATTEMPTS_MAX: usize = 10;

#[derive(Debug, thiserror::Error)]
enum DrainError {
    #[error("it is not registered. To see the instances, run: quorractl catalog list --all")]
    Unknown,
    #[error(
        "it would ignore the drain key. It was registered by quorractl 0.4.0 or another program, or \
         its user cannot read that key. Give that user read and write permission on the prefix {0}, \
         and register it again with this version"
    )]
    NotDrainable(String),
    #[error("permission denied. You need read and write permission on the prefixes {0} and {1}")]
    Denied(String, String),
    #[error("its keys keep changing. Try again")]
    Contended,
    #[error(transparent)]
    Request(#[from] RequestError),
}

pub(super) fn commands() -> [Command; 2] {
    let drain = verb("catalog drain", "Take an instance out of service.", "NAME HOST:PORT")
        .arg(text("reason", "TEXT", "A note that catalog list --all and the dashboard show."))
        .after_help("The instance keeps running, and stays drained when it restarts.");
    let resume = verb("catalog resume", "End the drain of an instance.", "NAME HOST:PORT")
        .after_help("It is listed again as soon as it runs and its checks pass.");
    [drain, resume]
}

pub(super) fn run(verb: &str, flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let [name, address] = flags.arguments()[..] else {
        return Err(invalid(format!("catalog {verb} needs NAME and HOST:PORT")));
    };
    let (root, address) = (super::prefix(flags)?, address.parse().map_err(invalid)?);
    let target = Target {
        keys: Keys::new(root, name, &address).map_err(invalid)?,
        prefix: catalog::service_prefix(root, name).map_err(invalid)?,
        address,
        client: Client::open(flags, out)?,
    };
    let title = format!("{name} at {}", target.address);
    let result = match verb {
        "drain" => wait(target.drain(flags.text("reason"))).map(|()| format!("Drained {title}.")),
        _ => {
            wait(target.change(|found| target.plan_resume(found))).map(|found| match found.drain {
                Some(_) => format!("Resumed {title}."),
                None => format!("{title} is not drained."),
            })
        }
    };
    let error = match result {
        Ok(line) => return Ok(writeln!(out, "{line}")?),
        Err(DrainError::Request(error)) if error.is_denial() => {
            DrainError::Denied(target.prefix.clone(), catalog::health_key(&target.prefix))
        }
        Err(error) => error,
    };
    Err(failed(ERROR, format!("cannot {verb} {title}: {error}")))
}

struct Target {
    client: Client,
    address: Address,
    keys: Keys,
    /// The key prefix of the service's records.
    prefix: String,
}

/// The keys of the instance at one revision.
struct Found {
    record: Option<KeyValue>,
    status: Option<KeyValue>,
    drain: Option<KeyValue>,
    /// Another program has listed the address under a key of its own.
    has_other_record: bool,
    /// The service has no other record.
    is_alone: bool,
}

fn write(key: &str, value: Option<String>, lease: i64) -> RequestOp {
    bulk_txn::write(key.to_owned().into(), value.map(Into::into), lease)
}

fn status_of(pair: Option<&KeyValue>) -> Option<Status> {
    Status::decode(&pair?.value).ok()
}

impl Target {
    async fn drain(&self, reason: Option<&str>) -> Result<(), DrainError> {
        let found = self.change(|found| self.plan_drain(found, reason)).await?;
        if found.is_alone && found.record.is_some() {
            log(format_args!(
                "Warning: this was the last passing instance. config render --watch keeps it if it \
                 has version 0.4.0, or cannot read {}",
                catalog::health_key(&self.prefix)
            ));
        }
        if let Some(record) = found.record.filter(|it| !self.keys.is_http_lease(it.lease))
            && timeout(self.client.command_timeout(), self.revoked(record.lease)).await.is_err()
        {
            log(
                "Warning: the record is removed, but catalog register has not reacted yet. Its keys \
                 of --also remain until it does, or until its lease expires.",
            );
        }
        Ok(())
    }

    async fn revoked(&self, id: i64) {
        let query = LeaseTimeToLiveRequest { id, keys: false };
        loop {
            pause(0).await;
            let sent =
                request(&self.client, "etcdserverpb.Lease/LeaseTimeToLive", &query, Kind::Read);
            if matches!(sent.await, Ok(LeaseTimeToLiveResponse { ttl: ..0, .. })) {
                return;
            }
        }
    }

    fn plan_drain(
        &self,
        found: &Found,
        reason: Option<&str>,
    ) -> Result<Vec<RequestOp>, DrainError> {
        let record = found.record.as_ref().and_then(|it| Record::decode(&it.value).ok());
        if found.has_other_record || record.as_ref().is_some_and(|it| !it.is_drainable) {
            return Err(DrainError::NotDrainable(catalog::health_key(&self.prefix)));
        }
        let earlier = status_of(found.drain.as_ref());
        let status = status_of(found.status.as_ref()).or_else(|| earlier.clone());
        let metadata = record.map(|it| it.metadata).or_else(|| Some(status?.metadata));
        let metadata = metadata.ok_or(DrainError::Unknown)?;
        let value = |state, reason| {
            Some(Status::new(self.address.clone(), state, reason, metadata.clone()).encode())
        };
        let reason = reason.or_else(|| Some(&earlier.as_ref()?.reason)).unwrap_or_default();
        let Keys { record, status, drain, .. } = &self.keys;
        let mut writes =
            vec![write(drain, value(State::Drained, reason), 0), write(record, None, 0)];
        if let Some(record) = found.record.as_ref().filter(|it| self.keys.is_http_lease(it.lease)) {
            writes.push(write(status, value(State::Passing, ""), record.lease));
        }
        Ok(writes)
    }

    fn plan_resume(&self, found: &Found) -> Result<Vec<RequestOp>, DrainError> {
        if found.drain.is_none() {
            let is_known =
                found.record.is_some() || found.status.is_some() || found.has_other_record;
            return if is_known { Ok(Vec::new()) } else { Err(DrainError::Unknown) };
        }
        let mut writes = vec![write(&self.keys.drain, None, 0)];
        if let (None, Some(pair)) = (&found.record, &found.status)
            && self.keys.is_http_lease(pair.lease)
            && let Some(status) = status_of(Some(pair))
        {
            let mut record = Record::new(self.address.clone(), status.metadata);
            record.is_drainable = true;
            writes.push(write(&self.keys.record, record.encode().ok(), pair.lease));
            writes.push(write(&self.keys.status, None, 0));
        }
        Ok(writes)
    }

    /// Returns the keys as they were before the change.
    async fn change(
        &self,
        plan: impl Fn(&Found) -> Result<Vec<RequestOp>, DrainError>,
    ) -> Result<Found, DrainError> {
        let Keys { record, status, drain, .. } = &self.keys;
        for _ in 0..ATTEMPTS_MAX {
            let found = self.read().await?;
            let read = [(record, &found.record), (status, &found.status), (drain, &found.drain)];
            let compare = Vec::from(read.map(|(key, pair)| {
                bulk_txn::key_at(key.clone().into(), pair.as_ref().map_or(0, |it| it.mod_revision))
            }));
            if commit(&self.client, TxnRequest { compare, ..bulk_txn::all(plan(&found)?) }).await? {
                return Ok(found);
            }
            pause(0).await;
        }
        Err(DrainError::Contended)
    }

    async fn read(&self) -> Result<Found, RequestError> {
        let mut reader = RevisionReader::new(&self.client, None);
        let mut records = read_prefix(&mut reader, &self.prefix).await?;
        let record = records.extract_if(.., |it| it.key == self.keys.record).next();
        let mut others = records.iter().filter_map(|it| Record::decode(&it.value).ok());
        Ok(Found {
            record,
            is_alone: others.clone().next().is_none(),
            status: read_key(&mut reader, &self.keys.status).await?,
            drain: read_key(&mut reader, &self.keys.drain).await?,
            has_other_record: others.any(|it| it.address == self.address),
        })
    }
}
