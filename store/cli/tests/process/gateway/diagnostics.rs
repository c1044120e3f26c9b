//! CPU profiles and log rotation.

use std::io::Read as _;
use std::path::Path;

use fairlead_test_support::wait::eventually;

use super::wire::{Exchange, member, post, request};
use crate::flags::Seen;
use crate::node::Node;

fn gunzip(compressed: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    flate2::read::GzDecoder::new(compressed).read_to_end(&mut bytes).unwrap();
    bytes
}

pub(super) async fn cpu_profile(seen: &mut Seen) {
    let node = member("--enable-pprof").await;
    let port = node.client_port;
    for (path, status, text) in [
        ("heap", 501, "not written in Go"),
        ("nothing", 404, "Unknown profile"),
        ("profile?seconds=301", 400, "up to 300"),
    ] {
        let mut response = request(port, &format!("GET /debug/pprof/{path}"), "", "");
        assert!(response.status == status && response.text().contains(text), "{path}");
    }
    let shows_the_store = eventually(async || {
        let profiling = std::thread::spawn(move || {
            let mut response = Exchange::open(port, "GET /debug/pprof/profile?seconds=1", "");
            response.read_head();
            response.body()
        });
        while !profiling.is_finished() {
            post(port, "kv/put", r#"{"key":"YQ=="}"#);
        }
        String::from_utf8_lossy(&gunzip(&profiling.join().unwrap())).contains("fairlead_store::")
    });
    seen.check(&node, "enable-pprof", shows_the_store.await);
}

fn backups(directory: &Path) -> Vec<String> {
    let names = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.starts_with("etcd-")).collect()
}

pub(super) async fn log_rotation(seen: &mut Seen) {
    let mut node = Node::new("http", "--enable-log-rotation --log-outputs=logs/etcd.log,second.log");
    for (args, error) in [
        ("--log-rotation-config-json={", "improperly formatted log rotation config"),
        (r#"--log-rotation-config-json={"maxsize":true}"#, "invalid log rotation config"),
    ] {
        assert!(node.fails_with(args).await.contains(error), "{args}");
    }
    node.add(r#"--log-rotation-config-json={"MaxSize":1,"maxbackups":1,"compress":true}"#);
    let (logs, full) = (node.path("logs"), vec![b'\n'; (1 << 20) - 10]);
    std::fs::create_dir(&logs).unwrap();
    std::fs::write(logs.join("etcd.log"), &full).unwrap();
    std::fs::write(logs.join("etcd-2020-01-01T00-00-00.000.log"), "old").unwrap();
    node.spawn().await;

    let name = regex::Regex::new(r"^etcd-\d{4}-\d\d-\d\dT\d\d-\d\d-\d\d\.\d{3}\.log\.gz$").unwrap();
    let is_rotated = eventually(
        async || matches!(backups(&logs).as_slice(), [only] if name.is_match(only) && !only.starts_with("etcd-2020")),
    );
    seen.check(&node, "enable-log-rotation log-rotation-config-json", is_rotated.await);
    assert!(gunzip(&std::fs::read(logs.join(&backups(&logs)[0])).unwrap()) == full);
    assert!(std::fs::read_to_string(logs.join("etcd.log")).unwrap().starts_with("{\"level\""));
}
