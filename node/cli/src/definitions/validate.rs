//! The checks that need no cluster. They also rewrite each entry as a node would report it, so that a different
//! spelling is not a change.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::{Path, PathBuf};

use api::settings::USERNAME_MAX_BYTES;
use auth::{Rule, TENANT_RULES_MAX};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mqtt::{Tenant, tenant};
use serde_json::json;
use state::limits::{FLOW_BYTES_MAX, SCHEMA_BYTES_MAX};
use state::{OrderKey, QueueOptions, StreamConfig, StreamOptions, WorkQueueConfig};

use super::model::{AclSpec, Definitions, GroupSpec, QueueSpec, SchemaSpec, Section, StreamSpec, UserSpec};
use super::quantity::NONE;
use super::source::Problems;
use crate::schemas::compile;

type Validation = Result<(), Box<dyn Error>>;

/// Relative paths are resolved against `directory`.
pub(super) fn canonicalize(definitions: &mut Definitions, directory: &Path) -> Problems {
    let mut problems = Problems::default();
    if let Some(tenant) = &definitions.tenant {
        for (section, names) in definitions.outline() {
            if section.is_cluster_wide() {
                let advice = "remove the section, or use a key for the whole cluster without --tenant";
                problems.add(section, "", format!("cannot be applied within the tenant {tenant}: {advice}"));
            }
            for name in names.into_iter().filter(|name| tenant::split_name(name).is_some()) {
                problems.add(
                    section,
                    name,
                    format!("names are local to the tenant {tenant}: omit the prefix"),
                );
            }
        }
    }
    let Definitions {
        tenant,
        tenants,
        user_quotas,
        schemas,
        streams,
        queues,
        flows,
        tenant_acls,
        acl,
        groups,
        users,
        prune: _,
    } = definitions;
    problems.check(Section::Tenants, tenants.as_mut(), |name, _| Ok(name.parse::<Tenant>().map(drop)?));
    problems.check(Section::UserQuotas, user_quotas.as_mut(), |name, _| check_name(name));
    problems.check(Section::Schemas, schemas.as_mut(), |name, spec| schema(name, spec, directory));
    problems.check(Section::Streams, streams.as_mut(), |name, spec| stream(name, spec));
    problems.check(Section::Queues, queues.as_mut(), queue);
    problems.check(Section::Flows, flows.as_mut(), flow);
    problems.check(Section::TenantAcls, Some(tenant_acls), |name, spec| rules(spec, Some(&name.parse()?)));
    if let Some(Err(error)) = acl.as_mut().map(|spec| rules(spec, tenant.as_ref())) {
        problems.add(Section::Acl, "", error);
    }
    problems.check(Section::Groups, groups.as_mut(), group);
    if let Some(users) = users {
        for (name, spec) in std::mem::take(users) {
            if let Err(error) = insert_user(users, &name, spec, directory) {
                problems.add(Section::Users, &name, error);
            }
        }
    }
    problems
}

impl Problems {
    fn check<T>(
        &mut self,
        section: Section,
        entries: Option<&mut BTreeMap<String, T>>,
        check: impl Fn(&str, &mut T) -> Validation,
    ) {
        for (name, entry) in entries.into_iter().flatten() {
            if let Err(error) = check(name, entry) {
                self.add(section, name, error);
            }
        }
    }
}

fn local_name(name: &str) -> &str {
    tenant::split_name(name).map_or(name, |(_, local)| local)
}

/// Checks the name of a user or a group.
fn check_name(name: &str) -> Validation {
    if !(1..=USERNAME_MAX_BYTES).contains(&local_name(name).len()) || name.contains(char::is_control) {
        return Err(format!(
            "the name {name:?} must be 1 to {USERNAME_MAX_BYTES} bytes, without control characters"
        )
        .into());
    }
    Ok(())
}

fn schema(name: &str, spec: &mut SchemaSpec, directory: &Path) -> Validation {
    flows::check_name(name)?;
    if spec.files.is_empty() == spec.descriptor_set.is_empty() {
        return Err("set either files or descriptor_set".into());
    }
    let bytes = if spec.files.is_empty() {
        let base64: String = spec.descriptor_set.split_ascii_whitespace().collect();
        STANDARD.decode(base64).map_err(|error| format!("descriptor_set is not base64: {error}"))?
    } else {
        let resolve = |paths: &[PathBuf]| paths.iter().map(|path| directory.join(path)).collect::<Vec<_>>();
        compile::descriptor_set(&resolve(&spec.files), &resolve(&spec.include))?
    };
    if bytes.len() > SCHEMA_BYTES_MAX {
        return Err(format!("has {} bytes; the limit is {SCHEMA_BYTES_MAX}", bytes.len()).into());
    }
    sql::Schema::new(&bytes)?;
    spec.descriptor_set = STANDARD.encode(bytes);
    Ok(())
}

