//! Every setting: its key in a `KubeletConfiguration`, its flag, its type, its default and what the agent does with it.
//!
//! Source: upstream's published references of the kubelet's flags and of `kubelet.config.k8s.io/v1beta1`.

use std::sync::LazyLock;

/// The type of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Type {
    Bool,
    Int,
    /// An integer for which zero in a file means the default.
    Count,
    Duration,
    String,
    /// A string that, in a file, is relative to the file.
    Path,
    List,
    /// A list that is not split at commas.
    Repeated,
    /// `key=value` pairs.
    Map,
    /// `signal<amount` pairs.
    Thresholds,
    /// `name=true` pairs.
    Gates,
    Taints,
    /// Not checked.
    Any,
}

/// What a value other than the default does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Used,
    /// Nothing, with a notice.
    Ignored,
    /// It promises isolation or other behaviour that the agent does not provide.
    Rejected,
}

#[derive(Debug)]
pub(super) struct Setting {
    /// The path in the file, with dots; `None` if there is only a flag.
    pub(super) key: Option<&'static str>,
    pub(super) flag: Option<&'static str>,
    pub(super) type_: Type,
    /// Written as the flag's value.
    pub(super) default: &'static str,
    pub(super) effect: Effect,
}

/// Columns: key, flag, type, default. A dash is none.
const USED: &str = "
- config string -
- config-dir string -
- kubeconfig string -
- bootstrap-kubeconfig string -
- root-dir string /var/lib/kubelet
- cert-dir string -
- hostname-override string -
- node-ip list -
- node-labels map -
- cloud-provider string -
- experimental-allocatable-ignore-eviction bool false
- runtime string -
- local-volume-dir string -
- log-retention-size string 1Gi
- log-retention-age duration 168h
- component-log repeated -
- image-archive repeated -
- insecure-registry list -
- private-registry string /etc/fairlead/registries.yaml
- disable-default-registry-endpoint bool false
- fake-nodes int 0
- fake-state-dir string -
- node-external-ip list -
- node-owner string -
- pod-interface string -
- cni-conf-dir string -
- cni-bin-dir list /opt/cni/bin,/usr/lib/cni
- network bool false
- cluster-cidr list -
- network-backend string vxlan
- network-disable list -
- network-mtu int 0
- bgp-as int 64512
- bgp-peer list -
- ingress-address string 0.0.0.0
- ingress-http-port int 80
- ingress-https-port int 443
- ingress-trusted-proxy list -
address address string 0.0.0.0
allowedUnsafeSysctls allowed-unsafe-sysctls list -
authentication.anonymous.enabled anonymous-auth bool false
authentication.webhook.cacheTTL authentication-token-webhook-cache-ttl duration 2m0s
authentication.webhook.enabled authentication-token-webhook bool true
authentication.x509.clientCAFile client-ca-file path -
authorization.mode authorization-mode string Webhook
authorization.webhook.cacheAuthorizedTTL authorization-webhook-cache-authorized-ttl duration 5m0s
authorization.webhook.cacheUnauthorizedTTL authorization-webhook-cache-unauthorized-ttl duration 30s
cgroupDriver cgroup-driver string cgroupfs
cgroupRoot cgroup-root string -
clusterDNS cluster-dns list -
clusterDomain cluster-domain string -
containerLogMaxFiles container-log-max-files int 5
containerLogMaxSize container-log-max-size string 10Mi
containerRuntimeEndpoint container-runtime-endpoint string -
cpuCFSQuota cpu-cfs-quota bool true
crashLoopBackOff.maxContainerRestartPeriod - duration 5m0s
enableControllerAttachDetach enable-controller-attach-detach bool true
enableDebuggingHandlers enable-debugging-handlers bool true
enableServer enable-server bool true
enforceNodeAllocatable enforce-node-allocatable list pods
eventBurst event-burst count 100
eventRecordQPS event-qps int 50
evictionHard eviction-hard thresholds -
evictionMaxPodGracePeriod eviction-max-pod-grace-period int 0
evictionMinimumReclaim eviction-minimum-reclaim map -
evictionPressureTransitionPeriod eviction-pressure-transition-period duration 5m0s
evictionSoft eviction-soft thresholds -
evictionSoftGracePeriod eviction-soft-grace-period map -
failCgroupV1 fail-cgroupv1 bool false
failSwapOn fail-swap-on bool true
fileCheckFrequency file-check-frequency duration 20s
healthzBindAddress healthz-bind-address string 127.0.0.1
healthzPort healthz-port int 10248
imageGCHighThresholdPercent image-gc-high-threshold int 85
imageGCLowThresholdPercent image-gc-low-threshold int 80
imageMaximumGCAge - duration 0s
imageMinimumGCAge minimum-image-ttl-duration duration 2m0s
imageServiceEndpoint image-service-endpoint string -
kubeAPIBurst kube-api-burst count 100
kubeAPIQPS kube-api-qps int 50
kubeReserved kube-reserved map -
localStorageCapacityIsolation local-storage-capacity-isolation bool true
logging.format logging-format string text
logging.verbosity v int 0
maxPods max-pods count 110
mergeDefaultEvictionSettings - bool false
nodeLeaseDurationSeconds - count 40
nodeStatusMaxImages node-status-max-images int 50
nodeStatusReportFrequency - duration 0s
nodeStatusUpdateFrequency node-status-update-frequency duration 10s
oomScoreAdj oom-score-adj int -999
podCIDR pod-cidr string -
podLogsDir pod-logs-dir path /var/log/pods
podsPerCore pods-per-core int 0
port port int 10250
protectKernelDefaults protect-kernel-defaults bool false
providerID provider-id string -
registerNode register-node bool true
registerWithTaints register-with-taints taints -
resolvConf resolv-conf path /etc/resolv.conf
rotateCertificates rotate-certificates bool false
runtimeRequestTimeout runtime-request-timeout duration 2m0s
seccompDefault seccomp-default bool false
serverTLSBootstrap rotate-server-certificates bool false
shutdownGracePeriod shutdown-grace-period duration 0s
shutdownGracePeriodByPodPriority - any -
shutdownGracePeriodCriticalPods shutdown-grace-period-critical-pods duration 0s
singleProcessOOMKill - bool false
staticPodPath pod-manifest-path path -
streamingConnectionIdleTimeout streaming-connection-idle-timeout duration 4h0m0s
systemReserved system-reserved map -
tlsCertFile tls-cert-file path -
tlsCipherSuites tls-cipher-suites list -
tlsMinVersion tls-min-version string -
tlsPrivateKeyFile tls-private-key-file path -
";

