//! The encoding of a live import's commands, and of its progress in a checkpoint.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::{Command, Contact, Observation, Origin, Phase, Progress, SourceWatch, Step, Witness};
use crate::codec::{DecodeError, Reader, Write};
use crate::store::v3::{LeaseId, Pair};

mod tag {
    pub(super) const OPEN: u8 = 1;
    pub(super) const FINISH: u8 = 2;
    pub(super) const ABORT: u8 = 3;
    pub(super) const PROBLEM: u8 = 4;
    pub(super) const STEP: u8 = 5;
    pub(super) const BEGIN: u8 = 6;
    pub(super) const WANT_READS: u8 = 7;
    pub(super) const SERVE_READS: u8 = 8;
    pub(super) const OBSERVED: u8 = 9;
    pub(super) const CONTACT: u8 = 10;
    pub(super) const END_WATCH: u8 = 11;

    pub(super) const RESET: u8 = 1;
    pub(super) const AUTH: u8 = 2;
    pub(super) const BASE: u8 = 3;
    pub(super) const CHANGES: u8 = 4;
    pub(super) const LOADED: u8 = 5;
    pub(super) const COMPACT: u8 = 6;
    pub(super) const LEASES: u8 = 7;
    pub(super) const SWITCH: u8 = 8;
    pub(super) const FAIL: u8 = 9;
    pub(super) const RELEASED: u8 = 10;
    pub(super) const GRANT: u8 = 11;
}

impl Command {
    pub(in crate::store) fn write(&self, out: &mut impl Write) {
        match self {
            Self::Open => out.put_byte(tag::OPEN),
            Self::Finish => out.put_byte(tag::FINISH),
            Self::Abort => out.put_byte(tag::ABORT),
            Self::Problem(text) => {
                out.put_byte(tag::PROBLEM);
                out.put_block(text.as_bytes());
            }
            Self::Step(before, step) => {
                out.put_byte(tag::STEP);
                out.put_varint(*before);
                step.write(out);
            }
            Self::Begin(id) => {
                out.put_byte(tag::BEGIN);
                out.put_u64(*id);
            }
            Self::WantReads(number) => {
                out.put_byte(tag::WANT_READS);
                out.put_varint(*number);
            }
            Self::ServeReads(number) => {
                out.put_byte(tag::SERVE_READS);
                out.put_varint(*number);
            }
            Self::Observed(observation) => {
                out.put_byte(tag::OBSERVED);
                observation.write(out);
            }
            Self::Contact(contact) => {
                out.put_byte(tag::CONTACT);
                out.put_byte(*contact as u8);
            }
            Self::EndWatch => out.put_byte(tag::END_WATCH),
        }
    }

    pub(in crate::store) fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match reader.u8()? {
            tag::OPEN => Self::Open,
            tag::FINISH => Self::Finish,
            tag::ABORT => Self::Abort,
            tag::PROBLEM => Self::Problem(reader.text()?),
            tag::STEP => Self::Step(reader.varint()?, Step::read(reader)?),
            tag::BEGIN => Self::Begin(reader.u64()?),
            tag::WANT_READS => Self::WantReads(reader.varint()?),
            tag::SERVE_READS => Self::ServeReads(reader.varint()?),
            tag::OBSERVED => Self::Observed(Box::new(Observation::read(reader)?)),
            tag::CONTACT => Self::Contact(Contact::read(reader)?),
            tag::END_WATCH => Self::EndWatch,
            _ => return Err(reader.error("an import command of an unknown kind")),
        })
    }
}

