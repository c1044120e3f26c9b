//! Requests on the objects of one resource.
//!
//! An [`Api`] is a place in the tree of URLs: a resource, perhaps within a namespace, perhaps below each object; all verbs work
//! on what it stands for. Promises: objects come back as [`Object`]s of the resource's kind, whatever the list leaves out;
//! with [`Api::metadata`] only their metadata comes. Does not: keep anything.

use std::sync::Arc;

use bytes::Bytes;
use fairlead_api::body::{self, Form};
use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::protobuf::ManagedFields;
use form_urlencoded::Serializer;
use http::Method;
use http::header::CONTENT_TYPE;

use super::client::{Call, Client};
use super::error::{BoxError, Error};
use super::options::{AsOf, DeleteOptions, ListOptions, Patch, WatchOptions};
use super::protobuf::{self, Protobuf};
use super::resource::Resource;
use super::watch::Events;
use super::{response, unknown_fields};

const JSON: &str = "application/json";
const METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json;q=0.9";
const METADATA_LIST: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json;q=0.9";

/// Objects on a page of [`Api::list_all`].
const PAGE: u32 = 500;

/// The objects of a resource.
#[derive(Clone, Debug)]
pub struct Api {
    client: Client,
    resource: Arc<Resource>,
    namespace: Option<Arc<str>>,
    subresource: &'static str,
    metadata: bool,
    keeps_unknown: bool,
    salvages: bool,
    protobuf: Option<Arc<Protobuf>>,
}

/// Objects, and as of when.
#[derive(Clone, Debug, Default)]
pub struct List {
    /// The objects.
    pub items: Vec<Object>,
    /// As of when: changes after it can be watched.
    pub resource_version: String,
    /// Where the next page begins; empty on the last one.
    pub continued: String,
}

impl Client {
    /// The objects of a resource, in all namespaces.
    pub fn api(&self, resource: &Resource) -> Api {
        Api {
            client: self.clone(),
            resource: Arc::new(resource.clone()),
            namespace: None,
            subresource: "",
            metadata: false,
            keeps_unknown: false,
            salvages: false,
            protobuf: None,
        }
    }
}

impl Api {
    /// Only those of a namespace.
    #[must_use]
    pub fn within(&self, namespace: &str) -> Api {
        let namespace = Some(namespace.into()).filter(|_| self.resource.namespaced && !namespace.is_empty());
        Api { namespace, ..self.clone() }
    }

    /// What lies below each object under that name, as in `status`.
    #[must_use]
    pub fn subresource(&self, name: &'static str) -> Api {
        Api { subresource: name, ..self.clone() }
    }

    /// The same objects without anything but their metadata.
    #[must_use]
    pub fn metadata(&self) -> Api {
        Api { metadata: true, ..self.clone() }
    }

    /// The same, keeping fields that the built-in schema does not have.
    #[must_use]
    pub fn keeping_unknown(&self) -> Api {
        Api { keeps_unknown: true, ..self.clone() }
    }

    /// The same, with placeholders in lists and watches for objects that cannot be decoded.
    pub(crate) fn salvaging(self) -> Api {
        Api { salvages: true, ..self }
    }

    /// The same, with watches in protobuf if the kind suits it. Their errors include [`Error::needs_json`].
    pub(crate) fn watching_protobuf(self, managed_fields: ManagedFields) -> Api {
        let protobuf = Protobuf::new(self.resource.gvk(), managed_fields).filter(|_| !self.metadata);
        Api { protobuf: protobuf.map(Arc::new), ..self }
    }

    /// What is readable of an object that cannot be decoded, if [`Api::salvaging`].
    pub(super) fn salvage(&self, bytes: &[u8], error: &dyn std::error::Error) -> Option<Object> {
        let object = self.salvages.then(|| json::salvage(bytes, &self.resource.gvk()))??;
        let (resource, key) = (self.resource.group_resource(), crate::cache::Key::of(&object));
        tracing::error!(%resource, object = %key, %error, "cannot decode an object; skipping its invalid values");
        Some(object)
    }

