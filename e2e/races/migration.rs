//! A StorageVersionMigration under the real apiserver and store, whose controller is replaced in the middle.

use anyhow::{Result, ensure};
use serde_json::json;

use super::crds::{CRD, define, foos, object, version};
use super::server::{Apiserver, Files};
use super::until;

const MIGRATIONS: &str = "/apis/storagemigration.k8s.io/v1beta1/storageversionmigrations";
const OBJECTS: usize = 8;

#[tokio::test]
async fn a_migration_rewrites_every_object_although_its_controller_is_killed() -> Result<()> {
    let files = Files::new()?;
    let server = Apiserver::start(&files, "--runtime-config=storagemigration.k8s.io/v1beta1=true").await?;
    let versions = |stored| [1, 2].map(|number| version(number, number == stored, 1..=1));
    define(&server, &versions(1)).await?;
    // The controller pauses for half a second after an object of this size.
    let spec = json!({"f1": "x".repeat(200_000)});
    for name in 0..OBJECTS {
        server.create(&foos(1), &object(1, &name.to_string(), &spec)).await?;
    }
    server.patch(CRD, &json!({"spec": {"versions": versions(2)}})).await?;
    let wanted = json!({"resource": {"group": "a.b", "resource": "foos"}});
    server.create(MIGRATIONS, &json!({"metadata": {"name": "m"}, "spec": wanted})).await?;
    let is_migrated = async |name: usize| {
        let stored = server.stored(&format!("a.b/foos/default/{name}")).await?;
        anyhow::Ok(stored.is_some_and(|it| it.contains(r#""apiVersion":"a.b/v2""#)))
    };
    ensure!(!is_migrated(0).await?);

    let mut first = server.start_controller(&files, "storage-version-migrator")?;
    until("the first object", async || is_migrated(0).await).await?;
    first.kill().await?;
    let _second = server.start_controller(&files, "storage-version-migrator")?;
    until("the migration's success", async || {
        let conditions = server.get(&format!("{MIGRATIONS}/m")).await?.json()["status"]["conditions"].take();
        Ok(conditions.as_array().is_some_and(|all| all.iter().any(|it| it["type"] == "Succeeded")))
    })
    .await?;
    for name in 0..OBJECTS {
        ensure!(is_migrated(name).await?, "{name} is still stored in v1");
        ensure!(server.get(&format!("{}/{name}", foos(2))).await?.json()["spec"] == spec);
    }
    Ok(())
}
