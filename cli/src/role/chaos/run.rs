//! `fairlead chaos run` and `replay`: what involves Kubernetes runs here, and the rest is passed to the store's commands.

use std::time::Duration;

use fairlead_chaos_tests::history::is_plane_history;
use fairlead_plane_run::Target;
use fairlead_plane_run::scenario::{ENDURANCE, SMOKE};
use fairlead_store_cli::chaos::play::until_interrupted;
use fairlead_store_cli::chaos::report::write_index;
use fairlead_store_cli::chaos::run::{self as store, OURS, ReplayArgs};
use fairlead_store_cli::chaos::scenarios::{self, Runner};
use fairlead_store_cli::chaos::{INTERRUPTED, Usage, status, subject, worse};

use super::report::index;
use super::{controller, failed, federation, kubeconfig, plane};

const ENDURANCE_LENGTH: Duration = Duration::from_secs(2 * 3_600);

const NAMES_HELP: &str = "Scenarios and profiles: see `fairlead chaos list`; `soak` or `plane` with --for; \
    `controller` to test an operator; `program` to test a client of the store";
const TARGET_HELP: &str = "The store under test: fairlead, etcd, etcd-3.5.1 (fetched from PyPI), or NAME=PATH of a \
    program with etcd's flags. Default: fairlead, or etcd for `control`. For the control plane, a comma-separated list \
    of these and kubernetes=DIR (upstream's three programs), apiserver=PATH, controllers=PATH, scheduler=PATH, \
    nodeagent=PATH and store=PATH";
const LENGTH_HELP: &str =
    "Duration of `soak`, `plane`, `endurance` or a run with --endpoints or --kubeconfig: 90s, 20m, 1h";
const RATE_HELP: &str = "Requests a second at most [default: 200, or 50 with --kubeconfig]";

#[derive(Debug, clap::Args)]
#[group(skip)]
#[command(mut_arg("names", |arg| arg.help(NAMES_HELP)), mut_arg("target", |arg| arg.help(TARGET_HELP)))]
#[command(mut_arg("length", |arg| arg.help(LENGTH_HELP)), mut_arg("rate", |arg| arg.help(RATE_HELP)))]
#[command(mut_args(controller::with_shared_help))]
pub(super) struct Args {
    #[command(flatten)]
    common: store::Args,
    #[command(flatten)]
    cluster: kubeconfig::Args,
    #[command(flatten)]
    controller: controller::Args,
}

pub(super) fn run(Args { common: args, cluster, controller }: &Args) -> anyhow::Result<u8> {
    let usage = |message: &str| Err(Usage::new(message).into());
    let is_external = args.is_external() || cluster.kubeconfig.is_some();
    let (is_program, is_controller) = (args.names == [subject::NAME], args.names == [controller::NAME]);
    let has_controller_flags = *controller != controller::Args::default();
    if is_program && !has_controller_flags && cluster.kubeconfig.is_none() {
        return store::run(args);
    }
    if (has_controller_flags || args.subject != subject::Args::default()) && (is_external || !is_controller) {
        return usage(match (is_external, has_controller_flags) {
            (true, _) => "a run with --endpoints or --kubeconfig takes no options of `run controller` or `run program`",
            (false, true) => "--workload and --builtin are for `run controller`",
            (false, false) => "--subject and its options are for `run controller` and `run program`",
        });
    }
    if args.subject.replicas.is_some() || args.subject.no_report {
        return usage("--replicas and --no-report are for `run program`");
    }
    if let Some(path) = &cluster.kubeconfig {
        return kubeconfig::run(args, path, cluster.context.as_deref());
    }
    if is_external {
        return store::run(args);
    }
    let (places, target) = (args.places()?, args.target.as_deref().unwrap_or(OURS));
    let only_name = if let [name] = args.names.as_slice() { name.as_str() } else { "" };
    match (only_name, args.length) {
        (controller::NAME, length) => {
            if args.upgrade_from.is_some()
                || length.is_some()
                || args.keep.is_some()
                || (args.seed, args.seeds) != (1, 1)
            {
                return usage("`run controller` takes no --seed, --seeds, --for, --keep or --upgrade-from");
            }
            controller::run(controller, &args.subject, args.target.as_deref(), &places)
        }
        (fairlead_federation_chaos::NAME, length) => {
            if args.target.is_some() || args.upgrade_from.is_some() || length.is_some() {
                return usage("`run federation` takes no --target, --for or --upgrade-from");
            }
            federation::run(args.seeds()?, &places.out, args.keep.as_deref())
        }
        (ENDURANCE, _) if args.seeds != 1 || args.upgrade_from.is_some() => {
            usage("`run endurance` takes no --seeds or --upgrade-from")
        }
        (ENDURANCE, length) => plane::endure(args.seed, length.unwrap_or(ENDURANCE_LENGTH), target, &places),
        ("soak", _) => store::run(args),
        ("plane", Some(_)) if args.seeds != 1 => usage("`run plane --for` takes --seed, but not --seeds"),
        ("plane", Some(length)) => plane::soak(args.seed, length, target, &places),
        (_, Some(_)) => usage("--for is for `run soak`, `run plane`, `run endurance`, --endpoints and --kubeconfig"),
        (_, None) => match with_plane(&args.names, target)? {
            Some(names) => run_with_plane(args, &names, target),
            None => store::run(args),
        },
    }
}

