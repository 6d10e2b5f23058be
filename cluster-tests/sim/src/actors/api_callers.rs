//! An operator who adds and revokes API keys, and programs that write and read with the current key or the revoked one,
//! on any node. A write bans a client that does not exist: a *marker*, which later reads must show.

use std::cell::RefCell;
use std::rc::Rc;

use axum::http::Method;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::{FutureExt, LocalBoxFuture};
use serde_json::{Value, json};

use super::cast::ARCHIVE;
use super::{Phase, Stage};
use crate::history::{Credential, Event, MessageId, Usage};
use crate::http::Call;
use crate::now_ms;

const MARKER_PREFIX: &str = "marker-";
const UNAUTHENTICATED: u16 = 401;

#[derive(Clone)]
struct Key {
    credential: Credential,
    /// Not drawn from the seed, so it must stay out of the trace.
    secret: String,
}

/// What the operator has told the programs.
#[derive(Default)]
struct Known {
    current: RefCell<Option<Key>>,
    revoked: RefCell<Option<Key>>,
}

#[derive(Clone, Copy)]
enum Request {
    Write { marker: u64 },
    ListMarkers,
    ReadArchive,
    ShowArchive,
}

impl Request {
    fn call(self) -> Call {
        let archive = format!("streams/{}", ARCHIVE.name);
        match self {
            Self::Write { marker } => {
                Call::new(Method::PUT, &format!("bans/client/{MARKER_PREFIX}{marker}")).json(json!({}))
            }
            Self::ListMarkers => Call::new(Method::GET, "bans?limit=1000"),
            Self::ReadArchive => Call::new(Method::GET, &format!("{archive}/messages?start=last:20")),
            Self::ShowArchive => Call::new(Method::GET, &archive),
        }
    }
}

pub fn clients(
    has_streams: bool,
    mut stage: impl FnMut() -> Stage,
) -> Vec<LocalBoxFuture<'static, turmoil::Result>> {
    let known = Rc::new(Known::default());
    vec![operate(known.clone(), stage()).boxed_local(), arrive(known, has_streams, stage()).boxed_local()]
}

/// Each key has its own name, since a failed change may still be applied later. The next key is added first, so that
/// there always is a valid one.
async fn operate(known: Rc<Known>, mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let (mut number, mut previous) = (0, None);
    while stage.phases.now() == Phase::Faults {
        number += 1;
        let body = json!({ "name": format!("key-{number}"), "role": "admin" });
        let Some(added) = stage.administer(Call::new(Method::POST, "apikeys").json(body)).await else {
            continue;
        };
        let secret = added["secret"].as_str().ok_or("a new key has no secret")?.to_owned();
        let key = Key { credential: Credential::ApiKey(number), secret };
        stage.history.world(Event::Granted(key.credential));
        known.current.replace(Some(key.clone()));
        if let Some((number, key)) = previous.replace((number, key)) {
            stage.history.world(Event::Revoking(key.credential));
            if stage.administer(Call::new(Method::DELETE, &format!("apikeys/key-{number}"))).await.is_some() {
                stage.history.world(Event::Revoked(key.credential));
                known.revoked.replace(Some(key));
            }
        }
        stage.pause_during_faults(300, 2_000).await;
    }
    Ok(())
}

/// Requests are independent of each other, so that a stopped node does not hold them all up.
async fn arrive(known: Rc<Known>, has_streams: bool, mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let mut marker = 0;
    while stage.phases.now() == Phase::Faults {
        marker += 1;
        let requests =
            [Request::Write { marker }, Request::ListMarkers, Request::ReadArchive, Request::ShowArchive];
        let request = stage.rng.pick(if has_streams { &requests[..] } else { &requests[..2] });
        let key = if stage.rng.chance(60) { &known.current } else { &known.revoked };
        if let Some(key) = key.borrow().clone() {
            tokio::task::spawn_local(send(request, key, stage.fork()));
        }
        stage.pause(20, 200).await;
    }
    Ok(())
}

async fn send(request: Request, Key { credential, secret }: Key, mut stage: Stage) {
    let node = stage.any_node();
    let sent_ms = now_ms();
    let Some(reply) = stage.world.machine(node).request(request.call().with_key(secret)) else { return };
    let note = |event| stage.history.world(event);
    if let Request::Write { marker } = request {
        note(Event::Writing { marker, credential });
    }
    let Ok(reply) = reply.await else { return };
    if reply.status == UNAUTHENTICATED && !reply.is_stale {
        note(Event::Rejected { credential, node, sent_ms });
    }
    if !reply.is_success() {
        return;
    }
    let body = &reply.body;
    match request {
        Request::Write { marker } => {
            note(Event::Written { marker });
            return note(Event::Accepted { credential, usage: Usage::Write, node, sent_ms });
        }
        // No header excuses erased messages.
        Request::ReadArchive => {
            let messages = items(&body["messages"]).map(|item| message(item).expect("a message"));
            note(Event::Fetched { messages: messages.collect(), node, sent_ms });
        }
        _ if reply.is_stale => {}
        Request::ListMarkers => {
            assert!(body["next"].is_null(), "the bans of a run fit on one page");
            let markers = items(&body["bans"])
                .filter_map(|ban| ban["value"].as_str()?.strip_prefix(MARKER_PREFIX)?.parse().ok());
            note(Event::Listed { markers: markers.collect(), node, sent_ms });
        }
        Request::ShowArchive => {
            note(Event::Counted {
                next_offset: body["next_offset"].as_u64().expect("an offset"),
                node,
                sent_ms,
            });
        }
    }
    if !reply.is_stale {
        note(Event::Accepted { credential, usage: Usage::Read, node, sent_ms });
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().expect("a list").iter()
}

fn message(item: &Value) -> Option<(u64, MessageId)> {
    let payload = STANDARD.decode(item["payload_base64"].as_str()?).ok()?;
    Some((item["offset"].as_u64()?, MessageId::parse(&payload).ok()?))
}
