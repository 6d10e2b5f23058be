//! Every kind of command and every optional field, with the release that introduced it.
//!
//! To add a field, give it the next number in its row and the release in development. Its default must mean what older
//! releases do, because a default is not written. Never change the body of a released row, and never reuse a number: the
//! kinds that are missing here belong to [`v1`](super::v1).

use auth::User;

use super::commands::{Row, commands, members, nested, put, raw, shape, shared, take};
use super::fields::{FieldError, Fields, decode, fields, is_set};
use super::snapshot::decode::PlainItem;
use super::snapshot::items::{Globals, Meta, RetainedItem, WorkQueueItem};
use crate::backlog::feeds::Feed;
use crate::births::History;
use crate::cluster::nodes::Nodes;
use crate::queues::{BacklogItem, MessageItem};
use crate::routing::dedup::{RecordedId, TrackedSink};
use crate::sessions::snapshot::ClaimItem;
use crate::sharing::GroupCursor;
use crate::{
    ApiKey, Ban, Change, Claim, Command, Delayed, DelayedChange, Flow, FlowCommand, Place, Publish, Quotas,
    Release, Report, Site, Stream, StreamCommand, TenantConfig, UserGroup, WorkCommand, release,
};

commands! {
    [0] since V0_1_FIRST: NodeUp { info };
    [1] since V0_1_FIRST: NodeDown { node, epoch, term };
    [2] since V0_1_FIRST: Tick { elapsed_ms };
    [3] since V0_1_FIRST: Claim(Claim {
        client, clean_start, expiry_s, will, claimant;
        1 => login since V0_1_SECOND,
        2 => policy since V0_1_SECOND,
        3 => seen since V0_1_THIRD,
        4 => credential since V0_3,
    });
    [4] since V0_1_FIRST: Release(Release {
        client, incarnation, will, expiry_s, sent;
        1 => departure since V0_1_SECOND,
    });
    [5] since V0_1_FIRST: RouteAdd { filter };
    [6] since V0_1_FIRST: RouteRemove { filter };
    [7] since V0_1_FIRST: Subscribe {
        client, incarnation, subscriptions;
        1 => start since V0_1_THIRD,
    };
    [8] since V0_1_FIRST: Unsubscribe { client, incarnation, filters };
    [9] since V0_1_FIRST: Publish(Publish {
        message as shared, exactly_once, or_refuse;
        1 => fence since V0_1_SECOND,
        2 => skipped since V0_1_THIRD,
        3 => user since V0_2,
        4 => run since V0_4,
        5 => link since V0_4,
    });
    [10] since V0_1_FIRST: Forget { client, incarnation, packet_id };
    [11] since V0_1_FIRST: Progress { client, incarnation, steps };
    [12] since V0_1_FIRST: Sweep { clients, routes };
    [13] since V0_1_FIRST: Farewell {};
    [14] since V0_1_FIRST: Part { bytes as raw, last };
    [15] since V0_1_FIRST: Replay { client, incarnation };
    [16] since V0_1_FIRST: Raise { level };
    [17] since V0_1_FIRST: WallClock { wall_ms };
    [18] since V0_1_FIRST: SharedMembers { filter, members };
    [19] since V0_1_FIRST: Redeliver { filter, message, moves };
    [20] since V0_1_FIRST: Draw { filter, max };

    [21, 0] since V0_1_FIRST: Settings(Change::SetUser { name, user });
    [21, 1] since V0_1_FIRST: Settings(Change::RemoveUser { name; 1 => keeps_sessions since V0_5 });
    [21, 2] since V0_1_FIRST: Settings(Change::SetRules { rules, expected });
    [21, 3] since V0_1_FIRST: Settings(Change::Ban { banned, reason, for_ms });
    [21, 4] since V0_1_FIRST: Settings(Change::LiftBan { banned });
    [21, 5] since V0_1_FIRST: Settings(Change::AddApiKey {
        name, role, hash, for_ms;
        1 => scope since V0_1_THIRD,
        2 => tenant since V0_2,
    });
    [21, 6] since V0_1_FIRST: Settings(Change::RemoveApiKey { name });
    [21, 7] since V0_1_SECOND: Settings(Change::RenewVerifier { name, user });
    [21, 8] since V0_1_SECOND: Settings(Change::SetFlow { name, text, expected });
    [21, 9] since V0_1_SECOND: Settings(Change::RemoveFlow { name });
    [21, 10] since V0_1_SECOND: Settings(Change::SetGroup { name, subscriptions });
    [21, 11] since V0_1_SECOND: Settings(Change::RemoveGroup { name });
    [21, 12] since V0_1_SECOND: Settings(Change::SetMembers { group, add, remove });
    [21, 14] since V0_1_THIRD: Settings(Change::ScopedGroup { name, scope, change });
    [21, 15] since V0_2: Settings(Change::SetUsers { users, replace });
    [21, 16] since V0_2: Settings(Change::SetTenant { tenant, config });
    [21, 17] since V0_2: Settings(Change::RemoveTenant { tenant; 1 => at_ms since V0_3 });
    [21, 18] since V0_2: Settings(Change::SetUserQuotas { user, quotas });
    [21, 20] since V0_2: Settings(Change::SetSchema { name, descriptor_set, replace });
    [21, 21] since V0_2: Settings(Change::RemoveSchema { name });
    [21, 22] since V0_3: Settings(Change::SetTenantRules { tenant, rules, expected });
    [21, 23] since V0_3: Settings(Change::RotateUsers { users, grace_ms });
    [21, 24] since V0_4: Settings(Change::ApplyLock { tenant, run, action });
    [21, 26] since V0_5: Settings(Change::DefaultPolicy { change });
    [21, 28] since V0_5: Settings(Change::RestoreTenant { tenant, cutoff });

    [22] since V0_1_FIRST: Drain { node, drain };
    [23] since V0_1_FIRST: Room { connections_max };
    [24] since V0_1_SECOND: Removed { node };
    [27] since V0_1_SECOND: SubscribeClient { client, subscriptions, expiry_s };
    [28] since V0_1_SECOND: UnsubscribeClient { client, filters };

    [29, 0] since V0_1_SECOND: Delayed(DelayedChange::Add {
        delayed, exactly_once, or_refuse, limits;
        1 => quota since V0_1_THIRD,
    });
    [29, 1] since V0_1_SECOND: Delayed(DelayedChange::Deliver { rules, due, forbidden });
    [29, 2] since V0_1_SECOND: Delayed(DelayedChange::Cancel { id });

    [32] since V0_1_THIRD: Flush { node; 1 => client since V0_4 };
    [33] since V0_1_THIRD: Flushed { upto };
    [34] since V0_1_THIRD: Clock { now_ms };
    [35] since V0_1_THIRD: ClockReport(report);
    [36] since V0_1_THIRD: Advance(advances);
    [37] since V0_1_THIRD: Pressure(pressure);
    [38] since V0_1_THIRD: Date(report);

    [40, 0] since V0_1_THIRD: Stream(StreamCommand::Declare {
        name, config, replace;
        1 => options since V0_2,
    });
    [40, 1] since V0_1_THIRD: Stream(StreamCommand::Remove { name });
    [40, 2] since V0_1_THIRD: Stream(StreamCommand::Trim { name, feed, to });
    [40, 3] since V0_1_THIRD: Stream(StreamCommand::Read(page));
    [40, 5] since V0_2: Stream(StreamCommand::Erase(erase));
    [40, 6] since V0_2: Stream(StreamCommand::Purge { name, feed });
    [40, 7] since V0_2: Stream(StreamCommand::Revoke { clients });
    [40, 8] since V0_2: Stream(StreamCommand::Swept(swept));
    [40, 9] since V0_2: Stream(StreamCommand::Finish(page));

    [41, 0] since V0_1_THIRD: WorkQueue(WorkCommand::Declare {
        name, config, replace;
        1 => options since V0_2,
    });
    [41, 1] since V0_1_THIRD: WorkQueue(WorkCommand::Remove { name, force });
    [41, 2] since V0_1_THIRD: WorkQueue(WorkCommand::Purge { name });
    [41, 3] since V0_1_THIRD: WorkQueue(WorkCommand::Report(Report {
        name, feed, results, credit;
        1 => healthy_workers since V0_2,
    }));
    [41, 4] since V0_1_THIRD: WorkQueue(WorkCommand::Bury { name, feed, jobs });
    [41, 5] since V0_1_THIRD: WorkQueue(WorkCommand::Redrive { name, feed, letters });
    [41, 6] since V0_1_THIRD: WorkQueue(WorkCommand::PurgeDead { name, feed, only });
    [41, 9] since V0_2: WorkQueue(WorkCommand::Expire { name, feed, jobs });
    [41, 10] since V0_2: WorkQueue(WorkCommand::DiscardExpired { name, feed, jobs, letters });

    [43] since V0_1_THIRD: Flow(FlowCommand {
        flow, max_bytes, action;
        1 => dedup_window_ms since V0_3,
        2 => drops since V0_3,
        3 => flow_id since V0_4,
        4 => placement since V0_4,
        5 => finished since V0_4,
    });
    [44] since V0_2: Reseed { seed, is_clock_step };
    [45] since V0_2: Discard(discard);
    [46] since V0_2: StateBudget(budget);
    [47] since V0_2: OverShare(over_share);
    [49] since V0_2: Rebalance(command);
    [50] since V0_2: SuspendMember { client, incarnation, filter, suspend };
    [51] since V0_2: Usage(report);
    [52] since V0_2: Births(batch);
    [53] since V0_3: Authorized { credential, command as nested };
    [67] since V0_5: CloseApi {};
    [54] since V0_3: Spill { clients };
    [55] since V0_3: Disconnecting { client, incarnation, discards_will, expiry_s };
    [56] since V0_3: Archive(command);
    [57] since V0_3: Append { sink, messages; 1 => expected_offset since V0_4 };
    [58] since V0_3: PurgeSession { client };
    [59] since V0_4: Credit(limits);
    [60] since V0_4: Identity(command);
    [61] since V0_4: Site(command);
    [62] since V0_4: Withhold { client, incarnation, positions, acl };
    [63] since V0_4: Readmit { client, incarnation, sent };
    [64] since V0_5: TransferSession { client, user };
}

