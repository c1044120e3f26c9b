# docs/cluster/images.md, and ../node/features.sh on our node agent.
. "$TESTS/../node/machines.sh"
TOKEN=$(on 1 "$(manual cluster/setup.md agent-token)")
start_agent() {
    start_node 2 "$(manual cluster/setup.md 'fairlead agent')" --nodeagent-arg=--shutdown-grace-period{=60s,-critical-pods=20s}
    logs 2 'the agent is ready'
}
restart_agent() { stop 2; start_agent; }

step 'fairlead image'
rejects 2 'fairlead image ls' 'cannot reach the node agent'
start_agent
rejects 2 'head -c 100000 features.tar | fairlead image import -' 'failed to read the archive'
prints 2 'gzip -1 <features.tar | fairlead image import -' "Imported $FEATURES_IMAGE"
prints 2 'fairlead image ls -q' "$FEATURES_IMAGE $IMAGE"
rejects 2 "fairlead image rm absent $IMAGE" 'there is no such image'
on 2 'fairlead image rm $(fairlead image ls | awk "NR == 2 { print \$2 }")' >/dev/null
prints 2 'fairlead image ls -q' ''
prints 2 'fairlead image import features.tar' "Imported $FEATURES_IMAGE"
check_node restart_agent
