# Containers keep their processes while the services and the network manager restart.
cluster
step 'restarts of the services'
processes() { for machine in 1 2; do on $machine 'pgrep -f "^busybox httpd"'; done; }
before=$(processes | xargs)
on 1 "systemctl daemon-reload; timeout $PATIENCE systemctl restart fairlead-server systemd-networkd"
on 2 'systemctl kill --kill-whom=main --signal=KILL fairlead-agent; nft flush ruleset'
eventually pods_are_connected
prints "$before" processes
