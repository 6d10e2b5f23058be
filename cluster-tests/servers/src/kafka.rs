//! What flows send to Kafka. The server is noida-db, an emulator for development: Apache's own cannot be installed from
//! the registries that tests use.

use std::process::Command;

use serde_json::Value;

use super::server::{Sandbox, Server, listens};
use super::{lines, program, tools_dir};

/// Prints the first COUNT records of a topic as JSON.
const READ: &str = r#"
import asyncio, json, sys
from aiokafka import AIOKafkaConsumer

async def main(server, topic, count):
    async with AIOKafkaConsumer(topic, bootstrap_servers=server, auto_offset_reset="earliest") as consumer:
        for _ in range(int(count)):
            record = await consumer.getone()
            text = lambda part: None if part is None else part.decode()
            headers = {name: text(value) for name, value in record.headers}
            print(json.dumps({"key": text(record.key), "value": text(record.value), "headers": headers}))

asyncio.run(asyncio.wait_for(main(*sys.argv[1:]), 60))
"#;

/// Prints how many records a topic has.
const COUNT: &str = r#"
import asyncio, sys
from aiokafka import AIOKafkaConsumer, TopicPartition

async def main(server, topic):
    async with AIOKafkaConsumer(bootstrap_servers=server) as consumer:
        await consumer.topics()
        partitions = [TopicPartition(topic, number) for number in consumer.partitions_for_topic(topic)]
        print(sum((await consumer.end_offsets(partitions)).values()))

asyncio.run(main(*sys.argv[1:]))
"#;

/// Speaks Kafka's protocol, and is not Kafka.
pub struct KafkaStandIn {
    pub server: Server,
}

impl KafkaStandIn {
    /// Starts it; `None` if it is not installed.
    pub fn start() -> Option<Self> {
        let noida = program("noida-db")?;
        let mut sandbox = Sandbox::create();
        let address = sandbox.address();
        let mut command = sandbox.command(&noida);
        command.args(["start", "--host", "127.0.0.1", "--only", "kafka", "--data-dir", "data"]);
        command.args(["--kafka-port", &address.port().to_string()]);
        let server = Server::start("the stand-in for Kafka", sandbox, address, command, listens);
        Some(KafkaStandIn { server })
    }

    /// The URL for a flow that sends to this topic.
    pub fn url(&self, topic: &str) -> String {
        format!("kafka://{}/{topic}", self.server.address)
    }

    /// Waits for the first `count` records of a topic. Each is an object with `key`, `value` and `headers`.
    ///
    /// # Panics
    /// When they do not come.
    #[track_caller]
    pub fn read(&self, topic: &str, count: usize) -> Vec<Value> {
        self.python(READ, topic, &[&count.to_string()])
    }

    /// The number of records in a topic.
    pub fn count(&self, topic: &str) -> usize {
        self.python(COUNT, topic, &[])[0].as_u64().expect("a number") as usize
    }

    /// Runs a program that prints lines of JSON.
    #[track_caller]
    fn python(&self, program: &str, topic: &str, more: &[&str]) -> Vec<Value> {
        let mut command = Command::new(tools_dir().join("servers/bin/python"));
        command.args(["-c", program, &self.server.address.to_string(), topic]).args(more);
        let lines = lines(&mut command).unwrap_or_else(|error| panic!("{topic}: {error}"));
        lines.iter().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }
}
