//! MQTT over WebSocket on the port of the API, so that a page reaches the broker wherever it was loaded from. Clients log
//! in like those of other listeners, except for an administrator's watch.

use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use axum::response::IntoResponse as _;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use broker::audit::{self, Refusals};
use config::Config;
use hyper_util::rt::TokioIo;
use net::{AllowedOrigin, Kind, Metric, OriginPolicy, Piped, serve_websocket, websocket};
use server::Node;
use session::Context;
use tokio::sync::Semaphore;
use util::env;

use super::ErrorKind;
use super::caller::{Caller, Via};
use super::error::ApiError;
use super::fence;
use super::guard::{Hosts, forbidden, is_still_admitted, text};
use super::origin::is_member;
use super::serve::ConnectionPermit;

pub(super) const PATH: &str = "/mqtt";

/// The name of the listener for people who look at clients.
const LISTENER: &str = "api";
/// Most clients at a time. They take the place of other callers of the API.
const CLIENTS_MAX: usize = 500;

/// The subprotocol that asks for a watch. Browsers cannot set headers on a WebSocket, so a dot and the bearer token in
/// base64url may follow it.
const WATCH_PROTOCOL: &str = "rookery.watch";
/// The subprotocol of a watch that logs in with MQTT credentials.
const PASSIVE_PROTOCOL: &str = "rookery.passive";
/// How often a watch's credential is checked.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// `None`: the request is not for a watch.
pub(super) fn watch_token(headers: &HeaderMap) -> Option<&str> {
    text(headers, header::SEC_WEBSOCKET_PROTOCOL)?
        .split(',')
        .find_map(|offered| offered.trim().strip_prefix(WATCH_PROTOCOL))
}

fn is_passive(headers: &HeaderMap) -> bool {
    text(headers, header::SEC_WEBSOCKET_PROTOCOL)
        .is_some_and(|offered| offered.split(',').any(|protocol| protocol.trim() == PASSIVE_PROTOCOL))
}

/// Moves a watch's token to where the guard expects it.
pub(super) fn adopt_watch_token(headers: &mut HeaderMap) {
    let token = watch_token(headers).and_then(|token| URL_SAFE_NO_PAD.decode(token.strip_prefix('.')?).ok());
    if let Some(value) =
        token.and_then(|token| HeaderValue::from_bytes(&[b"Bearer ", &token[..]].concat()).ok())
    {
        headers.insert(header::AUTHORIZATION, value);
    }
}

/// Completes when the caller's credential is revoked, has expired, or can no longer be verified.
async fn revoked(node: Weak<Node>, caller: Caller) {
    while let Some(node) = node.upgrade() {
        if !(fence::wait_for_lease(&node).await && is_still_admitted(&node, &caller)) {
            return;
        }
        drop(node);
        tokio::time::sleep(RECHECK_INTERVAL).await;
    }
}

/// Room for clients, and the log of those that are refused.
pub(super) struct Room {
    permits: Arc<Semaphore>,
    refusals: Refusals,
}

impl Default for Room {
    fn default() -> Self {
        Self { permits: Arc::new(Semaphore::new(CLIENTS_MAX)), refusals: Refusals::default() }
    }
}

/// Refuses a page that may have reached this port by DNS rebinding. The guard has refused cross-origin pages already,
/// except those of members, but a rebound page is same-origin: only its host name gives it away.
pub(super) fn check_origin(
    node: &Node,
    hosts: &Hosts,
    is_local: bool,
    headers: &HeaderMap,
) -> Result<(), ApiError> {
    // Only browsers send an origin.
    let Some(origin) = text(headers, header::ORIGIN) else { return Ok(()) };
    let host = text(headers, header::HOST).unwrap_or_default();
    if hosts.allows(host) || is_member(node, origin) || admits_origin(&node.config(), is_local, origin, host)
    {
        return Ok(());
    }
    if let Some(context) = node.mqtt().context() {
        context.counters.increment(Metric::OriginsRefused);
    }
    Err(forbidden(format!(
        "origin {origin:?} is not allowed to use MQTT: add it to listeners.ws.allowed_origins, or open the \
         page by the node's IP address"
    )))
}

