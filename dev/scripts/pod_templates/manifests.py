"""Composes the manifest of each application's pods from seeded choices of containers, probes, volumes and metadata."""

import random

from kube_protobuf import Json
from placeholders import Format, Scope, digest, placeholder, uid

APPLICATIONS = """
    accounts ads-bidder alerts analytics audit-log auth billing cart catalog chat checkout clickstream cms coupons crawler
    dashboard dispatch docs edge-cache email etl-loader exporter feature-flags feed fraud-check gateway geocoder graphql
    image-resize indexer inventory invoices ledger locale matchmaker media metering model-server notifier onboarding orders
    payments pdf-render pricing profiles quota ranking recommender refunds reports reviews risk search sessions shipping
    sms storefront support tax thumbnails tracking transcoder wallet webhooks
""".split()  # noqa: SIM905
REGISTRIES = ["registry.example.com/platform", "images.example.org/prod", "cr.eu-west-1.example.net/services"]
TEAMS = ["commerce", "data", "growth", "identity", "infra", "logistics", "ml", "mobile"]
# The kind and API version of an owner, its field manager, and the label that has its revision.
OWNERS = [("ReplicaSet", "apps/v1", "kube-controller-manager", "pod-template-hash")] * 5 + [
    ("DaemonSet", "apps/v1", "kube-controller-manager", "controller-revision-hash"),
    ("Job", "batch/v1", "kube-controller-manager", "batch.kubernetes.io/job-name"),
    ("WorkerPool", "workers.example.com/v1beta1", "worker-operator", "workers.example.com/revision"),
]
# The command, arguments and environment of each language's runtime. {app} and {port} are filled in.
RUNTIMES = [
    ([], ["--listen=:{port}", "--log-format=json", "--config=/etc/{app}/config.yaml"], {"GOMAXPROCS": "2"}),
    (["/usr/local/bin/{app}"], ["serve", "--bind=0.0.0.0:{port}", "--drain-timeout=25s"], {"RUST_LOG": "info,h2=warn"}),
    (["java"], ["-jar", "/opt/{app}/app.jar"], {"JAVA_TOOL_OPTIONS": "-XX:MaxRAMPercentage=75 -XX:+UseG1GC"}),
    (["node", "dist/server.js"], [], {"NODE_ENV": "production", "PORT": "{port}"}),
    (["gunicorn"], ["--workers=4", "--bind=:{port}", "{app}.wsgi:application"], {"PYTHONUNBUFFERED": "1"}),
    (["/bin/sh", "-c"], ["bundle exec rake assets:sync; exec puma -p {port} -t 4:16"], {"RAILS_ENV": "production"}),
    ([], [], {"ASPNETCORE_URLS": "http://+:{port}"}),
    ([], [], {}),
]
SETTINGS = {
    "DATABASE_HOST": "{app}-postgres.databases.svc.cluster.local",
    "REDIS_URL": "redis://{app}-cache:6379/0",
    "KAFKA_BROKERS": "kafka-0.kafka:9092,kafka-1.kafka:9092",
    "OTEL_EXPORTER_OTLP_ENDPOINT": "http://collector.observability:4317",
    "S3_BUCKET": "example-{app}-eu-west-1",
    "OIDC_ISSUER": "https://login.example.com/realms/internal",
    "QUEUE": "{app}.events.v2",
    "LOG_LEVEL": "warning",
    "TZ": "Europe/Dublin",
    "MAX_CONNECTIONS": "250",
}
# Settings that a shared Helm chart gives to many applications.
SETTING_GROUPS = [
    {"OTEL_LOGS_EXPORTER": "none", "OTEL_METRICS_EXPORTER": "otlp", "OTEL_TRACES_EXPORTER": "otlp"},
    {"HTTP_IDLE_TIMEOUT": "90s", "HTTP_READ_TIMEOUT": "30s", "HTTP_WRITE_TIMEOUT": "30s"},
]
DOWNWARD = {"POD_NAME": "metadata.name", "POD_NAMESPACE": "metadata.namespace", "POD_IP": "status.podIP"}
DOWNWARD_ENV: list[Json] = [
    {"name": name, "valueFrom": {"fieldRef": {"apiVersion": "v1", "fieldPath": path}}}
    for name, path in DOWNWARD.items()
]
SIDECARS = {
    "proxy": ["--upstream=127.0.0.1:{port}", "--concurrency=2", "--mtls=strict"],
    "log-shipper": ["--tail=/var/log/{app}/*.log", "--output=forward://logs.observability:24224"],
    "config-reloader": ["--watch-dir=/etc/{app}", "--webhook=http://localhost:{port}/-/reload"],
    "sql-proxy": ["--private-ip", "example-prod:europe-west1:{app}"],
}
INIT_CONTAINERS = {
    "migrate": ["migrate", "up", "--lock-timeout=60s"],
    "wait-for-db": ["sh", "-c", "until nc -z {app}-postgres 5432; do sleep 2; done"],
}
RESOURCES: list[Json] = [
    {},
    {"requests": {"cpu": "50m", "memory": "64Mi"}},
    {"requests": {"cpu": "100m", "memory": "256Mi"}, "limits": {"cpu": "500m", "memory": "256Mi"}},
    {"requests": {"cpu": "1", "memory": "2Gi"}, "limits": {"cpu": "2", "memory": "2Gi"}},
]
WORKLOAD_SUFFIX = placeholder(10, Format.WORKLOAD_SUFFIX, Scope.WORKLOAD)


