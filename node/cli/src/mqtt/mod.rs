//! `rookery mqtt …`: a small client to try a broker out and to check that it works.

pub mod bench;
pub mod connection;
mod sub;
mod target;
mod url;

#[cfg(test)]
mod tests;

use std::io::Read as _;
use std::ops::ControlFlow;
use std::time::Duration;

use client::{Delivery, Kind, Login, Session};
use mqtt::{Connect, DecodeError, ForwardProperties, Message, Oversize, QoS, encode, topic};
use schemars::JsonSchema;
use serde::Serialize;
use util::env;

use super::args::{Format, MqttArgs, MqttCommand, Protocol};
use super::exit::{Exit, Failure};
use super::{out, password};
use target::targets;
use url::url;

const KEEP_ALIVE_S: u16 = 30;
/// Largest message read from stdin, bytes: what one packet can carry.
const MAX_STDIN_BYTES: u64 = 268_435_455;

pub async fn run(command: MqttCommand, format: Format) -> Result<(), Failure> {
    match command {
        MqttCommand::Pub {
            connection,
            topic,
            topic_option,
            message,
            message_option,
            retain,
            delay,
            user_property,
        } => {
            let topic = topic.or(topic_option).unwrap_or_default();
            topic::valid_new_name(&topic, usize::MAX)
                .map_err(|e| Failure::new(Exit::Usage, format!("{topic:?}: {}", e.what())))?;
            let delay_s = delay.map(seconds).transpose()?;
            let sent_to = match delay_s {
                Some(delay_s) => format!("$delayed/{delay_s}/{topic}"),
                None => topic.clone(),
            };
            let properties = properties(&connection, &user_property)?;
            let payload = match message.or(message_option) {
                Some(text) => text.into_bytes(),
                None => read_stdin()?,
            };
            let message = Message {
                content: mqtt::Content::new(&sent_to, &payload, &properties, ""),
                qos: qos(&connection),
                retain,
                expires_at_ms: 0,
            };
            let mut session = connect(&connection).await?;
            session.publish(&message.borrow()).await?;
            session.disconnect().await?;
            let (bytes, qos) = (message.payload().len(), message.qos as u8);
            out::done(format, &Published { topic, bytes, qos, retain, delay_s })
        }
        MqttCommand::Bench(args) => bench::run(args, format).await,
        MqttCommand::Sub { connection, mut filters, topic, count, within } => {
            filters.extend(topic);
            for filter in &filters {
                topic::valid_filter(filter, usize::MAX)
                    .map_err(|e| Failure::new(Exit::Usage, format!("{filter:?}: {}", e.what())))?;
            }
            sub::run(&connection, &filters, count, within, format).await
        }
    }
}

impl From<client::Error> for Failure {
    fn from(error: client::Error) -> Self {
        let exit = match error.kind {
            Kind::Refused | Kind::Protocol => Exit::Error,
            Kind::Unauthorized => Exit::Unauthorized,
            Kind::Unreachable => Exit::Unhealthy,
            Kind::TimedOut => Exit::Timeout,
            Kind::Invalid => Exit::Usage,
        };
        Self::new(exit, error.message)
    }
}

impl From<Oversize> for Failure {
    fn from(error: Oversize) -> Self {
        client::Error::from(error).into()
    }
}

impl From<DecodeError> for Failure {
    fn from(error: DecodeError) -> Self {
        client::Error::from(error).into()
    }
}

/// Opens a session with the broker that `args` name.
async fn connect(args: &MqttArgs) -> Result<Session, Failure> {
    let target = targets(vec![url(args)?], &args.tls).await?.remove(0);
    let password = password::of_client(args.password_file.as_deref())?;
    let client_id = args.client_id.clone().unwrap_or_else(|| format!("rookery-{:016x}", env::random_u64()));
    let expiry_s =
        args.session_expiry.map_or(0, |expiry| u32::try_from(expiry.as_secs()).unwrap_or(u32::MAX));
    let login = Login::new(&Connect {
        clean_start: expiry_s == 0,
        keep_alive_s: KEEP_ALIVE_S,
        client_id: &client_id,
        username: args.username.as_deref(),
        password: password.as_deref(),
        session_expiry_s: expiry_s,
        ..Connect::new(args.protocol.into())
    })?;
    Ok(Session::connect(target, login, args.timeout).await?)
}

/// Whole seconds, not less than asked for.
fn seconds(delay: Duration) -> Result<u32, Failure> {
    u32::try_from(delay.as_millis().div_ceil(1_000))
        .map_err(|_| Failure::new(Exit::Usage, format!("--delay: at most {} seconds", u32::MAX)))
}

fn qos(args: &MqttArgs) -> QoS {
    QoS::from_u8(args.qos).unwrap_or_default()
}

/// The user properties in wire format.
fn properties(args: &MqttArgs, user: &[(String, String)]) -> Result<Vec<u8>, Failure> {
    let mut properties = Vec::new();
    if !user.is_empty() && args.protocol != Protocol::V5 {
        return Err(Failure::new(Exit::Usage, "--user-property requires MQTT 5.0, see --protocol"));
    }
    for (name, value) in user {
        encode::user_property(&mut properties, name, value)?;
    }
    Ok(properties)
}

fn read_stdin() -> Result<Vec<u8>, Failure> {
    let mut payload = Vec::new();
    std::io::stdin().lock().take(MAX_STDIN_BYTES).read_to_end(&mut payload)?;
    Ok(payload)
}

/// A message that was published.
#[derive(Serialize, JsonSchema)]
pub(super) struct Published {
    topic: String,
    /// Size of the payload.
    bytes: usize,
    qos: u8,
    retain: bool,
    /// Seconds until it is published.
    #[serde(skip_serializing_if = "Option::is_none")]
    delay_s: Option<u32>,
}

/// A received message. It has either `payload` or `payload_hex`.
#[derive(Serialize, JsonSchema)]
pub(super) struct Received<'a> {
    topic: &'a str,
    /// The payload, if it is text.
    #[serde(skip_serializing_if = "Option::is_none")]
    payload: Option<&'a str>,
    /// The payload in hexadecimal, if it is not text.
    #[serde(skip_serializing_if = "Option::is_none")]
    payload_hex: Option<String>,
    qos: u8,
    /// It was retained when the client subscribed.
    retain: bool,
    /// It may have been delivered before.
    dup: bool,
    /// In order; names may occur several times.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    user_properties: Vec<(&'a str, &'a str)>,
}

fn print(delivery: &Delivery, format: Format) -> Result<ControlFlow<()>, Failure> {
    let message = &delivery.message;
    let text = std::str::from_utf8(message.payload()).ok();
    // Decoding the packet has checked them.
    let properties = ForwardProperties::from_wire(message.properties()).unwrap_or_default();
    let received = Received {
        topic: message.topic(),
        payload: text,
        payload_hex: text.is_none().then(|| message.payload().iter().map(|b| format!("{b:02x}")).collect()),
        qos: message.qos as u8,
        retain: message.retain,
        dup: delivery.dup,
        user_properties: properties.user_properties().iter().collect(),
    };
    let text = out::rendered(format, &received, |received| {
        let payload = String::from_utf8_lossy(message.payload());
        format!("{} {}\n", out::escaped(received.topic), out::escaped(&payload))
    })?;
    out::write(text.as_bytes())
}