/// Whether the configuration admits a page under a host name that the node does not know as its own.
fn admits_origin(config: &Config, is_local: bool, origin: &str, host: &str) -> bool {
    let allowed: Vec<_> =
        config.listeners.all().flat_map(|listener| listener.allowed_origins).cloned().collect();
    // Without a list, remote callers are treated as by the listeners, and local ones as by the rest of the API.
    if allowed.is_empty() { !is_local } else { OriginPolicy(allowed).admits(origin, host) }
}

/// `GET /mqtt`
pub(super) async fn open(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Extension(room): Extension<Arc<Room>>,
    request: Request,
) -> Response<Body> {
    let opened = upgrade(&node, &caller, &room, request);
    opened.unwrap_or_else(|error| error.into_response())
}

fn upgrade(
    node: &Arc<Node>,
    caller: &Caller,
    room: &Room,
    mut request: Request,
) -> Result<Response<Body>, ApiError> {
    let Some(Via::Tcp(address)) = request.extensions().get::<Via>().copied() else {
        return Err(ApiError::invalid("MQTT is not available on this socket"));
    };
    let note = |metric: Metric, why: &str| {
        room.refusals.note_request(node.events(), address.ip(), None, PATH, why);
        if let Some(context) = node.mqtt().context() {
            context.counters.increment(metric);
        }
    };
    let refuse_address = |why: &str| {
        note(Metric::AddressesRefused, why);
        forbidden(why)
    };
    // The guard authenticates only requests for a watch.
    let is_observer =
        caller.admission.role() == Some(auth::Role::Admin) && caller.admission.tenant().is_none();
    if !is_observer && !caller.is_local && !is_open_to_others(&node.config()) {
        return Err(refuse_address(
            "MQTT over WebSocket is restricted to this machine, because no WebSocket listener is open to \
             remote clients: enable listeners.wss and TLS for the API, without a tenant, client \
             certificates or the PROXY protocol",
        ));
    }
    let unavailable = |why: &str| {
        note(Metric::SocketsRefused, why);
        ApiError::new(ErrorKind::Unavailable, why)
    };
    let context =
        node.mqtt().context().filter(|_| node.mqtt().is_listening() && !node.lifecycle().is_stopping());
    let context = context.ok_or_else(|| unavailable("this node is not serving clients"))?.clone();
    if !context.service.admits_address(address.ip().to_canonical()) {
        return Err(refuse_address("this address is banned"));
    }
    // The guard has called `check_origin`.
    let pages = OriginPolicy(vec![AllowedOrigin::Any]);
    let head = match websocket::answer(&head(request.headers()), &pages) {
        Ok(head) => head,
        Err(refusal) => {
            note(Metric::RequestsRefused, refusal.text);
            let status = refusal.status.split(' ').next().and_then(|code| code.parse().ok());
            return Ok((status.unwrap_or(StatusCode::BAD_REQUEST), refusal.text).into_response());
        }
    };
    let full = || unavailable("this node has reached its connection limit");
    let permit = room.permits.clone().try_acquire_owned().map_err(|_| full())?;
    if is_full(&context) {
        return Err(full());
    }
    let from = Piped {
        address,
        listener: LISTENER,
        is_observer,
        is_watch: is_observer || is_passive(request.headers()),
        is_encrypted: node.config().api.tls_files().is_some(),
    };
    let place = request.extensions().get::<ConnectionPermit>().cloned();
    let upgraded = hyper::upgrade::on(&mut request);
    if is_observer {
        audit::operator(&caller.name, "watch_start", &serde_json::json!({}), Ok(()));
    }
    let revoked = revoked(Arc::downgrade(node), caller.clone());
    env::spawn(async move {
        // It fails if the client has gone.
        if let Ok(stream) = upgraded.await {
            tokio::select! {
                () = serve_websocket(TokioIo::new(stream), from, context) => {}
                () = revoked, if is_observer => {}
            }
        }
        drop((place, permit));
    });
    let mut response = Response::builder().status(StatusCode::SWITCHING_PROTOCOLS);
    for (name, value) in head.lines().filter_map(|line| line.split_once(": ")) {
        response = response.header(name, value);
    }
    response.body(Body::empty()).map_err(|error| ApiError::new(ErrorKind::Internal, error.to_string()))
}

