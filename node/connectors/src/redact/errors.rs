//! Redacts the errors of every connector and source in one place, so that no protocol can forget to. Databases, for
//! example, echo the user name, which may be a secret.

use std::sync::Arc;

use futures::future::BoxFuture;
use util::env;

use super::Redactor;
use crate::context::secret_names;
use crate::sources::{Done, Next};
use crate::{
    Action, BadTarget, Batching, Connector, Context, Item, Loss, Report, Source, SourceError, Target,
};

pub fn redacting_connector(inner: Box<dyn Connector>, target: &Target) -> Box<dyn Connector> {
    Box::new(RedactingConnector { inner, names: names_in(target) })
}

pub fn redacting_source(inner: Box<dyn Source>, target: &Target, context: &Arc<Context>) -> Box<dyn Source> {
    Box::new(Redacting {
        inner,
        secrets: TargetSecrets { names: names_in(target), context: context.clone() },
    })
}

fn names_in(target: &Target) -> Arc<[String]> {
    let texts = [&target.url].into_iter().chain(target.options.values());
    texts.flat_map(|text| secret_names(text)).map(str::to_owned).collect()
}

/// The secrets that a target refers to.
#[derive(Clone)]
struct TargetSecrets {
    names: Arc<[String]>,
    context: Arc<Context>,
}

impl TargetSecrets {
    /// Reads the secrets only if there is an error to redact.
    async fn redact(&self, errors: Vec<&mut String>) {
        if errors.is_empty() || self.names.is_empty() {
            return;
        }
        let Self { names, context } = self.clone();
        let redactor = env::blocking(move || {
            let mut redactor = Redactor::default();
            // A secret that cannot be read cannot be sent either.
            for secret in names.iter().filter_map(|name| context.secrets.read(name).ok()) {
                redactor.add(&secret);
            }
            redactor
        });
        let redactor = redactor.await;
        // The rows of a failed request all have the same text.
        let mut last = (String::new(), String::new());
        for error in errors {
            if *error != last.0 {
                last = (error.clone(), redactor.redact(error));
            }
            error.clone_from(&last.1);
        }
    }

    async fn redacted<T>(&self, mut result: Result<T, SourceError>) -> Result<T, SourceError> {
        use SourceError::{Acknowledge, Read, Target};
        if let Err(error) = &mut result {
            let (Read(what) | Acknowledge(what) | Target(BadTarget { what, .. })) = error;
            self.redact(vec![what]).await;
        }
        result
    }
}

struct RedactingConnector {
    inner: Box<dyn Connector>,
    names: Arc<[String]>,
}

impl Connector for RedactingConnector {
    fn carries_hop_count(&self) -> bool {
        self.inner.carries_hop_count()
    }

    fn seals_messages(&self) -> bool {
        self.inner.seals_messages()
    }

    fn sole_connection(&self) -> Option<String> {
        self.inner.sole_connection()
    }

    fn mirrors_retained(&self) -> bool {
        self.inner.mirrors_retained()
    }

    fn batching(&self) -> Batching {
        self.inner.batching()
    }

    fn open(&self, context: &Arc<Context>) -> Box<dyn Action> {
        let secrets = TargetSecrets { names: self.names.clone(), context: context.clone() };
        Box::new(Redacting { inner: self.inner.open(context), secrets })
    }

    fn preview(&self, items: &[Item]) -> Vec<String> {
        self.inner.preview(items)
    }
}

struct Redacting<T> {
    inner: T,
    secrets: TargetSecrets,
}

impl Action for Redacting<Box<dyn Action>> {
    fn release(&mut self, release: crate::Release) {
        self.inner.release(release);
    }

    fn deliver<'a>(&'a mut self, items: &'a [Item]) -> BoxFuture<'a, Report> {
        Box::pin(async move {
            let mut report = self.inner.deliver(items).await;
            self.secrets.redact(report.texts().collect()).await;
            report
        })
    }

    fn drain<'a>(&'a mut self, items: &'a [Item]) -> BoxFuture<'a, Report> {
        Box::pin(async move {
            let mut report = self.inner.drain(items).await;
            self.secrets.redact(report.texts().collect()).await;
            report
        })
    }

    fn check(&mut self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let mut checked = self.inner.check().await;
            self.secrets.redact(checked.as_mut().err().into_iter().collect()).await;
            checked
        })
    }
}

impl Source for Redacting<Box<dyn Source>> {
    fn next(&mut self, max: usize) -> Next<'_> {
        Box::pin(async move { self.secrets.redacted(self.inner.next(max).await).await })
    }

    fn done(&mut self, upto: u64) -> Done<'_> {
        Box::pin(async move { self.secrets.redacted(self.inner.done(upto).await).await })
    }

    fn check(&mut self) -> Done<'_> {
        Box::pin(async move { self.secrets.redacted(self.inner.check().await).await })
    }

    fn done_early(&mut self, number: u64) {
        self.inner.done_early(number);
    }

    fn checkpoint(&self) -> Option<String> {
        self.inner.checkpoint()
    }

    fn resume(&mut self, checkpoint: &str) {
        self.inner.resume(checkpoint);
    }

    fn take_loss(&mut self) -> Option<Loss> {
        self.inner.take_loss()
    }

    fn sole_connection(&self) -> Option<String> {
        self.inner.sole_connection()
    }
}
