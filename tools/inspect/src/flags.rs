//! kubectl's connection flags.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_client::rest::{Client, Config, ConfigError, Context, Kubeconfig, Options};
use fairlead_explain::text::shell_word;

use crate::{Error, Session};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// kubectl's flags for the cluster, the user and the namespace.
#[derive(Clone, Debug, Default, clap::Args)]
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
    /// The user to impersonate.
    #[arg(long = "as", value_name = "USER")]
    pub as_user: Option<String>,
    /// A group to impersonate. May be repeated.
    #[arg(long, value_name = "GROUP")]
    pub as_group: Vec<String>,
    /// The UID to impersonate.
    #[arg(long, value_name = "UID")]
    pub as_uid: Option<String>,
}

pub(crate) fn options() -> Options {
    Options { request_time_max: REQUEST_TIMEOUT, rate: 0.0, ..Options::default() }
}

/// As for kubectl, an empty value is none.
fn given(flag: &Option<String>) -> Option<&str> {
    flag.as_deref().filter(|value| !value.is_empty())
}

/// Whether there is no file, or no current context.
pub(crate) fn is_unconfigured(error: &ConfigError) -> bool {
    match error {
        ConfigError::Read { source, .. } => source.kind() == ErrorKind::NotFound,
        ConfigError::Missing { name, .. } => name.is_empty(),
        _ => false,
    }
}

/// A path that is right in any directory.
pub(crate) fn absolute(path: &Path) -> String {
    std::path::absolute(path).as_deref().unwrap_or(path).to_string_lossy().into_owned()
}

impl Flags {
    pub(crate) fn read(&self) -> Result<Kubeconfig, ConfigError> {
        self.kubeconfig.clone().map_or_else(Kubeconfig::of_person, |path| Kubeconfig::read([path]))
    }

    pub(crate) fn named_context(&self) -> Option<&str> {
        given(&self.context)
    }

    /// The contexts that the kubeconfig has now.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn contexts(&self) -> Result<Vec<Context>, Error> {
        match self.read() {
            Err(error) if self.kubeconfig.is_none() && is_unconfigured(&error) => Ok(Vec::new()),
            file => Ok(file?.contexts().to_vec()),
        }
    }

    /// The same flags for another context.
    #[must_use]
    pub fn with_context(&self, name: &str) -> Flags {
        Flags { context: Some(name.to_owned()), ..self.clone() }
    }

    /// Reads the kubeconfig; in a pod without one, uses its service account. The result's namespace is never empty.
    ///
    /// # Errors
    /// If the file or the context cannot be used.
    pub fn config(&self) -> Result<Config, Error> {
        Ok(self.select(self.read().map(Kubeconfig::interactive))?.0)
    }

    /// Like [`Flags::config`], for a program that runs unattended; see [`Kubeconfig::interactive`].
    ///
    /// # Errors
    /// As for [`Flags::config`], and if `KUBECONFIG` is set but selects no context.
    pub fn component_config(&self) -> Result<Config, Error> {
        let file = self.read();
        if let (Ok(file), Some(_)) = (&file, std::env::var_os("KUBECONFIG")) {
            file.context(self.named_context())?;
        }
        Ok(self.select(file)?.0)
    }

    fn select(&self, file: Result<Kubeconfig, ConfigError>) -> Result<(Config, Option<Context>), Error> {
        let name = self.named_context();
        let selected = file.and_then(|file| Ok((file.config(name)?, Some(file.context(name)?.clone()))));
        let (mut config, context) = selected.or_else(|error| self.in_cluster(error).map(|config| (config, None)))?;
        if given(&self.namespace).is_some() || config.namespace.is_empty() {
            given(&self.namespace).unwrap_or("default").clone_into(&mut config.namespace);
        }
        self.impersonate(&mut config)?;
        Ok((config, context))
    }

    /// The pod's own cluster, unless another was meant.
    pub(crate) fn in_cluster(&self, error: ConfigError) -> Result<Config, ConfigError> {
        let is_unnamed = self.kubeconfig.is_none() && self.named_context().is_none() && is_unconfigured(&error);
        let config = Config::in_cluster().ok().filter(|_| is_unnamed).ok_or(error)?;
        let namespace = std::env::var("POD_NAMESPACE").ok().filter(|name| !name.is_empty());
        Ok(Config { namespace: namespace.unwrap_or(config.namespace), ..config })
    }

    pub(crate) fn impersonate(&self, config: &mut Config) -> Result<(), Error> {
        let whom = &mut config.impersonation;
        whom.user = given(&self.as_user).unwrap_or(&whom.user).to_owned();
        whom.uid = given(&self.as_uid).unwrap_or(&whom.uid).to_owned();
        if !self.as_group.is_empty() {
            whom.groups.clone_from(&self.as_group);
        }
        if whom.user.is_empty() && !(whom.uid.is_empty() && whom.groups.is_empty()) {
            return Err(Error::Invalid("impersonating a group or a UID needs a user: add --as".to_owned()));
        }
        Ok(())
    }

    /// `--as`, `--as-group` and `--as-uid`, as arguments for kubectl.
    pub fn impersonation_arguments(&self) -> Vec<String> {
        let user = given(&self.as_user).map(|user| format!("--as={user}"));
        let groups = self.as_group.iter().map(|group| format!("--as-group={group}"));
        user.into_iter().chain(groups).chain(given(&self.as_uid).map(|uid| format!("--as-uid={uid}"))).collect()
    }

    /// Creates a session. It sends no request.
    ///
    /// # Errors
    /// If the kubeconfig cannot be used.
    pub fn session(&self) -> Result<Session, Error> {
        Ok(self.session_with(options())?.0)
    }

    /// Like [`Flags::session`]. Further clients that are made from the configuration share the session's login.
    ///
    /// # Errors
    /// If the kubeconfig cannot be used.
    pub fn session_with(&self, options: Options) -> Result<(Session, Config), Error> {
        let (config, context) = self.select(self.read().map(Kubeconfig::interactive))?;
        Ok((self.connect(&config, context, options)?, config))
    }

    pub(crate) fn connect(
        &self,
        config: &Config,
        context: Option<Context>,
        options: Options,
    ) -> Result<Session, Error> {
        let mut session = Session::new(Client::new(config.clone(), options)?, &config.namespace);
        // A command may be pasted later, or into a terminal with another environment.
        if let Some(name) = context.as_ref().map(|context| &*context.name).or(self.named_context()) {
            session.kubectl = format!("{} --context {}", self.kubectl_with_files(), shell_word(name));
        }
        session.kubectl.extend(self.impersonation_arguments().iter().map(|word| format!(" {}", shell_word(word))));
        session.context = context;
        Ok(session)
    }

    fn kubectl_with_files(&self) -> String {
        let listed = std::env::var_os("KUBECONFIG").unwrap_or_default();
        let files: Vec<_> = match &self.kubeconfig {
            Some(path) => vec![absolute(path)],
            None => std::env::split_paths(&listed).filter(|path| path.exists()).map(|path| absolute(&path)).collect(),
        };
        match &files[..] {
            [] => "kubectl".to_owned(),
            [file] => format!("kubectl --kubeconfig {}", shell_word(file)),
            files => format!("KUBECONFIG={} kubectl", shell_word(&files.join(":"))),
        }
    }
}