/// Whether clients on other machines may use MQTT over WebSocket by the configuration of the listeners. The API may be
/// open for other reasons, and must not let in whom they keep out.
fn is_open_to_others(config: &Config) -> bool {
    config.listeners.enabled().any(|(address, listener)| {
        listener.kind == Kind::WebSocket
            && !address.ip().to_canonical().is_loopback()
            && !listener.proxy_protocol
            // Clients of the API port have no listener that confines them to a tenant.
            && listener.tenant.is_none()
            && !listener.requires_client_cert()
            && (listener.tls.is_none() || config.api.tls_files().is_some())
    })
}

fn is_full(context: &Context) -> bool {
    let limits = context.limits();
    let most = u64::from(limits.connections_max) + u64::from(limits.surplus_max);
    context.counters.get(Metric::Sockets) >= most
}

/// The request as it was sent.
fn head(headers: &HeaderMap) -> Vec<u8> {
    let mut head = format!("GET {PATH} HTTP/1.1\r\n").into_bytes();
    for (name, value) in headers {
        head.extend_from_slice(name.as_str().as_bytes());
        head.extend_from_slice(b": ");
        head.extend_from_slice(value.as_bytes());
        head.extend_from_slice(b"\r\n");
    }
    head.extend_from_slice(b"\r\n");
    head
}

#[cfg(test)]
mod tests {
    use futures::{SinkExt as _, StreamExt as _};
    use serde_json::json;
    use tokio::net::TcpListener;
    use tokio_tungstenite::tungstenite::Message;
    use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;

    use super::*;
    use crate::serve::{ApiSockets, SharedRouter, serve};
    use crate::socket::AdminSocket;
    use crate::testing::{Here, REMOTE, call};
    use crate::{Access, router};

