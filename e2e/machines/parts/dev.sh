# docs/cluster/local-cluster.md: the apiserver of `fairlead dev` reaches a webhook behind a Service, on the second node.
build_image
boot 1
profile[1]="export KUBECONFIG=$PWD/dev.kubeconfig"
start 1 'exec fairlead dev --runtime=containers --nodes=2 --image-archive=web.tar --data-dir=/var/lib/dev --kubeconfig=$KUBECONFIG'
logs 1 'export KUBECONFIG'

step 'the proxy to a pod and to a Service'
on 1 "kubectl run hook --image=\$IMAGE --overrides='{\"spec\": {\"nodeName\": \"node-1\"}}'
    kubectl expose pod hook --port=443; kubectl expose pod hook --port=80 --name=page" >/dev/null
for target in pods/hook:80 services/page:80; do
    eventually prints 1 "kubectl get --raw /api/v1/namespaces/default/$target/proxy/" hook
done

step "a webhook in the pod's network namespace"
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout hook.key -out hook.crt -subj /CN=hook \
    -addext subjectAltName=DNS:hook.default.svc 2>/dev/null
cat >hook.py <<'END'
import http.server, json, ssl

class Deny(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        review["response"] = {"uid": review.pop("request")["uid"], "allowed": False, "status": {"message": "no Secrets here"}}
        body = json.dumps(review).encode()
        self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))

context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("hook.crt", "hook.key")
server = http.server.socketserver.TCPServer(("", 443), Deny)
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
END
pod=$(grep -lsa '^busybox.httpd' /proc/[0-9]*/cmdline | cut -d/ -f3 | sort -n | head -n 1 || true)
nsenter --target "$pod" --net python3 hook.py 2>hook.log &
on 1 'kubectl apply -f -' >/dev/null <<END
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: hook}
webhooks:
- name: hook.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  rules: [{apiGroups: [''], apiVersions: [v1], resources: [secrets], operations: [CREATE]}]
  clientConfig: {caBundle: $(base64 -w0 hook.crt), service: {namespace: default, name: hook}}
END
eventually on 1 '{ kubectl create secret generic a --dry-run=server 2>&1 || true; } | tee /dev/stderr | grep "no Secrets here"'

step "controllers have their own identities, and nodes a server's settings"
on 1 'kubectl create deployment web --image=$IMAGE' >/dev/null
eventually on 1 'kubectl get serviceaccount -n kube-system deployment-controller'
on 1 "kubectl get --raw /api/v1/nodes/node-0/proxy/configz | grep '\"kubeAPIQPS\":50'" >/dev/null
stop 1
