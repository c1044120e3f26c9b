//! `chaos run --endpoints`: its settings and its output.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use fairlead_chaos_tests::check;
use fairlead_chaos_tests::external::{Schedule, Settings, Table};
use fairlead_chaos_tests::run::{Ran, Verdict};
use tokio_util::sync::CancellationToken;

use super::{Usage, external, say};
use crate::access::AccessFlags;

/// Only the flag selects a store: a variable that was exported for etcdctl must not put load on one.
pub(super) fn settings(flags: &AccessFlags, prefix: Option<String>, schedule: Schedule) -> anyhow::Result<Settings> {
    ensure!(flags.has_endpoints(), "give a scenario or --endpoints; ETCDCTL_ENDPOINTS is not used");
    let access = flags.access()?.context("--endpoints is empty")?;
    let mut settings = Settings::new(access.urls(), access.options()?, schedule);
    settings.credentials = access.credentials();
    if flags.has_command_timeout() {
        settings.load_timeout = settings.client.request_timeout;
    }
    settings.prefix = prefix.unwrap_or(settings.prefix);
    Ok(settings)
}

pub(super) fn run(settings: &Settings) -> anyhow::Result<u8> {
    settings.validate().map_err(Usage)?;
    let (interrupt, begun) = (CancellationToken::new(), Instant::now());
    let work = async {
        let (ran, table) = fairlead_chaos_tests::external::run(settings, &interrupt).await?;
        print(&mut io::stdout().lock(), &ran, &table, begun.elapsed()).unwrap_or_default();
        Ok(ran.verdict())
    };
    external::run(Box::pin(work), &interrupt, "keys")
}

fn print(out: &mut impl Write, ran: &Ran, table: &Table, took: Duration) -> io::Result<()> {
    let mut unchecked: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for it in ran.judged.iter().filter(|it| it.invariant != check::COVERAGE) {
        if let check::Verdict::Valid { judged: 0, note } = &it.verdict {
            let reason = note.as_deref().unwrap_or("the history has no such case");
            unchecked.entry(reason).or_default().push(format!("{} {}", it.invariant, it.checker));
        }
    }
    writeln!(out, "not checked:")?;
    for (reason, guarantees) in unchecked {
        writeln!(out, "  {}: {reason}", guarantees.join(", "))?;
    }
    if let Some(cause) = ran.report.as_ref().and_then(|report| report.1.likeliest_cause()) {
        writeln!(out, "\nlikeliest cause: {cause}\n")?;
    }
    say::ran(out, ran, took)?;
    if let Some(report) = ran.report.as_ref().filter(|_| ran.verdict() == Verdict::Pass) {
        writeln!(out, "report: {}", report.0.html.display())?;
    }
    write!(out, "\n{table}")
}
