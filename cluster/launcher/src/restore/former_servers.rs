//! Removes the original cluster's apiservers from a restored store, before an apiserver first serves it.
//!
//! The original may still run, and it accepts the same certificates and tokens. Agents and pods that found its addresses in the
//! Service `kubernetes` would connect to it.

use std::time::Duration;

use fairlead_assembly::Component;
use fairlead_etcd_client::{kv, pb};

use crate::error::{During as _, Result, retry};
use crate::membership;
use crate::options::ServerOptions;
use crate::secrets::Secrets;
use crate::state::{DataDir, ServerState};

/// An empty file, from the restore until the removal.
const PENDING: &str = "restored";

/// Leaves only this server in its node's list, and marks the store for [`remove`].
pub(super) fn schedule_removal(data: &DataDir) -> Result<()> {
    data.write(PENDING, "")?;
    crate::server_list::reset(data)
}

/// The apiservers' entries, the Endpoints and the EndpointSlice. The apiserver creates all of them again.
pub(crate) fn deletions(prefix: &str) -> [pb::DeleteRangeRequest; 3] {
    let prefix = format!("/{}/", prefix.trim_matches('/'));
    [
        kv::delete_prefix(format!("{prefix}masterleases/")),
        kv::delete(format!("{prefix}services/endpoints/default/kubernetes")),
        kv::delete(format!("{prefix}endpointslices/default/kubernetes")),
    ]
}

/// Does nothing unless this is the first start after a restore. The store must serve, and the apiserver must not run.
pub(crate) async fn remove(
    data: &DataDir,
    state: &ServerState,
    secrets: &Secrets,
    options: &ServerOptions,
) -> Result<()> {
    if !data.has(PENDING)? {
        return Ok(());
    }
    let client = membership::connect(secrets, &[state.address])?;
    let prefix = options.extra(Component::Apiserver).value("etcd-prefix");
    retry("the store", Duration::MAX, async || {
        // With more members it is the previous store, which an interrupted restore has left in place.
        if membership::list(&client).await?.len() == 1 {
            for request in deletions(prefix.as_deref().unwrap_or("/registry")) {
                client.delete_range(request).await.during("remove the former servers from the Service kubernetes")?;
            }
        }
        Ok(())
    })
    .await?;
    data.remove(PENDING)
}
