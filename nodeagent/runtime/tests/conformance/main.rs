//! One suite of cases for every [`Runtime`](fairlead_cri::Runtime): the embedded one, the fake one, and containerd over CRI.
//!
//! This program is also the shim. It runs the cases in namespaces and a cgroup of its own, so the machine is untouched. It
//! prints what libtest prints, and takes libtest's filters.

#![allow(clippy::unwrap_used, reason = "a test")]

mod backend;
mod cases;
mod confinement;
mod embedded;
mod features;
mod fixture;
mod isolation;
mod kernel;
mod layers;
mod mounts;

use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;

use backend::{Backend, Kind};
use fixture::Fixture;

const CASE_TIMEOUT: Duration = Duration::from_secs(180);
const PROOF_TIMEOUT: Duration = Duration::from_secs(1800);

/// Whether this is a long run of `dev/scripts/proof.sh`.
fn is_proof() -> bool {
    std::env::var_os("FAIRLEAD_PROOF").is_some()
}

type Case = fn(Fixture) -> BoxFuture<'static, ()>;

macro_rules! cases {
    ($module:ident: $($name:ident)*) => { vec![$((stringify!($name), (|fixture| Box::pin($module::$name(fixture))) as Case)),*] };
}

fn all_cases() -> Vec<(Kind, String, Case)> {
    let basic = cases!(cases: sandbox_lifecycle container_lifecycle what_is_gone_is_not_found images_are_listed);
    let real = cases!(cases: exit_codes_and_logs start_errors stop_signal_then_kill log_rotation exec_with_pipes exec_with_terminal
        exec_copies_the_output_of_children a_variable_keeps_its_bytes_or_is_rejected
        attach_with_stdin_once security_context seccomp volumes mount_propagation pod_namespaces host_namespaces pod_network
        limits_and_stats reopening_keeps_pods pull_from_registry);
    let own = cases!(embedded: unenforceable_settings_are_rejected stalled_clients_block_nothing attach_with_terminal dead_shim
        probes_and_terminals_end_with_their_process log_gaps_are_noted
        shim_dies_during_a_removal pod_cgroups pause_is_confined full_disk an_exit_is_noticed_after_a_failed_request
        an_unreachable_shim_keeps_its_pod a_taken_host_port_fails_only_new_pods a_missing_mount_source_is_not_created
        a_restart_keeps_the_handler_and_foreign_files sigterm_stops_a_shim_with_its_containers nothing_is_left
        addresses_are_not_reused_after_a_restart a_container_of_release_0_6_is_entered_and_removed);
    let confined = cases!(confinement: dev_as_a_link_is_rejected volumes_cannot_replace_the_root_or_proc
        a_volume_at_dev_is_left_as_it_is mount_points_belong_to_root the_shims_program_is_read_only the_nodes_console_is_denied
        a_deep_writable_layer_is_measured_and_removed an_exec_gets_its_oom_score_without_the_containers_proc);
    let mounts = cases!(mounts: a_volume_may_contain_the_runtimes_directories links_to_missing_mount_points_are_followed
        a_volume_at_etc_gets_the_pods_files);
    let seccomp = cases!(kernel: calls_newer_than_the_seccomp_profile_do_not_exist);
    let kernel = cases!(kernel: cgroup_v2_kills_the_whole_container cgroup_v2_gives_no_swap cgroup_v2_exec_joins_a_child_cgroup
        apparmor_confines_containers_and_execs apparmor_applies_a_profile_of_the_node
        each_process_gets_a_session_keyring_of_its_own);
    let features = cases!(features: a_user_namespace_maps_the_image_volumes_and_execs image_volumes_are_read_only_and_outlive_their_image
        a_pod_grows_and_shrinks_in_place);
    let layers = cases!(layers: generated_layers_unpack_alike unusual_layers_differ_as_documented);
    let named = |kind: Kind, list: Vec<(&'static str, Case)>| {
        list.into_iter().map(move |(name, case)| (kind, format!("{}::{name}", kind.name()), case))
    };
    let shared = [basic.clone(), real, mounts, seccomp].concat();
    named(Kind::Fake, basic)
        .chain(named(Kind::Embedded, [shared.clone(), features, own, confined, kernel].concat()))
        .chain(named(Kind::Containerd, [shared, layers].concat()))
        .collect()
}

