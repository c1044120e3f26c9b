//! A CSI driver and its registrar for tests, on real Unix sockets. It writes a file where a real driver would mount.

use std::convert::Infallible;
use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex};

use fairlead_http::server::Listener;
use tokio::net::UnixListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use tonic::body::Body;

use crate::messages::*;

#[derive(Default)]
pub(crate) struct Log {
    /// The volume calls that succeeded.
    pub(crate) calls: Vec<&'static str>,
    pub(crate) stages: Vec<Stage>,
    pub(crate) publishes: Vec<Publish>,
    pub(crate) statuses: Vec<RegistrationStatus>,
    /// The call that fails.
    pub(crate) failing: &'static str,
    /// Whether unpublishing reports success and does nothing.
    pub(crate) is_lying: bool,
    /// Its topology, if not `r1`.
    pub(crate) rack: Option<&'static str>,
}

pub(crate) struct TestDriver {
    pub(crate) log: Arc<Mutex<Log>>,
    _servers: [AbortOnDropHandle<()>; 2],
}

async fn unary<Q, A>(
    request: http::Request<Body>,
    handle: impl Fn(Q) -> Result<A, Status> + Send,
) -> http::Response<Body>
where
    Q: prost::Message + Default + 'static,
    A: prost::Message + 'static,
{
    let service = tower::service_fn(move |request: tonic::Request<Q>| {
        std::future::ready(handle(request.into_inner()).map(tonic::Response::new))
    });
    tonic::server::Grpc::new(tonic_prost::ProstCodec::<A, Q>::default()).unary(service, request).await
}

async fn respond(plugin: PluginInfo, log: Arc<Mutex<Log>>, request: http::Request<Body>) -> http::Response<Body> {
    let perform = |call: &'static str, work: &dyn Fn(&mut Log)| {
        let mut log = log.lock().unwrap();
        if log.failing == call {
            return Err(Status::internal("the disk is busy"));
        }
        log.calls.push(call);
        work(&mut log);
        Ok(Empty {})
    };
    match request.uri().path() {
        "/pluginregistration.Registration/GetInfo" => unary(request, |_: Empty| Ok(plugin.clone())).await,
        "/pluginregistration.Registration/NotifyRegistrationStatus" => {
            let note = |status| {
                log.lock().unwrap().statuses.push(status);
                Ok(Empty {})
            };
            unary(request, note).await
        }
        "/csi.v1.Node/NodeGetInfo" => {
            let rack = log.lock().unwrap().rack.unwrap_or("r1");
            let accessible_topology = Some(Topology { segments: [("example.com/rack".into(), rack.into())].into() });
            let info = NodeInfo { node_id: "id-1".into(), max_volumes_per_node: 7, accessible_topology };
            unary(request, |_: Empty| Ok(info.clone())).await
        }
        "/csi.v1.Node/NodeGetCapabilities" => {
            let all =
                [STAGE_UNSTAGE_VOLUME, EXPAND_VOLUME].map(|value| NodeCapability { rpc: Some(Enumerated { value }) });
            unary(request, |_: Empty| Ok(NodeCapabilities { capabilities: all.to_vec() })).await
        }
        "/csi.v1.Node/NodeExpandVolume" => unary(request, |_: Expand| perform("expand", &|_| {})).await,
        "/csi.v1.Node/NodeStageVolume" => {
            let stage = |stage: Stage| {
                perform("stage", &|log| {
                    fs::write(Path::new(&stage.staging_target_path).join("data"), "").unwrap();
                    log.stages.push(stage.clone());
                })
            };
            unary(request, stage).await
        }
        "/csi.v1.Node/NodePublishVolume" => {
            let publish = |publish: Publish| {
                perform("publish", &|log| {
                    fs::create_dir_all(&publish.target_path).unwrap();
                    fs::write(Path::new(&publish.target_path).join("data"), "").unwrap();
                    log.publishes.push(publish.clone());
                })
            };
            unary(request, publish).await
        }
        method @ ("/csi.v1.Node/NodeUnpublishVolume" | "/csi.v1.Node/NodeUnstageVolume") => {
            let call = if method.contains("Unstage") { "unstage" } else { "unpublish" };
            let undo = |undo: Undo| {
                perform(call, &|log| {
                    if !log.is_lying {
                        drop(fs::remove_file(Path::new(&undo.path).join("data")));
                    }
                })
            };
            unary(request, undo).await
        }
        _ => Status::unimplemented("").into_http(),
    }
}

impl TestDriver {
    /// Its sockets are `file` in `root` and in the registry.
    pub(crate) fn start(root: &Path, file: &str, name: &str) -> TestDriver {
        let (log, endpoint) = (Arc::<Mutex<Log>>::default(), root.join(file));
        let plugin = PluginInfo {
            kind: "CSIPlugin".into(),
            name: name.into(),
            endpoint: endpoint.to_str().unwrap().into(),
            supported_versions: vec!["1.0.0".into()],
        };
        fs::create_dir_all(root.join("plugins_registry")).unwrap();
        let servers = [endpoint, root.join("plugins_registry").join(file)].map(|path| {
            let (plugin, log) = (plugin.clone(), log.clone());
            let service = tower::service_fn(move |request: http::Request<_>| {
                let response = respond(plugin.clone(), log.clone(), request.map(Body::new));
                async move { Ok::<_, Infallible>(response.await) }
            });
            let listener = Listener::Unix(UnixListener::bind(path).unwrap());
            AbortOnDropHandle::new(fairlead_task::spawn(listener.serve(service, &CancellationToken::new())))
        });
        TestDriver { log, _servers: servers }
    }

    /// The calls since the last time.
    pub(crate) fn calls(&self) -> Vec<&'static str> {
        std::mem::take(&mut self.log.lock().unwrap().calls)
    }
}
