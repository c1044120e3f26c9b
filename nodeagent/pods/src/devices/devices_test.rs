//! A node against a device plugin on real sockets.

use std::convert::Infallible;

use fairlead_http::server::Listener;
use fairlead_typed::core_v1::Pod;
use tonic::body::Body;
use tonic::server::Grpc;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;
use tower::service_fn;

use super::messages::*;
use super::*;
use crate::testing::TestNode;

const RESOURCE: &str = "example.com/card";

async fn until(condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(120), wait).await.expect("the condition comes true");
}

/// A request without containers, as for the options, gets an empty response.
async fn respond(request: http::Request<Body>) -> Result<http::Response<Body>, Infallible> {
    let list = service_fn(|_: Request<()>| async {
        let devices = [("a", "Healthy"), ("b", "Unhealthy"), ("c", "Healthy")]
            .map(|(id, health)| Device { id: id.into(), health: health.into() });
        Ok::<_, Status>(Response::new(
            futures::stream::iter([Ok(DeviceList { devices: devices.into() })]).chain(futures::stream::pending()),
        ))
    });
    let allocate = service_fn(|request: Request<IdsByContainer>| async move {
        let access = |Ids { ids }| Access { envs: [("CARDS".into(), ids.concat())].into(), ..Access::default() };
        Ok::<_, Status>(Response::new(AllocateResponse {
            containers: request.into_inner().containers.into_iter().map(access).collect(),
        }))
    });
    Ok(match request.uri().path().ends_with("ListAndWatch") {
        true => Grpc::new(ProstCodec::default()).server_streaming(list, request).await,
        false => Grpc::new(ProstCodec::default()).unary(allocate, request).await,
    })
}

async fn start_plugin(node: &TestNode) {
    let [agent, own] = ["kubelet.sock", "card.sock"].map(|name| node.settings.root_dir.join(DIRECTORY).join(name));
    until(|| agent.exists() && !own.exists()).await;
    let service = service_fn(|request: http::Request<_>| respond(request.map(Body::new)));
    fairlead_task::spawn(Listener::Unix(UnixListener::bind(own).unwrap()).serve(service, &CancellationToken::new()));
    for (name, is_valid) in [("cpu", false), (RESOURCE, true)] {
        let request =
            RegisterRequest { version: "v1beta1".into(), endpoint: "card.sock".into(), resource_name: name.into() };
        let result =
            plugin::call::<()>(&plugin::channel(agent.clone()), "/v1beta1.Registration/Register", request).await;
        assert_eq!(result.is_ok(), is_valid, "{result:?}");
    }
    until(|| node.manager.device_counts() == [(RESOURCE.into(), [3, 2])].into()).await;
}

async fn cards(node: &TestNode, pod: &str) -> String {
    until(|| node.runtime.running(pod, "c").is_some()).await;
    String::from_utf8(node.config(pod, "c").envs.into_iter().find(|it| it.key == "CARDS").unwrap().value).unwrap()
}

#[tokio::test]
async fn a_device_has_one_pod_at_a_time_across_restarts() {
    let mut node = TestNode::with(|_| {});
    let fields = format!("image: i, resources: {{limits: {{{RESOURCE}: '1'}}}}");
    let spec = format!("initContainers: [{{name: i, {fields}}}], containers: [{{name: c, {fields}}}]");
    start_plugin(&node).await;
    node.run("first", &spec).await;
    assert_eq!(cards(&node, "first").await, "a");
    node.stop().await;
    node.start();
    assert_eq!(node.manager.device_counts()[RESOURCE], [0, 0]);
    start_plugin(&node).await;
    node.run("second", &spec).await;
    assert_eq!(cards(&node, "second").await, "c");
    node.run("third", &spec).await;
    until(|| node.cluster.events().iter().any(|event| event.contains("0 are healthy and free"))).await;
    node.cluster.delete::<Pod>("first");
    assert_eq!(cards(&node, "third").await, "a");
}
