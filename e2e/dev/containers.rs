//! `fairlead dev --runtime containers` under kubectl.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use fairlead_image::{ArchiveFile, ArchiveImage, busybox_files, write_archive};
use rustix::process::Signal;
use tempfile::TempDir;

use super::harness::{Background, Dev, processes, send, until};

/// On loopback, so that a wrong pull never leaves this machine.
pub(crate) const IMAGE: &str = "localhost:1/busybox:1";

pub(crate) fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::var_os("FAIRLEAD_KUBERNETES_BIN").map(PathBuf::from).into_iter();
    directories.chain(std::env::split_paths(&path)).map(|directory| directory.join(program)).find(|path| path.is_file())
}

pub(crate) fn write_image(archive: &Path, name: &str, page: &str) {
    let mut files = busybox_files(&find("busybox").unwrap()).unwrap();
    files.push(ArchiveFile::file("var/index.html", 0o644, page));
    let mut image = ArchiveImage::new(name, files);
    image.env = vec!["PATH=/bin".to_owned()];
    // As process 1 they ignore SIGTERM, and the tests need not wait out a grace period.
    image.stop_signal = "SIGKILL".to_owned();
    write_archive(archive, &image).unwrap();
}

/// Why the tests with containers cannot run.
pub(crate) fn obstacle() -> Option<String> {
    let is_dynamic = |path: PathBuf| fs::read(path).unwrap()[..4096].windows(4).any(|window| window == b"/ld-");
    match fairlead_runtime::probe() {
        Err(reason) => Some(reason),
        Ok(()) if find("busybox").is_none_or(is_dynamic) => Some("there is no statically linked busybox".to_owned()),
        Ok(()) => find("kubectl").is_none().then(|| "there is no kubectl".to_owned()),
    }
}

struct Cluster {
    dev: Dev,
    kubeconfig: PathBuf,
    scratch: TempDir,
}

impl Cluster {
    fn start(nodes: &str) -> Option<Cluster> {
        if let Some(obstacle) = obstacle() {
            fairlead_dev::skip!("{obstacle}");
            return None;
        }
        let scratch = TempDir::new().unwrap();
        let archive = scratch.path().join("busybox.tar");
        write_image(&archive, IMAGE, "imported");
        let dev = Dev::spawn(&["--runtime=containers", "--nodes", nodes, "--image-archive", archive.to_str().unwrap()]);
        Some(Cluster { kubeconfig: dev.ready(), dev, scratch })
    }

    /// `line` is split at spaces.
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(find("kubectl").unwrap());
        command.env("KUBECONFIG", &self.kubeconfig).env("HOME", self.scratch.path()).current_dir(self.scratch.path());
        command.args(line.split(' '));
        command
    }

    #[track_caller]
    fn run(&self, command: &mut Command, input: &str) -> String {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        if !output.status.success() {
            drop(self.command("get pods,events -o wide").status());
            panic!("{command:?} failed");
        }
        String::from_utf8(output.stdout).unwrap()
    }

    #[track_caller]
    fn kubectl(&self, line: &str) -> String {
        self.run(&mut self.command(line), "")
    }

    #[track_caller]
    fn rolled_out(&self, deployment: &str) {
        self.kubectl(&format!("rollout status deployment/{deployment} --timeout=120s"));
    }

    fn agents(&self) -> Vec<u32> {
        let processes = self.dev.processes().into_iter();
        processes.filter(|(_, arguments)| arguments.contains(" nodeagent --runtime ")).map(|(pid, _)| pid).collect()
    }

    fn cgroups(&self) -> Vec<PathBuf> {
        cgroups_of(&self.agents())
    }
}

/// The cgroups of the nodes that these processes are on, as the host sees them.
pub(crate) fn cgroups_of(pids: &[u32]) -> Vec<PathBuf> {
    let own = |pid| fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap();
    let own: String = pids.iter().map(own).collect();
    let directory = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let mounts = [controllers.trim_start_matches("name="), "unified"];
        mounts.iter().map(|mount| PathBuf::from(format!("/sys/fs/cgroup/{mount}{path}"))).find(|path| path.exists())
    };
    let cgroups: Vec<_> = own.lines().filter(|line| line.contains("fairlead-node-")).filter_map(directory).collect();
    assert!(!cgroups.is_empty(), "{own}");
    cgroups
}

/// The processes with these arguments on the node of `agent`.
fn workers(agent: u32, arguments: &str) -> BTreeSet<u32> {
    let node = fs::read_to_string(format!("/proc/{agent}/cgroup")).unwrap();
    let node = node.split(['/', '\n']).find(|name| name.starts_with("fairlead-node-")).unwrap();
    let is_inside =
        |pid: &u32| fs::read_to_string(format!("/proc/{pid}/cgroup")).is_ok_and(|cgroups| cgroups.contains(node));
    processes().into_iter().filter(|(_, each)| each.trim() == arguments).map(|(pid, _)| pid).filter(is_inside).collect()
}

