//! The connection of a client that reads one response at a time, as lines or as gRPC messages.
//!
//! An actor is a simulated client of any kind.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

use super::{Actor, HostWorld};
use crate::check::{Verdict, Violation};
use crate::coverage::Coverage;
use crate::http::habits::Habits;
use crate::http::http1;
use crate::http::protocol::{Exchanged, Talk};
use crate::http::talk::{Call, Fields, Heard, Token, field, take_message};
use crate::wires::{WireId, Wires};

/// A client connection that splits response bodies into lines or gRPC messages.
#[derive(Debug)]
pub(super) struct Ear {
    pub(super) wire: WireId,
    /// When it last received a part of a response.
    pub(super) heard_at: u64,
    talk: Talk,
    /// The header fields of the current response.
    head: Fields,
    partial: BytesMut,
    heard: VecDeque<Told>,
}

/// What a client receives on an `Ear`.
#[derive(Debug)]
pub(super) enum Told {
    /// The status and header fields of a response.
    Head(u16, Fields),
    /// A line of the body, or a gRPC message.
    Line(Vec<u8>),
    /// The response is complete. Holds its trailers, or its header fields if it has no trailers.
    End(Fields),
    /// The connection has ended, or the stream was reset.
    Over,
}

impl Ear {
    pub(super) fn new(wire: WireId) -> Self {
        let talk = Talk::Http1(http1::Talk::default());
        Self {
            wire,
            heard_at: 0,
            talk,
            head: Vec::new(),
            partial: BytesMut::new(),
            heard: VecDeque::new(),
        }
    }

    pub(super) fn over_http2(wire: WireId, habits: Habits) -> Self {
        Self { talk: Talk::http2(habits), ..Self::new(wire) }
    }

    /// Begins a gRPC call whose messages follow by [`Self::say`].
    pub(super) fn open(&mut self, token: Token, call: &Call) {
        if let Talk::Http2(talk) = &mut self.talk {
            talk.open(token, call);
        }
    }

    pub(super) fn say(&mut self, token: Token, message: &[u8]) {
        if let Talk::Http2(talk) = &mut self.talk {
            talk.say(token, message);
        }
    }

    /// Cancels the call, and discards the buffered part of its response.
    pub(super) fn cancel(&mut self, token: Token) {
        self.talk.cancel(token);
        self.partial.clear();
        self.heard.clear();
    }

    /// Queues a request behind those already sent.
    pub(super) fn ask(&mut self, token: Token, call: &Call) {
        self.talk.ask(token, call);
    }

    /// Returns the next part of a response, if one has arrived.
    ///
    /// # Errors
    /// If the member violates the HTTP protocol.
    pub(super) fn next(
        &mut self,
        wires: &mut Wires,
        coverage: &mut Coverage,
    ) -> Result<Option<Told>, Violation> {
        while self.heard.is_empty() {
            match self.talk.exchange(self.wire, wires, coverage)? {
                Exchanged::Heard(parts) => {
                    self.heard_at = wires.now();
                    parts.into_iter().for_each(|part| self.take(part));
                }
                Exchanged::Nothing => return Ok(None),
                Exchanged::Over => return Ok(Some(Told::Over)),
            }
        }
        Ok(self.heard.pop_front())
    }

    fn take(&mut self, part: Heard) {
        match part {
            Heard::Head(_, status, fields) => {
                self.head.clone_from(&fields);
                self.heard.push_back(Told::Head(status, fields));
            }
            Heard::Body(_, bytes) => {
                self.partial.extend_from_slice(&bytes);
                while let Some(part) = self.take_part() {
                    self.heard.push_back(Told::Line(part.into()));
                }
            }
            Heard::End(_, trailers) => {
                let rest = self.partial.split().to_vec();
                self.heard.extend(Some(rest).filter(|rest| !rest.is_empty()).map(Told::Line));
                let fields = if trailers.is_empty() { self.head.clone() } else { trailers };
                self.heard.push_back(Told::End(fields));
            }
            Heard::Cancelled(_) => self.heard.push_back(Told::Over),
            Heard::Last => {}
        }
    }

    fn take_part(&mut self) -> Option<Bytes> {
        if field(&self.head, "content-type").is_some_and(|it| it.starts_with("application/grpc")) {
            return take_message(&mut self.partial);
        }
        let end = self.partial.iter().position(|byte| *byte == b'\n')?;
        Some(self.partial.split_to(end + 1).freeze())
    }
}

impl Actor {
    /// The actor's connection, if it has one of this type.
    fn ear(&mut self) -> Option<&mut Ear> {
        match self {
            Self::Watcher(watcher) => watcher.ear(),
            Self::V3Watcher(watcher) => watcher.ear(),
            Self::Administrator(administrator) => administrator.ear(),
            _ => None,
        }
    }
}

impl HostWorld {
    /// Passes everything that has arrived to the actor's handler.
    pub(super) fn listen(&mut self, actor: usize) -> Verdict {
        while let Some(ear) = self.actors[actor].ear()
            && let Some(told) = ear.next(&mut self.fleet.wires, &mut self.fleet.trace.coverage)?
        {
            match &self.actors[actor] {
                Actor::V3Watcher(_) => self.on_v3_told(actor, told)?,
                Actor::Administrator(_) => self.on_administrator_told(actor, told)?,
                _ => self.on_told(actor, told)?,
            }
        }
        Ok(())
    }

    /// Ends an actor's connection in a randomly chosen way, and returns its name for the trace.
    pub(super) fn disconnect(&mut self, wire: WireId) -> &'static str {
        let how = self.fleet.chance.pick(&["closes", "resets", "vanishes"]);
        match how {
            "closes" => self.fleet.wires.close(wire, 0),
            "resets" => self.fleet.wires.reset(wire, 0),
            _ => self.fleet.wires.vanish(wire, 0),
        }
        how
    }
}
