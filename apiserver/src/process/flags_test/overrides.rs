//! When `--etcd-servers-overrides` refuses the start.

use fairlead_etcd_client::kv;

use super::harness::Checks;
use crate::config::{Config, Request};
use crate::process::check_overrides;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overrides_refuse_the_start_only_if_a_resource_is_only_in_the_other_store() {
    let (main, other) = tokio::join!(Checks::new(), Checks::new());
    for key in ["leases/n/a", "minions/a", "events/n/a", "pods/n/a", "deployments/n/a", "secretsx/a", "a.io/bs/a"] {
        other.store.put(kv::put(format!("/p/{key}"), "")).await.unwrap();
    }
    main.store.put(kv::put("/p/pods/n/b", "")).await.unwrap();
    let check = async |overrides: &str| {
        let overrides = overrides.replace("OTHER", &other.etcd.url).replace("MAIN", &main.etcd.url);
        let flags = [
            format!("--etcd-servers={}", main.etcd.url),
            format!("--etcd-servers-overrides={}", overrides.replace("bare:http://", "")),
            "--etcd-prefix=/p".to_owned(),
        ];
        let Request::Serve(config) = Config::parse(flags.map(Into::into)).unwrap() else { panic!("{overrides}") };
        check_overrides(&config).await.map_err(|error| error.to_string())
    };
    for (overrides, prefix) in [
        ("coordination.k8s.io/leases#OTHER", "/p/leases/"),
        ("/events#OTHER,nonsense,/nodes#bare:OTHER;OTHER", "/p/minions/"),
        ("apps/*#OTHER", "/p/deployments/"),
        ("a.io/bs#OTHER", "/p/a.io/bs/"),
    ] {
        let message = check(overrides).await.unwrap_err();
        assert!(message.contains(&format!("has 1 objects under {prefix},")), "{overrides}: {message}");
    }
    for overrides in [
        "",
        "/events#OTHER,events.k8s.io/events#OTHER",
        "/pods#OTHER",
        "/secrets#OTHER",
        "/nodes#MAIN",
        "/nodes#http://127.0.0.1:1",
        "nodes#OTHER,/nodes,/nodes#",
    ] {
        assert_eq!(check(overrides).await, Ok(()), "{overrides}");
    }
}
