//! Calls with or without a token, over gRPC and through the gateway, and the users that most tests start with.

use std::io::{Read, Write};

use bytes::{Buf, BufMut, Bytes};
use fairlead_chaos_tests::cluster::process::{Cluster, Config, Target};
use fairlead_test_support::wait::PATIENCE;
use futures::StreamExt;
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder, Streaming};
use tonic::transport::{Channel, Endpoint};

use super::message::{Message, fields, grant_permission, grant_role, message, name, password};
use crate::node::Node;

pub(super) const ROOT_PASSWORD: &str = "correct-horse-of-root";
pub(super) const USER_PASSWORD: &str = "battery-staple-of-alice";

pub(super) const OK: &str = "OK";
/// A stream that ends with neither a response nor an error.
pub(super) const ENDED: &str = "no response";
pub(super) const NO_USER: &str = "InvalidArgument: etcdserver: user name is empty";
pub(super) const BAD_TOKEN: &str = "Unauthenticated: etcdserver: invalid auth token";
pub(super) const DENIED: &str = "PermissionDenied: etcdserver: permission denied";
pub(super) const OLD_REVISION: &str = "InvalidArgument: etcdserver: revision of auth store is old";
pub(super) const AUTH_FAILED: &str = "InvalidArgument: etcdserver: authentication failed, invalid user ID or password";

/// Starts members of ours or of etcd, with cheap password hashes.
pub(super) async fn start(target: Target, members: usize, args: &[&str]) -> Cluster {
    let args = args.iter().chain(&["--bcrypt-cost=4"]).map(|arg| (*arg).to_owned()).collect();
    let config = Config { members, args, ready_within: PATIENCE, ..Config::new(target) };
    Cluster::start(config).await.unwrap()
}

/// Whether the etcd at hand is of the 3.4 series.
pub(super) fn etcd_is_3_4() -> bool {
    let output = std::process::Command::new(Target::etcd().unwrap().program()).arg("--version").output().unwrap();
    output.stdout.starts_with(b"etcd Version: 3.4.")
}

/// `Service/Method` as a path.
pub(super) fn path(method: &str) -> String {
    let package = match method.split('/').next().unwrap() {
        "Lock" => "v3lockpb",
        "Election" => "v3electionpb",
        "Usage" => "fairlead.usage.v1",
        "Health" => "grpc.health.v1",
        _ => "etcdserverpb",
    };
    format!("/{package}.{method}")
}

/// A connection to one member, and the token that its calls carry.
#[derive(Clone)]
pub(super) struct Session {
    port: u16,
    channel: Channel,
    pub(super) token: Option<String>,
}

impl Session {
    pub(super) fn new(url: &str) -> Session {
        let channel = Endpoint::from_shared(url.to_owned()).unwrap().connect_lazy();
        Session { port: url.rsplit(':').next().unwrap().parse().unwrap(), channel, token: None }
    }

    pub(super) fn of(node: &Node) -> Session {
        Session::new(&format!("http://127.0.0.1:{}", node.client_port))
    }

    pub(super) fn with_token(&self, token: &str) -> Session {
        Session { token: Some(token.to_owned()), ..self.clone() }
    }

    /// The same token on a new connection to `url`.
    pub(super) fn at(&self, url: &str) -> Session {
        Session { token: self.token.clone(), ..Session::new(url) }
    }

    /// Sends `requests` and leaves the stream open.
    pub(super) async fn stream(&self, method: &str, requests: &[Message]) -> Result<Streaming<Bytes>, Status> {
        self.stream_until(method, requests, std::future::pending::<()>()).await
    }

