//! API writes as values, so that all of them can be prepared before the first is sent.

use api::settings::{RulesRequest, UserRequest};
use import::Credential;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::model::Section;
use crate::client::{Api, escape};
use crate::exit::Failure;
use crate::{rules, warnings};

/// A path, and a body where there is one. Not `Debug`, since a body may contain a password.
pub enum Request {
    Post(String, Value),
    Put(String, Value),
    Delete(String),
}

/// The API path of an entry, for the sections that are named after their route.
pub(super) fn path(section: Section, name: &str) -> String {
    format!("/api/v1/{}/{}", section.key(), escape(name))
}

impl Request {
    /// Creates or replaces a tenant, stream or queue. Creation fails if someone else has taken the name since planning.
    pub(super) fn declare(section: Section, name: &str, body: &impl Serialize, exists: bool) -> Self {
        if exists {
            Self::Put(path(section, name), json!(body))
        } else {
            Self::Post(format!("/api/v1/{}", section.key()), json!(body))
        }
    }

    pub fn create_tenant(name: &str) -> Self {
        Self::declare(Section::Tenants, name, &json!({ "name": name }), false)
    }

    /// Fails unless the flow still has `revision`, which is 0 for a new flow.
    pub fn set_flow(name: &str, definition: &flows::Definition, revision: u64) -> Self {
        Self::Put(format!("{}?revision={revision}", path(Section::Flows, name)), json!(definition))
    }

    pub fn set_rules(rules: &[String], revision: Option<u64>) -> Self {
        Self::Put(rules::PATH.to_owned(), json!(RulesRequest { rules: rules.to_vec(), revision }))
    }

    pub fn set_user(name: &str, credential: &Credential) -> Self {
        let mut user = UserRequest::default();
        match credential {
            Credential::Hash(hash) => user.password_hash = Some(hash.expose().to_owned()),
            Credential::Password(password) => user.password = Some(password.clone()),
        }
        Self::Put(path(Section::Users, name), json!(user))
    }

    pub(super) fn with_query(mut self, query: &str) -> Self {
        let (Self::Post(path, _) | Self::Put(path, _) | Self::Delete(path)) = &mut self;
        path.push(if path.contains('?') { '&' } else { '?' });
        path.push_str(query);
        self
    }

    pub async fn send<T: DeserializeOwned>(&self, api: &Api) -> Result<T, Failure> {
        match self {
            Self::Post(path, body) => api.post(path, body).await,
            Self::Put(path, body) => api.put(path, body).await,
            Self::Delete(path) => api.delete(path).await,
        }
    }

    /// Sends the request, and prints the warnings in the response. Only flows and ACLs have any.
    pub async fn execute(&self, api: &Api) -> Result<(), Failure> {
        let response: Value = self.send(api).await?;
        let prefix = response["name"].as_str().map(|name| format!("flow {name}: ")).unwrap_or_default();
        for warning in response["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            warnings::warn(&format!("{prefix}{warning}"));
        }
        Ok(())
    }
}