fn boxed(filters: &[String]) -> Vec<Box<str>> {
    filters.iter().map(|filter| filter.as_str().into()).collect()
}

fn stream(name: &str, spec: &StreamSpec) -> Validation {
    state::check_name(name)?;
    StreamConfig { filters: boxed(&spec.filters), max_age_ms: spec.max_age.0, max_bytes: spec.max_bytes.0 }
        .check()?;
    Ok(StreamOptions { dedup_window_ms: spec.dedup_window.0, max_per_topic: spec.max_per_topic.0 }.check()?)
}

fn queue(name: &str, spec: &mut QueueSpec) -> Validation {
    state::check_name(name)?;
    let config = WorkQueueConfig {
        filters: boxed(&spec.filters),
        max_attempts: spec.max_attempts,
        ack_timeout_ms: spec.ack_timeout.0,
        backoff_ms: spec.backoff.0,
        prefetch: spec.prefetch,
        max_messages: spec.max_messages.0,
        max_bytes: spec.max_bytes.0,
    };
    config.check()?;
    let order_by = (spec.order_by != NONE).then(|| spec.order_by.parse::<OrderKey>()).transpose()?;
    if let Some(key) = order_by {
        spec.order_by = key.to_string();
    }
    Ok(QueueOptions { order_by, explicit_ack: spec.explicit_ack, dedup_window_ms: spec.dedup_window.0 }
        .check()?)
}

fn flow(name: &str, definition: &mut flows::Definition) -> Validation {
    definition.canonicalize();
    // A mask may be invalid where its key is not. The node checks the flow once it has restored the key.
    if !definition.is_masked() {
        definition.check(name)?;
    }
    if definition.to_text().len() > FLOW_BYTES_MAX {
        return Err(format!("exceeds {FLOW_BYTES_MAX} bytes as JSON: split it into several flows").into());
    }
    Ok(())
}

fn rules(spec: &mut AclSpec, owner: Option<&Tenant>) -> Validation {
    if owner.is_some() && spec.rules.len() > TENANT_RULES_MAX {
        return Err(format!("a tenant may have at most {TENANT_RULES_MAX} rules").into());
    }
    for (text, number) in spec.rules.iter_mut().zip(1..) {
        // The words of a second line would become topics of the first rule.
        if text.trim().contains('\n') {
            return Err(format!("rule {number} has several lines: write each rule as its own string").into());
        }
        let canonical = Rule::read(text).map_err(|error| error.to_string()).and_then(|rule| match owner {
            Some(tenant) => Ok(rule.owned_by(tenant)?.local_text()),
            None => Ok(rule.to_string()),
        });
        *text = canonical.map_err(|error| format!("rule {number}: {error}"))?;
    }
    Ok(())
}

fn group(name: &str, spec: &mut GroupSpec) -> Validation {
    check_name(name)?;
    if local_name(name).contains(['/', '+', '#']) {
        return Err("a group name must be one topic level".into());
    }
    let templates = auth::read_subscriptions(&json!(spec.subscriptions))?;
    for template in templates.iter() {
        let filter = template.filter();
        if !template.suits_groups() || filter.split('/').next() == Some("$SYS") {
            return Err(
                format!("{filter:?}: a group cannot use $SYS, or certificate or token placeholders").into()
            );
        }
    }
    spec.subscriptions = templates.iter().map(ToString::to_string).collect();
    let owner = tenant::split_name(name).map(|(tenant, _)| tenant);
    for member in spec.members.iter().flatten() {
        check_name(member)?;
        if tenant::split_name(member).map(|(tenant, _)| tenant) != owner {
            return Err(
                format!("the member {member:?} must have the same $tenant/ prefix as the group").into()
            );
        }
    }
    Ok(())
}

fn insert_user(
    users: &mut BTreeMap<String, UserSpec>,
    name: &str,
    mut spec: UserSpec,
    directory: &Path,
) -> Validation {
    let name = auth::prepare_username(name).map_err(|error| format!("the username {error}"))?;
    check_name(&name)?;
    if spec.password_file.is_some() && spec.password_env.is_some() {
        return Err("set password_file or password_env, not both".into());
    }
    if spec.password_file.as_deref() == Some(Path::new("")) || spec.password_env.as_deref() == Some("") {
        return Err("the password reference is empty: name a file or variable, or omit the key".into());
    }
    spec.password_file = spec.password_file.map(|path| directory.join(path));
    match users.insert(name, spec) {
        Some(_) => Err("is listed twice, in different Unicode forms: remove one".into()),
        None => Ok(()),
    }
}
