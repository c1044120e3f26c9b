//! `server-power-loss`: for how long an application's requests fail after the leading server has lost power.
//!
//! Each path gets an open loop of requests, each on a new connection. Its outage lasts from the fault until the last request that
//! fails is sent. Two more clients keep their [`flows`], and a second cluster has only one server and one agent.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::time::Duration;

use fairlead_bench_common::control_plane::until;
use fairlead_bench_common::error::{During as _, Error, Result, require};
use fairlead_bench_common::sandbox::Sandbox;
use fairlead_client::rest::{self, Client};
use fairlead_client::typed::Api;
use fairlead_typed::core_v1::Namespace;
use futures::future::join_all;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde::Serialize;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until, timeout};

use super::flows::{self, Responder};
use super::machines::{self, Machines, SERVERS};
use super::table::Round;

pub(super) const INTERVAL: Duration = Duration::from_millis(100);
pub(super) const RESPOND_WITHIN: Duration = Duration::from_secs(2);
/// No request may fail in this time before the fault. It is longer than a request may take.
const BEFORE: Duration = Duration::from_secs(5);
/// It covers the moment at which the Node becomes not ready, and its endpoints are removed.
const AFTER: Duration = Duration::from_secs(80);
/// For the cluster of two, which has lost its only server, so that no object changes.
const AFTER_WITH_TWO: Duration = Duration::from_secs(15);
const RESPONSE_BYTES_MAX: u64 = 4096;
/// As in `application.yaml`.
pub(super) const SERVICE: Ipv4Addr = Ipv4Addr::new(10, 43, 0, 80);
const API: &str = "https://10.43.0.1";

/// How a request reaches the application, or the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Route {
    /// From a pod.
    Service,
    /// From outside, through each remaining node in turn.
    Ingress,
    /// From outside, to an address that the server has held.
    LoadBalancer,
    /// From a pod, through the Service `kubernetes`.
    Api,
    /// From a pod, with a fixed port, to the server's pod at first.
    Udp,
    /// From a pod, on one connection to the server's pod.
    KeepAlive,
    /// The worst route in a cluster of two, of those that need no apiserver.
    TwoNodes,
}

/// When each request was due, and whether it succeeded.
pub(super) type Results = Vec<(Instant, bool)>;

async fn get(address: SocketAddr) -> bool {
    let exchange = async {
        let (mut stream, mut response) = (TcpStream::connect(address).await?, String::new());
        stream.write_all(b"GET / HTTP/1.1\r\nHost: web.test\r\nConnection: close\r\n\r\n").await?;
        stream.take(RESPONSE_BYTES_MAX).read_to_string(&mut response).await?;
        std::io::Result::Ok(response.split(' ').nth(1) == Some("200") && response.contains("web\n"))
    };
    matches!(timeout(RESPOND_WITHIN, exchange).await, Ok(Ok(true)))
}

async fn call_api(config: &rest::Config) -> bool {
    let Ok(client) = Client::new(config.clone(), rest::Options::default()) else { return false };
    matches!(timeout(RESPOND_WITHIN, Api::<Namespace>::new(&client).get("default")).await, Ok(Ok(Some(_))))
}

/// `request` gets the request's number.
pub(super) async fn send((begin, after): (Instant, Duration), request: impl AsyncFn(u32) -> bool) -> Results {
    let one = async |number| {
        let due = begin + INTERVAL * number;
        sleep_until(due).await;
        (due, request(number).await)
    };
    join_all((0..(BEFORE + after).div_duration_f64(INTERVAL) as u32).map(one)).await
}

/// The results of the routes from a pod, from a thread in its network namespace. Only a cluster that keeps an apiserver has `api`.
async fn send_from_pod(
    network: File,
    api: Option<rest::Config>,
    first_pod: Ipv4Addr,
    span: (Instant, Duration),
) -> Result<Vec<(Route, Results)>> {
    let send_all = move || async move {
        let (udp, tcp) = flows::open(first_pod).await?;
        let with_api = async {
            let Some(config) = &api else { return Ok(Vec::new()) };
            let (api, ended) =
                tokio::join!(send(span, async |_| call_api(config).await), flows::keep_alive(tcp, BEFORE + span.1));
            Ok::<_, Error>(vec![(Route::Api, api), (Route::KeepAlive, vec![(ended?, false)])])
        };
        let service = send(span, async |_| get((SERVICE, 80).into()).await);
        let (service, udp, with_api) = tokio::join!(service, flows::send_datagrams(&udp, span), with_api);
        Ok::<Vec<_>, Error>([(Route::Service, service), (Route::Udp, udp)].into_iter().chain(with_api?).collect())
    };
    let run = move || {
        move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network)).during("enter the pod")?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().during("start a runtime")?;
        runtime.block_on(send_all())
    };
    let (sender, receiver) = oneshot::channel();
    std::thread::Builder::new().spawn(move || drop(sender.send(run()))).during("start a thread")?;
    receiver.await.during("send the pod's requests")?
}

