//! Totals over the sites that are bridged to this cluster. Clients choose the names of sites, so those are not labels.

use super::family::Family;
use crate::routes::sites::SiteSurvey;
use crate::sites::SiteInfo;

/// Saturates, because a report can contain any number.
fn total(sites: &SiteSurvey, value: fn(&SiteInfo) -> Option<u64>) -> u64 {
    sites.iter().filter_map(value).fold(0, u64::saturating_add)
}

fn state(site: &SiteInfo) -> &'static str {
    match (site.silent, site.connected) {
        (true, _) => "silent",
        (false, true) => "connected",
        (false, false) => "disconnected",
    }
}

type Entry = Family<SiteSurvey>;

pub(super) const FAMILIES: &[Entry] = &[
    Entry::gauge(
        "rookery_sites",
        "Sites that are bridged to this cluster: connected, briefly disconnected, or silent",
        |sites, to| {
            for label in ["connected", "disconnected", "silent"] {
                to.set_of([label], sites.iter().filter(|site| state(site) == label).count() as u64);
            }
        },
    )
    .by(&["state"]),
    Entry::gauge("rookery_site_conflicts", "Names that are used by more than one live site", |sites, to| {
        to.set(sites.names(|site| site.conflict).len() as u64);
    }),
    Entry::gauge(
        "rookery_site_backlog_messages",
        "Messages buffered at all sites as last reported (up), and queued here for them (down)",
        |sites, to| {
            to.set_of(["up"], total(sites, |site| Some(site.report?.waiting)));
            to.set_of(["down"], total(sites, |site| site.queued));
        },
    )
    .by(&["direction"]),
    Entry::gauge(
        "rookery_site_lag_seconds",
        "Age of the oldest message buffered at any site, as last reported",
        |sites, to| {
            let lag_ms = sites.iter().filter_map(|site| Some(site.report?.oldest_ms)).max();
            to.set(lag_ms.unwrap_or(0) as f64 / 1e3);
        },
    ),
    Entry::gauge(
        "rookery_site_dropped_messages",
        "Messages dropped by the full buffers of the current sites (up), and by their full sessions here (down)",
        |sites, to| {
            to.set_of(["up"], total(sites, |site| Some(site.report?.dropped)));
            to.set_of(["down"], total(sites, |site| site.dropped));
        },
    )
    .by(&["direction"]),
    Entry::gauge("rookery_site_dead_letters", "Dead letters at all sites, as last reported", |sites, to| {
        to.set(total(sites, |site| Some(site.report?.dead_letters)));
    }),
];