    async fn stream_until(
        &self,
        method: &str,
        requests: &[Message],
        end: impl Future<Output: Send> + Send + 'static,
    ) -> Result<Streaming<Bytes>, Status> {
        let requests: Vec<_> = requests.iter().map(|request| request.protobuf.clone()).collect();
        let stays_open = usize::from(matches!(method, "Watch/Watch" | "Lease/LeaseKeepAlive"));
        let rest = futures::stream::pending().take(stays_open).take_until(async { drop(end.await) });
        let mut request = tonic::Request::new(futures::stream::iter(requests).chain(rest));
        request.set_timeout(PATIENCE);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.parse().unwrap());
        }
        let mut grpc = tonic::client::Grpc::new(self.channel.clone());
        grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(grpc.streaming(request, path(method).parse().unwrap(), Raw).await?.into_inner())
    }

    /// The first response, or the code and message of the error.
    pub(super) async fn call(&self, method: &str, request: Message) -> Result<Bytes, String> {
        // Only a stream whose requests have ended is cancelled. h2 closes a connection that gets many frames for nobody.
        let (_calling, ended) = tokio::sync::oneshot::channel::<()>();
        let first = async { self.stream_until(method, &[request], ended).await?.message().await };
        match first.await {
            Ok(response) => response.ok_or_else(|| ENDED.to_owned()),
            Err(status) => Err(format!("{:?}: {}", status.code(), status.message())),
        }
    }

    /// [`OK`], the error, or the reason why a watch was not created.
    pub(super) async fn outcome(&self, method: &str, request: Message) -> String {
        match self.call(method, request).await {
            Ok(response) if method == "Watch/Watch" => fields(&response, 6)
                .first()
                .map_or(OK.to_owned(), |reason| String::from_utf8_lossy(reason).into_owned()),
            Ok(_) => OK.to_owned(),
            Err(error) => error,
        }
    }

    pub(super) async fn must(&self, method: &str, request: Message) -> Bytes {
        self.call(method, request).await.unwrap_or_else(|error| panic!("{method}: {error}"))
    }

    pub(super) async fn login(&self, user: &str, secret: &str) -> Session {
        let response = Session { token: None, ..self.clone() }.must("Auth/Authenticate", password(user, secret)).await;
        self.with_token(str::from_utf8(fields(&response, 2)[0]).unwrap())
    }

    /// Adds `root`, and `alice` with the role `app`, which reads and writes the prefix `app/`; enables auth.
    pub(super) async fn enable(&self) {
        self.must("Auth/UserAdd", password("root", ROOT_PASSWORD)).await;
        self.must("Auth/UserGrantRole", grant_role("root", "root")).await;
        self.must("Auth/UserAdd", password("alice", USER_PASSWORD)).await;
        self.must("Auth/RoleAdd", name("app")).await;
        self.must("Auth/RoleGrantPermission", grant_permission("app", 2, "app/", "app0")).await;
        self.must("Auth/UserGrantRole", grant_role("alice", "app")).await;
        self.must("Auth/AuthEnable", message()).await;
    }

    pub(super) async fn root(&self) -> Session {
        self.login("root", ROOT_PASSWORD).await
    }

    pub(super) async fn alice(&self) -> Session {
        self.login("alice", USER_PASSWORD).await
    }

    /// The status of an HTTP request, and its body up to the end of the first message of a stream.
    pub(super) fn http(&self, method: &str, path: &str, body: &str) -> (u16, String) {
        let mut socket = crate::wire::connect(self.port);
        let token = self.token.as_ref().map(|token| format!("authorization: {token}\r\n")).unwrap_or_default();
        let head = format!("{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{token}");
        socket.write_all(format!("{head}content-length: {}\r\n\r\n{body}", body.len()).as_bytes()).unwrap();
        let (mut response, mut buffer) = (String::new(), [0; 4096]);
        while !response.contains("}\n") {
            match socket.read(&mut buffer).unwrap_or_else(|error| panic!("{method} {path}: {error}")) {
                0 => break,
                read => response += &String::from_utf8_lossy(&buffer[..read]),
            }
        }
        (response[9..12].parse().unwrap(), response.split_once("\r\n\r\n").unwrap().1.to_owned())
    }
}

/// Passes encoded messages through.
struct Raw;

impl Codec for Raw {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Raw;
    type Decoder = Raw;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, item: Vec<u8>, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put_slice(&item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, bytes: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(bytes.copy_to_bytes(bytes.remaining())))
    }
}
