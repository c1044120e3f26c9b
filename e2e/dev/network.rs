//! An application on the three nodes of `fairlead demo`, under kubectl: Ingress, DNS, Services, policies and a claim; faults of
//! the control plane, of agents and of data plane processes; and what is left after a kill.
//!
//! It runs with VXLAN. `FAIRLEAD_BACKENDS` (`make network`) names others, each optionally with `+bridge` or `+plugins`,
//! enforces the time allowed after a heal, and adds the steps that wait for periodic checks.

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::containers::{cgroups_of, find, obstacle};
use super::harness::{Background, Dev, processes, send, until};

const FAIRLEAD: &str = env!("CARGO_BIN_EXE_fairlead");
const HEAL_WITHIN: Duration = Duration::from_secs(5);
/// Between rounds of requests during the update, so that the load leaves CPU for the rollout.
const LOAD_PAUSE: Duration = Duration::from_millis(100);
/// Between runs of kubectl that poll.
const POLL_PAUSE: Duration = Duration::from_secs(1);

struct Demo {
    demo: Dev,
    kubeconfig: PathBuf,
    https_port: String,
    scratch: TempDir,
}

#[track_caller]
fn stdout(output: Output) -> String {
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

fn mtu(backend: &str) -> u32 {
    match backend {
        "vxlan" => 1450,
        "ipip" => 1480,
        _ => 1500,
    }
}

impl Demo {
    fn start(backend: &str, attachment: &str) -> Demo {
        let (temporary, scratch, mut command) =
            (TempDir::new().unwrap(), TempDir::new().unwrap(), Command::new(FAIRLEAD));
        command.args(["demo", "--runtime=containers", "--network-backend", backend]).env("TMPDIR", temporary.path());
        command.arg("--store-binary=../e2e/patient-store.sh").env("STORE_PROGRAM", FAIRLEAD).env("STORE_ROLE", "store");
        let resolv_conf = scratch.path().join("resolv.conf");
        fs::write(&resolv_conf, "").unwrap();
        command.arg(format!("--agent-flag=--resolv-conf={}", resolv_conf.display()));
        if attachment == "plugins" {
            let ipam = json!({"type": "host-local", "dataDir": scratch.path(), "routes": [{"dst": "0.0.0.0/0"}]});
            let ptp = json!({"type": "ptp", "mtu": mtu(backend), "capabilities": {"ipRanges": true}, "ipam": ipam});
            let plugins = [ptp, json!({"type": "portmap", "capabilities": {"portMappings": true}})];
            let list = json!({"cniVersion": "1.0.0", "name": "addresses", "plugins": plugins});
            fs::write(scratch.path().join("10.conflist"), list.to_string()).unwrap();
            command.arg(format!("--agent-flag=--cni-conf-dir={}", scratch.path().display()));
        } else {
            command.arg(format!("--agent-flag=--pod-interface={attachment}"));
        }
        let process = Background::reading(&mut command, Stdio::piped());
        let https_port = process.line("ok ingress ").rsplit(':').next().unwrap().to_owned();
        let kubeconfig = process.line("ok kubectl export KUBECONFIG=").into();
        Demo { demo: Dev { process, temporary }, kubeconfig, https_port, scratch }
    }

    #[track_caller]
    fn order(&self, line: &str) {
        writeln!(self.demo.process.child.stdin.as_ref().unwrap(), "{line}").unwrap();
        self.demo.process.line(&format!("ok {line}"));
    }

    /// `line` is split at spaces.
    fn command(&self, program: &str, line: &str) -> Command {
        let mut command = Command::new(find(program).unwrap());
        command.env("KUBECONFIG", &self.kubeconfig).env("HOME", self.scratch.path()).current_dir(self.scratch.path());
        command.args(line.split(' '));
        command
    }

    #[track_caller]
    fn kubectl(&self, line: &str) -> String {
        let output = self.command("kubectl", line).output().unwrap();
        if !output.status.success() {
            drop(self.command("kubectl", "get pods,pvc,events -o wide").status());
        }
        stdout(output)
    }

    #[track_caller]
    fn shell(&self, pod: &str, script: &str) -> String {
        stdout(self.command("kubectl", &format!("exec {pod} -- sh -c")).arg(script).output().unwrap())
    }

    /// The bodies of three requests from outside the cluster, each on a connection of its own.
    fn browse(&self) -> String {
        let port = &self.https_port;
        let line = format!(
            "-sS --noproxy * -m 60 --http1.1 -H Connection:close --cacert tls.crt --resolve shop.test:{port}:127.0.0.1 \
             https://shop.test:{port}/cgi-bin/page?[1-3]"
        );
        let output = self.command("curl", &line).output().unwrap();
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }

    /// Each node's status, once none has a problem.
    fn status(&self) -> Value {
        let mut status = Value::Null;
        until("no node has a problem", || {
            let output = self.command(FAIRLEAD, "net status -o json").output().unwrap();
            status = serde_json::from_slice(&output.stdout).unwrap_or_default();
            output.status.success()
                && ["w1", "w2", "w3"].iter().all(|node| status[node]["routes"].as_object().unwrap().len() == 2)
        });
        status
    }

    /// The process whose arguments contain both texts.
    fn process(&self, one: &str, other: &str) -> (u32, String) {
        self.demo
            .processes()
            .into_iter()
            .find(|(_, arguments)| arguments.contains(one) && arguments.contains(other))
            .unwrap()
    }

    /// The value of a flag of the node's agent.
    fn agent_flag(&self, node: &str, flag: &str) -> String {
        let (_, arguments) = self.process(" dev-node --init ", &format!(" --name {node} "));
        arguments.split(' ').find_map(|word| word.strip_prefix(flag)?.strip_prefix('=')).unwrap().to_owned()
    }

    fn data_planes(&self, node: &str) -> Vec<u32> {
        let parts = [" nodeagent dataplane ", &format!(r#""node":"{node}""#)];
        let all = self.demo.processes().into_iter();
        all.filter(|(_, arguments)| parts.iter().all(|part| arguments.contains(part))).map(|(pid, _)| pid).collect()
    }

    /// Waits until the node's only data plane process is another than `old`.
    #[track_caller]
    fn await_successor(&self, node: &str, old: u32) {
        until("the data plane process is replaced", || matches!(self.data_planes(node)[..], [only] if only != old));
    }

    fn on_node(&self, node: &str, script: &str) -> Output {
        let (init, _) = self.process(" dev-node --init ", &format!(" --name {node} "));
        Command::new("nsenter").args(["-a", "-t", &init.to_string(), "sh", "-ec", script]).output().unwrap()
    }
}

fn deploy(demo: &Demo, backend: &str) {
    let keys = rcgen::generate_simple_self_signed(["shop.test".to_owned()]).unwrap();
    let application = include_str!("application.yaml").to_owned();
    for (name, content) in
        [("tls.crt", keys.cert.pem()), ("tls.key", keys.signing_key.serialize_pem()), ("app.yaml", application)]
    {
        fs::write(demo.scratch.path().join(name), content).unwrap();
    }
    demo.kubectl("create secret tls shop --cert=tls.crt --key=tls.key");
    demo.kubectl("create secret generic opaque");
    demo.kubectl("apply -f app.yaml");
    demo.kubectl("rollout status statefulset/db deployment/web --timeout=120s");
    demo.shell("db-0", "echo stored >/data/value");
    until("every node serves the page", || demo.browse() == "one stored\n".repeat(3));

    let mtu = mtu(backend);
    assert_eq!(demo.status()["w2"]["mtu"], mtu);
    let text = stdout(demo.command(FAIRLEAD, "net status w1").output().unwrap());
    assert!(["198.18.0.12", "default/default-deny", backend].iter().all(|part| text.contains(part)), "{text}");
    demo.kubectl("wait pod/client --for=condition=Ready --timeout=120s");
    until("w1 has the Service", || demo.shell("client", "timeout 5 wget -qO- http://web/ || true") == "static\n");
    let script = "cat /sys/class/net/eth0/mtu; wget -qO- http://web/large | wc -c
        printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc kubernetes.default.svc 443 >/dev/null && echo api
        echo mine >/tmp/index.html; httpd -h /tmp; nslookup db-0.db.default.svc.cluster.local >/dev/null && echo resolved
        timeout 1 wget -qO- http://db-0.db/value 2>/dev/null || echo denied";
    assert_eq!(demo.shell("client", script), format!("{mtu}\n100000\napi\nresolved\ndenied\n"));
    assert_eq!(stdout(demo.on_node("w1", "busybox wget -Y off -qO- http://198.18.0.11:8080")), "mine\n");
    demo.kubectl("wait service/web --for=jsonpath={.status.loadBalancer.ingress[0].ip} --timeout=120s");
    let balancer = demo.kubectl("get service web -o jsonpath={.status.loadBalancer.ingress[0].ip}");
    let request = format!("timeout 5 wget -qO- http://{balancer}/ || true");
    until("the LoadBalancer's address works", || demo.shell("client", &request) == "static\n");
    // A node may read the Ingress's TLS Secret, and not one of another type that it names.
    for (secret, verdict) in [("shop", "yes\n"), ("opaque", "no")] {
        let line = format!("auth can-i get secret/{secret} --as=system:node:w1 --as-group=system:nodes");
        assert!(demo.command("kubectl", &line).output().unwrap().stdout.starts_with(verdict.as_bytes()), "{secret}");
    }
}

fn update_under_load(demo: &Demo) {
    let is_done = AtomicBool::new(false);
    let pages = std::thread::scope(|scope| {
        let load = scope.spawn(|| {
            let mut pages = String::new();
            while !is_done.load(Ordering::Relaxed) {
                pages += &demo.browse();
                std::thread::sleep(LOAD_PAUSE);
            }
            pages
        });
        let rollout = scope.spawn(|| {
            demo.kubectl("set env deployment/web VERSION=two");
            demo.kubectl("rollout status deployment/web --timeout=120s");
            until("the old pods are gone", || {
                std::thread::sleep(POLL_PAUSE);
                demo.kubectl("get pods -l app=web -o name").lines().count() == 2
            });
        });
        let rollout = rollout.join();
        is_done.store(true, Ordering::Relaxed);
        rollout.and(load.join()).unwrap()
    });
    assert_eq!(pages.lines().filter(|page| !["one stored", "two stored"].contains(page)).collect::<Vec<_>>(), [""; 0]);
    assert!(pages.starts_with("one") && pages.ends_with("two stored\n"), "{pages}");
    println!("{} requests during the update", pages.lines().count());

    demo.kubectl("delete pod db-0");
    until("the new database pod has the data", || demo.browse() == "two stored\n".repeat(3));
}

/// A process in the pod `client`, on w1, whose working directory has the output of its traffic.
struct Traffic(u32);

impl Traffic {
    /// Two connections stay open throughout, to a Service and through w1's ingress. New ones are opened all the time, each after
    /// a DNS query. All lead to other nodes, and a failure ends each of the three for good.
    fn start(demo: &Demo) -> Traffic {
        let service = demo.kubectl("get service web -o jsonpath={.spec.clusterIP}");
        let script = format!(
            "cd /tmp; touch stream ingress new; exec >/dev/null 2>errors; (wget -qO- http://{service}/cgi-bin/stream >>stream &
            wget -qO- --header 'Host: shop.test' http://198.18.0.11/cgi-bin/stream >>ingress &
            while wget -qO- http://web.default.svc.cluster.local./ >>new; do sleep 0.2; done &) </dev/null"
        );
        demo.shell("client", &script);
        // Other tests have pods too.
        let init = demo.process(" dev-node --init ", " --name w1 ").0;
        let is_stream = |(pid, arguments): &(u32, String)| {
            arguments == &format!("wget -qO- http://{service}/cgi-bin/stream ") && ancestors(*pid).any(|it| it == init)
        };
        until("the traffic has started", || processes().iter().any(is_stream));
        Traffic(processes().into_iter().find(is_stream).unwrap().0)
    }

    #[track_caller]
    fn flows(&self, when: &str) {
        let path = |name: &str| format!("/proc/{}/cwd/{name}", self.0);
        let size = |name: &str| fs::metadata(path(name)).unwrap().len();
        for (name, before) in ["stream", "ingress", "new"].map(|name| (name, size(name))) {
            until(&format!("`{name}` flows {when}"), || {
                assert_eq!(fs::read_to_string(path("errors")).unwrap(), "", "the traffic has failed {when}");
                size(name) > before + 20
            });
        }
    }

    /// Whether the pod gets the static page of a Service by its name.
    fn reaches(&self, service: &str) -> bool {
        let request = format!("timeout 1 wget -qO- http://{service}.default.svc.cluster.local./ 2>/dev/null");
        // The apiserver cannot authorize an exec on a node that is cut off, so this enters the pod directly.
        let mut command = Command::new("nsenter");
        command.args(["-a", "-t", &self.0.to_string(), "/bin/sh", "-c", &request]);
        command.env("PATH", "/usr/bin:/bin").env_remove("http_proxy").output().unwrap().stdout == b"static\n"
    }
}

fn ancestors(pid: u32) -> impl Iterator<Item = u32> {
    std::iter::successors(Some(pid), |pid| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()
    })
}

fn survive_faults(demo: &Demo, traffic: &Traffic, is_timed: bool) {
    traffic.flows("before the faults");
    let data_planes = || ["w1", "w2", "w3"].map(|node| demo.data_planes(node));
    let before = data_planes();
    assert!(before.iter().all(|pids| pids.len() == 1), "{before:?}");

    ["kill a1", "kill a2"].into_iter().for_each(|line| demo.order(line));
    traffic.flows("without apiservers");
    ["kill w1", "kill w2"].into_iter().for_each(|line| demo.order(line));
    send(demo.process(" nodeagent --runtime ", " --hostname-override=w3 ").0, Signal::TERM);
    demo.demo.process.line("fail w3 ended");
    traffic.flows("without apiservers and agents");
    assert_eq!(demo.browse(), "two stored\n".repeat(3));
    ["restart w1", "restart w2", "restart w3"].into_iter().for_each(|line| demo.order(line));
    traffic.flows("with new agents and no apiserver");
    ["restart a1", "restart a2"].into_iter().for_each(|line| demo.order(line));
    demo.status();
    traffic.flows("after the restarts");
    assert_eq!(data_planes(), before);
    until("every node serves the page again", || demo.browse() == "two stored\n".repeat(3));

    demo.order("partition w1");
    demo.kubectl("expose deployment web --name=late --port=80");
    until("the Service has endpoints", || {
        demo.kubectl("get endpointslices -l kubernetes.io/service-name=late -o yaml").contains("ready: true")
    });
    assert!(!traffic.reaches("late"));
    let healed = Instant::now();
    demo.order("heal");
    until("the new Service has its record and its rules", || traffic.reaches("late"));
    println!("current {:?} after the heal", healed.elapsed());
    assert!(!is_timed || healed.elapsed() < HEAL_WITHIN);
}

fn replace_data_planes(demo: &Demo, traffic: &Traffic) {
    let [w1, w2, w3] = ["w1", "w2", "w3"].map(|node| demo.data_planes(node)[0]);
    let kubeconfig = demo.agent_flag("w2", "--kubeconfig");
    let mut content: Value = serde_json::from_slice(&fs::read(&kubeconfig).unwrap()).unwrap();
    content["contexts"][0]["context"]["namespace"] = "other".into();
    fs::write(&kubeconfig, content.to_string()).unwrap();

    // With other settings, the earlier process serves for as long as its successor cannot, and a successor ends with its agent.
    demo.order("partition w1");
    fs::write(demo.scratch.path().join("resolv.conf"), "nameserver 127.0.0.9\n").unwrap();
    demo.order("restart w1");
    until("there is a successor", || demo.data_planes("w1").len() == 2);
    traffic.flows("while the successor has no apiserver");
    demo.order("kill w1");
    until("the successor has gone", || demo.data_planes("w1") == [w1]);
    ["heal", "restart w1"].into_iter().for_each(|line| demo.order(line));
    demo.await_successor("w1", w1);

    // Only w2's kubeconfig differs.
    fs::write(demo.scratch.path().join("resolv.conf"), "").unwrap();
    demo.order("restart w2");
    send(w3, Signal::KILL);
    demo.await_successor("w2", w2);
    demo.await_successor("w3", w3);
    demo.status();
    until("names resolve again", || traffic.reaches("web"));
    until("the new processes serve the page", || demo.browse() == "two stored\n".repeat(3));
    until("the crash has an event", || {
        demo.kubectl("get events --field-selector=involvedObject.name=w3")
            .contains("data plane: the process has exited")
    });
}

fn separate_gateways(demo: &Demo) {
    let mut crds = String::new();
    for (kind, plural, version, scope) in [
        ("GatewayClass", "gatewayclasses", "v1", "Cluster"),
        ("Gateway", "gateways", "v1", "Namespaced"),
        ("ReferenceGrant", "referencegrants", "v1beta1", "Namespaced"),
        ("BackendTLSPolicy", "backendtlspolicies", "v1", "Namespaced"),
        ("HTTPRoute", "httproutes", "v1", "Namespaced"),
    ] {
        let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let version =
            json!({"name": version, "served": true, "storage": true, "schema": schema, "subresources": {"status": {}}});
        let (group, annotations) = ("gateway.networking.k8s.io", json!({"api-approved.kubernetes.io": "unapproved"}));
        let crd = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.{group}"), "annotations": annotations},
            "spec": {"group": group, "scope": scope, "names": {"kind": kind, "plural": plural}, "versions": [version]}});
        crds += &crd.to_string();
    }
    fs::write(demo.scratch.path().join("crds.json"), crds).unwrap();
    fs::write(demo.scratch.path().join("gateways.yaml"), include_str!("gateways.yaml")).unwrap();
    demo.kubectl("create -f crds.json");
    demo.kubectl("wait crds --all --for=condition=Established");
    demo.kubectl("create -f gateways.yaml");
    demo.kubectl("wait gateways --all --for=condition=Programmed --timeout=120s");
    let address = || demo.kubectl("get gateway second -o jsonpath={.status.addresses[0].value}");
    let service =
        |field| demo.kubectl(&format!("get services -l app.kubernetes.io/managed-by -o jsonpath={{..{field}}}"));
    let page = |address: &str| demo.shell("client", &format!("timeout 5 wget -qO- http://{address}/ 2>&1 || true"));
    until("the second Gateway has a load balancer's address", || address() == service("ip"));
    for address in [address(), service("clusterIP"), format!("198.18.0.12:{}", service("nodePort"))] {
        until(&format!("{address} serves the route"), || page(&address) == "static\n");
    }
    assert!(page("198.18.0.12").contains("404"), "the first Gateway has the nodes' addresses");
}