impl Step {
    fn write(&self, out: &mut impl Write) {
        match self {
            Self::Reset { origin, revision } => {
                out.put_byte(tag::RESET);
                origin.write(out);
                out.put_i64(*revision);
            }
            Self::Auth(bytes) => {
                out.put_byte(tag::AUTH);
                out.put_block(bytes);
            }
            Self::Base(pairs) => {
                out.put_byte(tag::BASE);
                put_pairs(out, pairs);
            }
            Self::Changes(pairs, source_revision) => {
                out.put_byte(tag::CHANGES);
                put_pairs(out, pairs);
                out.put_i64(*source_revision);
            }
            Self::Loaded => out.put_byte(tag::LOADED),
            Self::Compact(revision) => {
                out.put_byte(tag::COMPACT);
                out.put_i64(*revision);
            }
            Self::Leases(ttls) => {
                out.put_byte(tag::LEASES);
                put_ttls(out, ttls);
            }
            Self::Grant(ttls) => {
                out.put_byte(tag::GRANT);
                put_ttls(out, ttls);
            }
            Self::Switch { pause_millis } => {
                out.put_byte(tag::SWITCH);
                out.put_varint(*pause_millis);
            }
            Self::Fail { reason, reloads } => {
                out.put_byte(tag::FAIL);
                out.put_block(reason.as_bytes());
                out.put_flag(*reloads);
            }
            Self::Released => out.put_byte(tag::RELEASED),
        }
    }

    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match reader.u8()? {
            tag::RESET => Self::Reset { origin: Origin::read(reader)?, revision: reader.i64()? },
            tag::AUTH => Self::Auth(reader.block()?),
            tag::BASE => Self::Base(read_pairs(reader)?),
            tag::CHANGES => Self::Changes(read_pairs(reader)?, reader.i64()?),
            tag::LOADED => Self::Loaded,
            tag::COMPACT => Self::Compact(reader.i64()?),
            tag::LEASES => Self::Leases(read_ttls(reader)?),
            tag::GRANT => Self::Grant(read_ttls(reader)?),
            tag::SWITCH => Self::Switch { pause_millis: reader.varint()? },
            tag::FAIL => Self::Fail { reason: reader.text()?, reloads: reader.flag()? },
            tag::RELEASED => Self::Released,
            _ => return Err(reader.error("an import step of an unknown kind")),
        })
    }
}

fn put_ttls(out: &mut impl Write, ttls: &[(LeaseId, u64)]) {
    out.put_count(ttls.len());
    for (id, ttl) in ttls {
        out.put_i64(id.0);
        out.put_varint(*ttl);
    }
}

fn read_ttls(reader: &mut Reader) -> Result<Vec<(LeaseId, u64)>, DecodeError> {
    read_list(reader, |reader| match reader.i64()? {
        0 => Err(reader.error("a lease has the ID 0")),
        id => Ok((LeaseId(id), reader.varint()?)),
    })
}

fn read_list<T>(
    reader: &mut Reader,
    read: impl Fn(&mut Reader) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    (0..reader.count()?).map(|_| read(reader)).collect()
}

fn put_pairs(out: &mut impl Write, pairs: &[Pair]) {
    out.put_count(pairs.len());
    for Pair { key, value, create_revision, mod_revision, version, lease, sub } in pairs {
        out.put_block(key);
        out.put_block(value);
        for number in [create_revision, mod_revision, version, lease] {
            out.put_varint(number.cast_unsigned());
        }
        out.put_varint((*sub).into());
    }
}

fn read_pairs(reader: &mut Reader) -> Result<Vec<Pair>, DecodeError> {
    let pair = |reader: &mut Reader| {
        Ok(Pair {
            key: reader.block()?,
            value: reader.block()?,
            create_revision: reader.varint()?.cast_signed(),
            mod_revision: reader.varint()?.cast_signed(),
            version: reader.varint()?.cast_signed(),
            lease: reader.varint()?.cast_signed(),
            sub: u32::try_from(reader.varint()?)
                .map_err(|_| reader.error("a sub-revision is too large"))?,
        })
    };
    (0..reader.count()?).map(|_| pair(reader)).collect()
}

impl Origin {
    fn write(&self, out: &mut impl Write) {
        out.put_block(self.endpoints.as_bytes());
        out.put_u64(self.cluster);
        out.put_block(self.warning.as_bytes());
    }

    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self { endpoints: reader.text()?, cluster: reader.u64()?, warning: reader.text()? })
    }
}

