//! Misbehaving clients: they send garbage, partial requests, one byte at a time or nothing, or they
//! impersonate a peer.
//!
//! Their responses are not checked. Members only have to survive and keep serving other clients.

use bytes::{BufMut, Bytes, BytesMut};
use quorra_net::host::Listener;

use super::{Actor, HostWorld};
use crate::chance::Chance;
use crate::disturbances::Cause;
use crate::wires::{Read, WireId, Written};
use crate::world::World;

/// A misbehaving client: the bytes that it still has to send, and whether it sends them one at a time.
#[derive(Debug, Default)]
pub(super) struct Hostile {
    line: Option<(WireId, Bytes)>,
    slow: bool,
    /// Whether the client reads responses.
    listens: bool,
}

const BEGINNINGS: [&[u8]; 7] = [
    b"GET /v2/keys/?recursive=true HTTP/1.1\r\nHost: m\r\n\r\n",
    b"PUT /v2/keys/dir1/x HTTP/1.1\r\nHost: m\r\nContent-Length: 1000000\r\n\r\nvalue=",
    b"GET /v2/keys/?wait=true&stream=true&recursive=true HTTP/1.1\r\nHost: m\r\n\r\n",
    b"POST /v3/kv/range HTTP/1.1\r\nHost: m\r\nTransfer-Encoding: chunked\r\n\r\nffffffffff\r\n",
    b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0",
    b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\0\x04\x08\0\0\0\0\0\x7f\xff\xff\xff",
    b"",
];

/// Generates bytes that start like valid HTTP and continue with garbage.
fn script(chance: &mut Chance) -> Bytes {
    let mut bytes = BytesMut::from(BEGINNINGS[chance.index(BEGINNINGS.len())]);
    let repeats = chance.pick(&[0, 0, 1, 30]);
    let beginning = bytes.clone();
    (0..repeats).for_each(|_| bytes.extend_from_slice(&beginning));
    if chance.per_mille(500) {
        let cut = chance.index(bytes.len() + 1);
        bytes.truncate(cut);
    }
    for _ in 0..chance.pick(&[0, 1, 10, 300]) {
        match chance.between(0, 3) {
            // Both HTTP/2 frames and peer frames start with a length.
            0 => bytes.put_slice(&[0, 0, 8, chance.between(0, 12) as u8, 5, 0, 0, 0, 1]),
            1 => bytes.put_u64(chance.bits()),
            2 => bytes.put_slice(b"X-Field: value\r\n"),
            _ => bytes.put_u8(chance.bits() as u8),
        }
    }
    bytes.freeze()
}

impl HostWorld {
    fn hostile(&mut self, actor: usize) -> &mut Hostile {
        match &mut self.actors[actor] {
            Actor::Hostile(hostile) => hostile,
            _ => unreachable!("actors keep their kind"),
        }
    }

    pub(super) fn on_hostile(&mut self, actor: usize) {
        if !self.fleet.troubled {
            return;
        }
        if self.hostile(actor).line.is_none() {
            let seat = self.fleet.chance.index(self.fleet.machines.len());
            let peer = self.fleet.chance.per_mille(300);
            let listener = if peer { Listener::Peer } else { Listener::Client };
            self.fleet.disturb(Cause::HostileClient, seat);
            let wire = self.call_up(actor, seat, listener);
            let forges = peer && self.fleet.chance.per_mille(500);
            let forged = if forges { self.forge(seat) } else { None };
            let script = forged.unwrap_or_else(|| script(&mut self.fleet.chance));
            let (slow, listens) =
                (self.fleet.chance.per_mille(300), self.fleet.chance.per_mille(500));
            *self.hostile(actor) = Hostile { line: Some((wire, script)), slow, listens };
        } else if self.fleet.chance.per_mille(100) {
            self.drop_hostile(actor);
        }
        self.spoil(actor);
        let next = self.fleet.now + self.fleet.chance.between(1_000_000, 300_000_000);
        self.wait(actor, next);
    }

    pub(super) fn on_hostile_wire(&mut self, actor: usize, wire: WireId) {
        if self.hostile(actor).line.as_ref().is_some_and(|(known, _)| *known == wire) {
            let slow = self.hostile(actor).slow;
            if !slow {
                self.spoil(actor);
            }
        }
    }

    /// Sends the next part of the client's script, and discards any response that the client reads.
    fn spoil(&mut self, actor: usize) {
        let Actor::Hostile(hostile) = &mut self.actors[actor] else { return };
        let Some((wire, script)) = &mut hostile.line else { return };
        let most = if hostile.slow { 1 } else { script.len() };
        let piece = script.slice(..most.min(script.len()));
        let mut broken = false;
        match self.fleet.wires.write(*wire, 0, &piece) {
            Written::Taken(count) => drop(script.split_to(count)),
            Written::Blocked => {}
            Written::Broken => broken = true,
        }
        if hostile.listens {
            let read = self.fleet.wires.read(*wire, 0, 64 << 10);
            broken |= matches!(read, Read::End | Read::Broken);
        }
        if broken {
            self.drop_hostile(actor);
        }
    }

    /// Ends the client's connection: silently, with a reset, or with an orderly close.
    pub(super) fn drop_hostile(&mut self, actor: usize) {
        let Some((wire, _)) = self.hostile(actor).line.take() else { return };
        match self.fleet.chance.between(0, 2) {
            0 => self.fleet.wires.vanish(wire, 0),
            1 => self.fleet.wires.reset(wire, 0),
            _ => self.fleet.wires.close(wire, 0),
        }
    }
}
