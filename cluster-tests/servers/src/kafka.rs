//! Apache Kafka: one JVM that is both broker and KRaft controller.

use std::ffi::OsString;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use serde_json::{Value, json};

use super::server::{Sandbox, Server};
use super::{program, skip, tools_dir};

/// Favours startup time and a small footprint.
const JVM: [&str; 4] = ["-Xmx384m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"];

const PROPERTIES: &str = "
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@{controller}
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://{client},CONTROLLER://{controller}
advertised.listeners=PLAINTEXT://{client}
log.dirs=data
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
transaction.state.log.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
log.cleaner.enable=false
# Rows have fixed, old timestamps, and the first retention check runs 30 s after the start.
log.retention.ms=-1
num.network.threads=1
num.io.threads=2
# After a crash, the broker cannot register until its old session has expired.
broker.heartbeat.interval.ms=500
broker.session.timeout.ms=5000
";

/// A broker that creates topics on demand and keeps its data when it is killed.
pub struct Kafka {
    pub server: Server,
    /// Free addresses for additional listeners.
    pub spare: [SocketAddr; 4],
    java: PathBuf,
    client: Mutex<Option<JavaClient>>,
}

/// Runs `KafkaClient.java`, which answers each line of JSON with one.
struct JavaClient {
    child: Child,
    replies: BufReader<ChildStdout>,
}

impl Drop for JavaClient {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Kafka {
    /// Starts a broker; `None` if this machine has no Kafka.
    pub fn start() -> Option<Self> {
        Self::start_with("")
    }

    /// Like [`start`](Self::start), with properties that override the defaults. `{client}` and `{controller}` stand for
    /// the addresses of the two default listeners, `{0}` to `{3}` for the [spare](Self::spare) ports.
    pub fn start_with(properties: &str) -> Option<Self> {
        let java = program("java")?;
        if !tools_dir().join("kafka").is_dir() {
            skip("Kafka is not installed; run `scripts/test-tools servers`");
            return None;
        }
        let mut sandbox = Sandbox::create();
        let (address, controller) = (sandbox.address(), sandbox.address());
        let spare: [SocketAddr; 4] = std::array::from_fn(|_| sandbox.address());
        let mut properties = format!("{PROPERTIES}{properties}\n")
            .replace("{client}", &address.to_string())
            .replace("{controller}", &controller.to_string());
        for (index, address) in spare.iter().enumerate() {
            properties = properties.replace(&format!("{{{index}}}"), &address.port().to_string());
        }
        sandbox.write("server.properties", &properties);
        let mut format = sandbox.command(&java);
        format.args(jvm_arguments()).args(["kafka.tools.StorageTool", "format"]);
        sandbox.prepare(format.args([
            "--cluster-id",
            "cm9va2VyeS10ZXN0LWthZg",
            "--config",
            "server.properties",
        ]));
        let mut command = sandbox.command(&java);
        command.args(jvm_arguments()).args(["kafka.Kafka", "server.properties"]);
        let server = Server::start("Kafka", sandbox, address, command, answers);
        Some(Kafka { server, spare, java, client: None.into() })
    }

    /// The URL for a flow, without a topic.
    pub fn url(&self) -> String {
        format!("kafka://{}", self.server.address)
    }

    #[track_caller]
    pub fn create_topic(&self, topic: &str, partitions: usize) {
        self.run(&json!({"do": "create_topic", "topic": topic, "partitions": partitions}));
    }

    /// Appends records without keys to one partition.
    #[track_caller]
    pub fn produce(&self, topic: &str, partition: usize, values: impl IntoIterator<Item = impl ToString>) {
        let values: Vec<_> = values.into_iter().map(|value| value.to_string()).collect();
        self.run(&json!({"do": "produce", "topic": topic, "partition": partition, "values": values}));
    }

    /// The records that a topic has now, in order within each partition; none if it does not exist. Each is an object
    /// with `partition`, `timestamp`, `key`, `value` and `headers`, and `java_partition`: where Java's producer would
    /// have put the key.
    #[track_caller]
    pub fn records(&self, topic: &str) -> Vec<Value> {
        serde_json::from_value(self.run(&json!({"do": "records", "topic": topic}))).expect("an array")
    }

    /// The sum of the end offsets of a topic; 0 if it does not exist.
    #[track_caller]
    pub fn count(&self, topic: &str) -> usize {
        self.run(&json!({"do": "count", "topic": topic})).as_u64().expect("a number") as usize
    }

    /// Runs one of the requests that `KafkaClient.java` lists, with Kafka's own client.
    ///
    /// # Panics
    /// When it fails.
    #[track_caller]
    pub fn run(&self, request: &Value) -> Value {
        let mut client = self.client.lock().expect("no earlier request has failed");
        let client = client.get_or_insert_with(|| self.start_client());
        writeln!(client.child.stdin.as_mut().expect("a pipe"), "{request}").expect("the client runs");
        let mut line = String::new();
        client.replies.read_line(&mut line).expect("a reply");
        let mut reply: Value = serde_json::from_str(&line).expect("JSON from KafkaClient.java");
        assert!(reply["error"].is_null(), "{}: {}", request["do"], reply["error"]);
        reply["result"].take()
    }

    fn start_client(&self) -> JavaClient {
        let source = self.server.sandbox.write("KafkaClient.java", include_str!("KafkaClient.java"));
        let mut command = Command::new(&self.java);
        command.args(jvm_arguments()).arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=off");
        command.arg(source).arg(self.server.address.to_string());
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("java");
        let replies = BufReader::new(child.stdout.take().expect("a pipe"));
        JavaClient { child, replies }
    }
}

fn jvm_arguments() -> impl Iterator<Item = OsString> {
    let jars = std::path::absolute(tools_dir().join("kafka/*")).expect("a path");
    let options = JVM.into_iter().chain(["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp"]);
    options.map(OsString::from).chain([jars.into()])
}

/// Whether the broker answers an `ApiVersions` request. It may listen before it does.
fn answers(address: SocketAddr) -> bool {
    let exchange = || {
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        stream.write_all(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0, 0])?;
        stream.read_exact(&mut [0; 4])
    };
    exchange().is_ok()
}