/// The seconds from the fault to the last failure.
fn outage(route: Route, results: &Results, fault: Instant) -> Result<f64> {
    let failures = || results.iter().filter(|(_, has_succeeded)| !has_succeeded).map(|(due, _)| *due);
    let is_clean = failures().all(|due| due + RESPOND_WITHIN >= fault);
    require(is_clean, format_args!("a request failed before the fault: {route:?}"))?;
    Ok(failures().max().map_or(0.0, |last| (last + INTERVAL).saturating_duration_since(fault).as_secs_f64()))
}

/// One round, on two new clusters in isolated sandboxes.
pub(super) async fn measure(fairlead: &Path, within: Duration) -> Result<Round> {
    let measure = async |servers, after| {
        let sandbox = Sandbox::new(true)?;
        sandbox.supervise(within, Box::pin(measure_cluster(&sandbox, fairlead, servers, after))).await
    };
    let mut outage_seconds = measure(SERVERS, AFTER).await?;
    outage_seconds.insert(Route::TwoNodes, measure(1, AFTER_WITH_TWO).await?.into_values().fold(0.0, f64::max));
    Ok(Round { outage_seconds, ..Round::default() })
}

async fn measure_cluster(
    sandbox: &Sandbox,
    fairlead: &Path,
    servers: u8,
    after: Duration,
) -> Result<BTreeMap<Route, f64>> {
    let machines = Machines::start(sandbox, fairlead, servers).await?;
    let networks = machines.web_networks(usize::from(servers) + 1).await?;
    let responders = networks.iter().map(Responder::open).collect::<Result<Vec<_>>>()?;
    let ingress = |number: u32| SocketAddr::from((machines::address(2 + (number % u32::from(servers)) as u8), 80));
    sandbox.step("waiting for the load balancers and the Ingress");
    let mut held = None;
    for address in machines.load_balancers().await? {
        until(async || Ok(get((address, 8080).into()).await)).await?;
        held = held.or(machines::is_on_first_server(address)?.then_some(address));
    }
    let held = held.ok_or_else(|| Error::new("the first server holds no load balancer's address".to_owned()))?;
    until(async || Ok(!join_all((0..12).map(ingress).map(get)).await.contains(&false))).await?;
    let mut api = None;
    if servers == SERVERS {
        machines.make_first_server_lead().await?;
        api = Some(rest::Config::of_component(Some(&machines.kubeconfig()), Some(API)).during("read the kubeconfig")?);
    }
    let first_pod = machines.first_pod().await?;

    sandbox.step("sending requests across the fault");
    let (network, begin) = (machines.pod_network()?, Instant::now());
    let strike = async {
        sleep_until(begin + BEFORE).await;
        let fault = Instant::now();
        machines.power_off_first_server().await.map(|()| fault)
    };
    let requests = async {
        tokio::join!(
            strike,
            send_from_pod(network, api, first_pod, (begin, after)),
            send((begin, after), async |number| get(ingress(number)).await),
            send((begin, after), async |_| get((held, 8080).into()).await),
        )
    };
    let (fault, from_pod, through_ingress, to_address) = tokio::select! {
        results = requests => results,
        _ = join_all(responders.iter().map(Responder::run)) => unreachable!("they never return"),
    };
    let (fault, from_outside) = (fault?, [(Route::Ingress, through_ingress), (Route::LoadBalancer, to_address)]);
    let all = from_pod?.into_iter().chain(from_outside);
    all.map(|(route, results)| Ok((route, outage(route, &results, fault)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_ends_with_the_last_failure_and_needs_a_clean_start() {
        let begin = Instant::now();
        let at = |second| begin + Duration::from_secs(second);
        let of = |failed: &[u64]| {
            let results = (0..80).map(|second| (at(second), !failed.contains(&second))).collect();
            outage(Route::Service, &results, at(5)).ok()
        };
        assert_eq!([of(&[]), of(&[4]), of(&[5, 6, 55]), of(&[1, 6])], [Some(0.0), Some(0.0), Some(50.1), None]);
    }
}
