//! Informers with a client and a reader each, and the question whether all of them know what is there.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use fairlead_chaos_tests::cluster::process::Plane;
use fairlead_client::cache::{Changes, Informer, InformerOptions};
use fairlead_client::rest::{Client, Config, Options};
use fairlead_task::SpawnBoxed as _;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::told::{State, Told};
use super::writer::{CONFIG_MAPS, NAMESPACE};

/// How long informers may need to know what is there: their pauses between attempts grow to half a minute, and a proof moves
/// a million objects.
const AGREED_WITHIN: Duration = Duration::from_secs(600);

/// See above.
pub(crate) struct Crowd {
    informers: Vec<Informer>,
    running: JoinSet<()>,
    readers: JoinSet<anyhow::Result<Told>>,
    /// What is there.
    live: watch::Sender<Arc<State>>,
    /// A word from each reader that knows it.
    agreed: mpsc::Receiver<()>,
    shutdown: CancellationToken,
}

impl Crowd {
    /// Starts so many.
    pub(crate) fn gather(plane: &Plane, count: usize) -> anyhow::Result<Crowd> {
        let (live, shutdown) = (watch::Sender::new(Arc::default()), CancellationToken::new());
        let (agree, agreed) = mpsc::channel(count);
        let (mut informers, mut running, mut readers) = (Vec::new(), JoinSet::new(), JoinSet::new());
        for number in 0..count {
            let config = Config::of_component(Some(plane.kubeconfig()), None)?;
            let client =
                Client::new(config, Options { user_agent: format!("informer-{number}"), ..Options::default() })?;
            let informer = Informer::new(client.api(&CONFIG_MAPS).within(NAMESPACE), InformerOptions::default());
            readers.spawn_boxed(read(informer.changes(None), live.subscribe(), agree.clone()));
            let (follower, shutdown) = (informer.clone(), shutdown.clone());
            running.spawn_boxed(async move { follower.run(shutdown).await });
            informers.push(informer);
        }
        Ok(Crowd { informers, running, readers, live, agreed, shutdown })
    }

    /// Waits until every reader was told of exactly this, and every informer keeps it.
    pub(crate) async fn agree(&mut self, live: State) -> anyhow::Result<()> {
        let live = Arc::new(live);
        self.live.send_replace(Arc::clone(&live));
        let all = async {
            for _ in 0..self.informers.len() {
                tokio::select! {
                    biased;
                    Some(ended) = self.readers.join_next() => {
                        ended??;
                        anyhow::bail!("a reader has ended");
                    }
                    agreed = self.agreed.recv() => agreed.context("all readers have ended")?,
                }
            }
            Ok::<_, anyhow::Error>(())
        };
        timeout(AGREED_WITHIN, all).await.context("some informer does not learn what is there")??;
        for informer in &self.informers {
            let objects = informer.lister().list();
            ensure!(State::of(objects.iter().map(|object| &**object))? == *live, "an informer keeps something else");
        }
        Ok(())
    }

    /// Ends all; how much they were told, and how many ends that were missed.
    pub(crate) async fn end(mut self) -> anyhow::Result<(usize, usize)> {
        self.shutdown.cancel();
        while let Some(ended) = self.running.join_next().await {
            ended?;
        }
        let (mut differences, mut missed_ends) = (0, 0);
        while let Some(told) = self.readers.join_next().await {
            let told = told??;
            differences += told.differences;
            missed_ends += told.missed_ends;
        }
        Ok((differences, missed_ends))
    }
}

async fn read(
    mut changes: Changes,
    mut live: watch::Receiver<Arc<State>>,
    agree: mpsc::Sender<()>,
) -> anyhow::Result<Told> {
    let mut told = Told::default();
    // Whether this state was agreed on already.
    let mut is_settled = true;
    loop {
        tokio::select! {
            biased;
            changed = live.changed() => {
                changed?;
                is_settled = false;
            }
            delta = changes.next() => match delta {
                Some(delta) => told.hear(&delta)?,
                None => return Ok(told),
            },
        }
        let knows = !is_settled && !told.state.differs(&live.borrow()) && told.state == **live.borrow();
        if knows {
            is_settled = true;
            agree.send(()).await?;
        }
    }
}
