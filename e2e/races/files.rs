//! Changes of the files that the apiserver reloads: encryption keys, certificates, and the configuration of authentication and
//! authorization. It checks them once a second, so these tests have few rounds.

use std::cell::Cell;
use std::future::ready;

use anyhow::{Context as _, Result, anyhow, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fairlead_apiserver_auth::authn::jwt::testing::key;
use fairlead_apiserver_auth::authn::service_account::{Discovery, KeySet, Keys, PrivateKey};
use fairlead_apiserver_base::remote::Remote;
use fairlead_apiserver_base::remote::mock::{self, Ca, Call, Leaf, Mock};
use serde_json::{Value, json};

use super::server::{Apiserver, Files, Response};
use super::{CLIENTS, race, rounds, until};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const CONFIG_VERSION: &str = "apiserver.config.k8s.io/v1";

/// Encrypts with key number `round`, and also decrypts with the one before it.
fn write_keys(files: &Files, round: usize) -> Result<()> {
    let key = |number: usize| json!({"name": format!("k{number}"), "secret": STANDARD.encode(format!("{number:032}"))});
    let resources =
        json!([{"resources": ["secrets"], "providers": [{"aesgcm": {"keys": [key(round), key(round - 1)]}}]}]);
    let file = json!({"apiVersion": CONFIG_VERSION, "kind": "EncryptionConfiguration", "resources": resources});
    files.write("keys", &file.to_string())
}

#[tokio::test]
async fn secrets_stay_readable_and_writable_through_rotations_of_the_key() -> Result<()> {
    let files = Files::new()?;
    write_keys(&files, 1)?;
    let flags = "--encryption-provider-config=keys --encryption-provider-config-automatic-reload";
    let (server, writes) = (Apiserver::start(&files, flags).await?, Cell::new(0_usize));
    for name in 0..=CLIENTS {
        server.create(SECRETS, &json!({"metadata": {"name": name.to_string()}})).await?;
    }
    let request = async |client: usize| {
        let value = writes.replace(writes.get() + 1).to_string();
        let written =
            server.patch(&format!("{SECRETS}/{client}"), &json!({"stringData": {"value": value}})).await?.json();
        // An exact list is read from the store.
        let revision = written["metadata"]["resourceVersion"].as_str().context("no resourceVersion")?;
        let path = format!("{SECRETS}?resourceVersionMatch=Exact&resourceVersion={revision}");
        let list = server.get(&path).await?.require(&[200])?.json();
        ensure!(list["items"][client]["data"]["value"] == STANDARD.encode(value), "a write is missing: {list}");
        anyhow::Ok(())
    };
    let rotations = async {
        for round in 2..2 + rounds(2) {
            write_keys(&files, round)?;
            let rewrite = async |name: usize| {
                server.patch(&format!("{SECRETS}/{name}"), &json!({})).await?;
                let stored = server.stored(&format!("secrets/default/{name}")).await?.unwrap_or_default();
                anyhow::Ok(stored.starts_with(&format!("k8s:enc:aesgcm:v1:k{round}:")))
            };
            until("the new key", async || rewrite(CLIENTS).await).await?;
            for name in 0..CLIENTS {
                ensure!(rewrite(name).await?, "Secret {name} was written again, but not with key {round}");
            }
        }
        anyhow::Ok(())
    };
    race(request, rotations).await
}

/// The status code of a request on a new connection, which trusts `authorities` and presents `leaf`.
async fn connect(server: &Apiserver, authorities: &str, leaf: &Leaf) -> Result<u16> {
    let (certificate, key) = (leaf.certificate.pem(), leaf.key.serialize_pem());
    let client = Remote::new(Some(authorities.as_bytes()), Some((certificate.as_bytes(), key.as_bytes())))?;
    Ok(server.send_as(&client, None, "GET /version", &Value::Null).await?.code)
}

#[tokio::test]
async fn handshakes_succeed_while_the_serving_certificate_and_the_client_cas_change() -> Result<()> {
    let (files, cas) = (Files::new()?, [Ca::new(), Ca::new()]);
    files.write("clients.crt", &files.ca.pem())?;
    let server = Apiserver::start(&files, "--client-ca-file=clients.crt --anonymous-auth=false").await?;
    let all = [files.ca.pem(), cas[0].pem(), cas[1].pem()].concat();
    let clients = [(files.ca.issue("trusted", &[]), 200), (Ca::new().issue("untrusted", &[]), 401)];
    let request = async |client: usize| {
        let (leaf, expected) = &clients[client % 2];
        let code = connect(&server, &all, leaf).await?;
        ensure!(code == *expected, "expected {expected}, got {code}");
        anyhow::Ok(())
    };
    let changes = async {
        let users = cas.each_ref().map(|ca| ca.issue("user", &[]));
        for round in 0..rounds(2) {
            let (new, old) = (round % 2, (round + 1) % 2);
            files.write_serving(&cas[new].issue("server", &["127.0.0.1"]))?;
            files.write("clients.crt", &[files.ca.pem(), cas[new].pem()].concat())?;
            let is_new =
                async || Ok(connect(&server, &cas[new].pem(), &users[new]).await.is_ok_and(|code| code == 200));
            until("the new certificates", is_new).await?;
            ensure!(connect(&server, &all, &users[old]).await? == 401, "the removed CA is still trusted");
        }
        anyhow::Ok(())
    };
    race(request, changes).await
}

/// An OpenID issuer with this key, and an authorization webhook that allows the path at which it is called.
fn identity_provider(key: &PrivateKey, call: &Call) -> mock::Reply {
    if call.path.starts_with("/round") {
        let mut review: Value = serde_json::from_str(&call.body).ok()?;
        review["status"] = json!({"allowed": review["spec"]["nonResourceAttributes"]["path"] == call.path});
        return mock::json(review);
    }
    let host = call.headers.get("host")?.to_str().ok()?;
    let keys = Keys::new(KeySet { signing: key.clone(), trusted: vec![key.public.clone()] });
    let documents = Discovery::new(&format!("https://{host}"), "", host, keys).ok()?;
    mock::json(if call.path.ends_with("jwks") { documents.keys() } else { documents.configuration() })
}

/// Names users `round-<round>:…`, and lets them get `/round-<round>`.
fn write_access(files: &Files, provider: &Mock, round: usize) -> Result<()> {
    let jwt = json!([{
        "issuer": {"url": provider.url, "audiences": ["cluster"], "certificateAuthority": files.ca.pem()},
        "claimMappings": {"username": {"claim": "sub", "prefix": format!("round-{round}:")}},
    }]);
    let authentication = json!({"apiVersion": CONFIG_VERSION, "kind": "AuthenticationConfiguration", "jwt": jwt});
    files.write("authentication", &authentication.to_string())?;
    let kubeconfig = format!("webhook-{round}");
    let cluster =
        json!({"server": format!("{}/round-{round}", provider.url), "certificate-authority-data": files.ca_bundle()});
    files.write(&kubeconfig, &json!({"clusters": [{"name": "c", "cluster": cluster}]}).to_string())?;
    let webhook = json!({
        "timeout": "30s", "subjectAccessReviewVersion": "v1", "failurePolicy": "Deny",
        "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": files.path(&kubeconfig)},
    });
    let authorizers =
        json!([{"type": "RBAC", "name": "rbac"}, {"type": "Webhook", "name": "hook", "webhook": webhook}]);
    let authorization =
        json!({"apiVersion": CONFIG_VERSION, "kind": "AuthorizationConfiguration", "authorizers": authorizers});
    files.write("authorization", &authorization.to_string())
}

