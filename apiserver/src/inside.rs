//! `/debug/…`: what the process holds just now, for whoever looks for a fault.
//!
//! ```text
//! /debug/caches     {"caches":[{"group":"apps","resource":"deployments","revision":"714","objects":3,"hash":"5e0c…"},…]}
//! /debug/api_priority_and_fairness/dump_{priority_levels,queues,requests}     who waits for a seat, as tables
//! ```
//! Caches of two apiservers that show the same revision must show the same hash, whatever they have been through.
//! Promises: says nothing of what objects hold. As upstream, these paths are in no list, and no default role allows them but
//! that of masters.
//! Does not: profile the process.

use std::sync::Arc;

use axum::body::Body;
use http::Response;
use serde_json::json;

use crate::cacher::Digest;
use crate::flow_control::Admission;
use crate::handler::typed_response;
use crate::registry::Stores;
use crate::request::parameter;

/// See above.
#[derive(Debug)]
pub(crate) struct Inside {
    /// Whose caches are told of.
    pub stores: Arc<Stores>,
    /// Where requests wait.
    pub admission: Admission,
}

impl Inside {
    /// The answer to a GET, if the path is one of ours.
    pub(crate) async fn serve(&self, path: &str, query: &str) -> Option<Response<Body>> {
        let path = path.strip_prefix("/debug/")?;
        if path == "caches" {
            return Some(typed_response("application/json", self.caches().await));
        }
        let (Some(("api_priority_and_fairness", name)), Admission::Fair(control)) =
            (path.split_once('/'), &self.admission)
        else {
            return None;
        };
        let has_details = parameter(query, "includeRequestDetails").is_some_and(|value| !value.is_empty());
        Some(typed_response("text/plain; charset=utf-8", control.dump(name, has_details)?))
    }

    /// What is still being read for the first time is left out.
    async fn caches(&self) -> String {
        let mut caches = Vec::new();
        for (name, cacher) in self.stores.caches().into_iter().filter(|(_, cacher)| cacher.is_ready()) {
            let Digest { revision, objects, hash } = cacher.digest();
            let (revision, hash) = (revision.to_string(), format!("{hash:016x}"));
            caches.push(json!({
                "group": name.group, "resource": name.resource, "revision": revision, "objects": objects, "hash": hash,
            }));
            // A digest looks at all keys: others have their turn in between.
            tokio::task::yield_now().await;
        }
        format!("{}\n", json!({ "caches": caches }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoints::testing::Server;
    use crate::flow_control::InFlight;

    const MAPS: &str = "/api/v1/namespaces/default/configmaps";

    /// What is told of an apiserver's ConfigMaps, once its cache is up to date.
    async fn maps(server: &Server) -> serde_json::Value {
        server.send(&format!("GET {MAPS}"), &[], "").await;
        let admission = Admission::Counted(Arc::new(InFlight::new(0, 0)));
        let inside = Inside { stores: Arc::clone(&server.stores), admission };
        let body = inside.serve("/debug/caches", "").await.unwrap().into_body();
        let told = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        let told: serde_json::Value = serde_json::from_slice(&told).unwrap();
        told["caches"].as_array().unwrap().iter().find(|cache| cache["resource"] == "configmaps").unwrap().clone()
    }

    #[tokio::test(start_paused = true)]
    async fn caches_of_two_apiservers_show_the_same_hash_at_the_same_revision() {
        let server = Server::new();
        for name in ["a", "b"] {
            server.yaml(&format!("POST {MAPS}"), &format!("{{metadata: {{name: {name}}}}}")).await;
        }
        let (ours, theirs) = (maps(&server).await, maps(&Server::on(&server)).await);
        assert_eq!((&ours["revision"], &ours["objects"]), (&"3".into(), &2.into()));
        assert_eq!(ours, theirs, "one has heard of each change, the other has listed them");
        server.send(&format!("DELETE {MAPS}/a"), &[], "").await;
        assert_ne!(maps(&server).await["hash"], ours["hash"]);
    }
}
