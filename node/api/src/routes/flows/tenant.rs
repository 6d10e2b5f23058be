//! What a tenant may do with flows.

use flows::{Definition, split_name};
use server::{Member, Node};

use crate::caller::Caller;
use crate::error::ApiError;
use crate::guard::forbidden;
use crate::tenancy::ensure_declared;

/// With its allowance of flows, a tenant's key then takes a small part of the cluster's space for definitions.
const DEFINITION_BYTES_MAX: usize = 4 << 10;

/// Other systems are reached with the operator's network and secrets, so a tenant can neither set nor see such a flow.
pub(super) fn authorize(caller: &Caller, definition: &Definition) -> Result<(), ApiError> {
    if caller.admission.tenant().is_none() || !definition.is_external() {
        return Ok(());
    }
    let what = "a flow with a target or source outside the cluster is managed by an administrator of the cluster; a \
                tenant's own flows use a topic: target";
    Err(forbidden(what))
}

/// As [`authorize`], for the flow that has this name now, if any.
pub(in crate::routes) fn authorize_stored(node: &Node, caller: &Caller, name: &str) -> Result<(), ApiError> {
    match super::stored(node, name) {
        Ok(flow) if caller.admission.tenant().is_some() => authorize(caller, &super::read(name, &flow.text)?),
        _ => Ok(()),
    }
}

/// Checks that a flow of a tenant can be stored. `text` is its definition.
pub(super) fn check(member: &Member, caller: &Caller, name: &str, text: &str) -> Result<(), ApiError> {
    let (Some(tenant), _) = split_name(name) else { return Ok(()) };
    ensure_declared(member, tenant.name())?;
    if caller.admission.tenant().is_some() && text.len() > DEFINITION_BYTES_MAX {
        let what = format!(
            "a tenant's key may store {DEFINITION_BYTES_MAX} bytes per flow, and this has {}",
            text.len()
        );
        return Err(ApiError::invalid(what));
    }
    Ok(())
}