/// What other programs do to w1 is undone, or reported.
fn damage_a_node(demo: &Demo, traffic: &Traffic, has_plugins: bool) {
    let reports = |text: &str| {
        until(&format!("the status has {text:?}"), || {
            let output = demo.command(FAIRLEAD, "net status w1").output().unwrap();
            output.status.code() == Some(1) && String::from_utf8_lossy(&output.stdout).contains(text)
        });
    };
    stdout(demo.on_node("w1", "ip route flush proto 70; ip addr del 169.254.20.10/32 dev lo"));
    if !has_plugins {
        stdout(
            Command::new("nsenter")
                .args(["-n", "-t", &traffic.0.to_string(), "ip", "link", "del", "eth0"])
                .output()
                .unwrap(),
        );
    }
    until("the pod's network is restored", || traffic.reaches("web"));
    until("the database is reachable again", || demo.browse() == "two stored\n".repeat(3));

    stdout(demo.on_node("w1", "iptables-nft -P FORWARD DROP"));
    reports("chain FORWARD of table ip filter drops");
    let cluster = demo.agent_flag("w1", "--cluster-cidr");
    stdout(
        demo.on_node("w1", &format!("for side in s d; do iptables-nft -I FORWARD -$side {cluster} -j ACCEPT; done")),
    );
    demo.status();
    until("the firewall passes pod traffic", || traffic.reaches("web"));

    let sysctl = "/proc/sys/net/ipv4/ip_forward";
    stdout(demo.on_node("w1", &format!("mount --bind /proc/version {sysctl}")));
    reports(sysctl);
    demo.kubectl("wait node/w1 --for=condition=Ready=false --timeout=60s");
    stdout(demo.on_node("w1", &format!("umount {sysctl}")));
    demo.kubectl("wait node/w1 --for=condition=Ready --timeout=60s");
}

