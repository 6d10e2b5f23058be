//! `rookery flow test`

use std::fs::File;
use std::io::{BufRead, BufReader, stdin};
use std::ops::ControlFlow;
use std::path::Path;

use api::flows::{FlowDetails, FlowResult, FlowSample, FlowTestRequest, FlowTested};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flows::{Definition, check_name};
use serde_json::{Map, Value};
use util::env;

use super::super::args::{FlowOptions, Format};
use super::super::client::Api;
use super::super::exit::{Exit, Failure};
use super::super::input::LineReader;
use super::super::out;
use super::{change, path, pointed, warn};

/// Names of events begin with it.
const EVENTS: &str = "$events/";

/// What is tested: a request that lacks only its samples.
pub struct Tested(FlowTestRequest);

impl Tested {
    /// `flow`: a name or a statement. With a target or options, the flow is tested as if it had them.
    pub async fn new(
        api: &Api,
        flow: String,
        to: Option<String>,
        options: FlowOptions,
    ) -> Result<Self, Failure> {
        let FlowOptions { with, guarantee, order_by, dead_letters, .. } = &options;
        let is_plain = to.is_none()
            && with.is_empty()
            && guarantee.is_none()
            && order_by.is_none()
            && dead_letters.is_none();
        let is_name = check_name(flows::split_name(&flow).1).is_ok();
        Ok(Self(match (is_name, is_plain) {
            (true, true) => FlowTestRequest { flow: Some(flow), ..FlowTestRequest::default() },
            (false, true) => FlowTestRequest { sql: Some(flow), ..FlowTestRequest::default() },
            (is_name, false) => {
                let mut definition = if is_name {
                    api.get::<FlowDetails>(&path(&flow)).await?.definition.known
                } else {
                    Definition { sql: flow, ..Definition::default() }
                };
                change(&mut definition, None, to, options);
                FlowTestRequest { definition: Some(definition), ..FlowTestRequest::default() }
            }
        }))
    }

    pub async fn with_message(
        self,
        api: &Api,
        topic: String,
        payload: Option<String>,
        client_id: String,
        format: Format,
    ) -> Result<(), Failure> {
        let payload = match payload {
            None => Value::Null,
            Some(fields) if topic.starts_with(EVENTS) => serde_json::from_str(&fields)
                .map_err(|error| usage(format!("--payload: expected the event's fields as JSON: {error}")))?,
            Some(text) => text.into(),
        };
        let sample = FlowSample { topic, payload, client_id, ..FlowSample::default() };
        self.with_sample(api, sample, true, format).await.map(drop)
    }

    /// Tests with each line as soon as it comes, so that live messages can be piped in.
    pub async fn with_file(self, api: &Api, file: &Path, format: Format) -> Result<(), Failure> {
        let shown = file.display();
        let from: Box<dyn BufRead + Send> = if file == Path::new("-") {
            Box::new(BufReader::new(stdin()))
        } else {
            Box::new(BufReader::new(File::open(file).map_err(|error| usage(format!("{shown}: {error}")))?))
        };
        let mut reader = LineReader::new(from);
        let mut is_first = true;
        loop {
            // Not on this thread: the connection to the node may end meanwhile.
            let (lines, rest) = env::blocking(move || (reader.read(), reader)).await;
            reader = rest;
            let lines = lines.map_err(|error| usage(format!("{shown}: {error}")))?;
            if lines.is_empty() {
                return Ok(());
            }
            for (number, line) in lines {
                if line.trim().is_empty() {
                    continue;
                }
                let sample =
                    sample(line.as_bytes()).map_err(|error| usage(format!("{shown}:{number}: {error}")))?;
                if self.with_sample(api, sample, is_first, format).await?.is_break() {
                    return Ok(());
                }
                is_first = false;
            }
        }
    }

