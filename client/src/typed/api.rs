//! Typed requests.

use std::marker::PhantomData;

use fairlead_typed::{Kind, ResourceKind};

use crate::rest::{self, Client, DeleteOptions, Error, ListOptions, Patch, Resource, found};

/// The resource of a kind.
pub const fn resource<K: ResourceKind>() -> Resource {
    if K::NAMESPACED {
        Resource::namespaced(K::GROUP, K::VERSION, K::PLURAL, K::KIND)
    } else {
        Resource::cluster(K::GROUP, K::VERSION, K::PLURAL, K::KIND)
    }
}

/// Requests on the objects of one kind. Every method fails as the one of [`rest::Api`] does.
#[derive(Clone, Debug)]
pub struct Api<K>(rest::Api, PhantomData<fn() -> K>);

impl<K: ResourceKind> Api<K> {
    /// In all namespaces. Writes of whole objects go to the object's namespace.
    pub fn new(client: &Client) -> Api<K> {
        Api(client.api(&resource::<K>()).keeping_unknown(), PhantomData)
    }

    /// In one namespace.
    #[must_use]
    pub fn within(&self, namespace: &str) -> Api<K> {
        Api(self.0.within(namespace), PhantomData)
    }

    /// A subresource of the same kind, such as `status`.
    #[must_use]
    pub fn subresource(&self, name: &'static str) -> Api<K> {
        Api(self.0.subresource(name), PhantomData)
    }

    /// The untyped requests.
    pub fn untyped(&self) -> &rest::Api {
        &self.0
    }

    /// Reads an object from the server; `None` if it does not exist.
    pub async fn get(&self, name: &str) -> Result<Option<K>, Error> {
        Ok(found(self.0.get(name).await)?.map(K::from_object))
    }

    /// Lists all selected objects.
    pub async fn list(&self, options: &ListOptions) -> Result<Vec<K>, Error> {
        Ok(self.0.list_all(options).await?.items.into_iter().map(K::from_object).collect())
    }

    /// Creates an object.
    pub async fn create(&self, object: &K) -> Result<K, Error> {
        self.0.create(object).await.map(K::from_object)
    }

    /// Replaces an object, if its resource version and UID are still current.
    pub async fn update(&self, object: &K) -> Result<K, Error> {
        self.0.update(object).await.map(K::from_object)
    }

    /// Patches an object.
    pub async fn patch(&self, name: &str, patch: &Patch) -> Result<K, Error> {
        self.0.patch(name, patch).await.map(K::from_object)
    }

    /// Deletes an object.
    pub async fn delete(&self, name: &str, options: &DeleteOptions) -> Result<(), Error> {
        self.0.delete(name, options).await.map(drop)
    }

    /// Posts to a subresource that responds in kind, such as `token`.
    pub async fn post<S: Kind>(&self, name: &str, subresource: &'static str, body: &S) -> Result<S, Error> {
        self.0.subresource(subresource).post(name, body).await.map(S::from_object)
    }

    /// Posts to a subresource that responds with a status, such as `binding` or `eviction`.
    pub async fn submit(&self, name: &str, subresource: &'static str, body: &impl Kind) -> Result<(), Error> {
        self.0.subresource(subresource).post(name, body).await.map(drop)
    }
}
