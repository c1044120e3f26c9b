//! A request to a resource, with all that its verb needs; and who answers it.

use std::sync::{Arc, OnceLock};

use axum::body::Body;
use bytes::Bytes;
use fairlead_api::gvk::{GroupResource, GroupVersion, GroupVersionKind};
use fairlead_api::managed_fields;
use fairlead_api::schema::Definition;
use fairlead_api::schema::resources::Resource;
use fairlead_api::status::{Details, Reason, Status};
use fairlead_api::user::User;
use fairlead_client::planted::{self, Bug};
use fairlead_client::rest::{FENCE_HEADER, FENCE_HOLDER_HEADER};
use fairlead_kinds::Part;
use http::header::{CONTENT_TYPE, USER_AGENT};
use http::{HeaderMap, Method, Response, Uri};

use super::negotiate::{Offer, header, negotiate};
use super::owners::Owner;
use super::parameters::{Parameters, WriteOptions};
use super::parts::{binding, components, connect, eviction, scale};
use super::show::Showing;
use super::values::values_max;
use super::{create, decode, delete, get, list, patch, update, watch};
use crate::api::Parts;
use crate::call::Call;
use crate::crd;
use crate::metrics::Labels;
use crate::registry::budget::Share;
use crate::registry::fence::Fence;
use crate::registry::store::Store;
use crate::registry::terms::{Place, Terms};
use crate::request::Info;

const COMPONENT: GroupVersionKind = GroupVersionKind::of("", "v1", "ComponentStatus");

/// A request to a resource.
#[derive(Debug)]
pub(crate) struct Ask {
    pub(crate) api: Arc<Parts>,
    pub(crate) info: Arc<Info>,
    pub(crate) user: Arc<User>,
    pub(crate) call: Arc<Call>,
    pub(crate) method: Method,
    pub(crate) uri: Uri,
    pub(crate) headers: HeaderMap,
    pub(crate) parameters: Parameters,
    /// The connection, if the request asks to switch protocols.
    pub(crate) upgrade: Option<hyper::upgrade::OnUpgrade>,
    /// For as long as such a connection may be used.
    pub(crate) permit: crate::filters::permit::Permit,
    /// The store that a custom resource was resolved with. The request keeps it, even if the CRD changes.
    pub(crate) custom_store: OnceLock<Arc<Store>>,
    /// Of the memory for decoded objects.
    pub(crate) share: Arc<Share>,
}

/// What a path in a known group does not lead to; the words are the generic ones.
pub(crate) fn not_allowed() -> Status {
    const MESSAGE: &str = "the server does not allow this method on the requested resource";
    let details = Some(Details::default());
    Status {
        reason: Some(Reason::MethodNotAllowed),
        code: 405,
        message: MESSAGE.to_owned(),
        ..Status::success(details)
    }
}

impl Ask {
    /// The resource that is asked for, if it is served, and if it is asked for where it is.
    fn definition(&self) -> Result<Arc<Definition>, Status> {
        let Info { resource, group, namespace, is_inside, name, is_named, subresource, .. } = &*self.info;
        let (found, store) = self.api.stores.resolve(&self.version(), resource).ok_or_else(Status::no_such_resource)?;
        // Whoever may do all in a namespace was let through for what is in it, and that is never another namespace. In other groups
        // `namespaces` is a word like any other, and what follows it was still authorized as a namespace.
        let is_in_namespace = !namespace.is_empty() && (*is_inside || !group.is_empty());
        let is_elsewhere = match found.resource.namespaced {
            true => !is_in_namespace && *is_named,
            false => is_in_namespace,
        };
        let has_no_name = *is_named && name.is_empty();
        let has_no_part = !subresource.is_empty() && found.resource.subresource(subresource).is_none();
        match is_elsewhere || has_no_name || has_no_part {
            // Each version of a custom resource says for itself which parts its objects have.
            true if has_no_part && !is_elsewhere && found.ty.is_none() => {
                Err(Status::not_found(&found.resource.group_resource(), name))
            }
            true => Err(Status::no_such_resource()),
            false => {
                if let Some(store) = store {
                    self.custom_store.get_or_init(|| store);
                }
                Ok(found)
            }
        }
    }

    fn version(&self) -> GroupVersion {
        GroupVersion { group: self.info.group.clone().into(), version: self.info.version.clone().into() }
    }

    fn resource(&self) -> GroupResource {
        GroupResource { group: self.info.group.clone().into(), resource: self.info.resource.clone().into() }
    }

