# The server loses power during writes and the start of a pod. Every acknowledged object and every pod comes back.
cluster
step 'a power cut'
: >acknowledged
for index in $(seq 1000); do
    kubectl create configmap "c$index" --request-timeout=20s -o name >>acknowledged 2>writer.log || break
done &
writer=$!
eventually grep -x configmap/c40 acknowledged
pod interrupted n1
eventually prints n1 field pod/interrupted '{.spec.nodeName}'
kill -KILL "${qemu[1]}"
await_power_off 1
wait $writer
boot 1
eventually pods_are_connected
eventually inside interrupted true
kubectl get configmaps -o name >stored
! grep -vxFf stored acknowledged || fail 'acknowledged objects are lost'
step "$(wc -l <acknowledged) acknowledged objects are there"
