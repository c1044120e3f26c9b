//! Checks lists, watches and Lease elections on a cluster that the user has started, and that may be in use.
//!
//! ```text
//! preflight ─▶ namespace ─▶ load, probes and the user's faults ─▶ recovery ─▶ final check ─▶ clean-up ─▶ checkers ─▶ reports
//! ```
//! Guarantees: the run reads and writes only a new namespace, at a bounded rate, and removes it. It opens no port, and records
//! no credential. Non-goals: pods, CRDs, and injecting faults by itself.

mod assemble;
mod audit;
mod connections;
mod context;
mod final_check;
mod namespace;
mod observer;
mod seen;
mod summary;
mod unchecked;

use std::sync::Arc;
use std::time::Duration;

use fairlead_chaos_tests::external::{Probes, Schedule, Subject as _, inject_faults, recovery};
use fairlead_client::rest;
use fairlead_plane_check::FINAL_CHECK;
use fairlead_plane_history::{Event, Phase};
use fairlead_plane_workload::{self as workload, Electing, Environment, Kind, Running, Workload, client_names};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use assemble::Observed;
use context::Context;
use observer::{OBSERVER, Observer};
pub(crate) use summary::html;

use crate::error::During as _;
use crate::scenario::build::list_watch;
use crate::{Error, Ran, write_report};

/// The load's requests a second at which writers, listers and watchers have their default periods, with room for bursts.
const DEFAULT_PERIODS_RATE: u64 = 90;
/// The part of the load's rate that electors and informers need, whatever the rate is.
const FIXED_RATE: u64 = 8;
/// After a failure, the observer is still waited for if the probes have had no gap for this long.
const SERVED_MIN: Duration = Duration::from_secs(1);

fn workloads(schedule: &Schedule) -> Vec<Workload> {
    let rate = u64::from(schedule.load_rate()).saturating_sub(FIXED_RATE).max(1);
    let paced = list_watch().into_iter().filter_map(|workload| match workload.kind {
        Kind::Probe => None,
        Kind::Informer(_) => Some(workload),
        Kind::Watcher => Some(Workload { period_ms: (20_000 / rate).max(100), size: 4, ..workload }),
        _ => Some(Workload { period_ms: (workload.period_ms * DEFAULT_PERIODS_RATE / rate).max(10), ..workload }),
    });
    let electing = Electing {
        lease_seconds: 4,
        renew_deadline_ms: 3_000,
        retry_period_ms: 1_000,
        term_ms: 3_000,
        ..Electing::default()
    };
    paced.chain([Workload::new(Kind::Elector(electing)).period_ms(500).size(1)]).collect()
}

/// Loads and checks the cluster, and shows what it could not check. After `interrupt` it still ends the active fault, removes
/// its namespace and writes the reports.
///
/// # Errors
/// [`Error::Precondition`] for an invalid schedule, an unusable apiserver or a missing right.
pub async fn run(config: &rest::Config, schedule: &Schedule, interrupt: &CancellationToken) -> Result<Ran, Error> {
    schedule.validate().map_err(Error::Precondition)?;
    let (client, name) = (context::connect(config)?, namespace::new_name());
    let version = interrupt.run_until_cancelled(namespace::preflight(&client, &config.server, &name)).await;
    let version =
        version.unwrap_or_else(|| Err("interrupted before any load".to_owned())).map_err(Error::Precondition)?;
    let workloads = workloads(schedule);
    let clients = client_names(&workloads).into_iter().chain([OBSERVER, FINAL_CHECK].map(str::to_owned)).collect();
    let context = Arc::new(Context::new(config, schedule, name, &version, clients, interrupt)?);
    let Context { server, namespace, .. } = &*context;
    context.show(&format!("{server} is {version:?}"));
    context.show(&format!("sending at most {} requests a second, in the namespace {namespace}", schedule.rate));

    let observed = record(&context, &workloads).await;
    context.proxy.shutdown();
    match namespace::remove(&context).await {
        Ok(()) => context.show("removed the run's namespace"),
        Err(left) => context.doubt(left),
    }
    if interrupt.is_cancelled() {
        context.doubt("the run was interrupted".to_owned());
    }
    let check = move || {
        let assembled = observed.and_then(|observed| assemble::write(&context, observed));
        // What cannot be removed is only a redundant file.
        std::fs::remove_file(context::partial(&context.history)).ok();
        let (table, has_streamed) = assembled?;
        let ran = write_report(&context.history, None)?;
        unchecked::show(&context, &ran.report, has_streamed);
        table.to_string().lines().for_each(context.schedule.show);
        Ok(ran)
    };
    fairlead_task::spawn_blocking(check).await.during("check the history")?
}

async fn record(context: &Arc<Context>, workloads: &[Workload]) -> Result<Observed, Error> {
    namespace::create(context).await.map_err(Error::Precondition)?;
    context.stop.run_until_cancelled(context.connections.open()).await;
    let observer = Observer::start(context).await?;
    let (probes, mut probing) = Probes::start(context.clone());
    let loaded = load(context, &probes, workloads).await;
    let is_serving = loaded.is_ok() || probes.outages().iter().all(|&(_, end)| end + SERVED_MIN < context.now());
    probing.shutdown().await;
    probes.show_longest_gaps();
    context.proxy.shutdown();
    let outages = probes.outages();
    loaded.unwrap_or_else(|why| context.doubt(why));
    let (changes, horizon) = observer.finish(context, is_serving).await;
    Ok(Observed { changes, horizon, outages })
}

/// The phases up to `final`. An error says why the run cannot pass.
async fn load(context: &Context, probes: &Probes, workloads: &[Workload]) -> Result<(), String> {
    let Context { schedule, recorder, stop, .. } = context;
    let mut environment = Environment::default();
    (environment.namespace, environment.pipes) = (Some(context.namespace.clone()), context.pipes());
    let clients =
        workload::Context { recorder: recorder.clone(), seed: schedule.seed, nodes: Vec::new(), configs: [].into() };
    recorder.record(Phase::Faults);
    let mut running = match stop.run_until_cancelled(Running::start(workloads, clients, &environment)).await {
        Some(Ok(running)) => running,
        unstarted => {
            recorder.record(Phase::Final);
            return unstarted.transpose().map(drop).map_err(|error| error.to_string());
        }
    };
    let load_over = stop.child_token();
    let load = async {
        load_over.run_until_cancelled(sleep(schedule.load_max())).await;
        stop.run_until_cancelled(running.stop()).await;
    };
    let faults = async {
        let _stops_load = load_over.clone().drop_guard();
        inject_faults(context, probes).await?;
        recovery(context, probes).await?;
        stop.run_until_cancelled(final_check::run(context)).await.transpose()?;
        recorder.record(Phase::Healed);
        Ok(())
    };
    let ((), mut result): ((), Result<(), String>) = tokio::join!(load, faults);
    if result.is_ok() {
        result = converge(context, probes, &running, schedule.recovery_timeout).await;
    }
    recorder.record(Phase::Final);
    stop.run_until_cancelled(running.finish()).await;
    result
}

async fn converge(context: &Context, probes: &Probes, running: &Running, within: Duration) -> Result<(), String> {
    let since = context.now();
    let unmet = context.stop.run_until_cancelled(running.converge(within, || true)).await.unwrap_or_default();
    if !unmet.is_empty() && probes.outages().iter().any(|&(_, end)| end > since) {
        return Err(format!("the cluster failed again after the load: {}", unmet.join("; ")));
    }
    unmet.into_iter().for_each(|unmet| context.recorder.record(Event::Failure(unmet)));
    Ok(())
}
