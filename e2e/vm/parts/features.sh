# ../node/features.sh with cgroup v2, AppArmor and the real logind. Afterwards n2 is off.
cluster
. "$TESTS/../node/features.sh"
restart_agent() { on 2 "timeout $PATIENCE systemctl restart fairlead-agent"; }
build_features_image
gives "Imported $FEATURES_IMAGE" on 2 'fairlead image import -' <features.tar
# The restart in check_features applies these.
on 2 'sed -i "/^FAIRLEAD_ARGS=/s/$/ --nodeagent-arg=--shutdown-grace-period=150s --nodeagent-arg=--shutdown-grace-period-critical-pods=50s/" \
    /etc/fairlead/agent.env'
check_features restart_agent
step 'disk I/O in /metrics/cadvisor'
run_in mapped 'dd if=/dev/zero of=/data/file bs=1M count=1 conv=fsync 2>/dev/null'
disk_series() { of_node metrics/cadvisor | grep -c '^container_fs_.*pod="mapped",container="main".*device="/dev/vda"'; }
eventually gives 4 disk_series

step 'a graceful shutdown'
eventually on 2 'systemd-inhibit --list --no-pager | grep "^fairlead .* delay"'
gives 't 150000000' on 2 'busctl get-property org.freedesktop.login1 /org/freedesktop/login1 org.freedesktop.login1.Manager InhibitDelayMaxUSec'
on 2 'systemd-run -q --on-active=1 --timer-property=AccuracySec=1 systemctl reboot'
check_shutdown
await_power_off 2
