//! The bytes of an import's commands, and of its progress in a checkpoint.

use alloc::vec::Vec;

use super::{Command, Origin, Phase, Progress, Step};
use crate::codec::{DecodeError, Reader, Write};
use crate::store::v3::{LeaseId, Pair};

mod tag {
    pub(super) const OPEN: u8 = 1;
    pub(super) const FINISH: u8 = 2;
    pub(super) const ABORT: u8 = 3;
    pub(super) const PROBLEM: u8 = 4;
    pub(super) const STEP: u8 = 5;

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
        }
    }

    pub(in crate::store) fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match reader.u8()? {
            tag::OPEN => Self::Open,
            tag::FINISH => Self::Finish,
            tag::ABORT => Self::Abort,
            tag::PROBLEM => Self::Problem(reader.text()?),
            tag::STEP => Self::Step(reader.varint()?, Step::read(reader)?),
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
                out.put_count(ttls.len());
                for (id, ttl) in ttls {
                    out.put_i64(id.0);
                    out.put_varint(*ttl);
                }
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
            tag::LEASES => {
                let ttls = (0..reader.count()?).map(|_| match reader.i64()? {
                    0 => Err(reader.error("a lease has the ID 0")),
                    id => Ok((LeaseId(id), reader.varint()?)),
                });
                Self::Leases(ttls.collect::<Result<_, _>>()?)
            }
            tag::SWITCH => Self::Switch { pause_millis: reader.varint()? },
            tag::FAIL => Self::Fail { reason: reader.text()?, reloads: reader.flag()? },
            tag::RELEASED => Self::Released,
            _ => return Err(reader.error("an import step of an unknown kind")),
        })
    }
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
