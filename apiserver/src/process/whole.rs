//! The whole of an apiserver but its socket, over a store in memory, for tests that ask as clients do: all filters, every way to
//! say who one is, the default roles, the Node authorizer, the usual admission and the plugins that kubeadm turns on.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::Object;
use fairlead_api::schema::Registry;
use fairlead_crd::is_true;
use http::{Request, Response};
use prometheus::Registry as Families;
use rcgen::KeyPair;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::tasks::{Running, Tasks, Until};
use super::who::answers;
use crate::api::{self, Api};
use crate::authn::bootstrap_token::BootstrapTokens;
use crate::authn::certificate::Certificates;
use crate::authn::certificate::testing::Authority;
use crate::authn::service_account::{Issuer, KeySet, Keys, PrivateKey, ServiceAccounts, TokenRequests};
use crate::authn::token_file::TokenFile;
use crate::authn::{Anonymous, Bearer, Chain as Authenticators, FrontProxy, Peer, TokenChain, jwt};
use crate::authz::node::Node;
use crate::authz::rbac::Rbac;
use crate::authz::{Authorizer, Masters, Union, bootstrap};
use crate::config;
use crate::crd::Definitions;
use crate::discovery;
use crate::filters::{Chain, Cors, Headers, Parts};
use crate::flow_control::{Admission, InFlight};
use crate::handler::Handler as _;
use crate::health::Fine;
use crate::lifecycle::Lifecycle;
use crate::metrics::Metrics;
use crate::objects::testing::object;
use crate::objects::{Known, Objects};
use crate::registry::world::{Real, World};
use crate::registry::{self, Stores};
use crate::storage::Backend as _;
use crate::storage::memory::Memory;

/// Issuer and audience of the tokens of service accounts.
pub(crate) const ISSUER: &str = "https://us";

/// Whose token is what: `token,user,uid,groups`.
const TOKENS: &str = "admin,admin,1,system:masters\n\
    n1,system:node:n1,2,system:nodes\n\
    n2,system:node:n2,3,system:nodes\n";

/// An apiserver.
pub(crate) struct Whole {
    chain: Chain,
    stores: Arc<Stores>,
    memory: Memory,
    /// Signs clients' certificates.
    pub(crate) clients: Authority,
    /// Signs those of front proxies, of which only `front` is one.
    pub(crate) proxies: Authority,
    /// Signs tokens of service accounts.
    pub(crate) key: PrivateKey,
    /// What anybody may know of it, in PEM.
    pub(crate) public_key: String,
    /// Uids as the tests write them, and as they are.
    uids: Vec<(String, String)>,
    _running: Running,
    _end: DropGuard,
}

/// What a client got.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) code: u16,
    pub(crate) text: String,
}

impl Answer {
    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.text).unwrap_or_else(|error| panic!("{error}: {}", self.text))
    }

    /// Whether this is a whole Status that agrees with the answer's code and says these words.
    pub(crate) fn is_refusal(&self, code: u16, reason: &str, words: &str) -> bool {
        let status: serde_json::Value = serde_json::from_str(&self.text).unwrap_or_default();
        let message = status["message"].as_str().unwrap_or_default();
        (self.code, &status["code"]) == (code, &code.into())
            && (&status["kind"], &status["status"], &status["reason"])
                == (&"Status".into(), &"Failure".into(), &reason.into())
            && (reason != "Invalid" || status["details"].is_object())
            && !message.is_empty()
            && message.contains(words)
    }
}

fn texts<const N: usize>(texts: [&str; N]) -> Vec<String> {
    texts.map(str::to_owned).to_vec()
}

impl Whole {
    /// With these objects beside the default roles, in YAML documents; the users are known by tokens that are their names. A uid
    /// that an object has here stands for the real one in what is asked.
    pub(crate) async fn new(users: &[&str], objects: &str) -> Whole {
        Whole::serving(&[], users, objects).await
    }

