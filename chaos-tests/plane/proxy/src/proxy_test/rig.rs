//! A proxy between a plain HTTP client and two scripted apiservers.

use std::convert::Infallible;
use std::io::Write as _;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use fairlead_api::body::{self, Form};
use fairlead_http::server::{Handler, Server};
use fairlead_http::{Body, client, tls};
use fairlead_plane_history::{Event, Header, History, Recorder, WatchStep};
use fairlead_tls::client::{Identity, Trust, client_config};
use fairlead_tls::{Certificate, ClientVerifier, PrivateKey, pem};
use http::{Request, Response};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use rustls::pki_types::ServerName;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex as AsyncMutex, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use crate::frames::{self, Frames};
use crate::{EventType, Listener, Proxy, decode, record};

pub(super) const MAPS: &str = "/api/v1/namespaces/a/configmaps";

type Feed = mpsc::Sender<Result<Frame<Bytes>, Infallible>>;

pub(super) fn config_map(rv: u64) -> String {
    format!(r#"{{"apiVersion":"v1","kind":"ConfigMap","metadata":{{"name":"m","uid":"u","resourceVersion":"{rv}"}}}}"#)
}

pub(super) fn encoded(json: &str, form: Form) -> Vec<u8> {
    body::encode(&decode(json.as_bytes()).unwrap(), form).unwrap()
}

fn identity(name: &str) -> Identity {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut parameters = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    parameters.distinguished_name.push(rcgen::DnType::CommonName, name);
    Identity { certificate: parameters.self_signed(&key).unwrap().pem().into(), key: key.serialize_pem().into() }
}

/// What the apiservers have received, as `server user METHOD target`, and the feed of the last watch.
#[derive(Default)]
struct Seen {
    requests: Mutex<Vec<String>>,
    feed: Mutex<Option<Feed>>,
}

/// Watches are fed by the test, lists without a selector are compressed, and any other request is echoed.
async fn respond(seen: &Seen, caller: &str, request: Request<Incoming>) -> Response<BoxBody<Bytes, Infallible>> {
    let (parts, sent) = request.into_parts();
    let target = parts.uri.path_and_query().unwrap().as_str();
    seen.requests.lock().unwrap().push(format!("{caller} {} {target}", parts.method));
    let protobuf = parts.headers.get("accept").is_some_and(|accept| accept == Form::Protobuf.media_type());
    let form = if protobuf { Form::Protobuf } else { Form::Json };
    let response = Response::builder().header("content-type", form.media_type());
    if target.contains("watch=1") {
        let (feed, body) = mpsc::channel(16);
        *seen.feed.lock().unwrap() = Some(feed);
        return response.body(StreamBody::new(ReceiverStream::new(body)).boxed()).unwrap();
    }
    if parts.method == "GET" && parts.uri.path() == MAPS {
        let kind = r#""apiVersion":"meta.k8s.io/v1","kind":"PartialObjectMetadataList""#;
        let list = format!(r#"{{{kind},"metadata":{{"resourceVersion":"9"}},"items":[{}]}}"#, config_map(8));
        if target.contains("fieldSelector") {
            return response.body(Full::from(list).boxed()).unwrap();
        }
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(&encoded(&list, form)).unwrap();
        return response.header("content-encoding", "gzip").body(Full::from(gzip.finish().unwrap()).boxed()).unwrap();
    }
    response.body(Full::new(sent.collect().await.unwrap().to_bytes()).boxed()).unwrap()
}

async fn apiserver(name: &'static str, serving: &Identity, seen: Arc<Seen>) -> SocketAddr {
    let key = PrivateKey::from_pem(&serving.key).unwrap();
    let pair = fairlead_tls::certified_key(pem::certificates(&serving.certificate), &key).unwrap();
    let mut config = rustls::ServerConfig::builder_with_provider(Arc::new(fairlead_tls::provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(Arc::new(ClientVerifier::unverified(vec![vec![0x30, 0].into()])))
        .with_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(pair)));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let config = Arc::new(config);
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    fairlead_task::spawn(async move {
        while let Ok((tcp, _)) = socket.accept().await {
            let (config, seen) = (config.clone(), seen.clone());
            fairlead_task::spawn(async move {
                let Ok((stream, session)) = tls::accept(config, Box::new(tcp)).await else { return };
                let leaf = session.peer_certificates.first().map(|leaf| Certificate::from_der(leaf).unwrap());
                let caller = format!("{name} {}", leaf.as_ref().map_or("anonymous", Certificate::common_name));
                let service = Handler::new(move |request| {
                    let (seen, caller) = (seen.clone(), caller.clone());
                    async move { Ok::<_, Infallible>(respond(&seen, &caller, request).await) }
                });
                drop(Server::default().serve(stream, service).await);
            });
        }
    });
    address
}

#[derive(Clone, Default)]
struct Buffer(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

pub(super) struct Rig {
    pub(super) proxy: Proxy,
    pub(super) backends: Vec<SocketAddr>,
    address: SocketAddr,
    ca: Vec<u8>,
    user: Identity,
    seen: Arc<Seen>,
    history: Buffer,
}

impl Rig {
    /// The client `user` is routed to `one`; there is also `two`.
    pub(super) async fn start() -> Rig {
        let (serving, user, seen, history) =
            (identity("server"), identity("user"), Arc::<Seen>::default(), Buffer::default());
        let proxy = Proxy::new(Arc::new(Recorder::new(history.clone(), &Header::new("test", 0), || 0).unwrap()));
        let mut servers = Vec::new();
        for name in ["one", "two"] {
            let address = apiserver(name, &serving, seen.clone()).await;
            proxy.set_backend(name, address);
            servers.push(address);
        }
        let (ca, backends) = (serving.certificate.clone(), vec!["one".to_owned()]);
        let listener =
            Listener { client: "user".into(), serving, ca: ca.clone(), identity: Some(user.clone()), backends };
        let address = proxy.listen(listener).await.unwrap();
        Rig { proxy, backends: servers, address, ca, user, seen, history }
    }

    pub(super) async fn client(&self) -> Client {
        self.connect(b"h2", Some(&self.user)).await.unwrap()
    }

    pub(super) fn identities(&self) -> [Option<Identity>; 3] {
        [Some(self.user.clone()), Some(identity("user")), None]
    }

    pub(super) async fn connect(&self, protocol: &[u8], identity: Option<&Identity>) -> std::io::Result<Client> {
        let config = client_config(Trust::Authorities(&self.ca), identity, &[protocol]).unwrap();
        let tcp = Box::new(TcpStream::connect(self.address).await?);
        let (io, _) = tls::connect(Arc::new(config), ServerName::from(self.address.ip()), tcp).await?;
        let (sender, task) = if protocol == b"h2" {
            let (sender, connection) = client::http2(io).await.unwrap();
            (Sender::Http2(sender), fairlead_task::spawn(connection))
        } else {
            let (sender, connection) = client::http1(io).await.unwrap();
            (Sender::Http1(AsyncMutex::new(sender)), fairlead_task::spawn(connection))
        };
        Ok(Client { sender, task })
    }

    pub(super) fn received(&self) -> Vec<String> {
        self.seen.requests.lock().unwrap().clone()
    }

    pub(super) async fn until_received(&self, count: usize) {
        while self.received().len() < count {
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        }
    }

    pub(super) fn events(&self) -> Vec<Event> {
        let history = History::read(&self.history.0.lock().unwrap()[..]).unwrap();
        history.records.into_iter().map(|record| record.event).collect()
    }

    /// Responses and watch steps with their sides, as in `200/Both 1/Server`.
    pub(super) fn recorded(&self) -> String {
        let words = self.events().into_iter().filter_map(|event| match event {
            Event::Response(response) => Some(format!("{}/{:?}", response.code, response.side)),
            Event::Watch(watch) => Some(format!("{}/{:?}", word(&watch.step), watch.side)),
            _ => None,
        });
        words.collect::<Vec<_>>().join(" ")
    }

    pub(super) async fn until_recorded(&self, word: &str) {
        while !self.recorded().split(' ').any(|recorded| recorded == word) {
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        }
    }

    /// Sends the events of a script on the open watch: `1` is a change, `b2` a bookmark, `i3` the end of initial events.
    pub(super) async fn feed(&self, form: Form, script: &str) {
        let feed = self.seen.feed.lock().unwrap().clone().unwrap();
        let mut bytes = Vec::new();
        for word in script.split(' ') {
            let mut object = config_map(word.trim_start_matches(['b', 'i']).parse().unwrap());
            if word.starts_with('i') {
                object = object.replace(r#""uid":"u""#, r#""annotations":{"k8s.io/initial-events-end":"true"}"#);
            }
            let event = if word.starts_with(['b', 'i']) { EventType::Bookmark } else { EventType::Modified };
            bytes.extend(frames::encode_event(form, event, &encoded(&object, form)));
        }
        feed.send(Ok(Frame::data(bytes.into()))).await.unwrap();
    }

    pub(super) fn end_watch(&self) {
        self.seen.feed.lock().unwrap().take();
    }
}

fn word(step: &WatchStep) -> String {
    match step {
        WatchStep::Event(_, item) => item.rv.to_string(),
        WatchStep::Bookmark { rv, initial_events_end } => {
            format!("{}{rv}", if *initial_events_end { 'i' } else { 'b' })
        }
        WatchStep::Error { code, .. } => format!("e{code}"),
        WatchStep::Undecodable => "corrupt".to_owned(),
        WatchStep::End => "end".to_owned(),
    }
}

enum Sender {
    Http1(AsyncMutex<client::Http1Sender>),
    Http2(client::Http2Sender),
}

/// One connection; dropping it is the client's death.
pub(super) struct Client {
    sender: Sender,
    task: tokio::task::JoinHandle<hyper::Result<()>>,
}

impl Drop for Client {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Client {
    pub(super) async fn send(
        &self,
        method: &str,
        target: &str,
        form: Form,
        body: Vec<u8>,
    ) -> hyper::Result<Response<Incoming>> {
        let request = Request::builder().method(method).uri(format!("https://127.0.0.1{target}"));
        let request =
            request.header("accept", form.media_type()).header("fairlead-lease-epoch", "kube-system/leader/4");
        let request = request.body(Body::from(body)).unwrap();
        match &self.sender {
            Sender::Http2(sender) => sender.clone().send_request(request).await,
            Sender::Http1(sender) => {
                let mut sender = sender.lock().await;
                sender.ready().await?;
                sender.send_request(request).await
            }
        }
    }

    /// Updates a ConfigMap; the status code, or 0 if the connection fails.
    pub(super) async fn update(&self) -> u16 {
        let response = self.send("PUT", &format!("{MAPS}/m"), Form::Json, config_map(5).into()).await;
        response.map_or(0, |response| response.status().as_u16())
    }

    pub(super) async fn watch(&self, form: Form) -> Incoming {
        self.send("GET", &format!("{MAPS}?watch=1"), form, Vec::new()).await.unwrap().into_body()
    }
}

/// Reads a watch to its end, in the words of [`Rig::feed`].
pub(super) async fn read(form: Form, mut body: Incoming) -> String {
    let (mut frames, mut words) = (Frames::new(form), Vec::new());
    while let Some(chunk) = body.frame().await {
        let Ok(chunk) = chunk else {
            words.push("reset".to_owned());
            break;
        };
        frames.push(&chunk.into_data().unwrap_or_default());
        while let Some(frame) = frames.next().unwrap() {
            let step = frames::decode_event(form, &frame).map(|(event, object)| record::watch_step(event, &object));
            words.push(word(&step.unwrap_or(WatchStep::Undecodable)));
        }
    }
    words.join(" ")
}
