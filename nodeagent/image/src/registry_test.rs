//! Tests of the registry client against mock servers on loopback.

use std::io::{Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use fairlead_tls::{ClientVerifier, PrivateKey, Roots, certified_key, pem};
use rustls::sign::SingleCertAndKey;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::reference::Version;
use crate::registries::Document;
use crate::registry::{Repository, bearer_challenge};
use crate::store::UNFINISHED_LIFETIME;
use crate::store_test::{layer, store, stored};
use crate::{Credentials, Digest, Error, Registries};

/// A body that never ends.
const ENDLESS: &str = "endless";
const TEST_FILES: &str = "../../lib/tls/testdata";

/// Serves the status (with any headers) and the body that `respond` returns for the server's address and a request.
async fn serve(respond: impl Fn(&str, &str) -> (String, String) + Send + 'static) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let own = address.clone();
    fairlead_task::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            let mut buffer = vec![0; 64 << 10];
            let count = socket.read(&mut buffer).await.unwrap_or(0);
            if !buffer.starts_with(b"GET ") && !buffer.starts_with(b"POST ") {
                continue;
            }
            let (head, body) = respond(&own, &String::from_utf8_lossy(&buffer[..count]));
            drop(socket.write_all(format!("HTTP/1.1 {head}\r\nConnection: close\r\n\r\n{body}").as_bytes()).await);
            while body == ENDLESS && socket.write_all(&buffer).await.is_ok() {}
        }
    });
    address
}