    /// The same, serving also what `--runtime-config` names.
    pub(crate) async fn serving(more: &[&str], users: &[&str], objects: &str) -> Whole {
        let (end, resources) = (CancellationToken::new(), Registry::builtin());
        let more: Vec<_> = more.iter().map(|name| ((*name).to_owned(), true)).collect();
        discovery::serve_versions(&resources, &more);
        let world = Arc::new(Real) as Arc<dyn World>;
        let settings = registry::Config::default();
        let memory = Memory::default();
        let stores = Stores::with(Arc::new(memory.clone()), resources.clone(), settings, Arc::clone(&world));
        let all = Arc::clone(&stores) as Arc<dyn Objects>;
        bootstrap::reconcile(&*all).await.unwrap();
        let mut uids = Vec::new();
        for document in objects.split("\n---\n").filter(|document| !document.trim().is_empty()) {
            let object = object(document);
            let resource = resources.tables().kind(&object.kind).unwrap().resource.group_resource();
            let uid = object.uid().to_owned();
            let created = all.create(&resource, object).await.unwrap_or_else(|status| panic!("{status}: {document}"));
            uids.extend((!uid.is_empty()).then(|| (uid, created.uid().to_owned())));
        }
        let authorizer = authorizer(&all, &end).await;

        let (clients, proxies, pem) = (Authority::new(), Authority::new(), jwt::testing::pem(256));
        let key = PrivateKey::read(pem.as_bytes()).unwrap();
        let public_key = KeyPair::from_pem(&pem).unwrap().public_key_pem();
        let audiences = texts([ISSUER]);
        let file: String = users.iter().map(|user| format!("{user},{user},{user}\n")).collect();
        let keys = Keys::new(KeySet { signing: key.clone(), trusted: vec![key.public.clone()] });
        let accounts = ServiceAccounts {
            issuers: audiences.clone(),
            keys: keys.clone(),
            audiences: audiences.clone(),
            objects: Arc::clone(&all),
            world: Arc::clone(&world),
        };
        let (objects, audiences_of) = (Arc::clone(&all), audiences.clone());
        let joining = BootstrapTokens { objects, world: Arc::clone(&world), audiences: audiences_of };
        let file = TokenFile::read(&format!("{TOKENS}{file}"), audiences.clone()).unwrap();
        let tokens = TokenChain(vec![Arc::new(file), Arc::new(accounts), Arc::new(joining)]);
        let bearer = Arc::new(Bearer::new(tokens, audiences.clone()));
        let proxy = FrontProxy {
            authorities: proxies.trusted(),
            allowed_names: texts(["front"]),
            user_headers: texts(["X-Remote-User"]),
            uid_headers: Vec::new(),
            group_headers: texts(["X-Remote-Group"]),
            extra_prefixes: texts(["X-Remote-Extra-"]),
        };
        let certificates = Certificates::new(clients.trusted());
        let authenticator = Authenticators {
            authenticators: vec![Arc::new(proxy), Arc::new(certificates), Arc::clone(&bearer) as _],
            anonymous: Anonymous::Always,
        };

        let requests = TokenRequests {
            issuer: Issuer { url: ISSUER.to_owned(), keys },
            audiences: audiences.clone(),
            expiration_seconds_max: None,
            extend: true,
            objects: Arc::clone(&all),
            world: Arc::clone(&world),
        };
        let settings = config::Admission {
            enabled: texts(["NodeRestriction", "OwnerReferencesPermissionEnforcement"]),
            disabled: Vec::new(),
            only: None,
            config: None,
            toleration_seconds: (300, 300),
        };
        let (mut tasks, metrics) = (Tasks::default(), Metrics::new(&Families::new()).unwrap());
        let gate = super::gate(&settings, &stores, Arc::clone(&authorizer), &metrics.admission, &mut tasks).unwrap();
        let definitions = Definitions::new(Arc::clone(&stores), None);
        tasks.add(Until::Drained, |end| definitions.run(end));
        let running = tasks.start(&end);
        let parts = api::Parts {
            stores: Arc::clone(&stores),
            gate: Arc::new(gate),
            answers: answers(&authorizer, bearer, requests, world),
            connect: None,
            components: vec![Arc::new(Fine("etcd-0"))],
            discovery: discovery::Config::default(),
            watch_life_min: Duration::from_secs(1_800),
            metrics: metrics.requests.clone(),
        };
        let around = Parts {
            authenticator: Arc::new(authenticator),
            audiences,
            authorizer,
            auditor: None,
            admission: Admission::Counted(Arc::new(InFlight::new(0, 0))),
            lifecycle: Lifecycle::default(),
            metrics,
            headers: Headers::default(),
            cors: Cors::default(),
            request_timeout: Duration::from_secs(60),
        };
        let chain = Chain::new(around, Arc::new(Api::new(parts)));
        Whole {
            chain,
            stores,
            memory,
            clients,
            proxies,
            key,
            public_key,
            uids,
            _running: running,
            _end: end.drop_guard(),
        }
    }