#[tokio::test]
async fn users_keep_their_access_while_authentication_and_authorization_are_reloaded() -> Result<()> {
    let (files, issuers_key, other_key, issued) = (Files::new()?, key(), key(), Cell::new(0_usize));
    let published = issuers_key.clone();
    let provider = Mock::https(&files.ca, move |call: Call| ready(identity_provider(&published, &call))).await;
    write_access(&files, &provider, 0)?;
    let flags = "--authentication-config=authentication --authorization-config=authorization";
    let server = Apiserver::start(&files, flags).await?;
    let get = async |key: &PrivateKey, path: &str| -> Result<Response> {
        // Each token is new, so that the cache of tokens does not answer.
        let (id, expiry) = (issued.replace(issued.get() + 1).to_string(), jiff::Timestamp::now().as_second() + 3_600);
        let claims = json!({"iss": provider.url, "aud": "cluster", "sub": "ann", "jti": id, "exp": expiry});
        let token = key.sign(&claims).map_err(|error| anyhow!("cannot sign a token: {error:?}"))?;
        server.send_as(&server.remote, Some(&token), &format!("GET {path}"), &Value::Null).await
    };
    let request = async |client: usize| match client {
        0 => get(&other_key, "/version").await?.require(&[401]).map(drop),
        1 => get(&issuers_key, SECRETS).await?.require(&[403]).map(drop),
        _ => get(&issuers_key, "/version").await?.require(&[200]).map(drop),
    };
    let changes = async {
        for round in 1..=rounds(2) {
            write_access(&files, &provider, round)?;
            let (user, path) = (format!("round-{round}:ann"), format!("/round-{round}"));
            until(&user, async || Ok(get(&issuers_key, SECRETS).await?.text.contains(&user))).await?;
            // Nothing is served there, so an authorized request gets a 404.
            until(&path, async || Ok(get(&issuers_key, &path).await?.code == 404)).await?;
            get(&issuers_key, &format!("/round-{}", round - 1)).await?.require(&[403])?;
        }
        anyhow::Ok(())
    };
    race(request, changes).await
}
