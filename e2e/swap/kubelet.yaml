# For upstream's kubelet and for our node agent.
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: $DIRECTORY/kubernetes/pki/ca.crt}}
cgroupDriver: cgroupfs
cgroupRoot: /$CGROUP
clusterDNS: [10.0.0.10]
clusterDomain: cluster.local
containerLogMaxSize: 64Ki
containerLogMonitorInterval: 3s
enforceNodeAllocatable: []
eventRecordQPS: 0
# The machine's own memory and disk must not matter.
evictionHard: {memory.available: 1Mi}
imageGCHighThresholdPercent: 100
imageGCLowThresholdPercent: 99
failSwapOn: false
fileCheckFrequency: 2s
makeIPTablesUtilChains: false
nodeLeaseDurationSeconds: 16
nodeStatusUpdateFrequency: 4s
podLogsDir: $DIRECTORY/pod-logs
protectKernelDefaults: true
registerWithTaints: [{key: reserved, value: other, effect: NoSchedule}]
resolvConf: ''
rotateCertificates: true
staticPodPath: /run/static-pods
syncFrequency: 10s
volumePluginDir: $DIRECTORY/volume-plugins
