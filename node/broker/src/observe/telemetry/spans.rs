//! The spans of messages under way, and the exporter that sends them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mqtt::{Properties, Property, ReasonCode};
use opentelemetry::propagation::{Extractor, TextMapPropagator as _};
use opentelemetry::trace::{
    Span as _, SpanKind, Status, TraceContextExt as _, Tracer as _, TracerProvider as _,
};
use opentelemetry::{Context, KeyValue};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::resource::EnvResourceDetector;
use opentelemetry_sdk::trace::{SdkTracer, SdkTracerProvider, Span};
use parking_lot::Mutex;
use session::{Conn, Direction, Event};
use tonic::transport::ClientTlsConfig;
use tracing::warn;

use super::SpansError;

/// Most spans that wait for an acknowledgement. Further ones end at once.
const OPEN_MAX: usize = 65_536;

/// A packet id in use: its connection, whether the client chose it, and the id.
type Exchange = (u64, bool, u16);

/// Makes spans of the messages that belong to a trace.
pub struct Spans {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
    open: Mutex<BTreeMap<Exchange, Span>>,
}

impl Spans {
    /// Starts to send spans to the collector, if there is one. Call it within the runtime that will send
    /// them. The collector need not be running yet.
    ///
    /// # Errors
    /// Says why the collector cannot be used.
    pub fn start(collector: Option<&str>, node: &str) -> Result<Option<Arc<Self>>, SpansError> {
        let Some(collector) = collector else { return Ok(None) };
        let exporter = SpanExporter::builder()
            .with_tonic()
            .with_tls_config(ClientTlsConfig::new().with_enabled_roots())
            .with_endpoint(collector)
            .build()
            .map_err(|error| SpansError::Exporter(error.into()))?;
        let described = Resource::builder_empty()
            .with_attributes([
                KeyValue::new("service.name", "rookery"),
                KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
                KeyValue::new("service.instance.id", node.to_owned()),
            ])
            // Attributes in OTEL_RESOURCE_ATTRIBUTES take precedence.
            .with_detector(Box::new(EnvResourceDetector::new()));
        let provider = SdkTracerProvider::builder()
            .with_batch_exporter(exporter)
            .with_resource(described.build())
            .build();
        Ok(Some(Arc::new(Self::of(provider))))
    }

    pub(super) fn of(provider: SdkTracerProvider) -> Self {
        Self { tracer: provider.tracer("rookery"), provider, open: Mutex::default() }
    }

    /// Begins or ends a span, if the event is about a message that belongs to a trace.
    pub fn note(&self, conn: &Conn, event: &Event<'_>) {
        match event.what {
            "PUBLISH" => self.begin(conn, event),
            "PUBACK" | "PUBREC" => self.end(conn, event),
            "closed" => self.abandon(conn),
            _ => {}
        }
    }

    fn begin(&self, conn: &Conn, event: &Event<'_>) {
        let Some(parent) = parent_of(event.properties) else { return };
        let by_client = event.way == Direction::In;
        // The topic is not part of the span's name, because there are too many topics.
        let (name, kind, operation) = match by_client {
            true => ("publish", SpanKind::Server, "receive"),
            false => ("deliver", SpanKind::Client, "send"),
        };
        let attributes = [
            KeyValue::new("messaging.system", "mqtt"),
            KeyValue::new("messaging.operation.name", name),
            KeyValue::new("messaging.operation.type", operation),
            KeyValue::new("messaging.destination.name", event.topic.unwrap_or_default().to_owned()),
            KeyValue::new("messaging.client.id", conn.client().to_owned()),
            KeyValue::new("messaging.message.body.size", event.payload.map_or(0, <[u8]>::len) as i64),
            KeyValue::new("mqtt.qos", event.qos.map_or(0, |qos| qos as i64)),
        ];
        let span = self.tracer.span_builder(name).with_kind(kind).with_attributes(attributes);
        let span = span.start_with_context(&self.tracer, &parent);
        // At QoS 0 no acknowledgement will end the span, so it ends here. So does one beyond the limit.
        let Some(packet_id) = event.packet_id else { return };
        let mut open = self.open.lock();
        let earlier =
            if open.len() < OPEN_MAX { open.insert((conn.id(), by_client, packet_id), span) } else { None };
        drop(open);
        // Outside of the lock, because dropping a span exports it.
        drop(earlier);
    }

    /// The receiver of a message has answered it: the client one of ours, or this node one of the client's.
    fn end(&self, conn: &Conn, event: &Event<'_>) {
        let Some(packet_id) = event.packet_id else { return };
        let ended = self.open.lock().remove(&(conn.id(), event.way == Direction::Out, packet_id));
        let Some(mut span) = ended else { return };
        if let Some(reason) = event.reason.filter(|reason| reason.is_error()) {
            span.set_status(Status::error(ReasonCode::name(reason)));
        }
        span.end();
    }

    fn abandon(&self, conn: &Conn) {
        let mut open = self.open.lock();
        let of_conn = (conn.id(), false, 0)..=(conn.id(), true, u16::MAX);
        let left: Vec<Exchange> = open.range(of_conn).map(|(exchange, _)| *exchange).collect();
        let left: Vec<Span> = left.iter().filter_map(|exchange| open.remove(exchange)).collect();
        drop(open);
        for mut span in left {
            span.set_status(Status::error("the connection ended before the acknowledgement"));
            span.end();
        }
    }

    /// Sends the remaining spans, as far as `within` allows. Blocks.
    pub fn finish(&self, within: Duration) {
        if let Err(error) = self.provider.shutdown_with_timeout(within) {
            warn!(%error, "the last spans were not sent");
        }
    }
}

/// The trace that a message belongs to, if its publisher records it. In MQTT 5.0, user properties carry what
/// HTTP has in headers (W3C Trace Context: MQTT protocol).
fn parent_of(properties: &[u8]) -> Option<Context> {
    if properties.is_empty() {
        return None;
    }
    let context = TraceContextPropagator::new().extract_with_context(&Context::new(), &Headers(properties));
    context.span().span_context().is_sampled().then_some(context)
}

struct Headers<'a>(&'a [u8]);

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        Properties::new(self.0).find_map(|property| match property {
            Property::UserProperty(name, value) if name.eq_ignore_ascii_case(key) => Some(value),
            _ => None,
        })
    }

    fn keys(&self) -> Vec<&str> {
        Properties::new(self.0)
            .filter_map(|property| match property {
                Property::UserProperty(name, _) => Some(name),
                _ => None,
            })
            .collect()
    }
}
