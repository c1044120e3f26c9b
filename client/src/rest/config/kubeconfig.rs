//! kubeconfig files: clusters, users, and contexts that join them.
//!
//! Promises: of several files the first that has a name counts, as kubectl merges them; relative paths are those of the file
//! they stand in; data counts before files.
//! Source: client-go `tools/clientcmd/{loader,client_config}.go`, `tools/clientcmd/api/v1/types.go`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use fairlead_api::json::{self, Unknown};
use fairlead_api::object::{Map, Value};
use fairlead_api::{base64, yaml};

use super::{Config, ConfigError, Impersonation, Login, Origin, Plugin, SharedLogin, Source, Tokens};
use crate::rest::login::{Credentials, Exec, Interactive, Oidc};
use crate::rest::proxy::{self, Proxy};

/// One or more files as one.
#[derive(Clone, Debug, Default)]
pub struct Kubeconfig {
    current_context: String,
    contexts: Vec<Context>,
    pub(super) clusters: Vec<Entry>,
    pub(super) users: Vec<Entry>,
    is_interactive: bool,
}

/// A context of a kubeconfig.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Context {
    /// Its name.
    pub name: String,
    /// The name of its cluster.
    pub cluster: String,
    /// The name of its user in the kubeconfig, which need not be the name that the server knows.
    pub user: String,
    /// Its namespace; may be empty.
    pub namespace: String,
}

/// A named part and the file that it is from.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(super) name: String,
    pub(super) file: PathBuf,
    pub(super) fields: Map,
}

impl Kubeconfig {
    /// Reads files, in the order in which they count.
    ///
    /// # Errors
    /// When one cannot be read, or is no kubeconfig.
    pub fn read(paths: impl IntoIterator<Item = PathBuf>) -> Result<Kubeconfig, ConfigError> {
        let mut all = Kubeconfig::default();
        for path in paths {
            let text = std::fs::read(&path).map_err(|source| ConfigError::Read { path: path.clone(), source })?;
            all.add(&path, &text)?;
        }
        Ok(all)
    }

    /// The files that kubectl would read: those of `KUBECONFIG` that are there, else the one in the home folder.
    ///
    /// # Errors
    /// As [`Kubeconfig::read`].
    pub fn of_person() -> Result<Kubeconfig, ConfigError> {
        let listed = std::env::var_os("KUBECONFIG").filter(|paths| !paths.is_empty());
        let paths: Vec<PathBuf> = match listed {
            Some(paths) => std::env::split_paths(&paths).filter(|path| path.exists()).collect(),
            None => std::env::home_dir().into_iter().map(|home| home.join(".kube/config")).collect(),
        };
        Kubeconfig::read(paths)
    }

    /// For a command that a person runs: the environment's proxy is used, a plugin may read the terminal and wait for a
    /// browser, and a token that is renewed in the file is picked up.
    ///
    /// Components do without this. Their machine's `HTTPS_PROXY` is meant for registries, and may not reach the apiserver.
    #[must_use]
    pub fn interactive(self) -> Kubeconfig {
        Kubeconfig { is_interactive: true, ..self }
    }

    /// All contexts, in the order of the files.
    pub fn contexts(&self) -> &[Context] {
        &self.contexts
    }

    /// A context; the current one when `None`.
    ///
    /// # Errors
    /// If there is none of that name.
    pub fn context(&self, name: Option<&str>) -> Result<&Context, ConfigError> {
        let name = name.unwrap_or(&self.current_context);
        let found = self.contexts.iter().find(|each| each.name == name);
        found.ok_or_else(|| ConfigError::Missing { what: "context", name: name.to_owned() })
    }

