//! A call's span, from its beginning to its end. Without a tracer it is an empty word.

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
    /// A call begins.
    pub(super) fn begin(route: Route, headers: &Headers, view: View<'_>) -> Self {
        Self(view.statistics.requests.tracer.as_ref().and_then(|tracer| {
            let Route { service, method, format, .. } = route;
            let parent =
                headers.first("traceparent").or_else(|| format.metadata(headers, "traceparent"));
            tracer.begin((service.name, method.name), parent, view.now.wall)
        }))
    }

    /// It has ended like this.
    pub(super) fn end(&self, code: Code, took: Duration, view: View<'_>) {
        if let (Some(span), Some(tracer)) = (&self.0, &view.statistics.requests.tracer) {
            tracer.end(span, code, took);
        }
    }
}
