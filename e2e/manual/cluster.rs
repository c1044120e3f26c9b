//! The life of the cluster of `docs/store/production.md`: set-up, monitoring, membership changes and a restore.

use fairlead_test_support::manual::{Machines, Page, Process, blocks, read};
use fairlead_test_support::node::READY;
use fairlead_test_support::wait::{PATIENCE, blocking};
use regex::Regex;

/// The cluster, with the blocks that other pages refer back to.
struct Cluster {
    members: Vec<Process>,
    machines: Machines,
    issue: String,
    configure: String,
    start: String,
}

impl Cluster {
    /// Gives a machine its certificate and its configuration file.
    fn install(&self, machine: u8) {
        self.machines.run(machine, &self.issue);
        self.machines.run(machine, "mkdir -p /etc/fairlead; cp ca.crt $NAME.crt $NAME.key /etc/fairlead");
        self.machines.run(machine, &self.configure);
        // With the default, a machine that stalls for a second can cause an election, which fails requests.
        self.machines
            .run(machine, "printf 'heartbeat-interval: 300\\nelection-timeout: 3000\\nunsafe-no-fsync: true\\n' >>/etc/fairlead/store.yml");
    }

    fn start_three(&mut self) {
        self.members = [1, 2, 3].map(|machine| self.machines.start(machine, &self.start)).into();
        self.members.iter().for_each(|member| member.wait_for_log(READY));
    }

    fn get(&self, machine: u8, key: &str) -> String {
        let command = format!("ETCDCTL_ENDPOINTS=https://10.0.0.{machine}:2379 etcdctl get --print-value-only {key}");
        self.machines.run(1, &command).trim().to_owned()
    }

    /// The lines of `etcdctl member list` on the first machine, once it has applied all earlier changes.
    fn member_list(&self) -> Vec<String> {
        let command = "ETCDCTL_ENDPOINTS=https://10.0.0.1:2379; etcdctl get none; etcdctl member list";
        self.machines.run(1, command).lines().map(str::to_owned).collect()
    }

    fn member(&self, name: &str) -> String {
        self.member_list().into_iter().find(|line| line.contains(&format!(", {name}, "))).unwrap()
    }
}

fn set_up() -> Cluster {
    let (mut page, machines) = (Page::open("store/production.md"), Machines::new());
    machines.run(1, &page.next("certs init"));
    let [issue, configure, start] = ["certs member", "cat >", "fairlead store"].map(|text| page.next(text));
    let mut cluster = Cluster { members: Vec::new(), machines, issue, configure, start };
    (1..=3).for_each(|machine| cluster.install(machine));
    cluster.start_three();
    cluster.machines.profile = page.next("export ETCDCTL_ENDPOINTS");
    cluster.machines.run(1, &page.next("etcdctl put greeting"));
    assert!(!cluster.members[0].stderr().contains("unknown key"), "{}", cluster.members[0].stderr());

    let request = |port: u16, certificate: &str| {
        let identity = format!("--cert {certificate}.crt --key {certificate}.key");
        let command = format!("curl -fsS --cacert ca.crt {identity} https://10.0.0.1:{port}/version");
        cluster.machines.start(1, &command).succeeds()
    };
    assert_eq!([request(2379, "admin"), request(2380, "n1"), request(2380, "admin")], [true, true, false]);

    let mut certificates = Page::open("store/certificates.md");
    assert_eq!(cluster.machines.run(1, &certificates.next("certs list")).lines().count(), 9);
    assert!(cluster.machines.run(1, &certificates.next("renew ca")).contains("n1.example.com"));
    cluster.machines.run(1, "cp ca.crt n1.crt /etc/fairlead");
    assert!(request(2379, "admin"));

    let _apiserver = cluster.machines.start(1, &page.next("fairlead apiserver"));
    cluster
        .machines
        .wait_until("curl -fsS --cacert pki/ca.crt https://10.0.0.1:6443/readyz; test -s pki/admin.kubeconfig");
    cluster
}

