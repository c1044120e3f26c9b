//! The cases for what only the embedded runtime promises.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_cri::v1::{self, NamespaceMode, PodSandboxState, security_profile::ProfileType};
use fairlead_cri::{Error, Labels, Runtime};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::AsyncWriteExt;

use crate::backend::{STATE, archive, open_embedded, run_directory};
use crate::fixture::{Fixture, IDLE, PATIENCE, context, eventually, pod_context, read_until, shell, streams};
use crate::isolation::{is_unified, mount_new};
use crate::kernel::profile;

/// The processes in the suite's PID namespace whose command line contains `text`.
pub(crate) fn processes(text: &str) -> Vec<Pid> {
    let pids = fs::read_dir("/proc").unwrap().flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.contains(text)))
        .map(Pid::from_raw)
        .collect()
}

fn memory_cgroup(path: &str) -> PathBuf {
    format!("/sys/fs/cgroup{}{path}", if is_unified() { "" } else { "/memory" }).into()
}

pub(crate) async fn unenforceable_settings_are_rejected(f: Fixture) {
    let pod_changes: [fn(&mut v1::PodSandboxConfig); 4] = [
        |config| {
            let host_ip = "::1".to_owned();
            config.port_mappings = vec![v1::PortMapping { host_port: 80, container_port: 80, host_ip, protocol: 0 }]
        },
        |config| {
            pod_context(config).namespace_options.get_or_insert_default().userns_options = Some(Default::default())
        },
        |config| config.linux.get_or_insert_default().cgroup_parent = "/../escape".into(),
        |config| _ = config.linux.get_or_insert_default().sysctls.insert("vm.absent".into(), "1".into()),
    ];
    for change in pod_changes {
        let mut config = f.pod_config();
        change(&mut config);
        assert!(matches!(f.runtime().run_sandbox(&config, "").await, Err(Error::Unsupported(_))), "{config:?}");
    }
    let mut config = f.pod_config();
    config.linux.get_or_insert_default().sysctls.insert("net.absent".into(), "1".into());
    assert!(f.runtime().run_sandbox(&config, "").await.unwrap_err().to_string().contains("net/absent"));
    assert_eq!((f.runtime().list_sandboxes(&Labels::new()).await, processes("@shim")), (Ok(vec![]), vec![]));
    let changes: [fn(&mut v1::ContainerConfig); 3] = [
        |config| context(config).apparmor = profile(ProfileType::Localhost, "absent"),
        |config| context(config).selinux_options = Some(v1::SeLinuxOption { level: "s0".into(), ..Default::default() }),
        |config| config.cdi_devices = vec![Default::default()],
    ];
    let pod = f.pod().await;
    for change in changes {
        assert!(matches!(f.create(&pod, IDLE, change).await, Err(Error::Unsupported(_))));
    }
}

pub(crate) async fn a_restart_keeps_the_handler_and_foreign_files(f: Fixture) {
    assert!(matches!(f.runtime().run_sandbox(&f.pod_config(), "runsc").await, Err(Error::Unsupported(_))));
    let id = f.runtime().run_sandbox(&f.pod_config(), "runc").await.unwrap();
    let foreign =
        ["containers", "sandboxes", "images/layers"].map(|it| f.backend.directory.join(STATE).join(it).join("mine"));
    foreign.iter().for_each(|path| fs::create_dir(path).unwrap());
    f.backend.close();
    f.backend.open().await;
    assert_eq!(f.runtime().sandbox_status(&id).await.unwrap().runtime_handler, "runc");
    foreign.iter().for_each(|path| fs::remove_dir(path).expect("it is still there"));
}

pub(crate) async fn a_taken_host_port_fails_only_new_pods(f: Fixture) {
    let map = |config: &mut v1::PodSandboxConfig| {
        config.port_mappings = vec![v1::PortMapping { host_port: 8022, container_port: 80, ..Default::default() }]
    };
    let old = f.pod_with(map).await;
    f.runtime().stop_sandbox(&old.id).await.unwrap();
    let replacement = f.pod_with(map).await;

    let _listener = std::net::TcpListener::bind("100.64.1.1:8022").unwrap();
    f.backend.close();
    f.backend.open().await;
    assert_eq!(f.runtime().sandbox_status(&replacement.id).await.unwrap().state(), PodSandboxState::SandboxReady);
    f.runtime().stop_sandbox(&replacement.id).await.unwrap();

    let mut config = f.pod_config();
    map(&mut config);
    let error = f.runtime().run_sandbox(&config, "").await.unwrap_err().to_string();
    assert!(error.contains("hostPort 8022/tcp is taken"), "{error}");
    assert_eq!(f.runtime().list_sandboxes(&Labels::new()).await.unwrap().len(), 2);
    std::net::TcpStream::connect("100.64.1.1:8022").unwrap();
}

