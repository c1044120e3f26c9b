//! What a starting server writes to the API: its settings, and the objects through which machines join.
//!
//! A write may call an admission webhook whose pods are waiting for this server. So the start waits for these writes only
//! briefly, and they are repeated in the background. Every other step of a start only reads.

use std::time::Duration;

use fairlead_client::rest::Client;
use futures::future::{FutureExt as _, LocalBoxFuture, Shared as SharedFuture};
use tokio::time::timeout;

use crate::config::shared::Shared;
use crate::error::{Result, retry};
use crate::objects;
use crate::secrets::Secrets;

const WAIT_MAX: Duration = Duration::from_secs(3);
/// Without `cluster-info` the cluster is almost certainly new, and has no webhook.
const FIRST_WAIT_MAX: Duration = Duration::from_secs(30);

pub(crate) struct Publication<'a> {
    is_first: bool,
    /// Whether the settings are published, or will be before the objects. Otherwise the caller tries again.
    pub(crate) covers_settings: bool,
    writes: SharedFuture<LocalBoxFuture<'a, Result<()>>>,
}

impl<'a> Publication<'a> {
    /// Waits for the apiserver, and for a limited time for the writes. `url` is this server's.
    pub(crate) async fn begin(
        admin: &'a Client,
        secrets: &'a Secrets,
        own: &'a Shared,
        (name, url): (&'a str, &'a str),
    ) -> Result<Publication<'a>> {
        let is_first =
            !retry("the apiserver", Duration::MAX, async || objects::has_own_info(admin, secrets).await).await?;
        let covers_settings =
            secrets.is_hub || is_first || matches!(timeout(WAIT_MAX, own.publish(admin, name)).await, Ok(Ok(())));
        let writes = async move {
            // A new cluster has its settings before a machine can join.
            if is_first && !secrets.is_hub {
                retry("the cluster's settings", Duration::MAX, async || own.publish(admin, name).await).await?;
            }
            let publish = async || objects::publish(admin, secrets, url).await;
            retry("the objects through which machines join", Duration::MAX, publish).await
        };
        let writes = writes.boxed_local().shared();
        timeout(if is_first { FIRST_WAIT_MAX } else { WAIT_MAX }, writes.clone()).await.unwrap_or(Ok(()))?;
        Ok(Publication { is_first, covers_settings, writes })
    }

    /// Completes the writes.
    pub(crate) async fn finish(&self) -> Result<()> {
        self.writes.clone().await
    }

    /// Returns once the cluster has `cluster-info`.
    pub(crate) async fn wait_until_joinable(&self) -> Result<()> {
        if self.is_first { self.finish().await } else { Ok(()) }
    }
}
