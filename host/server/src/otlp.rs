//! Sends the node's spans to an OpenTelemetry collector over OTLP/HTTP.
//!
//! The SDK's batch processor queues spans for a thread of its own, and drops them when its queue is
//! full. So a slow or absent collector never delays a command.
#![allow(clippy::disallowed_methods, reason = "not simulated")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use opentelemetry::trace::{self, SpanContext, Status, TraceFlags, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::{ExporterBuildError, SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{
    BatchConfigBuilder, BatchSpanProcessor, SpanData, SpanEvents, SpanLinks, SpanProcessor,
};
use ureq::Agent;
use ureq::tls::TlsConfig;
use vnode::spans::{Span, SpanKind};
use vnode_config::Config;
use vnode_runtime::Runtime;

const QUEUE_SPANS_MAX: usize = 16 * 1024;
const SEND_EVERY: Duration = Duration::from_secs(1);
const SEND_WITHIN: Duration = Duration::from_secs(10);
/// How long a node that stops waits for its last spans to be sent.
const FLUSH_WITHIN: Duration = Duration::from_secs(2);
const RESPONSE_BYTES_MAX: u64 = 64 * 1024;

/// Exports spans until it is dropped.
pub(crate) struct Exporter(Arc<BatchSpanProcessor>);

impl Exporter {
    /// Connects the node's tracer to the collector that `config` names, if any.
    pub(crate) fn start(
        runtime: &Runtime,
        config: &Config,
    ) -> Result<Option<Exporter>, ExporterBuildError> {
        let Some(endpoint) = &config.otlp.endpoint else {
            return Ok(None);
        };
        let exporter = SpanExporter::builder()
            .with_http()
            .with_http_client(Client::new())
            .with_endpoint(format!("{endpoint}/v1/traces"))
            .build()?;
        let batches = BatchConfigBuilder::default()
            .with_max_queue_size(QUEUE_SPANS_MAX)
            .with_scheduled_delay(SEND_EVERY);
        let mut processor = BatchSpanProcessor::builder(exporter)
            .with_batch_config(batches.build())
            .build();
        let name = std::env::var("OTEL_SERVICE_NAME").unwrap_or("vnode".into());
        let node = KeyValue::new("service.instance.id", runtime.view().me().to_string());
        processor.set_resource(
            &Resource::builder()
                .with_service_name(name)
                .with_attribute(node)
                .build(),
        );
        let processor = Arc::new(processor);
        let queue = Arc::clone(&processor);
        (runtime.tracer()).export_to(
            move |span| queue.on_end(convert(span)),
            config.otlp.traces_per_second as u64,
        );
        Ok(Some(Exporter(processor)))
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        drop(self.0.shutdown_with_timeout(FLUSH_WITHIN));
    }
}

fn convert(
    Span {
        context,
        parent_id,
        label,
        period: (begun, ended),
    }: Span,
) -> SpanData {
    let (trace_id, span_id) = (context.trace_id.into(), context.span_id.into());
    let start_time = SystemTime::now() - begun.elapsed();
    SpanData {
        span_context: SpanContext::new(
            trace_id,
            span_id,
            TraceFlags::SAMPLED,
            false,
            TraceState::NONE,
        ),
        parent_span_id: parent_id.into(),
        parent_span_is_remote: matches!(label.kind, SpanKind::Server) && parent_id != 0,
        span_kind: match label.kind {
            SpanKind::Server => trace::SpanKind::Server,
            SpanKind::Client => trace::SpanKind::Client,
            SpanKind::Internal => trace::SpanKind::Internal,
        },
        name: label.name.into(),
        start_time,
        end_time: start_time + (ended - begun),
        attributes: Vec::new(),
        dropped_attributes_count: 0,
        events: SpanEvents::default(),
        links: SpanLinks::default(),
        status: label.error.map_or(Status::Unset, Status::error),
        instrumentation_scope: InstrumentationScope::builder("vnode-host").build(),
    }
}

/// The exporter's HTTP client. It may block, because only the processor's thread uses it.
#[derive(Debug)]
struct Client {
    agent: Agent,
    is_failing: AtomicBool,
}

impl Client {
    fn new() -> Client {
        let ring = vnode_cluster::tls::provider();
        let tls = TlsConfig::builder().unversioned_rustls_crypto_provider(ring);
        let config = Agent::config_builder()
            .tls_config(tls.build())
            .max_redirects(0)
            .proxy(None)
            .http_status_as_error(false)
            .timeout_global(Some(SEND_WITHIN));
        Client {
            agent: Agent::new_with_config(config.build()),
            is_failing: AtomicBool::new(false),
        }
    }

    fn exchange(&self, request: Request<Bytes>) -> Result<Response<Bytes>, ureq::Error> {
        let (head, mut body) = self.agent.run(request.map(Vec::from))?.into_parts();
        let body = body.with_config().limit(RESPONSE_BYTES_MAX).read_to_vec()?;
        Ok(Response::from_parts(head, body.into()))
    }
}

#[async_trait::async_trait]
impl HttpClient for Client {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let response = self.exchange(request);
        let error = match &response {
            Ok(response) => {
                (!response.status().is_success()).then(|| response.status().to_string())
            }
            Err(error) => Some(error.to_string()),
        };
        match (
            self.is_failing.swap(error.is_some(), Ordering::Relaxed),
            error,
        ) {
            (false, Some(error)) => tracing::warn!(
                error,
                "traces are dropped; check the collector at otlp_endpoint"
            ),
            (true, None) => tracing::info!("the collector takes traces again"),
            _ => {}
        }
        Ok(response?)
    }
}
