# docs/upgrading.md: the package replaces the last release's program under running pods. It must be the first part with a cluster.
[ ! -e "$KUBECONFIG" ] || fail 'another part has already created the cluster'
boot 1 2
for machine in 1 2; do on $machine 'cat >/usr/bin/fairlead.new; chmod 755 /usr/bin/fairlead.new; mv /usr/bin/fairlead{.new,}' <release; done
cluster
identities() { field nodes,pods '{..metadata.uid} {..containerID} {..podIP} {..restartCount}'; }
before=$(identities | xargs)
for machine in 1 2; do
    step "n$machine is upgraded"
    unit=fairlead-$([ $machine = 1 ] && echo server || echo agent)
    on $machine "cat >/srv/fairlead.deb; dpkg --install /srv/fairlead.deb; timeout $PATIENCE systemctl restart $unit
        test /proc/\$(systemctl show -P MainPID $unit)/exe -ef /usr/bin/fairlead" <fairlead.deb >>upgrade.log
    eventually pods_are_connected
    prints "$before" identities
done
eventually on 1 'KUBECONFIG=/var/lib/fairlead/server/admin.kubeconfig fairlead net status'
