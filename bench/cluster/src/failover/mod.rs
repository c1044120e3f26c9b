//! `fairlead bench failover`: what clients notice when a leader is killed, paused or stopped, or its machine loses power.
//!
//! Each fault gets a new cluster of each side, with default flags, and is repeated on it. The victim returns between rounds.
//! Only a power loss gets a new cluster for each round.

mod cluster;
mod controllers;
mod flows;
mod load;
mod machines;
mod outage;
mod table;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::ValueEnum as _;
use fairlead_assembly::Component;
use fairlead_bench_common::command::{FAILED, PRECONDITION, exit_code, print, save, until_interrupted};
use fairlead_bench_common::control_plane::KUBECONFIG;
use fairlead_bench_common::error::{During as _, Error, Result, require};
use fairlead_bench_common::program::{Program, fairlead_path};
use fairlead_bench_common::sandbox::Sandbox;
use rustix::process::Signal;
use serde::Serialize;

use self::cluster::Members;
use self::load::Writer;
use self::table::{Round, Row, Run, Table};

/// The longest that a round may take, with its share of the cluster's start.
const ROUND_WITHIN: Duration = Duration::from_secs(180);
const POWER_LOSS_WITHIN: Duration = Duration::from_secs(400);

/// The flags of `fairlead bench failover`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The directory with kube-apiserver and kube-controller-manager. Without it, their rows have only our figures.
    #[arg(long, value_name = "DIR")]
    kubernetes: Option<PathBuf>,
    /// Upstream's etcd. Default: the one on PATH, if there is one.
    #[arg(long, value_name = "PATH")]
    etcd: Option<PathBuf>,
    /// The build of Fairlead to measure. Default: the running executable.
    #[arg(long, value_name = "PATH")]
    fairlead: Option<PathBuf>,
    /// Only these faults.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    only: Vec<Fault>,
    /// How often each fault is repeated on each side.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=100))]
    repetitions: u16,
    /// Write every round, with the errors of its failed writes, to this file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write the table as Markdown to this file.
    #[arg(long, value_name = "FILE")]
    markdown: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
enum Fault {
    /// The store's leader is killed; clients use the other members.
    StoreKill,
    /// It is paused; clients use the other members.
    StorePause,
    /// It is restarted with SIGTERM; clients use all members.
    StoreRestart,
    /// It is killed under an apiserver.
    ApiStoreKill,
    /// The leading controller manager is killed.
    ControllersKill,
    /// It is stopped with SIGTERM.
    ControllersStop,
    /// The leading one of three servers loses power under an application; needs root.
    ServerPowerLoss,
}

impl Fault {
    fn components(self) -> &'static [Component] {
        match self {
            Fault::StoreKill | Fault::StorePause | Fault::StoreRestart => &[Component::Store],
            Fault::ApiStoreKill => &[Component::Store, Component::Apiserver],
            Fault::ControllersKill | Fault::ControllersStop => {
                &[Component::Store, Component::Apiserver, Component::Controllers]
            }
            Fault::ServerPowerLoss => &[],
        }
    }

    fn signal(self) -> Signal {
        match self {
            Fault::StoreKill | Fault::ApiStoreKill | Fault::ControllersKill | Fault::ServerPowerLoss => Signal::KILL,
            Fault::StorePause => Signal::STOP,
            Fault::StoreRestart | Fault::ControllersStop => Signal::TERM,
        }
    }
}

/// Runs the benchmark, and prints its table as Markdown.
///
/// Exit status: 0 every round has finished, 1 one has not or a write was lost or applied twice, 3 another error, 4 a named program
/// is missing, 130 interrupted. A missed target is not a failure.
pub fn run(args: &Args) -> ExitCode {
    let result = plan(args)
        .map_err(|error| (PRECONDITION, error))
        .and_then(|(plan, table)| until_interrupted(measure(args, plan, table)).map_err(|error| (FAILED, error)));
    exit_code("failover", result)
}

