//! kubeconfig files: clusters, users, and contexts that join them.
//!
//! Promises: of several files the first that has a name counts, as kubectl merges them; relative paths are those of the file
//! they stand in; data counts before files. Proxies and `auth-provider` are refused, not passed over.
//! Source: client-go `tools/clientcmd/{loader,client_config}.go`, `tools/clientcmd/api/v1/types.go`.

use std::path::{Path, PathBuf};

use fairlead_api::json::{self, Unknown};
use fairlead_api::object::{Map, Value};
use fairlead_api::{base64, yaml};

use super::{Config, ConfigError, Impersonation, Login, Plugin, Source};

/// One or more files as one.
#[derive(Clone, Debug, Default)]
pub struct Kubeconfig {
    current_context: String,
    contexts: Vec<(String, Map)>,
    clusters: Vec<Entry>,
    users: Vec<Entry>,
}

/// A named part and the folder of the file that it is from.
#[derive(Clone, Debug)]
struct Entry {
    name: String,
    folder: PathBuf,
    fields: Map,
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

    fn add(&mut self, path: &Path, text: &[u8]) -> Result<(), ConfigError> {
        let parse = |source| ConfigError::Parse { path: path.to_owned(), source };
        let converted = yaml::to_json(text).map_err(|error| parse(error.into()))?;
        let fields = json::decode_free(&converted.json, Unknown::Ignore).map_err(|error| parse(error.into()))?.fields;
        let folder = path.parent().unwrap_or(Path::new("")).to_owned();
        if self.current_context.is_empty() {
            fields.text("current-context").unwrap_or_default().clone_into(&mut self.current_context);
        }
        for (name, map) in named(&fields, "contexts", "context") {
            if !self.contexts.iter().any(|(each, _)| *each == name) {
                self.contexts.push((name, map));
            }
        }
        for (list, field, inner) in [(&mut self.clusters, "clusters", "cluster"), (&mut self.users, "users", "user")] {
            for (name, fields) in named(&fields, field, inner) {
                if !list.iter().any(|each| each.name == name) {
                    list.push(Entry { name, folder: folder.clone(), fields });
                }
            }
        }
        Ok(())
    }

    /// What a context says; the current one when `None`.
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
        let name = context.unwrap_or(&self.current_context);
        let missing = |what, name: &str| ConfigError::Missing { what, name: name.to_owned() };
        let found = self.contexts.iter().find(|(each, _)| each == name);
        let (_, context) = found.ok_or_else(|| missing("context", name))?;
        let part = |what, name: Option<&str>, list: &'_ [Entry]| {
            let name = name.or(context.text(what)).unwrap_or_default();
            list.iter().find(|entry| entry.name == name).cloned().ok_or_else(|| missing(what, name))
        };
        let mut config = cluster(&part("cluster", cluster_name, &self.clusters)?)?;
        if user_name.or(context.text("user")).is_some_and(|user| !user.is_empty()) {
            user(&part("user", user_name, &self.users)?, &mut config)?;
        }
        context.text("namespace").unwrap_or_default().clone_into(&mut config.namespace);
        Ok(config)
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
    fn text(&self, field: &str) -> Option<&str> {
        self.fields.text(field).filter(|text| !text.is_empty())
    }

    /// `field-data` in base64, or the file that `field` names.
    fn source(&self, field: &'static str, data: &'static str) -> Result<Option<Source>, ConfigError> {
        if let Some(text) = self.text(data) {
            let bytes = base64::decode(text).map_err(|_| ConfigError::Invalid { field: data })?;
            return Ok(Some(Source::Inline(bytes)));
        }
        Ok(self.text(field).map(|path| Source::File(self.folder.join(path))))
    }

    fn refuse(&self, field: &'static str) -> Result<(), ConfigError> {
        match self.fields.get(field) {
            None | Some(Value::Null) => Ok(()),
            Some(Value::String(text)) if text.is_empty() => Ok(()),
            Some(_) => Err(ConfigError::Unsupported { field }),
        }
    }
}

fn cluster(entry: &Entry) -> Result<Config, ConfigError> {
    entry.refuse("proxy-url")?;
    Ok(Config {
        server: entry.text("server").ok_or(ConfigError::Invalid { field: "server" })?.to_owned(),
        ca: entry.source("certificate-authority", "certificate-authority-data")?,
        server_name: entry.text("tls-server-name").map(str::to_owned),
        unverified: entry.fields.get("insecure-skip-tls-verify").and_then(Value::as_bool).unwrap_or_default(),
        ..Config::default()
    })
}

fn user(entry: &Entry, config: &mut Config) -> Result<(), ConfigError> {
    entry.refuse("auth-provider")?;
    let certificate = entry.source("client-certificate", "client-certificate-data")?;
    let key = entry.source("client-key", "client-key-data")?;
    config.identity = match (certificate, key) {
        (Some(certificate), Some(key)) => Some((certificate, key)),
        (None, None) => None,
        (Some(_), None) => return Err(ConfigError::Invalid { field: "client-key" }),
        (None, Some(_)) => return Err(ConfigError::Invalid { field: "client-certificate" }),
    };
    let owned = |field| entry.text(field).unwrap_or_default().to_owned();
    config.login = if let Some(path) = entry.text("tokenFile") {
        Login::TokenFile(entry.folder.join(path))
    } else if let Some(token) = entry.text("token") {
        Login::Token(token.to_owned())
    } else if entry.text("username").is_some() {
        Login::Basic { name: owned("username"), password: owned("password") }
    } else if let Some(exec) = entry.fields.get("exec").and_then(Value::as_map) {
        Login::Exec(plugin(exec, &entry.folder)?)
    } else {
        Login::None
    };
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
    let environment = exec.get("env").and_then(Value::as_list).unwrap_or_default().iter().filter_map(Value::as_map);
    Ok(Plugin {
        api_version: text("apiVersion"),
        command: if is_path { folder.join(command) } else { command },
        arguments: texts(exec.get("args")),
        environment: environment
            .filter_map(|pair| Some((pair.text("name")?.to_owned(), pair.text("value")?.to_owned())))
            .collect(),
        install_hint: text("installHint"),
    })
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
        let proxied = FILE.replace("certificate-authority: pki/ca.crt", "proxy-url: 'http://p'");
        assert_eq!(said(&parsed(&[("a", &proxied)]), None), "the kubeconfig's proxy-url is not supported");
    }
}