/// On a node whose agent was killed, as on a real machine.
fn reset_a_node(demo: &Demo, has_plugins: bool) {
    let root = demo.agent_flag("w1", "--root-dir");
    let reset = format!("{FAIRLEAD} reset --root-dir={root}");
    assert!(String::from_utf8_lossy(&demo.on_node("w1", &reset).stderr).contains("is running"));
    let address = demo.kubectl("get pod db-0 -o jsonpath={.status.podIP}");
    let lease = demo.scratch.path().join("addresses").join(address);
    assert_eq!(lease.exists(), has_plugins);
    demo.order("kill w1");
    // The plugin portmap leaves its empty chains in tables of iptables.
    let inventory = format!(
        "ls /sys/class/net; nft list tables inet; ip route show proto 70; ip -o addr show dev lo to 169.254.0.0/16
        grep {root}/ /proc/mounts || true; find /sys/fs/cgroup -name 'pod*'; grep -lx 'sleep' /proc/[0-9]*/comm || true"
    );
    assert!(stdout(demo.on_node("w1", &inventory)).contains("table inet fairlead-policy"));
    assert_eq!(demo.data_planes("w1").len(), 1);
    println!("{}", stdout(demo.on_node("w1", &reset)));
    assert_eq!(demo.data_planes("w1"), [0; 0]);
    assert_eq!(stdout(demo.on_node("w1", &inventory)), "eth0\nlo\n");
    assert!(!lease.exists());
    assert_eq!(stdout(demo.on_node("w1", &reset)), "Nothing was left.\n");
    assert_eq!(stdout(demo.on_node("w1", &format!("find {root}/.. -name value -exec cat {{}} +"))), "stored\n");
}

