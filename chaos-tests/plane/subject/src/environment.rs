//! What a pod would give the subject: credentials, ports of its own, and a certificate for its webhooks.

use std::ffi::OsString;
use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};

use fairlead_api::object::Object;
use fairlead_chaos_tests::cluster::process::Port;
use fairlead_client::typed::Api;
use fairlead_errors::chain;
use fairlead_plane_run::Cluster;
use fairlead_typed::authentication_v1::TokenRequest;
use fairlead_typed::core_v1::ServiceAccount;
use serde_json::json;

use crate::traffic::SUBJECT;
use crate::workload::{Account, Workload};
use crate::{Error, project};

const TOKEN_SECONDS: i64 = 86_400;
/// Where controller-runtime looks for `tls.crt` and `tls.key`, below `$TMPDIR`.
const CERTIFICATES: &str = "k8s-webhook-server/serving-certs";
/// Runs `$CHAOS_COMMAND` in a mount namespace in which the ServiceAccount's files are where a pod has them.
const MOUNTED: &str = r#"exec unshare --map-root-user --mount /bin/sh -ec '
    mount -n -t tmpfs tmpfs /var/run/
    mkdir -p /var/run/secrets/kubernetes.io
    ln -s "$CHAOS_ACCOUNT_DIR" /var/run/secrets/kubernetes.io/serviceaccount
    exec /bin/sh -c "$CHAOS_COMMAND"'"#;

/// How the subject is started in one cluster.
pub(crate) struct Environment {
    pub(crate) command: String,
    pub(crate) variables: Vec<(&'static str, OsString)>,
    /// Where the apiserver calls the subject's webhooks, if it has any.
    pub(crate) webhook: Option<SocketAddrV4>,
    ports: Vec<Port>,
}

fn write(directory: &Path, name: &str, content: &[u8]) -> Result<PathBuf, Error> {
    let path = directory.join(name);
    let written = fs::create_dir_all(directory).and_then(|()| fs::write(&path, content));
    written.map_err(|error| Error::Precondition(format!("cannot write {}: {error}", path.display())))?;
    Ok(path)
}

impl Environment {
    pub(crate) fn new(command: &str, job: usize) -> Result<Environment, Error> {
        let variables = vec![("CHAOS_JOB", job.to_string().into())];
        let mut environment = Environment { command: command.to_owned(), variables, webhook: None, ports: Vec::new() };
        for name in ["CHAOS_PORT", "CHAOS_METRICS_PORT"] {
            let port = environment.reserve()?;
            environment.set(name, port.to_string());
        }
        Ok(environment)
    }

    fn set(&mut self, name: &'static str, value: impl Into<OsString>) {
        self.variables.push((name, value.into()));
    }

    fn reserve(&mut self) -> Result<u16, Error> {
        let port = Port::reserve().map_err(|error| Error::Precondition(error.to_string()))?;
        let number = port.address().port();
        self.ports.push(port);
        Ok(number)
    }

    /// Returns the objects to apply, with their webhooks directed at the subject.
    pub(crate) fn setup(&mut self, cluster: &Cluster, workload: &Workload) -> Result<Vec<Object>, Error> {
        let port = workload.webhook_port.map_or_else(|| self.reserve(), |port| Ok(port.get()))?;
        let (address, pki) = (SocketAddrV4::new(Ipv4Addr::LOCALHOST, port), cluster.pki());
        let temporary = cluster.dir().join(SUBJECT);
        let certificates = temporary.join(CERTIFICATES);
        write(&certificates, "tls.crt", &pki.serving.certificate)?;
        write(&certificates, "tls.key", &pki.serving.key)?;
        self.set("CHAOS_WEBHOOK_PORT", port.to_string());
        self.set("CHAOS_CERT_DIR", certificates);
        let home = workload.service_account.as_ref().map(|account| account.namespace.as_str());
        let mut objects = project::complete(&workload.setup, home);
        for object in &mut objects {
            if project::redirect_webhooks(object, address, &pki.ca) && self.webhook.replace(address).is_none() {
                self.set("TMPDIR", &temporary);
            }
        }
        Ok(objects)
    }

    /// Gives the subject the credentials of a ServiceAccount, or else an administrator's.
    pub(crate) async fn authenticate(&mut self, cluster: &Cluster, account: Option<&Account>) -> Result<(), Error> {
        let Some(account) = account else {
            self.set("KUBECONFIG", cluster.kubeconfig(SUBJECT).await?);
            return Ok(());
        };
        let (server, token) = (cluster.client(SUBJECT).await?.server, token(cluster, account).await?);
        let directory = cluster.dir().join("serviceaccount");
        let ca = write(&directory, "ca.crt", &cluster.pki().ca)?;
        let context = json!({"cluster": "chaos", "user": SUBJECT, "namespace": account.namespace});
        let kubeconfig = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "chaos", "cluster": {"server": server, "certificate-authority": ca.to_string_lossy()}}],
            "users": [{"name": SUBJECT, "user": {"token": token}}],
            "contexts": [{"name": "chaos", "context": context}],
            "current-context": "chaos",
        });
        self.set("KUBECONFIG", write(&directory, "kubeconfig", kubeconfig.to_string().as_bytes())?);
        if account.mount {
            write(&directory, "token", token.as_bytes())?;
            write(&directory, "namespace", account.namespace.as_bytes())?;
            let command = std::mem::replace(&mut self.command, MOUNTED.to_owned());
            self.set("CHAOS_COMMAND", command);
            self.set("CHAOS_ACCOUNT_DIR", directory);
            self.set("KUBERNETES_SERVICE_HOST", Ipv4Addr::LOCALHOST.to_string());
            self.set("KUBERNETES_SERVICE_PORT", server.rsplit(':').next().unwrap_or_default());
        }
        Ok(())
    }
}

async fn token(cluster: &Cluster, Account { namespace, name, .. }: &Account) -> Result<String, Error> {
    let mut request = TokenRequest::default();
    request.spec_mut().set_expiration_seconds(TOKEN_SECONDS);
    match Api::<ServiceAccount>::new(cluster.admin()).within(namespace).post(name, "token", &request).await {
        Ok(response) => Ok(response.status().token().to_owned()),
        Err(error) if error.is_not_found() => {
            Err(Error::Usage(format!("workload: ServiceAccount {namespace}/{name} is not in `setup`")))
        }
        Err(error) => Err(Error::Inconclusive(format!("cannot get a token for {namespace}/{name}: {}", chain(&error)))),
    }
}
