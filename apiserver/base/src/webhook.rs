//! A webhook as a kubeconfig file describes it: an object goes there, and comes back with an answer.
//!
//! Used by who asks others about users (`authn::webhook`) and access (`authz::webhook`). Tries again while the other end is
//! away or overloaded. Does not: follow changes of the file.
//! Source: apiserver `pkg/util/webhook/webhook.go`, client-go `tools/clientcmd/api/v1/types.go`.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use fairlead_api::body::{self, Form};
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::yaml;
use http::{HeaderValue, Request, Uri, header};

use crate::remote::{self, Remote};

/// Tries for one question, and the first pause between them, which grows by half each time.
const TRIES_MAX: u32 = 5;
const PAUSE_MIN: Duration = Duration::from_millis(500);

/// Why there is no answer, or no webhook.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file that the kubeconfig names, or the kubeconfig itself, cannot be read.
    #[error("cannot read {0}")]
    Read(PathBuf, #[source] std::io::Error),
    /// The kubeconfig does not say where to ask, or how.
    #[error("invalid kubeconfig {0}: {1}")]
    Kubeconfig(PathBuf, String),
    /// The other end could not be asked.
    #[error(transparent)]
    Remote(#[from] remote::Error),
    /// It answered, but with an error.
    #[error("the webhook responded with status {0}")]
    Refused(u16),
    /// It answered with something that is no object of the kind that was sent.
    #[error("invalid webhook response: {0}")]
    Answer(String),
}

/// Where to ask, and as whom.
#[derive(Clone, Debug)]
pub struct Webhook {
    remote: Remote,
    url: Uri,
    authorization: Option<HeaderValue>,
    version: String,
    /// Before it is asked again for the first time.
    pause: Duration,
    /// How long one try may take; the remote has a bound of its own.
    timeout: Duration,
}

/// The part of a kubeconfig that is in force.
struct Config<'c> {
    path: &'c Path,
    cluster: Map,
    user: Map,
}

impl Config<'_> {
    fn wrong(&self, why: impl Into<String>) -> Error {
        Error::Kubeconfig(self.path.to_owned(), why.into())
    }

    /// What stands in `name-data`, or in the file that `name` says.
    fn content(&self, map: &Map, name: &str) -> Result<Option<Vec<u8>>, Error> {
        let inline = map.text(&format!("{name}-data")).filter(|text| !text.is_empty());
        if let Some(text) = inline {
            // Go's decoder skips line breaks.
            let text = text.replace(['\r', '\n'], "");
            return STANDARD.decode(text).map(Some).map_err(|_| self.wrong(format!("{name}-data is not valid base64")));
        }
        let file = map.text(name).filter(|file| !file.is_empty());
        let file = file.map(|file| self.path.parent().unwrap_or(Path::new("")).join(file));
        file.map(|file| std::fs::read(&file).map_err(|error| Error::Read(file, error))).transpose()
    }
}

/// The entry of a list of named things.
fn named(config: &Map, list: &str, name: &str, part: &str) -> Map {
    let entries = config.list(list).iter().filter_map(Value::as_map);
    entries
        .filter(|entry| entry.text("name") == Some(name))
        .find_map(|entry| entry.map(part))
        .cloned()
        .unwrap_or_default()
}

/// Reads a kubeconfig file.
fn kubeconfig(path: &Path) -> Result<Map, Error> {
    let text = std::fs::read(path).map_err(|error| Error::Read(path.to_owned(), error))?;
    let wrong = |why: String| Error::Kubeconfig(path.to_owned(), why);
    let converted = yaml::to_json(&text).map_err(|error| wrong(error.to_string()))?;
    match json::decode_value(&converted.json) {
        Ok(Value::Map(config)) => Ok(config),
        _ => Err(wrong("the document is not a mapping".to_owned())),
    }
}

/// Who we are to somebody: a certificate with its key in PEM, and a header.
#[derive(Clone, Debug, Default)]
pub struct Identity {
    /// The certificate and its key.
    pub pair: Option<(Vec<u8>, Vec<u8>)>,
    /// The `Authorization` header.
    pub authorization: Option<HeaderValue>,
}

