//! Entry ids, and the parts of `XINFO STREAM … FULL` that the source needs.

use std::fmt;

use ::redis::{FromRedisValue, Value, from_redis_value_ref};

/// The id of a stream entry: milliseconds and a sequence number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id(pub u64, pub u64);

impl Id {
    /// Precedes every entry.
    pub const ZERO: Self = Self(0, 0);

    pub fn parse(text: &str) -> Option<Self> {
        let (ms, sequence) = text.split_once('-')?;
        Some(Self(ms.parse().ok()?, sequence.parse().ok()?))
    }

    pub fn of(value: &Value) -> Option<Self> {
        Self::parse(&from_redis_value_ref::<String>(value).ok()?)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.0, self.1)
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct StreamInfo {
    pub length: u64,
    /// How many entries were ever added. Since Redis 7.0.
    pub added: Option<u64>,
    /// `None`: the stream is empty.
    pub first_id: Option<Id>,
    /// The highest id ever added.
    pub last_id: Id,
    /// The flow's group, if it exists.
    pub group: Option<GroupInfo>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct GroupInfo {
    pub last_delivered: Id,
    /// Since Redis 7.0, and only while the server can tell.
    pub entries_read: Option<u64>,
    /// It has consumers other than the flow.
    pub is_shared: bool,
}

impl StreamInfo {
    pub fn parse(reply: &Value, group: &str) -> Option<Self> {
        let is_ours = |map: &Value| scalar::<String>(map, "name").is_some_and(|name| name == group);
        let group = match list(reply, "groups").iter().find(|group| is_ours(group)) {
            None => None,
            Some(group) => Some(GroupInfo {
                last_delivered: Id::of(field(group, "last-delivered-id")?)?,
                entries_read: scalar(group, "entries-read"),
                is_shared: !list(group, "consumers").iter().all(is_ours),
            }),
        };
        Some(Self {
            length: scalar(reply, "length")?,
            added: scalar(reply, "entries-added"),
            first_id: list(reply, "entries").first().and_then(|entry| Id::of(entry.as_sequence()?.first()?)),
            last_id: Id::of(field(reply, "last-generated-id")?)?,
            group,
        })
    }

    /// How many entries were trimmed or deleted.
    pub fn removed(&self) -> Option<u64> {
        self.added?.checked_sub(self.length)
    }
}

fn field<'a>(map: &'a Value, name: &str) -> Option<&'a Value> {
    let is_name = |key: &Value| from_redis_value_ref::<String>(key).is_ok_and(|key| key == name);
    map.as_map_iter()?.find_map(|(key, value)| is_name(key).then_some(value))
}

fn scalar<T: FromRedisValue>(map: &Value, name: &str) -> Option<T> {
    from_redis_value_ref(field(map, name)?).ok()
}

fn list<'a>(map: &'a Value, name: &str) -> &'a [Value] {
    field(map, name).and_then(Value::as_sequence).unwrap_or_default()
}