impl Progress {
    pub(in crate::store) fn write(&self, out: &mut impl Write) {
        out.put_byte(self.phase as u8);
        out.put_byte(self.after_release as u8);
        out.put_varint(self.steps);
        out.put_varint(self.attempts);
        self.origin.write(out);
        out.put_i64(self.source_revision);
        out.put_block(self.problem.as_bytes());
        out.put_block(self.failure.as_bytes());
        out.put_varint(self.pause_millis);
    }

    pub(in crate::store) fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        let phase = |reader: &mut Reader| {
            let phase = Phase::ALL.get(usize::from(reader.u8()?));
            phase.copied().ok_or_else(|| reader.error("an import has an unknown phase"))
        };
        Ok(Self {
            phase: phase(reader)?,
            after_release: phase(reader)?,
            steps: reader.varint()?,
            attempts: reader.varint()?,
            origin: Origin::read(reader)?,
            source_revision: reader.i64()?,
            problem: reader.text()?,
            failure: reader.text()?,
            pause_millis: reader.varint()?,
        })
    }
}

impl Contact {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        let all = [Self::Answering, Self::Silent, Self::Lost];
        let contact = all.get(usize::from(reader.u8()?)).copied();
        contact.ok_or_else(|| reader.error("the source of an import has an unknown state"))
    }
}

impl Observation {
    fn write(&self, out: &mut impl Write) {
        out.put_block(self.unverified.as_bytes());
        out.put_varint(self.raft_index);
        out.put_i64(self.revision);
        out.put_flag(self.are_users_unknown);
        out.put_flag(self.is_replaced);
        out.put_flag(self.has_other_fence);
        out.put_i64(self.slipped_revisions);
        out.put_count(self.slipped_keys.len());
        self.slipped_keys.iter().for_each(|key| out.put_block(key));
        out.put_count(self.renewed_leases.len());
        self.renewed_leases.iter().for_each(|id| out.put_i64(id.0));
        out.put_flag(self.watchers.is_some());
        self.watchers.iter().for_each(|count| out.put_varint(*count));
    }

    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            unverified: reader.text()?,
            raft_index: reader.varint()?,
            revision: reader.i64()?,
            are_users_unknown: reader.flag()?,
            is_replaced: reader.flag()?,
            has_other_fence: reader.flag()?,
            slipped_revisions: reader.i64()?,
            slipped_keys: read_list(reader, Reader::block)?,
            renewed_leases: read_list(reader, |reader| reader.i64().map(LeaseId))?,
            watchers: if reader.flag()? { Some(reader.varint()?) } else { None },
        })
    }
}

impl SourceWatch {
    pub(in crate::store) fn write(&self, out: &mut impl Write) {
        out.put_u64(self.id);
        out.put_varint(self.reads_wanted);
        out.put_varint(self.reads_served);
        out.put_i64(self.switch_revision);
        out.put_count(self.sample.len());
        for Witness { key, create_revision, mod_revision, value_hash } in &self.sample {
            out.put_block(key);
            out.put_i64(*create_revision);
            out.put_i64(*mod_revision);
            out.put_u64(*value_hash);
        }
        self.observed.write(out);
        out.put_byte(self.contact as u8);
        out.put_flag(self.is_ended);
        out.put_flag(self.is_partial);
        out.put_i64(self.replaced_revision);
    }

    pub(in crate::store) fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        let witness = |reader: &mut Reader| {
            Ok(Witness {
                key: reader.block()?,
                create_revision: reader.i64()?,
                mod_revision: reader.i64()?,
                value_hash: reader.u64()?,
            })
        };
        Ok(Self {
            id: reader.u64()?,
            reads_wanted: reader.varint()?,
            reads_served: reader.varint()?,
            switch_revision: reader.i64()?,
            sample: read_list(reader, witness)?,
            observed: Observation::read(reader)?,
            contact: Contact::read(reader)?,
            is_ended: reader.flag()?,
            is_partial: reader.flag()?,
            replaced_revision: reader.i64()?,
        })
    }
}
