//! One lane's connection to a database: keeps the layout current, sends rows, and bisects the statements that the
//! server refuses.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use util::env::{self, Instant};

use super::bind::Binding;
use super::database::{Database, Inserted, Layout, Ready, Refusal};
use super::{Context, Plan, Rows, Way, schema};
use crate::progress::Progress;
use crate::{Action, Item, Outcome, Report};

/// Most bytes of values in one statement. A larger row goes alone.
const STATEMENT_MAX_BYTES: usize = 4 << 20;
/// An idle connection is replaced after this long, because firewalls drop them silently.
const IDLE: Duration = Duration::from_secs(60);
/// How long a layout is cached while nothing fails.
const LAYOUT_TTL: Duration = Duration::from_secs(1);
/// How often one batch may start over because the layout has changed.
const PASSES_MAX: usize = 8;

pub struct Lane<D> {
    plan: Arc<Plan>,
    context: Arc<Context>,
    link: Option<Link<D>>,
}

/// A connection and what is known of the server.
struct Link<D> {
    database: D,
    used: Instant,
    /// Of the table, or of the parameters of the user's statement. `None`: the table does not exist.
    layout: Option<Layout>,
    /// When `layout` was read; `None`: it has to be read.
    described: Option<Instant>,
    /// Whether `layout` was read for the current batch. Only then may it be the reason to refuse a row.
    is_fresh: bool,
}

/// Why a pass over the pending rows ended early.
enum Stop {
    /// The layout has changed, or may have: the rows that are left need another pass.
    Stale,
    /// A request with these rows of the batch failed.
    Refused(Vec<usize>, Refusal),
}

impl Stop {
    fn unavailable(why: String) -> Self {
        Self::Refused(Vec::new(), Refusal::Unavailable(why))
    }
}

impl<D: Database> Lane<D> {
    pub fn new(plan: Arc<Plan>, context: Arc<Context>) -> Self {
        Self { plan, context, link: None }
    }

    fn located(&self, why: &str) -> String {
        format!("{} at {}: {why}", D::DIALECT.product(), self.plan.server)
    }

    async fn connect(&self) -> Result<Link<D>, String> {
        let database = D::connect(&self.plan, &self.context).await?;
        if let Some(warning) = database.warning()
            && !self.plan.has_warned.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(flow = %self.context.flow, "{}", self.located(warning));
        }
        Ok(Link { database, used: env::now(), layout: None, described: None, is_fresh: false })
    }

    async fn write(&mut self, items: &[Item]) -> Report {
        let mut report = Report::new(items.len());
        let open = self.link.take().filter(|link| !link.database.is_closed() && link.used.elapsed() < IDLE);
        let mut link = match open {
            Some(link) => link,
            None => match self.connect().await {
                Ok(link) => link,
                Err(why) => return report.unavailable(self.located(&why), None),
            },
        };
        match link.write(&self.plan.way, items, &mut report).await {
            Ok(()) => {}
            Err((rows, Refusal::Rows(why) | Refusal::Failed(why))) => report.fail(rows, &self.located(&why)),
            // The connection is dropped: the server may still be busy with the request, or have been replaced.
            Err((rows, Refusal::Unanswered(why))) => {
                report.fail(rows, &self.located(&why));
                return report;
            }
            Err((_, Refusal::Unavailable(why))) => return report.unavailable(self.located(&why), None),
        }
        link.used = env::now();
        self.link = Some(link);
        report
    }

    async fn verify(&self) -> Result<(), String> {
        let mut link = self.connect().await?;
        link.refresh(&self.plan.way).await?;
        if let Way::Rows(rows) = &self.plan.way {
            schema::verify(D::DIALECT, rows, link.layout.as_ref())?;
        }
        link.database.warning().map_or(Ok(()), |warning| Err(warning.to_owned()))
    }
}

impl<D: Database> Action for Lane<D> {
    fn deliver<'a>(&'a mut self, items: &'a [Item]) -> BoxFuture<'a, Report> {
        Box::pin(self.write(items))
    }

    fn check(&mut self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move { self.verify().await.map_err(|why| self.located(&why)) })
    }
}

impl<D: Database> Link<D> {
    async fn write(
        &mut self,
        way: &Way,
        items: &[Item],
        report: &mut Report,
    ) -> Result<(), (Vec<usize>, Refusal)> {
        self.is_fresh = false;
        self.described.take_if(|at| at.elapsed() >= LAYOUT_TTL);
        for _ in 0..PASSES_MAX {
            match self.pass(way, items, report).await {
                Ok(()) => return Ok(()),
                Err(Stop::Stale) => {}
                Err(Stop::Refused(rows, refusal)) => return Err((rows, refusal)),
            }
        }
        Err((pending(report), Refusal::Failed("the table's definition keeps changing".to_owned())))
    }

    /// Reads the layout, and returns whether it has changed.
    async fn refresh(&mut self, way: &Way) -> Result<bool, String> {
        let layout = match way {
            Way::Rows(rows) => self.database.layout(&rows.table, rows.id.as_deref()).await?,
            Way::Own(own) => Some(own.layout(self.database.describe(own).await?)?),
        };
        let has_changed = layout != self.layout;
        (self.layout, self.described, self.is_fresh) = (layout, Some(env::now()), true);
        Ok(has_changed)
    }

    /// Starts over unless the layout was read for this batch.
    fn require_fresh(&mut self) -> Result<(), Stop> {
        if self.is_fresh {
            return Ok(());
        }
        self.described = None;
        Err(Stop::Stale)
    }

