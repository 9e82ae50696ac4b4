//! Distributed tracing: a span for each sampled call of v3, within its client's trace.
//!
//! A call with a `traceparent` header (W3C Trace Context) is sampled if its client's span is. As in etcd,
//! calls without one are sampled at a configured rate, and each begins a new trace. Finished spans are
//! collected for export in each event-loop iteration.
//!
//! **The invariant**: a span holds numbers of a fixed size, and nothing of keys, values or users.

use std::cell::RefCell;

use quorra_core::random::Random;
use quorra_core::time::{Duration, WallTime};

use crate::grpc::Code;

/// The sampling rate at which every call is sampled.
pub const SAMPLING_RATE_MAX: u32 = 1_000_000;

/// One call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    /// Never zero.
    pub trace_id: u128,
    /// Never zero.
    pub span_id: u64,
    /// The client's span; none at the root of a trace.
    pub parent_id: Option<u64>,
    /// The gRPC service name, such as `etcdserverpb.KV`.
    pub service: &'static str,
    /// The gRPC method name, such as `Put`.
    pub method: &'static str,
    /// When the call began.
    pub start: WallTime,
    /// How long it took.
    pub duration: Duration,
    /// How it ended.
    pub code: Code,
}

/// Samples calls, and gathers the spans that have ended in the current event-loop iteration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tracer {
    sampling_rate: u32,
    random: RefCell<Random>,
    ended: RefCell<Vec<Span>>,
}

impl Tracer {
    /// Samples `sampling_rate` per million of the calls without a trace context. IDs are derived
    /// from `seed`, which must differ between members and between starts.
    #[must_use]
    pub fn new(sampling_rate: u32, seed: u64) -> Self {
        Self { sampling_rate, random: Random::new(seed).into(), ended: RefCell::default() }
    }

    /// Starts the span of a new call. `None` if the call is not sampled.
    pub(crate) fn begin(
        &self,
        (service, method): (&'static str, &'static str),
        traceparent: Option<&[u8]>,
        start: WallTime,
    ) -> Option<Box<Span>> {
        let mut random = self.random.borrow_mut();
        let (trace_id, parent_id) = match traceparent.and_then(Parent::decode) {
            Some(parent) if parent.is_sampled => (parent.trace_id, Some(parent.span_id)),
            None if random.below(SAMPLING_RATE_MAX.into()) < self.sampling_rate.into() => {
                (u128::from(random.bits()) << 64 | u128::from(random.bits().max(1)), None)
            }
            _ => return None,
        };
        let (span_id, duration, code) = (random.bits().max(1), Duration::ZERO, Code::Ok);
        Some(Box::new(Span {
            trace_id,
            span_id,
            parent_id,
            service,
            method,
            start,
            duration,
            code,
        }))
    }

    /// A call that was sampled has ended.
    pub(crate) fn end(&self, span: &Span, code: Code, duration: Duration) {
        self.ended.borrow_mut().push(Span { duration, code, ..*span });
    }

    /// The spans that have ended since this was asked last, if there are any.
    pub(crate) fn take_ended(&self) -> Option<Vec<Span>> {
        Some(self.ended.take()).filter(|spans| !spans.is_empty())
    }
}

/// The client's span, from its `traceparent` header.
struct Parent {
    trace_id: u128,
    span_id: u64,
    is_sampled: bool,
}

impl Parent {
    /// Parses `VERSION-TRACE-SPAN-FLAGS`. Versions above 0 may append further fields (Trace Context, 3.2).
    fn decode(text: &[u8]) -> Option<Self> {
        let mut parts = text.splitn(5, |byte| *byte == b'-');
        let mut number = |digits: usize| {
            let is_digit = |byte: &u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
            let part = parts.next().filter(|it| it.len() == digits && it.iter().all(is_digit))?;
            u128::from_str_radix(str::from_utf8(part).ok()?, 16).ok()
        };
        let (version, trace_id) = (number(2)?, number(32)?);
        let (span_id, is_sampled) = (u64::try_from(number(16)?).ok()?, number(2)? & 1 == 1);
        let is_known = version != 0xff && (version > 0 || parts.next().is_none());
        (is_known && trace_id != 0 && span_id != 0).then_some(Self {
            trace_id,
            span_id,
            is_sampled,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_valid_parent_decides_and_otherwise_the_rate() {
        // Returns the span's parent, or `None` if the request is not sampled.
        let begin = |rate, text: &str| {
            let text = text.replace('T', &format!("{:032x}", 0xa)).replace('S', "00000000000000b7");
            let span = Tracer::new(rate, 1).begin(("s", "m"), Some(text.as_bytes()), WallTime(0));
            span.map(|span| span.parent_id)
        };
        for sampled in ["00-T-S-01", "00-T-S-03", "01-T-S-01-more"] {
            assert_eq!(begin(0, sampled), Some(Some(0xb7)), "{sampled}");
        }
        assert_eq!(begin(SAMPLING_RATE_MAX, "00-T-S-00"), None);
        let zero = "00-T-0000000000000000-01";
        for invalid in ["", "00-T-S", "00-S-T-01", "ff-T-S-01", "00-T-S-01-", "00-T-S-+1", zero] {
            assert_eq!(begin(0, invalid), None, "{invalid}");
            assert_eq!(begin(SAMPLING_RATE_MAX, invalid), Some(None), "{invalid}");
        }
        let tracer = Tracer::new(SAMPLING_RATE_MAX / 10, 1);
        let sampled = (0..10_000).filter_map(|_| tracer.begin(("s", "m"), None, WallTime(0)));
        assert!((900..1_100).contains(&sampled.count()));
    }
}