    pub(crate) fn add(&mut self, path: &Path, text: &[u8]) -> Result<(), ConfigError> {
        let parse = |source| ConfigError::Parse { path: path.to_owned(), source };
        let converted = yaml::to_json(text).map_err(|error| parse(error.into()))?;
        let fields = json::decode_free(&converted.json, Unknown::Ignore).map_err(|error| parse(error.into()))?.fields;
        if self.current_context.is_empty() {
            fields.text("current-context").unwrap_or_default().clone_into(&mut self.current_context);
        }
        for (name, map) in named(&fields, "contexts", "context") {
            if !self.contexts.iter().any(|each| each.name == name) {
                let [cluster, user, namespace] =
                    ["cluster", "user", "namespace"].map(|field| map.text(field).unwrap_or_default().to_owned());
                self.contexts.push(Context { name, cluster, user, namespace });
            }
        }
        for (list, field, inner) in [(&mut self.clusters, "clusters", "cluster"), (&mut self.users, "users", "user")] {
            for (name, fields) in named(&fields, field, inner) {
                if !list.iter().any(|each| each.name == name) {
                    list.push(Entry { name, file: path.to_owned(), fields });
                }
            }
        }
        Ok(())
    }

    /// What a context says; the current one when `None`. As in kubectl, an `http://` server gets no login,
    /// except from a component that reaches it directly at a loopback address.
    ///
    /// # Errors
    /// When the context, or what it names, is not there or cannot be used.
    pub fn config(&self, context: Option<&str>) -> Result<Config, ConfigError> {
        self.config_with(context, None, None)
    }

    /// Like [`Kubeconfig::config`], with another cluster or user than the context's, as kubectl's `--cluster` and `--user` select.
    ///
    /// # Errors
    /// As [`Kubeconfig::config`].
    pub fn config_with(
        &self,
        context: Option<&str>,
        cluster_name: Option<&str>,
        user_name: Option<&str>,
    ) -> Result<Config, ConfigError> {
        let context = self.context(context)?;
        let part = |what, name: &str, list: &'_ [Entry]| {
            let found = list.iter().find(|entry| entry.name == name).cloned();
            found.ok_or_else(|| ConfigError::Missing { what, name: name.to_owned() })
        };
        let server = part("cluster", cluster_name.unwrap_or(&context.cluster), &self.clusters)?;
        let mut config = Config { namespace: context.namespace.clone(), ..cluster(&server)? };
        if !config.server.contains("://") {
            // kubectl takes this for plain HTTP, and sends no credentials.
            config.server.insert_str(0, "http://");
        } else if let Some(name) = Some(user_name.unwrap_or(&context.user)).filter(|name| !name.is_empty()) {
            match part("user", name, &self.users) {
                Ok(entry) => {
                    user(&entry, &mut config)?;
                    if config.may_get_login(!self.is_interactive && server.text("proxy-url").is_none()) {
                        config.login = self.login(&server, &entry, &config)?;
                    }
                }
                // kubectl goes on without credentials, which an authenticating proxy does not need.
                Err(_) if self.is_interactive && user_name.is_none() => {}
                Err(error) => return Err(error),
            }
        }
        let proxy = match server.text("proxy-url") {
            Some(url) if proxy::parse(url).is_none() => return Err(ConfigError::Invalid { field: "proxy-url" }),
            Some(url) => Proxy::Url(url.to_owned()),
            None => self.default_proxy(),
        };
        Ok(Config { proxy, ..config })
    }

    fn default_proxy(&self) -> Proxy {
        if self.is_interactive { Proxy::Environment } else { Proxy::Direct }
    }

    fn login(&self, cluster: &Entry, user: &Entry, config: &Config) -> Result<Login, ConfigError> {
        let (token, file) = (user.text("token"), user.text("tokenFile").map(|path| user.folder().join(path)));
        Ok(if let Some(path) = file.filter(|path| token.is_none() || path.exists()) {
            Login::TokenFile(path)
        } else if token.is_some() && self.is_interactive {
            Login::Tokens(Tokens(Arc::new(Origin::new(cluster, user))))
        } else if let Some(token) = token {
            Login::Token(token.to_owned())
        } else if let Some(name) = user.text("username") {
            Login::Basic { name: name.to_owned(), password: user.text("password").unwrap_or_default().to_owned() }
        } else if let Some(provider) = user.fields.map("auth-provider") {
            if provider.text("name") != Some("oidc") {
                return Err(ConfigError::Unsupported { field: "auth-provider other than oidc" });
            }
            let oidc = Oidc { origin: Origin::new(cluster, user), proxy: self.default_proxy() };
            Login::Shared(SharedLogin::new(Credentials::oidc(oidc)))
        } else if let Some(exec) = user.fields.map("exec").filter(|_| config.identity.is_none() || !self.is_interactive)
        {
            let plugin = plugin(exec, user.folder())?;
            let has_info = exec.get("provideClusterInfo").and_then(Value::as_bool) == Some(true);
            let info = has_info.then(|| (cluster_info(cluster), config.ca.clone()));
            match (self.is_interactive.then(|| interactive_mode(exec)).transpose()?, info) {
                (None, None) => Login::Exec(plugin),
                (interactive, cluster) => {
                    Login::Shared(SharedLogin::new(Credentials::exec(Exec { plugin, interactive, cluster })))
                }
            }
        } else {
            Login::None
        })
    }
}

