# README.md: the three steps, pasted into one shell.
boot 1
on 1 "export TMPDIR=\$PWD
$(manual ../README.md 'fairlead chaos run')"'
[ "$(kubectl --kubeconfig kubeconfig get node node-0 --no-headers | xargs | cut -d" " -f2)" = Ready ]
kubectl --kubeconfig kubeconfig create configmap greeting
etcdctl --endpoints $STORE get --keys-only /registry/configmaps/default/greeting | grep greeting
kill ${pid[@]}
wait ${pid[4]}
wait' &>readme.log