fn monitor(cluster: &Cluster) {
    let scrape = Page::open("store/monitoring.md").next("/metrics");
    let named = read("docs/store/monitoring.md") + &read("docs/alerts.yml");
    let metric = Regex::new(r"[` (]((?:etcd|fairlead)_[a-z_]+)").unwrap();
    let mut missing: Vec<_> = metric.captures_iter(&named).map(|found| found[1].to_owned()).collect();
    assert!(missing.len() > 10, "{missing:?}");
    // It has no series until an alarm is raised.
    missing.retain(|name| name != "etcd_debugging_server_alarms");
    let all_are_served = blocking(PATIENCE, || {
        let metrics = cluster.machines.run(1, &scrape);
        missing.retain(|name| !metrics.contains(&format!("# TYPE {} ", name.trim_end_matches("_bucket"))));
        missing.is_empty()
    });
    assert!(all_are_served, "{missing:?}");
    assert!(cluster.machines.run(1, &Page::open("upgrading.md").next("endpoint status")).contains("IS LEADER"));
}

fn troubleshoot(cluster: &Cluster) {
    let mut page = Page::open("runbooks/troubleshooting.md");
    assert!(cluster.machines.run(1, &page.next("doctor --config-file")).contains("cert-chain"));
    assert!(cluster.machines.run(1, &page.next("doctor --endpoints")).contains("cluster"));
}

fn change_members(cluster: &mut Cluster) {
    let mut page = Page::open("store/membership.md");
    let old = cluster.member("n3");
    cluster.members.pop();
    cluster.machines.run(3, "rm -r /var/lib/fairlead/data");
    let (replace, join) = (page.next("member replace"), page.next("member.env"));
    let mut replacing = cluster.machines.start(1, &replace);
    let is_added = blocking(PATIENCE, || {
        if replacing.has_failed() {
            replacing = cluster.machines.start(1, &replace);
        }
        cluster.machines.path("member.env").metadata().is_ok_and(|file| file.len() > 0)
    });
    assert!(is_added, "{}", replacing.stderr());
    cluster.machines.run(3, "mv member.env /etc/fairlead");
    cluster.members.push(cluster.machines.start(3, &join));
    assert!(replacing.succeeds(), "{}", replacing.stderr());
    cluster.members[2].wait_for_log(READY);
    assert_eq!(cluster.get(3, "greeting"), "hello");
    assert_ne!(cluster.member("n3"), old);

    cluster.install(4);
    // Changes are rejected until the members have been connected for 5 s, and a promotion until the learner has caught up.
    cluster.machines.wait_until(&page.next("member add"));
    cluster.machines.run(4, "mv member.env /etc/fairlead");
    let mut fourth = cluster.machines.start(4, &join);
    let id = cluster.member_list().into_iter().find(|line| line.contains(".4:2380")).unwrap();
    let id = id.split(',').next().unwrap();
    for (command, expected) in
        [("member promote", "promoted"), ("member update", "updated"), ("member remove", "removed")]
    {
        assert!(cluster.machines.wait_until(&format!("ID={id}\n{}", page.next(command))).contains(expected));
    }
    assert!(fourth.succeeds(), "{}", fourth.stderr());

    assert_eq!(cluster.member_list().len(), 3);
    cluster.members.clear();
    let survivor = cluster.machines.start(1, &page.next("--force-new-cluster"));
    survivor.wait_for_log(READY);
    assert_eq!((cluster.member_list().len(), &*cluster.get(1, "greeting")), (1, "hello"));
}

#[test]
fn the_production_cluster_is_set_up_monitored_changed_and_restored() {
    let mut cluster = set_up();
    monitor(&cluster);
    troubleshoot(&cluster);

    let mut backup = Page::open("store/backup.md");
    cluster.get(1, "greeting");
    cluster.machines.run(1, &backup.next("snapshot save"));
    assert!(cluster.machines.run(1, &backup.next("snapshot status")).contains("TOTAL KEYS"));
    cluster.machines.run(1, "etcdctl put later 1");
    cluster.machines.wait_until("ls /var/backups/fairlead/*.db");

    change_members(&mut cluster);

    let runbook = blocks(&read("docs/runbooks/restore-store.md"), "sh");
    let restore = runbook.into_iter().find(|block| block.contains("restore backup.db")).unwrap();
    for machine in 1..=3 {
        cluster.machines.run(machine, &restore);
    }
    cluster.start_three();
    assert_eq!([cluster.get(3, "greeting"), cluster.get(3, "later")], ["hello", ""]);
    assert_eq!(cluster.member_list().len(), 3);
}
