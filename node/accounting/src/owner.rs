use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

/// `mqtt::tenant::PREFIX`, on which this crate cannot depend.
const TENANT_PREFIX: &str = "$tenant/";

/// The entity that resource usage is charged to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Owner {
    /// All clients of an authenticated user.
    User(Arc<str>),
    /// An anonymous client, by its client ID.
    Client(Arc<str>),
    /// The requests of an API key, by its name. The name is global if the key or its publish belongs to a tenant.
    ApiKey(Arc<str>),
    /// All owners within a tenant. See [`Owner::outermost`].
    Tenant(Arc<str>),
    Stream(Arc<str>),
    Queue(Arc<str>),
    Flow(Arc<str>),
    /// Several owners together, sorted: the members of a shared subscription. It is distinct from each of them.
    Joint(Arc<[Owner]>),
    /// The node itself, and requests of its operators.
    Node,
}

impl Owner {
    /// The owner of a client: its authenticated user, otherwise its client ID.
    pub fn of_client(user: Option<&Arc<str>>, client_id: &Arc<str>) -> Self {
        user.map_or_else(|| Self::Client(client_id.clone()), |user| Self::User(user.clone()))
    }

    /// The owner of a message. An operator's has neither a user nor a client ID.
    pub fn of_publisher(user: Option<&Arc<str>>, client_id: &str) -> Self {
        match user {
            Some(user) => Self::User(user.clone()),
            None if client_id.is_empty() => Self::Node,
            None => Self::Client(client_id.into()),
        }
    }

    /// The tenant that its global name belongs to.
    pub fn tenant(&self) -> Option<&str> {
        match self {
            Self::User(name)
            | Self::Client(name)
            | Self::ApiKey(name)
            | Self::Stream(name)
            | Self::Queue(name)
            | Self::Flow(name) => name.strip_prefix(TENANT_PREFIX)?.split_once('/').map(|(tenant, _)| tenant),
            Self::Tenant(_) | Self::Joint(_) | Self::Node => None,
        }
    }

    /// Its tenant, otherwise itself. Where owners take turns, a tenant is one owner, so more users gain it nothing.
    pub fn outermost(&self) -> Cow<'_, Self> {
        self.tenant().map_or(Cow::Borrowed(self), |tenant| Cow::Owned(Self::Tenant(tenant.into())))
    }
}

/// Who waits in a [`FairQueue`](crate::FairQueue): an owner, or one of its clients.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Requester {
    pub owner: Owner,
    /// The global client ID.
    pub client: Option<Arc<str>>,
}

impl Requester {
    pub fn client(owner: Owner, client: Arc<str>) -> Self {
        Self { owner, client: Some(client) }
    }
}

impl From<Owner> for Requester {
    fn from(owner: Owner) -> Self {
        Self { owner, client: None }
    }
}

impl From<&Owner> for Requester {
    fn from(owner: &Owner) -> Self {
        owner.clone().into()
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => write!(f, "user {name:?}"),
            Self::Client(id) => write!(f, "client {id:?}"),
            Self::ApiKey(name) => write!(f, "API key {name:?}"),
            Self::Tenant(name) => write!(f, "tenant {name:?}"),
            Self::Stream(name) => write!(f, "stream {name:?}"),
            Self::Queue(name) => write!(f, "queue {name:?}"),
            Self::Flow(name) => write!(f, "flow {name:?}"),
            Self::Joint(owners) => match owners.split_first() {
                Some((first, rest)) => write!(f, "{first} jointly with {} more", rest.len()),
                None => f.write_str("nobody"),
            },
            Self::Node => f.write_str("this node"),
        }
    }
}