    async fn listen(here: &Here) -> (std::net::SocketAddr, tokio::task::AbortHandle) {
        let tcp = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = tcp.local_addr().expect("bound");
        let socket = AdminSocket::bind(&here.dir.path().join("test.sock")).expect("bound");
        let answering = SharedRouter::default();
        answering.put(router(here.node.clone(), Access::default()));
        let serving =
            env::spawn(serve(ApiSockets { tcp, tls: None, socket }, answering, std::future::pending()));
        (address, serving.abort_handle())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_page_speaks_mqtt_with_its_own_server() {
        let here = Here::serving().await;
        let (address, serving) = listen(&here).await;
        let mut request = format!("ws://{address}/mqtt").into_client_request().expect("a request");
        request.headers_mut().insert("Sec-WebSocket-Protocol", "mqtt".parse().expect("a value"));
        request.headers_mut().insert("Origin", format!("http://{address}").parse().expect("a value"));
        let (mut page, _) = tokio_tungstenite::connect_async(request).await.expect("opened");
        let connect = b"\x10\x10\0\x04MQTT\x04\x02\0\x3c\0\x04page";
        page.send(Message::binary(&connect[..])).await.expect("sent");
        let answer = page.next().await.expect("an answer").expect("a message");
        assert_eq!(answer.into_data(), &[0x20, 2, 0, 0][..]);
        let (_, client) = call("GET", "/api/v1/clients/page").send(&here).await;
        assert_eq!((&client["listener"], &client["connected"]), (&json!("api"), &json!(true)), "{client}");
        assert!(client["address"].as_str().expect("an address").starts_with("127.0.0.1:"));
        page.close(None).await.expect("closed");
        while call("GET", "/api/v1/clients/page").status(&here).await != 404 {
            tokio::task::yield_now().await;
        }
        serving.abort();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_watch_takes_nothing_from_consumers() {
        let here = Here::serving().await;
        let (address, serving) = listen(&here).await;
        let connect = async |protocols: &str, id: &str, expiry_s: u8| {
            let mut request = format!("ws://{address}/mqtt").into_client_request().expect("a request");
            request.headers_mut().insert("Sec-WebSocket-Protocol", protocols.parse().expect("a value"));
            let (mut page, _) = tokio_tungstenite::connect_async(request).await.expect("opened");
            let head = b"\0\x04MQTT\x05\0\0\x3c\x05\x11\0\0\0";
            let body = [&head[..], &[expiry_s, 0, id.len() as u8], id.as_bytes()].concat();
            page.send(Message::binary([&[0x10, body.len() as u8], &body[..]].concat())).await.expect("sent");
            let code = page.next().await.expect("CONNACK").expect("a message").into_data()[3];
            (page, code)
        };
        let (_consumer, code) = connect("mqtt", "page-consumer", 60).await;
        assert_eq!(code, 0);
        for (protocols, id) in [("mqtt, rookery.watch", "page-1"), ("mqtt, rookery.passive", "page-2")] {
            assert_eq!(
                connect(protocols, "page-consumer", 0).await.1,
                0x85,
                "{protocols}: another's session"
            );
            assert_eq!(connect(protocols, id, 60).await.1, 0x85, "{protocols}: a session of its own");
            let (mut page, _) = connect(protocols, id, 0).await;
            for (filter, code) in [("$share/g/a", 0x9E), ("$queue/a", 0x9E), ("$worker/a/#", 0x9E), ("a", 1)]
            {
                let body = [&[0, 1, 0, 0, filter.len() as u8], filter.as_bytes(), &[1]].concat();
                page.send(Message::binary([&[0x82, body.len() as u8], &body[..]].concat()))
                    .await
                    .expect("sent");
                let suback = page.next().await.expect("SUBACK").expect("a message").into_data();
                assert_eq!(suback.last(), Some(&code), "{protocols}: {filter}");
            }
        }
        serving.abort();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_rebound_host_name_is_refused() {
        let here = Here::serving().await;
        // 426: the request has passed the guard, but is no WebSocket upgrade.
        for (host, status) in [("rebound.example:1", 403), ("node.example:1", 426), ("localhost:1", 426)] {
            let page = call("GET", "/mqtt").header("host", host).header("origin", format!("http://{host}"));
            assert_eq!(page.response(&here).await.status(), status, "{host}");
        }
        assert_eq!(here.node.mqtt().context().expect("serving").counters.get(Metric::OriginsRefused), 1);
        let program = call("GET", "/mqtt").header("host", "alias.example:1");
        assert_eq!(program.response(&here).await.status(), 426);
    }

    #[test]
    fn other_host_names_follow_allowed_origins() {
        let mut config = Config::default();
        let admits = |config: &Config, host: &str| {
            [true, false].map(|is_local| admits_origin(config, is_local, &format!("https://{host}"), host))
        };
        assert_eq!(admits(&config, "other.example"), [false, true]);
        config.listeners.wss.allowed_origins = vec!["https://app.example".parse().expect("an origin")];
        assert_eq!(admits(&config, "other.example"), [false, false]);
        assert_eq!(admits(&config, "app.example"), [true, true]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_api_lets_in_nobody_whom_the_listeners_keep_out() {
        let here = Here::serving().await;
        let open = || call("GET", "/mqtt");
        assert_eq!(open().from(REMOTE).response(&here).await.status(), 403);
        assert_eq!(open().header("origin", "http://evil.example").response(&here).await.status(), 403);
        assert_eq!(open().response(&here).await.status(), 426, "it is no WebSocket");
        let mut config = Config::default();
        assert!(!is_open_to_others(&config));
        config.listeners.wss.bind = "0.0.0.0:8084".parse().ok();
        assert!(!is_open_to_others(&config), "passwords would not be encrypted");
        config.listeners.ws.bind = "0.0.0.0:8083".parse().ok();
        assert!(is_open_to_others(&config));
        config.listeners.ws.proxy_protocol = true;
        assert!(!is_open_to_others(&config));
        for (key, is_open) in [("listeners.ws.app.bind", true), ("listeners.tcp.app.bind", false)] {
            let named = Config::read(None, std::iter::empty(), &[format!("{key}=0.0.0.0:1")]).expect("valid");
            assert_eq!(is_open_to_others(named.config()), is_open, "{key}");
        }
        let keys = ["listeners.ws.bind=0.0.0.0:1", "listeners.ws.tenant=acme"].map(str::to_owned);
        assert!(!is_open_to_others(Config::read(None, std::iter::empty(), &keys).expect("valid").config()));
    }
}
