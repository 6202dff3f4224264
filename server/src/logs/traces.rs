//! Spans as OpenTelemetry traces, by OTLP over gRPC. A thread sends them in batches. If the collector cannot be
//! reached, the traces are lost and requests are served as usual. A request with `traceparent` continues the trace of
//! its caller.

use axum::http::{HeaderMap, HeaderName};
use blockdb::{Error, Result};
use opentelemetry::propagation::{Extractor, TextMapPropagator};
use opentelemetry::trace::TracerProvider;
use opentelemetry_otlp::{SpanExporter, WithExportConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing::{Span, Subscriber};
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::Layer;
use tracing_subscriber::registry::LookupSpan;

/// Makes the span of a request that of a server, and part of the trace that its headers name (W3C Trace Context).
pub fn continue_trace(span: &Span, headers: &HeaderMap) {
    span.record("otel.kind", "server");
    if headers.contains_key("traceparent") {
        let caller = TraceContextPropagator::new().extract(&HeaderExtractor(headers));
        // Fails only if no subscriber records this span.
        let _ = span.set_parent(caller);
    }
}

/// Headers, as OpenTelemetry reads them.
struct HeaderExtractor<'a>(&'a HeaderMap);

impl Extractor for HeaderExtractor<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(HeaderName::as_str).collect()
    }
}

/// Sends the remaining spans when it is dropped.
pub struct TraceExporter(SdkTracerProvider);

impl TraceExporter {
    /// Sends to the collector at `endpoint`. The caller must be inside a tokio runtime, which runs the connection.
    pub fn start(endpoint: &str) -> Result<TraceExporter> {
        let invalid_endpoint_error =
            |error| Error::invalid(format!("log.traces {endpoint:?}: {error}"));
        let exporter = SpanExporter::builder().with_tonic().with_endpoint(endpoint);
        let exporter = exporter.build().map_err(invalid_endpoint_error)?;
        let resource = Resource::builder().with_service_name("blockdb").build();
        let provider = SdkTracerProvider::builder().with_resource(resource);
        Ok(TraceExporter(provider.with_batch_exporter(exporter).build()))
    }

    /// The layer that takes the spans.
    pub fn layer<S>(&self) -> Box<dyn Layer<S> + Send + Sync>
    where
        S: Subscriber + for<'a> LookupSpan<'a> + Send + Sync,
    {
        tracing_opentelemetry::layer().with_tracer(self.0.tracer("blockdb")).boxed()
    }
}

impl Drop for TraceExporter {
    fn drop(&mut self) {
        if let Err(error) = self.0.shutdown() {
            tracing::warn!(%error, "the last traces were not sent");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::TcpListener;
    use std::sync::mpsc::{self, Sender};

    use axum::http::HeaderValue;
    use blockdb_test_support::{ports, wait};
    use opentelemetry::trace::SpanKind;
    use opentelemetry_sdk::error::OTelSdkResult;
    use opentelemetry_sdk::trace::SpanData;
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    /// Hands spans to a test.
    #[derive(Debug)]
    struct ChannelExporter(Sender<SpanData>);

    impl opentelemetry_sdk::trace::SpanExporter for ChannelExporter {
        async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
            batch.into_iter().for_each(|span| self.0.send(span).unwrap());
            Ok(())
        }
    }

    #[test]
    fn a_request_continues_the_trace_of_its_caller() {
        let (sender, spans) = mpsc::channel();
        let provider =
            SdkTracerProvider::builder().with_simple_exporter(ChannelExporter(sender)).build();
        let traces = TraceExporter(provider);
        let subscriber = tracing_subscriber::registry().with(traces.layer());
        let mut headers = HeaderMap::new();
        let parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        headers.insert("traceparent", HeaderValue::from_static(parent));
        tracing::subscriber::with_default(subscriber, || {
            let span = tracing::info_span!("request", otel.kind = tracing::field::Empty);
            continue_trace(&span, &headers);
            span.in_scope(|| {});
        });
        let span = spans.recv_timeout(wait::TIMEOUT).unwrap();
        let trace = span.span_context.trace_id().to_string();
        assert_eq!(trace, "4bf92f3577b34da6a3ce929d0e0e4736");
        assert_eq!(span.parent_span_id.to_string(), "00f067aa0ba902b7");
        assert_eq!(span.span_kind, SpanKind::Server);
    }

    #[test]
    fn a_span_is_sent_to_the_collector() {
        let collector = TcpListener::bind(ports::ANY_PORT_ADDRESS).unwrap();
        let endpoint = format!("http://{}", collector.local_addr().unwrap());
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let _entered = runtime.enter();
        let traces = TraceExporter::start(&endpoint).unwrap();
        let subscriber = tracing_subscriber::registry().with(traces.layer());
        tracing::subscriber::with_default(subscriber, || {
            tracing::info_span!("request").in_scope(|| {});
        });
        // The collector never answers, so sending needs its own thread.
        std::thread::spawn(move || traces.0.shutdown_with_timeout(wait::TIMEOUT));
        let (mut stream, _) = collector.accept().unwrap();
        let mut preface = [0; 14];
        stream.read_exact(&mut preface).unwrap();
        assert_eq!(&preface, b"PRI * HTTP/2.0");
    }
}
