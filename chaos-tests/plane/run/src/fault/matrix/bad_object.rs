//! Stores an object that watches cannot deliver, deletes it, and resumes a watch from before it.

use std::time::Duration;

use fairlead_client::rest::{DeleteOptions, Resource, WatchOptions};
use fairlead_etcd_client::kv;
use fairlead_plane_history::{WATCH_PROBE, WIDGETS};
use fairlead_plane_workload::WIDGET_FIELDS;
use tokio::time::timeout;

use super::work::{Requester, widgets};
use crate::Error;
use crate::cluster::{UNDECODABLE_KEY, unlimited};
use crate::error::During as _;
use crate::fault::conversion::UNCONVERTIBLE;
use crate::fault::{Active, no_effect};

/// An apiserver may first wait for a conversion webhook to come back.
const WATCH_ENDS_WITHIN: Duration = Duration::from_secs(25);

/// The target is `namespaces` for bytes that cannot be decoded, or the Widgets for one that the webhook rejects.
pub(in crate::fault) async fn bad_object(active: &Active<'_>) -> Result<String, Error> {
    let cluster = active.cluster;
    let client = unlimited(cluster.client(WATCH_PROBE).await?)?;
    let before = cluster.revision().await?;
    let api = match active.target.as_str() {
        "namespaces" => {
            store_garbage(active).await?;
            client.api(&Resource::cluster("", "v1", "namespaces", "Namespace"))
        }
        WIDGETS => {
            store_unconvertible(active).await?;
            widgets(&client, WIDGET_FIELDS[1].0)
        }
        other => return Err(no_effect(format!("there is no bad object for {other}"))),
    };
    // The proxy records how it ends.
    let watch = async {
        let options = WatchOptions { after: before.to_string(), ..WatchOptions::default() };
        if let Ok(mut events) = api.watch(&options).await {
            while let Some(Ok(_)) = events.next().await {}
        }
    };
    timeout(WATCH_ENDS_WITHIN, watch).await.unwrap_or_default();
    Ok(format!("the object was stored after revision {before}, and deleted"))
}

async fn store_garbage(active: &Active<'_>) -> Result<(), Error> {
    let store = active.cluster.store_client();
    store.put(kv::put(UNDECODABLE_KEY, "garbage")).await.during("store garbage")?;
    active.stay(|| 1).await?;
    store.delete_range(kv::delete(UNDECODABLE_KEY)).await.map(drop).during("delete the garbage")
}

async fn store_unconvertible(active: &Active<'_>) -> Result<(), Error> {
    let requester = Requester::new(active.cluster, active.cluster.apiservers()[0].name()).await?;
    requester.create_widget(UNCONVERTIBLE).await?;
    let api = widgets(&requester.client, WIDGET_FIELDS[0].0);
    active.stay(|| 1).await?;
    match api.delete(UNCONVERTIBLE, &DeleteOptions::default()).await {
        // The workload deletes collections of Widgets.
        Err(error) if error.is_not_found() => Ok(()),
        deleted => deleted.map(drop).during("delete a Widget"),
    }
}
