//! The manual against the binary: the commands of the pages about a single member work.

use fairlead_test_support::manual::{Machines, Page};
use fairlead_test_support::wait::{PATIENCE, blocking};

use crate::node::READY;

/// Writes the configuration of a single member without TLS, which etcd and Fairlead both read.
const CONFIGURE: &str = "mkdir -p /etc/etcd; cat >/etc/etcd/etcd.yml <<END
data-dir: /var/lib/etcd
listen-client-urls: http://$IP:2379
advertise-client-urls: http://$IP:2379
listen-peer-urls: http://$IP:2380
initial-advertise-peer-urls: http://$IP:2380
initial-cluster: default=http://$IP:2380
unsafe-no-fsync: true
bcrypt-cost: 4
END";

fn single_machine() -> Machines {
    let mut machines = Machines::new();
    machines.profile = "export ETCDCTL_ENDPOINTS=http://10.0.0.1:2379".into();
    machines.run(1, CONFIGURE);
    machines
}

#[test]
fn an_etcd_data_directory_is_imported_with_the_same_hash() {
    let (mut page, machines) = (Page::open("moving-from-etcd.md"), single_machine());
    let etcd = machines.start(1, &format!("exec {} --config-file /etc/etcd/etcd.yml", crate::real_etcd().display()));
    machines.wait_until("etcdctl endpoint health");
    machines.run(1, "etcdctl put greeting hello");
    let hash = format!("REVISION=2\n{}", page.next("hashkv"));
    let before = machines.run(1, &hash);
    let store = page.next("fairlead store");
    let ahead = machines.start(1, &page.next("fairlead import-ahead"));
    ahead.wait_for_log("ready for the switch");
    drop(etcd);
    let member = machines.start(1, &store);
    member.wait_for_log("using the state that was converted ahead");
    member.wait_for_log(READY);
    assert_eq!(machines.run(1, &hash), before);
    machines.run(1, "test -d /var/lib/etcd/member.etcd");
}

#[test]
fn the_gateway_and_auth_examples_work() {
    let machines = single_machine();
    let member = machines.start(1, "fairlead store --config-file /etc/etcd/etcd.yml");
    member.wait_for_log(READY);

    let mut gateway = Page::open("store/gateway.md");
    assert!(machines.run(1, &gateway.next("/v3/kv/range")).contains(r#""value":"YmFy""#));
    let watch = machines.start(1, &gateway.next("/v3/watch"));
    assert!(blocking(PATIENCE, || watch.stdout().contains(r#""created":true"#)), "{}", watch.stderr());

    machines.run(1, &Page::open("store/auth.md").next("auth enable"));
    let mut denied = machines.start(1, "etcdctl --user alice:wonder get foo");
    assert!(!denied.succeeds() && denied.stderr().contains("etcdserver: permission denied"), "{}", denied.stderr());
}
