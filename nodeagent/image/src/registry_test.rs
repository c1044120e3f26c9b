//! Tests of the registry client against mock servers on loopback.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::reference::Version;
use crate::registry::{Repository, bearer_challenge};
use crate::{Credentials, Error};

/// A body that never ends.
const ENDLESS: &str = "endless";

/// Serves the status (with any headers) and the body that `respond` returns for the server's address and a request.
async fn serve(respond: impl Fn(&str, &str) -> (String, String) + Send + 'static) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let own = address.clone();
    fairlead_task::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            let mut buffer = vec![0; 64 << 10];
            let count = socket.read(&mut buffer).await.unwrap_or(0);
            if !buffer.starts_with(b"GET ") {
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
    let reference = format!("{address}/app:1").parse().unwrap();
    Repository::resolve(&reference, &Credentials::Basic("u".into(), "p".into()), true).await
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
    let error = repository.manifest(&Version::Tag("2".into())).await.unwrap_err();
    assert_eq!(error.to_string(), "unexpected status 401 Unauthorized");
}

#[test]
fn challenges_are_parsed() {
    let header = r#"bearer scope="repository:a:pull,push", Realm="https://r.example/t?a=b",service=s"#;
    let parameters = bearer_challenge(header).unwrap();
    assert_eq!((&*parameters["realm"], &*parameters["service"], parameters.len()), ("https://r.example/t?a=b", "s", 3));
    assert_eq!([r#"Basic realm="r""#, r#"Bearer realm="r"#, ""].map(bearer_challenge), [None, None, None]);
}
