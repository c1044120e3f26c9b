//! Gives cluster roles that are made of others (`aggregationRule`) the rules of these: `admin`, `edit` and `view` among them.
//!
//! Source: upstream `pkg/controller/clusterroleaggregation/clusterroleaggregation_controller.go`.

mod plan;

use fairlead_api::status::Reason;
use fairlead_client::cache::{Key, Lister, Processor};
use fairlead_client::rest::Client;

use crate::action::Action;
use crate::context::Context;
use crate::error::Error;
use crate::reconcile::{Next, Reconciler, work};
use crate::resources::CLUSTER_ROLES;
use plan::{is_aggregated, plan};

/// The manager of the rules.
const MANAGER: &str = "clusterrole-aggregation-controller";

struct Aggregator {
    client: Client,
    roles: Lister,
}

/// Runs until the end of the term.
///
/// # Errors
/// When it has panicked.
pub async fn run(context: Context) -> Result<(), Error> {
    let queue = context.queue::<Key>("ClusterRoleAggregator");
    let informer = context.informer(&CLUSTER_ROLES);
    if !context.synced([&informer]).await {
        return Ok(());
    }
    let roles = informer.lister();
    let mut handlers = Processor::default();
    let (changed, all) = (queue.clone(), roles.clone());
    // Any role may be a part of any other.
    handlers.add(informer.every_change(), move |_| {
        all.list().iter().filter(|role| is_aggregated(role)).for_each(|role| changed.add(Key::of(role)));
    });
    let reconciler = Aggregator { client: context.client(MANAGER)?, roles };
    work("ClusterRoleAggregator", (handlers, queue), 5, reconciler, context.shutdown.clone()).await
}

impl Reconciler for Aggregator {
    type Key = Key;

    async fn reconcile(&self, key: &Key) -> Result<Next, Error> {
        let Some(role) = self.roles.get(key) else { return Ok(Next::Done) };
        let planned = plan(&role, &self.roles.list()).map_err(Error::NotYet)?;
        let Some(plan::Rules { whole, applied }) = planned else { return Ok(Next::Done) };
        // Applied, so that whoever applies the role without rules does not take them away.
        match self.client.api(&CLUSTER_ROLES).apply(&applied, MANAGER, true).await {
            Err(error) if error.reason() == Some(Reason::UnsupportedMediaType) => {
                Action::Update(whole).perform(&self.client, &CLUSTER_ROLES).await?;
            }
            done => drop(done?),
        }
        Ok(Next::Done)
    }
}