    /// Sends the pending rows with one layout.
    async fn pass(&mut self, way: &Way, items: &[Item], report: &mut Report) -> Result<(), Stop> {
        if self.described.is_none() {
            self.refresh(way).await.map_err(Stop::unavailable)?;
        }
        let pending = pending(report);
        let pending_items: Vec<&Item> = pending.iter().map(|index| &items[*index]).collect();
        if let Way::Rows(rows) = way {
            self.fit(way, rows, &pending, &pending_items).await?;
        }
        let layout = self.layout.clone().unwrap_or_default();
        let binding = match Binding::new(D::DIALECT, way, &layout, &pending_items) {
            Ok(binding) => binding,
            Err(why) => {
                self.require_fresh()?;
                return Err(Stop::Refused(pending, Refusal::Failed(why)));
            }
        };
        // A statement that fails halfway cannot be rolled back without transactions, so it must have one row only.
        let at_once = if layout.lacks_transactions { 1 } else { D::CELLS_MAX / binding.width().max(1) };
        for chunk in pending.chunks(at_once.max(1)) {
            let mut ready = Vec::with_capacity(chunk.len());
            for &index in chunk {
                match binding.cells(&items[index]) {
                    Ok(cells) => ready.push(Ready { index, cells }),
                    Err(why) => {
                        self.require_fresh()?;
                        report.reject(index, why);
                    }
                }
            }
            self.send(way, &binding, &ready, report).await?;
        }
        Ok(())
    }

    /// Creates the table, or adds columns to one that a flow created, if the rows need it.
    async fn fit(&mut self, way: &Way, rows: &Rows, pending: &[usize], items: &[&Item]) -> Result<(), Stop> {
        let refused = |refusal| Stop::Refused(pending.to_vec(), refusal);
        let Some(change) = schema::change(D::DIALECT, rows, self.layout.as_ref(), items).transpose() else {
            return Ok(());
        };
        self.require_fresh()?;
        let definition = change.map_err(refused)?;
        let failure = match self.database.define(&definition).await {
            Ok(()) => None,
            Err(Refusal::Rows(why) | Refusal::Failed(why)) => Some(why),
            Err(refusal) => return Err(refused(refusal)),
        };
        // Another lane or node may have been quicker.
        let has_changed = self.refresh(way).await.map_err(Stop::unavailable)?;
        Err(match failure {
            Some(why) if !has_changed => refused(Refusal::Failed(format!(
                "{why}: grant the privilege, or run it yourself: {definition}"
            ))),
            _ => Stop::Stale,
        })
    }

    async fn send(
        &mut self,
        way: &Way,
        binding: &Binding<'_>,
        ready: &[Ready<'_>],
        report: &mut Report,
    ) -> Result<(), Stop> {
        let mut progress = Progress::new(ready.len(), ready.len());
        let max_bytes = STATEMENT_MAX_BYTES.min(self.database.request_max_bytes());
        let (mut conflicts, mut is_confirmed) = (Vec::new(), false);
        let stop = loop {
            let Some(range) = progress.ahead() else { break None };
            let mut some = within_bytes(&ready[range], max_bytes);
            let sent = match way {
                Way::Rows(rows) => {
                    // Renewed ahead of its expiry, the layout costs a busy lane no round trip.
                    let into =
                        binding.insert(rows, self.described.is_some_and(|at| at.elapsed() >= LAYOUT_TTL / 2));
                    some = &some[..D::insertable(into, some)];
                    self.database.insert(into, some).await
                }
                Way::Own(own) => match self.database.run(own, some).await {
                    Ok(()) => Ok(Inserted::default()),
                    Err((suspects, refusal)) => {
                        progress.taken(suspects.start);
                        some = &some[suspects];
                        Err(refusal)
                    }
                },
            };
            if matches!(sent, Err(Refusal::Rows(_) | Refusal::Failed(_))) && !is_confirmed {
                // Also with a fresh layout: the statement may have waited for the lock of an ALTER TABLE.
                match self.refresh(way).await {
                    Ok(false) => is_confirmed = true,
                    Ok(true) => break Some(Stop::Stale),
                    Err(why) => break Some(Stop::unavailable(why)),
                }
            }
            match sent {
                Ok(inserted) => {
                    progress.taken(some.len());
                    conflicts.extend(inserted.conflicts);
                    if inserted.layout.is_some() {
                        // A changed layout is left to the next pass, since this one's rows are bound to the old one.
                        self.described = (inserted.layout == self.layout).then(env::now);
                    }
                }
                Err(Refusal::Rows(why)) => progress.refused(some.len(), why),
                Err(refusal) => {
                    break Some(Stop::Refused(some.iter().map(|row| row.index).collect(), refusal));
                }
            }
        };
        for (row, outcome) in ready.iter().zip(progress.report().outcomes) {
            report.outcomes[row.index] = outcome;
        }
        for index in conflicts {
            report.reject(index, "another row has the same value in a unique key");
        }
        stop.map_or(Ok(()), Err)
    }
}

fn pending(report: &Report) -> Vec<usize> {
    (0..report.outcomes.len()).filter(|index| report.outcomes[*index] == Outcome::Pending).collect()
}

/// As many rows from the start as fit a statement, at least one.
fn within_bytes<'a, 'b>(rows: &'b [Ready<'a>], max_bytes: usize) -> &'b [Ready<'a>] {
    let mut bytes = 0;
    let fit = rows.iter().take_while(|row| {
        bytes += row.len();
        bytes <= max_bytes
    });
    &rows[..fit.count().max(1).min(rows.len())]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::Cell;

    #[test]
    fn statements_are_bounded() {
        for (bytes, fit) in [(1, 3), (100, 2), (301, 1)] {
            let rows = vec![Ready { index: 0, cells: vec![Cell::Text("x".repeat(bytes).into())] }; 3];
            assert_eq!(within_bytes(&rows, 300).len(), fit);
        }
    }
}
