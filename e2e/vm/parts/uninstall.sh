# docs/install.md: `uninstall` stops the units, and removes the pods and the files of a root directory that only the unit has named.
cluster
boot 2
eventually on 2 'systemctl -q is-active fairlead-agent'
step 'an agent that moves to another root directory'
on 2 "sed -i '/^FAIRLEAD_ARGS=/s,\$, --kubelet-arg=root-dir=/srv/node,' /etc/fairlead/agent.env
    timeout $PATIENCE systemctl stop fairlead-agent fairlead-pods; fairlead reset
    timeout $PATIENCE systemctl start fairlead-agent" >uninstall.log
pod last n2 'command: [busybox, sleep, inf]' 'hostNetwork: true'
eventually is_ready pod/last

step 'uninstalling under systemd'
on 2 'mkdir /srv/node/photos; ! fairlead uninstall --yes' &>>uninstall.log
grep -q 'also holds photos' uninstall.log
on 2 'systemctl -q is-active fairlead-agent; mv /srv/node/photos /var/lib/kubelet'
on 2 "timeout $PATIENCE $(manual install.md 'fairlead uninstall')" >>uninstall.log
prints 'disabled inactive inactive' on 2 'systemctl is-enabled fairlead-agent || systemctl is-active fairlead-agent fairlead-pods || true'
eventually prints '' on 2 'ps -eo comm= | sed -n "/fairlead\|busybox/p"; sed -n "\,/srv/node/,p" /proc/mounts
    ip -o link | sed -n "/fairlead\|link-netns/p"; nft list tables'
on 2 'for path in /srv/node /var/lib/kubelet/runtime /var/lib/fairlead/agent; do test ! -e $path; done
    test -d /var/lib/kubelet/photos; test -s /etc/fairlead/agent.env'
