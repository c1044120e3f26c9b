apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
clientConnection: {kubeconfig: $KUBECONFIG, qps: 1000, burst: 1000}
leaderElection: {leaderElect: false}
percentageOfNodesToScore: 100
podMaxBackoffSeconds: 1
profiles:
- schedulerName: default-scheduler
# A pod's preferences alone rank the nodes, so that there are no ties.
- schedulerName: ranked
  plugins:
    score: {disabled: [{name: '*'}], enabled: [{name: NodeAffinity}]}
