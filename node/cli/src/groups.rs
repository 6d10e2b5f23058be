//! `rookery groups …`

use api::presubscriptions::{GroupInfo, GroupRequest, MembersRequest, SubscriptionRequest};
use auth::SubscriptionTemplate;
use schemars::JsonSchema;
use serde::Serialize;

use super::args::{Format, GroupsCommand};
use super::client::{Api, escape};
use super::exit::{Exit, Failure};
use super::listing::list;
use super::out;
use super::subscriptions::shared_queue_warning;

/// A group with its members.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Group {
    name: String,
    subscriptions: Vec<String>,
    /// Usernames.
    members: Vec<String>,
}

pub async fn run(command: GroupsCommand, format: Format) -> Result<(), Failure> {
    match command {
        GroupsCommand::Ls(api) => {
            let groups = list::<GroupInfo>(&Api::new(api.api), "/api/v1/groups?", 0).await?;
            out::show(format, &groups.items, |groups| table(groups))
        }
        GroupsCommand::Show { api, group } => {
            let (api, path) = (Api::new(api.api), path(&group));
            let GroupInfo { name, subscriptions, .. } = api.get(&path).await?;
            let members = list::<String>(&api, &format!("{path}/members?"), 0).await?.items;
            out::show(format, &Group { name, subscriptions, members }, describe)
        }
        GroupsCommand::Set { api, group, subscriptions, yes } => {
            let api = Api::new(api.api);
            confirm_unsubscribe(&api, &group, &subscriptions, "Replace the subscriptions of", yes).await?;
            let subscriptions = subscriptions.into_iter().map(SubscriptionRequest::Text).collect();
            let request = GroupRequest { subscriptions };
            let group: GroupInfo = api.put(&path(&group), &request).await?;
            let name = out::printable(&group.name);
            out::say(&format!("subscriptions of {name}: {}", group.subscriptions.len()));
            out::done(format, &group)
        }
        GroupsCommand::Rm { api, group, yes } => {
            let api = Api::new(api.api);
            if out::will_prompt(yes) {
                let GroupInfo { name, subscriptions, members } = api.get(&path(&group)).await?;
                let warning = shared_queue_warning(&subscriptions).unwrap_or_default();
                let name = out::printable(&name);
                let question =
                    format!("{warning}Remove the group {name} and unsubscribe its members ({members})?");
                out::confirm(&question, yes)?;
            }
            api.delete::<()>(&path(&group)).await?;
            out::say(&format!("removed {}", out::printable(&group)));
            out::done(format, &out::Removed { removed: group })
        }
        GroupsCommand::Join { api, group, users } => {
            let request = MembersRequest { add: users, ..MembersRequest::default() };
            change_members(&Api::new(api.api), &group, &request, format).await
        }
        GroupsCommand::Leave { api, group, users, yes } => {
            let api = Api::new(api.api);
            confirm_unsubscribe(&api, &group, &[], "Remove these users from", yes).await?;
            let request = MembersRequest { remove: users, ..MembersRequest::default() };
            change_members(&api, &group, &request, format).await
        }
    }
}

/// Prompts if members lose a shared subscription of the group, which is any that is not among `kept`.
async fn confirm_unsubscribe(
    api: &Api,
    group: &str,
    kept: &[String],
    action: &str,
    yes: bool,
) -> Result<(), Failure> {
    if !out::will_prompt(yes) {
        return Ok(());
    }
    let old: GroupInfo = match api.get(&path(group)).await {
        Err(failure) if failure.exit == Exit::NotFound => return Ok(()),
        old => old?,
    };
    let filter =
        |text: &str| text.parse::<SubscriptionTemplate>().ok().map(|parsed| parsed.filter().to_owned());
    let removed = old.subscriptions.iter().filter(|old| !kept.iter().any(|new| filter(new) == filter(old)));
    match shared_queue_warning(removed) {
        Some(warning) => {
            out::confirm(&format!("{warning}{action} the group {}?", out::printable(group)), yes)
        }
        None => Ok(()),
    }
}

async fn change_members(
    api: &Api,
    group: &str,
    request: &MembersRequest,
    format: Format,
) -> Result<(), Failure> {
    let group: GroupInfo = api.post(&format!("{}/members", path(group)), request).await?;
    out::say(&format!("members of {}: {}", out::printable(&group.name), group.members));
    out::done(format, &group)
}

fn path(group: &str) -> String {
    format!("/api/v1/groups/{}", escape(group))
}

fn table(groups: &[GroupInfo]) -> String {
    let rows = groups.iter().map(|g| [g.name.clone(), g.members.to_string(), g.subscriptions.join(", ")]);
    out::table(["GROUP", "MEMBERS", "SUBSCRIPTIONS"], rows)
}

fn describe(group: &Group) -> String {
    let rows = [
        ("group", group.name.clone()),
        ("subscriptions", group.subscriptions.join(", ")),
        ("members", group.members.join(", ")),
    ];
    out::fields(rows)
}
