//! `rookery import`

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io::{ErrorKind, Write as _};
use std::path::Path;

use api::flows::FlowDetails;
use api::settings::RuleList;
use flows::Definition;
use import::{Changes, ClusterState, Note, NoteKind, Options, Overrides, Plan};
use schemars::JsonSchema;
use serde::Serialize;

use super::args::{ExistingUsers, Format, ImportArgs, NoMatch, PathOrigin};
use super::client::Api;
use super::definitions::Request;
use super::exit::{Exit, Failure};
use super::{out, rules, users};

/// Most user names that the table lists.
const NAMES_SHOWN: usize = 20;
const TENANTS_PATH: &str = "/api/v1/tenants";

/// What an import does, or would do.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Report {
    /// Whether --apply was given.
    applied: bool,
    /// The files that were read.
    files: Vec<String>,
    /// From mosquitto's mount points and EMQX's namespaces.
    tenants: Vec<TenantReport>,
    users: UserReport,
    /// The imported rules in order; `null`: the files have no ACL.
    rules: Option<Vec<String>>,
    /// Whether they replace the cluster's rules; false if it has them already.
    sets_rules: bool,
    /// The cluster's rules that are not from the files. Removed if `sets_rules`, otherwise kept.
    other_rules: Vec<String>,
    flows: Vec<FlowReport>,
    /// TOML for each node's configuration file, which the import does not change.
    config: String,
    /// Items that cannot be imported unchanged.
    notes: Vec<Note>,
    /// Why --apply would be refused.
    conflicts: Vec<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct TenantReport {
    name: String,
    /// The cluster has a tenant of this name, which keeps its quotas and data.
    exists: bool,
}

