//! Tests of bootstrap and rotation, with the test as the signer.

use std::time::Duration;

use fairlead_api::status::Status;
use fairlead_client::rest::Login;
use fairlead_typed::certificates_v1::{CertificateSigningRequest, CertificateSigningRequestCondition};
use fairlead_typed::core_v1::Node;

use fairlead_typed::Kind as _;
use fairlead_typed::well_known::NODE_KEY;

use super::store::Store;
use crate::agent_test::Bench;

const BOOTSTRAP: &str = "--bootstrap-kubeconfig=DIR/bootstrap --rotate-certificates";

fn bench() -> Bench {
    let bench = Bench::new();
    std::fs::rename(bench.path("kubeconfig"), bench.path("bootstrap")).unwrap();
    bench
}

fn pending(bench: &Bench) -> Vec<CertificateSigningRequest> {
    let mut requests = bench.cluster.list::<CertificateSigningRequest>();
    requests.retain(|request| request.status().certificate().is_empty() && request.status().conditions().is_empty());
    requests
}

/// Issues a certificate for the one pending request.
fn sign(bench: &Bench, prefix: &'static str, names: &[&str], lifetime: u64) {
    sign_ahead(bench, prefix, names, lifetime, 0);
}

/// Like [`sign`], by a signer whose clock is some seconds ahead.
fn sign_ahead(bench: &Bench, prefix: &'static str, names: &[&str], lifetime: u64, ahead: u64) {
    let [request] = &pending(bench)[..] else { panic!("{:?}", pending(bench)) };
    let key = Store::new(&bench.path("root/pki"), prefix).pending_key().unwrap();
    let mut params =
        rcgen::CertificateParams::new(names.iter().map(|name| name.to_string()).collect::<Vec<_>>()).unwrap();
    params.not_before =
        rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(bench.cluster.now().seconds as u64 + ahead);
    params.not_after = params.not_before + Duration::from_secs(lifetime);
    let pem = params.self_signed(&key).unwrap().pem();
    let set = |request: &mut CertificateSigningRequest| request.status_mut().set_certificate(pem.as_bytes());
    bench.cluster.edit_status(request.name(), set);
}

fn last_used_the_token(bench: &Bench) -> bool {
    matches!(bench.connections.lock().unwrap().last().unwrap().login, Login::Token(_))
}

#[tokio::test(start_paused = true)]
async fn a_node_bootstraps_across_a_restart_and_runs_static_pods_meanwhile() {
    let bench = bench();
    std::fs::create_dir(bench.path("manifests")).unwrap();
    let pod = "{apiVersion: v1, kind: Pod, metadata: {name: etcd}, spec: {hostNetwork: true, containers: [{name: c, image: i}]}}";
    std::fs::write(bench.path("manifests/etcd.yaml"), pod).unwrap();
    let line = format!("{BOOTSTRAP} --pod-manifest-path=DIR/manifests");
    bench.start(&line).await.stop().await;
    assert!(bench.runtime.running("etcd-n", "c").is_some());
    let agent = bench.start(&line).await;
    assert_eq!(bench.cluster.requests(""), bench.cluster.requests("certificatesigningrequests"));
    assert_eq!(pending(&bench)[0].spec().signer_name(), "kubernetes.io/kube-apiserver-client-kubelet");
    assert!(!bench.path("kubeconfig").exists());

    sign(&bench, "kubelet-client", &[], 1000);
    bench.cluster.advance(1).await;
    assert!(bench.cluster.get::<Node>("n").is_ready());
    assert!(bench.path("root/pki/kubelet-client-current.pem").is_symlink());

    // kubeadm removes the bootstrap file and keeps the flag.
    agent.stop().await;
    std::fs::remove_file(bench.path("bootstrap")).unwrap();
    let _agent = bench.start(&line).await;
    assert_eq!(pending(&bench), []);
}

