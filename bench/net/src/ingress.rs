//! Our ingress proxy beside nginx as a reverse proxy, each with one worker, under wrk.
//!
//! Both route by host and path to the same backend, which is another nginx. Both keep their connections open, set the same
//! headers, and write no access log.

use fairlead_bench_common::program::Program;
use fairlead_bench_common::sandbox::Stop;
use fairlead_bench_common::usage::Process;
use fairlead_bench_report::Bound;
use fairlead_client::controller::Context;
use fairlead_client::typed::Api;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Service, ServicePort};
use fairlead_typed::discovery_v1::{Endpoint, EndpointPort, EndpointSlice};
use fairlead_typed::networking_v1::{HTTPIngressPath, Ingress, IngressRule};
use tokio::net::TcpStream;

use crate::Result;
use crate::bench::Bench;
use crate::load::{Load, START_LIMIT, compare, number_after, output};
use crate::report::Measured;

const PORTS: [u16; 2] = [8081, 8082];
const HOST: &str = "bench.test";
/// An address of the benchmark's namespace. An endpoint cannot have a loopback address.
const BACKEND: (&str, u16) = ("192.0.2.1", 8080);
const BODY_SIZE: usize = 1024;

/// Reads wrk's report, which must have no errors.
fn parse(report: &str) -> Result<Load> {
    let responses = report.split_once(" requests in").and_then(|(before, _)| before.rsplit(' ').next()?.parse().ok());
    let has_errors = report.contains("Non-2xx") || report.contains("Socket errors");
    match (responses, number_after(report, "Requests/sec:")) {
        (Some(responses), Some(per_second)) if responses > 0.0 && !has_errors => Ok(Load { responses, per_second }),
        _ => Err(format!("requests failed:\n{}", report.trim()).into()),
    }
}

/// Starts nginx as one process that writes only to the benchmark's directory.
fn nginx(bench: &Bench<'_>, name: &'static str, servers: &str) -> Result<Process> {
    let paths =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {name}-{kind};"));
    let config = format!(
        "daemon off; master_process off; pid {name}.pid; events {{ worker_connections 1024; }}\n\
         http {{ access_log off; keepalive_requests 1000000000; {}\n{servers} }}\n",
        paths.join(" ")
    );
    let file = format!("{name}.conf");
    bench.sandbox.write(&file, config)?;
    Ok(bench.sandbox.start(name, &Program::plain("nginx"), &["-p", ".", "-e", "stderr", "-c", &file], Stop::Kill)?)
}

async fn create_objects(bench: &Bench<'_>) -> Result<()> {
    let mut service = Service::named("default", "web");
    service.spec_mut().ports_mut().push(ServicePort::default().with_port(80));
    Api::new(&bench.client).create(&service).await?;
    let mut slice = EndpointSlice::named("default", "web").with_address_type("IPv4");
    slice.meta_mut().labels_mut().insert("kubernetes.io/service-name", "web");
    slice.ports_mut().push(EndpointPort::default().with_port(BACKEND.1.into()));
    slice.endpoints_mut().push(Endpoint::default().with_addresses([BACKEND.0]));
    Api::new(&bench.client).create(&slice).await?;
    let mut path = HTTPIngressPath::default().with_path("/api").with_path_type("Prefix");
    path.backend_mut().service_mut().set_name("web");
    path.backend_mut().service_mut().port_mut().set_number(80);
    let (mut rule, mut ingress) = (IngressRule::default().with_host(HOST), Ingress::named("default", "web"));
    rule.http_mut().paths_mut().push(path);
    ingress.spec_mut().rules_mut().push(rule);
    Api::new(&bench.client).create(&ingress).await?;
    Ok(())
}

pub(crate) async fn measure(bench: &Bench<'_>) -> Result<Measured> {
    let version = output(bench.sandbox.directory(), "nginx", &["-v"]).await?;
    let ((ip, port), front, body) = (BACKEND, PORTS[1], "x".repeat(BODY_SIZE));
    nginx(bench, "backend", &format!("server {{ listen {ip}:{port}; return 200 {body}; }}"))?;
    let servers = format!(
        "upstream web {{ server {ip}:{port}; keepalive 256; keepalive_requests 1000000000; }}
         server {{ listen {front}; server_name {HOST}; location /api/ {{
             proxy_pass http://web; proxy_http_version 1.1; proxy_set_header Connection ''; proxy_set_header Host $http_host;
             proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Real-IP $remote_addr;
             proxy_set_header X-Forwarded-Host $http_host; proxy_set_header X-Forwarded-Port $server_port;
             proxy_set_header X-Forwarded-Proto $scheme;
         }} }}"
    );
    let baseline = nginx(bench, "nginx", &servers)?;
    create_objects(bench).await?;

    let (host, duration) = (format!("Host: {HOST}"), format!("-d{}s", bench.args.seconds));
    let load = async |port| {
        let args = ["-t1", "-c64", "--timeout=30s", &duration, "-H", &host, &format!("http://{ip}:{port}/api/item")];
        parse(&output(bench.sandbox.directory(), "wrk", &args).await?)
    };
    let context = Context::new(bench.client.clone(), Default::default());
    let rounds = async {
        let _stop = context.shutdown().drop_guard_ref();
        let listens = async |port| TcpStream::connect((ip, port)).await.is_ok();
        let is_ready = async || listens(port).await && listens(front).await && listens(PORTS[0]).await;
        bench.sandbox.wait("waiting for the backend and both proxies to listen", START_LIMIT, is_ready).await?;
        compare(["requests/s", "CPU us per request"], Bound::AtLeast(0.8), ("nginx", &baseline), PORTS, load).await
    };
    let mut config = fairlead_ingress::Config::new("node");
    (config.http_port, config.workers) = (PORTS[0], 1);
    let (rows, served) = tokio::join!(rounds, fairlead_ingress::run(config, &context));
    context.stopped().await;
    served?;
    let version = version.trim().rsplit(' ').next().unwrap_or_default();
    let description =
        format!("Ingress: HTTP/1.1, 64 connections, responses of {BODY_SIZE} bytes, one worker; {version}.");
    Ok(Measured { description, rows: rows? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_run_without_errors_counts() {
        let report =
            |errors| format!("Req/Sec 1k\n  3000 requests in 3.00s, 1MB read\n{errors}Requests/sec:   999.5\n");
        assert_eq!(parse(&report("")).unwrap(), Load { responses: 3000.0, per_second: 999.5 });
        for wrong in [report("Non-2xx or 3xx responses: 1\n"), report("Socket errors: read 1\n"), String::new()] {
            assert!(parse(&wrong).is_err(), "{wrong}");
        }
    }
}
