//! A response as a client receives it, and its comparison with what the models allow.
//!
//! Responses are compared as whole values, so a new field is compared too. These are the exceptions:
//!
//! | field | check | reason |
//! | --- | --- | --- |
//! | `header.revision` of a grant, keep-alive, lease query, hash, or watch response without events | was current during the call | It is read when the response is written. |
//! | `LeaseTimeToLiveResponse.TTL`, the order of `leases`, v2's `ttl` in a read | within bounds | The client does not know when the member read its clock. |
//! | `X-Raft-Index` | within bounds | Entries are committed while the call is open. |
//! | `Event.prev_kv` | may be absent after a compaction | It is looked up when the event is sent. |
//! | The number of keys in a `RangeStream` message | at most etcd's | It depends on flow control. |
//! | Where a page of `Children` or `Find` ends | no row is lost | Deleted keys count as visited until a compaction. |
//! | Versions in `History` that are compacted or being deleted | may be absent | Both take several steps. |
//! | A denial for the keys of a lease | may count keys that are being deleted | A delete runs in steps. |
//! | The order of v2's `nodes` without `sorted` | none | etcd leaves it open. |
//! | HTTP headers other than `Content-Type`, `X-Etcd-*` and `X-Raft-*`; the gateway's headers and error status | none | They do not depend on the state, and `conformance/` compares them with etcd's. |

use std::fmt::Debug;

use bytes::BytesMut;
use quorra_net::json;
use quorra_net::proto::Declared;
use serde_json::Value;

use super::validation::Failure;
use crate::check::{Verdict, Violation, require};
use crate::http::talk::{Fields, field, take_message};

/// A message, or a gRPC status code and its text.
pub(super) type Received<M> = Result<M, (u64, String)>;

#[derive(Clone, Default)]
pub(super) struct Response {
    pub(super) status: u16,
    /// Headers and trailers.
    pub(super) fields: Fields,
    pub(super) body: BytesMut,
    /// The response headers already report an error, before any message.
    pub(super) fails_at_once: bool,
}

impl Response {
    /// Takes the gRPC messages that are complete.
    pub(super) fn messages<M: Declared + Default>(&mut self) -> Result<Vec<M>, Violation> {
        let decode = |bytes: bytes::Bytes| {
            let message = M::decode(bytes.clone()).map_err(malformed)?;
            require(message.encoded_len() == bytes.len(), || {
                format!("{message:?} comes with undeclared or redundant fields")
            })?;
            Ok(message)
        };
        std::iter::from_fn(|| take_message(&mut self.body)).map(decode).collect()
    }

    /// The gRPC status, unless it is OK.
    pub(super) fn failure(&self) -> Result<Option<(u64, String)>, Violation> {
        let text = |name| field(&self.fields, name).unwrap_or_default();
        let code = text("grpc-status").parse().map_err(malformed)?;
        Ok((code != 0).then(|| (code, text("grpc-message").into())))
    }

    /// The error of a call that has ended, from gRPC or from the gateway.
    pub(super) fn error(&self) -> Option<(u64, String)> {
        if self.status < 400 {
            return self.failure().ok().flatten();
        }
        let error: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        let text = error["message"].as_str().unwrap_or_default();
        Some((error["code"].as_u64().unwrap_or(0), text.into()))
    }

    /// Whether it is an error with this text, in either API.
    pub(super) fn has_error(&self, text: &str) -> bool {
        match self.status {
            ..400 => field(&self.fields, "grpc-message").is_some_and(|it| it.contains(text)),
            _ => String::from_utf8_lossy(&self.body).contains(text),
        }
    }

    pub(super) fn number(&self, name: &str) -> Option<u64> {
        field(&self.fields, name)?.parse().ok()
    }

    /// The result of a unary call, from gRPC or from the gateway.
    pub(super) fn unary<M: Declared + Default>(&mut self) -> Result<Received<M>, Violation> {
        if field(&self.fields, "content-type") == Some("application/grpc") {
            let (mut messages, failure) = (self.messages()?, self.failure()?);
            let is_complete =
                self.body.is_empty() && messages.len() == usize::from(failure.is_none());
            require(self.status == 200 && is_complete, || {
                format!("{messages:?} ends with {failure:?}")
            })?;
            return Ok(messages.pop().ok_or_else(|| failure.unwrap_or_default()));
        }
        if self.status == 200 {
            return json::read(&self.body).map(Ok).map_err(malformed);
        }
        Ok(Err(self.error().unwrap_or_default()))
    }
}

fn malformed(error: impl Debug) -> Violation {
    Violation(format!("the response is malformed: {error:?}"))
}

pub(super) fn owned((code, text): Failure) -> (u64, String) {
    (code, text.into())
}

/// Fails unless `received` is one of `allowed`, and then shows where it differs from the most similar one.
pub(super) fn one_of<T: Debug + PartialEq>(
    received: &T,
    allowed: impl IntoIterator<Item = T>,
) -> Verdict {
    let mut others = Vec::new();
    for candidate in allowed {
        if candidate == *received {
            return Ok(());
        }
        others.push(candidate);
    }
    let received = format!("{received:?}");
    let common =
        |other: &String| received.chars().zip(other.chars()).take_while(|(a, b)| a == b).count();
    let closest = others.iter().map(|it| format!("{it:?}")).max_by_key(common).unwrap_or_default();
    let part = |text: &str| {
        String::from_iter(text.chars().skip(common(&closest).saturating_sub(100)).take(240))
    };
    Err(Violation(format!(
        "it has ...{}, but the model gives ...{}",
        part(&received),
        part(&closest)
    )))
}