pub(crate) async fn a_missing_mount_source_is_not_created(f: Fixture) {
    let (pod, (path, mount)) = (f.pod().await, f.volume("/data"));
    fs::remove_dir(&path).unwrap();
    let error = f.create(&pod, IDLE, |config| config.mounts = vec![mount]).await.unwrap_err().to_string();
    assert!(error.contains(&format!("failed to prepare the mount of {path:?}")) && !path.exists(), "{error}");
}

pub(crate) async fn stalled_clients_block_nothing(f: Fixture) {
    let script = "read line; echo $line; read line; head -c 10000000 /dev/zero; echo; echo finished; exec sleep 10000";
    let (runtime, id) = (f.runtime(), f.start_with(&f.pod().await, script, |config| config.stdin = true).await);
    let ((attached, mut stdin, mut stdout), (executing, _stdin, mut unread), flood) =
        (streams(false), streams(false), shell("yes"));
    let client = async {
        stdin.write_all(b"hello\n").await.unwrap();
        read_until(&mut stdout, "hello").await;
        read_until(&mut unread, "y").await;
        stdin.write_all(b"go\n").await.unwrap();
        f.logged(&id, "finished").await;
        assert_eq!(f.exec(&id, "echo responsive").await, "responsive");
        tokio::io::copy(&mut stdout, &mut tokio::io::sink()).await.unwrap();
    };
    tokio::select! {
        result = runtime.exec(&id, &flood, executing) => panic!("{result:?}"),
        (result, ()) = async { tokio::join!(runtime.attach(&id, attached), client) } => assert!(result.unwrap_err().to_string().contains("behind")),
    }
    eventually("the abandoned command to be killed", || async { !f.exec(&id, "ps").await.contains("yes") }).await;
}

pub(crate) async fn attach_with_terminal(f: Fixture) {
    let id = f
        .start_with(&f.pod().await, "read line; echo got $line $TERM", |config| {
            (config.stdin, config.tty) = (true, true)
        })
        .await;
    let (runtime, (stdio, mut stdin, mut stdout)) = (f.runtime(), streams(true));
    stdin.write_all(b"text\n").await.unwrap();
    tokio::join!(runtime.attach(&id, stdio), read_until(&mut stdout, "got text xterm\r\n")).0.unwrap();
    f.logged(&id, "got text xterm").await;
}

pub(crate) async fn dead_shim(f: Fixture) {
    let (watched, unwatched, other) = (f.pod().await, f.pod().await, f.pod().await);
    let (first, second, survivor) = (
        f.start(&watched, "exec sleep 555").await,
        f.start(&unwatched, "exec sleep 555").await,
        f.start(&other, IDLE).await,
    );
    for signal in [Signal::SIGQUIT, Signal::SIGINT, Signal::SIGHUP] {
        kill(processes(&other.id)[0], signal).unwrap();
    }
    let mut events = f.runtime().events();
    kill(processes(&watched.id)[0], Signal::SIGKILL).unwrap();
    let event = tokio::time::timeout(PATIENCE, events.recv()).await.unwrap().unwrap();
    assert_eq!(event.pod_uid, watched.config.metadata.as_ref().unwrap().uid);
    assert_eq!(f.exited(&first).await.exit_code, 137);

    f.backend.close();
    kill(processes(&unwatched.id)[0], Signal::SIGKILL).unwrap();
    eventually("the shim's exit", || async { processes(&unwatched.id).is_empty() }).await;
    f.backend.open().await;
    assert_eq!(f.exited(&second).await.exit_code, 137);
    for pod in [&watched, &unwatched] {
        assert_eq!(f.runtime().sandbox_status(&pod.id).await.unwrap().state(), PodSandboxState::SandboxNotready);
    }
    assert_eq!((processes("sleep\x00555"), f.exec(&survivor, "echo alive").await.as_str()), (vec![], "alive"));

    let mut events = f.runtime().events();
    kill(processes("sleep\x0010000")[0], Signal::SIGKILL).unwrap();
    let event = tokio::time::timeout(PATIENCE, events.recv()).await.unwrap().unwrap();
    assert_eq!((event.pod_uid, f.status(&survivor).await.exit_code), (other.config.metadata.unwrap().uid, 137));
}

