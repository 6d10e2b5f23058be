//! From the events of a connection to the spans that a collector gets.

use std::sync::Arc;
use std::time::Duration;

use mqtt::{QoS, ReasonCode, Version, encode};
use opentelemetry::trace::{SpanId, SpanKind, Status, TraceId};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use parking_lot::Mutex;
use session::testing::{Harness, encoded};
use session::{Event, Limits};

use super::Spans;

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const PARENT: &str = "00f067aa0ba902b7";

/// A collector in memory.
#[derive(Clone, Debug, Default)]
struct Ended(Arc<Mutex<Vec<SpanData>>>);

impl SpanExporter for Ended {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.0.lock().extend(batch);
        Ok(())
    }
}

impl Ended {
    /// The spans that have ended since the last call, as text.
    fn take(&self) -> Vec<String> {
        let word = |span: SpanData| {
            assert_eq!(span.span_context.trace_id(), TraceId::from_hex(TRACE).expect("hexadecimal"));
            assert_eq!(span.parent_span_id, SpanId::from_hex(PARENT).expect("hexadecimal"));
            let kind = if span.span_kind == SpanKind::Server { "in" } else { "out" };
            let of = |key: &str| {
                let found = span.attributes.iter().find(|attribute| attribute.key.as_str() == key);
                found.map_or(String::new(), |attribute| attribute.value.to_string())
            };
            let why = match &span.status {
                Status::Error { description } => format!(": {description}"),
                _ => String::new(),
            };
            let (client, topic) = (of("messaging.client.id"), of("messaging.destination.name"));
            format!("{kind} {} {topic} {client} q{}{why}", span.name, of("mqtt.qos"))
        };
        std::mem::take(&mut *self.0.lock()).into_iter().map(word).collect()
    }
}

struct Node {
    spans: Spans,
    ended: Ended,
    harness: Harness,
}

impl Node {
    fn new() -> Self {
        let ended = Ended::default();
        let provider = SdkTracerProvider::builder().with_simple_exporter(ended.clone()).build();
        let harness = Harness::connected(Version::V5, Limits::default(), false);
        Self { spans: Spans::of(provider), ended, harness }
    }

    fn note(&self, event: &Event<'_>) {
        self.spans.note(&self.harness.conn, event);
    }
}

/// User properties of a publisher whose trace has these flags.
fn belonging(flags: &str) -> Vec<u8> {
    let parent = format!("00-{TRACE}-{PARENT}-{flags}");
    encoded(|buf| {
        encode::user_property(buf, "other", "x").expect("fits");
        encode::user_property(buf, "traceparent", &parent).expect("fits");
    })
}

fn publish<'a>(event: Event<'a>, properties: &'a [u8], packet_id: Option<u16>) -> Event<'a> {
    let qos = if packet_id.is_some() { QoS::AtLeastOnce } else { QoS::AtMostOnce };
    Event { topic: Some("plant/1"), qos: Some(qos), payload: Some(b"21"), properties, packet_id, ..event }
}

#[test]
fn a_span_lasts_until_the_acknowledgement() {
    let (node, recorded) = (Node::new(), belonging("01"));
    node.note(&publish(Event::received("PUBLISH"), &recorded, Some(1)));
    // The same id, chosen by the other side.
    node.note(&publish(Event::sent("PUBLISH"), &recorded, Some(1)));
    assert!(node.ended.take().is_empty());
    node.note(&Event::received("PUBACK").of(1, ReasonCode::Success));
    assert_eq!(node.ended.take(), ["out deliver plant/1 c q1"]);
    node.note(&Event::sent("PUBACK").of(1, ReasonCode::NotAuthorized));
    assert_eq!(node.ended.take(), ["in publish plant/1 c q1: Not authorized"]);
    node.note(&publish(Event::sent("PUBLISH"), &recorded, None));
    assert_eq!(node.ended.take(), ["out deliver plant/1 c q0"]);
}

#[test]
fn open_spans_end_with_their_connection() {
    let (node, recorded) = (Node::new(), belonging("01"));
    for id in [1, u16::MAX] {
        node.note(&publish(Event::sent("PUBLISH"), &recorded, Some(id)));
    }
    let another = Harness::connected(Version::V5, Limits::default(), false);
    node.spans.note(&another.conn, &Event::here("closed"));
    assert!(node.ended.take().is_empty());
    node.note(&Event::here("closed"));
    let lost = "out deliver plant/1 c q1: the connection ended before the acknowledgement";
    assert_eq!(node.ended.take(), [lost, lost]);
    node.spans.finish(Duration::from_secs(1));
}

#[test]
fn only_recorded_traces_have_spans() {
    let node = Node::new();
    let malformed = encoded(|buf| encode::user_property(buf, "traceparent", "00-4bf9-01").expect("fits"));
    for properties in [belonging("00"), malformed, Vec::new()] {
        node.note(&publish(Event::received("PUBLISH"), &properties, None));
        node.note(&publish(Event::received("PUBLISH"), &properties, Some(1)));
        node.note(&Event::sent("PUBACK").of(1, ReasonCode::Success));
    }
    assert!(node.ended.take().is_empty());
}
