# Runs features.sh on machines made of namespaces. n2 gets a system bus in its own /run, with a stand-in for logind.
. "$TESTS/../node/features.sh"
build_features_image
first_server
export KUBECONFIG=$PWD/n1/var/lib/fairlead/server/admin.kubeconfig
cat >bus.conf <<END
<busconfig>
  <listen>unix:path=/run/dbus/system_bus_socket</listen>
  <policy context="default"><allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/></policy>
</busconfig>
END
on 2 'mkdir /run/dbus; dbus-daemon --config-file=bus.conf --fork --nosyslog 2>bus.log; "$PLUGINS" logind &>logind.log &'
eventually grep listening logind.log

# check_node RESTART
check_node() {
    eventually prints 1 "$READY_NODES" 'n1 n2'
    eventually gives '' get node/n2 '{.spec.taints}'
    check_features "$1"
    step 'a shutdown'
    eventually grep 'locked: shutdown delay, reloaded: true' logind.log
    touch shutdown
    eventually grep released logind.log
    gives '' on 2 'sed -n /~csi/p /proc/mounts'
    check_shutdown
    place late
    eventually gives 'Failed NodeShutdown' get pod/late '{.status.phase} {.status.reason}'
}
