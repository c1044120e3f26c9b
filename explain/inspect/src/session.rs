//! kubectl's connection flags, and its ways to name an object.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use fairlead_client::rest::{self, Client, Config, ConfigError, Kubeconfig, Options, Resource};
use fairlead_explain::text::{shell_word, similar};

use crate::kinds::{self, KindInfo};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// An error of a command that reads a cluster. Its text may hold control characters.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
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

/// kubectl's flags for the cluster and the namespace.
#[derive(Clone, Debug, Default, clap::Args)]
#[non_exhaustive]
pub struct Flags {
    /// The kubeconfig file. Default: as for kubectl.
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// The kubeconfig's context. Default: the current one.
    #[arg(long, value_name = "NAME")]
    pub context: Option<String>,
    /// The namespace. Default: the context's.
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,
}

impl Flags {
    pub(crate) fn read(&self) -> Result<Kubeconfig, ConfigError> {
        self.kubeconfig.clone().map_or_else(Kubeconfig::of_person, |path| Kubeconfig::read([path]))
    }

    /// As for kubectl, an empty name selects the current context.
    pub(crate) fn named_context(&self) -> Option<&str> {
        self.context.as_deref().filter(|name| !name.is_empty())
    }

    /// Reads the kubeconfig. The result's namespace is never empty.
    ///
    /// # Errors
    /// If the file or the context cannot be used.
    pub fn config(&self) -> Result<Config, Error> {
        let mut config = self.read()?.config(self.named_context())?;
        let choices = [self.namespace.as_deref().unwrap_or_default(), &config.namespace];
        config.namespace = choices.iter().copied().find(|each| !each.is_empty()).unwrap_or("default").to_owned();
        Ok(config)
    }

    /// Creates a session. It sends no request.
    ///
    /// # Errors
    /// If the kubeconfig cannot be used.
    pub fn session(&self) -> Result<Session, Error> {
        self.connect(self.config()?)
    }

    pub(crate) fn connect(&self, config: Config) -> Result<Session, Error> {
        let namespace = config.namespace.clone();
        let options = Options { request_time_max: REQUEST_TIMEOUT, rate: 0.0, ..Options::default() };
        let mut session = Session::new(Client::new(config, options)?, &namespace);
        if let Some(path) = &self.kubeconfig {
            session.kubectl += &format!(" --kubeconfig {}", shell_word(&path.to_string_lossy()));
        }
        if let Some(context) = &self.context {
            session.kubectl += &format!(" --context {}", shell_word(context));
        }
        Ok(session)
    }
}

/// One object, which need not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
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
#[non_exhaustive]
pub struct Session {
    /// The client.
    pub client: Client,
    /// The default namespace.
    pub namespace: String,
    /// How a printed command must begin to reach the same cluster.
    pub(crate) kubectl: String,
    kinds: Arc<Mutex<Option<Arc<[KindInfo]>>>>,
}

impl Session {
    /// A session on an existing client.
    pub fn new(client: Client, namespace: &str) -> Session {
        Session { client, namespace: namespace.to_owned(), kubectl: "kubectl".to_owned(), kinds: Arc::default() }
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
