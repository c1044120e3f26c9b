# docs/helm.md explains these values. None of them founds a cluster: that takes the command `etcd pod found`.

# 1, 3, 5 or 7.
members: 3

# The image named `etcd` of a release, in your registry. Repository and tag are required.
image:
  repository: ""
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# The name, the domain and tls.enabled are part of the members' URLs, and cannot be changed later.
fullnameOverride: ""
clusterDomain: cluster.local

tls:
  enabled: true
  # A Secret with ca.crt, tls.crt and tls.key.
  existingSecret: ""
  # The common name of that certificate. The peer port accepts no other, so a client's certificate cannot act as a member.
  commonName: fairlead-member
  # Whether clients need a certificate from the CA.
  clientCertAuth: true

auth:
  enabled: true
  # A Secret with the password of the user root.
  existingSecret: ""
  passwordKey: password

# Kubernetes does not let these change after the installation.
persistence:
  size: 8Gi
  # Empty for the default class.
  storageClass: ""

archive:
  # Either s3://BUCKET/PREFIX, or a claim that all pods can mount.
  url: ""
  existingClaim: ""
  # A Secret whose keys are AWS_* variables.
  credentialsSecret: ""
  # A Secret whose key archive.pub has public age keys. The archive is encrypted to them.
  keySecret: ""

# Further files, such as JWT keys. `jwt: {secret: NAME}` or `jwt: {configMap: NAME}` mounts its keys in /etc/fairlead/files/jwt.
files: {}

# Further flags of the members, without the dashes, such as `quota-backend-bytes: 4GiB`.
settings: {}

# The last two need the CRDs of the Prometheus operator.
monitoring:
  # The annotations prometheus.io/* on the pods.
  scrapeAnnotations: true
  # Labels by which your Prometheus selects the next two.
  labels: {}
  podMonitor: false
  prometheusRule: false

# Whether each member must have a node of its own (required), or may share one (preferred). Zones are always preferred.
spreading: required

# Closes the peer port and the status port to other pods.
networkPolicy: true

service:
  type: ClusterIP
  annotations: {}

serviceAccount:
  annotations: {}

resources:
  requests: {cpu: 100m, memory: 512Mi}

# It counts only once a member has started.
livenessProbe:
  periodSeconds: 10
  failureThreshold: 6

podSecurityContext:
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532

podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
