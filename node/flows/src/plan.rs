//! What a node makes of a definition.

use std::borrow::Cow;
use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use connectors::{Content, Context, Provenance, Reach, Sealer, Secrets};
use mqtt::Tenant;
use serde::Deserialize;
use serde::de::IgnoredAny;
use sql::{Statement, Value};

use super::definition::filters;
use super::inflow::Inlet;
use super::responses::without_denied_response;
use super::tenancy::{localize, split_name};
use super::topology::{Direction, Route, Topology};
use super::{
    Arrival, BirthStore, CLIENT_PREFIX, Checked, Definition, Guarantee, Routing, SchemaRegistry, Waiting,
};

/// What all flows of a node have in common.
#[derive(Debug, Default)]
pub(crate) struct Surroundings {
    pub node: Arc<str>,
    /// The cluster's id.
    pub cluster: Arc<str>,
    pub incarnation: Arc<str>,
    pub is_drill: bool,
    pub sealer: Option<Arc<Sealer>>,
    pub secrets: Secrets,
    pub reach: Reach,
    pub files: Option<PathBuf>,
    pub topology: Arc<Topology>,
    pub schemas: ArcSwap<SchemaRegistry>,
    pub births: Option<Arc<dyn BirthStore>>,
}

pub(crate) struct Plan {
    /// `None`: this node does not know, or the messages come from another system.
    pub guarantee: Option<Guarantee>,
    /// The tenant that the flow belongs to.
    pub tenant: Option<Tenant>,
    pub inlet: Option<Inlet>,
    pub context: Arc<Context>,
    /// Of the text of the statement, and of its schemas.
    pub checksum: u32,
    /// Set if the statement decodes Sparkplug.
    pub births: Option<Arc<dyn BirthStore>>,
    pub route: Option<Route>,
    pub topology: Arc<Topology>,
    work: Work,
    /// Why the flow is paused although its definition is not: a schema or a message type is missing.
    unbound: Option<String>,
}

enum Work {
    Send(Checked),
    Pause(Checked),
    /// This node cannot read the definition, or not all of it. Messages wait until it can.
    Wait {
        why: String,
        statement: Option<Statement>,
    },
}

/// The part of a definition that says what a flow takes. Newer releases have it too.
#[derive(Deserialize)]
struct Core {
    sql: String,
    #[serde(default)]
    from: Option<IgnoredAny>,
    #[serde(default)]
    guarantee: Guarantee,
}

impl Plan {
    /// Reads a definition as the cluster stores it. See [`Context::tenant_generation`].
    pub fn read(name: &str, text: &str, tenant_generation: u64, around: &Surroundings) -> Self {
        let flow = name.into();
        let Surroundings {
            topology,
            schemas,
            births,
            node,
            cluster,
            incarnation,
            is_drill,
            sealer,
            secrets,
            reach,
            files,
        } = around;
        let (sealer, secrets, reach) = (sealer.clone(), secrets.clone(), reach.clone());
        let (node, cluster, files) = (node.clone(), cluster.clone(), files.clone());
        let read = Definition::from_text(text).map_err(|error| error.to_string());
        let context = Arc::new(Context {
            flow,
            node,
            cluster,
            sealer,
            secrets,
            reach,
            files,
            legacy_client_ids: false,
            tenant_generation,
            incarnation: incarnation.clone(),
            site: read.as_ref().ok().and_then(|definition| definition.site(name)).map(Arc::from),
            is_drill: *is_drill,
        });
        let checked = read.and_then(|definition| {
            let checked = definition.check(name).map_err(|error| error.to_string())?;
            Ok((definition, checked))
        });
        match checked {
            Ok((mut definition, checked)) => {
                let schemas = schemas.load_full();
                let unbound = schemas.bind(&checked.statement).err();
                let unbound = unbound.map(|error| format!("messages wait, because {}", error.what));
                definition.paused |= unbound.is_some();
                let statement = checked.statement.clone();
                let births = births.clone().filter(|_| statement.decodes_sparkplug());
                let plan =
                    Self { births, topology: topology.clone(), ..Self::new(&definition, checked, context) };
                Self { checksum: schemas.extend_checksum(plan.checksum, &statement), unbound, ..plan }
            }
            Err(error) => {
                let why = format!("this node cannot use the definition, so messages wait: {error}");
                let core: Option<Core> = serde_json::from_str(text).ok();
                let guarantee = core.as_ref().filter(|core| core.from.is_none()).map(|core| core.guarantee);
                let statement = core.and_then(|core| Statement::parse(&core.sql).ok());
                Self {
                    guarantee,
                    tenant: split_name(name).0,
                    inlet: None,
                    context,
                    checksum: 0,
                    route: None,
                    topology: topology.clone(),
                    births: None,
                    work: Work::Wait { why, statement },
                    unbound: None,
                }
            }
        }
    }

    pub fn new(definition: &Definition, checked: Checked, context: Arc<Context>) -> Self {
        let inlet = definition.inlet(&checked.statement);
        let guarantee = inlet.is_none().then(|| checked.guarantee(definition));
        let tenant = checked.tenant.clone();
        let route = Route::of_flow(&context.flow, definition, &checked);
        let work = if definition.paused { Work::Pause(checked) } else { Work::Send(checked) };
        Self {
            guarantee,
            tenant,
            inlet,
            context,
            checksum: crc32c::crc32c(definition.sql.as_bytes()),
            births: None,
            unbound: None,
            route,
            topology: Arc::default(),
            work,
        }
    }