#[derive(Debug, Serialize, JsonSchema)]
struct UserReport {
    added: Vec<String>,
    /// Users of the cluster who get the imported password.
    replaced: Vec<String>,
    /// Users of the cluster who keep their password.
    kept: Vec<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct FlowReport {
    name: String,
    /// The cluster has a flow of this name, which stays as it is.
    exists: bool,
    definition: Definition,
}

/// What the cluster has before the import.
#[derive(Default)]
struct Existing {
    state: ClusterState,
    rules_revision: u64,
    tenants: BTreeSet<String>,
    flows: BTreeMap<String, Definition>,
}

pub async fn run(args: ImportArgs, format: Format) -> Result<(), Failure> {
    let options = Options {
        listener: args.listener,
        paths: args.paths.map(|origin| match origin {
            PathOrigin::Copy => import::PathOrigin::Copy,
            PathOrigin::Host => import::PathOrigin::Host,
        }),
        allow_anonymous: args.allow_anonymous,
        allow_unmatched: args.no_match == NoMatch::Allow,
        password_hash: args.password_hash,
    };
    let mut plan = import::plan(&args.files, &options);
    let flows = valid_flows(&mut plan);
    if plan.notes.has_errors() {
        let mut notes: Vec<&Note> = plan.notes.iter().collect();
        notes.sort_by_key(|note| note.kind != NoteKind::Error);
        return Err(refusal(notes.into_iter()));
    }
    let api = Api::new(args.api.api);
    let existing = match existing(&api, &plan, &flows).await {
        // The preview is most useful before a cluster exists.
        Err(failure) if failure.exit == Exit::Unhealthy && !args.apply => {
            out::say("warning: the cluster is unreachable; showing an import into an empty cluster");
            Existing::default()
        }
        existing => existing?,
    };
    let existing_users = args.existing_users.map(|choice| match choice {
        ExistingUsers::Keep => import::ExistingUsers::Keep,
        ExistingUsers::Replace => import::ExistingUsers::Replace,
    });
    let overrides = Overrides { replace_rules: args.replace_rules, existing_users };
    let changes = import::reconcile(&plan, &existing.state, overrides);
    if args.apply && !changes.conflicts.is_empty() {
        return Err(refusal(changes.conflicts.iter()));
    }
    let flows = compare_flows(flows, &existing, &mut plan);
    if let Some(path) = &args.config_out {
        write_config(path, &plan.config())?;
    }
    if args.apply {
        apply(&api, &plan, &changes, &flows, &existing).await.map_err(|failure| Failure {
            message: format!("{}\nthe import is incomplete: run it again to finish it", failure.message),
            ..failure
        })?;
    }
    out::show(format, &report(&plan, changes, flows, &existing, args.apply), describe)
}

fn refusal(reasons: impl Iterator<Item = impl ToString>) -> Failure {
    let lines: String = reasons.map(|reason| out::escaped(&reason.to_string()) + "\n").collect();
    Failure::new(Exit::Usage, lines + "nothing was imported")
}

/// The definitions that a node would accept. The others become notes.
fn valid_flows(plan: &mut Plan) -> BTreeMap<String, Definition> {
    let mut valid = BTreeMap::new();
    for (name, flow) in &plan.flows {
        let import::Flow { at, sql, to, with, from, from_with, paused } = flow.clone();
        let mut definition = Definition { sql, to, with, from, from_with, paused, ..Definition::default() };
        if definition.redacted() != definition {
            definition.allow_literal_secrets = true;
            let what = format!(
                "the flow {name} keeps what looks like a literal key: replace it with ${{secret.NAME}}"
            );
            plan.notes.add(NoteKind::Note, &at, what);
        }
        match definition.check(name) {
            Ok(_) => drop(valid.insert(name.clone(), definition)),
            Err(error) => {
                let what =
                    format!("the flow {name} is not valid ({error}): adapt it, and use `rookery flow add`");
                plan.notes.add(NoteKind::Skipped, &at, what);
            }
        }
    }
    valid
}

async fn existing(api: &Api, plan: &Plan, flows: &BTreeMap<String, Definition>) -> Result<Existing, Failure> {
    let RuleList { revision, rules, .. } = api.get(rules::PATH).await?;
    let users = users::list(api).await?.into_iter().map(|user| user.name).collect();
    let mut existing =
        Existing { state: ClusterState { rules, users }, rules_revision: revision, ..Existing::default() };
    for name in &plan.tenants {
        match api.ensure_exists(&format!("{TENANTS_PATH}/{name}")).await {
            Ok(()) => drop(existing.tenants.insert(name.clone())),
            Err(failure) if failure.exit == Exit::NotFound => {}
            Err(failure) => return Err(failure),
        }
    }
    for name in flows.keys() {
        match api.get::<FlowDetails>(&super::flows::path(name)).await {
            Ok(details) => drop(existing.flows.insert(name.clone(), details.definition.known)),
            Err(failure) if failure.exit == Exit::NotFound => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok(existing)
}

fn compare_flows(
    flows: BTreeMap<String, Definition>,
    existing: &Existing,
    plan: &mut Plan,
) -> Vec<FlowReport> {
    let compare = |(name, definition): (String, Definition)| {
        let current = existing.flows.get(&name);
        if current.is_some_and(|current| {
            Definition { paused: definition.paused, ..current.redacted() } != definition.redacted()
        }) {
            let what = format!("a different flow named {name} already exists: remove it to import this one");
            plan.notes.add(NoteKind::Skipped, &plan.flows[&name].at, what);
        }
        FlowReport { exists: current.is_some(), name, definition }
    };
    flows.into_iter().map(compare).collect()
}

/// Never overwrites a file: it may be the node's configuration.
fn write_config(path: &Path, config: &str) -> Result<(), Failure> {
    let what = match std::fs::File::create_new(path).and_then(|mut file| file.write_all(config.as_bytes())) {
        Ok(()) => return Ok(()),
        Err(error) if error.kind() != ErrorKind::AlreadyExists => error.to_string(),
        Err(_) if std::fs::read(path).is_ok_and(|bytes| bytes == config.as_bytes()) => return Ok(()),
        Err(_) => "already exists with different content: choose a new file, then merge the two".to_owned(),
    };
    Err(Failure::new(Exit::Usage, format!("{}: {what}\nnothing was imported", path.display())))
}

/// The rules precede the users, so that no imported user is ever subject to the old ones.
async fn apply(
    api: &Api,
    plan: &Plan,
    changes: &Changes,
    flows: &[FlowReport],
    existing: &Existing,
) -> Result<(), Failure> {
    let tenants = plan.tenants.difference(&existing.tenants).map(|name| Request::create_tenant(name));
    let rules = changes.rules.iter().map(|rules| Request::set_rules(rules, Some(existing.rules_revision)));
    let users = changes.replaced_users.iter().chain(&changes.added_users);
    let users = users.map(|name| Request::set_user(name, &plan.users[name].credential));
    let flows = flows.iter().filter(|flow| !flow.exists);
    let flows = flows.map(|flow| Request::set_flow(&flow.name, &flow.definition, 0));
    for request in tenants.chain(rules).chain(users).chain(flows) {
        request.execute(api).await?;
    }
    Ok(())
}

fn report(
    plan: &Plan,
    changes: Changes,
    flows: Vec<FlowReport>,
    existing: &Existing,
    applied: bool,
) -> Report {
    let tenant = |name: &String| TenantReport { name: name.clone(), exists: existing.tenants.contains(name) };
    Report {
        applied,
        files: plan.files.iter().map(|path| path.display().to_string()).collect(),
        tenants: plan.tenants.iter().map(tenant).collect(),
        users: UserReport {
            added: changes.added_users,
            replaced: changes.replaced_users,
            kept: changes.kept_users,
        },
        rules: plan.rules.as_ref().map(|rules| rules.iter().map(ToString::to_string).collect()),
        sets_rules: changes.rules.is_some(),
        other_rules: changes.other_rules,
        flows: flows
            .into_iter()
            .map(|flow| FlowReport { definition: flow.definition.redacted(), ..flow })
            .collect(),
        config: plan.config(),
        notes: plan.notes.iter().cloned().collect(),
        conflicts: changes.conflicts.iter().map(ToString::to_string).collect(),
    }
}

fn describe(report: &Report) -> String {
    let mut text = String::new();
    let mut section = |title: &str, lines: &[String]| {
        if !lines.is_empty() {
            let _ = writeln!(text, "{title}:");
            text.extend(
                lines.iter().map(|line| format!("  {}", out::escaped(line)).trim_end().to_owned() + "\n"),
            );
            text.push('\n');
        }
    };
    section("Files", &report.files);
    let tenants = report.tenants.iter().map(|TenantReport { name, exists }| {
        format!("{name}{}", if *exists { " (already present, with its data)" } else { "" })
    });
    section("Tenants", &tenants.collect::<Vec<_>>());
    let UserReport { added, replaced, kept } = &report.users;
    let users = [("new", added), ("password replaced", replaced), ("already present, password kept", kept)];
    let users = users.into_iter().filter(|(_, names)| !names.is_empty()).map(|(what, names)| {
        let more = if names.len() > NAMES_SHOWN { ", …" } else { "" };
        format!("{} {what}: {}{more}", names.len(), names[..names.len().min(NAMES_SHOWN)].join(", "))
    });
    section("Users", &users.collect::<Vec<_>>());
    let (rules, others) = match report.sets_rules {
        true => ("Rules", "Existing rules to be replaced"),
        false => ("Rules, already present", "Other existing rules, which remain in effect"),
    };
    section(rules, report.rules.as_deref().unwrap_or_default());
    section(others, &report.other_rules);
    section("Flows", &report.flows.iter().map(describe_flow).collect::<Vec<_>>());
    let config: Vec<String> = report.config.lines().map(str::to_owned).collect();
    section("Configuration to add to each node's file (save it with --config-out)", &config);
    section("To review", &report.notes.iter().map(ToString::to_string).collect::<Vec<_>>());
    section("--apply would be refused", &report.conflicts);
    let changes = report.sets_rules
        || added.len() + replaced.len() > 0
        || report.flows.iter().any(|flow| !flow.exists)
        || report.tenants.iter().any(|tenant| !tenant.exists);
    text + match (changes, report.applied) {
        (false, _) => "Nothing to change in the cluster.\n",
        (true, true) => "Imported.\n",
        (true, false) => "Nothing was changed. Add --apply to import this.\n",
    }
}

fn describe_flow(FlowReport { name, exists, definition }: &FlowReport) -> String {
    let Definition { sql, to, with, from, from_with, paused, .. } = definition;
    let state = match (exists, paused) {
        (true, _) => " (already present)",
        (false, true) => " (paused)",
        (false, false) => "",
    };
    let mut text =
        format!("{name}{state}: {} --to {to}", sql.split_whitespace().collect::<Vec<_>>().join(" "));
    text.extend(with.iter().map(|(key, value)| format!(" --with {key}={value}")));
    text.extend(from.iter().map(|from| format!(" --from {from}")));
    text.extend(from_with.iter().map(|(key, value)| format!(" --from-with {key}={value}")));
    text
}