pub(crate) async fn sigterm_stops_a_shim_with_its_containers(f: Fixture) {
    let share = |config: &mut v1::PodSandboxConfig| {
        pod_context(config).namespace_options.get_or_insert_default().set_pid(NamespaceMode::Pod)
    };
    let pods = [f.pod_with(share).await, f.pod().await, f.pod().await];
    let orderly = f.start(&pods[0], "trap 'exit 7' TERM; echo ready; sleep 10000 & wait").await;
    let deaf = f.start(&pods[1], IDLE).await;
    let job = f.start(&pods[1], "trap 'exit 0' TERM; echo ready; sleep 10000 & wait").await;
    f.logged(&job, "ready").await;
    f.logged(&orderly, "ready").await;
    f.backend.close();
    pods.iter().for_each(|pod| kill(processes(&pod.id)[0], Signal::SIGTERM).unwrap());
    eventually("the exits", || async { processes("@shim").is_empty() && processes("sleep\x0010000").is_empty() }).await;
    f.backend.open().await;
    assert_eq!([f.exited(&orderly).await.exit_code, f.exited(&deaf).await.exit_code], [7, 137]);
    assert_eq!(f.exited(&job).await.exit_code, 143);
}

pub(crate) async fn shim_dies_during_a_removal(f: Fixture) {
    let (runtime, pod) = (f.runtime(), f.pod().await);
    let (id, shim) = (f.start(&pod, IDLE).await, processes(&pod.id)[0]);
    kill(shim, Signal::SIGSTOP).unwrap();
    let crash = async {
        eventually("the container to be killed", || async { processes("sleep\x0010000").is_empty() }).await;
        kill(shim, Signal::SIGKILL).unwrap();
    };
    assert_eq!(tokio::join!(runtime.remove_container(&id), crash).0, Ok(()));
}

/// The agent cannot reach the shim when it hears of the exit, as when it has run out of descriptors.
pub(crate) async fn an_exit_is_noticed_after_a_failed_request(f: Fixture) {
    let pod = f.pod().await;
    let id = f.start(&pod, "exec sleep 666").await;
    eventually("the program", || async { f.exec(&id, "cat /proc/1/cmdline").await.starts_with("sleep") }).await;
    // The shim responds in order, so the request that followed the start is done after this one.
    f.runtime().reopen_container_log(&id).await.unwrap();
    let socket = f.backend.directory.join("run".repeat(40)).join(&pod.id).join("shim.sock");
    fs::rename(&socket, socket.with_extension("away")).unwrap();
    kill(processes("sleep\x00666")[0], Signal::SIGKILL).unwrap();
    let saved = f.backend.directory.join(STATE).join("containers").join(&id).join("status.json");
    eventually("the shim to record the exit", || async { fs::read_to_string(&saved).unwrap().contains(":137") }).await;
    assert_eq!(f.exited(&id).await.exit_code, 137);
    fs::rename(socket.with_extension("away"), &socket).unwrap();
}

/// The agent cannot connect to the shim when it starts.
pub(crate) async fn an_unreachable_shim_keeps_its_pod(f: Fixture) {
    let pod = f.pod().await;
    let id = f.start(&pod, "exec sleep 777").await;
    eventually("the program", || async { !processes("sleep\x00777").is_empty() }).await;
    f.backend.close();
    let socket = f.backend.directory.join("run".repeat(40)).join(&pod.id).join("shim.sock");
    fs::rename(&socket, socket.with_extension("away")).unwrap();
    f.backend.open().await;
    let state = f.runtime().sandbox_status(&pod.id).await.unwrap().state();
    fs::rename(socket.with_extension("away"), &socket).unwrap();
    assert_eq!(state, PodSandboxState::SandboxReady);
    assert_eq!(f.exec(&id, "echo alive").await, "alive");
    kill(processes("sleep\x00777")[0], Signal::SIGKILL).unwrap();
    assert_eq!(f.exited(&id).await.exit_code, 137);
}

