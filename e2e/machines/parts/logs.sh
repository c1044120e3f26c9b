# docs/cluster/logs.md: numbered lines reach a search server exactly once, and `fairlead logs` reads deleted pods. n3 runs containerd.
#
# Each node has a pod that runs to the end and one that crashes once. A run prints a quarter of its lines at each gate.
readonly RUNS=9 QUARTER=$(((LOG_LINES + 35) / 36))
readonly rotation=(--nodeagent-arg=--container-log-max-{size=1,files=2})
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=search -keyout search.key -out ca.crt \
    -addext subjectAltName=DNS:search.default.svc 2>/dev/null
start_search() {
    if [ -n "$OPENSEARCH" ]; then
        "$TESTS/opensearch.sh" "$OPENSEARCH" "$PWD/opensearch" 0.0.0.0 9200 &>>search.log &
    else
        "$TESTS/search.py" serve &>>search.log &
    fi
    search=$!
    disown
}
has_more_than() { [ "$("$TESTS/search.py" count)" -gt "$1" ]; }
status_has() { kubectl get logdestination search -o jsonpath="$1" | tee /dev/stderr | grep -q -- "$2"; }
kill_agent() { on "$1" "kill -KILL $(component "$1" nodeagent)"; }

step 'three nodes'
start_search
first_server "${rotation[@]}"
export KUBECONFIG=$PWD/n1/var/lib/fairlead/server/admin.kubeconfig
TOKEN=$(on 1 "$(manual cluster/setup.md agent-token)")
start_node 2 "$(manual cluster/setup.md 'fairlead agent')" "${rotation[@]}"
mkdir cni gates
echo '{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "loopback"}]}' >cni/pods.conflist
cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "localhost:1/pause:1"
  restrict_oom_score_adj = true
  disable_apparmor = true
  cni = {conf_dir = "$PWD/cni", bin_dir = "/usr/lib/cni"}
END
pack_image image localhost:1/pause:1 '{"Cmd":["/bin/busybox","sleep","9999"]}' pause.tar
on 3 'containerd --config containerd.toml &>containerd.log &'
for archive in web.tar pause.tar; do eventually on 3 "ctr --namespace k8s.io image import $archive"; done
start 3 "$(manual cluster/setup.md 'fairlead agent')" "${rotation[@]}" --disable=network \
    --nodeagent-arg={--runtime=cri,--cgroup-root="/$CGROUP-n3",--eviction-hard='memory.available<1Mi'}
# n3 has no Service proxy, so the server itself takes the Service's address.
ip address add 10.43.0.92/32 dev lo
eventually prints 1 "$READY_NODES" 'n1 n2 n3'

