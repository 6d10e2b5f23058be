//! `rookery bridge ls` and `rookery bridge forget`, which run at the center.

use api::sites::{SiteInfo, SiteList};

use super::args::{ApiArgs, ForgetSiteArgs, Format};
use super::client::{Api, escape};
use super::exit::Failure;
use super::listing::query;
use super::{out, units};

const PATH: &str = "/api/v1/sites";

pub async fn list(api: ApiArgs, format: Format) -> Result<(), Failure> {
    let SiteList { sites, truncated } = Api::new(api.api).get(PATH).await?;
    if truncated {
        out::say("warning: sites may be missing, because too many topics under bridges/ are retained");
    } else if sites.is_empty() && matches!(format, Format::Table) {
        out::say("no site is bridged to this cluster; on a site, `rookery flow ls` shows its own bridges");
    }
    out::show(format, &sites, |sites| table(sites))
}

pub async fn forget(args: ForgetSiteArgs, format: Format) -> Result<(), Failure> {
    let ForgetSiteArgs { api, name, user, force, yes } = args;
    let api = Api::new(api.api);
    let shown = out::printable(&name);
    if out::will_prompt(yes) {
        let SiteList { mut sites, .. } = api.get(PATH).await?;
        sites.retain(|site| site.name == name);
        if let Some(user) = &user {
            sites.retain(|site| site.user.as_deref().unwrap_or_default() == user);
        }
        // In the other cases, the node refuses and says why.
        if let [site] = &sites[..] {
            let queued = site.queued.unwrap_or(0);
            if force || (queued == 0 && !site.connected) {
                out::confirm(
                    &format!("Forget the site {shown}, and discard its queued messages ({queued})?"),
                    yes,
                )?;
            }
        }
    }
    let parameters = [("user", user.as_deref()), ("force", force.then_some("true"))];
    api.delete::<()>(&query(&format!("{PATH}/{}", escape(&name)), &parameters)).await?;
    out::say(&format!("forgot the site {shown}"));
    out::done(format, &out::Removed { removed: name })
}

fn status(site: &SiteInfo) -> String {
    let flags = [
        (site.connected, "connected"),
        (!site.connected, "offline"),
        (site.silent, "silent"),
        (site.conflict, "conflict"),
        (site.report.is_some_and(|report| report.paused), "paused"),
    ];
    flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)).collect::<Vec<_>>().join(",")
}

fn table(sites: &[SiteInfo]) -> String {
    let count = |count: Option<u64>| count.map(|count| count.to_string()).unwrap_or_default();
    let rows = sites.iter().map(|site| {
        [
            site.name.clone(),
            status(site),
            units::age(site.disconnected_for_ms),
            count(site.report.map(|report| report.waiting)),
            units::age(site.report.map(|report| report.oldest_ms)),
            count(site.queued),
            count(site.report.map(|report| report.dropped)),
            count(site.dropped),
            count(site.report.map(|report| report.dead_letters)),
            units::age(site.heartbeat_age_ms),
            if site.link { "link" } else { "mqtt" }.to_owned(),
            site.user.clone().unwrap_or_default(),
        ]
    });
    let head = [
        "NAME",
        "STATUS",
        "OFFLINE",
        "BACKLOG",
        "LAG",
        "QUEUED",
        "DROPS-UP",
        "DROPS-DOWN",
        "DEAD",
        "HEARD",
        "VIA",
        "USER",
    ];
    out::listing(head, rows)
}
