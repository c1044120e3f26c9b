# docs/cluster/federation.md: a hub on n2, and the server on n1 as its member. No command is repeated: the hub has said that it is ready.
first_server
on 1 'cp $KUBECONFIG east.kubeconfig'
profile[2]=${profile[1]}

step 'a hub invites a member'
start 2 "$(manual cluster/federation.md 'federation hub')"
logs 2 'the server is ready'
on 2 "$(manual cluster/federation.md 'federation token')"
start 3 "$(manual cluster/federation.md 'federation join')"

step 'a Deployment on the hub runs in the member'
on 2 "$(manual cluster/federation.md 'create deployment' | sed "s,nginx,$IMAGE,; s/replicas 9/replicas 2/; s/rollout status/& --timeout=${PATIENCE}s/; /power/d")" >commands.log
prints 1 "kubectl get deployment web -o jsonpath='{.status.readyReplicas}'" 2
