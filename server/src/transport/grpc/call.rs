//! One gRPC call: its request stream, response stream and status.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use h2::client::ResponseFuture;
use h2::{RecvStream, SendStream};
use http::HeaderMap;
use prost::Message;
use quorra_net::grpc::{Code, MessageReader, Status, is_content_type, put_prefix};

use super::activity::{Activity, Received};
use super::throttle::Throttle;

/// A call in progress. Dropping it cancels the call.
#[derive(Debug)]
pub struct Call {
    out: SendStream<Bytes>,
    incoming: Incoming,
    reader: MessageReader,
    messages: VecDeque<Bytes>,
    message_bytes_max: usize,
    /// While a call holds this reference, its connection counts as in use and sends keepalive pings.
    activity: Arc<Activity>,
    throttle: Option<Box<Throttle>>,
    received_bytes: u64,
    is_unary: bool,
}

/// The state of the response.
#[derive(Debug)]
enum Incoming {
    /// Waiting for the headers, which many servers send only with the first message.
    Awaited(ResponseFuture),
    /// Receiving messages.
    Body(RecvStream),
    /// Finished with this status.
    Ended(Result<(), Status>),
}

impl Call {
    pub(super) fn new(
        answer: ResponseFuture,
        out: SendStream<Bytes>,
        message_bytes_max: usize,
        activity: Arc<Activity>,
    ) -> Self {
        Self {
            out,
            incoming: Incoming::Awaited(answer),
            reader: MessageReader::default(),
            messages: VecDeque::new(),
            message_bytes_max,
            activity,
            throttle: None,
            received_bytes: 0,
            is_unary: false,
        }
    }

    /// Keeps this call's response from delaying other calls on a slow link.
    pub(crate) fn throttle(&mut self) {
        self.throttle = Some(Box::new(Throttle::new(Instant::now())));
    }

    /// How many bytes of the response have been read, including those of an incomplete message.
    pub(crate) fn received_bytes(&self) -> u64 {
        self.received_bytes
    }

    /// What this call's connection has received, for all calls.
    pub(crate) fn received_by_connection(&self) -> Received {
        self.activity.received()
    }

    /// Sends a message, and closes the request stream if `last`. Data beyond the flow-control window is
    /// buffered.
    ///
    /// # Errors
    /// The call is over: [`Call::next`] says why.
    pub fn send(&mut self, message: &impl Message, last: bool) -> Result<(), Status> {
        let mut bytes = BytesMut::new();
        put_prefix(&mut bytes, message.encoded_len());
        message.encode(&mut bytes).expect("a buffer grows as it must");
        self.out.send_data(bytes.freeze(), last).map_err(lost)
    }

    /// Waits for the next message. Returns `None` once the call has ended successfully. Cancel-safe.
    ///
    /// # Errors
    /// The call has failed.
    pub async fn next<A: Message + Default>(&mut self) -> Result<Option<A>, Status> {
        let Some(message) = self.next_bytes().await? else { return Ok(None) };
        let wrong =
            |error| Status::new(Code::Internal, format!("grpc: error unmarshalling: {error}"));
        A::decode(message).map(Some).map_err(wrong)
    }

    /// Waits for the only message that the server sends.
    ///
    /// # Errors
    /// If the call fails, or ends without a message.
    pub async fn only<A: Message + Default>(&mut self) -> Result<A, Status> {
        self.is_unary = true;
        let message = self.next().await?;
        // The status is in the trailers, after the message.
        while self.next_bytes().await?.is_some() {}
        message.ok_or_else(|| Status::new(Code::Internal, "the response has no message"))
    }

    async fn next_bytes(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(message) = self.messages.pop_front() {
                return Ok(Some(message));
            }
            self.incoming = match &mut self.incoming {
                Incoming::Awaited(answer) => match answer.await {
                    Ok(answer) => begun(answer),
                    Err(error) => Incoming::Ended(Err(lost(error))),
                },
                Incoming::Body(body) => match body.data().await {
                    Some(Ok(bytes)) => {
                        self.received_bytes += bytes.len() as u64;
                        if self.is_unary {
                            self.activity.on_unary_data(bytes.len() as u64);
                        }
                        let capacity = match &mut self.throttle {
                            Some(throttle) => throttle.on_data(Instant::now(), bytes.len()),
                            None => bytes.len(),
                        };
                        // Release zero too, because only this makes h2 check whether a window update is due.
                        // It fails only if the call has ended, which the next read reports.
                        let _over = body.flow_control().release_capacity(capacity);
                        let messages = &mut self.messages;
                        let read = |message| messages.push_back(message);
                        match self.reader.read(&bytes, self.message_bytes_max, read) {
                            Ok(()) => continue,
                            Err(refusal) => Incoming::Ended(Err(refusal.into())),
                        }
                    }
                    Some(Err(error)) => Incoming::Ended(Err(lost(error))),
                    None => Incoming::Ended(match body.trailers().await {
                        Ok(trailers) => status(&trailers.unwrap_or_default()),
                        Err(error) => Err(lost(error)),
                    }),
                },
                Incoming::Ended(status) => return status.clone().map(|()| None),
            };
        }
    }
}

/// Handles the response headers. A trailers-only response already contains the status.
fn begun(answer: http::Response<RecvStream>) -> Incoming {
    let (head, body) = answer.into_parts();
    let content_type = head.headers.get("content-type").map(http::HeaderValue::as_bytes);
    if head.status != 200 || !content_type.is_some_and(is_content_type) {
        let text = format!("unexpected HTTP status code received from server: {}", head.status);
        return Incoming::Ended(Err(Status::new(Code::Unknown, text)));
    }
    match head.headers.contains_key("grpc-status") {
        true => Incoming::Ended(status(&head.headers)),
        false => Incoming::Body(body),
    }
}

fn status(fields: &HeaderMap) -> Result<(), Status> {
    let value = |name| fields.get(name).map(http::HeaderValue::as_bytes).unwrap_or_default();
    match fields.contains_key("grpc-status") {
        true => Status::read(value("grpc-status"), value("grpc-message")),
        false => Err(Status::new(Code::Internal, "server closed the stream without a status")),
    }
}

/// The status for a lost connection or a reset stream.
fn lost(error: h2::Error) -> Status {
    let code = match error.reason() {
        Some(h2::Reason::CANCEL) => Code::Canceled,
        _ => Code::Unavailable,
    };
    Status::new(code, format!("error reading from server: {error}"))
}