fn is_selected(name: &str, args: &[String]) -> bool {
    let has = |flag: &str| args.iter().any(|arg| arg == flag);
    let matches = |filter: &str| if has("--exact") { name == filter } else { name.contains(filter) };
    let (mut filters, mut skipped, mut rest) = (Vec::new(), false, args.iter().map(String::as_str));
    while let Some(arg) = rest.next() {
        match arg {
            "--skip" => skipped |= rest.next().is_some_and(matches),
            "--test-threads" | "--format" | "--color" | "--logfile" | "--shuffle-seed" | "-Z" => _ = rest.next(),
            _ if arg.starts_with('-') => skipped |= arg.strip_prefix("--skip=").is_some_and(matches),
            _ => filters.push(arg),
        }
    }
    !has("--ignored") && !skipped && (filters.is_empty() || filters.into_iter().any(matches))
}

/// `directory` is the scratch directory inside the namespaces, or the reason why there are none.
#[tokio::main(worker_threads = 2)]
async fn run(args: &[String], directory: Result<&Path, String>) -> ExitCode {
    let (started, total) = (Instant::now(), all_cases().len());
    let selected: Vec<_> = all_cases().into_iter().filter(|(_, name, _)| is_selected(name, args)).collect();
    let (mut failed, mut skipped) = (0, Vec::new());
    println!("\nrunning {} tests", selected.len());
    for group in selected.chunk_by(|a, b| a.0 == b.0) {
        let backend = Backend::start(group[0].0, directory.clone()).await;
        for (_, name, case) in group {
            let mut passed = true;
            match backend
                .as_ref()
                .map_err(String::clone)
                .and_then(|backend| backend::prerequisites(name).map(|()| backend))
            {
                Err(reason) => skipped.push((name, reason)),
                Ok(backend) => {
                    let outcome = fairlead_task::spawn(tokio::time::timeout(
                        if is_proof() { PROOF_TIMEOUT } else { CASE_TIMEOUT },
                        case(Fixture::new(backend.clone(), name)),
                    ))
                    .await;
                    if let Ok(Err(_)) = outcome {
                        eprintln!("{name} has timed out");
                    }
                    let cleaned = fairlead_task::spawn(backend.clone().remove_pods()).await;
                    passed = matches!(outcome, Ok(Ok(()))) && cleaned.is_ok();
                }
            }
            failed += usize::from(!passed);
            println!("test {name} ... {}", if passed { "ok" } else { "FAILED" });
        }
    }
    if !skipped.is_empty() {
        println!("\nsuccesses:\n");
        skipped.iter().for_each(|(name, reason)| println!("---- {name} stdout ----\nskipped: {reason}\n"));
    }
    let (verdict, passed, filtered) =
        (if failed == 0 { "ok" } else { "FAILED" }, selected.len() - failed, total - selected.len());
    let seconds = started.elapsed().as_secs_f64();
    println!(
        "\ntest result: {verdict}. {passed} passed; {failed} failed; 0 ignored; 0 measured; {filtered} filtered out; finished in {seconds:.2}s\n"
    );
    ExitCode::from(u8::from(failed > 0))
}

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.first().map(String::as_str) {
        Some("@shim") => fairlead_runtime::shim_main(std::env::args_os().skip(2).collect()),
        Some("@enter") => isolation::enter(&args[1..]),
        Some("@init") => isolation::init(&args[1..]),
        Some("@run") => {
            kernel::join_session_keyring();
            run(&args[2..], Ok(Path::new(&args[1])))
        }
        _ if args.iter().any(|arg| arg == "--list") => {
            all_cases()
                .iter()
                .filter(|(_, name, _)| is_selected(name, &args))
                .for_each(|(_, name, _)| println!("{name}: test"));
            ExitCode::SUCCESS
        }
        _ => match fairlead_runtime::probe()
            .and_then(|()| backend::program("busybox"))
            .and_then(|_| backend::program("ip"))
        {
            Ok(_) if all_cases().iter().any(|(_, name, _)| is_selected(name, &args)) => isolation::supervise(&args),
            result => run(&args, Err(result.err().unwrap_or_default())),
        },
    }
}
