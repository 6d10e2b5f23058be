//! `rookery groups …`

use api::presubscriptions::{GroupInfo, GroupRequest, MembersRequest, SubscriptionRequest};
use schemars::JsonSchema;
use serde::Serialize;

use super::args::{Format, GroupsCommand};
use super::client::{Api, escape};
use super::exit::Failure;
use super::listing::list;
use super::out;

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
        GroupsCommand::Set { api, group, subscriptions } => {
            let subscriptions = subscriptions.into_iter().map(SubscriptionRequest::Text).collect();
            let request = GroupRequest { subscriptions };
            let group: GroupInfo = Api::new(api.api).put(&path(&group), &request).await?;
            let name = out::printable(&group.name);
            out::say(&format!("subscriptions of {name}: {}", group.subscriptions.len()));
            out::done(format, &group)
        }
        GroupsCommand::Rm { api, group } => {
            Api::new(api.api).delete::<()>(&path(&group)).await?;
            out::say(&format!("removed {}", out::printable(&group)));
            out::done(format, &out::Removed { removed: group })
        }
        GroupsCommand::Join { api, group, users } => {
            let request = MembersRequest { add: users, ..MembersRequest::default() };
            change_members(&Api::new(api.api), &group, &request, format).await
        }
        GroupsCommand::Leave { api, group, users } => {
            let request = MembersRequest { remove: users, ..MembersRequest::default() };
            change_members(&Api::new(api.api), &group, &request, format).await
        }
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
