//! The client library's informer under test, with a handler that records each call.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_client::cache::{Delta, Informer, InformerOptions, Processor};
use fairlead_client::rest::{Error, ListOptions, Selection};
use fairlead_plane_history::{self as history, InformerStep, Item, Scope, resource_name};
use fairlead_plane_proxy::content_digest;
use fairlead_typed::core_v1::Pod;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::actor::Me;
use crate::config_maps::collection;
use crate::{Handler, Informing, Watched};

const SLOW_HANDLER: Duration = Duration::from_millis(100);

fn item(object: &Object) -> Item {
    Item {
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
        uid: object.uid().to_owned(),
        rv: object.resource_version().parse().unwrap_or_default(),
    }
}

fn items(informer: &Informer) -> Vec<Item> {
    informer.lister().list().iter().map(|object| item(object)).collect()
}

/// A client's current informer and its selectors, once it has one.
pub(crate) type Current = Option<(Informer, Selection)>;

/// Reports the informers whose caches differ from a live list. `me` makes the lists, so that they do not count as relists.
pub(crate) async fn behind(me: &Me, all: &[(String, watch::Receiver<Current>)]) -> Result<Vec<String>, Error> {
    let (mut lists, mut behind) = (BTreeMap::new(), Vec::new());
    for (name, current) in all {
        let current = current.borrow().clone();
        let Some((informer, selection)) = current.filter(|(informer, _)| informer.is_synced()) else {
            behind.push(format!("{name}: it has not synced"));
            continue;
        };
        let resource = informer.api().resource();
        let (revision, listed) =
            match lists.entry((resource.clone(), selection.labels.clone(), selection.fields.clone())) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => {
                    let options = ListOptions { selection, ..ListOptions::default() };
                    let list = me.client.api(resource).within(&me.namespace).list_all(&options).await?;
                    entry.insert((
                        list.resource_version.parse().unwrap_or_default(),
                        Vec::from_iter(list.items.iter().map(item)),
                    ))
                }
            };
        behind.extend(difference(&items(&informer), listed, *revision).map(|it| format!("{name}: its cache {it}")));
    }
    Ok(behind)
}

/// How a cache differs from an earlier list at `revision`. The probes go on writing, so the cache may have newer changes.
fn difference(cached: &[Item], listed: &[Item], revision: u64) -> Option<String> {
    let find = |items: &[Item], wanted: &Item| {
        items.iter().find(|it| (&it.namespace, &it.name) == (&wanted.namespace, &wanted.name)).cloned()
    };
    let state =
        |item: Option<Item>| item.map_or("nothing".to_owned(), |it| format!("revision {} of UID {}", it.rv, it.uid));
    cached.iter().chain(listed).find_map(|item| {
        let (has, wanted) = (find(cached, item), find(listed, item));
        let is_newer = has.as_ref().is_some_and(|it| it.rv > revision);
        (has != wanted && !is_newer).then(|| {
            format!("has {} for {}, but a list at revision {revision} has {}", state(has), item.name, state(wanted))
        })
    })
}

/// Runs informers one after the other. None is restarted after `stop`.
pub(crate) async fn run(
    me: Arc<Me>,
    settings: Informing,
    current: watch::Sender<Current>,
    stop: CancellationToken,
    finish: CancellationToken,
) {
    while !finish.is_cancelled() {
        let restart = async {
            sleep(me.about(me.period * me.size)).await;
            if !settings.restarts || stop.is_cancelled() {
                std::future::pending().await
            }
        };
        inform(&me, &settings, &current, finish.run_until_cancelled(restart)).await;
    }
}

async fn inform(me: &Me, settings: &Informing, current: &watch::Sender<Current>, until: impl Future) {
    let (api, selection) = collection(me, settings.selects);
    let api = if settings.resource == Watched::Pods { me.api::<Pod>(&me.namespace).untyped().clone() } else { api };
    let scope = Scope {
        resource: resource_name(&api.resource().group_version.group, &api.resource().name),
        namespace: me.namespace.clone(),
        labels: selection.labels.clone(),
        fields: selection.fields.clone(),
    };
    let options = InformerOptions {
        selection: selection.clone(),
        // Whole objects, so that their content can be compared with the store's.
        trim: |_| {},
    };
    let informer = Informer::new(api, options);
    current.send_replace(Some((informer.clone(), selection)));
    let id = me.recorder.next_id();
    let record = |step| me.recorder.record(history::Informer { id, step });
    let record_with = |step, objects: &[Arc<Object>]| {
        let content = objects.iter().map(|object| content_digest(object)).collect();
        me.recorder.record_with(&history::Informer { id, step }.into(), &content);
    };
    let record_cache = |step: fn(Vec<Item>) -> InformerStep| {
        let objects = informer.lister().list();
        record_with(step(objects.iter().map(|object| item(object)).collect()), &objects);
    };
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
            match delta {
                Delta::Added(object) => record_with(InformerStep::Add(item(&object)), &[object]),
                Delta::Updated { new, .. } => record_with(InformerStep::Update(item(&new)), &[new]),
                Delta::Deleted { last, .. } => record_with(InformerStep::Delete(item(&last)), &[last]),
            }
            if settings.handler == Handler::Slow {
                sleep(SLOW_HANDLER).await;
            }
        }
    };
    let sample = async {
        informer.synced().await;
        record_cache(InformerStep::Synced);
        loop {
            sleep(me.period).await;
            record_cache(InformerStep::Snapshot);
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
        record_cache(InformerStep::Snapshot);
    }
    record(InformerStep::Stop);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cache_may_be_ahead_of_a_list_but_not_behind() {
        let items = |all: &[(&str, u64)]| {
            Vec::from_iter(all.iter().map(|&(name, rv)| Item { name: name.to_owned(), rv, ..Item::default() }))
        };
        let differs = |cached: &[(&str, u64)]| difference(&items(cached), &items(&[("a", 5), ("probe", 8)]), 10);
        assert_eq!(differs(&[("a", 5), ("probe", 11), ("new", 12)]), None);
        for (cached, name) in [
            (&[("a", 4), ("probe", 8)][..], "for a,"),
            (&[("a", 5), ("probe", 9)], "for probe,"),
            (&[("probe", 11)], "nothing for a,"),
            (&[("a", 5), ("probe", 8), ("deleted", 3)], "for deleted,"),
        ] {
            assert!(differs(cached).is_some_and(|it| it.contains(name)), "{cached:?}");
        }
    }
}
