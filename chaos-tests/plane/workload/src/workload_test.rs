//! The workloads against an API server in memory, with paused time and no controllers.

use std::time::Duration;

use fairlead_client::rest::Config;
use fairlead_harness::Cluster;
use fairlead_plane_history::{ElectorStep, Event, Header, History, InformerStep, ProcessStep, Recorder};
use fairlead_typed::core_v1::{ConfigMap, Node};

use crate::{Context, Electing, Handler, Informing, Kind, NAMESPACE, Running, Workload, client_names};

/// Runs workloads for a minute. Returns the history, and what is unmet at the end.
async fn run(cluster: &Cluster, workloads: &[Workload], seed: u64) -> (Vec<Event>, Vec<String>) {
    let (file, start) = (tempfile::NamedTempFile::new().unwrap(), tokio::time::Instant::now());
    let recorder =
        Recorder::create(file.path(), &Header::new("test", seed), move || start.elapsed().as_nanos() as u64).unwrap();
    let recorder = std::sync::Arc::new(recorder);
    let configs = client_names(workloads).into_iter().map(|name| (name, Config::of_server(""))).collect();
    let context = Context { recorder: recorder.clone(), seed, nodes: vec!["node".to_owned()], configs };
    let mut running =
        Running::start_with(workloads, context, &Default::default(), &|_, _| Ok(cluster.client())).await.unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;
    running.stop().await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let unmet = running.unmet().await;
    running.finish().await;
    recorder.finish().unwrap();
    let events: Vec<Event> =
        History::open(file.path()).unwrap().records.into_iter().map(|record| record.event).collect();
    assert_eq!(events.iter().find(|event| matches!(event, Event::Doubt(_))), None);
    (events, unmet)
}

