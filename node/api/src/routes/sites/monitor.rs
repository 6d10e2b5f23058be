//! Joins the table of linked sites, the retained reports and the sessions into one list.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use broker::Broker;
use parking_lot::Mutex;
use server::Member;
use state::{ClientInfo, SessionsView, SiteKey};
use util::env;

use super::liveness::{Liveness, Observation, Uptime};
use super::reports::{Reports, TrackedReport};
use crate::sites::SiteInfo;

/// A link refreshes its entry about once a minute, so an older timestamp describes something that has ended.
const LINK_REFRESH_TIMEOUT_MS: u64 = 150_000;

pub struct SurveyedSite {
    pub info: SiteInfo,
    /// The site's entry in the table of linked sites.
    pub link_key: Option<SiteKey>,
}

#[derive(Default)]
pub struct SiteSurvey {
    /// All sites, sorted by name and user.
    pub sites: Vec<SurveyedSite>,
    /// The report filters that match too many topics.
    pub truncated: Vec<String>,
}

impl SiteSurvey {
    pub fn iter(&self) -> impl Iterator<Item = &SiteInfo> {
        self.sites.iter().map(|site| &site.info)
    }

    /// The distinct names of the matching sites.
    pub fn names(&self, matches: fn(&SiteInfo) -> bool) -> BTreeSet<&str> {
        self.iter().filter(|site| matches(site)).map(|site| site.name.as_str()).collect()
    }
}

/// A node's observations of the sites. The alarm sampler runs a survey every few seconds.
#[derive(Default)]
pub struct SiteMonitor {
    /// Locked before the replicated state, and only on a blocking thread.
    tracker: Mutex<Tracker>,
    latest: Mutex<Arc<SiteSurvey>>,
}

impl SiteMonitor {
    /// The node's state must be current, or sites would appear silent.
    pub async fn survey(self: &Arc<Self>, member: &Arc<Member>) -> Arc<SiteSurvey> {
        let monitor = self.clone();
        let member = member.clone();
        env::blocking(move || {
            let mut tracker = monitor.tracker.lock();
            let survey = Arc::new(tracker.survey(&member.broker));
            *monitor.latest.lock() = survey.clone();
            survey
        })
        .await
    }

    pub fn latest(&self) -> Arc<SiteSurvey> {
        self.latest.lock().clone()
    }
}

#[derive(Default)]
struct Tracker {
    uptime: Option<Uptime>,
    reports: Reports,
    liveness: BTreeMap<SiteKey, Liveness>,
}

impl Tracker {
    fn survey(&mut self, broker: &Broker) -> SiteSurvey {
        let uptime = Uptime::advance(self.uptime, broker.clock().now_ms());
        self.uptime = Some(uptime);
        self.reports.scan(broker, uptime.now_ms);
        let mut sources = linked_sites(broker);
        for (name, report) in &self.reports.by_site {
            let key = reporting_site(&sources, name, report);
            sources.entry(key).or_default().report = Some(report);
        }
        let session_clock_ms = broker.node.session_clock_ms();
        let mut previous = std::mem::take(&mut self.liveness);
        let mut sites = Vec::new();
        for (key, sources) in sources {
            let mut liveness = previous.remove(&key).unwrap_or_default();
            let info =
                sources.describe(&key, broker.state().sessions(), &mut liveness, uptime, session_clock_ms);
            sites.push(SurveyedSite { info, link_key: sources.seen_ms.is_some().then(|| key.clone()) });
            self.liveness.insert(key, liveness);
        }
        mark_shared_names(&mut sites);
        SiteSurvey { sites, truncated: self.reports.truncated.clone() }
    }
}

/// What the table of linked sites and the reports say about one site.
#[derive(Default)]
struct Sources<'a> {
    endpoints: Vec<Arc<str>>,
    /// The link's last heartbeat. `None`: the site is not in the table.
    seen_ms: Option<u64>,
    conflict_ms: Option<u64>,
    report: Option<&'a TrackedReport>,
}