#[tokio::test(start_paused = true)]
async fn a_certificate_is_rotated_and_an_expired_one_falls_back_to_the_token() {
    let bench = bench();
    let _agent = bench.start(BOOTSTRAP).await;
    let current = || std::fs::read(bench.path("root/pki/kubelet-client-current.pem")).unwrap();
    sign(&bench, "kubelet-client", &[], 1000);
    bench.cluster.advance(695).await;
    assert_eq!(pending(&bench), []);
    let first = current();
    bench.cluster.advance(210).await;
    assert!(!last_used_the_token(&bench));
    sign(&bench, "kubelet-client", &[], 100);
    bench.cluster.advance(1).await;
    assert_ne!(current(), first);

    bench.cluster.advance(110).await;
    assert!(last_used_the_token(&bench));
    let second = current();
    sign(&bench, "kubelet-client", &[], 1000);
    bench.cluster.advance(1).await;
    assert_ne!(current(), second);
}

#[tokio::test(start_paused = true)]
async fn a_certificate_for_another_key_is_not_used() {
    let bench = bench();
    let _agent = bench.start(BOOTSTRAP).await;
    let name = pending(&bench)[0].name().to_owned();
    let foreign = rcgen::generate_simple_self_signed(Vec::new()).unwrap().cert.pem();
    bench
        .cluster
        .edit_status::<CertificateSigningRequest>(&name, |each| each.status_mut().set_certificate(foreign.as_bytes()));
    bench.cluster.advance(2).await;
    assert!(!bench.path("root/pki/kubelet-client-current.pem").exists());
    assert_ne!(pending(&bench)[0].name(), name);
}

