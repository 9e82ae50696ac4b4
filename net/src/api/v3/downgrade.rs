//! `Maintenance/Downgrade`: the way back to the release before.

use bytes::Bytes;
use quorra_core::replica::{Read, Request as Question};
use quorra_core::store::command;
use quorra_core::store::downgrade::{Change, DowngradeError};

use super::format::{Format, framed, message, of_member};
use crate::api::View;
use crate::grpc::{Code, Status};
use crate::http::{Body, Response};
use crate::json;
use crate::proto;

/// `DowngradeRequest.action`
const VALIDATE: i32 = 0;
const ENABLE: i32 = 1;
const CANCEL: i32 = 2;

/// What is asked of the replica.
pub(super) fn question(format: Format, body: &Bytes) -> Result<Question, Status> {
    let request: proto::DowngradeRequest = format.read(body)?;
    Ok(match request.action {
        VALIDATE => Question::Read(Read::CheckDowngrade(target(&request.version)?)),
        ENABLE => {
            Question::Write(command::Body::Downgrade(Change::Begin(target(&request.version)?)))
        }
        CANCEL => Question::Write(command::Body::Downgrade(Change::Cancel)),
        _ => return Err(Status::new(Code::Unknown, "etcdserver: unknown method")),
    })
}

/// The answer: the cluster's version, without its patch level.
pub(super) fn answer(
    format: Format,
    outcome: Result<(), DowngradeError>,
    view: View<'_>,
) -> Result<Response, Status> {
    outcome.map_err(refused)?;
    let version = view.replica.cluster_version().unwrap_or_default();
    let version = version.rsplit_once('.').map_or(version, |(minor, _)| minor);
    let header = of_member(view);
    Ok(match format {
        Format::Grpc => {
            let (header, version) = (message(&header), version.to_string());
            framed(&proto::DowngradeResponse { header, version })
        }
        Format::Json => format.succeeded(Body::Full(json::downgrade(&header, version))),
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

/// The minor release that a text names: two numbers or three, of which the last does not count, and
/// perhaps what comes before a release (as in etcd).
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