#[test]
fn workloads_outside_the_limits_are_refused() {
    let elector = |electing| Workload::new(Kind::Elector(electing));
    for (workloads, message) in [
        (vec![Workload::new(Kind::Writer).period_ms(0)], "writer: period_ms is 0, not from 10 to 3600000"),
        (vec![Workload::new(Kind::Job).size(0)], "job: size is 0"),
        (vec![Workload::new(Kind::Probe).clients(200); 2], "all workloads: clients is 400"),
        (vec![Workload::new(Kind::Writer).clients(21).period_ms(10)], "steps per second is 2100"),
        (vec![elector(Electing { lease_seconds: 0, ..Electing::default() })], "lease_seconds is 0"),
        (vec![elector(Electing { renew_deadline_ms: 2000, ..Electing::default() })], "renew_deadline_ms is 2000"),
    ] {
        let error = Workload::check(&workloads).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn workloads_are_data_and_clients_have_stable_names() {
    let text = r#"[{"kind":"writer","clients":2,"period_ms":50,"size":4},
        {"kind":{"informer":{"handler":"slow"}},"clients":1,"period_ms":1000,"size":4},
        {"kind":"writer","clients":1,"period_ms":100,"size":8}]"#;
    let workloads: Vec<Workload> = serde_json::from_str(text).unwrap();
    assert_eq!(
        workloads[1],
        Workload::new(Kind::Informer(Informing { handler: Handler::Slow, ..Informing::default() }))
    );
    assert_eq!(client_names(&workloads), ["writer-1", "writer-2", "informer-1", "writer-3"]);
}

#[tokio::test(start_paused = true)]
async fn the_seed_decides_the_writes() {
    let mut runs = Vec::new();
    for seed in [1, 1, 2] {
        let cluster = Cluster::new();
        run(&cluster, &[Workload::new(Kind::Writer).period_ms(1000)], seed).await;
        runs.push(cluster.requests("shared-"));
    }
    assert!(runs[0].len() > 60 && runs[0] == runs[1] && runs[0] != runs[2], "{runs:?}");
}

#[tokio::test(start_paused = true)]
async fn informers_record_callbacks_that_add_up_to_the_servers_state() {
    for handler in [Handler::Slow, Handler::Panicking] {
        let cluster = Cluster::new();
        let informer = Workload::new(Kind::Informer(Informing { handler, ..Informing::default() }));
        let (events, unmet) = run(&cluster, &[Workload::new(Kind::Writer).period_ms(500), informer], 1).await;
        assert_eq!(unmet, [""; 0]);
        let (mut told, mut cache, mut deletions) = (std::collections::BTreeMap::new(), Vec::new(), 0);
        for event in events {
            let Event::Informer(informer) = event else { continue };
            match informer.step {
                InformerStep::Add(item) | InformerStep::Update(item) => drop(told.insert(item.name.clone(), item)),
                InformerStep::Delete(item) => deletions += usize::from(told.remove(&item.name).is_some()),
                InformerStep::Snapshot(items) => cache = items,
                _ => {}
            }
        }
        assert!(deletions > 5 && told.values().eq(&cache), "{deletions} {told:?} {cache:?}");
        let stored = cluster.list::<ConfigMap>();
        let stored =
            stored.iter().filter(|map| map.namespace() == NAMESPACE).map(|map| map.resource_version().to_owned());
        assert_eq!(cache.iter().map(|item| item.rv.to_string()).collect::<Vec<_>>(), stored.collect::<Vec<_>>());
    }
}

#[tokio::test(start_paused = true)]
async fn an_informer_that_is_behind_is_unmet() {
    let cluster = Cluster::new();
    let workloads = [Workload::new(Kind::Writer).period_ms(1000), Workload::new(Kind::Informer(Informing::default()))];
    let freeze = async {
        tokio::time::sleep(Duration::from_secs(30)).await;
        cluster.freeze::<ConfigMap>(true);
    };
    let ((_, unmet), ()) = tokio::join!(run(&cluster, &workloads, 1), freeze);
    let difference =
        "has revision 40 of UID uid-40 for shared-0, but a list at revision 74 has revision 61 of UID uid-40";
    assert_eq!(unmet, [format!("informer-1: its cache {difference}")]);
}

#[tokio::test(start_paused = true)]
async fn electors_end_their_terms_in_every_way_and_fence_their_writes() {
    let cluster = Cluster::new();
    let (events, _) = run(&cluster, &[Workload::new(Kind::Elector(Electing::default())).period_ms(500)], 1).await;
    let acquired = events.iter().filter_map(|event| match event {
        Event::Elector(elector) => match elector.step {
            ElectorStep::Acquired { epoch, .. } => Some(epoch),
            _ => None,
        },
        _ => None,
    });
    let epochs: Vec<i64> = acquired.collect();
    assert!(epochs.len() > 15 && epochs.is_sorted(), "{epochs:?}");
    for step in [ProcessStep::Kill, ProcessStep::Terminate, ProcessStep::Resume] {
        assert!(
            events.iter().any(|event| matches!(event, Event::Process(process) if process.step == step)),
            "{step:?}"
        );
    }
    let fences = cluster.epochs("configmaps");
    assert!(
        fences.len() > epochs.len() && fences.iter().all(|fence| fence.starts_with("chaos-aside/election-1/")),
        "{fences:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn objects_are_valid_and_what_no_controller_has_done_is_unmet() {
    let cluster = Cluster::new();
    cluster.apply("{apiVersion: v1, kind: Node, metadata: {name: node}}");
    let kinds = [
        Kind::ReplicaSet,
        Kind::Deployment,
        Kind::StatefulSet,
        Kind::DaemonSet,
        Kind::Job,
        Kind::FlappingNode,
        Kind::Garbage,
        Kind::Packing,
        Kind::Preemption,
        Kind::CronJob,
        Kind::Drain,
    ];
    let workloads = kinds.map(|kind| Workload::new(kind).period_ms(5000));
    let (_, unmet) = run(&cluster, &workloads, 1).await;
    for name in &client_names(&workloads)[..9] {
        assert!(unmet.iter().any(|each| each.starts_with(name)), "{name}: {unmet:#?}");
    }
    assert!(!cluster.get::<Node>("node").spec().unschedulable());
}
