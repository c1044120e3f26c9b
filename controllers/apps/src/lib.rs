//! Controllers for Deployments, ReplicaSets, ReplicationControllers, StatefulSets and DaemonSets.