    /// Whether the resource is defined, and was only not served here yet.
    async fn appears(&self) -> bool {
        let (version, resource) = (self.version(), &self.info.resource);
        match self.api.stores.resources().tables().resource(&version, resource) {
            // A custom resource may have been published since the first lookup.
            Some(definition) => definition.ty.is_none(),
            None => crd::appears(&self.api.stores, &version, resource).await,
        }
    }

    /// What `pods` are, for those who mean them without saying it.
    fn pods(&self) -> Result<Arc<Definition>, Status> {
        let tables = self.api.stores.resources().tables();
        tables.resource(&GroupVersion::of("", "v1"), "pods").cloned().ok_or_else(Status::no_such_resource)
    }

    /// Whether the verb is offered there.
    fn check_verb(&self, resource: &Resource) -> Result<(), Status> {
        let verbs = match resource.subresource(&self.info.subresource) {
            Some(subresource) => &subresource.verbs,
            None => &resource.verbs,
        };
        let verb = self.info.verb.as_ref();
        // Only lists and watches span namespaces.
        let is_everywhere = resource.namespaced && self.info.namespace.is_empty();
        let spans = matches!(verb, "list" | "watch");
        // What is to change has a name in the URL, what is to be made has none yet. `/api/v1/watch/…` is a watch whatever the method.
        let has_its_place = match verb {
            "update" | "patch" => self.info.is_named,
            "create" => !self.info.is_named || !self.info.subresource.is_empty(),
            "watch" => self.method == Method::GET,
            _ => true,
        };
        let is_offered = verbs.iter().any(|each| each == verb) && (spans || !is_everywhere) && has_its_place;
        // `OPTIONS` has no verb, so only a rule for all verbs authorizes it.
        let is_proxied = self.info.subresource == "proxy" && self.method == Method::OPTIONS && verb.is_empty();
        if is_offered || is_proxied { Ok(()) } else { Err(not_allowed()) }
    }

    /// What whoever creates hears when the resource is about to be taken away.
    fn ending(&self, definition: &Definition) -> Option<Status> {
        let is_create = self.info.verb.as_ref() == "create" && self.info.subresource.is_empty();
        let store = self.custom_store.get().filter(|_| is_create)?;
        let why = store.model().takes_new().err()?;
        Some(Status::forbidden(&definition.resource.group_resource(), "", why))
    }

    /// All of the request's body, once there is memory to decode it.
    pub(crate) async fn read(&self, body: Body) -> Result<Bytes, Status> {
        let bytes = decode::read(body).await?;
        let content_type = header(&self.headers, CONTENT_TYPE).to_ascii_lowercase();
        self.share.reserve(&self.resource(), values_max(&bytes, &content_type)).await?;
        Ok(bytes)
    }

    /// The store of a resource.
    pub(crate) fn store(&self, resource: &Resource) -> Result<Arc<Store>, Status> {
        self.custom_store.get().cloned().or_else(|| self.api.stores.of(resource)).ok_or_else(not_allowed)
    }

    /// Where the request points; its kind is the resource's.
    pub(crate) fn place(&self, kind: &GroupVersionKind) -> Place {
        let Info { version, namespace, name, .. } = &*self.info;
        let (resource, version) = (self.resource(), version.clone().into());
        Place { resource, version, kind: kind.clone(), namespace: namespace.clone(), name: name.clone() }
    }

    /// How the objects of a resource are to be shown. Clients of a version that goes are told.
    pub(crate) fn showing(&self, definition: &Definition, streams: bool) -> Result<Showing, Status> {
        let offer = Offer { protobuf: definition.ty.is_some(), table: true };
        let wish = negotiate(&self.headers, &self.parameters, offer, streams)?;
        let store = self.store(&definition.resource)?;
        store.model().deprecation(&definition.resource.kind).into_iter().for_each(|warning| self.call.warn(warning));
        Ok(Showing { store, kind: definition.resource.kind.clone(), ty: definition.ty, wish })
    }

    /// The terms of a write to a part of an object.
    ///
    /// # Errors
    /// That the client calls itself a leader in words that mean nothing.
    pub(crate) fn terms(&self, part: Part, options: &WriteOptions) -> Result<Terms, Status> {
        let subresource = self.info.subresource.clone().into();
        let (user, gate, call) = (Arc::clone(&self.user), Arc::clone(&self.api.gate), Arc::clone(&self.call));
        let terms = Terms { share: Some(Arc::clone(&self.share)), ..Terms::new(user, part, subresource, gate, call) };
        let fence = self.headers.get(FENCE_HEADER).filter(|_| !planted::is(Bug::EpochIgnored)).map(|fence| {
            let text = String::from_utf8_lossy(fence.as_bytes());
            let holder = form_urlencoded::parse(header(&self.headers, FENCE_HOLDER_HEADER).as_bytes()).next();
            Fence::read(&self.api.stores, &text).map(|fence| fence.held_by(holder.map(|(name, _)| name.into())))
        });
        let options_map = options.to_map(&self.parameters);
        Ok(Terms { dry_run: options.dry_run, fence: fence.transpose()?, options: options_map, ..terms })
    }

