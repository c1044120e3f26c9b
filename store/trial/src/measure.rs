//! The trial's memory, disk and restart time beside each member's, and the hindrances that the members' status shows.

use std::time::Duration;

use fairlead_http::{BoxError, Stream};
use fairlead_store::base::config::Url;
use tokio::net::TcpStream;

use crate::Settings;
use crate::compare::Comparer;
use crate::peer::client::document;
use crate::report::{Table, seconds, size};

const METRICS_BYTES_MAX: usize = 16 << 20;
const METRICS_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Measured {
    /// Fairlead's first.
    columns: Vec<Column>,
    restart: Option<Duration>,
    pub(crate) hindrances: Vec<String>,
}

struct Column {
    label: String,
    memory: Option<u64>,
    disk: u64,
}

pub(crate) async fn measure(
    settings: &Settings,
    comparer: &Comparer<'_>,
    restart: Option<Duration>,
) -> Result<Measured, String> {
    let disk = comparer.applier.with(|machine| machine.state()?.disk_bytes()).await?;
    let mut columns = vec![Column { label: "Fairlead".to_owned(), memory: peak_memory(), disk }];
    let mut hindrances = Vec::new();
    for member in comparer.members().await? {
        let metrics = tokio::time::timeout(METRICS_TIMEOUT, metrics(settings, &member.url)).await;
        let memory = metrics.ok().and_then(Result::ok).and_then(|text| number(&text, "process_resident_memory_bytes "));
        columns.push(Column {
            label: format!("etcd {}", member.label),
            memory,
            disk: member.status.db_size.unsigned_abs(),
        });
        hindrances
            .extend(member.status.errors.iter().map(|error| format!("member {} reports {error:?}", member.label)));
    }
    Ok(Measured { columns, restart, hindrances })
}

/// The number after `prefix`, on the first line that begins with it.
fn number(text: &str, prefix: &str) -> Option<u64> {
    let word = text.lines().find_map(|line| line.strip_prefix(prefix))?.split_whitespace().next()?;
    word.parse::<f64>().ok().map(|number| number as u64)
}

fn peak_memory() -> Option<u64> {
    number(&std::fs::read_to_string("/proc/self/status").ok()?, "VmHWM:").map(|kibibytes| kibibytes << 10)
}

async fn metrics(settings: &Settings, url: &str) -> Result<String, BoxError> {
    let url = Url::parse(url)?;
    let mut stream: Stream = Box::new(TcpStream::connect(url.address()).await?);
    if url.is_tls() {
        let config = settings.https.clone().ok_or("TLS is not configured")?;
        stream = fairlead_http::tls::connect(config, url.host().to_owned().try_into()?, stream).await?.0;
    }
    Ok(String::from_utf8_lossy(&document(stream, &url, "/metrics", METRICS_BYTES_MAX).await?.1).into_owned())
}

pub(crate) fn table(measured: Option<&Measured>) -> Table {
    let Some(Measured { columns, restart, .. }) = measured else { return Table::default() };
    let row = |name: &str, cell: &dyn Fn(usize, &Column) -> String, remark: &str| {
        let cells = columns.iter().enumerate().map(|(at, column)| cell(at, column));
        std::iter::once(name.to_owned()).chain(cells).chain([remark.to_owned()]).collect()
    };
    let unknown = || "not measured".to_owned();
    let rows = vec![
        row(
            "Memory",
            &|_, column| column.memory.map_or_else(unknown, size),
            "no: the trial's peak and etcd's current size, and the trial serves no reads or watches",
        ),
        row("Disk", &|_, column| size(column.disk), "roughly: both without the log, and etcd's with its free pages"),
        row(
            "Restart",
            &|at, _| restart.filter(|_| at == 0).map_or_else(unknown, seconds),
            "no: it only opens the state from a warm cache, and the trial never restarts etcd",
        ),
    ];
    Table { head: row("", &|_, column| column.label.clone(), "Comparable"), rows }
}