impl Config<'_> {
    /// The client and the `Authorization` header for an `https` server.
    fn secure(&self) -> Result<(Remote, Option<HeaderValue>), Error> {
        let authority = self.content(&self.cluster, "certificate-authority")?;
        let Identity { pair, authorization } = self.identity()?;
        let pair = pair.as_ref().map(|(certificate, key)| (&**certificate, &**key));
        let skips_verification = self.cluster.get("insecure-skip-tls-verify").and_then(Value::as_bool) == Some(true);
        let remote = match authority {
            None if skips_verification => Remote::credulous(pair)?,
            authority => Remote::new(authority.as_deref(), pair)?,
        };
        let server_name = self.cluster.text("tls-server-name").filter(|name| !name.is_empty());
        Ok((remote.with_server_name(server_name.map(str::to_owned)), authorization))
    }

    fn identity(&self) -> Result<Identity, Error> {
        let text = |name: &str| self.user.text(name).filter(|text| !text.is_empty());
        if let Some(name) = ["exec", "auth-provider"].iter().find(|name| self.user.map(name).is_some()) {
            return Err(self.wrong(format!("{name} is not supported, use a certificate or a token")));
        }
        let pair = self.content(&self.user, "client-certificate")?.zip(self.content(&self.user, "client-key")?);
        let token = match (text("token"), text("tokenFile")) {
            (Some(token), _) => Some(token.to_owned()),
            (None, Some(file)) => {
                let file = self.path.parent().unwrap_or(Path::new("")).join(file);
                let token = std::fs::read_to_string(&file).map_err(|error| Error::Read(file, error))?;
                Some(token.trim().to_owned())
            }
            (None, None) => None,
        };
        let basic = || Some(STANDARD.encode(format!("{}:{}", text("username")?, text("password").unwrap_or_default())));
        let header = token.map(|token| format!("Bearer {token}")).or_else(|| Some(format!("Basic {}", basic()?)));
        let authorization = header.map(|header| HeaderValue::from_bytes(header.as_bytes())).transpose();
        let authorization =
            authorization.map_err(|_| self.wrong("the token has characters that are invalid in an HTTP header"))?;
        Ok(Identity { pair, authorization })
    }
}

/// Who we are, by whom we talk to: users of a kubeconfig are named after hosts, as in `*.svc`.
#[derive(Clone, Debug, Default)]
pub struct Identities {
    by_host: HashMap<String, Identity>,
    /// To whom no name fits.
    usual: Identity,
}

impl Identities {
    /// As a kubeconfig file says.
    ///
    /// # Errors
    /// [`Error::Read`] and [`Error::Kubeconfig`].
    pub fn read(path: &Path) -> Result<Identities, Error> {
        let file = kubeconfig(path)?;
        let mut by_host = HashMap::new();
        for name in file.list("users").iter().filter_map(|user| user.as_map()?.text("name")) {
            let config = Config { path, cluster: Map::new(), user: named(&file, "users", name, "user") };
            by_host.insert(name.to_owned(), config.identity()?);
        }
        let context = named(&file, "contexts", file.text("current-context").unwrap_or_default(), "context");
        let usual = by_host.get("*").or_else(|| by_host.get(context.text("user")?)).cloned().unwrap_or_default();
        Ok(Identities { by_host, usual })
    }

    /// Who we are to a host; the closest name counts.
    pub fn of(&self, host: &str, port: u16) -> &Identity {
        let closest = |target: &str| {
            let wider = target.match_indices('.').map(|(at, _)| format!("*{}", &target[at..]));
            std::iter::once(target.to_owned()).chain(wider).find_map(|name| self.by_host.get(&name))
        };
        let found = closest(&format!("{host}:{port}")).or_else(|| closest(host).filter(|_| port == 443));
        found.unwrap_or(&self.usual)
    }
}

