//! Encodes and decodes the messages that members exchange after the handshake.
//!
//! Messages with payloads have their own layout, in which an entry keeps its original checksum. All others
//! are small and are encoded by `control`.

#![cfg_attr(not(test), deny(clippy::indexing_slicing, clippy::panic, clippy::as_conversions))]

use bytes::{Bytes, BytesMut};
use crc32c::crc32c;
use quorra_core::codec::{DecodeError, Reader, Write};
use quorra_core::raft::{self, Entry, EntryKind, Index, SnapshotChunk, SnapshotId, Term};
use quorra_core::replica::{Failure, Message};

use super::codes::{Coded, message as code};
use super::control::{self, Fields};
use super::frame::{self, Frame, Kind};
use crate::statistics::{DiskHang, Vitals};

/// Appends a message as one frame.
pub fn encode(message: Message, out: &mut BytesMut) {
    use raft::Message as Raft;
    match message {
        Message::Forward(command) => frame::put(out, Kind::Forward, |out| out.put_bytes(&command)),
        Message::Refuse { counter, incarnation, failure } => {
            frame::put(out, Kind::Control, |out| {
                control::put(out, &(code::REFUSE, counter, incarnation));
                failure.write(out);
            });
        }
        Message::ForwardInTerm(term, command) => frame::put(out, Kind::ForwardInTerm, |out| {
            out.put_u64(term.0);
            out.put_bytes(&command);
        }),
        Message::RefuseInTerm { term, counter, incarnation, failure } => {
            frame::put(out, Kind::Control, |out| {
                control::put(out, &(code::REFUSE_IN_TERM, term, counter, incarnation));
                failure.write(out);
            });
        }
        Message::Condition(condition) => match condition.is_short {
            Some(is_short) => put_control(out, code::CONDITION, (condition, is_short)),
            None => put_control(out, code::CONDITION, condition),
        },
        Message::Transfer { term, reason } => put_control(out, code::TRANSFER, (term, reason)),
        Message::LeaseTimes(times) => put_control(out, code::LEASE_TIMES, times),
        Message::Report(report) => put_control(out, code::REPORT, report),
        Message::Readiness(readiness) => put_control(out, code::READINESS, readiness),
        Message::Backup(report) => put_control(out, code::BACKUP, report),
        Message::ImportPending => put_control(out, code::IMPORT_PENDING, ()),
        Message::Published(incarnation) => put_control(out, code::PUBLISHED, incarnation),
        Message::LeaseQuestion { number, lease, renews } => {
            put_control(out, code::LEASE_QUESTION, (number, lease, renews));
        }
        Message::LeaseAnswer { number, time } => {
            put_control(out, code::LEASE_ANSWER, (number, time));
        }
        Message::Raft(Raft::Append { term, prev_index, prev_term, commit_index, entries }) => {
            frame::put(out, Kind::Append, |out| {
                [term.0, prev_index.0, prev_term.0, commit_index.0]
                    .into_iter()
                    .for_each(|number| out.put_u64(number));
                put_entries(out, &entries);
            });
        }
        Message::Raft(Raft::Chunk { term, chunk }) => {
            frame::put(out, Kind::Chunk, |out| put_chunk(out, term, &chunk));
        }
        Message::Raft(Raft::RequestVote { term, pre, transfer, last_index, last_term }) => {
            put_control(out, code::REQUEST_VOTE, (term, pre, transfer, last_index, last_term));
        }
        Message::Raft(Raft::Vote { term, pre, granted }) => {
            put_control(out, code::VOTE, (term, pre, granted));
        }
        Message::Raft(Raft::Appended { term, match_index }) => {
            put_control(out, code::APPENDED, (term, match_index));
        }
        Message::Raft(Raft::Rejected { term, prev_index, hint_index, hint_term }) => {
            put_control(out, code::REJECTED, (term, prev_index, hint_index, hint_term));
        }
        Message::Raft(Raft::Heartbeat { term, commit_index, round }) => {
            put_control(out, code::HEARTBEAT, (term, commit_index, round));
        }
        Message::Raft(Raft::HeartbeatAnswer { term, round }) => {
            put_control(out, code::HEARTBEAT_ANSWER, (term, round));
        }
        Message::Raft(Raft::ReadIndex { term, contexts }) => {
            put_control(out, code::READ_INDEX, (term, contexts));
        }
        Message::Raft(Raft::ReadIndexAnswer { term, contexts, index }) => {
            put_control(out, code::READ_INDEX_ANSWER, (term, contexts, index));
        }
        Message::Raft(Raft::ChunkAnswer { term, snapshot, received, installed }) => {
            put_control(out, code::CHUNK_ANSWER, (term, snapshot, received, installed));
        }
        Message::Raft(Raft::TimeoutNow { term }) => put_control(out, code::TIMEOUT_NOW, term),
    }
}