    /// What to do with messages; `None`: they wait.
    pub fn sending(&self) -> Option<&Checked> {
        match &self.work {
            Work::Send(checked) => Some(checked),
            Work::Pause(_) | Work::Wait { .. } => None,
        }
    }

    /// `None`: nobody here knows which messages the flow takes.
    pub fn statement(&self) -> Option<&Statement> {
        match &self.work {
            Work::Send(checked) | Work::Pause(checked) => Some(&checked.statement),
            Work::Wait { statement, .. } => statement.as_ref(),
        }
    }

    /// A message or event as the flow sees it.
    pub fn view<'a>(&self, arrival: &'a Arrival) -> Cow<'a, Arrival> {
        let tenant = self.tenant.as_ref().filter(|_| self.inlet.is_none());
        let local = tenant.map_or(Cow::Borrowed(arrival), |tenant| Cow::Owned(localize(tenant, arrival)));
        without_denied_response(local)
    }

    /// What is known about the path of a message. `arrival` is its [view](Self::view), and `fields` are those of that.
    ///
    /// Clients cannot connect under the ID of a flow, and sources verify what they read. All other properties are a
    /// client's, whether they came with a publish, a will or a request to the API.
    pub fn provenance(&self, waiting: &Waiting, arrival: &Arrival, fields: Option<&Value>) -> Provenance {
        let message = &*arrival.message;
        if self.inlet.is_some() {
            let provenance = Provenance::trusted(message.properties(), 0);
            return if self.is_apparent_echo(arrival) {
                provenance.without_echo_mark(&self.context.cluster)
            } else {
                provenance
            };
        }
        // The view hides flows outside the tenant, and its clients may have any local ID.
        if waiting.arrival.message.publisher().starts_with(CLIENT_PREFIX) {
            return Provenance::trusted(message.properties(), 1);
        }
        // A delivery event has the payload and properties of its message, and the topic in a field.
        let topic = match fields {
            Some(Value::Map(fields)) => fields.iter().find(|(name, _)| **name == *"topic"),
            _ => None,
        };
        let topic = topic.map(|(_, topic)| topic.to_text());
        let content =
            Content { topic: topic.as_deref().unwrap_or(message.topic()), payload: message.payload() };
        Provenance::of_client(self.context.sealer.as_deref(), content, message.properties())
    }

    fn is_apparent_echo(&self, arrival: &Arrival) -> bool {
        self.inlet.is_some()
            && self.context.site.is_some()
            && Provenance::is_apparent_echo(arrival.message.properties(), &self.context.cluster)
    }

    /// Whether a site bridge has received a message with this cluster's marks, on a topic that this cluster sends.
    pub fn is_echo(&self, arrival: &Arrival) -> bool {
        self.is_apparent_echo(arrival) && self.topology.may_send(arrival.message.topic())
    }

    /// Whether the other direction of a bridge may map `topic`, which this flow makes of `original`, back to that.
    pub fn is_mirrored(&self, original: &str, topic: &str) -> bool {
        let Some(route) = &self.route else { return false };
        let opposite = match route.direction {
            Direction::Inbound => Direction::Outbound,
            Direction::Outbound => Direction::Inbound,
        };
        let maps_back = |other: &Route| {
            let is_inverse = if other.prefix.is_none() {
                other.selects(topic)
            } else {
                other.original(original) == Some(topic)
            };
            is_inverse.then_some(())
        };
        self.topology.find(&self.context.flow, opposite, maps_back).is_some()
    }

    /// Why this node cannot use the definition.
    pub fn trouble(&self) -> Option<&str> {
        match &self.work {
            Work::Wait { why, .. } => Some(why),
            Work::Send(_) | Work::Pause(_) => self.unbound.as_deref(),
        }
    }

    pub fn dead_letters(&self) -> String {
        self.checked()
            .map_or_else(|| dead_letters(&self.context.flow), |checked| checked.dead_letters.clone())
    }

    pub fn checked(&self) -> Option<&Checked> {
        match &self.work {
            Work::Send(checked) | Work::Pause(checked) => Some(checked),
            Work::Wait { .. } => None,
        }
    }

    /// `None`: this node does not know which messages the flow takes, so the cluster goes on as before.
    pub fn routing(&self, flow_id: u64) -> Option<Routing> {
        let statement = self.statement().filter(|_| self.guarantee.is_some() || self.inlet.is_some())?;
        let filters = if self.guarantee == Some(Guarantee::Cluster) {
            filters(statement, self.tenant.as_ref())
        } else {
            Vec::new()
        };
        let of_source =
            self.inlet.as_ref().and_then(|inlet| inlet.open(&self.context).ok()?.sole_connection());
        let policy = self.checked().map(|checked| checked.queue_policy).unwrap_or_default();
        Some(Routing {
            flow_id,
            filters,
            policy,
            affinity: of_source.or_else(|| self.checked()?.sole_connection()),
        })
    }
}

/// Where dead letters go without a word in the definition.
fn dead_letters(flow: &str) -> String {
    format!("$flows/{flow}/dead")
}
