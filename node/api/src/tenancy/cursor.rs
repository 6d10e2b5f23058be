//! Cursors contain global names. Within a tenant, they are encoded without its prefix.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use mqtt::tenant::{PREFIX, Tenant};

/// No other cursor of a tenant begins with it.
const MARK: &str = "~";
/// Stands for the prefix. No name or topic contains it.
const PLACEHOLDER: &str = "\0";

pub fn to_local(cursor: &mut Option<String>, tenant: &Tenant) {
    let prefix = [PREFIX, tenant.name()].concat();
    if let Some(cursor) = cursor.as_mut().filter(|cursor| cursor.contains(&prefix)) {
        *cursor = [MARK, &URL_SAFE_NO_PAD.encode(cursor.replace(&prefix, PLACEHOLDER))].concat();
    }
}

/// `None`: it is not encoded.
pub fn to_global(cursor: &str, tenant: &Tenant) -> Option<String> {
    let local = String::from_utf8(URL_SAFE_NO_PAD.decode(cursor.strip_prefix(MARK)?).ok()?).ok()?;
    Some(local.replace(PLACEHOLDER, &[PREFIX, tenant.name()].concat()))
}
