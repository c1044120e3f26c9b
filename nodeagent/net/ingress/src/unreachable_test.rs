//! Requests that wait on a pooled connection to an endpoint whose machine has died.

use std::net::Ipv4Addr;
use std::time::Duration;

use fairlead_client::typed::resource;
use fairlead_services::Unreachable;
use fairlead_typed::core_v1::Service;
use fairlead_typed::networking_v1::Ingress;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinHandle;

use crate::fixture_test::{Backend, Cluster, Proxy, unused_loopback};

const OK: &[u8] = b"HTTP/1.1 200 OK\r\nx-backend: first\r\ncontent-length: 0\r\n\r\n";

/// A Service whose only endpoint is played by the test.
struct Scene {
    cluster: Cluster,
    proxy: Proxy,
    ip: Ipv4Addr,
    listener: TcpListener,
}

async fn read_head(stream: &mut TcpStream) {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
}

impl Scene {
    fn new() -> Scene {
        let (cluster, ip, socket) = (Cluster::new(), unused_loopback(), TcpSocket::new_v4().unwrap());
        socket.bind((ip, 0).into()).unwrap();
        let listener = socket.listen(0).unwrap();
        cluster.put(&resource::<Service>(), "web", "", "spec: {ports: [{name: http, port: 80}]}");
        cluster.endpoint("first", "web", listener.local_addr().unwrap(), "");
        let spec = "spec: {ingressClassName: fairlead, defaultBackend: {service: {name: web, port: {number: 80}}}}";
        cluster.put(&resource::<Ingress>(), "web", "", spec);
        Scene { proxy: cluster.start("n1", |_| {}), cluster, ip, listener }
    }

    async fn request(&self, line: &'static str) -> JoinHandle<String> {
        let mut client = self.proxy.http().await;
        fairlead_task::spawn(async move { client.source(line).await })
    }

    /// A request that has arrived on a connection from the pool, and gets no response.
    async fn stuck(&self, line: &'static str) -> (JoinHandle<String>, TcpStream) {
        let (first, (mut stream, _)) = (self.request("shop/").await, self.listener.accept().await.unwrap());
        read_head(&mut stream).await;
        stream.write_all(OK).await.unwrap();
        assert_eq!(first.await.unwrap(), "first");
        let second = self.request(line).await;
        read_head(&mut stream).await;
        (second, stream)
    }

    async fn add_other(&self) -> Backend {
        let other = Backend::start("other").await;
        self.cluster.endpoint("other", "web", other.address, "");
        other
    }

    fn cut_off(&self) {
        self.proxy.unreachable.send_replace(Unreachable::from_iter(Some(self.ip..=self.ip)));
    }
}

#[tokio::test]
async fn a_request_leaves_an_unreachable_endpoint_if_it_can_be_repeated_and_else_waits_while_that_serves() {
    let scene = Scene::new();
    let ((get, _one), (post, mut paused)) = (scene.stuck("shop/").await, scene.stuck("POST shop/").await);
    let (doomed, _three) = scene.stuck("POST shop/").await;
    let _other = scene.add_other().await;
    scene.cut_off();
    assert_eq!(get.await.unwrap(), "other");
    for _ in 0..4 {
        assert_eq!(scene.request("POST shop/").await.await.unwrap(), "other");
    }
    paused.write_all(OK).await.unwrap();
    assert_eq!(post.await.unwrap(), "first");
    scene.cluster.endpoint("first", "web", scene.listener.local_addr().unwrap(), "ready: false");
    assert_eq!(doomed.await.unwrap(), "502");
}

#[tokio::test]
async fn the_only_endpoint_keeps_its_requests_although_it_is_unreachable() {
    let scene = Scene::new();
    let (post, mut stream) = scene.stuck("POST shop/").await;
    scene.cut_off();
    tokio::time::sleep(Duration::from_millis(200)).await;
    stream.write_all(OK).await.unwrap();
    assert_eq!(post.await.unwrap(), "first");
}

#[tokio::test]
async fn a_request_leaves_a_removed_endpoint_only_if_that_is_silent() {
    let run = async |is_silent: bool| {
        let scene = Scene::new();
        let (address, (get, mut stream)) = (scene.listener.local_addr().unwrap(), scene.stuck("shop/").await);
        // With its queue full, the kernel ignores further connections.
        let _queued = TcpStream::connect(address).await.unwrap();
        let _other = scene.add_other().await;
        scene.cluster.endpoint("first", "web", address, "ready: false");
        if !is_silent {
            drop(scene.listener);
            tokio::time::sleep(Duration::from_secs(3)).await;
            stream.write_all(OK).await.unwrap();
        }
        get.await.unwrap()
    };
    assert_eq!(tokio::join!(run(true), run(false)), ("other".to_owned(), "first".to_owned()));
}

#[tokio::test]
async fn an_endpoint_that_ignores_connections_gives_the_ingress_an_event() {
    let scene = Scene::new();
    // With its queue full, the kernel ignores further connections.
    let _queued = TcpStream::connect(scene.listener.local_addr().unwrap()).await.unwrap();
    assert_eq!(scene.request("shop/").await.await.unwrap(), "502");
    scene.cluster.event("SilentEndpoint: Service shop/web: an endpoint of port 80 ignores connections").await;
}
