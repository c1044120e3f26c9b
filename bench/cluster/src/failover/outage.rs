//! `server-power-loss`: for how long an application's requests fail after the leading server has lost power.
//!
//! Each path gets an open loop of requests, each on a new connection. Its outage lasts from the fault until the last request that
//! fails is sent.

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

use super::machines::{self, Machines};
use super::table::Round;

const INTERVAL: Duration = Duration::from_millis(100);
const RESPOND_WITHIN: Duration = Duration::from_secs(2);
/// No request may fail in this time before the fault. It is longer than a request may take.
const BEFORE: Duration = Duration::from_secs(5);
/// It covers the moment at which the Node becomes not ready, and its endpoints are removed.
const AFTER: Duration = Duration::from_secs(80);
const RESPONSE_BYTES_MAX: u64 = 4096;
/// As in `application.yaml`.
const SERVICE: Ipv4Addr = Ipv4Addr::new(10, 43, 0, 80);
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
}

/// When each request was due, and whether it succeeded.
type Results = Vec<(Instant, bool)>;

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
async fn send(begin: Instant, request: impl AsyncFn(u32) -> bool) -> Results {
    let one = async |number| {
        let due = begin + INTERVAL * number;
        sleep_until(due).await;
        (due, request(number).await)
    };
    join_all((0..(BEFORE + AFTER).div_duration_f64(INTERVAL) as u32).map(one)).await
}

/// The results of [`Route::Service`] and [`Route::Api`], from a thread in the pod's network namespace.
async fn send_from_pod(network: File, config: rest::Config, begin: Instant) -> Result<(Results, Results)> {
    let run = move || {
        move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network)).during("enter the pod")?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().during("start a runtime")?;
        let service = send(begin, async |_| get((SERVICE, 80).into()).await);
        Ok(runtime.block_on(futures::future::join(service, send(begin, async |_| call_api(&config).await))))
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

/// One round, on a new cluster in an isolated sandbox.
pub(super) async fn measure(sandbox: &Sandbox, fairlead: &Path) -> Result<Round> {
    let machines = Machines::start(sandbox, fairlead).await?;
    let ingress = |number: u32| SocketAddr::from((machines::address(2 + (number % 3) as u8), 80));
    sandbox.step("waiting for the load balancers and the Ingress");
    let mut held = None;
    for address in machines.load_balancers().await? {
        until(async || Ok(get((address, 8080).into()).await)).await?;
        held = held.or(machines::is_on_first_server(address)?.then_some(address));
    }
    let held = held.ok_or_else(|| Error::new("the first server holds no load balancer's address".to_owned()))?;
    until(async || Ok(!join_all((0..12).map(ingress).map(get)).await.contains(&false))).await?;
    machines.make_first_server_lead().await?;
    let config = rest::Config::of_component(Some(&machines.kubeconfig()), Some(API)).during("read the kubeconfig")?;

    sandbox.step("sending requests across the fault");
    let (network, begin) = (machines.pod_network()?, Instant::now());
    let strike = async {
        sleep_until(begin + BEFORE).await;
        let fault = Instant::now();
        machines.power_off_first_server().await.map(|()| fault)
    };
    let (fault, from_pod, through_ingress, to_address) = tokio::join!(
        strike,
        send_from_pod(network, config, begin),
        send(begin, async |number| get(ingress(number)).await),
        send(begin, async |_| get((held, 8080).into()).await),
    );
    let (fault, (service, api)) = (fault?, from_pod?);
    let mut outage_seconds = BTreeMap::new();
    for (route, results) in [
        (Route::Service, service),
        (Route::Ingress, through_ingress),
        (Route::LoadBalancer, to_address),
        (Route::Api, api),
    ] {
        outage_seconds.insert(route, outage(route, &results, fault)?);
    }
    Ok(Round { outage_seconds, ..Round::default() })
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