fn put_control(out: &mut BytesMut, code: u32, fields: impl serde::Serialize) {
    frame::put(out, Kind::Control, |out| control::put(out, &(code, fields)));
}

/// The message that a frame carries; none for a ping, and for what a later version has added.
///
/// # Errors
/// If the content is malformed, or the checksum of an entry or chunk does not match.
pub fn decode(frame: Frame) -> Result<Option<Message>, DecodeError> {
    match frame.kind {
        Kind::Ping | Kind::Unknown => Ok(None),
        Kind::Forward => Ok(Some(Message::Forward(frame.content))),
        Kind::ForwardInTerm => {
            let mut reader = Reader::new(frame.content);
            let term = Term(reader.u64()?);
            Ok(Some(Message::ForwardInTerm(term, reader.bytes(reader.remaining())?)))
        }
        Kind::Append => read_append(Reader::new(frame.content)).map(Some),
        Kind::Chunk => read_chunk(Reader::new(frame.content)).map(Some),
        Kind::Control => read_control(&mut Fields(&frame.content)),
        Kind::Hello
        | Kind::Welcome
        | Kind::Refused
        | Kind::Proof
        | Kind::Introduction
        | Kind::Vitals => Err(DecodeError { rule: "a message has an unknown type", offset: 0 }),
    }
}

/// Appends a member's statistics. The fields that version 0.1.0 (format level 1) rejects come last, and only
/// if they are set.
pub(super) fn put_vitals(out: &mut BytesMut, vitals: &Vitals, hang: Option<DiskHang>) {
    frame::put(out, Kind::Vitals, |out| {
        control::put(out, vitals);
        if vitals.memory.is_some() || hang.is_some() {
            control::put(out, &vitals.memory);
        }
        if hang.is_some() {
            control::put(out, &hang);
        }
    });
}

/// The counterpart of [`put_vitals`].
pub(super) fn read_vitals(content: &[u8]) -> Result<(Vitals, Option<DiskHang>), DecodeError> {
    let mut fields = Fields(content);
    let vitals = fields.take()?;
    let memory = if fields.0.is_empty() { None } else { fields.take()? };
    let hang = if fields.0.is_empty() { None } else { fields.take()? };
    Ok((Vitals { memory, ..vitals }, hang))
}

fn read_control(fields: &mut Fields<'_>) -> Result<Option<Message>, DecodeError> {
    Ok(Some(match fields.take()? {
        code::REFUSE => {
            let (counter, incarnation) = fields.take()?;
            Message::Refuse { counter, incarnation, failure: Failure::read(fields)? }
        }
        code::REFUSE_IN_TERM => {
            let (term, counter, incarnation) = fields.take()?;
            Message::RefuseInTerm { term, counter, incarnation, failure: Failure::read(fields)? }
        }
        code::CONDITION => {
            let mut condition: Box<quorra_core::replica::Condition> = fields.take()?;
            condition.is_short = fields.take().ok();
            Message::Condition(condition)
        }
        code::TRANSFER => Message::Transfer { term: fields.take()?, reason: fields.take()? },
        code::LEASE_TIMES => Message::LeaseTimes(fields.take()?),
        code::REPORT => Message::Report(fields.take()?),
        code::BACKUP => Message::Backup(fields.take()?),
        code::READINESS => Message::Readiness(fields.take()?),
        code::IMPORT_PENDING => Message::ImportPending,
        code::PUBLISHED => Message::Published(fields.take()?),
        code::LEASE_QUESTION => {
            let (number, lease, renews) = fields.take()?;
            Message::LeaseQuestion { number, lease, renews }
        }
        code::LEASE_ANSWER => Message::LeaseAnswer { number: fields.take()?, time: fields.take()? },
        code => return Ok(read_raft(code, fields)?.map(Message::Raft)),
    }))
}