/// A fault and the programs of its components: ours, then upstream's or why there are none.
type Step = (Fault, [std::result::Result<Vec<Program>, &'static str>; 2]);

fn plan(args: &Args) -> Result<(Vec<Step>, Table)> {
    let fairlead = fairlead_path(args.fairlead.as_deref())?;
    let absolute = |path: &Path| std::path::absolute(path).during(format_args!("resolve {path:?}"));
    let etcd = args.etcd.as_deref().map(absolute).transpose()?.or_else(|| crate::programs::on_path("etcd").ok());
    let kubernetes = args.kubernetes.as_deref().map(absolute).transpose()?;
    let upstream = |component: &Component| match component {
        Component::Store => etcd.as_ref().map(Program::plain).ok_or("no etcd"),
        _ => kubernetes.as_ref().map(|it| Program::plain(it.join(component.upstream()))).ok_or("no --kubernetes"),
    };
    let (mut steps, mut versions) = (Vec::new(), Vec::new());
    for &fault in Fault::value_variants().iter().filter(|fault| args.only.is_empty() || args.only.contains(fault)) {
        let ours = fault.components().iter().map(|component| Program::fairlead(&fairlead, component.command()));
        let sides = if fault == Fault::ServerPowerLoss {
            let obstacle = machines::obstacle();
            require(
                args.only.is_empty() || obstacle.is_none(),
                format_args!("server-power-loss {}", obstacle.unwrap_or_default()),
            )?;
            [obstacle.map_or_else(|| Ok(vec![Program::fairlead(&fairlead, "server")]), Err), Err("not measured")]
        } else {
            [Ok(ours.collect::<Vec<_>>()), fault.components().iter().map(upstream).collect()]
        };
        for program in sides.iter().flatten().flatten() {
            let version = program.version()?;
            if !versions.contains(&version) {
                versions.push(version);
            }
        }
        steps.push((fault, sides));
    }
    Ok((steps, Table::new(versions, args.repetitions)))
}

async fn measure(args: &Args, plan: Vec<Step>, mut table: Table) -> Result<u8> {
    let keep = |table: &Table| save(args.json.as_deref(), table, args.markdown.as_deref(), table.markdown());
    keep(&table)?;
    print(&table.heading())?;
    for (fault, sides) in plan {
        let mut runs = [Run::default(), Run::default()];
        for (run, programs) in runs.iter_mut().zip(sides) {
            run.absent = programs.as_ref().err().copied();
            let Ok(programs) = programs else { continue };
            let rounds = if fault == Fault::ServerPowerLoss {
                Box::pin(lose_power(&fairlead_path(args.fairlead.as_deref())?, args.repetitions)).await
            } else {
                let sandbox = Sandbox::new(false)?;
                let rounds = Box::pin(repeat(&sandbox, &programs, fault, args.repetitions));
                sandbox.supervise(ROUND_WITHIN * u32::from(args.repetitions), rounds).await
            };
            match rounds {
                Ok(rounds) => run.rounds = rounds,
                Err(error) => run.error = Some(error.to_string()),
            }
        }
        let [fairlead, upstream] = runs;
        let row = Row { fault, fairlead, upstream };
        print(&row.markdown())?;
        table.rows.push(row);
        keep(&table)?;
    }
    print(&table.errors())?;
    Ok(table.rows.iter().any(|row| row.fairlead.error.is_some() || row.upstream.error.is_some()).into())
}

async fn lose_power(fairlead: &Path, repetitions: u16) -> Result<Vec<Round>> {
    let mut rounds = Vec::new();
    for _ in 0..repetitions {
        rounds.push(outage::measure(fairlead, POWER_LOSS_WITHIN).await?);
    }
    Ok(rounds)
}

/// The time before a round's fault. It varies, so that the faults meet the programs' timers in different phases.
fn lead_in(round: u16) -> Duration {
    Duration::from_millis(1_000 + u64::from(round) * 430 % 2_000)
}

async fn repeat(sandbox: &Sandbox, programs: &[Program], fault: Fault, repetitions: u16) -> Result<Vec<Round>> {
    let members = Members::start(sandbox, &programs[0])?;
    members.leader().await?;
    let apiserver = match programs.get(1) {
        Some(program) => Some(members.start_apiserver(program).await?),
        None => None,
    };
    if let (Some(client), Some(program)) = (&apiserver, programs.get(2)) {
        return controllers::repeat(sandbox, client, program, fault.signal(), repetitions).await;
    }
    let (mut rounds, mut written) = (Vec::new(), Vec::new());
    for number in 0..repetitions {
        let leader = members.leader().await?;
        let writer = match &apiserver {
            Some(_) => Writer::apiserver(&sandbox.directory().join(KUBECONFIG), number).await?,
            None => Writer::store(members.urls_from(leader).skip(usize::from(fault != Fault::StoreRestart)), number)?,
        };
        sandbox.step("writing across the fault");
        let strike = async {
            if members.leader().await? != leader {
                return Err(Error::new("the leader changed before the fault".to_owned()));
            }
            members.signal(leader, fault.signal()).await?;
            if fault == Fault::StoreRestart {
                members.start_member(leader)?;
                members.leader().await?;
            }
            Ok::<(), Error>(())
        };
        let (round, writes) = load::across(&writer, lead_in(number), Box::pin(strike)).await?;
        match fault {
            Fault::StoreRestart => {}
            Fault::StorePause => members.signal(leader, Signal::CONT).await?,
            _ => members.start_member(leader)?,
        }
        rounds.push(round);
        written.push((writer, writes));
    }
    members.leader().await?;
    sandbox.step("reading the writes back");
    for (writer, writes) in written {
        load::check_exactly_once(&writes, &writer.read_back().await?)?;
    }
    Ok(rounds)
}
