//! The apiserver's storage and cacher over real stores: their conformance suite, leases, compaction and restarts, on Fairlead
//! and on a real etcd.

mod expiry;
mod restart;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use async_trait::async_trait;
use fairlead_apiserver_storage::cacher::{Cacher, Config as CacherConfig};
use fairlead_apiserver_storage::storage::backend::{Range, Update};
use fairlead_apiserver_storage::storage::conformance::{Fixture, ThingCodec, assert_conforms};
use fairlead_apiserver_storage::storage::etcd::Etcd;
use fairlead_apiserver_storage::storage::{Backend, Collection, Direct, Storage};
use fairlead_chaos_tests::cluster::process::{Cluster, Config, Target};
use fairlead_etcd_client::{Client, Credentials, FirstCluster, Options, kv};
use futures::FutureExt as _;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::settings::PATIENT;

/// How long a leader may take.
const LEADER_WITHIN: Duration = Duration::from_secs(20);

/// A cluster of so many members, and a client of them all.
async fn start(target: Target, members: usize) -> anyhow::Result<(Cluster, Client)> {
    let args = PATIENT.map(str::to_owned).to_vec();
    let cluster = Cluster::start(Config { members, args, direct_peers: true, ..Config::new(target) }).await?;
    cluster.wait_leader(LEADER_WITHIN).await?;
    let urls = cluster.members().iter().map(|member| member.client_url());
    let client = Client::connect(urls, Options::default()).context("client")?;
    Ok((cluster, client))
}

/// Storage without a cache.
struct Uncached(Arc<dyn Backend>);

#[async_trait]
impl Fixture for Uncached {
    async fn open(&self, _: &Collection) -> Arc<dyn Storage> {
        Arc::new(Direct::new(Arc::clone(&self.0), Arc::new(ThingCodec)))
    }
}

/// Storage with a cache for each collection.
struct Cached {
    backend: Arc<dyn Backend>,
    feeds: Mutex<JoinSet<()>>,
}

#[async_trait]
impl Fixture for Cached {
    async fn open(&self, collection: &Collection) -> Arc<dyn Storage> {
        let (backend, codec) = (Arc::clone(&self.backend), Arc::new(ThingCodec));
        let (cacher, feed) = Cacher::new(backend, codec, collection.clone(), CacherConfig::default());
        self.feeds.lock().expect("nothing panics under this lock").spawn(feed.run(CancellationToken::new()));
        Arc::new(cacher)
    }
}

async fn both_conform(target: Target, members: usize) -> anyhow::Result<()> {
    let (cluster, client) = start(target, members).await?;
    let backend: Arc<dyn Backend> = Arc::new(Etcd::new(client));
    assert_conforms(&Uncached(Arc::clone(&backend))).await;
    assert_conforms(&Cached { backend, feeds: Mutex::default() }).await;
    Ok(cluster.shutdown().await?)
}

/// Its progress cannot be trusted, so this is also the proof for such stores.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn storage_and_cacher_conform_over_a_real_etcd() -> anyhow::Result<()> {
    both_conform(Target::etcd()?, 1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn storage_and_cacher_conform_over_three_members_of_ours() -> anyhow::Result<()> {
    both_conform(crate::settings::ours(), 3).await
}

/// On a slow link, a caller's time limit can be shorter than any step of opening a watch.
#[tokio::test]
async fn watch_opens_though_its_caller_never_waits() -> anyhow::Result<()> {
    let (cluster, client) = start(crate::settings::ours(), 1).await?;
    client.put(kv::put("/registry/things/a", "1")).await?;
    let (backend, scope) = (Etcd::new(client), Collection::new("/registry", "things").everything());
    let listed = backend.range(Range { scope: &scope, start: None, limit: None, revision: None }).await?;
    let mut watch = backend.watch(&scope, listed.revision);
    let polling = async {
        while !matches!(watch.next().now_or_never(), Some(Ok(Update::Changes(_)))) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(LEADER_WITHIN, polling).await.context("the watch did not open")?;
    Ok(cluster.shutdown().await?)
}

#[tokio::test]
async fn stray_member_gets_no_write_though_all_require_a_login() -> anyhow::Result<()> {
    for target in [crate::settings::ours(), Target::etcd()?] {
        let ((store, _), (stray, of_stray)) = (start(target.clone(), 1).await?, start(target, 1).await?);
        let [url, stray_url] = [&store, &stray].map(|cluster| cluster.members()[0].client_url());
        for (url, arguments) in
            [&url, &stray_url].into_iter().flat_map(|url| [(url, "user add root:secret"), (url, "auth enable")])
        {
            let output = std::process::Command::new("etcdctl")
                .arg(format!("--endpoints={url}"))
                .args(arguments.split(' '))
                .output()?;
            assert!(output.status.success(), "{output:?}");
        }
        let root = Credentials::new("root", "secret");
        let client = Client::connect([stray_url, url.clone(), url], Options::default())?;
        let client = client.with_cluster_check(FirstCluster::Majority).with_credentials(root.clone());
        for _ in 0..6 {
            client.put(kv::put("a", "1")).await?;
        }
        assert_eq!(of_stray.with_credentials(root).range(kv::key("a")).await?.count, 0);
        store.shutdown().await?;
        stray.shutdown().await?;
    }
    Ok(())
}