/// The scenarios that are asked for, if one of them is the control plane's.
fn with_plane(asked: &[String], target: &str) -> Result<Option<Vec<String>>, Usage> {
    let of_plane = |name: &String| match plane::profile(name) {
        // Another build may be older than the scheduler and the node agent.
        _ if name == "smoke" => [OURS, "ours"].contains(&target).then(|| vec![SMOKE.to_owned()]),
        Some(scenarios) => Some(scenarios),
        None => plane::plan(name, 1).map(|_| vec![name.clone()]),
    };
    if asked.iter().all(|name| of_plane(name).is_none()) {
        return Ok(None);
    }
    let mut names = Vec::new();
    for name in asked {
        let scenarios = of_plane(name);
        if scenarios.is_none() || name == "smoke" {
            let (of_store, is_control) = scenarios::select(std::slice::from_ref(name))?;
            if is_control {
                return Err(Usage::new(format!("the profile {name} expects violations, so it runs alone")));
            }
            names.extend(of_store);
        }
        names.extend(scenarios.into_iter().flatten());
    }
    Ok(Some(names))
}

fn run_with_plane(args: &store::Args, names: &[String], target: &str) -> anyhow::Result<u8> {
    let (seeds, places) = (args.seeds()?, args.places()?);
    let target = Target::find(target, &places.cache)?;
    let mut runner = Runner::new(target.store(), args.upgrade_from.as_deref(), &places, false);
    let work = async {
        let (mut worst, mut planes) = (0, Vec::new());
        for seed in seeds {
            for name in names {
                let ended = match plane::plan(name, seed) {
                    Some(plan) => plane::run(&plan, &target, &places).await.map(|ran| {
                        planes.push(plane::row(&ran));
                        status(ran.verdict())
                    }),
                    None => runner.run(name, seed).await,
                };
                // What one run could not do says nothing about the others.
                worst = worse(worst, ended.unwrap_or_else(|error| failed(&error)));
            }
        }
        match (runner.reports.as_slice(), planes.as_slice()) {
            ([], []) => {}
            ([(only, _)], []) => println!("report: {}", only.html.display()),
            ([], [only]) => println!("report: {}", places.out.join(&only.page).display()),
            (runs, planes) => println!("report: {}", write_index(&places.out, &index(runs, planes))?.display()),
        }
        Ok(worst)
    };
    until_interrupted(work)?.unwrap_or(Ok(INTERRUPTED))
}

pub(super) fn replay(args: &ReplayArgs) -> anyhow::Result<u8> {
    match is_plane_history(&args.history) {
        true => plane::replay(&args.history, &args.target, &args.places()?),
        false => store::replay(args),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_selections_with_a_scenario_of_the_control_plane_run_here() {
        let select = |asked: &[&str], target| with_plane(&Vec::from_iter(asked.iter().map(|&it| it.into())), target);
        assert_eq!(select(&["watch-across-snapshot", "S-30"], OURS).unwrap().unwrap(), ["S-08", "S-30"]);
        assert!(select(&["election"], OURS).unwrap().unwrap().contains(&"paused-leader".to_owned()));
        assert_eq!(select(&["smoke"], OURS).unwrap().unwrap().last().unwrap(), SMOKE);
        assert_eq!(select(&["smoke"], "etcd").unwrap(), None);
        assert_eq!(select(&["S-08"], OURS).unwrap(), None);
        select(&["S-30", "S-99"], OURS).unwrap_err();
        let [first, second] = ["listwatch", "election"].map(|name| select(&[name], OURS).unwrap().unwrap());
        assert_eq!(select(&["listwatch", "election"], OURS).unwrap().unwrap(), [first, second].concat());
    }
}