    /// Decodes a list item by item, after it has failed as a whole.
    fn decode_items(&self, bytes: &[u8], kind: &GroupVersionKind) -> Option<(Object, Vec<Object>)> {
        let (list, items) = json::split_list(bytes)?;
        let item = |bytes: &[u8]| self.object(bytes).map_or_else(|error| self.salvage(bytes, &error), Some);
        Some((self.decode(&list, kind).ok()?, items.into_iter().map(item).collect::<Option<_>>()?))
    }

    fn decode(&self, bytes: &[u8], expected: &GroupVersionKind) -> Result<Object, body::Error> {
        if let Some(object) = body::decode_shared(bytes, expected) {
            return Ok(object);
        }
        match self.keeps_unknown {
            true => unknown_fields::decode(bytes, expected),
            false => Ok(body::decode(bytes, Form::Json, Some(expected), Unknown::Ignore)?.object),
        }
    }

    fn encode(&self, object: &Object) -> Vec<u8> {
        match self.keeps_unknown {
            true => json::encode(object, None),
            false => body::encode(object, Form::Json).expect("everything has JSON"),
        }
    }

    /// The resource.
    pub fn resource(&self) -> &Resource {
        &self.resource
    }

    /// The client behind it.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// One object.
    ///
    /// # Errors
    /// When there is none of that name, among others.
    #[fairlead_task::compiled_once]
    pub async fn get(&self, name: &str) -> Result<Object, Error> {
        let call = self.request(Method::GET, name, String::new(), None);
        self.one(&call).await
    }

    /// A page of objects, or all.
    ///
    /// # Errors
    /// [`Error::is_expired`] when a page is asked for too late, among others.
    pub async fn list(&self, options: &ListOptions) -> Result<List, Error> {
        self.list_repeating(options, true).await
    }

    /// The same for those who have their own way to try again.
    #[fairlead_task::compiled_once]
    pub(crate) async fn list_repeating(&self, options: &ListOptions, repeat: bool) -> Result<List, Error> {
        let mut call = self.request(Method::GET, "", options.query(), None);
        call.accept = if self.metadata { METADATA_LIST } else { JSON };
        call.repeat = repeat;
        let bytes = self.client.call(&call).await?;
        // Lists name their kind; where one does not, its items are of ours all the same.
        let kind = self.resource.group_version.kind(format!("{}List", self.resource.kind));
        let (mut list, separate) = match self.decode(&bytes, &kind) {
            Ok(list) => (list, Vec::new()),
            Err(error) => self.decode_items(&bytes, &kind).ok_or_else(|| unreadable(&call, error))?,
        };
        let text =
            |field: &str| list.metadata().and_then(|metadata| metadata.text(field)).unwrap_or_default().to_owned();
        let (resource_version, continued) = (text("resourceVersion"), text("continue"));
        let items = match list.fields.remove("items") {
            Some(Value::List(items)) => items,
            _ => Vec::new(),
        };
        let items = items.into_iter().filter_map(|item| match item {
            Value::Map(fields) => Some(self.shaped(fields)),
            _ => None,
        });
        Ok(List { items: items.chain(separate).collect(), resource_version, continued })
    }

    /// All objects, page by page; the revision is that of the first page.
    ///
    /// # Errors
    /// As [`Api::list`]; when the pages after the first expire, all are asked for at once.
    pub async fn list_all(&self, options: &ListOptions) -> Result<List, Error> {
        self.pages(options, true).await
    }

