//! The cases that hold for every runtime.

use std::fs;
use std::time::{Duration, Instant};

use fairlead_cri::v1::{
    self, ContainerState, MountPropagation, NamespaceMode, PodSandboxState, security_profile::ProfileType,
};
use fairlead_cri::{Error, Labels, TerminalSize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::backend::{self, IMAGE, Kind};
use crate::fixture::{Fixture, IDLE, PATIENCE, context, eventually, pod_context, read_until, shell, streams};
use crate::isolation::mount_new;

pub(crate) async fn sandbox_lifecycle(f: Fixture) {
    let runtime = f.runtime();
    assert!(runtime.status().await.unwrap().status.unwrap().conditions.iter().all(|condition| condition.status));
    let (pod, other) = tokio::join!(f.pod(), f.pod());
    let status = runtime.sandbox_status(&pod.id).await.unwrap();
    assert_eq!((status.state(), &status.metadata), (PodSandboxState::SandboxReady, &pod.config.metadata));
    assert!(f.address(&pod).await.starts_with("100.64.") && f.address(&pod).await != f.address(&other).await);
    assert!(runtime.run_sandbox(&pod.config, "").await.is_err(), "the name is taken");
    let listed = runtime.list_sandboxes(&pod.config.labels).await.unwrap();
    assert_eq!(listed.iter().map(|sandbox| &sandbox.id).collect::<Vec<_>>(), [&pod.id]);
    let container = f.start(&pod, IDLE).await;
    for _ in 0..2 {
        runtime.stop_sandbox(&pod.id).await.unwrap();
        assert_eq!(runtime.sandbox_status(&pod.id).await.unwrap().state(), PodSandboxState::SandboxNotready);
        assert_eq!(f.status(&container).await.state(), ContainerState::ContainerExited);
    }
    runtime.remove_sandbox(&pod.id).await.unwrap();
    assert!(matches!(runtime.container_status(&container).await, Err(Error::NotFound(_))));
    assert_eq!(runtime.list_sandboxes(&Labels::new()).await.unwrap().len(), 1);
}

pub(crate) async fn container_lifecycle(f: Fixture) {
    let (runtime, pod) = (f.runtime(), f.pod().await);
    let id = f.create(&pod, IDLE, |_| {}).await.unwrap();
    let created = f.status(&id).await;
    assert_eq!(created.state(), ContainerState::ContainerCreated);
    assert!(f.create(&pod, IDLE, |config| config.metadata = created.metadata).await.is_err(), "the name is taken");
    runtime.start_container(&id).await.unwrap();
    assert!(runtime.start_container(&id).await.is_err());
    let listed = runtime.list_containers(&pod.config.labels).await.unwrap();
    assert_eq!(
        (listed.len(), listed[0].state(), &listed[0].pod_sandbox_id),
        (1, ContainerState::ContainerRunning, &pod.id)
    );
    let (first, second) =
        tokio::join!(runtime.stop_container(&id, Duration::ZERO), runtime.stop_container(&id, Duration::ZERO));
    first.and(second).unwrap();
    let status = f.status(&id).await;
    assert!(
        status.state() == ContainerState::ContainerExited
            && status.finished_at >= status.started_at
            && status.started_at > 0
    );
    runtime.remove_container(&id).await.unwrap();
    runtime.remove_container(&f.start(&pod, IDLE).await).await.unwrap();
    assert_eq!(runtime.list_containers(&pod.config.labels).await.unwrap(), []);
}

pub(crate) async fn what_is_gone_is_not_found(f: Fixture) {
    let (runtime, id) = (f.runtime(), "0".repeat(64));
    assert!(matches!(runtime.sandbox_status(&id).await, Err(Error::NotFound(_))));
    assert!(matches!(runtime.container_status(&id).await, Err(Error::NotFound(_))));
    assert_eq!(runtime.stop_container(&id, Duration::ZERO).await.and(runtime.remove_container(&id).await), Ok(()));
    assert_eq!(runtime.stop_sandbox(&id).await.and(runtime.remove_sandbox(&id).await), Ok(()));
    assert_eq!(runtime.remove_image("fairlead.example/absent:1").await, Ok(()));
}

pub(crate) async fn images_are_listed(f: Fixture) {
    let runtime = f.runtime();
    let image = runtime.image_status(IMAGE).await.unwrap().unwrap();
    assert_eq!(runtime.image_status(&image.id).await.unwrap().unwrap().repo_tags, [IMAGE]);
    assert!(runtime.list_images().await.unwrap().iter().any(|listed| listed.id == image.id));
    assert_eq!(runtime.image_status("fairlead.example/absent:1").await, Ok(None));
    assert!(runtime.image_filesystem().await.unwrap().used_bytes.is_some());
}

pub(crate) async fn exit_codes_and_logs(f: Fixture) {
    let pod = f.pod().await;
    let script = "echo $FROM_IMAGE $OVERRIDDEN $HOME $PWD; echo bad >&2; printf %020000d 0; echo; exit 3";
    let id = f.start_with(&pod, script, |config| {
        config.envs = vec![v1::KeyValue { key: "OVERRIDDEN".into(), value: "pod".into() }];
        config.working_dir = "/new/directory".into();
    });
    let status = f.exited(&id.await).await;
    assert_eq!((status.exit_code, status.reason.as_str()), (3, "Error"));
    let (errors, output): (Vec<_>, Vec<_>) =
        f.log(&status.id).await.into_iter().partition(|entry| entry.starts_with("stderr"));
    assert_eq!(
        (&errors[..], output[0].as_str()),
        (&["stderr F bad".to_owned()][..], "stdout F image pod /root /new/directory")
    );
    assert_eq!(
        output[1..].iter().map(|entry| (&entry[..8], entry.len() - 9)).collect::<Vec<_>>(),
        [("stdout P", 16384), ("stdout F", 3616)]
    );
    assert_eq!(f.exited(&f.start(&pod, "true").await).await.reason, "Completed");
}

pub(crate) async fn start_errors(f: Fixture) {
    let pod = f.pod().await;
    let id = f.create(&pod, "", |config| config.command = vec!["absent".into()]).await.unwrap();
    let error = f.runtime().start_container(&id).await.unwrap_err().to_string();
    assert!(error.contains("executable file not found in $PATH"), "{error}");
    let status = f.exited(&id).await;
    assert_eq!((status.exit_code, status.reason.as_str()), (128, "StartError"));
    assert!(
        f.create(&pod, "", |config| config.command.clear())
            .await
            .unwrap_err()
            .to_string()
            .contains("no command specified")
    );
    assert!(
        f.create(&pod, "", |config| config.image.get_or_insert_default().image = "fairlead.example/absent:1".into())
            .await
            .is_err()
    );
    assert!(f.create(&pod, "", |config| context(config).run_as_username = "ghost".into()).await.is_err());
    assert_eq!(f.runtime().list_containers(&pod.config.labels).await.unwrap().len(), 1);
}

pub(crate) async fn stop_signal_then_kill(f: Fixture) {
    let pod = f.pod().await;
    let polite = f.start(&pod, "trap 'exit 7' TERM; echo ready; sleep 10000 & wait").await;
    f.logged(&polite, "ready").await;
    f.runtime().stop_container(&polite, PATIENCE).await.unwrap();
    assert_eq!(f.status(&polite).await.exit_code, 7);
    let (stubborn, started) = (f.start(&pod, IDLE).await, Instant::now());
    f.runtime().stop_container(&stubborn, Duration::from_secs(1)).await.unwrap();
    assert!(started.elapsed() >= Duration::from_secs(1));
    assert_eq!(f.status(&stubborn).await.exit_code, 137);
}

pub(crate) async fn log_rotation(f: Fixture) {
    let id = f.start(&f.pod().await, "echo first; exec sleep 10000").await;
    f.logged(&id, "first").await;
    let path = f.status(&id).await.log_path;
    fs::rename(&path, format!("{path}.old")).unwrap();
    f.runtime().reopen_container_log(&id).await.unwrap();
    f.exec(&id, "echo second > /proc/1/fd/1").await;
    f.logged(&id, "second").await;
    assert_eq!(f.log(&id).await.len(), 1);
}

pub(crate) async fn exec_with_pipes(f: Fixture) {
    let (runtime, id) = (f.runtime(), f.start(&f.pod().await, IDLE).await);
    let response = runtime.exec_sync(&id, &shell("echo $FROM_IMAGE; echo bad >&2; exit 5"), PATIENCE).await.unwrap();
    assert_eq!((response.exit_code, &response.stdout[..], &response.stderr[..]), (5, &b"image\n"[..], &b"bad\n"[..]));
    assert!(runtime.exec_sync(&id, &["absent".into()], PATIENCE).await.unwrap_err().to_string().contains("not found"));
    assert!(matches!(
        runtime.exec_sync(&id, &shell("exec sleep 777"), Duration::from_secs(1)).await,
        Err(Error::Timeout(_))
    ));
    eventually("the command to be killed", || async { !f.exec(&id, "ps").await.contains("777") }).await;

    let ((stdio, mut stdin, mut stdout), command) = (streams(false), shell("cat; exit 2"));
    let (sent, mut received) = ((0..1 << 20).map(|i| (i % 251) as u8).collect::<Vec<_>>(), Vec::new());
    let write = async { stdin.write_all(&sent).await.map(|()| drop(stdin)).unwrap() };
    let (code, (), _) = tokio::join!(runtime.exec(&id, &command, stdio), write, stdout.read_to_end(&mut received));
    assert!(code == Ok(2) && received == sent, "{code:?}, {} bytes", received.len());
}

pub(crate) async fn exec_copies_the_output_of_children(f: Fixture) {
    let (runtime, id) = (f.runtime(), f.start(&f.pod().await, IDLE).await);
    let scripts =
        [("(sleep 1; head -c 3000000 /dev/zero) & exit 3", 3_000_000), ("sleep 10000 >/dev/null 2>&1 & exit 3", 0)];
    for (script, expected) in scripts {
        let ((stdio, _stdin, mut stdout), command, mut received) = (streams(false), shell(script), Vec::new());
        let (code, _) = tokio::join!(runtime.exec(&id, &command, stdio), stdout.read_to_end(&mut received));
        assert_eq!((code, received.len()), (Ok(3), expected), "{script}");
    }
}

pub(crate) async fn a_variable_keeps_its_bytes_or_is_rejected(f: Fixture) {
    let (pod, script) = (f.pod().await, r#"printf %s "$V" | od -An -tx1"#);
    let set = |config: &mut v1::ContainerConfig| {
        config.envs = vec![v1::KeyValue { key: "V".into(), value: b"a\xff\xfez".into() }];
    };
    if f.backend.kind == Kind::Containerd {
        let error = f.create(&pod, IDLE, set).await.unwrap_err().to_string();
        return assert!(error.contains(r#""V" is not valid UTF-8"#), "{error}");
    }
    assert_eq!(f.output(&pod, script, set).await, "61 ff fe 7a");
    assert_eq!(f.exec(&f.start_with(&pod, IDLE, set).await, script).await, "61 ff fe 7a");
}

pub(crate) async fn exec_with_terminal(f: Fixture) {
    let (runtime, id) = (f.runtime(), f.start(&f.pod().await, IDLE).await);
    let ((mut stdio, mut stdin, mut stdout), (sizes, receiver)) = (streams(true), tokio::sync::mpsc::channel(1));
    stdio.resize = Some(receiver);
    let command = shell(
        "tty; until [ \"$(stty size)\" = '30 90' ]; do sleep 0.1; done; echo resized; read line; echo got $line; exit 4",
    );
    let client = async {
        read_until(&mut stdout, "/dev/pts/").await;
        sizes.send(TerminalSize { width: 90, height: 30 }).await.unwrap();
        read_until(&mut stdout, "resized").await;
        stdin.write_all(b"text\n").await.unwrap();
        read_until(&mut stdout, "got text").await;
    };
    assert_eq!(tokio::join!(runtime.exec(&id, &command, stdio), client).0, Ok(4));
}

pub(crate) async fn attach_with_stdin_once(f: Fixture) {
    let id = f
        .start_with(&f.pod().await, "cat; echo closed", |config| (config.stdin, config.stdin_once) = (true, true))
        .await;
    let (runtime, (stdio, mut stdin, mut stdout)) = (f.runtime(), streams(false));
    let client = async {
        stdin.write_all(b"text\n").await.unwrap();
        read_until(&mut stdout, "text\n").await;
        drop(stdin);
        read_until(&mut stdout, "closed\n").await;
    };
    tokio::join!(runtime.attach(&id, stdio), client).0.unwrap();
    assert_eq!(f.exited(&id).await.exit_code, 0);
    assert_eq!(f.log(&id).await, ["stdout F text", "stdout F closed"]);
}

pub(crate) async fn security_context(f: Fixture) {
    let pod = f.pod_with(|config| pod_context(config).privileged = true).await;
    let report = "id -u; id -G; grep -E '^(CapEff|CapBnd|NoNewPrivs|SigBlk)' /proc/self/status | cut -f2; touch /tmp/x || echo read-only";
    assert_eq!(f.output(&pod, report, |_| {}).await, "0 0 0000000000000000 00000000a80425fb 00000000a80425fb 0");
    let restrict = |config: &mut v1::ContainerConfig| {
        let context = context(config);
        (context.run_as_username, context.supplemental_groups) = ("nobody".into(), vec![9]);
        (context.no_new_privs, context.readonly_rootfs) = (true, true);
        context.capabilities = Some(v1::Capability {
            add_capabilities: vec!["KILL".into()],
            drop_capabilities: vec!["ALL".into()],
            ..Default::default()
        });
        (context.masked_paths, context.readonly_paths) = (vec!["/proc/uptime".into()], vec!["/proc/sys".into()]);
    };
    let expected = "65534 65534 7 9 0000000000000000 0000000000000000 0000000000000020 1 read-only";
    assert_eq!(
        f.output(&pod, &format!("{report}; cat /proc/uptime; echo own > /dev/stdout"), restrict).await,
        format!("{expected} own")
    );
    assert_eq!(f.exec(&f.start_with(&pod, IDLE, restrict).await, report).await, expected);
    assert_eq!(f.output(&pod, "sh -c 'kill -PIPE $$'; echo $?", |_| {}).await, "141", "SIGPIPE is not ignored");

    // /dev/full under another name is allowed by default, and /dev/kmsg is not.
    let devices = "mknod /dev/a c 1 7 && true < /dev/a && echo full; mknod /dev/b c 1 11; (true > /dev/b) && echo kmsg; grep -c '/sys sysfs ro' /proc/mounts";
    assert_eq!(f.output(&pod, devices, |_| {}).await, "full 1");
    assert_eq!(
        f.output(&pod, "mount -t tmpfs t /tmp && ls /dev/kmsg", |config| context(config).privileged = true).await,
        "/dev/kmsg"
    );
    let device =
        v1::Device { container_path: "/dev/mine".into(), host_path: "/dev/zero".into(), permissions: "r".into() };
    assert_eq!(f.output(&pod, "head -c 3 /dev/mine | wc -c", |config| config.devices = vec![device]).await, "3");
    assert!(f.create(&f.pod().await, IDLE, |config| context(config).privileged = true).await.is_err());
}

pub(crate) async fn seccomp(f: Fixture) {
    let pod = f.pod().await;
    let with = |kind: ProfileType, path: String| {
        move |config: &mut v1::ContainerConfig| {
            context(config).seccomp = Some(v1::SecurityProfile { profile_type: kind.into(), localhost_ref: path })
        }
    };
    let script = "grep Seccomp: /proc/self/status; unshare -U true || echo denied";
    let id = f
        .start_with(&pod, &format!("{script}; exec sleep 10000"), with(ProfileType::RuntimeDefault, String::new()))
        .await;
    f.logged(&id, "denied").await;
    assert_eq!(f.exec(&id, script).await, "Seccomp: 2 denied");

    // Denies modes that others may write to.
    let rule = |name: &str, index: u8| serde_json::json!({"names": [name], "action": "SCMP_ACT_ERRNO", "args": [{"index": index, "op": "SCMP_CMP_MASKED_EQ", "value": 3, "valueTwo": 2}]});
    let profile =
        serde_json::json!({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule("chmod", 1), rule("fchmodat", 2)]});
    let path = f.volume("").0.join("profile.json").display().to_string();
    assert!(f.create(&pod, IDLE, with(ProfileType::Localhost, path.clone())).await.is_err());
    fs::write(&path, profile.to_string()).unwrap();
    let script = "touch /tmp/x; for mode in 600 602 603; do chmod $mode /tmp/x && echo $mode; done";
    assert_eq!(f.output(&pod, script, with(ProfileType::Localhost, path)).await, "600 603");
}

pub(crate) async fn volumes(f: Fixture) {
    let pod = f.pod().await;
    let ((_, outer), (inner_path, inner), (_, mut locked)) =
        (f.volume("/data"), f.volume("/data/inner"), f.volume("/locked"));
    locked.readonly = true;
    fs::write(inner_path.join("hosts"), "mine").unwrap();
    let hosts = v1::Mount {
        container_path: "/etc/hosts".into(),
        host_path: format!("{}/hosts", inner.host_path),
        ..Default::default()
    };
    let script = "echo text > /data/inner/file; echo x > /own; touch /locked/x || echo read-only; cat /etc/hosts; echo";
    assert_eq!(
        f.output(&pod, script, |config| config.mounts = vec![inner, outer, locked, hosts]).await,
        "read-only mine"
    );
    assert_eq!(fs::read_to_string(inner_path.join("file")).unwrap(), "text\n");
    assert_eq!(f.output(&pod, "ls /own || echo absent", |_| {}).await, "absent");
}

pub(crate) async fn mount_propagation(f: Fixture) {
    let pod = f.pod_with(|config| pod_context(config).privileged = true).await;
    let [private, mut down, mut both] = ["/private", "/down", "/both"].map(|target| f.volume(target));
    down.1.set_propagation(MountPropagation::PropagationHostToContainer);
    both.1.set_propagation(MountPropagation::PropagationBidirectional);
    let volumes = [private, down, both];
    let mounts = volumes.iter().map(|(_, mount)| mount.clone()).collect();
    let id = f.start_with(&pod, IDLE, |config| (config.mounts, context(config).privileged) = (mounts, true)).await;
    for (path, _) in &volumes {
        fs::create_dir(path.join("node")).unwrap();
        mount_new("tmpfs", path.join("node"), "");
        fs::write(path.join("node/file"), "").unwrap();
    }
    let script = "for v in private down both; do ls /$v/node/file; mkdir /$v/pod; mount -t tmpfs t /$v/pod; touch /$v/pod/file; done";
    assert_eq!(f.exec(&id, script).await, "/down/node/file /both/node/file");
    assert_eq!(volumes.each_ref().map(|(path, _)| path.join("pod/file").exists()), [false, false, true]);
}

pub(crate) async fn pod_namespaces(f: Fixture) {
    let pod = f.pod_with(|config| {
        config.dns_config = Some(v1::DnsConfig {
            servers: vec!["192.0.2.1".into()],
            searches: vec!["a".into(), "b".into()],
            options: vec!["ndots:5".into()],
        });
        config.linux.get_or_insert_default().sysctls.insert("net.core.somaxconn".into(), "77".into());
        pod_context(config).namespace_options.get_or_insert_default().set_pid(NamespaceMode::Pod);
    });
    let pod = pod.await;
    let first = f.start(&pod, "echo shared > /dev/shm/file; sleep 888 & echo ready; exec sleep 10000").await;
    f.logged(&first, "ready").await;
    let script = "hostname; cat /etc/hostname /etc/resolv.conf /proc/sys/net/core/somaxconn /dev/shm/file";
    assert_eq!(
        f.output(&pod, script, |_| {}).await,
        "pod pod search a b nameserver 192.0.2.1 options ndots:5 77 shared"
    );
    let second = f.start(&pod, IDLE).await;
    eventually("the other container's process", || async { f.exec(&second, "ps").await.contains("888") }).await;
    f.runtime().stop_container(&first, PATIENCE).await.unwrap();
    eventually("its processes to be killed", || async { !f.exec(&second, "ps").await.contains("888") }).await;

    let separate = f.pod().await;
    let target = f.start(&separate, IDLE).await;
    assert_eq!(f.output(&separate, "echo $$; ls /dev/shm", |_| {}).await, "1");
    let options = v1::NamespaceOption { pid: NamespaceMode::Target.into(), target_id: target, ..Default::default() };
    assert!(
        f.output(&separate, "ps", |config| context(config).namespace_options = Some(options))
            .await
            .contains("sleep 10000")
    );
}

pub(crate) async fn host_namespaces(f: Fixture) {
    let node = NamespaceMode::Node.into();
    let options = Some(v1::NamespaceOption { network: node, pid: node, ipc: node, ..Default::default() });
    let pod =
        f.pod_with(|config| (config.hostname, pod_context(config).namespace_options) = (String::new(), options)).await;
    let own =
        ["net", "pid", "ipc"].map(|name| fs::read_link(format!("/proc/self/ns/{name}")).unwrap().display().to_string());
    assert_eq!(
        f.output(&pod, "for name in net pid ipc; do readlink /proc/self/ns/$name; done", |_| {}).await,
        own.join(" ")
    );
}

pub(crate) async fn pod_network(f: Fixture) {
    let (server, client) = (f.pod().await, f.pod().await);
    let id = f.start(&server, "echo page > /tmp/index.html; httpd -p 80 -h /tmp; echo ready; exec sleep 10000").await;
    f.logged(&id, "ready").await;
    let address = f.address(&server).await;
    assert_eq!(f.output(&client, &format!("wget -qO- http://{address}/"), |_| {}).await, "page");
    for other in f.runtime().sandbox_status(&server.id).await.unwrap().network.unwrap().additional_ips {
        assert_eq!(f.output(&client, &format!("wget -qO- http://[{}]/", other.ip), |_| {}).await, "page");
    }
    let direct = Box::new(tokio::net::TcpStream::connect((address, 80)).await.unwrap());
    for mut connection in [direct, f.runtime().port_forward(&server.id, 80).await.unwrap()] {
        let mut response = String::new();
        connection.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();
        connection.read_to_string(&mut response).await.unwrap();
        assert!(response.ends_with("page\n"), "{response}");
    }
}

pub(crate) async fn limits_and_stats(f: Fixture) {
    let pod = f.pod().await;
    let limit = |config: &mut v1::ContainerConfig| {
        let (memory_limit_in_bytes, memory_swap_limit_in_bytes) = (32 << 20, 32 << 20);
        let resources = v1::LinuxContainerResources {
            cpu_period: 100_000,
            cpu_quota: 90_000,
            memory_limit_in_bytes,
            memory_swap_limit_in_bytes,
            oom_score_adj: 900,
            ..Default::default()
        };
        config.linux.get_or_insert_default().resources = Some(resources);
    };
    let id = f.start_with(&pod, "head -c 8000000 /dev/zero > /dev/shm/file; echo ready; exec sleep 10000", limit).await;
    f.logged(&id, "ready").await;
    let script = "cd /sys/fs/cgroup; cat cpu/cpu.cfs_quota_us || cut -d' ' -f1 cpu.max; cat /proc/1/oom_score_adj; mkdir memory/x || echo read-only";
    assert_eq!(f.exec(&id, script).await, "90000 900 read-only");
    let stats = f.runtime().container_stats().await.unwrap();
    let stats = stats.into_iter().find(|stats| stats.attributes.as_ref().unwrap().id == id).unwrap();
    assert!(stats.cpu.unwrap().usage_core_nano_seconds.unwrap().value > 0);
    assert!((8_000_000..32 << 20).contains(&stats.memory.unwrap().working_set_bytes.unwrap().value));
    // containerd watches for OOM kills only once the container has started.
    let script = "until [ -e /dev/shm/go ]; do sleep 0.05; done; exec dd if=/dev/zero of=/dev/null bs=100M count=1";
    let greedy = f.start_with(&pod, script, limit).await;
    f.exec(&id, "touch /dev/shm/go").await;
    assert_eq!(f.exited(&greedy).await.exit_code, 137);
    eventually("OOMKilled", || async { f.status(&greedy).await.reason == "OOMKilled" }).await;
}

pub(crate) async fn reopening_keeps_pods(f: Fixture) {
    let (pod, (path, mount)) = (f.pod().await, f.volume("/data"));
    let (stays, waits) = (f.start(&pod, IDLE).await, f.create(&pod, "echo late", |_| {}).await.unwrap());
    let exits = f
        .start_with(&pod, "until [ -e /data/go ]; do sleep 0.05; done; echo unattended; exit 9", |config| {
            config.mounts = vec![mount]
        })
        .await;
    let (before, address, log) = (f.status(&stays).await, f.address(&pod).await, f.status(&exits).await.log_path);
    f.backend.close();
    fs::write(path.join("go"), "").unwrap();
    eventually("output without an agent", || async { fs::read_to_string(&log).unwrap().contains("unattended") }).await;
    f.backend.open().await;
    assert_eq!((f.status(&stays).await, f.address(&pod).await), (before, address.clone()));
    assert_eq!(f.exited(&exits).await.exit_code, 9);
    assert_eq!(f.exec(&stays, "hostname").await, "pod");
    f.runtime().start_container(&waits).await.unwrap();
    f.logged(&waits, "late").await;
    assert_ne!(f.address(&f.pod().await).await, address);
    f.runtime().stop_container(&stays, Duration::ZERO).await.unwrap();
    assert_eq!(f.status(&stays).await.exit_code, 137);
}

pub(crate) async fn pull_from_registry(f: Fixture) {
    let (runtime, directory) = (f.runtime(), f.volume("").0);
    // The suite has its own network namespace, so the port is free.
    let address = format!("127.0.0.1:{}", 5000 + f.backend.kind as u16);
    let (name, config) = (format!("{address}/team/app:1"), directory.join("registry.yml").display().to_string());
    fs::write(
        &config,
        format!(
            "version: 0.1\nstorage: {{filesystem: {{rootdirectory: {directory:?}}}}}\nhttp: {{addr: '{address}'}}\n"
        ),
    )
    .unwrap();
    assert!(
        runtime.pull_image(&name, None).await.unwrap_err().to_string().to_lowercase().contains("connection refused")
    );
    let _registry = backend::daemon("docker-registry", &["serve", &config]);
    eventually("the registry", || async { tokio::net::TcpStream::connect(&address).await.is_ok() }).await;
    let archive = backend::archive(&directory, "app", |image| {
        image.files.push(fairlead_image::ArchiveFile::file("greeting", 0o644, "pulled\n"));
        image.entrypoint = shell("trap 'cat /greeting; exit 6' QUIT; id -u; sleep 10000 & wait");
        (image.user, image.stop_signal) = ("65534".into(), "SIGQUIT".into());
    });
    backend::run(
        "skopeo",
        &[
            "copy",
            "--insecure-policy",
            "--dest-tls-verify=false",
            &format!("oci-archive:{archive}"),
            &format!("docker://{name}"),
        ],
    )
    .await;

    let (first, second) = tokio::join!(runtime.pull_image(&name, None), runtime.pull_image(&name, None));
    let image = runtime.image_status(&name).await.unwrap().unwrap();
    assert_eq!(
        (first.unwrap(), second.unwrap(), image.uid.map(|uid| uid.value)),
        (image.id.clone(), image.id.clone(), Some(65534))
    );
    assert_eq!(runtime.pull_image(&image.repo_digests[0], None).await, Ok(image.id.clone()));
    assert!(matches!(runtime.pull_image(&format!("{address}/team/app:2"), None).await, Err(Error::NotFound(_))));
    let from_image = |config: &mut v1::ContainerConfig| {
        (config.command, config.image.get_or_insert_default().image) = (Vec::new(), image.id)
    };
    let id = f.start_with(&f.pod().await, "", from_image).await;
    f.logged(&id, "65534").await;
    runtime.remove_image(&name).await.unwrap();
    assert_eq!(runtime.image_status(&name).await, Ok(None));
    runtime.stop_container(&id, PATIENCE).await.unwrap();
    assert_eq!(f.status(&id).await.exit_code, 6);
    f.logged(&id, "pulled").await;
}