/// The maps of a list of `{name, inner}`.
fn named<'m>(fields: &'m Map, list: &str, inner: &'m str) -> impl Iterator<Item = (String, Map)> + 'm {
    let list = fields.get(list).and_then(Value::as_list).unwrap_or_default();
    list.iter().filter_map(move |entry| {
        let entry = entry.as_map()?;
        let fields = entry.get(inner).and_then(Value::as_map).cloned().unwrap_or_default();
        Some((entry.text("name")?.to_owned(), fields))
    })
}

impl Entry {
    fn folder(&self) -> &Path {
        self.file.parent().unwrap_or(Path::new(""))
    }

    pub(crate) fn text(&self, field: &str) -> Option<&str> {
        self.fields.text(field).filter(|text| !text.is_empty())
    }

    /// `field-data` in base64, or the file that `field` names.
    pub(crate) fn source(&self, field: &'static str, data: &'static str) -> Result<Option<Source>, ConfigError> {
        if let Some(text) = self.text(data) {
            let bytes = base64::decode(text).map_err(|_| ConfigError::Invalid { field: data })?;
            return Ok(Some(Source::Inline(bytes)));
        }
        Ok(self.text(field).map(|path| Source::File(self.folder().join(path))))
    }
}

fn cluster(entry: &Entry) -> Result<Config, ConfigError> {
    Ok(Config {
        server: entry.text("server").ok_or(ConfigError::Invalid { field: "server" })?.to_owned(),
        ca: entry.source("certificate-authority", "certificate-authority-data")?,
        server_name: entry.text("tls-server-name").map(str::to_owned),
        unverified: entry.fields.get("insecure-skip-tls-verify").and_then(Value::as_bool).unwrap_or_default(),
        ..Config::default()
    })
}

fn user(entry: &Entry, config: &mut Config) -> Result<(), ConfigError> {
    let certificate = entry.source("client-certificate", "client-certificate-data")?;
    let key = entry.source("client-key", "client-key-data")?;
    config.identity = match (certificate, key) {
        (Some(certificate), Some(key)) => Some((certificate, key)),
        (None, _) => None,
        (Some(_), None) => return Err(ConfigError::Invalid { field: "client-key" }),
    };
    let owned = |field| entry.text(field).unwrap_or_default().to_owned();
    config.impersonation = Impersonation {
        user: owned("as"),
        uid: owned("as-uid"),
        groups: texts(entry.fields.get("as-groups")),
        extra: match entry.fields.get("as-user-extra").and_then(Value::as_map) {
            Some(map) => map.iter().map(|(key, values)| (key.to_owned(), texts(Some(values)))).collect(),
            None => Vec::new(),
        },
    };
    Ok(())
}

fn plugin(exec: &Map, folder: &Path) -> Result<Plugin, ConfigError> {
    let text = |field| exec.text(field).unwrap_or_default().to_owned();
    let command = PathBuf::from(text("command"));
    if command.as_os_str().is_empty() {
        return Err(ConfigError::Invalid { field: "exec.command" });
    }
    // A name without a slash is looked for in the PATH.
    let is_path = command.components().count() > 1;
    let environment = exec.maps("env");
    Ok(Plugin {
        api_version: text("apiVersion"),
        command: if is_path { folder.join(command) } else { command },
        arguments: texts(exec.get("args")),
        environment: environment
            .filter_map(|pair| Some((pair.text("name")?.to_owned(), pair.text("value").unwrap_or_default().to_owned())))
            .collect(),
        install_hint: text("installHint"),
    })
}

