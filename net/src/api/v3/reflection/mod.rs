//! gRPC server reflection, with which tools such as grpcurl discover the API without `.proto` files.
//!
//! It reveals only published schemas, so it needs no authentication. A stream holds one request at
//! a time, whose response is built when there is room.

mod catalog;

use bytes::{Bytes, BytesMut};
use prost::Message;
use quorra_core::replica::Reply;
use quorra_core::time::Instant;

use super::stream::Stream;
use crate::api::{Begun, Exchange, Left, Outcome, View};
use crate::proto::reflection::{ServerReflectionRequest, ServerReflectionResponse};
pub(super) use catalog::Catalog;

#[derive(Debug)]
struct Reflection {
    stream: Stream,
    catalog: &'static Catalog,
    /// The request that awaits its response.
    request: Option<ServerReflectionRequest>,
    /// The client sends no more.
    is_complete: bool,
}

/// Begins a stream.
pub(super) fn begin(stream: Stream, catalog: &'static Catalog) -> Begun {
    let call = Reflection { stream, catalog, request: None, is_complete: false };
    (Outcome::Wait, Some(Box::new(call)))
}

impl Exchange for Reflection {
    fn on_reply(&mut self, _reply: Reply, _view: View<'_>) -> Outcome {
        unreachable!("the replica is asked nothing")
    }

    fn on_message(&mut self, message: Bytes, view: View<'_>) -> Outcome {
        self.stream.count_received(1, &message, view);
        match self.stream.format.read(&message) {
            Ok(request) => self.request = Some(request),
            Err(status) => return self.stream.end(Err(status), view),
        }
        self.stream.speak()
    }

    fn takes_messages(&self) -> bool {
        self.request.is_none()
    }

    fn held_bytes(&self) -> usize {
        self.request.as_ref().map_or(0, Message::encoded_len)
    }

    fn on_end(&mut self, _view: View<'_>) -> Outcome {
        self.is_complete = true;
        self.stream.speak()
    }

    fn on_pull(&mut self, _bytes: usize, view: View<'_>) -> Outcome {
        let Some(request) = self.request.take() else {
            return if self.is_complete { self.stream.end(Ok(()), view) } else { Outcome::Wait };
        };
        let answer = ServerReflectionResponse {
            valid_host: request.host.clone(),
            message_response: Some(self.catalog.answer(request.message_request.as_ref())),
            original_request: Some(request),
        };
        let mut out = BytesMut::new();
        self.stream.put(&mut out, &answer, view);
        Outcome::Data(out.freeze())
    }

    fn on_left(&mut self, _reply: Option<Reply>, view: View<'_>) -> Left {
        self.stream.left(view)
    }

    fn deadline(&self) -> Option<Instant> {
        self.stream.deadline()
    }

    fn on_deadline(&mut self, view: View<'_>) -> Outcome {
        match self.stream.look(view) {
            Ok(()) => Outcome::Wait,
            Err(status) => self.stream.end(Err(status), view),
        }
    }
}