fn kill_everything(mut demo: Demo) {
    let inits: Vec<u32> =
        ["w1", "w2", "w3"].map(|node| demo.process(" dev-node --init ", &format!(" --name {node} ")).0).into();
    let cgroups = cgroups_of(&inits);
    // The namespaces have no names, so they last only as long as these processes.
    let namespace = |pid: &u32| fs::read_link(format!("/proc/{pid}/ns/pid")).ok();
    let nodes: Vec<_> = inits.iter().map(namespace).collect();
    let inside: Vec<_> = processes().into_iter().filter(|(pid, _)| nodes.contains(&namespace(pid))).collect();
    // The keepers would otherwise remove the cgroups themselves.
    for node in ["w1", "w2", "w3"] {
        send(demo.process(&format!(" dev-node --name {node} "), "").0, Signal::KILL);
    }
    demo.demo.end(Signal::KILL);
    until("no process, mount or file is left", || demo.demo.leftovers().is_empty());
    fs::write(demo.scratch.path().join("nodeagent.lock"), "").unwrap();
    until("reset has removed the cgroups", || {
        // Apart from the machine's network and its agents' directories.
        stdout(demo.command("unshare", &format!("--net {FAIRLEAD} reset --root-dir=.")).output().unwrap());
        cgroups.iter().all(|cgroup| !cgroup.exists())
    });
    assert!(
        inside.len() > inits.len()
            && processes().iter().all(|process| process.1.is_empty() || !inside.contains(process))
    );
}

