//! Writes a kubeconfig with one cluster and one user.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::json;

/// How a kubeconfig's user authenticates.
#[derive(Clone, Copy)]
pub enum Credentials<'a> {
    /// A client certificate and its key, in PEM.
    Certificate(&'a [u8], &'a [u8]),
    /// A bearer token.
    Token(&'a str),
}

/// A self-contained kubeconfig whose cluster, user and context are all called `name`. `ca` is in PEM.
pub fn kubeconfig(name: &str, server: &str, ca: &[u8], credentials: Credentials<'_>) -> String {
    let user = match credentials {
        Credentials::Certificate(certificate, key) => json!({
            "client-certificate-data": BASE64_STANDARD.encode(certificate),
            "client-key-data": BASE64_STANDARD.encode(key),
        }),
        Credentials::Token(token) => json!({"token": token}),
    };
    let cluster = json!({"server": server, "certificate-authority-data": BASE64_STANDARD.encode(ca)});
    let kubeconfig = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": name, "cluster": cluster}],
        "users": [{"name": name, "user": user}],
        "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
        "current-context": name,
    });
    format!("{kubeconfig:#}\n")
}
