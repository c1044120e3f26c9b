//! Runs with the default flags on upstream's control plane and etcd: one, or ten with `FAIRLEAD_PROOF=1`.

use std::os::unix::fs::PermissionsExt as _;

use fairlead_plane_run::Target;
use futures::StreamExt as _;

use super::{assert_clean, run, start_on};
use crate::PROGRAM;

const RUNS_AT_ONCE: usize = 2;

#[tokio::test]
async fn upstream_raises_no_false_alarm() {
    let Some(programs) = crate::upstream::programs::folder() else { return };
    // With WatchList and etcd 3.4.23, every watch without a resource version fails, which is a true alarm.
    let directory = tempfile::tempdir().unwrap();
    let (wrapper, programs) = (directory.path().join("kube-apiserver"), programs.display());
    let script = format!("#!/bin/sh\nexec '{programs}/kube-apiserver' --feature-gates=WatchList=false \"$@\"\n");
    std::fs::write(&wrapper, script).unwrap();
    std::fs::set_permissions(&wrapper, std::fs::Permissions::from_mode(0o755)).unwrap();
    let choices = format!("ours={PROGRAM},etcd,kubernetes={programs},apiserver={}", wrapper.display());
    let (cluster, _directory) = start_on(&Target::find(&choices, directory.path()).unwrap()).await;

    let kubeconfig = &cluster.kubeconfig("user").await.unwrap();
    let runs = if std::env::var_os("FAIRLEAD_PROOF").is_some() { 10 } else { 1 };
    let each = async |seed| {
        let mut run = run(kubeconfig, None, &[&format!("--seed={seed}")]);
        run.finish(0, &["streamed lists: the apiserver completed none"]).await;
        println!("{}", run.read("output"));
    };
    futures::stream::iter(1..=runs).for_each_concurrent(RUNS_AT_ONCE, each).await;
    assert_clean(cluster).await;
}
