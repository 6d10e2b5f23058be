//! Assigns a client to the tenant that its certificate, token, callback response or database row names.

use mqtt::{ReasonCode, Tenant};
use serde_json::{Map, Value};

use crate::{Failure, Login};

pub const NO_TENANT: Failure = Failure::new(ReasonCode::NotAuthorized, "the credentials name no tenant");
pub const INVALID_TENANT: Failure =
    Failure::new(ReasonCode::NotAuthorized, "the credentials name an invalid tenant, or several");

/// A client outside all tenants can see them all, so a missing name leads there only if a tenant is not required, and
/// an invalid one never does.
pub(crate) fn assign(
    named: Option<&str>,
    is_required: bool,
    login: &Login,
) -> Result<Option<Tenant>, Failure> {
    match named {
        Some(name) => name.parse().map(Some).map_err(|_| INVALID_TENANT),
        None if is_required && login.fixed_tenant().is_none() => Err(NO_TENANT),
        None => Ok(login.fixed_tenant().cloned()),
    }
}

/// The claim, response field or column with a client's tenant.
#[derive(Clone, Debug)]
pub struct TenantField {
    /// A key, or a dotted path into nested objects.
    pub name: String,
    /// False: a client without a value is outside all tenants.
    pub is_required: bool,
}

impl TenantField {
    /// `None`: no field is configured.
    pub fn new(name: Option<&str>, is_required: bool) -> Option<Self> {
        Some(Self { name: name?.to_owned(), is_required })
    }

    /// The tenant that `fields` name, or else that of the client's listener.
    ///
    /// # Errors
    /// The value is invalid, or it is missing and required.
    pub fn read(&self, fields: &Map<String, Value>, login: &Login) -> Result<Option<Tenant>, Failure> {
        let nested = || {
            let (first, rest) = self.name.split_once('.')?;
            rest.split('.').try_fold(fields.get(first)?, |value, key| value.get(key))
        };
        let value = match fields.get(&self.name).or_else(nested) {
            // Identity providers list a user's organizations, even if there is only one.
            Some(Value::Array(list)) if list.len() == 1 && !list[0].is_null() => list.first(),
            other => other,
        };
        let name = match value {
            None | Some(Value::Null) => None,
            Some(Value::String(name)) => Some(name.clone()),
            Some(Value::Number(id)) if id.is_u64() => Some(id.to_string()),
            Some(_) => return Err(INVALID_TENANT),
        };
        assign(name.as_deref(), self.is_required, login)
    }

    /// What a verdict depends on, for [`CacheContext::derive`](crate::CacheContext::derive).
    pub fn settings(&self) -> [Option<&[u8]>; 2] {
        [Some(self.name.as_bytes()), self.is_required.then_some(b"required".as_slice())]
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(fields: &Value, is_required: bool, listener: Option<&str>) -> Result<Option<String>, Failure> {
        let login = Login { tenant: listener.map(|name| name.parse().unwrap()), ..Login::default() };
        let field = TenantField { name: "org.id".into(), is_required };
        Ok(field.read(fields.as_object().unwrap(), &login)?.map(|tenant| tenant.to_string()))
    }

    #[test]
    fn a_name_a_number_or_a_list_of_one_is_a_tenant() {
        for (fields, tenant) in [
            (json!({ "org.id": "acme" }), "acme"),
            (json!({ "org": { "id": 42 } }), "42"),
            (json!({ "org": { "id": ["acme"] } }), "acme"),
        ] {
            assert_eq!(read(&fields, true, None), Ok(Some(tenant.into())), "{fields}");
        }
    }

    #[test]
    fn only_a_missing_optional_value_leads_outside_all_tenants() {
        for missing in [json!({}), json!({ "org.id": null }), json!({ "org": {} })] {
            assert_eq!(read(&missing, true, None), Err(NO_TENANT), "{missing}");
            assert_eq!(read(&missing, true, Some("acme")), Ok(Some("acme".into())), "{missing}");
            assert_eq!(read(&missing, false, None), Ok(None), "{missing}");
        }
        let invalid = json!(["", "a/b", "+", " acme", true, -1, 1.5, [], [null], ["a", "b"], {}]);
        for value in invalid.as_array().unwrap() {
            assert_eq!(
                read(&json!({ "org.id": value }), false, Some("acme")),
                Err(INVALID_TENANT),
                "{value}"
            );
        }
    }
}
