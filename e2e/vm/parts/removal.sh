# Removing the package leaves no pod, mount, interface or rule, and keeps the data.
cluster
step 'the removal of the package'
on 1 "timeout $PATIENCE dpkg --remove fairlead" >removal.log
eventually prints '' on 1 'ps -eo comm= | sed -n "/fairlead\|busybox/p"; sed -n "\,/var/lib/kubelet/,p" /proc/mounts
    ip -o link | sed -n "/fairlead\|link-netns/p"; nft list tables'
on 1 'test -s /var/lib/fairlead/server/cluster.json'
