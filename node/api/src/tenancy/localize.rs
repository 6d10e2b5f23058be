//! Rewrites the global names in responses to a tenant's local ones.

use flows::FlowStatus;
use mqtt::tenant::Tenant;

use super::cursor::to_local as cursor;
use crate::clients::{ClientEventInfo, ClientInfo, ClientPage, Kicked, QueuePage, QueuedInfo};
use crate::delayed::{DelayedInfo, DelayedMessage, DelayedPage};
use crate::error::ApiError;
use crate::events::Event;
use crate::flows::{FlowDetails, FlowInfo, FlowOnNode, FlowPage, FlowsImported};
use crate::messages::{RetainedInfo, RetainedItem, RetainedMessage, RetainedPage};
use crate::presence::{UserBacklog, UserClient, UserPresence};
use crate::presubscriptions::{GroupInfo, GroupPage, MemberPage, Subscribed, SubscribedFilter};
use crate::queues::{
    DeadLetter, DeadLetterInfo, DeadLetterPage, Job, JobInfo, JobPage, JobWorker, QueueInfo, QueueList,
    WorkerInfo, WorkerList,
};
use crate::settings::{BanInfo, BanPage, GeneratedUser, UserBatchResult, UserInfo, UserPage};
use crate::sites::{SiteInfo, SiteList};
use crate::streams::{ReaderInfo, ReaderList, StreamInfo, StreamList, StreamMessage, StreamMessagePage};
use crate::subscriptions::{SubscriptionInfo, SubscriptionPage};
use crate::tenants::{UserQuotas, UserQuotasPage};

pub trait Localize {
    fn localize(&mut self, tenant: &Tenant);
}

impl<T: Localize> Localize for Vec<T> {
    fn localize(&mut self, tenant: &Tenant) {
        self.iter_mut().for_each(|item| item.localize(tenant));
    }
}

impl<T: Localize> Localize for Option<T> {
    fn localize(&mut self, tenant: &Tenant) {
        self.iter_mut().for_each(|item| item.localize(tenant));
    }
}

/// A field with any number of strings.
trait Strings {
    fn strings(&mut self) -> &mut [String];
}

impl Strings for String {
    fn strings(&mut self) -> &mut [String] {
        std::slice::from_mut(self)
    }
}

impl Strings for Option<String> {
    fn strings(&mut self) -> &mut [String] {
        self.as_mut_slice()
    }
}

impl Strings for Vec<String> {
    fn strings(&mut self) -> &mut [String] {
        self
    }
}

/// A name from outside the tenant, such as that of a service that published to it, becomes empty.
fn name(field: &mut impl Strings, tenant: &Tenant) {
    for name in field.strings() {
        *name = tenant.local_name(name).unwrap_or_default().to_owned();
    }
}

fn topic(field: &mut impl Strings, tenant: &Tenant) {
    for topic in field.strings() {
        *topic = tenant.unmount(topic).unwrap_or_default().into_owned();
    }
}

/// Prose that quotes names and topics.
fn text(field: &mut impl Strings, tenant: &Tenant) {
    for text in field.strings() {
        *text = text.replace(&tenant.qualify(""), "");
    }
}

fn nested(field: &mut impl Localize, tenant: &Tenant) {
    field.localize(tenant);
}

/// For each type, the fields to rewrite and the function that does it.
macro_rules! localize {
    ($($type:ty { $($($field:ident).+: $rewrite:ident),+ })*) => {$(
        impl Localize for $type {
            fn localize(&mut self, tenant: &Tenant) {
                $($rewrite(&mut self.$($field).+, tenant);)+
            }
        }
    )*};
}

localize! {
    ApiError { message: text }

    ClientPage { clients: nested, next: cursor }
    ClientInfo { id: name, connection.username: name }
    ClientEventInfo { text: text }
    Event { subject: name, user: name, topics: topic, text: text }
    Kicked { clients: name, next: cursor }
    QueuePage { messages: nested }
    QueuedInfo { topic: topic }
    UserPresence { username: name, clients: nested }
    UserBacklog { username: name }
    UserClient { clientid: name }
    SubscriptionPage { subscriptions: nested, next: cursor }
    SubscriptionInfo { client: name, filter: topic }
    Subscribed { subscriptions: nested }
    SubscribedFilter { filter: topic }

    RetainedPage { messages: nested, next: cursor }
    RetainedItem { info: nested, publisher: name }
    RetainedMessage { info: nested, publisher: name }
    RetainedInfo { topic: topic }
    DelayedPage { messages: nested }
    DelayedMessage { info: nested }
    DelayedInfo { topic: topic, publisher: name, username: name }

    UserPage { users: nested, next: cursor }
    UserInfo { name: name }
    UserBatchResult { generated: nested, existing: name }
    GeneratedUser { name: name }
    UserQuotasPage { users: nested, next: cursor }
    UserQuotas { name: name }
    GroupPage { groups: nested, next: cursor }
    GroupInfo { name: name }
    MemberPage { members: name, next: cursor }
    BanPage { bans: nested, next: cursor }
    BanInfo { value: name }

    FlowPage { flows: nested, next: cursor }
    FlowInfo { name: name }
    FlowDetails { name: name, status: nested, nodes: nested }
    FlowOnNode { status: nested }
    FlowStatus { last_error: text }
    FlowsImported { set: name, removed: name }

    SiteList { sites: nested }
    SiteInfo { name: name, user: name, clients: name }

    StreamList { streams: nested }
    StreamInfo { name: name, filters: topic }
    StreamMessagePage { messages: nested }
    StreamMessage { topic: topic, publisher: name }
    ReaderList { readers: nested }
    ReaderInfo { client_id: name, filter: topic }

    QueueList { queues: nested }
    QueueInfo { name: name, filters: topic }
    WorkerList { workers: nested }
    WorkerInfo { client_id: name }
    JobPage { jobs: nested }
    Job { info: nested, publisher: name }
    JobInfo { topic: topic, worker: nested }
    JobWorker { client_id: name }
    DeadLetterPage { dead_letters: nested }
    DeadLetter { info: nested, publisher: name }
    DeadLetterInfo { topic: topic }
}
