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

step "the member follows a rotation of the hub's ServiceAccount key"
on 2 'fairlead certificate rotate-service-account-key' >>commands.log
eventually on 2 "kubectl get lease -n fairlead-member-east federation-member -o yaml | grep token-key-confirmed"
on 2 'fairlead certificate rotate-service-account-key --finish --force; sleep 20; kubectl scale deployment web --replicas=3' >>commands.log
eventually prints 1 "kubectl get deployment web -o jsonpath='{.status.readyReplicas}'" 3
! grep -F 'the credentials are rejected' n3.log || fail 'the member has used its old token'
