//! `--enable-distributed-tracing` and its family, under their present names and etcd 3.5's.

use quorra_net::trace::SAMPLING_RATE_MAX;

use super::syntax;
use super::values::Values;
use crate::telemetry::otlp::Settings;
use crate::transport::urls::Url;

/// Where collectors take OTLP over gRPC, as etcd sends it.
const GRPC_PORT: u16 = 4317;

/// Returns `None` if tracing is disabled.
pub(super) fn read(
    values: &Values<'_>,
    warnings: &mut Vec<String>,
) -> Result<Option<Settings>, String> {
    let spelled = |name: &str| match values.0.contains_key(name) {
        true => name.to_string(),
        false => format!("experimental-{name}"),
    };
    if !values.boolean(&spelled("enable-distributed-tracing")) {
        return Ok(None);
    }
    let text = |name| values.text(&spelled(&format!("distributed-tracing-{name}")));
    let sampling_rate = syntax::integer(&text("sampling-rate"))
        .and_then(|rate| rate.try_into().ok())
        .filter(|rate| *rate <= SAMPLING_RATE_MAX)
        .ok_or_else(|| format!("tracing sampling rate must be from 0 to {SAMPLING_RATE_MAX}"))?;
    let collector = match text("address") {
        url if url.contains("://") => Url::parse(url.trim_end_matches('/')),
        address => Url::parse(&format!("http://{address}")),
    };
    let collector = match collector {
        Ok(collector) => collector,
        Err(reason) => {
            warnings.push(format!(
                "tracing is disabled, because --distributed-tracing-address is invalid: {reason}"
            ));
            return Ok(None);
        }
    };
    if collector.port() == GRPC_PORT {
        warnings.push(format!(
            "traces are sent to {collector} with OTLP over HTTP, but port {GRPC_PORT} is usually \
             for OTLP over gRPC. Set --distributed-tracing-address to the collector's HTTP port, \
             usually 4318."
        ));
    }
    let (service_name, instance_id) = (text("service-name"), text("instance-id"));
    Ok(Some(Settings { collector, service_name, instance_id, sampling_rate }))
}
