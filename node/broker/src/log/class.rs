//! Classifies every command. The match has no wildcard, so a new command does not compile until it is listed here.

use state::{
    BirthOrigin, Command, DelayedChange, JobResult, RebalanceCommand, SiteCommand, StreamCommand,
    UsageReport, WorkCommand,
};

/// How a command enters the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// Keeps the cluster running. It never waits.
    Control,
    /// Acknowledges or removes something. It never waits, because it frees resources. Its sender's window bounds it.
    Cleanup,
    /// Continues work that has had its turn, and would be lost or reordered if it waited. It counts against the window.
    Continuation,
    /// Ends a connection. If it is light, it waits only for its own client: a million connections may end at once, and their
    /// tickets would take more memory than their commands.
    Teardown,
    /// Waits for its sponsor's turn.
    Work,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Traits {
    pub class: Class,
    /// Another node may be waiting for it to be applied everywhere.
    pub is_awaited: bool,
    /// The command's effects may reach every client of a node: wills, messages that are due, and whatever closes connections.
    pub is_sweeping: bool,
}

impl Class {
    const fn plain(self) -> Traits {
        self.awaited_if(false)
    }

    const fn awaited(self) -> Traits {
        self.awaited_if(true)
    }

    const fn awaited_if(self, is_awaited: bool) -> Traits {
        Traits { class: self, is_awaited, is_sweeping: false }
    }
}

impl Traits {
    const fn sweeping(self) -> Self {
        Self { is_sweeping: true, ..self }
    }

    #[inline]
    pub fn of(command: &Command) -> Self {
        use Class::{Cleanup, Continuation, Control, Teardown, Work};
        match command {
            Command::Authorized { command, .. } => Self::of(command),
            // Nobody waits for a node that is down any more.
            Command::NodeUp { .. } | Command::NodeDown { .. } => Control.awaited().sweeping(),
            Command::Drain { .. } => Control.awaited(),
            // It may be part of any command.
            Command::Part { last, .. } => Control.awaited_if(*last),
            Command::Rebalance(command) => {
                Control.awaited_if(!matches!(command, RebalanceCommand::Report { .. }))
            }
            Command::Usage(report) => {
                Control.awaited_if(matches!(report, UsageReport::CleanSubscriptions { .. }))
            }
            Command::Tick { .. }
            | Command::Clock { .. }
            | Command::ClockReport(_)
            | Command::WallClock { .. }
            | Command::Date(_)
            | Command::Reseed { .. }
            | Command::Raise { .. }
            | Command::Farewell
            | Command::Removed { .. }
            | Command::Room { .. }
            | Command::Pressure(_)
            | Command::StateBudget(_)
            | Command::Credit(_)
            | Command::OverShare(_)
            | Command::Archive(_)
            | Command::Identity(_)
            | Command::CloseApi
            | Command::Flush { .. }
            | Command::Flushed { .. }
            | Command::Disconnecting { .. }
            | Command::SuspendMember { .. } => Control.plain(),

            // An empty one is `Log::no_op`, which barriers use.
            Command::Sweep { clients, routes } => {
                Cleanup.awaited_if(clients.is_empty() && routes.is_empty()).sweeping()
            }
            Command::Forget { .. }
            | Command::Progress { .. }
            | Command::Withhold { .. }
            | Command::Readmit { .. }
            | Command::Spill { .. }
            | Command::Draw { .. } => Cleanup.plain(),
            Command::Discard(_) | Command::PurgeSession { .. } => Cleanup.awaited(),

            // Routes are proposed under the lock of the subscriber index, which keeps them in order.
            Command::RouteAdd { .. } => Continuation.awaited(),
            Command::RouteRemove { .. } | Command::SharedMembers { .. } => Continuation.plain(),
            // The message may be acknowledged already, and this is its only copy.
            Command::Redeliver { .. } => Continuation.plain(),

            Command::Release(_) => Teardown.plain(),

            Command::Publish(publish) => Work.awaited_if(publish.message.retain),
            // A claim for nobody is an operator's kick.
            Command::Claim(claim) => Work.awaited_if(claim.claimant == state::Claimant::Nobody),
            Command::TransferSession { .. } => Work.awaited(),
            Command::Settings(_) => Work.awaited().sweeping(),
            Command::Subscribe { .. }
            | Command::SubscribeClient { .. }
            | Command::UnsubscribeClient { .. }
            | Command::Append { .. } => Work.awaited(),
            // A flow's checkpoint must not overtake the messages that it covers, so all of its commands wait.
            Command::Unsubscribe { .. } | Command::Replay { .. } | Command::Flow(_) => Work.plain(),

            Command::Advance(pages) if pages.iter().all(|page| page.entries.is_empty()) => Cleanup.plain(),
            Command::Advance(_) => Work.plain(),
            Command::Site(command) => match command {
                SiteCommand::Sync(_) => Work.plain(),
                // It must precede the site's next publish.
                SiteCommand::Hold { .. } => Continuation.plain(),
                SiteCommand::Remove { .. } => Cleanup.awaited(),
            },
            Command::Births(batch) => match batch.origin {
                BirthOrigin::Local { .. } => Continuation.plain(),
                BirthOrigin::Remote { .. } => Work.plain(),
            },
            Command::Delayed(change) => match change {
                DelayedChange::Add { .. } => Work.plain().sweeping(),
                DelayedChange::Deliver { .. } | DelayedChange::Cancel { .. } => Cleanup.awaited().sweeping(),
            },
            Command::Stream(command) => match command {
                StreamCommand::Declare { .. } => Work.awaited(),
                StreamCommand::Read(_) | StreamCommand::Finish(_) => Work.plain(),
                StreamCommand::Remove { .. }
                | StreamCommand::Trim { .. }
                | StreamCommand::Erase(_)
                | StreamCommand::Purge { .. }
                | StreamCommand::Revoke { .. }
                | StreamCommand::Swept(_) => Cleanup.awaited(),
            },
            Command::WorkQueue(command) => match command {
                WorkCommand::Declare { .. } | WorkCommand::Bury { .. } | WorkCommand::Redrive { .. } => {
                    Work.awaited()
                }
                WorkCommand::Report(report) => Cleanup.awaited_if(
                    report.results.iter().any(|(_, result)| matches!(result, JobResult::DoneLate { .. })),
                ),
                WorkCommand::Remove { .. }
                | WorkCommand::Purge { .. }
                | WorkCommand::PurgeDead { .. }
                | WorkCommand::Expire { .. }
                | WorkCommand::DiscardExpired { .. } => Cleanup.awaited(),
            },
        }
    }
}