    /// Who owns what a write sets: the manager that it names, or the client's program.
    pub(crate) fn owner<'o>(
        &'o self,
        store: &'o Store,
        kind: &'o GroupVersionKind,
        part: Part,
        options: &WriteOptions,
    ) -> Owner<'o> {
        let name = managed_fields::name(&options.manager, header(&self.headers, USER_AGENT)).into_owned();
        Owner { store, kind, part, subresource: &self.info.subresource, name }
    }
}

/// Subresources that are a part of their object.
fn part_of(subresource: &str) -> Option<Part> {
    Some(match subresource {
        "" => Part::Main,
        "status" => Part::Status,
        "approval" => Part::Approval,
        "finalize" => Part::Finalize,
        "ephemeralcontainers" => Part::EphemeralContainers,
        "resize" => Part::Resize,
        _ => return None,
    })
}

/// What whoever still uses a kind is told; nothing of most.
///
/// Source: k8s.io/api `core/v1/lifecycle.go`, apiserver `pkg/endpoints/deprecation/deprecation.go`.
fn deprecation(kind: &GroupVersionKind) -> Option<&'static str> {
    match (&*kind.group, &*kind.kind) {
        ("", "ComponentStatus") => Some("v1 ComponentStatus is deprecated in v1.19+"),
        ("", "Endpoints") => Some("v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice"),
        _ => None,
    }
}

/// Answers a request to a resource.
///
/// # Errors
/// The status that the client gets.
pub(crate) async fn serve(ask: &Ask, body: Body) -> Result<Response<Body>, Status> {
    let definition = match ask.definition() {
        Err(_) if ask.appears().await => ask.definition()?,
        definition => definition?,
    };
    let resource = &definition.resource;
    ask.check_verb(resource).map_err(|refused| ask.ending(&definition).unwrap_or(refused))?;
    if let Some(warning) = deprecation(&resource.kind) {
        ask.call.warn(warning);
        let labels = Labels::of(&ask.method, &ask.info, "");
        let [group, version, resource, subresource] = labels.resource();
        // In no release that has been named will they be gone.
        ask.api.metrics.deprecated.with_label_values(&[group, version, resource, subresource, ""]).set(1);
    }
    let (name, subresource, verb) = (resource.group_resource(), ask.info.subresource.as_str(), ask.info.verb.as_ref());
    if let Some(answer) = ask.api.answers.get(&(name, subresource.to_owned())) {
        return create::answered(ask, &definition, &**answer, body).await;
    }
    let is_component = resource.kind == COMPONENT;
    match (part_of(subresource).filter(|_| resource.storage.is_some()), subresource, verb) {
        (Some(_), _, "get") => get::get(ask, &definition).await,
        (Some(part), _, "update") => update::update(ask, &definition, part, body).await,
        (Some(part), _, "patch") => patch::patch(ask, &definition, part, body).await,
        (Some(_), _, "list") => list::list(ask, &definition).await,
        (Some(_), _, "watch") => watch::watch(ask, &definition).await,
        (Some(_), _, "create") => create::create(ask, &definition, body).await,
        (Some(_), _, "delete") => delete::delete(ask, &definition, body).await,
        (Some(_), _, "deletecollection") => delete::delete_collection(ask, &definition, body).await,
        (_, "", "get") if is_component => components::get(ask, &definition).await,
        (_, "", "list") if is_component => components::list(ask, &definition).await,
        (_, "scale", "get") => scale::get(ask, &definition).await,
        (_, "scale", "update") => scale::update(ask, &definition, body).await,
        (_, "scale", "patch") => scale::patch(ask, &definition, body).await,
        (_, "eviction", "create") => eviction::evict(ask, &definition, body).await,
        (_, "binding", "create") => binding::bind(ask, &definition, body).await,
        (_, "", "create") if resource.kind == binding::BINDING => binding::bind(ask, &*ask.pods()?, body).await,
        (_, "log" | "exec" | "attach" | "portforward" | "proxy", _) => connect::connect(ask, &definition, body).await,
        _ => Err(Status::no_such_resource()),
    }
}
