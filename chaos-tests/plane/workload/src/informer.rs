//! The client library's informer under test, with a handler that records each call.

use std::sync::Arc;
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_client::cache::{Delta, Informer, InformerOptions, Processor};
use fairlead_client::rest::Selection;
use fairlead_client::typed::resource;
use fairlead_plane_history::{self as history, InformerStep, Item, Scope};
use fairlead_typed::core_v1::{ConfigMap, Pod};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::actor::Me;
use crate::config_maps::SELECTED;
use crate::{Handler, Informing, NAMESPACE, Watched};

const SLOW_HANDLER: Duration = Duration::from_millis(100);

fn item(object: &Object) -> Item {
    Item {
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
        uid: object.uid().to_owned(),
        rv: object.resource_version().parse().unwrap_or_default(),
    }
}

/// Runs informers one after the other. None is restarted after `stop`.
pub(crate) async fn run(me: Arc<Me>, settings: Informing, stop: CancellationToken, finish: CancellationToken) {
    while !finish.is_cancelled() {
        let restart = async {
            sleep(me.about(me.period * me.size)).await;
            if !settings.restarts || stop.is_cancelled() {
                std::future::pending().await
            }
        };
        inform(&me, &settings, finish.run_until_cancelled(restart)).await;
    }
}

async fn inform(me: &Me, settings: &Informing, until: impl Future) {
    let resource = match settings.resource {
        Watched::ConfigMaps => resource::<ConfigMap>(),
        Watched::Pods => resource::<Pod>(),
    };
    let labels = if settings.selects { SELECTED.to_owned() } else { String::new() };
    let scope = Scope {
        resource: resource.name.to_string(),
        namespace: NAMESPACE.to_owned(),
        labels: labels.clone(),
        ..Scope::default()
    };
    let options =
        InformerOptions { selection: Selection { labels, ..Selection::default() }, ..InformerOptions::default() };
    let informer = Informer::new(me.client.api(&resource).within(NAMESPACE), options);
    let id = me.recorder.next_id();
    let record = |step| me.recorder.record(history::Informer { id, step });
    let cache = || informer.lister().list().iter().map(|object| item(object)).collect();
    record(InformerStep::Start { client: me.name.clone(), scope: Box::new(scope) });

    let mut processor = Processor::default();
    if settings.handler == Handler::Panicking {
        processor.add(informer.changes(None), |delta| {
            if matches!(delta, Delta::Updated { .. }) {
                // Unlike `panic!`, this does not call the panic hook, which may end the process.
                std::panic::resume_unwind(Box::new("the handler panics on purpose"));
            }
        });
    }
    let mut changes = informer.changes(None);
    let handle = async {
        while let Some(delta) = changes.next().await {
            record(match &delta {
                Delta::Added(object) => InformerStep::Add(item(object)),
                Delta::Updated { new, .. } => InformerStep::Update(item(new)),
                Delta::Deleted { last, .. } => InformerStep::Delete(item(last)),
            });
            if settings.handler == Handler::Slow {
                sleep(SLOW_HANDLER).await;
            }
        }
    };
    let sample = async {
        informer.synced().await;
        record(InformerStep::Synced(cache()));
        loop {
            sleep(me.period).await;
            record(InformerStep::Snapshot(cache()));
        }
    };
    tokio::select! {
        biased;
        () = informer.run(CancellationToken::new()) => {}
        () = sample => {}
        () = handle => {}
        _ = until => {}
    }
    if informer.is_synced() {
        record(InformerStep::Snapshot(cache()));
    }
    record(InformerStep::Stop);
}
