//! Changes of an APIService's backend.

use std::future::ready;

use anyhow::{Result, ensure};
use fairlead_apiserver_base::remote::mock::{self, Call, Mock};
use serde_json::json;

use super::server::{Apiserver, Files};
use super::{race, rounds, until};

const API_SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
const VERSION: &str = "/apis/example.com/v1";

/// A server whose one resource has this name. It answers every path with its discovery document.
async fn backend(files: &Files, resource: &str) -> Mock {
    let resources =
        json!([{"name": resource, "singularName": "", "kind": "Thing", "namespaced": false, "verbs": ["get"]}]);
    let list = json!({"apiVersion": "v1", "kind": "APIResourceList", "groupVersion": "example.com/v1", "resources": resources});
    Mock::https(&files.ca, move |_: Call| ready(mock::json(&list))).await
}

#[tokio::test]
async fn an_api_service_stays_routed_and_discoverable_while_its_backend_changes() -> Result<()> {
    let (files, names) = (Files::new()?, ["evens", "odds"]);
    let server = Apiserver::start(&files, "").await?;
    let backends = [backend(&files, names[0]).await, backend(&files, names[1]).await];
    let service = json!({"metadata": {"name": "mock"}, "spec": {"type": "ExternalName", "externalName": "127.0.0.1"}});
    server.create("/api/v1/namespaces/default/services", &service).await?;
    let spec = json!({
        "group": "example.com", "version": "v1", "groupPriorityMinimum": 2000, "versionPriority": 10,
        "service": {"namespace": "default", "name": "mock", "port": backends[0].port}, "caBundle": files.ca_bundle(),
    });
    server.create(API_SERVICES, &json!({"metadata": {"name": "v1.example.com"}, "spec": spec})).await?;
    for path in [VERSION, "/apis/example.com"] {
        until(path, async || Ok(server.get(path).await?.code == 200)).await?;
    }
    let request =
        async |client: usize| server.get([VERSION, "/apis/example.com"][client % 2]).await?.require(&[200]).map(drop);
    let changes = async {
        for round in 1..=rounds(20) {
            let (name, port) = (names[round % 2], backends[round % 2].port);
            server
                .patch(&format!("{API_SERVICES}/v1.example.com"), &json!({"spec": {"service": {"port": port}}}))
                .await?;
            let is_routed = async || anyhow::Ok(server.get(VERSION).await?.require(&[200])?.text.contains(name));
            until(name, async || is_routed().await).await?;
            ensure!(is_routed().await?, "the route went back to the earlier backend");
        }
        anyhow::Ok(())
    };
    race(request, changes).await
}