impl Webhook {
    /// As a kubeconfig file says: its current context, or its only cluster and user.
    ///
    /// # Errors
    /// [`Error::Read`], [`Error::Kubeconfig`], and certificates that cannot be used.
    pub fn read(path: &Path) -> Result<Webhook, Error> {
        let config = kubeconfig(path)?;
        let context = named(&config, "contexts", config.text("current-context").unwrap_or_default(), "context");
        let only = |list| config.list(list).first().and_then(Value::as_map).and_then(|entry| entry.text("name"));
        let name = |part, list| context.text(part).or_else(|| only(list)).unwrap_or_default();
        let config = Config {
            path,
            cluster: named(&config, "clusters", name("cluster", "clusters"), "cluster"),
            user: named(&config, "users", name("user", "users"), "user"),
        };
        let server = config.cluster.text("server").unwrap_or_default();
        let url: Uri = server.parse().map_err(|_| config.wrong(format!("the server {server:?} is not a valid URL")))?;
        let (remote, authorization) = match url.scheme_str() {
            Some("https") => config.secure()?,
            Some("http") => {
                let kubeconfig = path.display();
                tracing::warn!(%kubeconfig, "the webhook's URL is http://: calls are not encrypted and carry no credentials");
                (Remote::plaintext()?, None)
            }
            _ => return Err(config.wrong(format!("the server {server:?} must begin with https:// or http://"))),
        };
        if config.cluster.text("proxy-url").is_some_and(|proxy| !proxy.is_empty()) {
            tracing::warn!(kubeconfig = %path.display(), "proxy-url is not supported: the webhook is called directly");
        }
        Ok(Webhook {
            remote,
            url,
            authorization,
            version: "v1".to_owned(),
            pause: PAUSE_MIN,
            timeout: remote::TIME_MAX,
        })
    }

    /// The same, for objects of another version than `v1`.
    #[must_use]
    pub fn of_version(self, version: &str) -> Webhook {
        Webhook { version: version.to_owned(), ..self }
    }

    /// The same with another pause before it is asked again.
    #[must_use]
    pub fn pausing(self, pause: Duration) -> Webhook {
        Webhook { pause, ..self }
    }

    /// The same, with less time for an answer.
    #[must_use]
    pub fn within(self, timeout: Duration) -> Webhook {
        Webhook { timeout, ..self }
    }

    /// The version of the objects that it takes.
    pub fn version(&self) -> &str {
        &self.version
    }

    /// Sends an object and gives the one that comes back.
    ///
    /// # Errors
    /// The last try's.
    pub async fn ask(&self, question: &Object) -> Result<Object, Error> {
        let mut pause = self.pause;
        for _ in 1..TRIES_MAX {
            match self.ask_once(question).await {
                Err(Error::Remote(_) | Error::Refused(429 | 500..)) => tokio::time::sleep(pause).await,
                answered => return answered,
            }
            pause = pause * 3 / 2;
        }
        self.ask_once(question).await
    }

    /// Sends a body of JSON once and gives what comes back.
    ///
    /// # Errors
    /// When the other end is away, or says no.
    pub async fn post(&self, json: Bytes) -> Result<Bytes, Error> {
        let mut request = Request::new(json);
        (*request.method_mut(), *request.uri_mut()) = (http::Method::POST, self.url.clone());
        let headers = request.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        headers.insert(header::ACCEPT, HeaderValue::from_static("application/json"));
        headers.extend(self.authorization.clone().map(|value| (header::AUTHORIZATION, value)));
        let answer = self.remote.send(request).await?;
        match answer.status().is_success() {
            true => Ok(answer.into_body()),
            false => Err(Error::Refused(answer.status().as_u16())),
        }
    }

    async fn ask_once(&self, question: &Object) -> Result<Object, Error> {
        let posted = self.post(body::encode(question, Form::Json).unwrap_or_default().into());
        let answer = tokio::time::timeout(self.timeout, posted).await;
        let answer = answer.unwrap_or_else(|_| Err(remote::Error::TimedOut(self.url.to_string()).into()))?;
        let read = body::decode(&answer, Form::Json, Some(&question.kind), Unknown::Ignore);
        let object = read.map_err(|error| Error::Answer(error.to_string()))?.object;
        match object.kind == question.kind {
            true => Ok(object),
            false => Err(Error::Answer(format!("unexpected kind {}", object.kind))),
        }
    }
}

