//! The cluster of upstream's kube-apiserver moves from etcd to Fairlead and back by snapshot, and in again by data directory.

use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::Duration;

use fairlead_chaos_tests::cluster::process::{Port, Target};
use fairlead_etcd_client::kv;
use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_test_support::apiserver::{ADMIN, Process, write_tokens};
use fairlead_test_support::migration::{Server, fairlead, output};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;

/// kube-apiserver needs seconds of CPU time to start, which takes minutes on an overloaded machine.
const START_MAX: Duration = Duration::from_secs(300);

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const EVENTS: &str = "/api/v1/namespaces/default/events";

/// The lists that are compared. Events have a lease.
const LISTS: [&str; 6] = [
    CONFIG_MAPS,
    SECRETS,
    EVENTS,
    "/api/v1/namespaces",
    "/api/v1/services",
    "/apis/rbac.authorization.k8s.io/v1/clusterroles",
];

struct Apiserver {
    programs: PathBuf,
    directory: TempDir,
    port: Port,
}

impl Apiserver {
    fn new(programs: PathBuf) -> Apiserver {
        let directory = tempfile::tempdir().unwrap();
        let key = rcgen::KeyPair::generate().unwrap();
        fs::write(directory.path().join("key"), key.serialize_pem() + &key.public_key_pem()).unwrap();
        write_tokens(directory.path()).unwrap();
        Apiserver { programs, directory, port: Port::reserve().unwrap() }
    }

    async fn start(&self, store: &Server) -> Process {
        let flags = "--advertise-address=127.0.0.1 --cert-dir=certs --endpoint-reconciler-type=none \
                     --service-cluster-ip-range=10.96.0.0/24 --authorization-mode=RBAC --service-account-issuer=test \
                     --service-account-key-file=key --service-account-signing-key-file=key --etcd-compaction-interval=0";
        let mut command = Command::new(self.programs.join("kube-apiserver"));
        command.args(flags.split_whitespace());
        let process = Process::spawn(&mut command, self.directory.path(), &self.port, &store.url()).unwrap();
        let is_served = async |path: &str| {
            TcpStream::connect(self.port.address()).is_ok() && self.kubectl(&format!("get --raw {path}")).await.is_ok()
        };
        process.ready(START_MAX, is_served).await.unwrap();
        process
    }

    async fn kubectl(&self, args: &str) -> Result<String, String> {
        let mut command = Command::new(self.programs.join("kubectl"));
        command.arg(format!("--server=https://{}", self.port.address()));
        command.args([&format!("--token={ADMIN}"), "--insecure-skip-tls-verify", "--kubeconfig=/dev/null"]);
        output(command.args(args.split_whitespace()).current_dir(self.directory.path())).await
    }

    /// Creates objects with `name`, and one that it deletes again.
    async fn write(&self, name: &str) {
        for (path, name, mut object) in [
            (CONFIG_MAPS, name, json!({ "data": { "k": name } })),
            (CONFIG_MAPS, "deleted", json!({})),
            (SECRETS, name, json!({ "stringData": { "k": name } })),
            (EVENTS, name, json!({ "involvedObject": { "namespace": "default", "name": name } })),
        ] {
            object["metadata"] = json!({ "name": name });
            fs::write(self.directory.path().join("object"), object.to_string()).unwrap();
            self.kubectl(&format!("create --raw {path} -f object")).await.unwrap();
        }
        self.kubectl(&format!("delete --raw {CONFIG_MAPS}/deleted")).await.unwrap();
    }

    async fn objects(&self) -> Vec<Value> {
        let mut objects = Vec::new();
        for path in LISTS {
            let list: Value = serde_json::from_str(&self.kubectl(&format!("get --raw {path}")).await.unwrap()).unwrap();
            objects.extend_from_slice(list["items"].as_array().unwrap());
        }
        objects
    }
}

#[tokio::test]
async fn cluster_of_kube_apiserver_keeps_its_hash_and_objects_through_every_move() {
    let Some(programs) = std::env::var_os("FAIRLEAD_KUBERNETES_BIN") else {
        return fairlead_dev::skip!("set FAIRLEAD_KUBERNETES_BIN to a directory with kube-apiserver and kubectl");
    };
    let etcd = match Target::etcd() {
        Ok(etcd) => etcd,
        Err(error) => return fairlead_dev::skip!("{error}"),
    };
    let (api, mut store) = (Apiserver::new(programs.into()), Server::alone());
    store.start(&etcd).await;
    let mut process = api.start(&store).await;
    for (name, target, by_snapshot) in [("in", fairlead(), true), ("out", etcd, true), ("directory", fairlead(), false)]
    {
        api.write(name).await;
        let objects = api.objects().await;
        assert!(objects.len() > 50 && objects.iter().any(|object| object["metadata"]["name"] == name));
        process.kill().await;
        // Leases may expire during the move, so the hashes are those of a fixed revision.
        let client = store.client();
        let revision = client.range(kv::key("/")).await.unwrap().header.unwrap().revision;
        client.compact(pb::CompactionRequest { revision: revision - 2, physical: true }).await.unwrap();
        let hash = client.hash_kv(revision).await.unwrap().hash;
        if by_snapshot {
            store.save("").await;
            store = Server::restored(&target, &store.path("saved.db"), "").await;
        } else {
            store.stop(Signal::KILL).await;
            store.start(&target).await;
        }
        assert_eq!(store.client().hash_kv(revision).await.unwrap().hash, hash, "{name}");
        process = api.start(&store).await;
        let found = api.objects().await;
        let differing: Vec<_> = objects.iter().filter(|object| !found.contains(object)).collect();
        assert!(differing.is_empty() && found.len() == objects.len(), "{name}: {differing:?}");
    }
    api.write("last").await;
}