fn interfaces() -> BTreeSet<PathBuf> {
    fs::read_dir("/sys/class/net").unwrap().map(|entry| entry.unwrap().path()).collect()
}

#[test]
fn everyday_kubectl_commands_work_and_nothing_is_left() {
    let before = interfaces();
    let Some(mut cluster) = Cluster::start("2") else { return };
    let mut create = cluster.command(&format!("create deployment web --image={IMAGE} --replicas=3 -- sh -c"));
    cluster.run(create.arg("echo started $VERSION; exec httpd -f -h /var"), "");
    cluster.rolled_out("web");
    let pod = cluster.kubectl("get pods -o jsonpath={.items[0].metadata.name}");

    let logs = Background::spawn(&mut cluster.command(&format!("logs -f {pod}")));
    logs.line("started");
    let mut exec = cluster.command(&format!("exec -i {pod} -- sh"));
    assert_eq!(cluster.run(&mut exec, "hostname; echo later >/proc/1/fd/1"), format!("{pod}\n"));
    logs.line("later");

    fs::write(cluster.scratch.path().join("page"), "copied").unwrap();
    cluster.kubectl(&format!("cp page {pod}:/var/index.html"));
    cluster.kubectl(&format!("cp {pod}:var/index.html back"));
    assert_eq!(fs::read_to_string(cluster.scratch.path().join("back")).unwrap(), "copied");

    let forward = Background::spawn(&mut cluster.command(&format!("port-forward --address=127.0.0.1 {pod} :80")));
    let mut stream = TcpStream::connect(forward.line("Forwarding from ").split(' ').next().unwrap()).unwrap();
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.ends_with("\r\n\r\ncopied"), "{response}");
    drop((logs, forward));

    // nc fails unless it connects.
    let request =
        "printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc $KUBERNETES_SERVICE_HOST $KUBERNETES_SERVICE_PORT >/dev/null";
    cluster.run(&mut exec, request);

    let top = |line, name: &str| {
        cluster.command(line).output().is_ok_and(|top| String::from_utf8_lossy(&top.stdout).contains(name))
    };
    until("kubectl top shows a pod and a node", || top("top pods", &pod) && top("top nodes", "node-1"));

    let versions = || cluster.kubectl("logs -l app=web --ignore-errors");
    cluster.kubectl("set env deployment/web VERSION=two");
    cluster.rolled_out("web");
    until("all pods have the new version", || versions() == "started two\n".repeat(3));
    cluster.kubectl("rollout undo deployment/web");
    cluster.kubectl("scale deployment/web --replicas=4");
    cluster.rolled_out("web");
    until("all pods have the old version", || versions() == "started\n".repeat(4));

    assert!(cluster.kubectl("drain node-0 --timeout=120s").contains("evicted"));
    cluster.rolled_out("web");
    // The Deployment's status may still be the one from before the evictions.
    let placed = "get pods --field-selector=status.phase=Running -o jsonpath={.items[*].spec.nodeName}";
    until("all pods run on the other node", || cluster.kubectl(placed) == ["node-1"; 4].join(" "));

    cluster.kubectl(&format!("create job sum --image={IMAGE} -- expr 6 * 7"));
    cluster.kubectl("wait --for=condition=Complete job/sum --timeout=120s");
    assert_eq!(cluster.kubectl("logs job/sum"), "42\n");

    assert_eq!(interfaces(), before);
    let cgroups = cluster.cgroups();
    let servers: Vec<_> = cluster.agents().into_iter().flat_map(|agent| workers(agent, "httpd -f -h /var")).collect();
    assert_eq!(servers.len(), 4);
    cluster.dev.stop();
    assert!(cgroups.iter().all(|cgroup| !cgroup.exists()), "{cgroups:?}");
    assert!(processes().iter().all(|(pid, _)| !servers.contains(pid)));
}