pub(crate) async fn pod_cgroups(f: Fixture) {
    let memory =
        |memory_limit_in_bytes| Some(v1::LinuxContainerResources { memory_limit_in_bytes, ..Default::default() });
    let pod = f.pod_with(|config| {
        let linux = config.linux.get_or_insert_default();
        (linux.resources, linux.overhead) = (memory(24 << 20), memory(8 << 20));
    });
    let pod = pod.await;
    let directory = memory_cgroup(&pod.config.linux.as_ref().unwrap().cgroup_parent);
    let limit =
        fs::read_to_string(directory.join(if is_unified() { "memory.max" } else { "memory.limit_in_bytes" })).unwrap();
    assert_eq!(limit.trim(), (32 << 20).to_string());
    assert_eq!(
        f.exited(&f.start(&pod, "exec dd if=/dev/zero of=/dev/null bs=100M count=1").await).await.reason,
        "OOMKilled"
    );
    f.runtime().remove_sandbox(&pod.id).await.unwrap();
    assert!(!directory.exists());
}

pub(crate) async fn pause_is_confined(f: Fixture) {
    let pod = f
        .pod_with(|config| pod_context(config).namespace_options.get_or_insert_default().set_pid(NamespaceMode::Pod))
        .await;
    let may_trace = |config: &mut v1::ContainerConfig| {
        context(config).apparmor = profile(ProfileType::Unconfined, "");
        context(config).capabilities.get_or_insert_default().add_capabilities = vec!["SYS_PTRACE".into()]
    };
    let id = f.start_with(&pod, IDLE, may_trace).await;
    let script = "grep -E '^(Name|CapPrm)' /proc/1/status | cut -f2; ls -A /proc/1/root/ && echo empty; (true &)";
    assert_eq!(f.exec(&id, script).await, "pause 0000000000000000 empty");
    eventually("orphans to be reaped", || async { !f.exec(&id, "ps -o stat").await.contains('Z') }).await;
    kill(processes("@shim\0pause")[0], Signal::SIGKILL).unwrap();
    assert_eq!(f.exited(&id).await.exit_code, 137);
    eventually("the sandbox to stop", || async {
        f.runtime().sandbox_status(&pod.id).await.unwrap().state() == PodSandboxState::SandboxNotready
    })
    .await;
}

pub(crate) async fn full_disk(f: Fixture) {
    let directory = f.volume("").0;
    let small = directory.join("small");
    fs::create_dir(&small).unwrap();
    mount_new("tmpfs", &small, "size=512k");
    let store = fairlead_image::Store::open(&small, &[]).unwrap();
    let error = store.import(Path::new(&archive(&directory, "app", |_| {}))).unwrap_err().to_string();
    assert!(error.contains("No space left on device"), "{error}");
    assert_eq!(["layers", "tmp"].map(|name| fs::read_dir(small.join(name)).unwrap().count()), [0, 0]);

    let pod = f.pod_with(|config| config.log_directory = small.display().to_string()).await;
    assert_eq!(f.exited(&f.start(&pod, "head -c 2000000 /dev/zero").await).await.reason, "Completed");
}

pub(crate) async fn probes_and_terminals_end_with_their_process(f: Fixture) {
    let (runtime, id) = (f.runtime(), f.start(&f.pod().await, IDLE).await);
    let script = "trap '' HUP; sleep 10000 & echo started";
    assert_eq!(f.exec(&id, script).await, "started");
    let ((stdio, _stdin, mut stdout), command) = (streams(true), shell(script));
    assert_eq!(tokio::join!(runtime.exec(&id, &command, stdio), read_until(&mut stdout, "started")).0, Ok(0));
}

pub(crate) async fn log_gaps_are_noted(f: Fixture) {
    let small = f.volume("").0;
    mount_new("tmpfs", &small, "size=256k");
    let pod = f.pod_with(|config| config.log_directory = small.display().to_string()).await;
    let after = |file: &str| format!("until [ -e /dev/shm/{file} ]; do sleep 0.05; done");
    let script = format!("echo first; {}; seq 2000; {}; echo last; {IDLE}", after("full"), after("free"));
    let id = f.start(&pod, &script).await;
    f.logged(&id, "first").await;
    fs::write(small.join("ballast"), vec![0; 256 << 10]).unwrap_err();
    f.exec(&id, "touch /dev/shm/full").await;
    let notes =
        async || f.log(&id).await.into_iter().filter(|it| it.contains("log lines are missing")).collect::<Vec<_>>();
    eventually("a note while the disk is full", || async { notes().await.len() == 1 }).await;
    fs::remove_file(small.join("ballast")).unwrap();
    f.exec(&id, "touch /dev/shm/free").await;
    f.logged(&id, "last").await;
    let count = |note: &String| note.split(' ').find_map(|word| word.parse::<usize>().ok());
    let (lost, log) = (notes().await.iter().filter_map(count).sum::<usize>(), f.log(&id).await);
    assert_eq!(lost + log.iter().filter(|it| it.starts_with("stdout F")).count(), 2002, "{log:?}");

    fs::remove_file(f.status(&id).await.log_path).unwrap();
    f.runtime().stop_container(&id, Duration::ZERO).await.unwrap();
    assert!(notes().await[0].contains("the log file was deleted"));
}

