//! The options of the listeners for clients.

use std::sync::Arc;

use config::{ListenerConfig, ListenersConfig};
use net::{ForwardedPolicy, ListenerOptions, OriginPolicy, ProxySources};
use session::Limits;
use session::overload::Rate;

/// `options`, with those that the listener's section sets.
pub(super) fn configured(listener: &ListenerConfig<'_>, options: &ListenerOptions) -> ListenerOptions {
    let rate = Rate::new(listener.accept_rate.into(), Limits::ACCEPT_BURST_MS);
    options.share.set((listener.max_connections > 0).then_some(listener.max_connections), rate);
    ListenerOptions {
        name: Some(listener.name()),
        durability: listener.durability,
        tenant: listener.tenant.map(|name| name.0.clone()),
        tenant_domain: listener.tls.and_then(|tls| tls.tenant_domain.clone()),
        proxies: listener.proxy_protocol.then(|| ProxySources(listener.proxy_trusted.to_vec())),
        forwarded: listener.has_http_proxies().then(|| {
            let trusted = ProxySources(listener.forwarded_trusted.to_vec());
            Arc::new(ForwardedPolicy { header: listener.forwarded_header, trusted })
        }),
        origins: Arc::new(OriginPolicy(listener.allowed_origins.to_vec())),
        ..options.clone()
    }
}

/// The options of a listener in the present configuration. It keeps its address, certificates and clients.
pub(super) fn offered(config: &ListenersConfig, options: &ListenerOptions) -> ListenerOptions {
    let listener = config.all().find(|listener| listener.name() == options.name());
    listener.map_or_else(|| options.clone(), |listener| configured(&listener, options))
}
