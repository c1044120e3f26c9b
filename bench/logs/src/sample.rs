//! One side ships the generated files once.

use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use fairlead_bench_common::error::{During as _, Error, Result, require};
use fairlead_bench_common::program::Program;
use fairlead_bench_common::sandbox::{Sandbox, Stop};
use fairlead_logs::{Archive, Settings};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Container, Pod};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use crate::sink::{MARK, Sink};

const PODS: usize = 10;
const SETTLING: Duration = Duration::from_secs(2);
const TIME_MAX: Duration = Duration::from_secs(1800);

#[derive(Clone, Copy)]
pub(crate) enum Side {
    Fairlead,
    Rsyslog,
}

#[derive(serde::Serialize)]
pub(crate) struct Sample {
    pub(crate) micros_per_line: f64,
    pub(crate) idle_mib: f64,
    pub(crate) added_mib: f64,
}

fn log_name(pod: usize) -> String {
    format!("pods/web-{pod}/main/0.log")
}

/// Access log lines of about 160 bytes with their record's prefix, the same in every run.
fn content(pod: usize, lines: usize) -> String {
    let mut text = String::new();
    for number in (pod..lines).step_by(PODS) {
        let random = (number as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let (item, status, micros) = (random >> 48, [200, 200, 304, 404][(random >> 62) as usize], random % 90_000);
        let time = format!(
            "2026-01-02T03:04:{:02}.{:09}Z",
            number / 1_000_000,
            number % 1_000_000 * 1000 + item as usize % 1000
        );
        let request = format!("method=GET path=/api/items/{item} status={status} micros={micros} trace={random:016x}");
        writeln!(text, "{time} stdout F level=info {MARK}{number} msg=\"request served\" {request}")
            .expect("a string takes all writes");
    }
    text
}

/// Its queue and its batches have their default sizes.
fn rsyslog_config(directory: &Path, port: u16) -> String {
    let directory = directory.display();
    let inputs: String = (0..PODS)
        .map(|pod| format!("input(type=\"imfile\" file=\"{directory}/{}\" tag=\"web-{pod}\")\n", log_name(pod)))
        .collect();
    format!(
        r#"global(workDirectory="{directory}")
module(load="imfile")
module(load="omelasticsearch")
template(name="document" type="list" option.jsonf="on") {{
  property(outname="@timestamp" name="msg" position.from="1" position.to="30" format="jsonf")
  property(outname="stream" name="msg" position.from="32" position.to="37" format="jsonf")
  property(outname="log" name="msg" position.from="41" position.to="8000" format="jsonf")
  property(outname="pod_name" name="syslogtag" format="jsonf")
}}
{inputs}action(type="omelasticsearch" server="127.0.0.1" serverport="{port}" template="document" bulkmode="on"
  searchIndex="logs" searchType="" esVersion.major="8" action.resumeRetryCount="-1")
"#
    )
}

pub(crate) async fn measure(side: Side, program: &Program, lines: usize) -> Result<Sample> {
    let (sandbox, sink) = (Sandbox::new(false)?, Arc::new(Sink::new(lines)));
    let listener = TcpListener::bind("127.0.0.1:0").await.during("listen on loopback")?;
    let port = listener.local_addr().during("read the port")?.port();
    let _server = AbortOnDropHandle::new(fairlead_task::spawn(sink.clone().serve(listener)));
    (0..PODS).try_for_each(|pod| sandbox.write(&format!("{}-staged", log_name(pod)), content(pod, lines)))?;
    let process = match side {
        Side::Fairlead => sandbox.start("shipper", program, &["logs", "--ship-to", &port.to_string()], Stop::Kill)?,
        Side::Rsyslog => {
            sandbox.write("rsyslog.conf", rsyslog_config(sandbox.directory(), port))?;
            let config = sandbox.directory().join("rsyslog.conf");
            sandbox.start("rsyslog", program, &["-n", "-iNONE", "-f", &config.to_string_lossy()], Stop::Kill)?
        }
    };
    let sample = async {
        tokio::time::sleep(SETTLING).await;
        let (before, idle_mib) = (process.cpu_when_quiet().await?, process.rss_mib()?);
        sandbox.step("shipping");
        for log in (0..PODS).map(|pod| sandbox.directory().join(log_name(pod))) {
            std::fs::hard_link(log.with_extension("log-staged"), &log).during("create a log file")?;
        }
        while sink.distinct.load(Relaxed) < lines {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let cpu = process.cpu_when_quiet().await?.since(&before);
        require(sink.unexpected.load(Relaxed) == 0, "lines arrived twice, or changed")?;
        Ok(Sample {
            micros_per_line: cpu.as_secs_f64() * 1e6 / lines as f64,
            idle_mib,
            added_mib: process.peak_rss_mib()? - idle_mib,
        })
    };
    sandbox.supervise(TIME_MAX, sample).await
}

/// The node agent's collector and shipper, on the files in the working directory. It returns only with an error.
pub(crate) fn ship(port: u16) -> Result<u8> {
    // As in the node agent.
    rustix::thread::disable_transparent_huge_pages(true).during("turn transparent huge pages off")?;
    let archive = Archive::open(Settings::new("node-0", "archive".into())).during("open the archive")?;
    for index in 0..PODS {
        let mut pod = Pod::named("shop", &format!("web-{index}"));
        pod.meta_mut().set_uid(format!("{index:036}"));
        pod.meta_mut().set_labels([("app.kubernetes.io/name", "web"), ("pod-template-hash", "5d9c7b6f48")]);
        pod.spec_mut()
            .containers_mut()
            .push(Container::default().with_name("main").with_image("registry.example/shop/web:1"));
        archive.track(&pod, "main", 0, &format!("{index:064}"), Path::new(&log_name(index)), false);
    }
    let spec =
        serde_json::json!({"type": "OpenSearch", "url": format!("http://127.0.0.1:{port}"), "sources": ["Pods"]});
    let Err(error) = tokio::runtime::Runtime::new().during("start the runtime")?.block_on(async {
        let _collector = AbortOnDropHandle::new(fairlead_task::spawn(archive.clone().run()));
        fairlead_logs::ship_to(archive, "bench".to_owned(), spec.to_string()).await
    });
    Err(Error::new(error))
}