class Application:
    """The choices of one application. Its name is the seed."""

    def __init__(self, name: str) -> None:
        self.name, self.random = name, random.Random(name)
        self.port = self.random.choice([3000, 8000, 8080, 8080, 8080, 8443])
        self.team, self.version = self.random.choice(TEAMS), self.new_version()
        self.namespace = f"{self.team}-{placeholder(4, Format.NAME, Scope.NAMESPACE)}"
        self.owner_kind, self.owner_api, self.manager, self.revision_label = self.random.choice(OWNERS)
        self.owner = f"{name}-{WORKLOAD_SUFFIX}"
        self.pod_name = f"{self.owner}-{placeholder(5, Format.POD_SUFFIX, Scope.POD)}"
        # The digest of each image that the manifest uses.
        self.image_ids: dict[str, str] = {}
        metadata = self.metadata()
        self.manifest = {"metadata": metadata, "spec": self.spec(metadata["labels"])}

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def new_version(self) -> str:
        return f"{self.random.randrange(4)}.{self.random.randrange(40)}.{self.random.randrange(12)}"

    def expand(self, text: str) -> str:
        return text.format(app=self.name, port=self.port)

    def metadata(self) -> Json:
        labels = {"app": self.name}
        if self.chance(0.4):
            common = {"name": self.name, "part-of": self.team, "version": self.version, "managed-by": "Helm"}
            labels = {f"app.kubernetes.io/{key}": value for key, value in common.items()}
        if self.chance(0.3):
            labels["example.com/cost-center"] = str(self.random.randrange(1000, 9999))
        labels[self.revision_label] = self.owner if self.owner_kind == "Job" else WORKLOAD_SUFFIX
        owner = {"apiVersion": self.owner_api, "kind": self.owner_kind, "name": self.owner, "uid": uid(Scope.WORKLOAD)}
        owner_flags = {"controller": True, "blockOwnerDeletion": True}
        metadata: Json = {"generateName": f"{self.owner}-", "labels": labels, "ownerReferences": [owner | owner_flags]}
        for probability, annotations in [
            (0.3, {"prometheus.io/scrape": "true", "prometheus.io/port": str(self.port)}),
            (0.1, {"checksum/config": digest(Scope.WORKLOAD, 1)}),
            (0.15, {"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"}),
            (0.15, {"example.com/runbook": f"https://wiki.example.com/{self.team}/{self.name}/on-call"}),
        ]:
            if self.chance(probability):
                metadata.setdefault("annotations", {}).update(annotations)
        return metadata

    def container(self, name: str, image: str, image_id: str, command: list[str], args: list[str]) -> Json:
        self.image_ids[image] = image_id
        container: Json = {
            "name": name,
            "image": image,
            "resources": self.random.choice(RESOURCES),
            "imagePullPolicy": "Always" if self.chance(0.1) else "IfNotPresent",
            "terminationMessagePath": "/dev/termination-log",
            "terminationMessagePolicy": "File",
        }
        lists = {"command": command, "args": args}
        return container | {key: [self.expand(item) for item in items] for key, items in lists.items() if items}

    def shared_container(self, catalog: dict[str, list[str]]) -> Json:
        """A sidecar or init container, whose image is the same in every application."""
        name = self.random.choice(list(catalog))
        image_id = random.Random(name).randbytes(32).hex()
        return self.container(name, f"{REGISTRIES[0]}/{name}:v1.{len(name)}.0", image_id, [], catalog[name])

    def env(self, of_runtime: dict[str, str]) -> list[Json]:
        settings = of_runtime | dict(sorted(self.random.sample(list(SETTINGS.items()), self.random.randrange(5))))
        env: list[Json] = [{"name": name, "value": self.expand(value)} for name, value in settings.items()]
        for group in SETTING_GROUPS:
            if self.chance(0.4):
                env += [{"name": name, "value": value} for name, value in group.items()]
        if self.chance(0.6):
            env += DOWNWARD_ENV
        if self.chance(0.25):
            key = self.random.choice(["password", "api_token", "signing_key"])
            env.append(
                {"name": key.upper(), "valueFrom": {"secretKeyRef": {"name": f"{self.name}-credentials", "key": key}}}
            )
        return env

    def probe(self, path: str) -> Json:
        http: Json = {"httpGet": {"path": path, "port": self.random.choice([self.port, "main"]), "scheme": "HTTP"}}
        command = ["/bin/healthcheck", f"--addr=localhost:{self.port}"]
        others: list[Json] = [{"tcpSocket": {"port": self.port}}, {"exec": {"command": command}}]
        return self.random.choice([http] * 6 + others) | {
            "timeoutSeconds": 1,
            "periodSeconds": self.random.choice([10, 10, 30]),
            "successThreshold": 1,
            "failureThreshold": 3,
        }

    def main_container(self) -> Json:
        command, args, env = self.random.choice(RUNTIMES)
        image = f"{self.random.choice(REGISTRIES)}/{self.name}:{self.version}"
        container = self.container(self.name, image, self.random.randbytes(32).hex(), command, args)
        if variables := self.env(env):
            container["env"] = variables
        if self.chance(0.2):
            container["envFrom"] = [{"configMapRef": {"name": f"{self.name}-env"}}]
        if self.owner_kind != "Job":
            container["ports"] = [{"name": "main", "containerPort": self.port, "protocol": "TCP"}]
            if self.chance(0.5):
                container["ports"].append({"name": "metrics", "containerPort": 9102, "protocol": "TCP"})
            for probability, kind, path in (
                (0.9, "readiness", "/readyz"),
                (0.8, "liveness", "/healthz"),
                (0.1, "startup", "/status"),
            ):
                if self.chance(probability):
                    container[f"{kind}Probe"] = self.probe(path)
        if self.chance(0.35):
            container["securityContext"] = {
                "allowPrivilegeEscalation": False,
                "capabilities": {"drop": ["ALL"]},
                "readOnlyRootFilesystem": True,
            }
        if self.chance(0.15):
            container["lifecycle"] = {"preStop": {"exec": {"command": ["sleep", "10"]}}}
        return container

    def volumes(self) -> list[tuple[str, str, Json]]:
        """The name, mount path and source of each volume."""
        choices: list[tuple[str, str, Json]] = [
            ("config", f"/etc/{self.name}", {"configMap": {"name": f"{self.name}-config", "defaultMode": 420}}),
            ("tls", "/run/certs", {"secret": {"secretName": f"{self.name}-tls", "defaultMode": 256}}),
            ("scratch", "/tmp", {"emptyDir": {}}),
            ("data", f"/var/lib/{self.name}", {"persistentVolumeClaim": {"claimName": f"{self.name}-shared"}}),
            ("host-logs", "/host/log", {"hostPath": {"path": "/var/log", "type": "Directory"}}),
        ]
        return self.random.sample(choices, self.random.choice([0, 0, 1, 1, 2]))

    def spec(self, labels: dict[str, str]) -> Json:
        main = self.main_container()
        spec: Json = {
            "containers": [main],
            "dnsPolicy": "ClusterFirst",
            "enableServiceLinks": True,
            "restartPolicy": "Never" if self.owner_kind == "Job" else "Always",
            "schedulerName": "default-scheduler",
            "securityContext": {},
            "terminationGracePeriodSeconds": self.random.choice([30, 30, 60]),
        }
        for name, path, source in self.volumes():
            spec.setdefault("volumes", []).append({"name": name} | source)
            main.setdefault("volumeMounts", []).append({"name": name, "mountPath": path})
        if self.chance(0.35):
            shared = {"volumeMounts": list(main["volumeMounts"])} if "volumeMounts" in main else {}
            spec["containers"].append(self.shared_container(SIDECARS) | {"env": DOWNWARD_ENV} | shared)
        if self.chance(0.15):
            spec["initContainers"] = [self.shared_container(INIT_CONTAINERS)]
        selector = {"matchLabels": dict(list(labels.items())[:1])}
        spread = {"maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone", "whenUnsatisfiable": "ScheduleAnyway"}
        apart = {"weight": 100, "podAffinityTerm": {"labelSelector": selector, "topologyKey": "kubernetes.io/hostname"}}
        options: list[tuple[float, Json]] = [
            (0.5, {"serviceAccountName": self.name, "serviceAccount": self.name}),
            (0.15, {"automountServiceAccountToken": False}),
            (
                0.3,
                {
                    "securityContext": {
                        "runAsNonRoot": True,
                        "runAsUser": 65532,
                        "seccompProfile": {"type": "RuntimeDefault"},
                    }
                },
            ),
            (0.3, {"nodeSelector": {"kubernetes.io/os": "linux", "example.com/node-pool": self.team}}),
            (0.2, {"imagePullSecrets": [{"name": "registry-pull"}]}),
            (
                0.2,
                {
                    "tolerations": [
                        {"key": "dedicated", "operator": "Equal", "value": self.team, "effect": "NoSchedule"}
                    ]
                },
            ),
            (0.15, {"priorityClassName": "business-critical"}),
            (0.15, {"topologySpreadConstraints": [spread | {"labelSelector": selector}]}),
            (0.15, {"affinity": {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [apart]}}}),
        ]
        for probability, fields in options:
            if self.chance(probability):
                spec |= fields
        return spec
