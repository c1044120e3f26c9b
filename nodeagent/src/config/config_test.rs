//! Tests of flags, files and their validation.

use super::*;
use crate::eviction::thresholds::{Amount, Signal};

const HEADER: &str = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n";

/// What kubeadm writes.
const KUBEADM: &str = r#"
authentication:
  anonymous: {enabled: false}
  webhook: {cacheTTL: 0s, enabled: true}
  x509: {clientCAFile: /etc/kubernetes/pki/ca.crt}
authorization:
  mode: Webhook
  webhook: {cacheAuthorizedTTL: 0s, cacheUnauthorizedTTL: 0s}
cgroupDriver: systemd
clusterDNS: [10.96.0.10]
clusterDomain: cluster.local
containerRuntimeEndpoint: ""
cpuManagerReconcilePeriod: 0s
crashLoopBackOff: {}
evictionPressureTransitionPeriod: 0s
fileCheckFrequency: 0s
healthzBindAddress: 127.0.0.1
healthzPort: 10248
httpCheckFrequency: 0s
imageMaximumGCAge: 0s
imageMinimumGCAge: 0s
logging:
  flushFrequency: 0
  options: {json: {infoBufferSize: "0"}, text: {infoBufferSize: "0"}}
  verbosity: 0
memorySwap: {}
nodeStatusReportFrequency: 0s
nodeStatusUpdateFrequency: 0s
rotateCertificates: true
runtimeRequestTimeout: 0s
shutdownGracePeriod: 0s
shutdownGracePeriodCriticalPods: 0s
staticPodPath: /etc/kubernetes/manifests
streamingConnectionIdleTimeout: 0s
syncFrequency: 0s
volumeStatsAggPeriod: 0s
"#;

fn run(line: &str) -> Result<(Config, Vec<String>), String> {
    match parse(format!("--hostname-override=n {line}").split_whitespace()) {
        Ok(Request::Run(config, notices)) => Ok((*config, notices)),
        other => Err(other.unwrap_err().to_string()),
    }
}

fn with_file(body: &str, line: &str) -> Result<(Config, Vec<String>), String> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("config.yaml");
    std::fs::write(&path, format!("{HEADER}{body}")).unwrap();
    run(&format!("--config {} {line}", path.display()))
}

#[test]
fn defaults_are_closed_and_differ_between_file_and_flags() {
    let (flags, notices) = run("").unwrap();
    assert_eq!(notices, Vec::<String>::new());
    let (file, _) = with_file("", "").unwrap();
    for config in [&flags, &file] {
        assert!(!config.server.anonymous && matches!(config.server.authorization, Authorization::Webhook));
        assert!(matches!(config.runtime, RuntimeChoice::Embedded { .. }));
        assert_eq!(config.node.report_frequency, Duration::from_secs(300));
        assert_eq!(config.eviction.reserve(Signal::Memory, 0), 100 << 20);
    }
    assert_eq!((flags.server.token_webhook, file.server.token_webhook), (false, true));
    assert_eq!(run("--root-dir /a").unwrap().0.cert_dir, Path::new("/a/pki"));
    assert_eq!(file.document["authorization"]["webhook"]["cacheAuthorizedTTL"], "5m0s");
}

#[test]
fn kubeadms_file_and_command_line_work() {
    let line = "--bootstrap-kubeconfig=/b --kubeconfig=/k --container-runtime-endpoint=unix:///c.sock \
        --pod-infra-container-image=pause:3.10";
    let (config, notices) = with_file(KUBEADM, line).unwrap();
    assert_eq!(notices, ["--pod-infra-container-image has no effect"]);
    assert_eq!(
        config.runtime,
        RuntimeChoice::Cri { endpoint: "unix:///c.sock".into(), timeout: Duration::from_secs(120) }
    );
    assert!(config.has_systemd_cgroups && config.identity.unwrap().rotate);
    assert_eq!(config.eviction.transition_period, Duration::from_secs(300));
    let (embedded, notices) = with_file(KUBEADM, "").unwrap();
    assert!(!embedded.has_systemd_cgroups && notices[0].contains("using cgroupfs"));
}

