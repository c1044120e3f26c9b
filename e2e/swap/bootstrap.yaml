# The kubeconfig with which the real node requests its certificate.
apiVersion: v1
kind: Config
current-context: join
clusters: [{name: join, cluster: {server: '$SERVER', certificate-authority: $DIRECTORY/kubernetes/pki/ca.crt}}]
users: [{name: join, user: {token: $TOKEN}}]
contexts: [{name: join, context: {cluster: join, user: join}}]