#[test]
fn a_container_keeps_the_mounts_and_variables_that_its_pod_asked_for() {
    let Some(mut cluster) = Cluster::start("1") else { return };
    let manifests = include_str!("mounts.yaml").replace("DISK", cluster.scratch.path().to_str().unwrap());
    cluster.run(&mut cluster.command("create -f -"), &manifests);
    cluster.kubectl("wait --for=condition=Ready pod/mounts --timeout=120s");
    let shell = |script| cluster.run(&mut cluster.command("exec -i mounts -- sh"), script);
    cluster.kubectl(r#"patch configmap settings -p {"data":{"value":"second"}}"#);
    cluster.kubectl(r#"patch secret key -p {"stringData":{"value":"second"}}"#);
    until("both volumes are updated", || shell("cat /app/sub/a /whole/sub/a") == "second".repeat(2));
    assert_eq!(shell("cd /app; cat covered/value sub/tls/value top sub/b /part/a"), "fixed".repeat(4) + "first");
    let options = shell("grep ' /saved ' /proc/mounts");
    assert!(options.contains(" ro,") && options.contains(",noexec"), "{options}");
    assert_eq!(shell("(sleep 1; printf %s $BYTES | od -An -tx1) &"), " 61 ff fe 7a\n");
    cluster.dev.stop();
}

#[test]
fn an_image_is_pulled_from_a_registry_on_the_hosts_loopback() {
    if let Some(missing) = ["docker-registry", "skopeo"].into_iter().find(|program| find(program).is_none()) {
        return fairlead_dev::skip!("there is no {missing}");
    }
    let Some(mut cluster) = Cluster::start("1") else { return };
    let scratch = cluster.scratch.path();
    let port = fairlead_chaos_tests::cluster::process::Port::reserve().unwrap();
    let address = port.address();
    let storage = serde_json::json!({"filesystem": {"rootdirectory": scratch.join("registry")}});
    let config =
        serde_json::json!({"version": "0.1", "log": {"level": "error"}, "storage": storage, "http": {"addr": address}});
    fs::write(scratch.join("registry.yaml"), config.to_string()).unwrap();
    let _registry =
        Background::spawn(Command::new("docker-registry").args(["serve", "registry.yaml"]).current_dir(scratch));
    until("the registry listens", || TcpStream::connect(address).is_ok());
    let image = format!("{address}/pulled:1");
    write_image(&scratch.join("pulled.tar"), &image, "pulled");
    let mut push = Command::new("skopeo");
    push.args([
        "copy",
        "--insecure-policy",
        "--dest-tls-verify=false",
        "oci-archive:pulled.tar",
        &format!("docker://{image}"),
    ]);
    cluster.run(push.current_dir(scratch).env("HOME", scratch), "");

    cluster.kubectl(&format!("create job pull --image={image} -- cat /var/index.html"));
    cluster.kubectl("wait --for=condition=Complete job/pull --timeout=120s");
    assert_eq!(cluster.kubectl("logs job/pull").trim_end(), "pulled");
    cluster.dev.stop();
}

#[test]
fn fifty_pods_outlive_their_agent_but_not_a_killed_dev() {
    let Some(mut cluster) = Cluster::start("1") else { return };
    cluster.kubectl(&format!("create deployment many --image={IMAGE} --replicas=50 -- sleep 3600"));
    cluster.kubectl("rollout status deployment/many --timeout=400s");
    let statuses = "get pods -o jsonpath={.items[*].status.containerStatuses[0]['containerID','restartCount','ready']}";
    let agent = cluster.agents()[0];
    let (sleepers, before) = (workers(agent, "sleep 3600"), cluster.kubectl(statuses));
    assert_eq!(sleepers.len(), 50);

    send(agent, Signal::KILL);
    cluster.dev.process.line("The agent of node-0 has exited");
    // Only the new agent can run this, and it has seen the other pods by then.
    cluster.kubectl(&format!(
        "run after --image={IMAGE} --restart=Never --attach --rm --pod-running-timeout=120s -- true"
    ));
    let agent = cluster.agents()[0];
    assert_eq!(workers(agent, "sleep 3600"), sleepers);
    assert_eq!(cluster.kubectl(statuses), before);

    // The new agent controls the containers of the old one.
    cluster.kubectl("scale deployment/many --replicas=1");
    until("49 containers are gone", || workers(agent, "sleep 3600").len() == 1);
    assert_eq!(cluster.kubectl("exec deployment/many -- echo here"), "here\n");

    let cgroups = cluster.cgroups();
    cluster.dev.end(Signal::KILL);
    until("nothing is left", || cluster.dev.leftovers().is_empty() && cgroups.iter().all(|cgroup| !cgroup.exists()));
    assert!(processes().iter().all(|(pid, _)| !sleepers.contains(pid)));
}

#[test]
fn a_later_run_removes_the_cgroups_of_a_killed_keeper() {
    let Some(mut killed) = Cluster::start("1") else { return };
    let cgroups = killed.cgroups();
    let (keeper, _) = killed.dev.processes().into_iter().find(|(_, each)| each.contains(" dev-node --name ")).unwrap();
    send(keeper, Signal::KILL);
    killed.dev.end(Signal::KILL);
    until("the processes are gone", || killed.dev.processes().is_empty());
    // A run skips cgroups that are still emptying, or that another test's run is removing.
    until("the cgroups are empty", || !cgroups.iter().any(|cgroup| is_populated(cgroup)));
    Cluster::start("1").unwrap().dev.stop();
    until("the cgroups are removed", || cgroups.iter().all(|cgroup| !cgroup.exists()));
}

fn is_populated(cgroup: &std::path::Path) -> bool {
    let mut children = std::fs::read_dir(cgroup).into_iter().flatten().flatten();
    std::fs::read(cgroup.join("cgroup.procs")).is_ok_and(|pids| !pids.is_empty())
        || children.any(|child| is_populated(&child.path()))
}