#[tokio::test(start_paused = true)]
async fn the_serving_certificate_is_requested_for_the_nodes_addresses() {
    let bench = Bench::new();
    let agent = bench.start("--rotate-server-certificates").await;
    assert_eq!(pending(&bench)[0].spec().signer_name(), "kubernetes.io/kubelet-serving");
    sign(&bench, "kubelet-server", &["n", "127.0.0.1"], 1000);
    bench.cluster.advance(60).await;
    assert!(bench.path("root/pki/kubelet-server-current.pem").exists());
    assert_eq!(pending(&bench), []);
    agent.stop().await;
    let _agent = bench.start("--rotate-server-certificates --node-ip=10.0.0.7").await;
    assert_eq!(pending(&bench).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_client_certificate_from_the_future_is_replaced_only_if_the_apiserver_rejects_it() {
    let bench = bench();
    let _agent = bench.start(BOOTSTRAP).await;
    sign_ahead(&bench, "kubelet-client", &[], 100_000, 36_000);
    bench.cluster.advance(60).await;
    assert_eq!(pending(&bench), []);
    bench.cluster.respond("/leases", Some(Status::unauthorized().to_object()));
    bench.cluster.advance(11).await;
    assert!(last_used_the_token(&bench));
    sign(&bench, "kubelet-client", &[], 100_000);
    bench.cluster.advance(40).await;
    assert_eq!(pending(&bench), []);
}

#[tokio::test(start_paused = true)]
async fn a_serving_certificate_from_the_future_is_requested_again_once_for_each_start() {
    let bench = Bench::new();
    for _ in 0..2 {
        let agent = bench.start("--rotate-server-certificates").await;
        sign_ahead(&bench, "kubelet-server", &["n", "127.0.0.1"], 100_000, 36_000);
        bench.cluster.advance(60).await;
        assert_eq!(pending(&bench), []);
        agent.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn files_that_may_hold_a_key_are_copied_before_they_are_replaced() {
    let (bench, files) = (bench(), ["kubeconfig", "root/pki/kubelet-client-current.pem", "root/pki/kubelet.key"]);
    std::fs::create_dir_all(bench.path("root/pki")).unwrap();
    files.iter().for_each(|name| std::fs::write(bench.path(name), name).unwrap());
    let _agent = bench.start(&format!("{BOOTSTRAP} --enable-server=true --address=127.0.0.1 --port=0")).await;
    sign(&bench, "kubelet-client", &[], 1000);
    bench.cluster.advance(1).await;
    for name in files {
        assert_eq!(std::fs::read_to_string(bench.path(&format!("{name}.replaced-1"))).expect(name), name);
    }
}

/// Signs the one pending request, which must be for this key.
async fn sign_for(bench: &Bench, key: &str) {
    let [request] = &pending(bench)[..] else { panic!("{:?}", pending(bench)) };
    let key = rcgen::KeyPair::from_pem(key).unwrap();
    let (asked, public) = (fairlead_tls::pem::blocks(&request.spec().request()), key.public_key_raw());
    assert!(asked[0].bytes.windows(public.len()).any(|bytes| bytes == public), "it is for another key");
    let pem = rcgen::CertificateParams::default().self_signed(&key).unwrap().pem();
    let set = |request: &mut CertificateSigningRequest| request.status_mut().set_certificate(pem.as_bytes());
    bench.cluster.edit_status(request.name(), set);
    bench.cluster.advance(5).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_gets_the_new_key_also_if_only_its_lease_was_rejected() {
    let bench = bench();
    let _agent = bench.start("--bootstrap-kubeconfig=DIR/bootstrap --node-owner=m").await;
    let stored = || std::fs::read_to_string(bench.path("root/pki/machine.key")).unwrap();
    let first = stored();
    sign_for(&bench, &first).await;

    bench.cluster.edit::<Node>("n", |node| node.meta_mut().annotations_mut().insert(NODE_KEY, "revoked"));
    bench.cluster.respond("/leases", Some(Status::unauthorized().to_object()));
    bench.cluster.advance(11).await;
    bench.cluster.respond("/leases", None);
    assert_ne!(stored(), first);
    sign_for(&bench, &stored()).await;
    bench.cluster.advance(10).await;
    let named = bench.cluster.get::<Node>("n").annotation(NODE_KEY).map(str::to_owned);
    assert_eq!(named, crate::stored_key_id(&bench.path("root/pki")));
}

#[tokio::test(start_paused = true)]
async fn a_machine_uses_a_key_again_only_while_its_node_names_it() {
    let bench = bench();
    let _agent = bench.start("--bootstrap-kubeconfig=DIR/bootstrap --node-owner=m").await;
    let stored = || std::fs::read_to_string(bench.path("root/pki/machine.key")).unwrap();
    let named = || bench.cluster.get::<Node>("n").annotation(NODE_KEY).map(str::to_owned);
    let reject = async |words| {
        bench.cluster.respond(words, Some(Status::unauthorized().to_object()));
        bench.cluster.advance(11).await;
        bench.cluster.respond(words, None);
    };
    let mut keys = vec![stored()];
    sign_for(&bench, &keys[0]).await;
    let first = named().unwrap();

    // The second deletion is within a minute of the first.
    for _ in 0..2 {
        bench.cluster.delete::<Node>("n");
        bench.cluster.respond("POST /nodes", Some(Status::unauthorized().to_object()));
        bench.cluster.advance(2).await;
        assert!(!keys.contains(&stored()));
        keys.push(stored());
        sign_for(&bench, &stored()).await;
        bench.cluster.respond("POST /nodes", None);
        bench.cluster.advance(5).await;
        assert_eq!(named(), crate::stored_key_id(&bench.path("root/pki")));
    }

    // A restore brings the first Node back.
    bench.cluster.edit::<Node>("n", |node| node.meta_mut().annotations_mut().insert(NODE_KEY, first.as_str()));
    reject("/leases").await;
    sign_for(&bench, &keys[0]).await;
    assert_eq!(stored(), keys[0]);

    // The Node names a revoked key.
    bench.cluster.advance(60).await;
    reject("/leases").await;
    let denied = CertificateSigningRequestCondition::default().with_type("Denied").with_status("True");
    let deny = |request: &mut CertificateSigningRequest| request.status_mut().set_condition(denied);
    bench.cluster.overwrite(pending(&bench)[0].name(), deny);
    bench.cluster.advance(1).await;
    assert!(!keys.contains(&stored()));
    sign_for(&bench, &stored()).await;
}
