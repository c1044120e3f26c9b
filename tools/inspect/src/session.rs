//! A connection to a cluster, and kubectl's ways to name an object.

use std::sync::{Arc, Mutex, PoisonError};

use fairlead_client::rest::{self, Client, ConfigError, Context, Resource};
use fairlead_explain::text::similar;

use crate::kinds::{self, KindInfo};

/// An error of a command that reads a cluster. Its text may hold control characters.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The kubeconfig cannot be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A request failed.
    #[error(transparent)]
    Request(#[from] rest::Error),
    /// An argument or a response is invalid.
    #[error("{0}")]
    Invalid(String),
}

/// One object, which need not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// Its resource.
    pub resource: Resource,
    /// Its namespace; empty for a cluster-scoped resource.
    pub namespace: String,
    /// Its name.
    pub name: String,
}

impl Target {
    /// The namespace is ignored for a cluster-scoped resource.
    pub fn new(resource: Resource, namespace: &str, name: &str) -> Target {
        let namespace = if resource.namespaced { namespace } else { "" };
        Target { resource, namespace: namespace.to_owned(), name: name.to_owned() }
    }
}

/// A client, a default namespace and cached discovery. Clones share the cache.
#[derive(Clone, Debug)]
pub struct Session {
    /// The client.
    pub client: Client,
    /// The default namespace.
    pub namespace: String,
    /// The kubeconfig's context, if the session has one.
    pub context: Option<Context>,
    /// How a printed command must begin to reach the same cluster.
    pub(crate) kubectl: String,
    kinds: Arc<Mutex<Option<Arc<[KindInfo]>>>>,
}

impl Session {
    /// A session on an existing client.
    pub fn new(client: Client, namespace: &str) -> Session {
        Session {
            client,
            namespace: namespace.to_owned(),
            context: None,
            kubectl: "kubectl".to_owned(),
            kinds: Arc::default(),
        }
    }

    /// Every resource in every version, in the server's order of preference. Discovery runs once.
    ///
    /// # Errors
    /// If discovery fails.
    #[fairlead_task::compiled_once]
    pub async fn kinds(&self) -> Result<Arc<[KindInfo]>, Error> {
        let cached = self.kinds.lock().unwrap_or_else(PoisonError::into_inner).clone();
        match cached {
            Some(kinds) => Ok(kinds),
            None => self.rediscover().await,
        }
    }

    /// Like [`Session::kinds`], but replaces the cache.
    ///
    /// # Errors
    /// If discovery fails.
    #[fairlead_task::compiled_once]
    pub async fn rediscover(&self) -> Result<Arc<[KindInfo]>, Error> {
        let kinds: Arc<[KindInfo]> = kinds::discover(&self.client).await?.into();
        *self.kinds.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(&kinds));
        Ok(kinds)
    }

    /// Resolves a kind, plural or short name, optionally followed by `.GROUP` or `.VERSION.GROUP`.
    ///
    /// # Errors
    /// If discovery fails, or the server has no such resource.
    #[fairlead_task::compiled_once]
    pub async fn resource(&self, word: &str) -> Result<Resource, Error> {
        if let Some(found) = kinds::resolve(&self.kinds().await?, word) {
            return Ok(found);
        }
        let kinds = self.rediscover().await?;
        kinds::resolve(&kinds, word).ok_or_else(|| {
            let names = kinds.iter().flat_map(|each| [&*each.resource.name, &*each.resource.kind]);
            let hint = similar(word, names).map(|name| format!("; did you mean {}?", name.to_lowercase()));
            Error::Invalid(format!("the server has no resource type {word:?}{}", hint.unwrap_or_default()))
        })
    }

    /// Resolves `KIND/NAME`, or the two words `KIND NAME`.
    ///
    /// # Errors
    /// If the words have another form, or as for [`Session::resource`].
    #[fairlead_task::compiled_once]
    pub async fn target(&self, words: &[String]) -> Result<Target, Error> {
        let joined = words.join("/");
        match joined.split_once('/') {
            Some((kind, name)) if !matches!(name, "" | "." | "..") && !name.contains('/') => {
                Ok(Target::new(self.resource(kind).await?, &self.namespace, name))
            }
            _ => Err(Error::Invalid(format!("expected KIND/NAME, such as deployment/web, not {:?}", words.join(" ")))),
        }
    }
}