// Snapshot items. The fields up to 0.2 are side records in format 1.
fields! {
    ApiKey {
        1 => scope since V0_1_THIRD,
        2 => tenant since V0_2,
    }
    BacklogItem {}
    Ban {}
    ClaimItem<S> {
        1 => receipt_digests since V0_4,
        2 => receipts_in_doubt since V0_4,
        3 => withheld since V0_4,
        4 => withholding since V0_5,
    }
    Delayed {}
    Feed {}
    Flow {
        1 => id since V0_4,
    }
    Globals {
        1 => drains since V0_1_FIRST,
        2 => flows_revision since V0_1_SECOND,
        3 => date_ahead_ms since V0_1_SECOND,
        4 => outage_ms since V0_1_THIRD,
        5 => pressures since V0_1_THIRD,
        6 => date since V0_1_THIRD,
        7 => id_seed since V0_2,
        8 => erasures since V0_2,
        9 => over_share since V0_2,
        10 => state_budgets since V0_2,
        11 => rebalance since V0_2,
        12 => queued_bytes_version since V0_2,
        13 => publish_rates since V0_2,
        14 => births_revision since V0_2,
        15 => fencing_tokens since V0_3,
        16 => calendar since V0_3,
        17 => downtime_ms since V0_3,
        18 => retired_tenants since V0_3,
        19 => archive since V0_3,
        20 => credit since V0_4,
        21 => starved_users since V0_4,
        22 => identity since V0_4,
        23 => row_id_cutover since V0_4,
        24 => refused_runs since V0_4,
        25 => apply_locks since V0_4,
        26 => removed_users since V0_5,
        27 => default_policy since V0_5,
        28 => was_api_closed since V0_5,
        29 => credential_cutoffs since V0_5,
    }
    GroupCursor {}
    History {}
    MessageItem {
        1 => reader since V0_2,
        2 => same_as since V0_3,
    }
    Meta {}
    Nodes {}
    Place {}
    PlainItem {}
    Quotas {
        1 => memory_bytes since V0_3,
    }
    RecordedId {}
    RetainedItem {
        1 => owner since V0_2,
    }
    Site {}
    Stream {
        1 => holes since V0_2,
        2 => options since V0_2,
        3 => erasures since V0_2,
    }
    TenantConfig {
        1 => quotas.memory_bytes since V0_3,
        2 => user_quotas.memory_bytes since V0_3,
    }
    TrackedSink {}
    User {}
    UserGroup {}
    WorkQueueItem {
        1 => queue.flow since V0_1_THIRD,
        2 => queue.ids since V0_2,
        3 => queue.holes since V0_2,
        4 => queue.dead.expired since V0_2,
        5 => queue.options since V0_2,
        6 => schedule since V0_2,
        7 => queue.placement since V0_4,
        8 => queue.received since V0_4,
    }
}
