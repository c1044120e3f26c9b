//! Upstream's flags and controllers by name, so that a command line for kube-controller-manager is understood, and what it asks
//! of us in vain is said.
//!
//! Source: upstream's published reference of kube-controller-manager, 1.29 to 1.36.

/// Controllers that run only when they are named.
pub(super) const OFF_BY_DEFAULT: [&str; 3] =
    ["bootstrap-signer-controller", "token-cleaner-controller", "selinux-warning-controller"];

/// Every controller that `--controllers` may name.
pub(super) const CONTROLLERS: &str = "
serviceaccount-token-controller endpoints-controller endpointslice-controller endpointslice-mirroring-controller
replicationcontroller-controller pod-garbage-collector-controller resourcequota-controller namespace-controller
serviceaccount-controller garbage-collector-controller daemonset-controller job-controller deployment-controller
replicaset-controller horizontal-pod-autoscaler-controller disruption-controller statefulset-controller cronjob-controller
certificatesigningrequest-signing-controller certificatesigningrequest-approving-controller
certificatesigningrequest-cleaner-controller podcertificaterequest-cleaner-controller ttl-controller
bootstrap-signer-controller token-cleaner-controller node-ipam-controller node-lifecycle-controller
taint-eviction-controller cloud-node-lifecycle-controller node-route-controller service-lb-controller
persistentvolume-binder-controller persistentvolume-attach-detach-controller persistentvolume-expander-controller
persistentvolume-protection-controller persistentvolumeclaim-protection-controller
volumeattributesclass-protection-controller clusterrole-aggregation-controller ttl-after-finished-controller
root-ca-certificate-publisher-controller kube-apiserver-serving-clustertrustbundle-publisher-controller
ephemeral-volume-controller storageversion-garbage-collector-controller resourceclaim-controller
device-taint-eviction-controller legacy-serviceaccount-token-cleaner-controller
validatingadmissionpolicy-status-controller service-cidr-controller storage-version-migrator-controller
selinux-warning-controller local-volume-provisioner-controller ignored-settings-controller";

/// Older names that do not differ in the ending only.
const ALIASES: [(&str, &str); 19] = [
    ("endpointslicemirroring", "endpointslice-mirroring-controller"),
    ("podgc", "pod-garbage-collector-controller"),
    ("garbagecollector", "garbage-collector-controller"),
    ("horizontalpodautoscaling", "horizontal-pod-autoscaler-controller"),
    ("csrsigning", "certificatesigningrequest-signing-controller"),
    ("csrapproving", "certificatesigningrequest-approving-controller"),
    ("csrcleaner", "certificatesigningrequest-cleaner-controller"),
    ("bootstrapsigner", "bootstrap-signer-controller"),
    ("tokencleaner", "token-cleaner-controller"),
    ("nodeipam", "node-ipam-controller"),
    ("nodelifecycle", "node-lifecycle-controller"),
    ("attachdetach", "persistentvolume-attach-detach-controller"),
    ("persistentvolume-expander", "persistentvolume-expander-controller"),
    ("pv-protection", "persistentvolume-protection-controller"),
    ("pvc-protection", "persistentvolumeclaim-protection-controller"),
    ("root-ca-cert-publisher", "root-ca-certificate-publisher-controller"),
    ("ephemeral-volume", "ephemeral-volume-controller"),
    ("storage-version-gc", "storageversion-garbage-collector-controller"),
    ("legacy-service-account-token-cleaner", "legacy-serviceaccount-token-cleaner-controller"),
];

/// The name that an older one stands for.
pub(super) fn alias(word: &str) -> Option<&'static str> {
    ALIASES.iter().find(|(old, _)| *old == word).map(|(_, name)| *name)
}

/// Flags that work. The parser applies no other, and `flags_test` holds each to its effect.
pub(super) const WORKING: &str = "
authentication-kubeconfig authorization-always-allow-paths authorization-kubeconfig bind-address client-ca-file concurrent-gc-syncs
concurrent-namespace-syncs concurrent-serviceaccount-token-syncs controllers disable-http2-serving enable-garbage-collector
http2-max-streams-per-connection kube-api-burst kube-api-qps kubeconfig leader-elect leader-elect-lease-duration
leader-elect-renew-deadline leader-elect-resource-lock leader-elect-resource-name leader-elect-resource-namespace
leader-elect-retry-period logging-format master root-ca-file secure-port service-account-private-key-file tls-cert-file
tls-cipher-suites tls-curve-preferences tls-min-version tls-private-key-file use-service-account-credentials v";

/// Flags without effect here that are switches.
pub(super) const IDLE_SWITCHES: &str = "
authentication-skip-lookup authentication-tolerate-lookup-failure configure-cloud-routes contention-profiling
disable-attach-detach-reconcile-sync emulation-forward-compatible
enable-hostpath-provisioner enable-leader-migration log-json-split-stream log-text-split-stream permit-address-sharing
permit-port-sharing profiling";

/// Flags without effect here that have a value.
pub(super) const IDLE_VALUES: &str = "
allow-metric-labels allow-metric-labels-manifest attach-detach-reconcile-sync-period
authentication-token-webhook-cache-ttl authorization-webhook-cache-authorized-ttl
authorization-webhook-cache-unauthorized-ttl cert-dir cloud-config cloud-provider cluster-name
concurrent-device-taint-eviction-syncs concurrent-resource-claim-syncs concurrent-service-syncs
concurrent-validating-admission-policy-status-syncs controller-shutdown-timeout controller-start-interval
disabled-metrics emulated-version external-cloud-volume-plugin feature-gates flex-volume-plugin-dir
kube-api-content-type leader-migration-config legacy-service-account-token-clean-up-period log-flush-frequency
log-json-info-buffer-size log-text-info-buffer-size min-compatibility-version min-resync-period namespace-sync-period
requestheader-allowed-names requestheader-client-ca-file requestheader-extra-headers-prefix
requestheader-group-headers requestheader-uid-headers requestheader-username-headers route-reconciliation-period
show-hidden-metrics-for-version vmodule";
