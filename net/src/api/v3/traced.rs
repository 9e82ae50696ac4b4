//! The tracing span of a call. Without a tracer it costs only a null pointer.

use quorra_core::time::Duration;

use super::method::Route;
use crate::api::View;
use crate::grpc::Code;
use crate::http::Headers;
use crate::trace::Span;

/// The span of a call, if that is sampled.
#[derive(Debug)]
pub(super) struct Traced(Option<Box<Span>>);

impl Traced {
    /// Starts the span, if the call is sampled.
    pub(super) fn begin(route: Route, headers: &Headers, view: View<'_>) -> Self {
        Self(view.statistics.requests.tracer.as_ref().and_then(|tracer| {
            let Route { service, method, format, .. } = route;
            let parent =
                headers.first("traceparent").or_else(|| format.metadata(headers, "traceparent"));
            tracer.begin((service.name, method.name), parent, view.now.wall)
        }))
    }

    /// Ends the span with the call's status code and duration.
    pub(super) fn end(&self, code: Code, took: Duration, view: View<'_>) {
        if let (Some(span), Some(tracer)) = (&self.0, &view.statistics.requests.tracer) {
            tracer.end(span, code, took);
        }
    }
}
