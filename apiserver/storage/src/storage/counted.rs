//! A store whose requests are counted, for one resource.
//!
//! Source: apiserver `pkg/storage/etcd3/{store,watcher}.go` (`RecordEtcdRequest`, `RecordEtcdEvent`).

use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::gvk::GroupResource;
use fairlead_apiserver_base::phases::Phase;
use fairlead_stall::Stall;
use prometheus::{Histogram, IntCounter, IntGauge};
use tokio::time::Instant;

use super::backend::{
    Backend, BackendWatch, Latest, Probed, Range, Ranged, StreamState, Summary, Swapped, Unchanged, Update, Write,
};
use super::{Error, Key, Record, Restores, Revision, Scope};
use crate::metrics;

/// One kind of request.
#[derive(Clone, Debug)]
struct Operation {
    seconds: Histogram,
    total: IntCounter,
    errors: IntCounter,
}

impl Operation {
    fn new(families: &metrics::Storage, name: &str, resource: &GroupResource) -> Operation {
        let labels = [name, &*resource.group, &*resource.resource];
        Operation {
            seconds: families.seconds.with_label_values(&labels),
            total: families.total.with_label_values(&labels),
            errors: families.errors.with_label_values(&labels),
        }
    }

    async fn run<T>(&self, request: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let begun = Instant::now();
        let _timer = Phase::Store.begin();
        let answer = request.await;
        self.seconds.observe(begun.elapsed().as_secs_f64());
        self.total.inc();
        if answer.is_err() {
            self.errors.inc();
        }
        answer
    }
}

/// See above.
#[derive(Debug)]
pub struct Counted {
    backend: Arc<dyn Backend>,
    get: Operation,
    list: Operation,
    count: Operation,
    create: Operation,
    update: Operation,
    delete: Operation,
    events: IntCounter,
    progress: IntGauge,
}

impl Counted {
    /// What a resource asks of this store.
    pub fn new(backend: Arc<dyn Backend>, families: &metrics::Storage, resource: &GroupResource) -> Counted {
        let operation = |name| Operation::new(families, name, resource);
        let name = [&*resource.group, &*resource.resource];
        Counted {
            backend,
            get: operation("get"),
            list: operation("list"),
            count: operation("listWithCount"),
            create: operation("create"),
            update: operation("update"),
            delete: operation("delete"),
            events: families.events.with_label_values(&name),
            progress: families.progress.with_label_values(&name),
        }
    }

    /// What upstream calls a write.
    fn of(&self, write: &Write, expected: Option<Revision>) -> &Operation {
        match (write, expected) {
            (Write::Delete, _) => &self.delete,
            (Write::Put { .. }, None) => &self.create,
            (Write::Put { .. }, Some(_)) => &self.update,
        }
    }
}

#[async_trait]
impl Backend for Counted {
    async fn range(&self, range: Range<'_>) -> Result<Ranged, Error> {
        let operation = if matches!(range.scope, Scope::Object(_)) { &self.get } else { &self.list };
        operation.run(self.backend.range(range)).await
    }

    async fn count(&self, scope: &Scope) -> Result<usize, Error> {
        self.count.run(self.backend.count(scope)).await
    }

    async fn summary(&self, scope: &Scope, revision: Revision) -> Result<Summary, Error> {
        self.count.run(self.backend.summary(scope, revision)).await
    }

    async fn latest(&self, key: &Key) -> Result<Latest, Error> {
        self.get.run(self.backend.latest(key)).await
    }

    async fn swap(&self, key: &Key, expected: Option<Revision>, write: Write) -> Result<Swapped<Record>, Error> {
        self.of(&write, expected).run(self.backend.swap(key, expected, write)).await
    }

    async fn swap_while(
        &self,
        others: &[Unchanged],
        key: &Key,
        expected: Option<Revision>,
        write: Write,
    ) -> Result<Option<Swapped<Record>>, Error> {
        self.of(&write, expected).run(self.backend.swap_while(others, key, expected, write)).await
    }

    fn watch(&self, scope: &Scope, from: Revision) -> Box<dyn BackendWatch> {
        let (events, progress) = (self.events.clone(), self.progress.clone());
        Box::new(CountedWatch { watch: self.backend.watch(scope, from), events, progress })
    }

    async fn revision(&self) -> Result<Revision, Error> {
        self.get.run(self.backend.revision()).await
    }

    async fn compact(&self, revision: Revision) -> Result<(), Error> {
        self.backend.compact(revision).await
    }

    async fn is_progress_trusted(&self) -> bool {
        self.backend.is_progress_trusted().await
    }

    fn restores(&self) -> Restores {
        self.backend.restores()
    }

    async fn probe(&self) -> Result<Probed, Error> {
        self.backend.probe().await
    }

    fn outage(&self) -> Stall {
        self.backend.outage()
    }
}

struct CountedWatch {
    watch: Box<dyn BackendWatch>,
    events: IntCounter,
    progress: IntGauge,
}

#[async_trait]
impl BackendWatch for CountedWatch {
    async fn next(&mut self) -> Result<Update, Error> {
        let update = self.watch.next().await?;
        match &update {
            Update::Changes(changes) => self.events.inc_by(changes.len() as u64),
            Update::Progress(_) => self.progress.inc(),
        }
        Ok(update)
    }

    fn omit_previous(&mut self) {
        self.watch.omit_previous();
    }

    fn report_to(&mut self, stall: Stall) {
        self.watch.report_to(stall);
    }

    fn report_state(&mut self, state: StreamState) {
        self.watch.report_state(state);
    }

    async fn request_progress(&mut self) -> Result<(), Error> {
        self.watch.request_progress().await
    }
}