#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, missing_docs, reason = "test support")]
pub mod testing {
    //! A kubeconfig file for a server of a test.

    use super::*;
    use crate::remote::testing::Server;

    pub fn webhook(server: &Server, path: &str) -> Webhook {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("ca.pem"), &server.authority).unwrap();
        let config = format!(
            "clusters: [{{name: c, cluster: {{server: '{}{path}', certificate-authority: ca.pem}}}}]\n\
             users: [{{name: u, user: {{token: secret}}}}]\n\
             contexts: [{{name: x, context: {{cluster: c, user: u}}}}]\ncurrent-context: x\n",
            server.url
        );
        let file = folder.path().join("config");
        std::fs::write(&file, config).unwrap();
        Webhook::read(&file).unwrap()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::remote::mock::{self, Ca, Mock, json};

    fn read(cluster: &str) -> Result<Webhook, Error> {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text =
            format!("clusters: [{{name: c, cluster: {{{cluster}}}}}]\nusers: [{{name: u, user: {{token: secret}}}}]");
        std::fs::write(&file, text).unwrap();
        Webhook::read(file.path())
    }

    #[tokio::test]
    async fn http_webhook_is_called_without_credentials() {
        let server = Mock::http(async |_| json("{}")).await;
        read(&format!("server: '{}'", server.url)).unwrap().post(Bytes::new()).await.unwrap();
        assert!(!server.calls()[0].headers.contains_key(header::AUTHORIZATION));
    }

    #[test]
    fn server_without_a_usable_scheme_is_rejected_at_once() {
        for server in ["localhost:1", "ftp://localhost", "/path", ""] {
            assert!(matches!(read(&format!("server: '{server}'")), Err(Error::Kubeconfig(..))), "{server}");
        }
    }

    #[tokio::test]
    async fn tls_settings_of_the_cluster_are_honoured() {
        let ca = Ca::new();
        let server = Mock::https(&ca, async |_| json("{}")).await;
        let wrapped = STANDARD.encode(ca.pem()).replace('A', "A\\n");
        let trusted = format!("certificate-authority-data: \"{wrapped}\"");
        let other = format!("certificate-authority-data: {}", STANDARD.encode(Ca::new().pem()));
        for (settings, succeeds) in [
            (trusted.clone(), true),
            (format!("{trusted}, tls-server-name: {}", mock::SERVICE), true),
            (format!("{trusted}, tls-server-name: other.example"), false),
            ("insecure-skip-tls-verify: true".to_owned(), true),
            (format!("{other}, insecure-skip-tls-verify: true"), false),
        ] {
            let result = read(&format!("server: '{}', {settings}", server.url)).unwrap().post(Bytes::new()).await;
            assert_eq!(result.is_ok(), succeeds, "{settings}: {result:?}");
        }
        assert_eq!(server.calls()[0].headers[header::AUTHORIZATION], "Bearer secret");
    }

    #[test]
    fn the_closest_name_says_who_we_are() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("config");
        let users = ["a.b.svc", "*.b.svc", "a.b.svc:8443", "*"]
            .map(|name| format!("{{name: '{name}', user: {{token: '{name}'}}}}"));
        std::fs::write(&path, format!("users: [{}]", users.join(", "))).unwrap();
        let identities = Identities::read(&path).unwrap();
        for (host, port, expected) in [
            ("a.b.svc", 443, "a.b.svc"),
            ("a.b.svc", 8443, "a.b.svc:8443"),
            ("c.b.svc", 443, "*.b.svc"),
            ("x", 443, "*"),
            ("c.b.svc", 1, "*"),
        ] {
            let header = identities.of(host, port).authorization.clone().unwrap();
            assert_eq!(header, format!("Bearer {expected}"), "{host}:{port}");
        }
    }
}