fn challenge(address: &str) -> (String, String) {
    let header = format!(r#"WWW-Authenticate: Bearer realm="http://{address}/token",service="a service""#);
    (format!("401 No\r\n{header}"), String::new())
}

fn ok(body: &str) -> (String, String) {
    ("200 OK".into(), body.into())
}

async fn resolve(address: &str) -> Result<(Repository, Vec<u8>), Error> {
    resolve_as(address, &Credentials::Basic("u".into(), "p".into()), true).await
}

async fn resolve_as(
    address: &str,
    credentials: &Credentials,
    is_insecure: bool,
) -> Result<(Repository, Vec<u8>), Error> {
    let reference = format!("{address}/app:1").parse().unwrap();
    Repository::resolve(&Registries::default().endpoints(&reference)?[0], &reference.version, credentials, is_insecure)
        .await
}

async fn failure(address: &str) -> String {
    resolve(address).await.err().unwrap().to_string()
}

#[tokio::test]
async fn endless_responses_are_cut_off() {
    assert_eq!(failure(&serve(|_, _| ok(ENDLESS)).await).await, "the manifest is larger than 4194304 bytes");
    let address = serve(|_, _| ("403 No".into(), ENDLESS.into())).await;
    assert_eq!(failure(&address).await, "unexpected status 403 Forbidden");
    let address = serve(|own, request| if request.contains("/token") { ok(ENDLESS) } else { challenge(own) }).await;
    assert_eq!(failure(&address).await, "failed to authorize: the token is larger than 262144 bytes");
}

#[tokio::test]
async fn a_token_is_reused_until_it_is_rejected() {
    let (issued, valid) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(1)));
    let (count, accepted) = (issued.clone(), valid.clone());
    let address = serve(move |own, request| {
        if request.starts_with("GET /token?scope=repository%3Aapp%3Apull&service=a+service ")
            && request.contains("Basic dTpw")
        {
            ok(&format!(r#"{{"access_token": "t{}"}}"#, count.fetch_add(1, Ordering::SeqCst) + 1))
        } else if request.contains(&format!("Bearer t{}", accepted.load(Ordering::SeqCst))) {
            ok("manifest")
        } else {
            challenge(own)
        }
    });
    let (repository, _) = resolve(&address.await).await.unwrap();
    for token in [1, 2, 2] {
        valid.store(token, Ordering::SeqCst);
        assert_eq!(repository.manifest(&Version::Tag("1".into())).await.unwrap(), b"manifest");
        assert_eq!(issued.load(Ordering::SeqCst), token);
    }
}

#[tokio::test]
async fn a_server_that_the_registry_redirects_to_gets_no_credentials() {
    let storage = serve(|own, request| match request {
        _ if request.contains("Basic") => ok("got the credentials"),
        _ if request.contains("/1 ") => ok("manifest"),
        _ if request.contains("/moved ") => ("307 Moved\r\nLocation: /1".into(), String::new()),
        _ => challenge(own),
    });
    let storage = storage.await;
    let address = serve(move |_, request| match request.split(' ').nth(1) {
        Some(path) if request.contains("Basic dTpw") => {
            (format!("307 Moved\r\nLocation: http://{storage}{path}"), String::new())
        }
        _ => ("401 No\r\nWWW-Authenticate: Basic realm=\"r\"".into(), String::new()),
    });
    let (repository, manifest) = resolve(&address.await).await.unwrap();
    assert_eq!(manifest, b"manifest");
    assert_eq!(repository.manifest(&Version::Tag("moved".into())).await.unwrap(), b"manifest");
    let error = repository.manifest(&Version::Tag("2".into())).await.unwrap_err();
    assert_eq!(error.to_string(), "failed to authorize: unexpected status 401 Unauthorized");
}

#[tokio::test]
async fn a_token_service_that_takes_only_posts_gets_the_password_in_one() {
    let address = serve(|own, request| match request {
        _ if request.starts_with("GET /token") => ("405 No".into(), String::new()),
        _ if request.ends_with("grant_type=password&username=u&password=p") => ok(r#"{"access_token": "t"}"#),
        _ if request.contains("Bearer t") => ok("manifest"),
        _ => challenge(own),
    });
    assert_eq!(resolve(&address.await).await.unwrap().1, b"manifest");
}

#[test]
fn challenges_are_parsed() {
    let header = r#"bearer scope="repository:a:pull,push", Realm="https://r.example/t?a=b",service=s"#;
    let parameters = bearer_challenge(header).unwrap();
    assert_eq!((&*parameters["realm"], &*parameters["service"], parameters.len()), ("https://r.example/t?a=b", "s", 3));
    let escaped = bearer_challenge(r#"Bearer error_description="no \"token\", a=b \\",realm="r""#).unwrap();
    assert_eq!((&*escaped["error_description"], &*escaped["realm"]), (r#"no "token", a=b \"#, "r"));
    assert_eq!([r#"Basic realm="r""#, r#"Bearer realm="r"#, ""].map(bearer_challenge), [None, None, None]);
}

#[tokio::test]
async fn a_redirected_challenge_gets_an_anonymous_token_for_the_scope_that_it_names() {
    let issued = Arc::new(AtomicUsize::new(0));
    let count = issued.clone();
    let real = serve(move |own, request| match request {
        _ if request.contains("Basic") => ok("got the credentials"),
        _ if request.starts_with("GET /token?scope=repository%3Areal%3Apull&scope=repository%3Aapp%3Apull&") => {
            count.fetch_add(1, Ordering::SeqCst);
            ok(r#"{"token": "t"}"#)
        }
        _ if request.contains("Bearer t") => ok("manifest"),
        _ => (challenge(own).0 + r#",scope="repository:real:pull""#, String::new()),
    });
    let location = format!("307 Moved\r\nLocation: http://{}/v2/real/manifests/1", real.await);
    let (repository, manifest) = resolve(&serve(move |_, _| (location.clone(), String::new())).await).await.unwrap();
    assert_eq!(manifest, b"manifest");
    assert_eq!(repository.manifest(&Version::Tag("1".into())).await.unwrap(), b"manifest");
    assert_eq!(issued.load(Ordering::SeqCst), 1);
}

/// Serves an image of these layers. `respond` gets a layer's position, its content, and the offset that was requested.
async fn serve_image(
    contents: &[&str],
    respond: impl Fn(usize, &str, usize) -> (String, String) + Send + 'static,
) -> String {
    let tar = |content: &&str| String::from_utf8(layer(&[(tar::EntryType::Regular, "f", content)])).unwrap();
    let layers: Vec<_> = contents.iter().map(tar).collect();
    let digests: Vec<_> = layers.iter().map(|layer| Digest::of(layer.as_bytes())).collect();
    let describe = |blob: &String| json!({"digest": Digest::of(blob.as_bytes()), "size": blob.len()});
    let config = json!({"rootfs": {"diff_ids": digests}}).to_string();
    let manifest = json!({"config": describe(&config), "layers": layers.iter().map(describe).collect::<Vec<_>>()});
    let address = serve(move |_, request| {
        let offset = request.split_once("range: bytes=").and_then(|(_, rest)| rest.split_once('-')?.0.parse().ok());
        match digests.iter().position(|digest| request.contains(digest.as_str())) {
            Some(position) => respond(position, &layers[position], offset.unwrap_or(0)),
            None if request.contains("/blobs/") => ok(&config),
            None => ok(&manifest.to_string()),
        }
    });
    format!("{}/app:1", address.await)
}

#[tokio::test]
async fn a_download_continues_as_long_as_it_makes_progress() {
    type Respond = fn(&str, usize) -> (String, String);
    let in_ranges: Respond = |blob, offset| {
        let (size, rest) = (blob.len(), &blob[offset..]);
        let range = format!("Content-Range: bytes {offset}-{}/{size}\r\nContent-Length: {}", size - 1, rest.len());
        (format!("206 Partial\r\n{range}"), rest.chars().take(300).collect())
    };
    let from_the_start: Respond = |blob, offset| ok(&blob[..blob.len().min(offset + 300)]);
    let stuck: Respond = |blob, _| ok(&blob[..300]);
    for (respond, succeeds) in [(in_ranges, true), (from_the_start, true), (stuck, false)] {
        let (_directory, store) = store();
        let name = serve_image(&["text"], move |_, blob, offset| respond(blob, offset)).await;
        match store.pull(&name, &Credentials::Anonymous).await {
            Ok(_) => assert!(succeeds),
            Err(error) => assert!(!succeeds && error.to_string().contains("at byte 300"), "{error}"),
        }
    }
}

#[tokio::test]
async fn a_busy_registry_is_asked_again_unless_it_wants_a_long_wait() {
    for (status, succeeds) in [("429 Busy", true), ("503 Busy", true), ("429 Busy\r\nRetry-After: 600", false)] {
        let ((_directory, store), count) = (store(), AtomicUsize::new(0));
        let name = serve_image(&["text"], move |_, blob, _| match count.fetch_add(1, Ordering::SeqCst) {
            0 => (status.into(), String::new()),
            _ => ok(blob),
        });
        assert_eq!(store.pull(&name.await, &Credentials::Anonymous).await.is_ok(), succeeds, "{status}");
    }
}

#[tokio::test]
async fn complete_layers_wait_for_the_next_attempt_and_then_expire() {
    let ((_directory, store), requests) = (store(), Arc::new(AtomicUsize::new(0)));
    let count = requests.clone();
    // Three layers are fetched at a time, so the last one begins when the first is complete.
    let name = serve_image(&["a", "a", "a", "b"], move |position, blob, _| {
        count.fetch_add(usize::from(position == 0), Ordering::SeqCst);
        if position == 0 { ok(blob) } else { ("403 No".into(), String::new()) }
    });
    let name = name.await;
    for _ in 0..2 {
        assert!(store.pull(&name, &Credentials::Anonymous).await.is_err());
        store.expire_unfinished_pulls(Instant::now()).unwrap();
        assert_eq!((stored(&store), requests.load(Ordering::SeqCst)), (1, 1));
    }
    store.expire_unfinished_pulls(Instant::now() + UNFINISHED_LIFETIME).unwrap();
    assert_eq!(stored(&store), 0);
}

fn test_file(name: &str) -> Vec<u8> {
    std::fs::read(format!("{TEST_FILES}/{name}")).unwrap()
}

fn serve_tls(name: &str, clients: ClientVerifier) -> String {
    serve_tls_with(name, clients, |_| ok("manifest"))
}

fn serve_tls_with(
    name: &str,
    clients: ClientVerifier,
    respond: impl Fn(&str) -> (String, String) + Send + 'static,
) -> String {
    let key = PrivateKey::from_pem(&test_file(&format!("{name}.key"))).unwrap();
    let pair = certified_key(pem::certificates(&test_file(&format!("{name}.crt"))), &key).unwrap();
    let builder = rustls::ServerConfig::builder_with_provider(Arc::new(fairlead_tls::provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_client_cert_verifier(Arc::new(clients));
    let config = Arc::new(builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(pair))));
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let mut stream = rustls::StreamOwned::new(rustls::ServerConnection::new(config.clone()).unwrap(), socket);
            let mut request = [0; 8192];
            if let Ok(count) = stream.read(&mut request) {
                let (head, body) = respond(&String::from_utf8_lossy(&request[..count]));
                let head = format!("HTTP/1.1 {head}\r\nConnection: close\r\nContent-Length: {}", body.len());
                drop(stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()));
            }
        }
    });
    address
}

#[tokio::test]
async fn the_certificates_that_containerd_accepts_work() {
    // A CA certificate as the server's own, a P-521 CA, ECDSA with SHA-512, and another CA. The client's is of version 1.
    for (server, ca, works) in [
        ("marked", "marked", true),
        ("under-p521", "p521-ca", true),
        ("sha512", "p256-ca", true),
        ("rsa", "p256-ca", false),
    ] {
        let address = serve_tls(server, ClientVerifier::required(Roots::from_pem(&test_file("ca.crt")).unwrap()));
        let tls = format!(
            "{{ca_file: {TEST_FILES}/{ca}.crt, cert_file: {TEST_FILES}/v1.crt, key_file: {TEST_FILES}/v1.key}}"
        );
        let document = Document::parse(format!("configs: {{'*': {{tls: {tls}}}}}").as_bytes()).unwrap();
        let reference = format!("{address}/app:1").parse().unwrap();
        let endpoint = &document.endpoints(&reference, true).unwrap()[0];
        let error = Repository::resolve(endpoint, &reference.version, &Credentials::Anonymous, false).await.err();
        assert_eq!(error.is_none(), works, "{server}: {error:?}");
    }
}

#[tokio::test]
async fn only_an_insecure_registry_may_have_an_untrusted_certificate() {
    let address = serve_tls("rsa", ClientVerifier::unverified(Vec::new()));
    assert_eq!(resolve(&address).await.unwrap().1, b"manifest");
    let error = resolve_as(&address, &Credentials::Anonymous, false).await.err().unwrap();
    assert!(error.to_string().contains("certificate"), "{error}");

    let other_host = address.replace("127.0.0.1", "https://localhost");
    let redirect = format!("307 Moved\r\nLocation: {other_host}/");
    for head in [redirect, format!("401 No\r\nWWW-Authenticate: Bearer realm=\"{other_host}/\"")] {
        let error = failure(&serve(move |_, _| (head.clone(), String::new())).await).await;
        assert!(error.contains("certificate"), "{error}");
    }
}

#[tokio::test]
async fn a_failing_mirror_is_named_and_the_next_endpoint_is_tried() {
    let ((directory, store), name) = (store(), serve_image(&["text"], |_, blob, _| ok(blob)).await);
    let broken =
        serve(|_, request| (if request.contains("?ns=127.") { "403 No" } else { "400 No" }.into(), String::new()))
            .await;
    let file = directory.path().join("registries.yaml");
    let pull = async |mirror: &str, name: &str, mirrors_only| {
        std::fs::write(&file, format!("mirrors: {{'*': {{endpoint: ['http://{mirror}']}}}}")).unwrap();
        store
            .pull_through(
                &Registries { file: Some(file.clone()), mirrors_only, is_required: true },
                name,
                &Credentials::Anonymous,
            )
            .await
    };
    let error = pull(&broken, &name, true).await.unwrap_err().to_string();
    assert!(error.contains(&broken) && error.contains("403 Forbidden"), "{error}");
    pull(&broken, &name, false).await.unwrap();
    let mirrored = format!("{broken}/app:1");
    pull(name.trim_end_matches("/app:1"), &mirrored, false).await.unwrap();

    store.remove_name(&name).unwrap();
    assert!(store.find(&name).is_none() && store.find(&mirrored).is_some());
    store.remove_name(&mirrored).unwrap();
    assert_eq!(stored(&store), 0);
}

#[tokio::test]
async fn only_the_registry_gets_a_pods_credentials() {
    let respond =
        |_: &str, request: &str| (if request.contains("Basic") { "403 No" } else { "401 No" }.into(), String::new());
    let ((directory, store), mirror, registry) = (store(), serve(respond).await, serve(respond).await);
    let file = directory.path().join("registries.yaml");
    std::fs::write(&file, format!("mirrors: {{'*': {{endpoint: ['http://{mirror}']}}}}")).unwrap();
    let (registries, secret) =
        (Registries { file: Some(file), ..Registries::default() }, Credentials::Basic("u".into(), "p".into()));
    let error = store.pull_through(&registries, &format!("{registry}/app:1"), &secret).await.unwrap_err().to_string();
    assert!(error.contains("401 Unauthorized; from") && error.ends_with("403 Forbidden"), "{error}");
}

#[tokio::test]
async fn an_identity_token_is_exchanged() {
    let form = "\r\nscope=repository%3Aapp%3Apull&service=a+service&client_id=fairlead&grant_type=refresh_token&refresh_token=a%26b";
    let address = serve(move |own, request| match request {
        _ if request.starts_with("POST /token") && request.ends_with(form) => ok(r#"{"access_token": "t"}"#),
        _ if request.contains("Bearer t") => ok("manifest"),
        _ => challenge(own),
    });
    let resolved = resolve_as(&address.await, &Credentials::IdentityToken("a&b".into()), true).await;
    assert_eq!(resolved.unwrap().1, b"manifest");
}

#[tokio::test]
async fn the_credentials_of_an_https_registry_do_not_go_to_an_http_token_service() {
    let tokens = serve(|_, request| match request.contains("Basic") || request.contains("refresh_token") {
        true => ok(r#"{"token": "private"}"#),
        false => ok(r#"{"token": "public"}"#),
    });
    let tokens = tokens.await;
    for credentials in [Credentials::Basic("u".into(), "p".into()), Credentials::IdentityToken("r".into())] {
        for (needed, works) in [("Bearer public", true), ("Bearer private", false)] {
            let tokens = tokens.clone();
            let respond =
                move |request: &str| if request.contains(needed) { ok("manifest") } else { challenge(&tokens) };
            let address = serve_tls_with("rsa", ClientVerifier::unverified(Vec::new()), respond);
            match resolve_as(&address, &credentials, true).await {
                Ok(_) => assert!(works),
                Err(error) => assert!(!works && error.to_string().contains("has an http:// URL"), "{error}"),
            }
        }
    }
}
