//! `rookery archive`

mod readiness;

use std::time::Duration;

use api::archive::{
    ArchiveHandedOver, ArchiveHandoverRequest, ArchiveRestoreRequest, ArchiveRestored, ArchiveStatus,
};
use serde_json::json;
use server::archive::shown_date;
use util::env;

use super::args::{ArchiveCommand, ConfirmedArgs, Format, RestoreArgs};
use super::client::Api;
use super::exit::{Exit, Failure};
use super::out;

const PATH: &str = "/api/v1/archive";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// A base or a log of terabytes takes hours.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(86_400);
/// The leader notices new entries within this time. Until then, an idle cluster still reports no lag.
const REPORT_DELAY: Duration = Duration::from_millis(1_500);

pub async fn run(command: ArchiveCommand, format: Format) -> Result<(), Failure> {
    let status = match command {
        ArchiveCommand::Restore(args) => return restore(args, false, format).await,
        ArchiveCommand::Promote { restore: args, yes } => {
            let question =
                "Promote this node? The old cluster stops for good, and whatever is not restored is lost.";
            out::confirm(question, yes)?;
            return restore(args, true, format).await;
        }
        ArchiveCommand::Readiness { api, wait } => {
            let timeout = if wait { readiness::WAIT_TIMEOUT } else { Duration::ZERO };
            return readiness::run(&Api::new(api.api), timeout, format).await;
        }
        ArchiveCommand::Status { api, wait: false } => Api::new(api.api).get(PATH).await?,
        ArchiveCommand::Status { api, wait: true } => {
            let began = env::now();
            let is_current = |status: &ArchiveStatus| match status.lag_ms {
                Some(_) if status.state == "standby" => status.error.is_none(),
                Some(0) => began.elapsed() > REPORT_DELAY,
                lag_ms => {
                    lag_ms.is_some_and(|ms| began.elapsed() > Duration::from_millis(ms) + POLL_INTERVAL)
                }
            };
            wait_until(&Api::new(api.api), WAIT_TIMEOUT, is_current).await?
        }
        ArchiveCommand::Handover { confirmed: ConfirmedArgs { api, yes }, force } => {
            let api = Api::new(api.api);
            readiness::warn_unless_ready(&api).await;
            out::confirm(
                "Hand over? This cluster disconnects all clients, and stops serving for good.",
                yes,
            )?;
            let handed_over: ArchiveHandedOver = api
                .with_timeout(TRANSFER_TIMEOUT)
                .post(&format!("{PATH}/handover"), &ArchiveHandoverRequest { force })
                .await?;
            warn_of(&handed_over.warnings);
            out::say("the whole log is archived; now run `rookery archive promote` on the standby");
            return out::show(format, &handed_over, |handed_over| describe(&handed_over.status));
        }
        ArchiveCommand::Claim(ConfirmedArgs { api, yes }) => {
            out::confirm(
                "Claim the archive? A clone that writes to it is no longer archived, and any other cluster, such as \
                 a promoted standby, stops for good.",
                yes,
            )?;
            let api = Api::new(api.api);
            api.post::<ArchiveStatus>(&format!("{PATH}/claim"), &json!({})).await?;
            out::say("waiting until the archive is restorable; the claim stands if this command exits");
            wait_until(&api, WAIT_TIMEOUT, |status| !status.periods.is_empty()).await?
        }
        ArchiveCommand::EndDrill(ConfirmedArgs { api, yes }) => {
            out::confirm("End the drill? This cluster then sends alarms, and uses its archive.url.", yes)?;
            Api::new(api.api).post(&format!("{PATH}/end-drill"), &json!({})).await?
        }
        ArchiveCommand::Reset(ConfirmedArgs { api, yes }) => {
            out::confirm("Delete the archived history? No earlier moment can be restored afterwards.", yes)?;
            let api = Api::new(api.api);
            api.post::<ArchiveStatus>(&format!("{PATH}/reset"), &json!({})).await?;
            out::say("uploading a new base; the reset continues if this command exits");
            let status = wait_until(&api, TRANSFER_TIMEOUT, |it| !it.resetting || it.error.is_some()).await?;
            if let Some(error) = status.error.as_deref().filter(|_| status.resetting) {
                let what = format!(
                    "the history is not deleted yet, and the cluster keeps trying: {}",
                    out::escaped(error)
                );
                return Err(Failure::new(Exit::Unhealthy, what));
            }
            status
        }
    };
    out::show(format, &status, describe)
}

async fn wait_until(
    api: &Api,
    timeout: Duration,
    holds: impl Fn(&ArchiveStatus) -> bool,
) -> Result<ArchiveStatus, Failure> {
    let deadline = env::now() + timeout;
    loop {
        let (exit, why) = match api.get::<ArchiveStatus>(PATH).await {
            Ok(status) if matches!(&*status.state, "disabled" | "retired") => {
                return Err(Failure::new(Exit::Error, format!("the archive's state is {}", status.state)));
            }
            Ok(status) if holds(&status) => return Ok(status),
            Ok(status) => (Exit::Timeout, out::escaped(&status.error.unwrap_or(status.state))),
            // The node may still be starting.
            Err(failure) if failure.exit == Exit::Unhealthy => (failure.exit, failure.message),
            Err(failure) => return Err(failure),
        };
        if env::now() >= deadline {
            return Err(Failure::new(exit, format!("timed out waiting for the archive: {why}")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn restore(
    RestoreArgs { api, until, force }: RestoreArgs,
    promote: bool,
    format: Format,
) -> Result<(), Failure> {
    let (api, request) = (Api::new(api.api), ArchiveRestoreRequest { until_ms: until, promote, force });
    let restored: ArchiveRestored =
        api.with_timeout(TRANSFER_TIMEOUT).post(&format!("{PATH}/restore"), &request).await?;
    warn_of(&restored.warnings);
    out::show(format, &restored, |restored| {
        let note = match (promote, restored.lossless) {
            (false, _) => "flows are paused",
            (true, true) => "the old cluster had handed over, so nothing is missing",
            (true, false) => "anything acknowledged later is missing",
        };
        format!("serving the state of {}; {note}\n", shown_date(restored.until_ms))
    })
}

fn warn_of(warnings: &[String]) {
    for warning in warnings {
        out::say(&format!("warning: {}", out::escaped(warning)));
    }
}

fn describe(status: &ArchiveStatus) -> String {
    let periods = status.periods.iter();
    let mut rows = vec![("state", status.state.clone())];
    if status.role.as_deref() == Some("drill") {
        rows.push(("role", "drill".to_owned()));
    }
    rows.extend(
        periods
            .map(|it| ("restorable", format!("{} to {}", shown_date(it.from_ms), shown_date(it.until_ms)))),
    );
    rows.extend(status.lag_ms.map(|ms| ("lag", format!("{:.1} s", ms as f64 / 1e3))));
    rows.extend((status.bytes > 0).then(|| ("size", format!("{} MiB", status.bytes.div_ceil(1 << 20)))));
    rows.extend(status.verified_at_ms.map(|ms| ("verified", shown_date(ms))));
    rows.extend(status.resetting.then(|| ("reset", "in progress".to_owned())));
    rows.extend(status.gap.clone().map(|cause| ("gap", cause)));
    rows.extend(status.stale.clone().map(|why| ("stale", why)));
    rows.extend(status.error.clone().map(|error| ("error", error)));
    rows.iter().map(|(name, value)| format!("{name:<11} {}\n", out::escaped(value))).collect()
}
