//! What the proxy forwards, rewrites and rejects. `process::flags_test::kubelet` covers whole requests.

use http::HeaderMap;

use super::{dial, escape_path, proxy, rewrite};

#[test]
fn credentials_and_impersonation_are_not_forwarded() {
    let headers = [
        ("authorization", "Bearer secret"),
        ("proxy-authorization", "Basic secret"),
        ("impersonate-user", "secret"),
        ("impersonate-extra-scopes", "secret"),
        ("x-remote-user", "secret"),
        ("sec-websocket-protocol", "base64url.bearer.authorization.k8s.io.secret, v4.channel.k8s.io"),
        ("accept", "text/plain"),
    ];
    let headers: HeaderMap =
        headers.into_iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
    let forwarded = proxy::forwarded_headers(&headers);
    assert_eq!(forwarded.len(), 2, "{forwarded:?}");
    assert_eq!(forwarded["sec-websocket-protocol"], "v4.channel.k8s.io");
    assert_eq!(forwarded["accept"], "text/plain");
}

#[test]
fn only_global_unicast_addresses_are_proxied() {
    let may = |address: &str, allows_loopback| dial::may_proxy_to(address.parse().unwrap(), allows_loopback);
    for address in ["127.0.0.1", "::1", "::ffff:127.0.0.1", "0.0.0.0", "::", "169.254.1.1", "fe80::1", "224.0.0.1"] {
        assert!(!may(address, false), "{address}");
    }
    assert!(may("10.0.0.1", false) && may("fd00::1", false) && may("127.0.0.1", true) && !may("169.254.1.1", true));
}

#[test]
fn names_and_paths_stay_what_they_are() {
    let ids = ["web", "web:80", "https:web:", "ftp:web:21", "a:b:c:d"];
    assert_eq!(ids.map(proxy::scheme_and_port), [Some(("", "")), Some(("", "80")), Some(("https", "")), None, None]);
    assert_eq!(escape_path("/a b?c#d%e\r\n"), "/a%20b%3Fc%23d%25e%0D%0A");
}

#[test]
fn links_to_the_backend_get_the_prefix() {
    let page = r#"<a href="/a">href="/b"</a><img SRC=http://h:1/c><a href='d'><a href="//other/e"><a href="/p/f">"#;
    let expected = r#"<a href="/p/a">href="/b"</a><img SRC=/p/c><a href='d'><a href="//other/e"><a href="/p/f">"#;
    assert_eq!(String::from_utf8(rewrite::html(page.as_bytes(), "h:1", "/p")).unwrap(), expected);
}

#[tokio::test(start_paused = true)]
async fn a_command_fails_if_the_apiserver_stops_before_it_ends() {
    use fairlead_streams::command::{self, Options, Server, Streams};
    use tokio::time::{Duration, sleep};

    for (stops_after, expected) in [(1, Err(super::streams::STOPPING.to_owned())), (3, Ok(0))] {
        let server =
            || Server::accept(&command::request_headers(), Options { stdout: true, ..Options::default() }).unwrap();
        let ((client, near), (far, kubelet)) = (tokio::io::duplex(4096), tokio::io::duplex(4096));
        let closing = tokio_util::sync::CancellationToken::new();
        let process = server().serve(kubelet, None, |_streams| async {
            sleep(Duration::from_secs(2)).await;
            Ok(0)
        });
        let relay =
            super::streams::relay_command(server(), Box::new(near), Box::new(far), Default::default(), closing.clone());
        let stop = async {
            sleep(Duration::from_secs(stops_after)).await;
            closing.cancel();
        };
        let streams = Streams { stdout: Some(Box::new(tokio::io::sink())), ..Streams::default() };
        assert_eq!(tokio::join!(command::run(client, streams), relay, process, stop).0, expected);
    }
}