fn linked_sites<'a>(broker: &Broker) -> BTreeMap<SiteKey, Sources<'a>> {
    let mut sites = BTreeMap::new();
    for (key, site) in broker.state().sites().iter() {
        let mut sources = Sources { seen_ms: Some(0), conflict_ms: site.conflict_ms, ..Sources::default() };
        for endpoint in site.endpoints() {
            sources.endpoints.push(endpoint.client.clone());
            sources.seen_ms = sources.seen_ms.max(Some(endpoint.seen_ms));
        }
        sites.insert(key.clone(), sources);
    }
    sites
}

/// The site that a report belongs to. All users of a name share its topic.
fn reporting_site(
    sites: &BTreeMap<SiteKey, Sources<'_>>,
    name: &Arc<str>,
    report: &TrackedReport,
) -> SiteKey {
    let key = SiteKey { name: name.clone(), user: report.user.clone() };
    if key.user.is_some() {
        return key;
    }
    let namesakes = sites.range(&key..).take_while(|(other, _)| other.name == *name);
    let likeliest =
        namesakes.max_by_key(|(_, site)| (site.endpoints.contains(&report.publisher), site.seen_ms));
    likeliest.map_or(&key, |(linked, _)| linked).clone()
}

impl Sources<'_> {
    fn clients(&self, key: &SiteKey, sessions: SessionsView<'_>) -> Vec<ClientInfo> {
        let mut ids: BTreeSet<Arc<str>> = self.endpoints.iter().cloned().collect();
        ids.extend(self.report.iter().flat_map(|report| report.clients(sessions)));
        // Another user may have taken an ID since.
        ids.retain(|id| sessions.login(id).map(|login| login.user) == key.user);
        ids.iter().filter_map(|id| sessions.client(id)).collect()
    }

    fn describe(
        &self,
        key: &SiteKey,
        sessions: SessionsView<'_>,
        liveness: &mut Liveness,
        uptime: Uptime,
        session_clock_ms: u64,
    ) -> SiteInfo {
        let clients = self.clients(key, sessions);
        let is_connected = clients.iter().any(|client| client.owner.is_some());
        let has_session = clients.iter().any(|client| client.persistent);
        let reported_ms = self.report.and_then(|report| report.arrived_ms);
        let heartbeat_ms = self.seen_ms.max(reported_ms);
        liveness.update(Observation { is_connected, has_session, heartbeat_ms }, uptime);
        let offline = clients.iter().filter_map(|client| offline_ms(client, session_clock_ms));
        let offline = offline.chain(liveness.contact_ms.map(|at_ms| uptime.age_ms(at_ms)));
        SiteInfo {
            name: key.name.to_string(),
            user: key.user.as_deref().map(str::to_owned),
            // The entry remains if the site falls back to plain MQTT.
            link: self.seen_ms.is_some_and(|seen_ms| reported_ms <= Some(seen_ms + LINK_REFRESH_TIMEOUT_MS)),
            connected: is_connected,
            disconnected_for_ms: if is_connected { None } else { offline.min() },
            heartbeat_age_ms: heartbeat_ms.map(|at_ms| uptime.age_ms(at_ms)),
            silent: liveness.is_silent,
            conflict: self.conflict_ms.is_some_and(|at_ms| uptime.age_ms(at_ms) < LINK_REFRESH_TIMEOUT_MS)
                || self.report.is_some_and(|report| report.has_conflict(sessions, uptime.now_ms)),
            report: self.report.map(|report| report.content),
            queued: has_session.then(|| clients.iter().map(|client| client.queued as u64).sum()),
            dropped: has_session.then(|| clients.iter().map(|client| client.dropped).sum()),
            clients: clients.iter().map(|client| client.client.to_string()).collect(),
        }
    }
}

/// How long a session has been offline. Unlike this node's observations, it survives a restart.
fn offline_ms(session: &ClientInfo, session_clock_ms: u64) -> Option<u64> {
    let disconnected_ms = session.expires_at_ms?.saturating_sub(u64::from(session.expiry_s) * 1_000);
    Some(session_clock_ms.saturating_sub(disconnected_ms))
}

/// Marks the live sites that share a name but not a user. `sites` is sorted by name.
fn mark_shared_names(sites: &mut [SurveyedSite]) {
    for namesakes in sites.chunk_by_mut(|one, other| one.info.name == other.info.name) {
        if namesakes.iter().filter(|site| site.info.connected).count() > 1 {
            for site in namesakes {
                site.info.conflict |= site.info.connected;
            }
        }
    }
}
