# docs/store/production.md with one member, under its unit. Runs on n2, where no server needs the ports.
step 'a store member under systemd'
boot 2
on 2 "$(manual store/production.md 'certs init'); $(manual store/production.md 'certs member')" >/dev/null
on 2 "install -o fairlead -m 600 ca.crt n2.crt n2.key /etc/fairlead; $(manual store/production.md 'cat >')"
on 2 "sed -i '/^initial-cluster:/d' /etc/fairlead/store.yml"
on 2 'tar -c ca.crt admin.crt admin.key' | tar -x
member() { etcdctl --endpoints=https://10.0.0.2:2379 --cacert=ca.crt --cert=admin.crt --key=admin.key "$@"; }
# Root tries it first, and the unit takes its directory over.
on 2 "systemd-run --quiet --unit=by-hand $(manual store/production.md 'fairlead store')"
eventually member put greeting hello
on 2 "systemctl stop by-hand; timeout $PATIENCE systemctl start fairlead-store"
on 2 "timeout $PATIENCE systemctl restart fairlead-store"
eventually prints 'greeting hello' member get greeting
on 2 'systemctl stop fairlead-store; fairlead doctor --data-dir /var/lib/fairlead/data' >/dev/null
