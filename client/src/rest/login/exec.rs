//! Runs a credential plugin. It writes to our standard error, and may read our terminal.
//!
//! Source: client-go `plugin/pkg/client/auth/exec/exec.go`.

use std::io::IsTerminal as _;
use std::process::Stdio;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use fairlead_api::time::{Instant, Precision};
use fairlead_tls::client::Identity;
use serde_json::{Value, json};
use tokio::io::AsyncReadExt as _;

use super::{Fresh, bearer, instant_at};
use crate::rest::config::{Plugin, Source};
use crate::rest::error::BoxError;

const UNATTENDED_TIME_MAX: Duration = Duration::from_secs(60);
/// As long as a device code usually lasts. Without a limit, an abandoned login would block all later ones.
const ATTENDED_TIME_MAX: Duration = Duration::from_secs(15 * 60);
const OUTPUT_BYTES_MAX: u64 = 1 << 20;

/// A kubeconfig's `interactiveMode`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Interactive {
    Never,
    IfAvailable,
    Always,
}

#[derive(Clone)]
pub(crate) struct Exec {
    pub(crate) plugin: Plugin,
    /// `None` if no person is there.
    pub(crate) interactive: Option<Interactive>,
    /// For `provideClusterInfo`: the cluster's fields, and its CA.
    pub(crate) cluster: Option<(Value, Option<Source>)>,
}

impl Exec {
    pub(super) async fn run(self) -> Result<Fresh, BoxError> {
        let limit = if self.interactive.is_some() { ATTENDED_TIME_MAX } else { UNATTENDED_TIME_MAX };
        let output = tokio::time::timeout(limit, self.output()).await.map_err(|_| "the plugin timed out")?;
        parse(&self.plugin.api_version, &output?)
    }

    fn has_input(&self) -> Result<bool, BoxError> {
        match (self.interactive, std::io::stdin().is_terminal()) {
            (None | Some(Interactive::Never), _) => Ok(false),
            (Some(Interactive::Always), false) => {
                Err("its interactiveMode is Always, but standard input is not a terminal".into())
            }
            (_, is_terminal) => Ok(is_terminal),
        }
    }

    async fn info(&self, has_input: bool) -> std::io::Result<String> {
        let mut spec = json!({"interactive": has_input});
        if let Some((cluster, ca)) = &self.cluster {
            spec["cluster"] = cluster.clone();
            if let Some(ca) = ca {
                spec["cluster"]["certificate-authority-data"] = BASE64_STANDARD.encode(ca.read().await?).into();
            }
        }
        Ok(json!({"kind": "ExecCredential", "apiVersion": self.plugin.api_version, "spec": spec}).to_string())
    }

    async fn output(&self) -> Result<Vec<u8>, BoxError> {
        let (plugin, has_input) = (&self.plugin, self.has_input()?);
        let mut command = tokio::process::Command::new(&plugin.command);
        command.args(&plugin.arguments).envs(plugin.environment.iter().cloned());
        command.env("KUBERNETES_EXEC_INFO", self.info(has_input).await?).kill_on_drop(true);
        command.stdin(if has_input { Stdio::inherit() } else { Stdio::null() }).stdout(Stdio::piped());
        let mut child = command.spawn().map_err(|error| match plugin.install_hint.trim() {
            "" => error.to_string(),
            hint => format!("{error}. {}", hint.split_whitespace().collect::<Vec<_>>().join(" ")),
        })?;
        let (mut stdout, mut output) = (child.stdout.take().expect("it is piped").take(OUTPUT_BYTES_MAX), Vec::new());
        stdout.read_to_end(&mut output).await?;
        if stdout.limit() == 0 {
            return Err("the plugin printed 1 MiB or more".into());
        }
        match child.wait().await? {
            status if status.success() => Ok(output),
            status => Err(format!("the plugin failed with {status}").into()),
        }
    }
}

/// Reads an `ExecCredential`, in JSON or YAML. No error quotes the credentials.
pub(super) fn parse(api_version: &str, output: &[u8]) -> Result<Fresh, BoxError> {
    let as_yaml = || serde_json::from_slice(&fairlead_api::yaml::to_json(output).ok()?.json).ok();
    let credential = serde_json::from_slice::<Value>(output).ok().or_else(as_yaml).unwrap_or_default();
    if credential["apiVersion"] != api_version {
        return Err(format!("the plugin printed no ExecCredential of apiVersion {api_version}").into());
    }
    let text = |field: &str| credential["status"][field].as_str().filter(|text| !text.is_empty());
    let authorization = text("token").map(bearer).transpose()?;
    let identity = text("clientCertificateData").zip(text("clientKeyData"));
    let identity = identity.map(|(certificate, key)| Identity { certificate: certificate.into(), key: key.into() });
    if authorization.is_none() && identity.is_none() {
        return Err("the plugin returned neither a token nor a client certificate".into());
    }
    let end = text("expirationTimestamp").map(|text| Instant::parse(text, Precision::Seconds)).transpose()?;
    Ok(Fresh { authorization, identity, until: end.and_then(|end| instant_at(end.seconds)) })
}