fn read_raft(code: u32, fields: &mut Fields<'_>) -> Result<Option<raft::Message>, DecodeError> {
    use raft::Message as Raft;
    Ok(Some(match code {
        code::REQUEST_VOTE => {
            let (term, pre, transfer, last_index, last_term) = fields.take()?;
            Raft::RequestVote { term, pre, transfer, last_index, last_term }
        }
        code::VOTE => {
            let (term, pre, granted) = fields.take()?;
            Raft::Vote { term, pre, granted }
        }
        code::APPENDED => Raft::Appended { term: fields.take()?, match_index: fields.take()? },
        code::REJECTED => {
            let (term, prev_index, hint_index, hint_term) = fields.take()?;
            Raft::Rejected { term, prev_index, hint_index, hint_term }
        }
        code::HEARTBEAT => {
            let (term, commit_index, round) = fields.take()?;
            Raft::Heartbeat { term, commit_index, round }
        }
        code::HEARTBEAT_ANSWER => {
            Raft::HeartbeatAnswer { term: fields.take()?, round: fields.take()? }
        }
        code::READ_INDEX => Raft::ReadIndex { term: fields.take()?, contexts: fields.take()? },
        code::READ_INDEX_ANSWER => {
            let (term, contexts, index) = fields.take()?;
            Raft::ReadIndexAnswer { term, contexts, index }
        }
        code::CHUNK_ANSWER => {
            let (term, snapshot, received, installed) = fields.take()?;
            Raft::ChunkAnswer { term, snapshot, received, installed }
        }
        code::TIMEOUT_NOW => Raft::TimeoutNow { term: fields.take()? },
        _ => return Ok(None),
    }))
}

fn put_entries(out: &mut BytesMut, entries: &[Entry]) {
    let payloads: usize = entries.iter().map(|entry| entry.payload.len()).sum();
    out.reserve(payloads.saturating_add(entries.len().saturating_mul(32)));
    out.put_count(entries.len());
    for entry in entries {
        out.put_u64(entry.term.0);
        out.put_u64(entry.index.0);
        out.put_byte(entry.kind.code());
        out.put_u32(entry.checksum);
        out.put_block(&entry.payload);
    }
}

fn read_append(mut reader: Reader) -> Result<Message, DecodeError> {
    let term = Term(reader.u64()?);
    let prev_index = Index(reader.u64()?);
    let prev_term = Term(reader.u64()?);
    let commit_index = Index(reader.u64()?);
    let count = reader.count()?;
    // Each entry takes at least 22 bytes, so a count cannot make this larger than the frame.
    let mut entries = Vec::with_capacity(count.min(reader.remaining() / 22));
    let mut before = prev_index.0;
    for _ in 0..count {
        let entry = read_entry(&mut reader)?;
        if before.checked_add(1) != Some(entry.index.0) {
            return Err(reader.error("the entries of an append have a gap"));
        }
        before = entry.index.0;
        entries.push(entry);
    }
    reader.end()?;
    Ok(Message::Raft(raft::Message::Append { term, prev_index, prev_term, commit_index, entries }))
}

fn read_entry(reader: &mut Reader) -> Result<Entry, DecodeError> {
    let (term, index) = (Term(reader.u64()?), Index(reader.u64()?));
    let kind = EntryKind::of_code(reader.u8()?);
    let kind = kind.ok_or_else(|| reader.error("an entry of unknown kind"))?;
    let checksum = reader.u32()?;
    let payload = reader.block()?;
    let entry = Entry { term, index, kind, payload, checksum };
    if entry.is_intact() {
        Ok(entry)
    } else {
        Err(reader.error("the checksum of an entry does not match"))
    }
}

