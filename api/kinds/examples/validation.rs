//! How long a typical pod takes: to validate, and all that is done to it on the way. Prints times; run it with `--release`.
//!
//! Times are the thread's own, so that others on the machine do not count.

use fairlead_api::body::{self, Form};
use fairlead_api::gvk::GroupResource;
use fairlead_api::json::Unknown;
use fairlead_api::time::Instant;
use fairlead_api::user::User;
use fairlead_kinds::{Context, Part, strategy};

const POD: &str = r#"
apiVersion: v1
kind: Pod
metadata:
  name: web-7d4b9c6f5d-x2v9k
  generateName: web-7d4b9c6f5d-
  namespace: production
  uid: 0c2b5a55-7c0e-4e57-9a0c-5a1d2f3e4b5c
  resourceVersion: "123456"
  creationTimestamp: "2023-11-14T22:00:00Z"
  labels: {app.kubernetes.io/name: web, app.kubernetes.io/instance: production, pod-template-hash: 7d4b9c6f5d, tier: frontend}
  annotations: {prometheus.io/scrape: "true", prometheus.io/port: "9090", checksum/config: 8f14e45fceea167a5a36dedd4bea2543}
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: web-7d4b9c6f5d, uid: 1c2b5a55-7c0e-4e57-9a0c-5a1d2f3e4b5c, controller: true, blockOwnerDeletion: true}]
spec:
  nodeName: node-17
  serviceAccountName: web
  priority: 0
  preemptionPolicy: PreemptLowerPriority
  terminationGracePeriodSeconds: 60
  nodeSelector: {kubernetes.io/os: linux}
  tolerations:
  - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 300}
  - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 300}
  topologySpreadConstraints:
  - {maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {app.kubernetes.io/name: web}}}
  containers:
  - name: web
    image: registry.example.com/production/web:1.42.0
    args: [--config=/etc/web/config.yaml, --listen=:8080, --log-level=info]
    ports: [{name: http, containerPort: 8080}, {name: metrics, containerPort: 9090}]
    env:
    - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
    - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
    - {name: DATABASE_URL, valueFrom: {secretKeyRef: {name: database, key: url}}}
    - {name: CACHE_URL, value: redis://cache.production.svc:6379}
    - {name: GOMEMLIMIT, valueFrom: {resourceFieldRef: {resource: limits.memory}}}
    envFrom: [{configMapRef: {name: web-env}}]
    resources: {requests: {cpu: 250m, memory: 512Mi}, limits: {memory: 1Gi}}
    livenessProbe: {httpGet: {path: /healthz, port: http}, initialDelaySeconds: 10}
    readinessProbe: {httpGet: {path: /readyz, port: http}}
    securityContext: {runAsNonRoot: true, allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
    volumeMounts:
    - {name: config, mountPath: /etc/web, readOnly: true}
    - {name: tmp, mountPath: /tmp}
    - {name: kube-api-access-x2v9k, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
  - name: proxy
    image: registry.example.com/mesh/proxy:1.20.3
    args: [proxy, sidecar, --domain, production.svc.cluster.local]
    ports: [{name: proxy, containerPort: 15090}]
    resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {cpu: "2", memory: 1Gi}}
    readinessProbe: {httpGet: {path: /healthz/ready, port: 15021}, periodSeconds: 15}
    volumeMounts:
    - {name: kube-api-access-x2v9k, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
  volumes:
  - {name: config, configMap: {name: web}}
  - {name: tmp, emptyDir: {}}
  - name: kube-api-access-x2v9k
    projected:
      sources:
      - {serviceAccountToken: {expirationSeconds: 3607, path: token}}
      - {configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}}
      - {downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}}
status:
  phase: Running
  qosClass: Burstable
  hostIP: 10.1.0.17
  hostIPs: [{ip: 10.1.0.17}]
  podIP: 10.2.17.5
  podIPs: [{ip: 10.2.17.5}]
  startTime: "2023-11-14T22:00:00Z"
  conditions:
  - {type: PodReadyToStartContainers, status: "True", lastTransitionTime: "2023-11-14T22:00:03Z"}
  - {type: Initialized, status: "True", lastTransitionTime: "2023-11-14T22:00:00Z"}
  - {type: Ready, status: "True", lastTransitionTime: "2023-11-14T22:00:20Z"}
  - {type: ContainersReady, status: "True", lastTransitionTime: "2023-11-14T22:00:20Z"}
  - {type: PodScheduled, status: "True", lastTransitionTime: "2023-11-14T22:00:00Z"}
  containerStatuses:
  - {name: web, image: "registry.example.com/production/web:1.42.0", imageID: "sha256:1", ready: true, started: true, state: {running: {startedAt: "2023-11-14T22:00:03Z"}}}
  - {name: proxy, image: "registry.example.com/mesh/proxy:1.20.3", imageID: "sha256:2", ready: true, started: true, state: {running: {startedAt: "2023-11-14T22:00:03Z"}}}
"#;

/// Nanoseconds that this thread has run.
fn ran() -> f64 {
    std::thread::yield_now();
    let spent = std::fs::read_to_string("/proc/thread-self/schedstat").expect("Linux tells what a thread has spent");
    spent.split(' ').next().and_then(|nanos| nanos.parse().ok()).expect("it begins with a number")
}

fn time(what: &str, mut run: impl FnMut()) {
    const RUNS: u32 = 200;
    let once = || {
        let begin = ran();
        (0..RUNS).for_each(|_| run());
        (ran() - begin) / f64::from(RUNS) / 1e3
    };
    let best = std::iter::repeat_with(once).take(20).fold(f64::MAX, f64::min);
    println!("{best:7.1} µs {what}");
}

fn main() {
    let mut pod = body::decode(POD.as_bytes(), Form::Yaml, None, Unknown::Report).expect("it is a pod").object;
    let (pods, user) = (strategy(&GroupResource::of("", "pods")), User::default());
    pods.default(&mut pod);
    let json = body::encode(&pod, Form::Json).expect("a pod has JSON");
    let context = |part| Context { part, now: Instant { seconds: 1_700_000_000, nanos: 0 }, user: &user };
    let (main, status) = (context(Part::Main), context(Part::Status));
    println!("a pod of {} bytes, {} complaints", json.len(), pods.validate(&main, &pod).len());
    time("decode", || drop(body::decode(&json, Form::Json, None, Unknown::Ignore)));
    time("default, with nothing to do", || pods.default(&mut pod));
    time("validate", || drop(pods.validate(&main, &pod)));
    time("validate a change of its status", || drop(pods.validate_update(&status, &pod, &pod)));
    time("warn", || drop(pods.warnings(&pod, None)));
    time("print its row", || drop(pods.cells(&pod)));
}