fn machine_network() -> String {
    let script =
        "ip -o link | cut -d: -f2; ip route show table all; nft list tables; cat /proc/sys/net/ipv4/ip_forward";
    stdout(Command::new("sh").args(["-ec", script]).output().unwrap())
}

#[test]
fn an_application_works_across_nodes_through_faults_and_leaves_nothing() {
    let missing = || ["nft", "curl", "nsenter", "ip"].into_iter().find(|program| find(program).is_none());
    if let Some(obstacle) = obstacle().or_else(|| missing().map(|program| format!("there is no {program}"))) {
        return fairlead_dev::skip!("{obstacle}");
    }
    let requested = std::env::var("FAIRLEAD_BACKENDS").ok();
    for case in requested.as_deref().unwrap_or("vxlan").split([' ', ',']) {
        let (backend, attachment) = case.split_once('+').unwrap_or((case, "routed"));
        let (begun, before, demo) = (Instant::now(), machine_network(), Demo::start(backend, attachment));
        deploy(&demo, backend);
        update_under_load(&demo);
        let traffic = Traffic::start(&demo);
        survive_faults(&demo, &traffic, requested.is_some());
        replace_data_planes(&demo, &traffic);
        if requested.is_some() {
            separate_gateways(&demo);
            damage_a_node(&demo, &traffic, attachment == "plugins");
        }
        reset_a_node(&demo, attachment == "plugins");
        kill_everything(demo);
        assert_eq!(machine_network(), before);
        println!("{case} has passed in {:?}", begun.elapsed());
    }
}
