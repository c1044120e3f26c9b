//! The command line, and changes of leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::status::Status;
use fairlead_client::rest::Permit;
use fairlead_harness::Cluster;
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::{Node, Service};
use fairlead_typed::networking_v1::IPAddress;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::bare_metal::BareMetal;
use crate::manager::Term;
use crate::service_test::{assert_consistent, create, shown};
use crate::support_test::{Cloud, config};
use crate::{Manager, Request, parse, usage};

const LEASE: &str = "kube-system/cloud-controller-manager";

fn replica(cluster: &Cluster, stop: CancellationToken) -> JoinHandle<()> {
    let config = config("--load-balancer-pool=192.0.2.0/24");
    let provider = Arc::new(BareMetal::new(&config).unwrap());
    let running = Manager::over(config, provider, cluster.client(), cluster.client()).run(stop);
    fairlead_task::spawn(async move { running.await.unwrap() })
}

fn holder(cluster: &Cluster) -> String {
    cluster.get::<Lease>(LEASE).spec().holder_identity().unwrap_or_default().to_owned()
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_goes_on_from_a_fresh_list_with_a_new_epoch() {
    let cluster = Cluster::new();
    let first = replica(&cluster, CancellationToken::new());
    cluster.advance(1).await;
    let _second = replica(&cluster, CancellationToken::new());
    cluster.advance(1).await;
    // No open watch sees the claim, and the first leader dies while its write of the status is on the way.
    cluster.freeze::<IPAddress>(true);
    cluster.delay("PATCH /services/b/status", Duration::from_secs(2));
    create(&cluster, "b", "");
    cluster.advance(1).await;
    first.abort();
    create(&cluster, "a", "");
    cluster.advance(10).await;
    assert!(shown(&cluster).starts_with("a= "), "the standby acted before it was elected");
    cluster.advance(20).await;
    assert_eq!(shown(&cluster), "a=192.0.2.2 b=192.0.2.1");
    assert_consistent(&cluster);
    for kind in ["POST /ipaddresses", "PATCH /services"] {
        let epochs = cluster.epochs(kind);
        assert_eq!((epochs.len(), epochs.iter().collect::<BTreeSet<_>>().len()), (cluster.requests(kind).len(), 2));
    }
}

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_writes_nothing() {
    let cluster = Cluster::new();
    let _replica = replica(&cluster, CancellationToken::new());
    cluster.advance(1).await;
    cluster.edit::<Lease>(LEASE, |lease| {
        lease.spec_mut().set_holder_identity("other");
        lease.spec_mut().set_lease_duration_seconds(600);
    });
    cluster.advance(11).await;
    create(&cluster, "a", "");
    cluster.advance(2).await;
    assert_eq!((holder(&cluster).as_str(), cluster.get::<Service>("a").finalizers().count()), ("other", 0));
}

#[tokio::test(start_paused = true)]
async fn the_lease_is_released_only_after_writes_in_flight() {
    let (cluster, stop) = (Cluster::new(), CancellationToken::new());
    let replica = replica(&cluster, stop.clone());
    cluster.delay("POST /ipaddresses", Duration::from_secs(8));
    create(&cluster, "a", "");
    cluster.advance(1).await;
    stop.cancel();
    cluster.advance(5).await;
    assert_ne!(holder(&cluster), "");
    replica.await.unwrap();
    assert_eq!((holder(&cluster).as_str(), cluster.list::<IPAddress>().len()), ("", 1));
}

#[tokio::test(start_paused = true)]
async fn the_lease_is_not_released_after_a_write_that_timed_out() {
    let (cluster, stop) = (Cluster::new(), CancellationToken::new());
    let replica = replica(&cluster, stop.clone());
    cluster.delay("POST /ipaddresses", Duration::from_secs(100));
    create(&cluster, "a", "");
    cluster.advance(55).await;
    stop.cancel();
    replica.await.unwrap();
    assert_ne!(holder(&cluster), "");
}

#[tokio::test(start_paused = true)]
async fn the_lease_is_released_after_a_rejected_write_but_not_after_a_504() {
    for (status, is_released) in [(Status::bad_request("no"), true), (Status::timeout("slow", 0), false)] {
        let (cluster, stop) = (Cluster::new(), CancellationToken::new());
        let replica = replica(&cluster, stop.clone());
        cluster.respond("POST /ipaddresses", Some(status.to_object()));
        create(&cluster, "a", "");
        cluster.advance(5).await;
        stop.cancel();
        replica.await.unwrap();
        assert_eq!(holder(&cluster).is_empty(), is_released);
    }
}

#[derive(Debug)]
struct Ended;

impl Permit for Ended {
    fn ask(&self) -> Result<Option<http::HeaderValue>, String> {
        Err("the term has ended".to_owned())
    }
}

#[tokio::test(start_paused = true)]
async fn the_provider_is_not_changed_after_the_term() {
    let (cluster, cloud) = (Cluster::new(), Cloud::default());
    cluster.create(fairlead_harness::parse::<Node>(
        "{metadata: {name: n1}, spec: {podCIDR: 10.1.1.0/24, podCIDRs: [10.1.1.0/24]}}",
    ));
    create(&cluster, "a", "");
    let config = Arc::new(config("--allocate-node-cidrs --cluster-cidr=10.1.0.0/16"));
    let term = Term { config, provider: Arc::new(cloud.clone()), permit: Some(Arc::new(Ended)) };
    let _running = cluster.start(move |context| term.clone().run(context));
    cluster.advance(20).await;
    assert_eq!(cluster.get::<Service>("a").finalizers().count(), 1, "the controllers ran");
    let state = cloud.state();
    assert!(state.routes.is_empty() && state.balancers.is_empty());
}

#[test]
fn every_flag_of_the_help_is_accepted_and_its_default_is_the_real_one() {
    let listed = usage().lines().filter_map(|line| line.strip_prefix("  --")?.split(' ').next());
    let flags: Vec<_> =
        listed.filter(|flag| *flag != "http2-max-streams-per-connection=").map(|flag| format!("--{flag}")).collect();
    assert!(flags.len() > 30);
    let mut given = config(&flags.join(" "));
    assert_eq!(given.cloud_provider.take().as_deref(), Some("bare-metal"));
    assert_eq!(format!("{given:?}"), format!("{:?}", config("")));
}

#[test]
fn controllers_are_chosen_by_either_name_and_idle_flags_are_reported() {
    let chosen = config("--controllers=*,-route --controllers=-cloud-node-controller");
    assert_eq!(crate::manager::CONTROLLERS.map(|(name, ..)| chosen.runs(name)), [false, true, false, true]);
    let Ok(Request::Serve(_, notices)) = parse(["--profiling".into()]) else { panic!() };
    assert_eq!(notices, ["--profiling has no effect in this version"]);
}

#[test]
fn wrong_settings_are_rejected_with_the_reason() {
    for (flags, part) in [
        ("--pool=x", "unknown flag: --pool"),
        ("--controllers=routes", "\"routes\" is not one of cloud-node-controller"),
        ("--concurrent-service-syncs=0", "must be from 1 to 1000"),
        ("--node-monitor-period=0s", "must be above 0"),
        ("--cloud-provider=aws", "--cloud-provider=aws is not built in"),
        ("--cloud-config=absent.yaml", "cannot read --cloud-config absent.yaml: No such file"),
        ("--load-balancer-pool=10.1.0.0/24 --load-balancer-pool=10.1.0.7", "10.1.0.7 overlaps 10.1.0.1-10.1.0.254"),
        (
            "--load-balancer-pool=10.1.0.7 --cluster-cidr=10.1.0.0/16",
            "=10.1.0.7 overlaps 10.1.0.0/16 of --cluster-cidr",
        ),
        (
            "--load-balancer-pool=10.1.0.7 --service-cluster-ip-range=10.0.0.0/8",
            "10.0.0.0/8 of --service-cluster-ip-range",
        ),
    ] {
        let error = match parse(flags.split(' ').map(Into::into)) {
            Ok(Request::Serve(config, _)) => BareMetal::new(&config).err().unwrap(),
            other => other.unwrap_err().to_string(),
        };
        assert!(error.contains(part), "{flags}: {error}");
    }
}