#[test]
fn drop_ins_override_the_file_and_flags_override_both() {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: String| {
        let path = directory.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    };
    let main = "maxPods: 1\nport: 1\nstaticPodPath: pods\nkubeReserved: {cpu: 1m}\nclusterDNS: [1.1.1.1]\nmaxPod: 3\n";
    write("main", format!("\u{feff}{HEADER}{main}").replace('\n', "\r\n"));
    write("d/10.conf", format!("{HEADER}maxPods: 2\nkubeReserved: {{memory: 1Ki}}\nclusterDNS: [10.0.0.2]"));
    let json = r#"{"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration", "maxPods": 3}"#;
    write("d/20/a.conf", json.to_owned());
    write("d/30.yaml", format!("{HEADER}maxPods: 4"));
    let (config, notices) =
        run(&format!("--config={0}/main --config-dir={0}/d --port 7", directory.path().display())).unwrap();
    assert_eq!((config.node.max_pods, config.https.unwrap().port()), (3, 7));
    assert_eq!((config.node.reserved.millicores, config.node.reserved.memory), (1, 1024));
    assert_eq!(config.pods.cluster_dns, ["10.0.0.2"]);
    assert_eq!(config.pods.static_pod_path, Some(directory.path().join("pods")));
    assert!(notices[0].contains("30.yaml is skipped") && notices[1].contains("unknown key \"maxPod\""), "{notices:?}");
}

#[test]
fn given_thresholds_replace_the_defaults_unless_merged() {
    let amounts = |body: &str| {
        let thresholds = with_file(body, "--enforce-node-allocatable=none").unwrap().0.eviction.thresholds;
        thresholds.iter().map(|threshold| threshold.amount).collect::<Vec<_>>()
    };
    let hard = "evictionHard: {memory.available: 1Ki, nodefs.available: 0%}\n";
    assert_eq!(amounts(hard), [Amount::Absolute(1024)]);
    assert_eq!(amounts(&format!("{hard}mergeDefaultEvictionSettings: true")).len(), 4);
    assert_eq!(amounts("evictionHard: {}"), []);
}

#[test]
fn invalid_and_unsupported_settings_are_rejected_by_name() {
    for (line, expected) in [
        ("--max-pod=1", "did you mean --max-pods"),
        ("--port", "--port needs a value"),
        ("--port=70000", "port (--port): must be from 0 to 65535"),
        ("--anonymous-auth=maybe", "true or false"),
        ("--cpu-manager-policy=static", "cpuManagerPolicy (--cpu-manager-policy) is not supported"),
        ("--pod-max-pids=100", "podPidsLimit"),
        ("--enforce-node-allocatable=pods,system-reserved", "\"system-reserved\" is not supported"),
        ("--eviction-hard=memory.free<1", "unsupported eviction signal"),
        ("--eviction-hard=memory.available<120%", "0% to 100%"),
        ("--eviction-soft=memory.available<1Gi", "needs a grace period"),
        ("--image-gc-low-threshold=90", "less than the high"),
        ("--node-labels=node-role.kubernetes.io/master=", "may not set"),
        ("--node-labels=a=b/c", "not a valid label"),
        ("--register-with-taints=a=b:Never", "not a valid taint"),
        ("--node-ip=10.0.0.1,10.0.0.2", "one IPv4 and one IPv6"),
        ("--kube-reserved=gpu=1", "cannot reserve"),
        ("--fake-nodes=2 --runtime=cri", "needs --runtime=fake"),
        ("--fake-state-dir=state --runtime=cri", "needs --runtime=fake"),
        ("--hostname-override=../x", "not a DNS name"),
        ("--bootstrap-kubeconfig=/b", "needs --kubeconfig"),
        ("--tls-cert-file=/c", "set together"),
        ("--node-status-update-frequency=0s", "must be positive"),
    ] {
        let error = run(line).unwrap_err();
        assert!(error.contains(expected), "{line}: {error}");
    }
    for (body, expected) in [
        ("maxPods: many", "maxPods: must be an integer"),
        ("authentication: true", "authentication: must be an object"),
        ("syncFrequency: -1s", "must not be negative"),
        ("kind: Pod", "kind must be KubeletConfiguration"),
    ] {
        let error = with_file(body, "").unwrap_err();
        assert!(error.contains(expected), "{body}: {error}");
    }
}

#[test]
fn every_flag_of_the_kubelet_is_known() {
    let kubelet = PathBuf::from(std::env::var_os("FAIRLEAD_KUBERNETES_BIN").unwrap_or_default()).join("kubelet");
    let Ok(help) = std::process::Command::new(kubelet).arg("--help").output() else {
        return fairlead_dev::skip!("kubelet is neither in FAIRLEAD_KUBERNETES_BIN nor on the PATH");
    };
    let help = String::from_utf8_lossy(&help.stdout);
    let flags: Vec<&str> =
        help.lines().filter_map(|line| line.strip_prefix("      --")?.split([' ', '[']).next()).collect();
    assert!(flags.len() > 100);
    let is_unknown = |flag: &&str| run(&format!("--{flag}=@")).is_err_and(|error| error.contains("unknown flag"));
    let unknown: Vec<&str> = flags.into_iter().filter(|flag| *flag != "version").filter(is_unknown).collect();
    assert_eq!(unknown, Vec::<&str>::new());
}