fn put_chunk(out: &mut BytesMut, term: Term, chunk: &SnapshotChunk) {
    let SnapshotChunk { snapshot, offset, total, checksum, bytes } = chunk;
    [term.0, snapshot.index.0, snapshot.term.0, *offset, *total]
        .into_iter()
        .for_each(|number| out.put_u64(number));
    out.put_u32(*checksum);
    out.put_block(bytes);
}

fn read_chunk(mut reader: Reader) -> Result<Message, DecodeError> {
    let term = Term(reader.u64()?);
    let snapshot = SnapshotId { index: Index(reader.u64()?), term: Term(reader.u64()?) };
    let (offset, total) = (reader.u64()?, reader.u64()?);
    let checksum = reader.u32()?;
    let bytes: Bytes = reader.block()?;
    reader.end()?;
    if crc32c(&bytes) != checksum {
        return Err(reader.error("the checksum of a snapshot chunk does not match"));
    }
    let chunk = SnapshotChunk { snapshot, offset, total, checksum, bytes };
    Ok(Message::Raft(raft::Message::Chunk { term, chunk }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use quorra_core::identity::Incarnation;
    use quorra_core::raft::ReadContext;
    use quorra_core::replica::{LeaseTime, Report};
    use quorra_core::store::v3::LeaseId;
    use quorra_core::time::WallTime;
    use raft::Message as Raft;

    fn index() -> impl Strategy<Value = Index> {
        (0_u64..u64::MAX / 2).prop_map(Index)
    }

    fn term() -> impl Strategy<Value = Term> {
        any::<u64>().prop_map(Term)
    }

    fn contexts() -> impl Strategy<Value = Vec<ReadContext>> {
        proptest::collection::vec(any::<u64>().prop_map(ReadContext), 0..9)
    }

    fn append() -> impl Strategy<Value = Raft> {
        let entry = (term(), 0_u8..3, any::<Vec<u8>>());
        (term(), index(), term(), index(), proptest::collection::vec(entry, 0..5)).prop_map(
            |(term, prev_index, prev_term, commit_index, entries)| {
                let entries = entries.into_iter().zip(prev_index.0 + 1..).map(|(entry, index)| {
                    let kind = EntryKind::of_code(entry.1).expect("there are three kinds");
                    Entry::new(entry.0, Index(index), kind, entry.2.into())
                });
                let entries = entries.collect();
                Raft::Append { term, prev_index, prev_term, commit_index, entries }
            },
        )
    }

    fn chunk() -> impl Strategy<Value = Raft> {
        (term(), index(), term(), any::<u64>(), any::<Vec<u8>>()).prop_map(
            |(term, index, snapshot_term, offset, bytes)| {
                let snapshot = SnapshotId { index, term: snapshot_term };
                let checksum = crc32c(&bytes);
                let bytes = Bytes::from(bytes);
                let total = offset;
                let chunk = SnapshotChunk { snapshot, offset, total, checksum, bytes };
                Raft::Chunk { term, chunk }
            },
        )
    }

    fn message() -> impl Strategy<Value = Message> {
        let small = prop_oneof![
            (term(), any::<bool>(), any::<bool>(), index(), term()).prop_map(
                |(term, pre, transfer, last_index, last_term)| Raft::RequestVote {
                    term,
                    pre,
                    transfer,
                    last_index,
                    last_term
                }
            ),
            (term(), any::<bool>(), any::<bool>()).prop_map(|(term, pre, granted)| Raft::Vote {
                term,
                pre,
                granted
            }),
            (term(), index()).prop_map(|(term, match_index)| Raft::Appended { term, match_index }),
            (term(), index(), index(), term()).prop_map(
                |(term, prev_index, hint_index, hint_term)| Raft::Rejected {
                    term,
                    prev_index,
                    hint_index,
                    hint_term
                }
            ),
            (term(), index(), any::<u64>()).prop_map(|(term, commit_index, round)| {
                Raft::Heartbeat { term, commit_index, round }
            }),
            (term(), any::<u64>()).prop_map(|(term, round)| Raft::HeartbeatAnswer { term, round }),
            (term(), contexts()).prop_map(|(term, contexts)| Raft::ReadIndex { term, contexts }),
            (term(), contexts(), proptest::option::of(index())).prop_map(
                |(term, contexts, index)| Raft::ReadIndexAnswer { term, contexts, index }
            ),
            (term(), index(), proptest::option::of(any::<u64>()), any::<bool>()).prop_map(
                |(term, index, received, installed)| Raft::ChunkAnswer {
                    term,
                    snapshot: SnapshotId { index, term },
                    received,
                    installed
                }
            ),
            term().prop_map(|term| Raft::TimeoutNow { term }),
        ];
        prop_oneof![
            small.prop_map(Message::Raft),
            append().prop_map(Message::Raft),
            chunk().prop_map(Message::Raft),
            any::<Vec<u8>>().prop_map(|bytes| Message::Forward(bytes.into())),
            any::<u64>().prop_map(|start| Message::Published(Incarnation(start))),
            any::<(u64, i64, bool)>().prop_map(|(number, id, renews)| Message::LeaseQuestion {
                number,
                lease: LeaseId(id),
                renews
            }),
            any::<(u64, Option<(i64, u64, i64)>)>().prop_map(|(number, time)| {
                let time = time.map(|(id, ttl, remaining)| LeaseTime {
                    lease: LeaseId(id),
                    ttl,
                    remaining,
                });
                Message::LeaseAnswer { number, time }
            }),
            any::<(u64, u64)>().prop_map(|(counter, incarnation)| Message::Refuse {
                counter,
                incarnation: Incarnation(incarnation),
                failure: Failure::TooLarge
            }),
            any::<[u64; 5]>().prop_map(|[term, index, time, at, hash]| Message::Report(Report {
                last_term: Term(term),
                last_index: Index(index),
                time: (time % 2 == 0).then(|| WallTime(i64::from_le_bytes(time.to_le_bytes()))),
                hashes: vec![(Index(at), hash)],
                wants_behind: (hash % 2 == 0).then_some(Index(index)),
            })),
        ]
    }

    fn read(mut input: BytesMut) -> Result<Vec<Message>, DecodeError> {
        let mut found = Vec::new();
        while let Some(frame) = frame::next(&mut input, |_| true)? {
            found.extend(decode(frame)?);
        }
        Ok(found)
    }

    proptest! {
        #[test]
        fn what_is_sent_is_received(messages in proptest::collection::vec(message(), 0..5)) {
            let mut out = BytesMut::new();
            messages.iter().for_each(|message| encode(message.clone(), &mut out));
            prop_assert_eq!(read(out), Ok(messages));
        }

        #[test]
        fn no_content_makes_a_decoder_panic(code in 0_usize..5, content: Vec<u8>) {
            let kinds = [Kind::Ping, Kind::Control, Kind::Append, Kind::Chunk, Kind::Hello];
            drop(decode(Frame { kind: kinds[code], content: content.into() }));
        }
    }

    #[test]
    fn what_a_later_version_adds_is_skipped() {
        let mut out = BytesMut::new();
        put_control(&mut out, 200, "an unknown message");
        frame::put(&mut out, Kind::Unknown, |out| out.put_bytes(b"an unknown frame"));
        put_control(&mut out, code::TIMEOUT_NOW, (Term(3), "an unknown field"));
        assert_eq!(read(out), Ok(vec![Message::Raft(Raft::TimeoutNow { term: Term(3) })]));
    }

    #[test]
    fn an_entry_that_is_not_its_makers_is_refused() {
        let mut entry = Entry::new(Term(1), Index(1), EntryKind::Command, Bytes::from_static(b"x"));
        entry.payload = Bytes::from_static(b"y");
        let append = Raft::Append {
            term: Term(1),
            prev_index: Index(0),
            prev_term: Term(0),
            commit_index: Index(0),
            entries: vec![entry],
        };
        let mut out = BytesMut::new();
        encode(Message::Raft(append), &mut out);
        assert_eq!(
            read(out).map_err(|error| error.rule),
            Err("the checksum of an entry does not match")
        );
    }
}
