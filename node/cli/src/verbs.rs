//! What every command prints with `-o json`. The reference and the schemas are generated from this table, and
//! tests compare it with the commands and their output.

use api::clients::{ClientInfo, QueuedInfo, SessionOwner};
use api::configuration::{ConfigKey, Reloaded, RunningConfig};
use api::delayed::{DelayedCleared, DelayedInfo};
use api::flows::{FlowDetails, FlowInfo, FlowResult, FlowsImported};
use api::keys::{ApiKeyInfo, NewApiKey};
use api::messages::{Purged, RetainedInfo, RetainedMessage};
use api::nodes::{ListenerInfo, NodeInfo};
use api::presence::UserPresence;
use api::presubscriptions::{GroupInfo, SubscribedFilter};
use api::queues::{DeadLetter, DeadLetterInfo, Job, JobInfo, QueueInfo, Redriven};
use api::schemas::{SchemaDetails, SchemaInfo};
use api::settings::{BanInfo, Checked, RuleList, UserInfo};
use api::sites::SiteInfo;
use api::streams::{StreamInfo, StreamMessage};
use api::subscriptions::{SubscriptionInfo, TopicInfo};
use api::tenants::{TenantInfo, UserQuotas};
use api::traces::TraceInfo;
use api::{CaStatus, ClusterStatus, JoinToken, Member, NewLeader, Readiness};
use broker::trace::Line;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, json_schema};
use server::logging::InForce;

use super::{
    backup, ban, clients, config, dev, failover, groups, mqtt, out, queues, recover, rules, streams, users,
};

/// What a command prints on stdout with `-o json`.
#[derive(Clone, Copy, Debug)]
pub enum Prints {
    /// One document, described by this schema.
    Document(fn() -> Schema),
    /// One document per line, as they arrive.
    Lines(fn() -> Schema),
    /// Text in another format; `-o json` is refused.
    File(&'static str),
    /// Nothing: it runs until it is stopped.
    Nothing,
}

const fn document<T: JsonSchema>() -> Prints {
    Prints::Document(schema::<T>)
}

const fn lines<T: JsonSchema>() -> Prints {
    Prints::Lines(schema::<T>)
}

/// The schema of output, in which fields are always present that are optional in input.
fn schema<T: JsonSchema>() -> Schema {
    SchemaSettings::draft2020_12().for_serialize().into_generator().into_root_schema_for::<T>()
}

fn schema_of_a_schema() -> Schema {
    json_schema!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "description": "A JSON Schema of draft 7.",
        "type": "object",
        "required": ["$schema", "title", "type", "properties"],
    })
}

