//! A stream of Redis, read by a group. The group has one consumer, whose name is that of the group: entries that a node
//! was given before it died are found under that name by the next.

use std::collections::VecDeque;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use ::mqtt::QoS;

use super::{Done, Group, Next, Record, Source, SourceError, user_properties};
use crate::redis::command::write;
use crate::redis::reply::Reply;
use crate::redis::wire::{Endpoint, Wire};
use crate::{BadTarget, Context, FLOW_HOPS, Options};

/// How long a server waits for entries.
const MOMENT: Duration = Duration::from_millis(500);
/// The field that becomes the payload. Without it, all fields do, as JSON.
const PAYLOAD: &str = "payload";

struct Stream {
    endpoint: Endpoint,
    context: Arc<Context>,
    stream: String,
    group: String,
    from_start: bool,
    wire: Option<Wire>,
    /// The last entry that was returned.
    last: String,
    /// Whether the server may have entries for this group behind `last` that did not arrive here.
    has_pending: bool,
    number: u64,
    /// What was returned and is not done.
    open: VecDeque<(u64, String)>,
}

pub fn source(
    mut options: Options,
    stream: &str,
    flow: &str,
    context: &Arc<Context>,
) -> Result<Box<dyn Source>, BadTarget> {
    let endpoint = Endpoint::take(&mut options)?;
    let Group { name, from_start } = Group::take(&mut options, flow)?;
    options.finish(&[&Group::KNOWN[..], &endpoint.known()].concat())?;
    Ok(Box::new(Stream {
        endpoint,
        context: Arc::clone(context),
        stream: stream.to_owned(),
        group: name,
        from_start,
        wire: None,
        last: "0".to_owned(),
        has_pending: true,
        number: 0,
        open: VecDeque::new(),
    }))
}

impl Stream {
    async fn read(&mut self, max: usize) -> Result<Vec<Record>, String> {
        let count = max.max(1).to_string();
        let moment = MOMENT.as_millis().to_string();
        loop {
            let mut command = vec!["XREADGROUP", "GROUP", &self.group, &self.group, "COUNT", &count];
            if !self.has_pending {
                command.extend(["BLOCK", &moment]);
            }
            let from = if self.has_pending { self.last.as_str() } else { ">" };
            command.extend(["STREAMS", &self.stream, from]);
            let command = command.into_iter().map(str::to_owned).collect::<Vec<_>>();
            let entries = entries(self.ask(&command).await?).ok_or("gives a strange answer to XREADGROUP")?;
            if entries.is_empty() && take(&mut self.has_pending) {
                continue;
            }
            let mut records = Vec::new();
            let mut deleted = Vec::new();
            for (id, fields) in entries {
                self.last.clone_from(&id);
                match fields {
                    Some(fields) => {
                        self.number += 1;
                        self.open.push_back((self.number, id.clone()));
                        records.push(record(self.number, id, &self.stream, fields));
                    }
                    None => deleted.push(id),
                }
            }
            if !deleted.is_empty() {
                self.acknowledge(&deleted).await?;
            }
            if !records.is_empty() || !self.has_pending {
                return Ok(records);
            }
        }
    }

    async fn acknowledge(&mut self, ids: &[String]) -> Result<(), String> {
        let command = ["XACK", &self.stream, &self.group].map(str::to_owned);
        self.ask(&[&command[..], ids].concat()).await.map(drop)
    }

    /// Connects if there is no connection, and returns the answer to a command.
    async fn ask(&mut self, command: &[String]) -> Result<Reply, String> {
        let (host, port) = self.endpoint.servers.list[0].clone();
        let told = |why: String| format!("redis {host}:{port}: {why}");
        // It comes back when it is whole: a caller that stops waiting leaves an answer behind.
        let mut wire = match self.wire.take() {
            Some(wire) => wire,
            None => self.connect().await.map_err(told)?,
        };
        let reply = exchange(&mut wire, command, self.endpoint.patience).await.map_err(told)?;
        self.wire = Some(wire);
        Ok(reply)
    }

    async fn connect(&mut self) -> Result<Wire, String> {
        let mut wire = Wire::connect(&self.endpoint, &self.context, &self.endpoint.servers.list[0]).await?;
        let start = if self.from_start { "0" } else { "$" };
        let create = ["XGROUP", "CREATE", &self.stream, &self.group, start, "MKSTREAM"].map(str::to_owned);
        match exchange(&mut wire, &create, self.endpoint.patience).await {
            Err(why) if !why.starts_with("BUSYGROUP") => return Err(why),
            _ => {}
        }
        // What was on its way when the last connection ended is pending.
        self.has_pending = true;
        Ok(wire)
    }
}