    #[fairlead_task::compiled_once]
    pub(crate) async fn pages(&self, options: &ListOptions, repeat: bool) -> Result<List, Error> {
        // A server's cache does not divide what it has at hand, and a limit would only send the request past it.
        let limit = if options.as_of == AsOf::Now { PAGE } else { 0 };
        let mut options = ListOptions { limit, continued: String::new(), ..options.clone() };
        let mut all = self.page(&mut options, repeat).await?;
        while !all.continued.is_empty() {
            options.continued = std::mem::take(&mut all.continued);
            match self.page(&mut options, repeat).await {
                Ok(page) => {
                    all.items.extend(page.items);
                    all.continued = page.continued;
                }
                Err(error) if error.is_expired() => {
                    let whole = ListOptions { limit: 0, continued: String::new(), ..options };
                    return self.list_repeating(&whole, repeat).await;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(all)
    }

    /// Reads one page, and lowers `options.limit` until a page is small enough to arrive.
    async fn page(&self, options: &mut ListOptions, repeat: bool) -> Result<List, Error> {
        loop {
            match self.list_repeating(options, repeat).await {
                Err(error) if options.limit != 1 && response::was_too_large(&error) => {}
                result => return result,
            }
            options.limit = if options.limit == 0 { PAGE / 4 } else { options.limit.div_ceil(4) };
            // A server's cache may ignore the limit for these, and the most recent state satisfies both.
            if matches!(options.as_of, AsOf::Any | AsOf::NotOlderThan(_)) {
                options.as_of = AsOf::Now;
            }
            tracing::info!(resource = %self.resource.name, limit = options.limit, "a list broke off; using smaller pages");
        }
    }

    /// Opens one watch, which ends when the server or the connection does; [`super::Watch`] goes on.
    ///
    /// # Errors
    /// [`Error::is_expired`] when the changes asked for are no longer kept, among others.
    #[fairlead_task::compiled_once]
    pub async fn watch(&self, options: &WatchOptions) -> Result<Events, Error> {
        self.open(self.request(Method::GET, "", options.query(), None)).await
    }

    /// Like [`Api::watch`], with a further query parameter and another `Accept` header.
    pub(crate) async fn watch_with(
        &self,
        options: &WatchOptions,
        parameter: &str,
        accept: &'static str,
    ) -> Result<Events, Error> {
        let call = self.request(Method::GET, "", format!("{}&{parameter}", options.query()), None);
        self.open(Call { accept, ..call }).await
    }

    async fn open(&self, mut call: Call) -> Result<Events, Error> {
        call.repeat = false;
        let requested = self.protobuf.clone().filter(|protobuf| protobuf.is_wanted());
        if requested.is_some() {
            call.accept = protobuf::ACCEPT;
        }
        let (response, place) = self.client.open(&call).await?;
        let media_type = response.headers().get(CONTENT_TYPE).map_or(&[][..], |value| value.as_bytes());
        let protobuf = requested.filter(|_| media_type.starts_with(Form::Protobuf.media_type().as_bytes()));
        Ok(Events::new(self.clone(), call.path, response.into_body(), protobuf, place))
    }

    /// Makes an object; on a subresource, posts it to the object of its name.
    ///
    /// # Errors
    /// [`Error::is_already_exists`], among others.
    pub async fn create(&self, object: &Object) -> Result<Object, Error> {
        let name = if self.subresource.is_empty() { "" } else { object.name() };
        self.write(Method::POST, name, object).await
    }

    /// Like [`Api::create`], without the cost of decoding the response.
    ///
    /// # Errors
    /// As for [`Api::create`].
    #[fairlead_task::compiled_once]
    pub async fn create_unread(&self, object: &Object) -> Result<(), Error> {
        let name = if self.subresource.is_empty() { "" } else { object.name() };
        self.client.call(&self.write_call(Method::POST, name, object)?).await.map(drop)
    }

    /// Posts something to an object's subresource, as a request for a token.
    ///
    /// # Errors
    /// When there is no such object, among others.
    pub async fn post(&self, name: &str, object: &Object) -> Result<Object, Error> {
        self.write(Method::POST, name, object).await
    }

    /// Replaces an object, if its resource version is the one given.
    ///
    /// # Errors
    /// [`Error::is_conflict`] when it has changed, among others.
    pub async fn update(&self, object: &Object) -> Result<Object, Error> {
        self.write(Method::PUT, object.name(), object).await
    }

    #[fairlead_task::compiled_once]
    async fn write(&self, method: Method, name: &str, object: &Object) -> Result<Object, Error> {
        self.one(&self.write_call(method, name, object)?).await
    }

    fn write_call(&self, method: Method, name: &str, object: &Object) -> Result<Call, Error> {
        Error::check_decoded(object)?;
        let api = if self.namespace.is_none() { &self.within(object.namespace()) } else { self };
        Ok(api.request(method, name, String::new(), Some((JSON, self.encode(object)))))
    }

    /// Changes an object.
    ///
    /// # Errors
    /// When the patch does not fit, among others.
    #[fairlead_task::compiled_once]
    pub async fn patch(&self, name: &str, patch: &Patch) -> Result<Object, Error> {
        self.one(&self.request(Method::PATCH, name, String::new(), Some(patch.body()))).await
    }

    /// Says which fields `manager` wants to have which values; makes the object where there is none.
    ///
    /// # Errors
    /// [`Error::is_conflict`] when others own a field and `force` is not set, among others.
    #[fairlead_task::compiled_once]
    pub async fn apply(&self, object: &Object, manager: &str, force: bool) -> Result<Object, Error> {
        Error::check_decoded(object)?;
        let api = if self.namespace.is_none() { &self.within(object.namespace()) } else { self };
        let json = self.encode(object);
        let body = Some(("application/apply-patch+yaml", json));
        api.one(&api.request(Method::PATCH, object.name(), apply_query(manager, force), body)).await
    }

    /// Deletes an object. Gives it back when it is still there and ends later.
    ///
    /// # Errors
    /// [`Error::is_conflict`] when a condition does not hold, among others.
    #[fairlead_task::compiled_once]
    pub async fn delete(&self, name: &str, options: &DeleteOptions) -> Result<Option<Object>, Error> {
        let call = self.request(Method::DELETE, name, String::new(), Some((JSON, options.body())));
        let object = self.one(&call).await?;
        Ok(Some(object).filter(|object| object.kind.kind != "Status"))
    }

    /// Like [`Api::delete`], without the cost of decoding the response.
    ///
    /// # Errors
    /// As for [`Api::delete`].
    pub async fn delete_unread(&self, name: &str, options: &DeleteOptions) -> Result<(), Error> {
        let call = self.request(Method::DELETE, name, String::new(), Some((JSON, options.body())));
        self.client.call(&call).await.map(drop)
    }

    /// Deletes all objects that are selected.
    ///
    /// # Errors
    /// When the resource does not offer that, among others.
    pub async fn delete_all(&self, selected: &ListOptions, options: &DeleteOptions) -> Result<(), Error> {
        let call = self.request(Method::DELETE, "", selected.query(), Some((JSON, options.body())));
        self.client.call(&call).await.map(drop)
    }

    fn request(&self, method: Method, name: &str, query: String, body: Option<(&'static str, Vec<u8>)>) -> Call {
        Call {
            path: self.resource.path(self.namespace.as_deref().unwrap_or_default(), name, self.subresource),
            accept: if self.metadata && method == Method::GET { METADATA } else { JSON },
            method,
            query,
            body: body.map(|(media_type, bytes)| (media_type, Bytes::from(bytes))),
            repeat: true,
        }
    }

    async fn one(&self, call: &Call) -> Result<Object, Error> {
        let bytes = self.client.call(call).await?;
        self.object(&bytes).map_err(|error| unreadable(call, error))
    }

    /// An object out of an answer or an event.
    pub(super) fn object(&self, bytes: &[u8]) -> Result<Object, body::Error> {
        let expected = self.resource.gvk();
        let object = self.decode(bytes, &expected)?;
        match self.metadata && object.kind.kind != "Status" {
            true => Ok(self.shaped(object.fields)),
            false => Ok(object),
        }
    }

    /// An item of a list: of our kind, and without what was not asked for.
    fn shaped(&self, mut fields: Map) -> Object {
        fields.remove("apiVersion");
        fields.remove("kind");
        if self.metadata {
            fields.retain(|name, _| name == "metadata");
        }
        Object { kind: self.resource.gvk(), fields }
    }
}

fn apply_query(manager: &str, force: bool) -> String {
    let mut query = Serializer::new(String::new());
    query.append_pair("fieldManager", manager);
    if force {
        query.append_pair("force", "true");
    }
    query.finish()
}

fn unreadable(call: &Call, source: impl Into<BoxError>) -> Error {
    Error::Unreadable { method: call.method.clone(), path: call.path.clone(), source: source.into() }
}
