//! Messages as drivers publish and report them.

use serde_json::{Value, json};

use super::Driver;

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Every byte value, followed by a tag that identifies the payload.
pub fn binary(tag: &str) -> String {
    hex(&[&(0..=255).collect::<Vec<u8>>(), tag.as_bytes()].concat())
}

/// A message to publish or to expect.
#[derive(Clone)]
pub struct Message {
    pub topic: String,
    pub payload: String,
    pub qos: usize,
    pub retain: bool,
}

impl Message {
    pub fn command(&self, what: &str, client: &str) -> Value {
        json!({
            "do": what, "client": client, "topic": self.topic, "payload": self.payload,
            "qos": self.qos, "retain": self.retain,
        })
    }

    /// Checks that this is the client's next message, and returns it as the driver reports it.
    pub fn expect(&self, driver: &mut Driver, client: &str) -> Result<Value, String> {
        let got = driver.ask(&json!({ "do": "next", "client": client }))?;
        check("topic", &got["topic"], &json!(self.topic))?;
        check("payload", &got["payload"], &json!(self.payload))?;
        check("qos", &got["qos"], &json!(self.qos))?;
        check("retain", &got["retain"], &json!(self.retain))?;
        Ok(got)
    }
}

pub fn check(what: &str, got: &Value, want: &Value) -> Result<(), String> {
    if got == want { Ok(()) } else { Err(format!("{what}: {got} instead of {want}")) }
}