async fn exchange(wire: &mut Wire, command: &[String], patience: Duration) -> Result<Reply, String> {
    let mut bytes = Vec::new();
    write(&command.iter().map(String::as_bytes).collect::<Vec<_>>(), &mut bytes);
    let mut replies = Vec::new();
    wire.exchange(&bytes, 1, patience + MOMENT, &mut replies).await.map_err(|error| error.to_string())?;
    match replies.pop() {
        Some(Reply::Error(why)) => Err(why),
        reply => reply.ok_or_else(|| "no answer".to_owned()),
    }
}

impl Source for Stream {
    fn next(&mut self, max: usize) -> Next<'_> {
        Box::pin(async move { self.read(max).await.map_err(SourceError::Read) })
    }

    fn done(&mut self, upto: u64) -> Done<'_> {
        Box::pin(async move {
            let count = self.open.partition_point(|(number, _)| *number <= upto);
            if count > 0 {
                let ids: Vec<_> = self.open.iter().take(count).map(|(_, id)| id.clone()).collect();
                self.acknowledge(&ids).await.map_err(SourceError::Acknowledge)?;
                self.open.drain(..count);
            }
            Ok(())
        })
    }
}

type Fields = Vec<(String, Vec<u8>)>;

/// The entries of an answer: ids and fields. `None` instead of fields: the entry was deleted.
fn entries(reply: Reply) -> Option<Vec<(String, Option<Fields>)>> {
    let list = |reply| if let Reply::List(list) = reply { Some(list) } else { None };
    let text = |reply| if let Reply::Text(text) = reply { Some(text) } else { None };
    if reply == Reply::Nil {
        return Some(Vec::new());
    }
    // One stream was asked for: its name and its entries.
    let entries = list(list(list(reply)?.pop()?)?.pop()?)?;
    let entry = |entry| {
        let [id, fields] = <[Reply; 2]>::try_from(list(entry)?).ok()?;
        let id = String::from_utf8(text(id)?).ok()?;
        if fields == Reply::Nil {
            return Some((id, None));
        }
        let mut flat = list(fields)?.into_iter();
        let mut fields = Vec::new();
        while let (Some(name), Some(value)) = (flat.next(), flat.next()) {
            fields.push((String::from_utf8_lossy(&text(name)?).into_owned(), text(value)?));
        }
        Some((id, Some(fields)))
    };
    entries.into_iter().map(entry).collect()
}

fn record(number: u64, id: String, stream: &str, mut fields: Fields) -> Record {
    let at_ms = id.split('-').next().and_then(|at| at.parse().ok()).unwrap_or(0);
    let hops: Fields = fields.extract_if(.., |(name, _)| name == FLOW_HOPS).collect();
    let payload = match fields.iter().position(|(name, _)| name == PAYLOAD) {
        Some(index) => fields.remove(index).1,
        None => {
            let text = |value: Vec<u8>| String::from_utf8_lossy(&value).into_owned().into();
            let all = take(&mut fields).into_iter().map(|(name, value)| (name, text(value)));
            serde_json::Value::Object(all.collect()).to_string().into_bytes()
        }
    };
    let properties = user_properties(fields.into_iter().chain(hops));
    Record {
        number,
        id,
        topic: stream.to_owned(),
        payload,
        qos: QoS::AtLeastOnce,
        properties,
        at_ms,
        ..Record::default()
    }
}

#[cfg(test)]
mod tests {
    use ::mqtt::ForwardProperties;

    use super::*;

    #[test]
    fn fields_become_payload_and_properties() {
        for (names, payload, properties) in [
            (&["a", "b"][..], r#"{"a":"1","b":"1"}"#, &[][..]),
            (&["id", "payload", "b"], "1", &["id", "b"]),
            // Circles are counted, whatever the payload is.
            (&["a", FLOW_HOPS], r#"{"a":"1"}"#, &[FLOW_HOPS]),
            (&["payload", FLOW_HOPS], "1", &[FLOW_HOPS]),
        ] {
            let fields = names.iter().map(|name| ((*name).to_owned(), b"1".to_vec())).collect();
            let record = record(1, "1700-0".to_owned(), "s", fields);
            assert_eq!((record.at_ms, &*String::from_utf8_lossy(&record.payload)), (1700, payload));
            let found = ForwardProperties::from_wire(&record.properties).expect("properties");
            assert!(found.user_properties().iter().map(|(name, _)| name).eq(properties.iter().copied()));
        }
    }
}