    /// What there is, past all filters.
    pub(crate) fn objects(&self) -> &dyn Objects {
        &*self.stores
    }

    /// What is kept decoded of a resource's objects, and what their bytes say.
    pub(crate) async fn kept(&self, resource: &GroupResource) -> Vec<(Arc<Object>, Arc<Object>)> {
        self.stores.kept(resource).await
    }

    /// Defines a custom resource, in YAML or JSON, and waits until it is established.
    pub(crate) async fn define(&self, definition: &str) {
        const DEFINITIONS: GroupResource = GroupResource::of("apiextensions.k8s.io", "customresourcedefinitions");
        let mut definitions = self.stores.follow(&DEFINITIONS);
        let created =
            self.ask("admin", "POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition).await;
        assert_eq!(created.code, 201, "{}", created.text);
        let (name, mut known) = (created.json()["metadata"]["name"].as_str().unwrap().to_owned(), Known::new());
        while !known.get(&name).is_some_and(|definition| is_true(definition, "Established")) {
            definitions.next().await.note(&mut known);
        }
    }

    /// Has the store forget all history but its last state.
    pub(crate) async fn compact(&self) {
        let now = self.memory.revision().await.unwrap();
        self.memory.compact(now).await.unwrap();
    }

    /// A text with the real uids.
    pub(crate) fn real(&self, text: &str) -> String {
        self.uids.iter().fold(text.to_owned(), |text, (written, real)| text.replace(written, real))
    }

    /// One request, as in `POST /api/v1/…`, with headers as `name: value`, by a connection with this other end.
    pub(crate) async fn respond(
        &self,
        request: &str,
        headers: &[&str],
        body: impl Into<Body>,
        peer: Peer,
    ) -> Response<Body> {
        let (method, url) = request.split_once(' ').expect("a method and a URL");
        let mut builder = Request::builder().method(method).uri(url).extension(Arc::new(peer));
        for header in headers {
            let (name, value) = header.split_once(": ").expect("a name and a value");
            builder = builder.header(name, value.as_bytes());
        }
        self.chain.serve(builder.body(body.into()).unwrap()).await
    }

    /// The same with all of the answer.
    pub(crate) async fn send(&self, request: &str, headers: &[&str], body: impl Into<Body>, peer: Peer) -> Answer {
        let (head, body) = self.respond(request, headers, body, peer).await.into_parts();
        let bytes = to_bytes(body, usize::MAX).await.unwrap();
        Answer { code: head.status.as_u16(), text: String::from_utf8_lossy(&bytes).into_owned() }
    }

    /// The same by somebody's token. A patch says what it is by its method: `PATCH+json`, `+merge`, `+strategic`, `+apply`.
    pub(crate) async fn ask(&self, who: &str, request: &str, body: &str) -> Answer {
        let token = format!("authorization: Bearer {who}");
        let (method, url) = request.split_once(' ').expect("a method and a URL");
        let (method, kind) = match method.split_once('+') {
            None => (method, "application/yaml"),
            Some((method, "json")) => (method, "application/json-patch+json"),
            Some((method, "merge")) => (method, "application/merge-patch+json"),
            Some((method, "strategic")) => (method, "application/strategic-merge-patch+json"),
            Some((method, _)) => (method, "application/apply-patch+yaml"),
        };
        let kind = format!("content-type: {kind}");
        self.send(&format!("{method} {url}"), &[&token, &kind], self.real(body), Peer::default()).await
    }
}

/// Roles and nodes, which follow the objects until `end`, with all that there is so far.
async fn authorizer(objects: &Arc<dyn Objects>, end: &CancellationToken) -> Arc<dyn Authorizer> {
    let (rbac, node) = (Arc::<Rbac>::default(), Arc::<Node>::default());
    let (followed, all, ended) = (Arc::clone(&rbac), Arc::clone(objects), end.clone());
    fairlead_task::spawn(async move { followed.follow(&*all, &ended).await });
    let (followed, all, ended) = (Arc::clone(&node), Arc::clone(objects), end.clone());
    fairlead_task::spawn(async move { followed.follow(&*all, &ended).await });
    rbac.ready().await;
    Arc::new(Union(vec![Arc::new(Masters), node, rbac]))
}
