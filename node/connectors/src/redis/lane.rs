//! Sends batches as pipelines, and tells what each answer means for its row.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::pin::Pin;
use std::sync::Arc;

use super::Redis;
use super::reply::Reply;
use super::wire::Wire;
use crate::servers::Server;
use crate::{Action, Context, Item, Rejected, Sent, Unavailable};

/// How often the nodes of a Redis cluster may pass a row on.
const HOPS: usize = 5;

/// Codes of answers that say nothing of the row: the server takes others no better, now or before somebody repairs it.
const NOT_NOW: [&str; 16] = [
    "ASK",
    "BUSY",
    "CLUSTERDOWN",
    "LOADING",
    "MASTERDOWN",
    "MISCONF",
    "MOVED",
    "NOAUTH",
    "NOPERM",
    "NOPROTO",
    "NOREPLICAS",
    "OOM",
    "READONLY",
    "TRYAGAIN",
    "UNKILLABLE",
    "WRONGPASS",
];

/// How answers begin to a command that cannot work here, whatever the row.
const OF_THE_COMMAND: [&str; 3] =
    ["ERR Protocol error", "ERR unknown command", "ERR wrong number of arguments"];

pub struct Lane {
    redis: Arc<Redis>,
    context: Arc<Context>,
    /// Where rows go first. A Redis cluster says whether they belong elsewhere.
    home: Server,
    wires: HashMap<Server, Wire>,
}

/// What an answer means.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Taken,
    Rejected(String),
    /// Another node of the cluster has the key.
    Moved(Server),
    NotNow(String),
}

impl Lane {
    pub fn new(redis: Arc<Redis>, context: Arc<Context>) -> Self {
        let home = redis.endpoint.servers.list[0].clone();
        Self { redis, context, home, wires: HashMap::new() }
    }

    async fn deliver(&mut self, items: &[Item]) -> Sent {
        let mut outcomes: Vec<Option<Result<(), String>>> = vec![None; items.len()];
        let mut waiting = vec![(self.home.clone(), (0..items.len()).collect::<Vec<_>>())];
        let mut failure = None;
        for _ in 0..HOPS {
            let mut moved: HashMap<Server, Vec<usize>> = HashMap::new();
            for (server, rows) in waiting {
                let mut commands = Vec::new();
                rows.iter().for_each(|row| self.redis.command.write(&items[*row], &mut commands));
                let (replies, broken) = self.exchange(&server, &commands, rows.len()).await;
                for (row, reply) in rows.iter().zip(replies) {
                    match verdict(reply, &server) {
                        Verdict::Taken => outcomes[*row] = Some(Ok(())),
                        Verdict::Rejected(why) => outcomes[*row] = Some(Err(why)),
                        Verdict::Moved(to) => moved.entry(to).or_default().push(*row),
                        Verdict::NotNow(why) => failure = failure.or(Some((server.clone(), why))),
                    }
                }
                failure = failure.or(broken.map(|why| (server, why)));
            }
            // One stream has one node: the next batch goes there at once.
            if let Some(to) =
                moved.keys().next().filter(|_| moved.values().map(Vec::len).sum::<usize>() == items.len())
            {
                self.home = to.clone();
            }
            waiting = moved.into_iter().collect();
            if waiting.is_empty() || failure.is_some() {
                break;
            }
        }
        let taken = outcomes.iter().position(Option::is_none).unwrap_or(items.len());
        let rejected = outcomes.into_iter().take(taken).enumerate();
        let rejected =
            rejected.filter_map(|(index, outcome)| Some(Rejected { index, why: outcome?.err()? })).collect();
        if taken == items.len() {
            return Ok(rejected);
        }
        // Another server may have the name by now, as after a failover.
        self.wires.clear();
        self.home = self.redis.endpoint.servers.list[0].clone();
        let ((host, port), why) = failure.unwrap_or_else(|| {
            (self.home.clone(), "the nodes of the cluster do not agree on who has the key".to_owned())
        });
        Err(Unavailable { taken, rejected, why: format!("redis {host}:{port}: {why}"), retry_after: None })
    }

    /// Sends commands to a server. Returns the answers that came, and why there are no more.
    async fn exchange(
        &mut self,
        server: &Server,
        commands: &[u8],
        count: usize,
    ) -> (Vec<Reply>, Option<String>) {
        let patience = self.redis.endpoint.patience;
        let mut replies = Vec::with_capacity(count);
        // It comes back when it is whole: a caller that stops waiting leaves answers behind.
        let mut kept = self.wires.remove(server);
        loop {
            let was_open = kept.is_some();
            let mut wire = match kept.take() {
                Some(wire) => wire,
                None => match Wire::connect(&self.redis.endpoint, &self.context, server).await {
                    Ok(wire) => wire,
                    Err(why) => return (replies, Some(why)),
                },
            };
            match wire.exchange(commands, count, patience, &mut replies).await {
                Ok(()) => {
                    self.wires.insert(server.clone(), wire);
                    return (replies, None);
                }
                // Servers close idle connections.
                Err(error) if was_open && replies.is_empty() && error.kind() != ErrorKind::TimedOut => {}
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                    return (replies, Some("closed the connection".to_owned()));
                }
                Err(error) => return (replies, Some(error.to_string())),
            }
        }
    }
}

impl Action for Lane {
    fn send<'a>(&'a mut self, items: &'a [Item]) -> Pin<Box<dyn Future<Output = Sent> + Send + 'a>> {
        Box::pin(self.deliver(items))
    }
}

fn verdict(reply: Reply, server: &Server) -> Verdict {
    let Reply::Error(why) = reply else { return Verdict::Taken };
    let mut words = why.split(' ');
    let code = words.next().unwrap_or_default();
    if code == "MOVED"
        && let Some((host, port)) = words.nth(1).and_then(|address| address.rsplit_once(':'))
        && let Ok(port) = port.parse()
    {
        // Without a host it is the one that answered.
        let host = match host {
            "" | "?" => server.0.clone(),
            host if host.contains(':') => format!("[{host}]"),
            host => host.to_owned(),
        };
        return Verdict::Moved((host, port));
    }
    let is_of_command = OF_THE_COMMAND.iter().any(|start| why.starts_with(start));
    if is_of_command || NOT_NOW.contains(&code) { Verdict::NotNow(why) } else { Verdict::Rejected(why) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_have_a_meaning() {
        let server = ("a".to_owned(), 1);
        let error = |text: &str| verdict(Reply::Error(text.to_owned()), &server);
        assert_eq!(verdict(Reply::Nil, &server), Verdict::Taken);
        assert_eq!(error("MOVED 7 10.0.0.1:7001"), Verdict::Moved(("10.0.0.1".to_owned(), 7001)));
        assert_eq!(error("MOVED 7 :7001"), Verdict::Moved(("a".to_owned(), 7001)));
        assert_eq!(error("MOVED 7 ::1:7001"), Verdict::Moved(("[::1]".to_owned(), 7001)));
        for text in ["WRONGTYPE Operation", "ERR value is not an integer or out of range"] {
            assert_eq!(error(text), Verdict::Rejected(text.to_owned()));
        }
        for text in ["LOADING Redis is", "OOM command", "READONLY You", "ERR unknown command 'XADD'", "MOVED"]
        {
            assert_eq!(error(text), Verdict::NotNow(text.to_owned()));
        }
    }
}
