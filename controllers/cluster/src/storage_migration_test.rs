//! A migration succeeds only when every object has been sent its patch.

use fairlead_api::gvk::GroupResource;
use fairlead_api::status::Status;
use fairlead_harness::{Cluster, crash_after_every_write, parse};
use fairlead_typed::core_v1::ConfigMap;
use fairlead_typed::storagemigration_v1beta1::StorageVersionMigration;

use crate::support::start;

const CONTROLLER: &[&str] = &["storage-version-migrator"];

fn begin(cluster: &Cluster, resource: &str) {
    for name in ["a", "b", "c"] {
        cluster.create(ConfigMap::named("default", name));
    }
    let migration = format!("{{metadata: {{name: m}}, spec: {{resource: {{resource: {resource}}}}}}}");
    cluster.create(parse::<StorageVersionMigration>(&migration));
}

/// The true conditions, with their messages.
fn state(cluster: &Cluster) -> String {
    let migration = cluster.get::<StorageVersionMigration>("m");
    let conditions = migration.status().conditions().iter().filter(|it| it.status() == "True");
    conditions.map(|it| format!("{} {}", it.type_(), it.message())).collect::<String>().trim().to_owned()
}

fn is_patched(cluster: &Cluster, name: &str) -> bool {
    !cluster.requests(&format!("PATCH configmaps/{name}")).is_empty()
}

#[tokio::test(start_paused = true)]
async fn every_object_is_patched_before_it_succeeds() {
    crash_after_every_write(async |cluster| {
        begin(cluster, "configmaps");
        let _running = start(cluster, CONTROLLER, &[]);
        cluster.advance(120).await;
        assert_eq!(state(cluster), "Succeeded");
        assert!(["a", "b", "c"].iter().all(|name| is_patched(cluster, name)));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_denied_patch_fails_it_and_the_other_objects_are_still_patched() {
    let cluster = Cluster::new();
    begin(&cluster, "configmaps");
    let denial = Status::forbidden(&GroupResource::of("", "configmaps"), "b", "a webhook says no");
    cluster.respond("PATCH configmaps/b", Some(denial.to_object()));
    let _running = start(&cluster, CONTROLLER, &[]);
    cluster.advance(120).await;
    let state = state(&cluster);
    assert!(state.starts_with("Failed 1 of 3 objects") && state.contains("a webhook says no"), "{state}");
    assert!(is_patched(&cluster, "c"));
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_shown_and_retried_without_what_was_written_since() {
    let cluster = Cluster::new();
    begin(&cluster, "configmaps");
    cluster.respond("PATCH configmaps/b", Some(Status::internal("the webhook is down").to_object()));
    let _running = start(&cluster, CONTROLLER, &[]);
    cluster.advance(120).await;
    let waiting = state(&cluster);
    assert!(waiting.starts_with("Running") && waiting.contains("the webhook is down"), "{waiting}");
    cluster.edit::<ConfigMap>("c", |map| map.set_data([("key", "value")]));
    cluster.respond("PATCH configmaps/b", None);
    cluster.advance(120).await;
    assert_eq!(state(&cluster), "Succeeded");
    assert!(!is_patched(&cluster, "c"));
}

#[tokio::test(start_paused = true)]
async fn an_unknown_resource_fails_it() {
    let cluster = Cluster::new();
    begin(&cluster, "confgmaps");
    let _running = start(&cluster, CONTROLLER, &[]);
    cluster.advance(120).await;
    assert!(state(&cluster).starts_with("Failed the group \"\" has no resource \"confgmaps\""));
}

#[tokio::test(start_paused = true)]
async fn a_nearly_full_store_is_reported_and_gets_no_write_until_it_has_space() {
    let cluster = Cluster::new();
    begin(&cluster, "configmaps");
    cluster.respond("GET etcd-space", Some(Status::internal("the store is nearly full: 91 %").to_object()));
    let _running = start(&cluster, CONTROLLER, &[]);
    cluster.advance(120).await;
    assert!(state(&cluster).starts_with("Running the store is nearly full: 91 %;"), "{}", state(&cluster));
    assert!(!is_patched(&cluster, "a"));
    cluster.respond("GET etcd-space", None);
    cluster.advance(120).await;
    assert_eq!(state(&cluster), "Succeeded");
}