step 'a destination'
kubectl create namespace tenant >/dev/null
export URL=https://search.default.svc:9200 PASSWORD=wrong
[ -z "$OPENSEARCH" ] || URL=${URL/https/http}
kubectl create -f - >/dev/null <<END
---
{apiVersion: v1, kind: Service, metadata: {name: search}, spec: {clusterIP: 10.43.0.92, ports: [{port: 9200}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: search, labels: {kubernetes.io/service-name: search}},
  addressType: IPv4, ports: [{name: '', port: 9200}], endpoints: [{addresses: [10.0.0.254]}]}
END
on 1 "$(manual cluster/logs.md 'kind: LogDestination')" >/dev/null
# The real server has no security plugin.
[ -n "$OPENSEARCH" ] || eventually status_has '{.status.conditions[0].message}' '401 Unauthorized'
kubectl -n fairlead-logs patch secret search -p '{"stringData": {"password": "right"}}' >/dev/null
as_node='kubectl --as system:node:n2 --as-group system:nodes -n fairlead-logs'
eventually $as_node get secret search
rejects 1 "$as_node get secret other" Forbidden
rejects 1 "$as_node get secrets" Forbidden

step 'pods'
fairlead logs -l app=counter --grep '00$' --follow >followed 2>follow.log &
# written NODE FILES TEXT: a command that waits until containerd has written a line. A busy containerd 1.6 discards what is still in
# the pipes of a container that exits. The embedded runtime gets no such help.
written() { [ "$1" != n3 ] || echo "until grep -qs '$3' /pods/default_$2; do sleep 0.2; done;"; }
readonly PODS='{name: pods, hostPath: {path: /var/log/pods}}' MOUNT='{name: pods, mountPath: /pods, readOnly: true}'
# pod NAME NODE SCRIPT LAST_ATTEMPT
pod() {
    cat <<END
---
apiVersion: v1
kind: Pod
metadata: {name: $1-$2, labels: {app: counter, app.kubernetes.io/name: counter}}
spec:
  nodeName: $2
  hostNetwork: true
  restartPolicy: OnFailure
  terminationGracePeriodSeconds: 1
  volumes: [{name: gates, hostPath: {path: $PWD/gates}}, $PODS]
  containers:
  - name: counter
    image: $IMAGE
    volumeMounts: [{name: gates, mountPath: /gates}, $MOUNT]
    command: [busybox, sh, -c]
    args:
    - |
      print() { for i in 0 1 2 3; do until [ -e /gates/\$i ]; do sleep 0.2; done; seq \$((i * $QUARTER + 1)) \$((i * $QUARTER + $QUARTER)); done; }
      $3
      print; $(written "$2" "$1*/counter/$4.log*" " $((4 * QUARTER))\$") touch /gates/done-$1-$2; sleep 9999
END
}
job() {
    cat <<END
---
apiVersion: batch/v1
kind: Job
metadata: {name: $1}
spec:
  template:
    spec:
      nodeName: $2
      hostNetwork: true
      restartPolicy: Never
      volumes: [$PODS]
      containers:
      - name: odd
        volumeMounts: [$MOUNT]
        image: $IMAGE
        command: [busybox, sh, -c]
        args:
        - |
          printf 'bad \377\n'; for n in 40000 3000000; do head -c \$n /dev/zero | tr '\0' x; echo; done
          printf '{"a":1}\n{"a":{"b":1}}\nthe end'
          $(written "$2" "$1*/odd/*" '"b"')
END
}
{
    for node in n1 n2 n3; do
        pod steady $node '' 0
        crash="seq $((4 * QUARTER)); $(written $node 'crashing*/counter/*' " $((4 * QUARTER))\$") exit 1"
        pod crashing $node "if mkdir /gates/crashed-$node 2>/dev/null; then $crash; fi" 1
    done
    job backup n2
    job other n3
} | kubectl create -f - >/dev/null
eventually kubectl -n tenant get serviceaccount default
for node in n2 n3; do
    pod ticker $node 'while sleep 1; do [ -e /gates/removed ] && echo after || echo before; done' 0 | sed s/counter/ticker/g
done | kubectl -n tenant create -f - >/dev/null
touch gates/0
eventually has_more_than $((3 * QUARTER))

step "running pods' log directories are removed"
tickers_printed() { for node in n2 n3; do eventually prints 1 "fairlead logs -n tenant ticker-$node --tail 1 -o raw" "$1"; done; }
tickers_printed before
rm -r n[23]/var/log/pods/tenant_*
touch gates/removed

# has_rotated MACHINE NUMBER: the steady pod has an empty file, and one rotated file, with this line.
has_rotated() {
    local files=("n$1"/var/log/pods/default_steady*/counter/*)
    [ ${#files[@]} = 2 ] && [ ! -s "${files[0]}" ] && grep -q " $2\$" "${files[1]}"
}
for gate in 1 2; do
    step 'rotation; the agents and the server are killed with requests in flight'
    for machine in 1 2 3; do eventually has_rotated $machine $((gate * QUARTER)); done
    eventually has_more_than 0
    before=$("$TESTS/search.py" count)
    touch stall gates/$gate
    eventually has_more_than $((before + QUARTER / 2))
    for machine in 1 2 3; do kill_agent $machine; done
    kill -KILL $search
    rm stall
    [ $gate = 2 ] || start_search
done

step 'the pods are deleted while the server is down'
tickers_printed after
kubectl delete namespace tenant --wait=false >/dev/null
kubectl wait --for=condition=Complete jobs --all --timeout=${PATIENCE}s >/dev/null
touch gates/3
eventually ls gates/done-{steady,crashing}-n{1,2,3}
kubectl delete jobs,pods --all --timeout=${PATIENCE}s >/dev/null
eventually prints 1 'find n?/var/log/pods -type f' ''
start_search
for ninth in $(seq $RUNS); do eventually has_more_than $((ninth * 4 * QUARTER)); done

step 'fairlead logs'
has_followed() { [ "$(wc -l <followed) $(sort -u followed | wc -l)" = "$1 $1" ]; }
eventually has_followed $((RUNS * (4 * QUARTER / 100)))
fairlead logs -l app=counter --grep '00$' >queried
cut -d' ' -f1 queried | sort -c
cmp <(sort queried) <(sort followed)
kubectl create role reader --verb=get --resource=pods/log >/dev/null
kubectl create rolebinding reader --role=reader --serviceaccount=default:default >/dev/null
cp "$KUBECONFIG" reader
kubectl --kubeconfig reader config set-credentials reader --token "$(kubectl create token default)" >/dev/null
kubectl --kubeconfig reader config set-context --current --user reader >/dev/null
readonly last_line='fairlead logs --kubeconfig reader job/backup --since 1d --tail 1 -o raw'
eventually prints 1 "$last_line" 'the end'
rejects 1 "$last_line -n kube-system" forbidden
on 1 "$(manual cluster/logs.md 'fairlead logs job' | grep -v -- --follow)" &>/dev/null

step 'a node restarts'
power_off 2
boot 2
rejects 1 "$last_line" 'warning: node n2'
start_node 2 "$(manual cluster/setup.md 'fairlead agent')"
eventually prints 1 "$last_line" 'the end'

step "a deleted namespace's logs can be read until its name is used again"
eventually prints 1 'kubectl get namespace tenant --ignore-not-found' ''
tickers_printed after
kubectl create namespace tenant >/dev/null
prints 1 'fairlead logs -n tenant 2>&1' 'No matching lines are retained in the namespace tenant.'
kubectl get --raw '/api/v1/namespaces/tenant/pods/*/log?retained=true&node=n3&namespaceCreated=0' >recreated
prints 1 "grep -o 'ticker\|caughtUp' recreated" caughtUp

step 'the documents, the status and the metrics'
has_nothing_pending() { kubectl get --raw "/api/v1/nodes/$1/proxy/metrics" | grep -x 'fairlead_logs_pending_lines{destination="search"} 0'; }
for node in n1 n2 n3; do eventually has_nothing_pending $node; done
"$TESTS/search.py" check $RUNS $((4 * QUARTER))
eventually status_has '{.status.conditions[0].status} {.status.droppedLinesTotal}' '^True 0$'
kubectl get logdestinations
kubectl delete logdestination search >/dev/null
eventually on 1 "! $as_node get secret search"

step 'a query warns that the disk of containerd is full'
kubectl delete pods --field-selector spec.nodeName=n3 --all-namespaces >/dev/null
on 3 'mount -t tmpfs -o X-mount.mkdir,size=64k small /var/log/pods'
kubectl run flood --image="$IMAGE" --overrides='{"spec": {"nodeName": "n3", "hostNetwork": true}}' \
    --command -- busybox sh -c 'seq 20000; exec sleep 9999' >/dev/null
warns_of_full_disk() { [[ $(fairlead logs pod/flood 2>&1) == *"the runtime's disk was full"* ]]; }
eventually warns_of_full_disk
