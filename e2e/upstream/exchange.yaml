# What an apiserver makes for the other to read: an object of each kind that the store holds in a form of its own.
{apiVersion: v1, kind: Namespace, metadata: {name: WHO, labels: {made-by: WHO}}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings, namespace: WHO, labels: {made-by: WHO}, annotations: {note: "ü\n<&>"}}, data: {a: '1', b: "two\nlines\n"}, binaryData: {c: AAECAw==}}
---
{apiVersion: v1, kind: Secret, metadata: {name: pass, namespace: WHO, labels: {made-by: WHO}}, stringData: {word: secret}, type: Opaque}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: bot, namespace: WHO, labels: {made-by: WHO}}, automountServiceAccountToken: false}
---
{apiVersion: v1, kind: LimitRange, metadata: {name: limits, namespace: WHO, labels: {made-by: WHO}}, spec: {limits: [{type: Container, default: {cpu: 500m, memory: 1Gi}, defaultRequest: {cpu: 0.1}}]}}
---
{apiVersion: v1, kind: ResourceQuota, metadata: {name: quota, namespace: WHO, labels: {made-by: WHO}}, spec: {hard: {pods: 10, requests.cpu: '1.5'}, scopes: [NotTerminating]}}
---
apiVersion: v1
kind: Pod
metadata: {name: pod, namespace: WHO, labels: {made-by: WHO}}
spec:
  serviceAccountName: bot
  nodeSelector: {disk: ssd}
  tolerations: [{key: a, operator: Exists, effect: NoExecute, tolerationSeconds: 30}]
  affinity: {podAntiAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, podAffinityTerm: {topologyKey: zone, labelSelector: {matchExpressions: [{key: a, operator: In, values: [b]}]}}}]}}
  initContainers: [{name: init, image: 'example.org/init:1', restartPolicy: Always}]
  containers:
  - name: main
    image: example.org/main
    command: [run]
    env: [{name: A, value: b}, {name: NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
    ports: [{containerPort: 80, name: http}]
    livenessProbe: {httpGet: {path: /, port: http}}
    readinessProbe: {exec: {command: ['true']}, periodSeconds: 3}
    lifecycle: {preStop: {sleep: {seconds: 1}}}
    resources: {requests: {cpu: 250m, memory: 64Mi}, limits: {memory: 128Mi}}
    securityContext: {runAsUser: 1000, capabilities: {drop: [ALL]}}
    volumeMounts: [{name: all, mountPath: /all, readOnly: true}]
  volumes:
  - {name: all, projected: {defaultMode: 288, sources: [{configMap: {name: settings}}, {downwardAPI: {items: [{path: labels, fieldRef: {fieldPath: metadata.labels}}]}}]}}
  - {name: scratch, emptyDir: {medium: Memory, sizeLimit: 1Gi}}
---
{apiVersion: v1, kind: PodTemplate, metadata: {name: template, namespace: WHO, labels: {made-by: WHO}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: a, image: a}]}}}
---
{apiVersion: v1, kind: ReplicationController, metadata: {name: rc, namespace: WHO, labels: {made-by: WHO}}, spec: {replicas: 2, selector: {a: b}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: a, image: a}]}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: web, namespace: WHO, labels: {made-by: WHO}}, spec: {type: NodePort, selector: {a: b}, ports: [{port: 80, targetPort: http}]}}
---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: WHO, labels: {made-by: WHO}}, spec: {capacity: {storage: 5Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /data}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: claim, namespace: WHO, labels: {made-by: WHO}}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
{apiVersion: v1, kind: Node, metadata: {name: WHO, labels: {made-by: WHO}}, spec: {podCIDR: 10.9.0.0/24, taints: [{key: a, effect: NoSchedule}]}}
---
{apiVersion: v1, kind: Event, metadata: {name: event, namespace: WHO, labels: {made-by: WHO}}, involvedObject: {kind: Pod, name: pod, namespace: WHO}, reason: Tried, message: it was tried, type: Normal, count: 1, firstTimestamp: '2026-01-02T03:04:05Z', lastTimestamp: '2026-01-02T03:04:05Z'}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, namespace: WHO, labels: {made-by: WHO}}, spec: {replicas: 3, strategy: {rollingUpdate: {maxSurge: 50%, maxUnavailable: 1}}, selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: a, image: 'a:1'}]}}}}
---
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db, namespace: WHO, labels: {made-by: WHO}}, spec: {serviceName: db, selector: {matchLabels: {a: c}}, template: {metadata: {labels: {a: c}}, spec: {containers: [{name: a, image: a}]}}, volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]}}
---
{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: agent, namespace: WHO, labels: {made-by: WHO}}, spec: {selector: {matchLabels: {a: d}}, template: {metadata: {labels: {a: d}}, spec: {hostNetwork: true, containers: [{name: a, image: a, ports: [{containerPort: 1}]}]}}}}
---
{apiVersion: apps/v1, kind: ControllerRevision, metadata: {name: revision, namespace: WHO, labels: {made-by: WHO}}, revision: 3, data: {spec: {b: 1, a: [x, null]}}}
---
{apiVersion: batch/v1, kind: Job, metadata: {name: job, namespace: WHO, labels: {made-by: WHO}}, spec: {suspend: true, completions: 3, completionMode: Indexed, template: {spec: {restartPolicy: Never, containers: [{name: a, image: a}]}}}}
---
{apiVersion: batch/v1, kind: CronJob, metadata: {name: often, namespace: WHO, labels: {made-by: WHO}}, spec: {schedule: '*/5 * * * *', timeZone: Etc/UTC, jobTemplate: {spec: {template: {spec: {restartPolicy: OnFailure, containers: [{name: a, image: a}]}}}}}}
---
{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: web, namespace: WHO, labels: {made-by: WHO}}, spec: {maxReplicas: 5, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}, metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 70}}}], behavior: {scaleDown: {stabilizationWindowSeconds: 60}}}}
---
{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web, namespace: WHO, labels: {made-by: WHO}}, spec: {maxUnavailable: 30%, selector: {matchLabels: {a: b}}}}
---
{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: WHO, labels: {made-by: WHO}}, spec: {controller: example.org/ingress}}
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web, namespace: WHO, labels: {made-by: WHO}}, spec: {ingressClassName: WHO, tls: [{hosts: [example.org], secretName: pass}], rules: [{host: example.org, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}}
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: few, namespace: WHO, labels: {made-by: WHO}}, spec: {podSelector: {}, ingress: [{from: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16]}}, {namespaceSelector: {}}], ports: [{port: 80, endPort: 90}]}], egress: [{}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: by-hand, namespace: WHO, labels: {made-by: WHO}}, addressType: IPv4, ports: [{port: 80}], endpoints: [{addresses: [10.1.2.3], conditions: {ready: true}}]}
---
{apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: lease, namespace: WHO, labels: {made-by: WHO}}, spec: {holderIdentity: me, leaseDurationSeconds: 15, renewTime: '2026-01-02T03:04:05.123456Z'}}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: reader, namespace: WHO, labels: {made-by: WHO}}, rules: [{apiGroups: [''], resources: [pods, pods/log], verbs: [get, list]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: readers, namespace: WHO, labels: {made-by: WHO}}, roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: reader}, subjects: [{kind: ServiceAccount, name: bot, namespace: WHO}, {kind: Group, name: g}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: WHO, labels: {made-by: WHO}}, aggregationRule: {clusterRoleSelectors: [{matchLabels: {none: none}}]}}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: WHO, labels: {made-by: WHO}}, roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: WHO}, subjects: [{kind: User, name: u}]}
---
{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: WHO, labels: {made-by: WHO}}, value: 7, preemptionPolicy: Never}
---
{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: WHO, labels: {made-by: WHO}}, handler: runc, overhead: {podFixed: {cpu: 10m}}}
---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: WHO, labels: {made-by: WHO}}, provisioner: example.org/disk, parameters: {a: b}, allowVolumeExpansion: true}
---
{apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: {name: WHO.example.org, labels: {made-by: WHO}}, spec: {attachRequired: false, tokenRequests: [{audience: a}]}}
---
{apiVersion: storage.k8s.io/v1, kind: CSINode, metadata: {name: WHO, labels: {made-by: WHO}}, spec: {drivers: [{name: WHO.example.org, nodeID: a, topologyKeys: [zone], allocatable: {count: 5}}]}}
---
{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: PriorityLevelConfiguration, metadata: {name: WHO, labels: {made-by: WHO}}, spec: {type: Limited, limited: {nominalConcurrencyShares: 5, limitResponse: {type: Queue, queuing: {queues: 8, handSize: 2, queueLengthLimit: 9}}}}}
---
{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: FlowSchema, metadata: {name: WHO, labels: {made-by: WHO}}, spec: {priorityLevelConfiguration: {name: WHO}, distinguisherMethod: {type: ByUser}, rules: [{subjects: [{kind: User, user: {name: u}}], resourceRules: [{verbs: ['*'], apiGroups: ['*'], resources: ['*'], namespaces: ['*']}]}]}}
---
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, metadata: {name: WHO, labels: {made-by: WHO}}, webhooks: [{name: a.example.org, sideEffects: None, admissionReviewVersions: [v1], failurePolicy: Ignore, clientConfig: {service: {name: web, namespace: WHO}}, namespaceSelector: {matchLabels: {none: none}}, rules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [pods]}]}]}
---
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: WHO, labels: {made-by: WHO}}, spec: {matchConstraints: {resourceRules: [{apiGroups: [apps], apiVersions: [v1], operations: [UPDATE], resources: [deployments]}]}, validations: [{expression: 'object.spec.replicas <= 5', message: too many}]}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: fish.WHO.example.org, labels: {made-by: WHO}}
spec:
  group: WHO.example.org
  scope: Cluster
  names: {plural: fish, kind: Fish}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {length: {type: integer}, river: {type: string, default: Rhine}}}}}}
