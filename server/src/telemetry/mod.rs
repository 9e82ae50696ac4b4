//! The log, the audit log and the export of traces. Metrics are in `quorra-net`.

pub mod logging;
pub mod otlp;