    /// `Break`: nobody reads the output any more.
    async fn with_sample(
        &self,
        api: &Api,
        sample: FlowSample,
        warns: bool,
        format: Format,
    ) -> Result<ControlFlow<()>, Failure> {
        let request = FlowTestRequest { samples: vec![sample], ..self.0.clone() };
        let tested = api.post("/api/v1/flows/test", &request).await;
        let sql = request.sql.or(request.definition.map(|definition| definition.sql)).unwrap_or_default();
        let FlowTested { results, warnings } = tested.map_err(|failure| pointed(failure, &sql))?;
        if warns {
            warn(&warnings);
        }
        let mut text = String::new();
        for result in &results {
            text.push_str(&out::rendered(format, result, describe)?);
        }
        out::write(text.as_bytes())
    }
}

fn usage(what: String) -> Failure {
    Failure::new(Exit::Usage, what)
}

/// Reads a line, as `mqtt sub -o json` prints it too.
fn sample(line: &[u8]) -> Result<FlowSample, String> {
    let mut fields: Map<String, Value> = serde_json::from_slice(line)
        .map_err(|error| format!("expected one JSON object per line: {error}"))?;
    // A subscriber's own: a flow gets each message once.
    fields.remove("dup");
    if let Some(digits) = fields.remove("payload_hex") {
        let bytes = digits
            .as_str()
            .and_then(bytes_of)
            .ok_or("payload_hex must be an even number of hexadecimal digits")?;
        fields.insert("payload_base64".to_owned(), STANDARD.encode(bytes).into());
    }
    serde_json::from_value(Value::Object(fields)).map_err(|error| error.to_string())
}

fn bytes_of(digits: &str) -> Option<Vec<u8>> {
    let (pairs, rest) = digits.as_bytes().as_chunks::<2>();
    let byte = |pair: &[u8; 2]| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok();
    pairs.iter().map(byte).collect::<Option<_>>().filter(|_| rest.is_empty())
}

/// Rows, and below them what would be sent.
fn describe(FlowResult { rows, sent, why }: &FlowResult) -> String {
    let mut lines: Vec<String> = rows.iter().map(|row| out::escaped(row)).collect();
    if !sent.is_empty() {
        lines.push("would send:".to_owned());
        let each = sent.iter().flat_map(|sent| sent.lines());
        lines.extend(each.map(|line| format!("  {}", out::escaped(line))));
    }
    lines.extend(why.iter().map(|why| format!("no row: {}", out::escaped(why))));
    lines.into_iter().flat_map(|line| [line, "\n".to_owned()]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_mqtt_sub_are_samples() {
        let line = br#"{"topic":"a","payload_hex":"00ff","qos":1,"retain":false,"dup":true,"user_properties":[["a","b"]]}"#;
        let read = sample(line).expect("a sample");
        assert_eq!((read.payload_base64.as_deref(), read.qos), (Some("AP8="), 1));
        assert_eq!(sample(br#"{"topic":"a","payload":{"t":1}}"#).expect("a sample").payload["t"], 1);
        for (wrong, what) in [
            (r#"{"topic":"a","text":"x"}"#, "unknown field `text`"),
            (r#"{"topic":"a","payload_hex":"0"}"#, "hexadecimal"),
            (r#"{"payload":"a"}"#, "missing field `topic`"),
            ("a b", "expected value"),
        ] {
            let error = sample(wrong.as_bytes()).expect_err(wrong);
            assert!(error.contains(what), "{error}");
        }
    }

    #[test]
    fn rows_and_what_is_sent_are_told_apart() {
        let sent = vec!["POST /\n{\"t\":\"\u{1b}\"}".to_owned()];
        let result = FlowResult { rows: vec!["{}".to_owned()], sent, why: None };
        assert_eq!(describe(&result), "{}\nwould send:\n  POST /\n  {\"t\":\"\\u{1b}\"}\n");
        let nothing = FlowResult { why: Some("x".to_owned()), ..FlowResult::default() };
        assert_eq!(describe(&nothing), "no row: x\n");
    }
}