fn interactive_mode(exec: &Map) -> Result<Interactive, ConfigError> {
    match exec.text("interactiveMode").unwrap_or_default() {
        "Never" => Ok(Interactive::Never),
        "" | "IfAvailable" => Ok(Interactive::IfAvailable),
        "Always" => Ok(Interactive::Always),
        _ => Err(ConfigError::Invalid { field: "exec.interactiveMode" }),
    }
}

/// What a plugin is told of a cluster, apart from its CA.
fn cluster_info(cluster: &Entry) -> serde_json::Value {
    let convert = |value: &Value| serde_json::from_slice::<serde_json::Value>(&json::to_vec(value)).unwrap_or_default();
    let mut extensions = cluster.fields.maps("extensions");
    let extension = extensions.find(|each| each.text("name") == Some("client.authentication.k8s.io/exec"));
    let mut info = serde_json::json!({"config": extension.and_then(|each| each.get("extension")).map(convert)});
    for field in ["server", "tls-server-name", "insecure-skip-tls-verify", "proxy-url", "disable-compression"] {
        if let Some(value) = cluster.fields.get(field) {
            info[field] = convert(value);
        }
    }
    info
}

fn texts(list: Option<&Value>) -> Vec<String> {
    let list = list.and_then(Value::as_list).unwrap_or_default();
    list.iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
apiVersion: v1
kind: Config
current-context: admin
contexts:
- {name: admin, context: {cluster: c, user: u, namespace: web}}
- {name: robot, context: {cluster: c, user: r}}
- {name: lost, context: {cluster: elsewhere}}
clusters:
- name: c
  cluster: {server: "https://10.0.0.1:6443", certificate-authority: pki/ca.crt, tls-server-name: kubernetes}
users:
- {name: u, user: {client-certificate-data: Y2VydA==, client-key-data: a2V5}}
- name: r
  user:
    as: jane
    as-groups: [dev]
    exec: {apiVersion: client.authentication.k8s.io/v1, command: ./bin/login, args: [-x], env: [{name: A, value: b}]}
"#;

    fn parsed(files: &[(&str, &str)]) -> Kubeconfig {
        let mut all = Kubeconfig::default();
        for (path, text) in files {
            all.add(Path::new(path), text.as_bytes()).unwrap();
        }
        all
    }

    #[test]
    fn a_context_joins_a_cluster_and_a_user() {
        let config = parsed(&[("/etc/k/config", FILE)]).config(None).unwrap();
        assert_eq!(config.server, "https://10.0.0.1:6443");
        assert_eq!(config.ca, Some(Source::File("/etc/k/pki/ca.crt".into())));
        assert_eq!(config.identity, Some((Source::Inline(b"cert".into()), Source::Inline(b"key".into()))));
        assert_eq!((config.namespace.as_str(), config.server_name.as_deref()), ("web", Some("kubernetes")));
    }

    #[test]
    fn data_may_be_wrapped_over_lines() {
        let identity = |key: &str| {
            let user =
                format!("users:\n- name: u\n  user:\n    client-certificate-data: |\n      Y2Vy\n      dA==\n{key}\n");
            parsed(&[("a", &user), ("b", FILE)]).config(Some("admin")).map(|config| config.identity)
        };
        let expected = (Source::Inline(b"cert".into()), Source::Inline(b"key".into()));
        assert_eq!(identity(r#"    client-key-data: "a2\r\nV5\r\n""#).unwrap(), Some(expected));
        assert!(identity("    client-key-data: a2 V5").is_err());
    }

    #[test]
    fn a_program_can_log_in_and_a_user_can_stand_for_another() {
        let config = parsed(&[("/etc/k/config", FILE)]).config(Some("robot")).unwrap();
        let Login::Exec(plugin) = config.login else { panic!("{:?}", config.login) };
        assert_eq!((plugin.command, plugin.arguments), ("/etc/k/./bin/login".into(), vec!["-x".to_owned()]));
        assert_eq!((config.impersonation.user.as_str(), config.impersonation.groups.len()), ("jane", 1));
    }

    #[tokio::test]
    async fn a_loopback_server_without_tls_gets_no_token_from_a_command_or_through_a_proxy() {
        let local = FILE.replace("a2V5", "a2V5, token: t").replace("https://10.0.0.1", "http://127.0.0.1");
        let proxied = local.replace("certificate-authority: pki/ca.crt", "proxy-url: 'http://p'");
        for all in [parsed(&[("a", &local)]).interactive(), parsed(&[("a", &proxied)])] {
            let credentials = SharedLogin::of(&all.config(None).unwrap().login).credentials;
            assert_eq!(credentials.authorization().await.unwrap(), None);
        }
    }

    #[test]
    fn a_server_without_tls_gets_no_login() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for login in ["token: t", "tokenFile: t", "username: a, password: b", "exec: {command: login}"] {
            let text = FILE.replace("a2V5", &format!("a2V5, as: jane, {login}"));
            let plain = parsed(&[("a", &text.replace("https://", "http://"))]).config(None).unwrap();
            assert_eq!((plain.login, plain.impersonation.user.as_str()), (Login::None, "jane"), "{login}");
            let local = text.replace("https://10.0.0.1", "http://127.0.0.1");
            let has_token = |all: Kubeconfig| all.config(None).unwrap().login != Login::None;
            assert!(has_token(parsed(&[("a", &local)])), "{login}");
            std::fs::write(&file, text).unwrap();
            let through = |master| Config::of_component(Some(file.path()), Some(master)).unwrap().login;
            assert!(through("http://a") == Login::None && through("https://a") != Login::None, "{login}");
        }
    }

    #[test]
    fn the_first_file_that_has_a_name_counts() {
        let other = "current-context: x\nclusters:\n- {name: c, cluster: {server: 'http://other'}}\n";
        let config = parsed(&[("a", FILE), ("b", other)]).config(None).unwrap();
        assert_eq!(config.server, "https://10.0.0.1:6443");
        let all = parsed(&[("b", other), ("a", FILE)]);
        assert_eq!(all.config(Some("admin")).unwrap().server, "http://other");
    }

    #[test]
    fn what_is_missing_or_cannot_be_done_is_said() {
        let said = |all: &Kubeconfig, context| all.config(context).unwrap_err().to_string();
        let all = parsed(&[("a", FILE)]);
        assert_eq!(said(&all, Some("nobody")), r#"the kubeconfig has no context "nobody""#);
        assert_eq!(said(&all, Some("lost")), r#"the kubeconfig has no cluster "elsewhere""#);
        let proxied = FILE.replace("certificate-authority: pki/ca.crt", "proxy-url: 'ftp://p'");
        assert_eq!(said(&parsed(&[("a", &proxied)]), None), "the kubeconfig's proxy-url is not valid");
        (0..=FILE.len()).for_each(|end| crate::rest::fuzz(&FILE.as_bytes()[..end]));
    }

    #[test]
    fn a_component_uses_only_the_proxy_of_its_kubeconfig() {
        let proxy = |all: Kubeconfig| all.config(None).unwrap().proxy;
        assert!(proxy(parsed(&[("a", FILE)])) == Proxy::Direct);
        assert!(proxy(parsed(&[("a", FILE)]).interactive()) == Proxy::Environment);
        let proxied = FILE.replace("certificate-authority: pki/ca.crt", "proxy-url: 'http://p'");
        assert_eq!(proxy(parsed(&[("a", &proxied)])), Proxy::Url("http://p".to_owned()));
    }

    #[tokio::test]
    async fn a_renewed_token_is_picked_up_unless_it_is_another_servers() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let with = |token: &str| FILE.replace("a2V5", &format!("a2V5, token: {token}"));
        std::fs::write(&file, with("one")).unwrap();
        let config = Kubeconfig::read([file.path().to_owned()]).unwrap().interactive().config(None).unwrap();
        let credentials = SharedLogin::of(&config.login).credentials;
        for (text, expected) in [
            (with("one"), "Bearer one"),
            (with("two").replace("current-context: admin", "current-context: robot"), "Bearer two"),
            ("{".to_owned(), "Bearer two"),
            (with("three").replace("10.0.0.1", "10.0.0.2"), "Bearer two"),
        ] {
            std::fs::write(&file, text).unwrap();
            assert!(credentials.refused(0).await);
            assert_eq!(credentials.authorization().await.unwrap().unwrap(), expected);
        }
    }
}
