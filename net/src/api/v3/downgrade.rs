//! `Maintenance/Downgrade`: validates, enables or cancels a downgrade to the previous minor version.

use quorra_core::replica::{Read, Request as ReplicaRequest, Response as Content};
use quorra_core::store::Maintenance;
use quorra_core::store::command::Body;
use quorra_core::store::downgrade::{Change, DowngradeError};

use super::unary::{Context, Next, Unread, ask, unasked};
use crate::grpc::{Code, Status};
use crate::proto::{self, DowngradeAction};

/// The answer is the cluster's version, without its patch level.
pub(super) fn downgrade(
    request: Unread<'_, proto::DowngradeRequest>,
    _: Context<'_>,
) -> Next<proto::DowngradeResponse> {
    let proto::DowngradeRequest { action, version } = request.read()?;
    let change = |change| ReplicaRequest::Write(Body::Downgrade(change));
    let replica_request = match action {
        DowngradeAction::VALIDATE => ReplicaRequest::Read(Read::CheckDowngrade(target(&version)?)),
        DowngradeAction::ENABLE => change(Change::Begin(target(&version)?)),
        DowngradeAction::CANCEL => change(Change::Cancel),
        _ => return Err(Status::new(Code::Unknown, "etcdserver: unknown method")),
    };
    ask(replica_request, |reply, call| {
        let Content::Maintenance(Maintenance::Downgrade(outcome)) = reply? else { unasked() };
        outcome.map_err(refused)?;
        let version = call.view.replica.spoken_version();
        let version = version.rsplit_once('.').map_or(&*version, |(minor, _)| minor).to_string();
        call.answer(proto::DowngradeResponse { header: call.header(), version })
    })
}

fn refused(refusal: DowngradeError) -> Status {
    let (code, text) = match refusal {
        DowngradeError::NoVersion => {
            (Code::FailedPrecondition, "etcdserver: cluster version not found during downgrade")
        }
        DowngradeError::NotBefore => {
            (Code::InvalidArgument, "etcdserver: invalid downgrade target version")
        }
        DowngradeError::UnderWay => {
            (Code::FailedPrecondition, "etcdserver: cluster has a downgrade job in progress")
        }
    };
    Status::new(code, text)
}

/// Parses a version of two or three numbers into its minor release. As in etcd, the patch level and
/// any pre-release or build suffix are ignored.
fn target(text: &str) -> Result<String, Status> {
    let wrong = || {
        let text = "etcdserver: wrong downgrade target version format";
        Status::new(Code::InvalidArgument, text)
    };
    let (rest, build) = text.split_once('+').unwrap_or((text, ""));
    let (numbers, stage) = rest.split_once('-').unwrap_or((rest, ""));
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    if !build.bytes().chain(stage.bytes()).all(is_plain) {
        return Err(wrong());
    }
    let number = |part: &str| {
        let is_number = part.bytes().all(|byte| byte.is_ascii_digit());
        part.parse::<i64>().ok().filter(|_| is_number)
    };
    let parts: Option<Vec<i64>> = numbers.split('.').map(number).collect();
    match parts.as_deref() {
        Some([major, minor] | [major, minor, _]) => Ok(format!("{major}.{minor}.0")),
        _ => Err(wrong()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_read_as_etcd_reads_them() {
        for good in ["3.6", "3.6.0", "3.6.99", "3.6.0-rc.1", "03.06", "3.6.1+build"] {
            assert_eq!(target(good).as_deref(), Ok("3.6.0"), "{good}");
        }
        for bad in ["", "x", "3", "3.5.0.1", "v3.6", " 3.6", "3.6.x", "-3.6", "3..6", "3.6-a b"] {
            assert!(target(bad).is_err(), "{bad}");
        }
    }
}
