//! The options of the listeners for clients.

use std::sync::Arc;

use config::{ListenersConfig, TcpConfig, TlsConfig, WsConfig};
use net::{Kind, ListenerOptions, OriginPolicy, ProxySources};
use session::Limits;
use session::overload::Rate;

/// The section of a listener.
trait Section {
    /// `options`, with those that the section sets.
    fn offered(&self, options: &ListenerOptions) -> ListenerOptions;
}

macro_rules! offers {
    ($($config:ident { $($origins:ident)? }),+) => { $( impl Section for $config {
        fn offered(&self, options: &ListenerOptions) -> ListenerOptions {
            let rate = Rate::new(self.accept_rate.into(), Limits::ACCEPT_BURST_MS);
            options.share.set((self.max_connections > 0).then_some(self.max_connections), rate);
            ListenerOptions {
                durability: self.durability,
                proxies: self.proxy_protocol.then(|| ProxySources(self.proxy_trusted.clone())),
                $( origins: Arc::new(OriginPolicy(self.$origins.clone())), )?
                ..options.clone()
            }
        }
    } )+ };
}

offers!(TcpConfig {}, WsConfig { allowed_origins }, TlsConfig { allowed_origins });

/// The options of a listener in the present configuration. It keeps its address, certificates and clients.
pub(super) fn offered(config: &ListenersConfig, options: &ListenerOptions) -> ListenerOptions {
    match (options.kind, options.acceptor.is_some()) {
        (Kind::Tcp, false) => config.tcp.offered(options),
        (Kind::WebSocket, false) => config.ws.offered(options),
        (Kind::Tcp, true) => config.tls.offered(options),
        (Kind::WebSocket, true) => config.wss.offered(options),
    }
}
