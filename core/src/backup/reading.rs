//! Reads and checks one piece of a backup: a full backup, or a file of committed entries (a log piece).

use alloc::string::String;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::store::Backoff;
use super::{Fault, Fetch, Piece, Point, log_piece};
use crate::codec::DecodeError;
use crate::limits;
use crate::raft::{Entry, Position};
use crate::store::State;
use crate::store::checkpoint::{Loader, Verifier};
use crate::time::WallTime;

/// The maximum size of a log piece. It is far above the configured size, which the writer checks only after
/// it has added all entries of a WAL read.
const LOG_BYTES_MAX: usize = 4 * limits::UNCOMMITTED_BYTES_MAX;

fn reason(error: DecodeError) -> String {
    error.rule.into()
}

fn damaged(error: DecodeError) -> Fault {
    Fault::Damaged(reason(error))
}

/// Checks a full backup part by part, without keeping its keys and values.
pub(super) struct FullCheck(Verifier);

impl FullCheck {
    pub(super) fn new() -> Self {
        Self(Verifier::new())
    }

    pub(super) fn feed(&mut self, bytes: Bytes) -> Result<(), String> {
        self.0.feed(bytes).map_err(reason)
    }

    pub(super) fn finish(self, piece: &Piece) -> Result<(), Fault> {
        let (at, remains) = self.0.finish().map_err(damaged)?;
        check_name(piece, at, remains.stamp())
    }
}

/// Checks a piece by the code that a restore uses, and returns its size.
pub(super) fn check(piece: &Piece, source: &mut dyn Fetch) -> Result<u64, Fault> {
    if piece.taken().is_none() {
        let (_, entries) = read_log(piece, source)?;
        return Ok(entries.iter().map(|entry| entry.payload.len() as u64).sum());
    }
    let (mut check, mut size) = (FullCheck::new(), 0);
    source.fetch(piece, &mut |bytes| {
        size += bytes.len() as u64;
        check.feed(bytes)
    })?;
    check.finish(piece).map(|()| size)
}

/// Checks pieces, with retries, and returns those that cannot be restored.
pub fn verify_all(pieces: &[Piece], source: &mut dyn Fetch) -> Vec<(Piece, Fault)> {
    let mut backoff = Backoff::default();
    let mut fault = |piece| backoff.run(source, |source| check(piece, source)).err();
    pieces.iter().filter_map(|piece| Some((*piece, fault(piece)?))).collect()
}

/// Loads a full backup, with retries.
pub fn load_full(piece: &Piece, source: &mut dyn Fetch) -> Result<State, Fault> {
    Backoff::default().run(source, |source| read_full(piece, source))
}

pub(super) fn read_full(piece: &Piece, source: &mut dyn Fetch) -> Result<State, Fault> {
    let mut loader = Loader::new(limits::SLICE_KEYS);
    source.fetch(piece, &mut |bytes| loader.feed(bytes).map_err(reason))?;
    let (at, mut state) = loader.finish().map_err(damaged)?;
    check_name(piece, at, state.stamp())?;
    state.finish_work();
    Ok(state)
}

fn check_name(piece: &Piece, at: Position, time: WallTime) -> Result<(), Fault> {
    match piece.end == (Point { index: at.index, term: at.term, time }) {
        true => Ok(()),
        false => Err(Fault::Damaged("its content does not match its name".into())),
    }
}

/// The point that a log piece follows, and its entries.
pub(super) fn read_log(
    piece: &Piece,
    source: &mut dyn Fetch,
) -> Result<(Point, Vec<Entry>), Fault> {
    let mut all = BytesMut::new();
    source.fetch(piece, &mut |bytes| {
        all.extend_from_slice(&bytes);
        if all.len() > LOG_BYTES_MAX { Err("it is too large".into()) } else { Ok(()) }
    })?;
    log_piece::decode(piece, &all.freeze()).map_err(damaged)
}
