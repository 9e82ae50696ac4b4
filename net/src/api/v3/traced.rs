//! A call's span, from its beginning to its end. Without a tracer it is an empty word.

use quorra_core::time::Duration;

use super::format::Format;
use super::methods;
use crate::api::View;
use crate::grpc::Code;
use crate::http::Headers;
use crate::trace::Span;

/// The span of a call, if that is sampled.
#[derive(Clone, Debug)]
pub(super) struct Traced(Option<Box<Span>>);

impl Traced {
    /// A call begins, of the method at this place.
    pub(super) fn begin(format: Format, place: usize, headers: &Headers, view: View<'_>) -> Self {
        Self(view.statistics.requests.tracer.as_ref().and_then(|tracer| {
            let (service, method, _) = methods().nth(place)?;
            let parent =
                headers.first("traceparent").or_else(|| format.metadata(headers, "traceparent"));
            tracer.begin((service, method), parent, view.now.wall)
        }))
    }

    /// It has ended like this.
    pub(super) fn end(&self, code: Code, took: Duration, view: View<'_>) {
        if let (Some(span), Some(tracer)) = (&self.0, &view.statistics.requests.tracer) {
            tracer.end(span, code, took);
        }
    }
}
