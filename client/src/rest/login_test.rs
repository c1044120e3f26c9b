//! Logins and proxies, as requests see them.

use std::time::Duration;

use fairlead_http::Body;
use fairlead_http::server::{Handler, Server};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::{BoxError, Client, Config, Kubeconfig, Options};

/// A proxy, and behind it a server that rejects the token `1` and switches protocols for a POST.
fn respond(request: Request<Incoming>, is_tunnelled: bool) -> Response<Body> {
    let status = match *request.method() {
        Method::CONNECT => StatusCode::OK,
        _ if !is_tunnelled => StatusCode::FORBIDDEN,
        _ if request.headers()["authorization"] == "Bearer 1" => StatusCode::UNAUTHORIZED,
        Method::POST => StatusCode::SWITCHING_PROTOCOLS,
        _ => StatusCode::OK,
    };
    fairlead_task::spawn(async move {
        let mut stream = TokioIo::new(hyper::upgrade::on(request).await?);
        if is_tunnelled {
            stream.write_u8(7).await?
        } else {
            serve(Box::new(stream), true)
        }
        Ok::<_, BoxError>(())
    });
    Response::builder().status(status).body(Body::empty()).unwrap()
}

fn serve(stream: fairlead_http::Stream, is_tunnelled: bool) {
    let handler = Handler::new(move |request| async move { std::io::Result::Ok(respond(request, is_tunnelled)) });
    fairlead_task::spawn(Server::default().serve_http1(stream, handler));
}

/// The plugin waits for the file `go`. Its token is the number of its runs.
async fn config(folder: &std::path::Path) -> Config {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    fairlead_task::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            serve(Box::new(stream), false);
        }
    });
    let script = r#"cd "$0"; echo >> runs; until [ -e go ]; do sleep 0.01; done
        echo "{apiVersion: v1, status: {token: '$(wc -l < runs)'}}""#;
    let file = serde_json::json!({
        "contexts": [{"name": "x", "context": {"cluster": "x", "user": "x"}}],
        "clusters": [{"name": "x", "cluster": {"server": "https://unused", "proxy-url": url}}],
        "users": [{"name": "x", "user": {"exec": {"apiVersion": "v1", "command": "sh", "args": ["-c", script, folder]}}}],
    });
    let mut kubeconfig = Kubeconfig::default().interactive();
    kubeconfig.add("config".as_ref(), file.to_string().as_bytes()).unwrap();
    // A kubeconfig gives no login to a server without TLS.
    Config { server: url, ..kubeconfig.config(Some("x")).unwrap() }
}

#[tokio::test]
async fn clients_share_one_login_outside_their_time_limits() {
    let folder = tempfile::tempdir().unwrap();
    let config = config(folder.path()).await;
    let get = async |_| {
        let client = Client::new(config.clone(), Options::default())?;
        client.get_raw("/".to_owned(), String::new(), "*/*").await
    };
    let person = async {
        while !folder.path().join("runs").exists() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        tokio::time::pause();
        tokio::time::advance(5 * Options::default().request_time_max).await;
        tokio::time::resume();
        std::fs::write(folder.path().join("go"), "").unwrap();
    };
    tokio::join!(futures::future::try_join_all((0..8).map(get)), person).0.unwrap();
    assert_eq!(std::fs::read(folder.path().join("runs")).unwrap().len(), 2);
}

#[tokio::test]
async fn an_upgrade_goes_through_the_proxy_and_renews_a_rejected_token() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("go"), "").unwrap();
    let client = Client::new(config(folder.path()).await, Options::default()).unwrap();
    let headers = HeaderMap::from_iter([(http::header::UPGRADE, "x".parse().unwrap())]);
    let mut stream = client.upgrade("/".to_owned(), String::new(), headers).await.unwrap();
    assert_eq!(stream.read_u8().await.unwrap(), 7);
}
