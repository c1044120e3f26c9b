//! The guarantees of `fairlead_client::controller`, shown with a small controller, and that the harness finds a faulty one.

use fairlead_client::cache::Key;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer, claim};
use fairlead_client::typed::{Api, Lister};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{ConfigMap, Secret};

use crate::{Cluster, crash_after_every_write, parse};

#[derive(Clone, Copy, PartialEq)]
enum Bug {
    None,
    /// Writes past the `Writer`.
    UntrackedWrites,
    /// Trusts a mark on the owner, which it writes after creating.
    CountsByMark,
}

/// Keeps as many Secrets as a ConfigMap's `count` says.
struct Counter {
    bug: Bug,
    owners: Lister<ConfigMap>,
    secrets: Lister<Secret>,
}

impl Reconciler for Counter {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(owner) = self.owners.get(key) else { return Ok(Next::Done) };
        let wanted: usize = owner.data().get("count").unwrap().parse().unwrap();
        let owned = claim(writer, &*owner, &self.secrets, |_| true).await?;
        let existing = match self.bug {
            Bug::CountsByMark => owner.annotation("done").map_or(0, |_| wanted),
            _ => owned.len(),
        };
        let mut secret = Secret::named("default", "");
        secret.metadata_mut().set_generate_name("s-");
        secret.metadata_mut().set_owner_references([owner.controller_reference()]);
        for _ in existing..wanted {
            match self.bug {
                Bug::UntrackedWrites => Api::new(writer.client()).create(&secret).await?,
                _ => writer.create(&secret).await?,
            };
        }
        for extra in owned.iter().take(existing).skip(wanted) {
            writer.delete(&**extra).await?;
        }
        let mut marked = owner.to_mut();
        marked.metadata_mut().annotations_mut().insert("done", "");
        writer.patch(&*owner, &marked).await?;
        Ok(Next::Done)
    }
}

async fn counter(context: Context, bug: Bug) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("counter", "counter")?;
    let owners = controller.watch::<ConfigMap>(|delta, queue| queue.add(delta.key()));
    let secrets = controller.watch::<Secret>(|_, queue| queue.add(Key::new("default", "owner")));
    controller.run(2, Counter { bug, owners, secrets }).await
}

fn set_count(cluster: &Cluster, count: &str) {
    cluster.edit::<ConfigMap>("owner", |owner| owner.data_mut().insert("count", count));
}

fn create_owner(cluster: &Cluster, count: usize) {
    cluster.create(parse::<ConfigMap>(&format!("{{metadata: {{name: owner}}, data: {{count: '{count}'}}}}")));
}

#[tokio::test(start_paused = true)]
async fn a_key_waits_for_its_own_writes_however_long_the_cache_lags() {
    for (bug, expected) in [(Bug::None, 2), (Bug::UntrackedWrites, 4)] {
        let cluster = Cluster::new();
        let _running = cluster.start(move |context| counter(context, bug));
        cluster.advance(1).await;
        cluster.freeze::<Secret>(true);
        create_owner(&cluster, 2);
        cluster.advance(7_200).await;
        assert_eq!(cluster.list::<Secret>().len(), expected);
        set_count(&cluster, "3");
        cluster.freeze::<Secret>(false);
        cluster.advance(1).await;
        assert_eq!(cluster.list::<Secret>().len(), 3);
    }
}

/// A worker on another thread can find such an object in the cache before the handler runs.
#[tokio::test(start_paused = true)]
async fn a_handler_that_is_behind_hears_of_an_object_that_came_and_went() {
    let (cluster, (heard, names)) = (Cluster::new(), std::sync::mpsc::channel());
    let _running = cluster.start(move |context| {
        let heard = heard.clone();
        async move {
            let mut controller = context.controller::<Key>("counter", "counter")?;
            let secrets = controller.watch::<Secret>(move |delta, _| heard.send(delta.key().to_string()).unwrap());
            let owners = controller.lister();
            controller.run(1, Counter { bug: Bug::None, owners, secrets }).await
        }
    });
    cluster.advance(1).await;
    cluster.create(Secret::named("default", "brief"));
    cluster.delete::<Secret>("brief");
    cluster.advance(1).await;
    assert_eq!(Vec::from_iter(names.try_iter()), ["default/brief"; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_delete_spares_a_new_object_under_the_same_name() {
    let cluster = Cluster::new();
    create_owner(&cluster, 1);
    let _running = cluster.start(|context| counter(context, Bug::None));
    cluster.advance(1).await;
    cluster.freeze::<Secret>(true);
    let name = cluster.list::<Secret>()[0].name().to_owned();
    cluster.delete::<Secret>(&name);
    cluster.create(Secret::named("default", &name));
    set_count(&cluster, "0");
    cluster.advance(1).await;
    assert_eq!(cluster.requests("DELETE").len(), 1);
    assert!(cluster.find::<Secret>(&name).is_some());
}

#[tokio::test(start_paused = true)]
async fn a_deleted_owner_that_is_still_cached_adopts_nothing() {
    let cluster = Cluster::new();
    create_owner(&cluster, 0);
    let _running = cluster.start(|context| counter(context, Bug::None));
    cluster.advance(1).await;
    cluster.freeze::<ConfigMap>(true);
    cluster.delete::<ConfigMap>("owner");
    cluster.create(Secret::named("default", "orphan"));
    cluster.advance(5).await;
    assert_eq!(cluster.get::<Secret>("orphan").controller(), None);
}

async fn secrets_ever_created(cluster: &Cluster, bug: Bug) -> usize {
    create_owner(cluster, 2);
    let _running = cluster.start(move |context| counter(context, bug));
    cluster.advance(10).await;
    cluster.history::<Secret>().iter().filter(|(_, is_deletion)| !is_deletion).count()
}

#[tokio::test(start_paused = true)]
async fn crashes_and_lost_responses_create_nothing_twice() {
    assert_eq!(crash_after_every_write(async |cluster| secrets_ever_created(cluster, Bug::None).await).await, 2);
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "with CrashAfter(1)")]
async fn the_harness_finds_a_controller_that_is_not_crash_safe() {
    crash_after_every_write(async |cluster| secrets_ever_created(cluster, Bug::CountsByMark).await).await;
}
