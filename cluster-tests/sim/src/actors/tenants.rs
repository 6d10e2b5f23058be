//! Two tenants, whose clients use the client IDs and topics of those outside, and a service that sees both.

use futures_util::future::{FutureExt, LocalBoxFuture};
use state::{Change, Quotas, TenantConfig};

use super::cast::{self, FULL_TENANT, SERVICE, SURPLUS, TENANT_PUBLISHERS, TENANT_SESSIONS};
use super::{Phase, Stage, group_operator, publisher, subscriber};
use crate::client::{Client, Parting};

/// How many of [`clients`] finish.
pub const MORTAL: usize = TENANT_PUBLISHERS.len();

pub fn clients(mut stage: impl FnMut() -> Stage) -> Vec<LocalBoxFuture<'static, turmoil::Result>> {
    let mut actors = vec![
        declare(stage()).boxed_local(),
        exceed_quota(stage()).boxed_local(),
        come_and_go(stage()).boxed_local(),
    ];
    let sessions = TENANT_SESSIONS.into_iter().chain([SERVICE]);
    actors.extend(sessions.map(|session| subscriber::run(session, stage()).boxed_local()));
    actors.extend(TENANT_PUBLISHERS.map(|name| publisher::qos1(name, stage()).boxed_local()));
    actors
}

/// [`FULL_TENANT`] gets exactly what its clients need, so a count that drifts upwards locks one of them out.
async fn declare(mut stage: Stage) -> turmoil::Result {
    let exact =
        Quotas { connections: Some(2), sessions: Some(1), subscriptions: Some(1), ..Quotas::default() };
    for name in TENANT_SESSIONS.iter().filter_map(|session| cast::tenant_of(session.client_id)) {
        let quotas = if name == FULL_TENANT { exact } else { Quotas::default() };
        let config = TenantConfig { quotas, ..TenantConfig::default() };
        group_operator::apply(Change::SetTenant { tenant: name.parse()?, config }, &mut stage).await;
    }
    Ok(())
}

/// Keeps asking for a second persistent session in [`FULL_TENANT`].
async fn exceed_quota(mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let options = cast::options(SURPLUS).persistent();
    while stage.phases.now() == Phase::Faults {
        if let Some(client) = Client::connect(SURPLUS, stage.any_node(), &options, None, &stage).await {
            client.end(Ok(Parting::Polite)).await;
        }
        stage.pause_during_faults(200, 1_000).await;
    }
    Ok(())
}

/// Declares and removes a tenant with rules of its own, so that replicas and snapshots have to agree on its identities.
async fn come_and_go(mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let quotas = Quotas { memory_bytes: Some(1 << 20), ..Quotas::default() };
    let (name, config) = ("trial", TenantConfig { quotas, ..TenantConfig::default() });
    let rules = auth::Rules(["deny tenant trial any #".parse()?].into());
    let changes = [
        Change::SetTenant { tenant: name.parse()?, config },
        Change::SetTenantRules { tenant: name.parse()?, rules, expected: None },
        Change::RemoveTenant { tenant: name.parse()?, at_ms: 1 },
    ];
    for change in changes.into_iter().cycle() {
        if stage.phases.now() != Phase::Faults {
            break;
        }
        group_operator::apply(change, &mut stage).await;
        stage.pause_during_faults(500, 2_000).await;
    }
    Ok(())
}
