//! Our DNS server beside dnsmasq, each on one thread, under dnsperf.
//!
//! Both know the same Services. The queries are what a pod's resolver sends: for each Service one miss in the search list, one A
//! query, and one AAAA query without data.

use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;

use fairlead_bench_common::program::Program;
use fairlead_bench_common::sandbox::Stop;
use fairlead_bench_report::Bound;
use fairlead_client::controller::Context;
use fairlead_client::typed::Api;
use fairlead_dns::{Config, Server};
use fairlead_typed::core_v1::{Service, ServicePort};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::Result;
use crate::bench::Bench;
use crate::load::{Load, START_LIMIT, compare, number_after, output};
use crate::report::Measured;

const SERVICES: usize = 1_000;
const PORTS: [u16; 2] = [5301, 5302];
const DNSMASQ: [&str; 9] = [
    "--no-daemon",
    "--conf-file=/dev/null",
    "--no-resolv",
    "--no-hosts",
    "--no-poll",
    "--local=/cluster.local/",
    "--local-ttl=5",
    "--bind-interfaces",
    "--listen-address=127.0.0.1",
];

/// Reads dnsperf's report. Two thirds of the responses must be NOERROR, the rest NXDOMAIN.
fn parse(report: &str) -> Result<Load> {
    let number = |label| number_after(report, label).unwrap_or(0.0);
    let (responses, found, missing) = (number("Queries completed:"), number("NOERROR"), number("NXDOMAIN"));
    let is_right = found + missing == responses && (found / missing - 2.0).abs() < 0.1;
    if !is_right || number("Queries lost:") > responses / 100.0 {
        return Err(format!("queries were lost or got wrong responses:\n{}", report.trim()).into());
    }
    Ok(Load { responses, per_second: number("Queries per second:") })
}

pub(crate) async fn measure(bench: &Bench<'_>) -> Result<Measured> {
    let (directory, services) = (bench.sandbox.directory(), Api::new(&bench.client));
    let version = output(directory, "dnsmasq", &["--version"]).await?;
    let create = async |index| {
        let mut service = Service::named("default", &format!("s{index}"));
        service.spec_mut().ports_mut().push(ServicePort::default().with_port(80));
        services.create(&service).await
    };
    let (mut hosts, mut queries) = (String::new(), String::new());
    for service in stream::iter(0..SERVICES).map(create).buffered(32).try_collect::<Vec<_>>().await? {
        let name = format!("{}.default.svc.cluster.local", service.name());
        writeln!(hosts, "{} {name}", service.spec().cluster_ip())?;
        writeln!(queries, "{}.default.default.svc.cluster.local A\n{name} A\n{name} AAAA", service.name())?;
    }
    fs::write(directory.join("hosts"), hosts)?;
    fs::write(directory.join("queries"), queries)?;
    let own = [format!("--port={}", PORTS[1]), format!("--addn-hosts={}", directory.join("hosts").display())];
    let flags = [&DNSMASQ[..], &[&own[0], &own[1]]].concat();
    let dnsmasq = bench.sandbox.start("dnsmasq", &Program::plain("dnsmasq"), &flags, Stop::Kill)?;

    let dnsperf = async |port: u16, extent: &[&str]| {
        let args = ["-s", "127.0.0.1", "-p", &port.to_string(), "-d", "queries", "-c", "4", "-q", "64", "-t", "1"];
        output(directory, "dnsperf", &[&args, extent].concat()).await
    };
    let seconds = bench.args.seconds.to_string();
    let rounds = async {
        // This fails at once if dnsperf is not installed.
        dnsperf(PORTS[0], &["-n", "1"]).await?;
        for port in PORTS {
            let is_ready = async || dnsperf(port, &["-n", "1", "-l", "5"]).await.and_then(|it| parse(&it)).is_ok();
            bench.sandbox.wait("waiting for both servers to know all Services", START_LIMIT, is_ready).await?;
        }
        let load = async |port| parse(&dnsperf(port, &["-l", &seconds]).await?);
        compare(["queries/s", "CPU us per query"], Bound::AtLeast(1.0), ("dnsmasq", &dnsmasq), PORTS, load).await
    };
    let context = Context::new(bench.client.clone(), Default::default());
    let server =
        Server::bind(Config::new(vec![SocketAddr::from(([127, 0, 0, 1], PORTS[0]))], "cluster.local", vec![]))?;
    let (rows, ()) = tokio::join!(
        async {
            let _stop = context.shutdown().drop_guard_ref();
            rounds.await
        },
        server.run(&context)
    );
    context.stopped().await;
    let version = version.split_whitespace().nth(2).unwrap_or_default();
    let description = format!("DNS: {SERVICES} Services, UDP, 64 queries in flight, one thread; dnsmasq {version}.");
    Ok(Measured { description, rows: rows? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_run_with_the_right_responses_counts() {
        let report = |lost, codes| {
            format!(
                "Queries completed: 300 (100%)\nQueries lost: {lost} (0%)\nResponse codes: {codes}\nQueries per second: 7.5"
            )
        };
        let right = "NOERROR 200 (66.67%), NXDOMAIN 100 (33.33%)";
        assert_eq!(parse(&report(0, right)).unwrap(), Load { responses: 300.0, per_second: 7.5 });
        for wrong in [report(9, right), report(0, "NXDOMAIN 300 (100%)"), report(0, "SERVFAIL 300"), String::new()] {
            assert!(parse(&wrong).is_err(), "{wrong}");
        }
    }
}