/// Every command by its name after `rookery`, in the order of the help.
pub const VERBS: &[(&str, Prints)] = &[
    ("dev", document::<dev::Ready>()),
    ("serve", Prints::Nothing),
    ("cluster init", document::<ClusterStatus>()),
    ("cluster token", document::<JoinToken>()),
    ("cluster join", document::<ClusterStatus>()),
    ("cluster status", document::<ClusterStatus>()),
    ("cluster members", document::<Vec<Member>>()),
    ("cluster leave", document::<out::Removed<String>>()),
    ("cluster forget", document::<out::Removed<String>>()),
    ("cluster recover", document::<recover::Recovery>()),
    ("cluster discard-unreadable", document::<api::unreadable::UnreadableMessages>()),
    ("cluster rotate-ca", document::<CaStatus>()),
    ("cluster transfer-leader", document::<NewLeader>()),
    ("cluster rebalance", document::<api::rebalance::RebalanceStatus>()),
    ("node ls", document::<Vec<NodeInfo>>()),
    ("node ready", document::<Readiness>()),
    ("node drain", document::<NodeInfo>()),
    ("node undrain", document::<NodeInfo>()),
    ("node decommission", document::<out::Removed<Option<String>>>()),
    ("clients ls", document::<Vec<ClientInfo>>()),
    ("clients show", document::<super::clients::ClientDetails>()),
    ("clients queue", document::<Vec<QueuedInfo>>()),
    ("clients purge", document::<Purged>()),
    ("clients transfer", document::<SessionOwner>()),
    ("clients subscribe", document::<Vec<SubscribedFilter>>()),
    ("clients unsubscribe", document::<out::Removed<Vec<String>>>()),
    ("clients kick", document::<clients::Ended>()),
    ("subs ls", document::<Vec<SubscriptionInfo>>()),
    ("topics ls", document::<Vec<TopicInfo>>()),
    ("listeners ls", document::<Vec<ListenerInfo>>()),
    ("retained ls", document::<Vec<RetainedInfo>>()),
    ("retained show", document::<RetainedMessage>()),
    ("retained rm", document::<out::Removed<String>>()),
    ("retained clear", document::<api::messages::Cleared>()),
    ("delayed ls", document::<Vec<DelayedInfo>>()),
    ("delayed cancel", document::<out::Removed<String>>()),
    ("delayed clear", document::<DelayedCleared>()),
    ("stream add", document::<StreamInfo>()),
    ("stream ls", document::<Vec<StreamInfo>>()),
    ("stream show", document::<streams::StreamDetails>()),
    ("stream read", lines::<StreamMessage>()),
    ("stream purge", document::<Purged>()),
    ("stream rm", document::<out::Removed<String>>()),
    ("queue add", document::<QueueInfo>()),
    ("queue ls", document::<Vec<QueueInfo>>()),
    ("queue show", document::<queues::QueueDetails>()),
    ("queue purge", document::<Purged>()),
    ("queue rm", document::<out::Removed<String>>()),
    ("queue jobs ls", document::<Vec<JobInfo>>()),
    ("queue jobs show", document::<Job>()),
    ("queue dead ls", document::<Vec<DeadLetterInfo>>()),
    ("queue dead show", document::<DeadLetter>()),
    ("queue dead redrive", document::<Redriven>()),
    ("queue dead purge", document::<Purged>()),
    ("tenants add", document::<TenantInfo>()),
    ("tenants set", document::<TenantInfo>()),
    ("tenants ls", document::<Vec<TenantInfo>>()),
    ("tenants show", document::<TenantInfo>()),
    ("tenants rm", document::<out::Removed<String>>()),
    ("users ls", document::<Vec<UserInfo>>()),
    ("users add", document::<users::Added>()),
    ("users generate", lines::<users::CredentialLine>()),
    ("users rm", document::<out::Removed<String>>()),
    ("users presence", document::<UserPresence>()),
    ("users quotas", document::<UserQuotas>()),
    ("users import", document::<users::Imported>()),
    ("users scram", document::<users::ScramLine>()),
    ("groups ls", document::<Vec<GroupInfo>>()),
    ("groups show", document::<groups::Group>()),
    ("groups set", document::<GroupInfo>()),
    ("groups rm", document::<out::Removed<String>>()),
    ("groups join", document::<GroupInfo>()),
    ("groups leave", document::<GroupInfo>()),
    ("rules ls", document::<RuleList>()),
    ("rules set", document::<RuleList>()),
    ("rules add", document::<RuleList>()),
    ("rules rm", document::<RuleList>()),
    ("rules import", document::<rules::Imported>()),
    ("acl check", document::<Checked>()),
    ("ban ls", document::<Vec<BanInfo>>()),
    ("ban add", document::<ban::Banned>()),
    ("ban rm", document::<out::Removed<ban::Who>>()),
    ("apikey ls", document::<Vec<ApiKeyInfo>>()),
    ("apikey add", document::<NewApiKey>()),
    ("apikey rm", document::<out::Removed<String>>()),
    ("tls init", document::<Vec<super::tls::CertificateFile>>()),
    ("tls node", document::<Vec<super::tls::CertificateFile>>()),
    ("tls device", document::<Vec<super::tls::CertificateFile>>()),
    ("tls renew", document::<Vec<super::tls::CertificateFile>>()),
    ("tls confirm", document::<Vec<super::tls::CertificateFile>>()),
    ("tls revoke", document::<Vec<super::tls::CertificateFile>>()),
    ("tls crl", document::<super::tls::CrlFile>()),
    ("tls rotate-ca", document::<Vec<super::tls::CertificateFile>>()),
    ("tls ls", document::<Vec<super::tls::CertificateFile>>()),
    ("tls status", document::<api::expiries::ExpiryList>()),
    ("flow ls", document::<Vec<FlowInfo>>()),
    ("flow show", document::<FlowDetails>()),
    ("flow add", document::<FlowDetails>()),
    ("flow set", document::<FlowDetails>()),
    ("flow rm", document::<out::Removed<String>>()),
    ("flow test", lines::<FlowResult>()),
    ("flow pause", document::<FlowDetails>()),
    ("flow resume", document::<FlowDetails>()),
    ("flow export", Prints::File("a file of flows")),
    ("flow import", document::<FlowsImported>()),
    ("bridge add", document::<Vec<FlowDetails>>()),
    ("bridge ls", document::<Vec<SiteInfo>>()),
    ("bridge forget", document::<out::Removed<String>>()),
    ("schema ls", document::<Vec<SchemaInfo>>()),
    ("schema show", document::<SchemaDetails>()),
    ("schema add", document::<SchemaDetails>()),
    ("schema rm", document::<out::Removed<String>>()),
    ("export", Prints::File(super::definitions::FILE_KIND)),
    ("apply", document::<super::definitions::Plan>()),
    ("import", document::<super::import::Report>()),
    ("backup", document::<backup::Saved>()),
    ("backup check", document::<backup::Checked>()),
    ("backup ls", document::<Vec<backup::listing::Listed>>()),
    ("backup copy", document::<backup::copy::Copied>()),
    ("archive status", document::<api::archive::ArchiveStatus>()),
    ("archive readiness", document::<api::archive::FailoverReadiness>()),
    ("archive restore", document::<api::archive::ArchiveRestored>()),
    ("archive promote", document::<api::archive::ArchiveRestored>()),
    ("archive handover", document::<api::archive::ArchiveHandedOver>()),
    ("archive reset", document::<api::archive::ArchiveStatus>()),
    ("archive claim", document::<api::archive::ArchiveStatus>()),
    ("archive end-drill", document::<api::archive::ArchiveStatus>()),
    ("events", document::<api::events::EventList>()),
    ("alarms", document::<api::events::EventList>()),
    ("log level", document::<InForce>()),
    ("trace start", document::<TraceInfo>()),
    ("trace ls", document::<Vec<TraceInfo>>()),
    ("trace show", lines::<Line>()),
    ("trace stop", document::<TraceInfo>()),
    ("trace rm", document::<out::Removed<String>>()),
    ("mqtt pub", document::<mqtt::Published>()),
    ("mqtt bench", document::<mqtt::bench::report::Report>()),
    ("mqtt sub", lines::<mqtt::Received<'static>>()),
    ("failover test", document::<failover::report::Report>()),
    ("config check", document::<config::Good>()),
    ("config show", document::<Vec<ConfigKey>>()),
    ("config example", Prints::File("a configuration file")),
    ("config schema", Prints::Document(schema_of_a_schema)),
    ("config running", document::<RunningConfig>()),
    ("config reload", document::<Reloaded>()),
    ("completions", Prints::File("a script")),
    ("man", document::<Vec<String>>()),
];
