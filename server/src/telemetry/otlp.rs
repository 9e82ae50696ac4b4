//! Exports spans to an OpenTelemetry collector, as OTLP/HTTP with JSON encoding.
//!
//! The event loop queues spans, and a background thread sends them in batches. No request ever waits for the
//! collector: if the queue is full or the collector is unreachable, spans are dropped and their number is
//! logged.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};
use std::time::{Duration, Instant};

use quorra_net::grpc::Code;
use quorra_net::trace::Span;
use serde_json::{Value, json};

use crate::system::threads;
use crate::transport::client::{Client, Limits, Request};
use crate::transport::urls::Url;

/// The queue's capacity, about a megabyte.
const QUEUE_SPANS_MAX: usize = 8_192;
/// Spans in one request.
const BATCH_SPANS_MAX: usize = 512;
/// How long the exporter waits for a batch to fill.
const BATCH_DELAY: Duration = Duration::from_secs(1);
/// How long a request may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long shutdown waits for the remaining spans to be sent.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);
/// The minimum interval between warnings about dropped spans.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// OTLP's `SPAN_KIND_SERVER`.
const KIND_SERVER: u8 = 2;
/// OTLP's `STATUS_CODE_ERROR`.
const STATUS_ERROR: u8 = 2;
/// The codes that are a server's fault, by OpenTelemetry's conventions for gRPC.
const FAULTS: [Code; 6] = [
    Code::Unknown,
    Code::DeadlineExceeded,
    Code::Unimplemented,
    Code::Internal,
    Code::Unavailable,
    Code::DataLoss,
];

/// What the `--distributed-tracing-..` flags say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The collector's base URL. Spans are posted to `/v1/traces` there.
    pub collector: Url,
    /// `service.name`
    pub service_name: String,
    /// `service.instance.id`; empty for none.
    pub instance_id: String,
    /// Samples per million requests that carry no trace context.
    pub sampling_rate: u32,
}

/// The queue and its thread. Dropping it sends what is left, for half a second at most.
#[derive(Debug)]
pub struct Exporter {
    /// None only while it is dropped.
    queue: Option<SyncSender<Span>>,
    /// The number of spans dropped since the last warning.
    dropped: Arc<AtomicUsize>,
    /// Disconnects when the thread has ended.
    ended: Receiver<()>,
}

impl Exporter {
    /// Starts the thread; the collector need not be there yet.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub fn start(settings: Settings) -> io::Result<Self> {
        let ((queue, spans), (running, ended)) = (sync_channel(QUEUE_SPANS_MAX), channel());
        let dropped = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&dropped);
        threads::spawn("otlp", move || {
            run(&settings, &spans, &counted);
            drop(running);
        })?;
        Ok(Self { queue: Some(queue), dropped, ended })
    }

    /// Queues as many of the spans as there is room for. Never waits.
    pub fn export(&self, spans: Vec<Span>) {
        let Some(queue) = &self.queue else { return };
        let refused = spans.into_iter().filter_map(|span| queue.try_send(span).err()).count();
        self.dropped.fetch_add(refused, Ordering::Relaxed);
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        self.queue = None;
        let _ended_or_late = self.ended.recv_timeout(FLUSH_TIMEOUT);
    }
}

/// Sends batches until the queue is closed and empty.
fn run(settings: &Settings, spans: &Receiver<Span>, dropped: &AtomicUsize) {
    let (mut client, mut next_warning) = (Client::new(REQUEST_TIMEOUT), Instant::now());
    let mut failure = None;
    while let Ok(first) = spans.recv()
        && !threads::has_ended()
    {
        let due = Instant::now() + BATCH_DELAY;
        let next = || spans.recv_timeout(due.saturating_duration_since(Instant::now())).ok();
        let batch = [first].into_iter().chain(std::iter::from_fn(next));
        let batch: Vec<_> = batch.take(BATCH_SPANS_MAX).collect();
        if let Err(reason) = send(&mut client, settings, &batch) {
            dropped.fetch_add(batch.len(), Ordering::Relaxed);
            failure = Some(reason);
        }
        if dropped.load(Ordering::Relaxed) > 0 && Instant::now() >= next_warning {
            next_warning = Instant::now() + WARNING_INTERVAL;
            let count = dropped.swap(0, Ordering::Relaxed);
            let reason = failure.take().unwrap_or_else(|| "the queue was full".into());
            log::warn!(count, collector:% = settings.collector; "dropped spans: {reason}");
        }
    }
}

fn send(client: &mut Client, settings: &Settings, batch: &[Span]) -> Result<(), String> {
    let body = encode(settings, batch).to_string();
    let (path, content_type) = ("/v1/traces", "application/json");
    let request = Request { method: "POST", path, content_type, body: body.as_bytes() };
    let response = client.exchange(&settings.collector, &request, Limits::within(REQUEST_TIMEOUT));
    match response.map_err(|error| error.to_string())?.status {
        200..300 => Ok(()),
        status => Err(format!("the collector responded with status {status}")),
    }
}

/// An `ExportTraceServiceRequest`.
fn encode(settings: &Settings, batch: &[Span]) -> Value {
    let mut resource = vec![attribute("service.name", &settings.service_name)];
    if !settings.instance_id.is_empty() {
        resource.push(attribute("service.instance.id", &settings.instance_id));
    }
    let scope = json!({"name": "quorra", "version": env!("CARGO_PKG_VERSION")});
    let spans: Vec<_> = batch.iter().map(encode_span).collect();
    json!({"resourceSpans": [{
        "resource": {"attributes": resource},
        "scopeSpans": [{"scope": scope, "spans": spans}],
    }]})
}

fn encode_span(span: &Span) -> Value {
    json!({
        "traceId": format!("{:032x}", span.trace_id),
        "spanId": format!("{:016x}", span.span_id),
        "parentSpanId": span.parent_id.map(|id| format!("{id:016x}")).unwrap_or_default(),
        "name": format!("{}/{}", span.service, span.method),
        "kind": KIND_SERVER,
        "startTimeUnixNano": span.start.0.to_string(),
        "endTimeUnixNano": (span.start + span.duration).0.to_string(),
        "attributes": [
            attribute("rpc.system", "grpc"),
            attribute("rpc.service", span.service),
            attribute("rpc.method", span.method),
            {"key": "rpc.grpc.status_code", "value": {"intValue": (span.code as u8).to_string()}},
        ],
        "status": {"code": if FAULTS.contains(&span.code) { STATUS_ERROR } else { 0 }},
    })
}

fn attribute(key: &str, text: &str) -> Value {
    json!({"key": key, "value": {"stringValue": text}})
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use quorra_core::time::WallTime;

    use super::*;

    #[test]
    fn a_silent_collector_costs_spans_and_nothing_else() {
        let silent = TcpListener::bind("127.0.0.1:0").expect("loopback has a port");
        let url = format!("http://{}", silent.local_addr().expect("it is bound"));
        let (collector, service_name) = (Url::parse(&url).expect("it is one"), "etcd".into());
        let settings =
            Settings { collector, service_name, instance_id: String::new(), sampling_rate: 0 };
        let exporter = Exporter::start(settings).expect("a thread can be had");
        let span = Span {
            trace_id: 1,
            span_id: 2,
            parent_id: None,
            service: "s",
            method: "m",
            start: WallTime(0),
            duration: Duration::ZERO,
            code: Code::Ok,
        };
        exporter.export(vec![span; QUEUE_SPANS_MAX + BATCH_SPANS_MAX + 7]);
        assert!(exporter.dropped.load(Ordering::Relaxed) >= 7);
    }
}
