apiVersion: v2
name: fairlead-store
description: Fairlead's store, a replacement for etcd, as a StatefulSet. See docs/helm.md.
type: application
version: 0.1.0
kubeVersion: ">=1.28.0-0"
keywords: [etcd]
