//! Reads and transactions with one error type, and the pause before they are repeated.

use quorra_net::grpc::Code;
use quorra_net::proto::{KeyValue, TxnRequest, TxnResponse};

use super::policy;
use crate::v3::client::{CallError, Client, Kind};
use crate::v3::revision_reader::{Query, ReadError, RevisionReader, code_of, explain, request};

#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error("{}", explain(.0))]
    Call(CallError),
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl RequestError {
    pub(super) fn code(&self) -> Option<Code> {
        match self {
            Self::Call(error) => code_of(error),
            Self::Read(error) => error.code(),
        }
    }

    pub(super) fn is_denial(&self) -> bool {
        self.code() == Some(Code::PermissionDenied)
    }
}

pub(super) async fn read_key(
    reader: &mut RevisionReader,
    key: &str,
) -> Result<Option<KeyValue>, RequestError> {
    Ok(reader.read(&Query::Key(key.into())).await?.0.pop())
}

pub(super) async fn read_prefix(
    reader: &mut RevisionReader,
    prefix: &str,
) -> Result<Vec<KeyValue>, RequestError> {
    Ok(reader.read(&Query::Prefix(prefix.into())).await?.0)
}

/// Returns whether the comparisons have held.
pub(super) async fn commit(client: &Client, transaction: TxnRequest) -> Result<bool, RequestError> {
    let sent = request::<TxnResponse>(client, "etcdserverpb.KV/Txn", &transaction, Kind::Write);
    Ok(sent.await.map_err(RequestError::Call)?.succeeded)
}

pub(super) async fn pause(failures: u32) {
    tokio::time::sleep(policy::pause(failures, random() as u16)).await;
}

pub(super) fn random() -> u64 {
    getrandom::u64().expect("the kernel provides random numbers")
}
