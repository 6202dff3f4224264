//! Recognises the requests of OpenTelemetry exporters. An add-on serves them.

/// The paths of OTLP over HTTP and gRPC.
pub const OTLP_PATHS: [&str; 6] = [
    "/v1/logs",
    "/v1/traces",
    "/v1/metrics",
    "/opentelemetry.proto.collector.logs.v1.LogsService/Export",
    "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
    "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
];

/// Whether `path` belongs to OTLP. It can end with a slash.
pub fn is_otlp_path(path: &str) -> bool {
    OTLP_PATHS.contains(&path.trim_end_matches('/'))
}

/// Whether a request for `path` writes records. Metrics are refused.
pub fn is_otlp_write(path: &str) -> bool {
    is_otlp_path(path) && !path.contains("metrics")
}