const REJECTED: &str = "
cpuManagerPolicy cpu-manager-policy string none
imagePullCredentialsVerificationPolicy - string NeverVerifyPreloadedImages
memoryManagerPolicy memory-manager-policy string None
podPidsLimit pod-max-pids int -1
qosReserved qos-reserved map -
reservedSystemCPUs reserved-cpus string -
runOnce runonce bool false
staticPodURL manifest-url string -
topologyManagerPolicy topology-manager-policy string none
- exit-on-lock-contention bool false
- lock-file string -
";

const IGNORED: &str = "
cgroupsPerQOS cgroups-per-qos bool true
configMapAndSecretChangeDetectionStrategy - string Watch
containerLogMaxWorkers - int 1
containerLogMonitorInterval - duration 10s
contentType kube-api-content-type string application/vnd.kubernetes.protobuf
cpuCFSQuotaPeriod cpu-cfs-quota-period duration 100ms
cpuManagerPolicyOptions cpu-manager-policy-options map -
cpuManagerReconcilePeriod cpu-manager-reconcile-period duration 10s
enableContentionProfiling contention-profiling bool false
enableDebugFlagsHandler - bool false
enableProfilingHandler - bool false
enableSystemLogHandler - bool false
enableSystemLogQuery - bool false
featureGates feature-gates gates -
hairpinMode hairpin-mode string promiscuous-bridge
httpCheckFrequency http-check-frequency duration 20s
iptablesDropBit - int 15
iptablesMasqueradeBit - int 14
kernelMemcgNotification kernel-memcg-notification bool false
kubeReservedCgroup kube-reserved-cgroup string -
kubeletCgroups kubelet-cgroups string -
logging.flushFrequency log-flush-frequency any 5s
logging.options.json.infoBufferSize log-json-info-buffer-size any 0
logging.options.json.splitStream log-json-split-stream bool false
logging.options.text.infoBufferSize log-text-info-buffer-size any 0
logging.options.text.splitStream log-text-split-stream bool false
logging.vmodule vmodule any -
makeIPTablesUtilChains make-iptables-util-chains bool true
maxOpenFiles max-open-files count 1000000
maxParallelImagePulls - int 0
memorySwap.swapBehavior - string NoSwap
memoryThrottlingFactor - any -
preloadedImagesVerificationAllowlist - list -
readOnlyPort read-only-port int 0
registryBurst registry-burst count 10
registryPullQPS registry-qps int 5
reservedMemory reserved-memory any -
serializeImagePulls serialize-image-pulls bool true
showHiddenMetricsForVersion - string -
staticPodURLHeader manifest-url-header any -
syncFrequency sync-frequency duration 1m0s
systemCgroups system-cgroups string -
systemReservedCgroup system-reserved-cgroup string -
topologyManagerPolicyOptions topology-manager-policy-options map -
topologyManagerScope topology-manager-scope string container
tracing - any -
userNamespaces - any -
volumePluginDir volume-plugin-dir string /usr/libexec/kubernetes/kubelet-plugins/volume/exec/
volumeStatsAggPeriod volume-stats-agg-period duration 1m0s
- enable-load-reader bool false
- log-cadvisor-usage bool false
- storage-driver-secure bool false
";