pub(crate) async fn nothing_is_left(f: Fixture) {
    let directory = f.volume("").0;
    let snapshot = || {
        let interfaces = fs::read_to_string("/proc/self/net/dev").unwrap().lines().count();
        (fs::read_to_string("/proc/self/mountinfo").unwrap(), interfaces, memory_cgroup("/own").exists())
    };
    let (before, runtime) = (snapshot(), open_embedded(&directory).await);
    let mut config = f.pod_config();
    config.linux.get_or_insert_default().cgroup_parent = "/own/burstable/pod".into();
    pod_context(&mut config).namespace_options.get_or_insert_default().set_pid(NamespaceMode::Pod);
    assert!(
        !runtime.status().await.unwrap().status.unwrap().conditions[1].status
            && runtime.run_sandbox(&config, "").await.is_err()
    );
    runtime.set_pod_cidrs("100.64.3.0/30").await.unwrap();
    let sandbox = runtime.run_sandbox(&config, "").await.unwrap();
    assert!(
        runtime.run_sandbox(&f.pod_config(), "").await.unwrap_err().to_string().contains("no IP addresses available")
    );
    for attempt in 0..2 {
        let container = v1::ContainerConfig {
            metadata: Some(v1::ContainerMetadata { name: "app".into(), attempt }),
            image: Some(v1::ImageSpec { image: crate::backend::IMAGE.into(), ..Default::default() }),
            command: shell(IDLE),
            ..Default::default()
        };
        let id = runtime.create_container(&sandbox, &container, &config).await.unwrap();
        if attempt == 0 {
            runtime.start_container(&id).await.unwrap();
            runtime.exec_sync(&id, &shell("true"), Duration::ZERO).await.unwrap();
        }
    }
    runtime.remove_all().await.unwrap();
    assert_eq!(snapshot(), before);
    eventually("the processes to exit", || async {
        processes("@shim").is_empty() && processes("sleep\x0010000").is_empty()
    })
    .await;
    let state = directory.join(STATE);
    for path in [state.join("sandboxes"), state.join("containers"), directory.join("run".repeat(40))] {
        assert_eq!(fs::read_dir(&path).unwrap().count(), 0, "{path:?}");
    }
}

pub(crate) async fn addresses_are_not_reused_after_a_restart(f: Fixture) {
    let (directory, mut addresses) = (f.volume("").0, Vec::new());
    for _ in 0..2 {
        let runtime = open_embedded(&directory).await;
        runtime.set_pod_cidrs("100.64.3.0/24").await.unwrap();
        let sandbox = runtime.run_sandbox(&f.pod_config(), "").await.unwrap();
        addresses.push(runtime.sandbox_status(&sandbox).await.unwrap().network.unwrap().ip);
        runtime.remove_all().await.unwrap();
    }
    // The first is chosen at random, and the second follows it.
    let first: u8 = addresses[0].strip_prefix("100.64.3.").unwrap().parse().unwrap();
    assert_eq!(addresses[1], format!("100.64.3.{}", if first == 254 { 2 } else { first + 1 }));
}

pub(crate) async fn a_container_of_release_0_6_is_entered_and_removed(f: Fixture) {
    let pod = f.pod().await;
    let id = f.start(&pod, IDLE).await;
    let bundle = run_directory(&f.backend.directory).join(&pod.id).join(&id);
    let spec: serde_json::Value = serde_json::from_slice(&fs::read(bundle.join("config.json")).unwrap()).unwrap();
    // Of the files that an exec reads, this one differs between the releases.
    let (path, cgroup) = (bundle.join("state/youki_config.json"), &spec["linux"]["cgroupsPath"]);
    assert!(path.exists());
    fs::write(path, format!(r#"{{"hooks":null,"cgroup_path":{cgroup}}}"#)).unwrap();
    f.backend.close();
    f.backend.open().await;
    assert_eq!(f.exec(&id, "cmp /proc/self/cgroup /proc/1/cgroup && echo same").await, "same");
    f.runtime().remove_container(&id).await.unwrap();
    assert!(!bundle.exists());
}
