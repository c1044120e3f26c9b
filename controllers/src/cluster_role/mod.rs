//! Gives cluster roles that are made of others (`aggregationRule`) the rules of these: `admin`, `edit` and `view` among them.
//!
//! Source: upstream `pkg/controller/clusterroleaggregation/clusterroleaggregation_controller.go`.

mod plan;

use fairlead_api::status::Reason;
use fairlead_client::cache::{Key, Lister};
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_typed::rbac_v1::ClusterRole;

use crate::resources::CLUSTER_ROLES;
use plan::{is_aggregated, plan};

/// The manager of the rules.
const MANAGER: &str = "clusterrole-aggregation-controller";

struct Aggregator {
    roles: Lister,
}

/// Runs until the end of the term.
///
/// # Errors
/// When it has panicked.
pub(crate) async fn run(context: Context) -> Result<(), Error> {
    let mut controller = context.controller("ClusterRoleAggregator", MANAGER)?;
    let roles = context.untyped_informer(&CLUSTER_ROLES).lister();
    let all = roles.clone();
    // Any role may be a part of any other.
    controller.watch::<ClusterRole>(move |_, queue| {
        all.list().iter().filter(|role| is_aggregated(role)).for_each(|role| queue.add(Key::of(role)));
    });
    controller.run(5, Aggregator { roles }).await
}

impl Reconciler for Aggregator {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(role) = self.roles.get(key) else { return Ok(Next::Done) };
        let planned = plan(&role, &self.roles.list()).map_err(Error::Other)?;
        let Some(plan::Rules { whole, applied }) = planned else { return Ok(Next::Done) };
        let api = writer.client().api(&CLUSTER_ROLES);
        // Applied, so that whoever applies the role without rules does not take them away.
        match api.apply(&applied, MANAGER, true).await {
            Err(error) if error.reason() == Some(Reason::UnsupportedMediaType) => {
                api.update(&whole).await?;
            }
            done => drop(done?),
        }
        Ok(Next::Done)
    }
}