/// Ignored flags that take a value and have no key.
const IGNORED_FLAGS: &str = "
application-metrics-count-limit boot-id-file container-hints containerd containerd-namespace event-storage-age-limit
event-storage-event-limit experimental-mounter-path global-housekeeping-interval housekeeping-interval
image-credential-provider-bin-dir image-credential-provider-config machine-id-file maximum-dead-containers
maximum-dead-containers-per-container minimum-container-ttl-duration pod-infra-container-image runtime-cgroups
storage-driver-buffer-duration storage-driver-db storage-driver-host storage-driver-password storage-driver-table
storage-driver-user";

pub(super) static SETTINGS: LazyLock<Vec<Setting>> = LazyLock::new(|| {
    let tables = [(USED, Effect::Used), (REJECTED, Effect::Rejected), (IGNORED, Effect::Ignored)];
    let rows = tables.into_iter().flat_map(|(table, effect)| table.lines().filter_map(move |line| row(line, effect)));
    let flags = IGNORED_FLAGS.split_whitespace().map(|flag| Setting {
        key: None,
        flag: Some(flag),
        type_: Type::Any,
        default: "",
        effect: Effect::Ignored,
    });
    rows.chain(flags).collect()
});

fn row(line: &'static str, effect: Effect) -> Option<Setting> {
    let mut columns = line.split(' ').map(|column| Some(column).filter(|column| *column != "-"));
    let (key, flag) = (columns.next()?, columns.next()?);
    let type_ = match columns.next()?? {
        "bool" => Type::Bool,
        "int" => Type::Int,
        "count" => Type::Count,
        "duration" => Type::Duration,
        "string" => Type::String,
        "path" => Type::Path,
        "list" => Type::List,
        "repeated" => Type::Repeated,
        "map" => Type::Map,
        "thresholds" => Type::Thresholds,
        "gates" => Type::Gates,
        "taints" => Type::Taints,
        _ => Type::Any,
    };
    Some(Setting { key, flag, type_, default: columns.next()?.unwrap_or_default(), effect })
}

impl Setting {
    /// The key, or else the flag.
    pub(super) fn id(&self) -> &'static str {
        self.key.or(self.flag).unwrap_or_default()
    }

    /// The name for messages.
    pub(super) fn title(&self) -> String {
        match (self.key, self.flag) {
            (Some(key), Some(flag)) => format!("{key} (--{flag})"),
            (None, Some(flag)) => format!("--{flag}"),
            (_, None) => self.id().to_owned(),
        }
    }
}
