//! The scripts: Debian's etcdctl, every command of the v3 API.
//!
//! `{n1}` is a member's client URL, `{id:n1}` its id, `{peer:n1}` its peer URL, `{spare:1}` a URL on a reserved port,
//! `{id:added}` the id of the member added last, `{lease:1}` the first lease granted, `{dir}` a folder for files.

use super::player::{Step, etcdctl, follow, lead, start};

/// Put, get with every flag, del, txn, watch, compaction, make-mirror.
pub(crate) fn keys() -> Vec<Step> {
    let mut steps = puts_and_gets();
    steps.extend(formats());
    steps.extend(transactions());
    steps.extend(watches());
    steps.extend(mirror());
    steps
}

fn puts_and_gets() -> Vec<Step> {
    let mut steps: Vec<Step> = [
        "put a 1",
        "put a 2",
        "put a 3 --prev-kv",
        "put b '' ",
        "put c --ignore-value",
        "put a --ignore-value",
        "put a 4 --ignore-lease",
        "put none 1 --ignore-lease",
        "put a 1 --lease=7777",
        "put aa 1",
        "put key/1 one",
        "put key/2 two",
        "put key/3 three",
        "get a",
        "get none",
        "get a c",
        "get --prefix key/",
        "get --prefix ''",
        "get --from-key key/2",
        "get --from-key key/2 --limit=1",
        "get --prefix key/ --limit=2",
        "get --prefix key/ --keys-only",
        "get --prefix key/ --print-value-only",
        "get --prefix key/ --order=DESCEND",
        "get --prefix key/ --sort-by=VALUE",
        "get --prefix key/ --sort-by=VALUE --order=DESCEND",
        "get --prefix '' --sort-by=VERSION --order=DESCEND",
        "get --prefix '' --sort-by=MODIFY --order=DESCEND --keys-only",
        "get --prefix '' --sort-by=CREATE --order=ASCEND --keys-only",
        "get --prefix '' --sort-by=KEY --order=DESCEND --limit=2",
        "get --prefix '' --sort-by=BOGUS",
        "get --prefix --from-key a",
        "get a --rev=2",
        "get a --rev=999",
        "get a --consistency=s",
        "get a --consistency=l",
        "get a --consistency=bogus",
        "get a --hex",
        "get a --hex --print-value-only",
        "get",
        "del none",
        "del a --prev-kv",
        "del --prefix key/ --prev-kv",
        "put k1 1",
        "put k2 2",
        "put k3 3",
        "del k1 k3",
        "del --from-key k3",
        "get --prefix '' --keys-only",
        "del",
        "put",
        "put '' 1",
    ]
    .into_iter()
    .map(etcdctl)
    .collect();
    steps.push(etcdctl("put piped").input("from standard input\n"));
    steps.push(etcdctl("get piped"));
    // Another member says the same.
    steps.push(etcdctl("get --prefix ''").at("n2"));
    // A serializable read is current only after the member has caught up.
    steps.push(etcdctl("get piped").at("n3"));
    steps.push(etcdctl("get --prefix '' --consistency=s -w json").at("n3"));
    steps
}

fn formats() -> Vec<Step> {
    let lines = [
        "put f 1 -w json",
        "put f 2 --prev-kv -w json",
        "put f 3 --prev-kv -w fields",
        "get f -w json",
        "get f -w fields",
        "get f -w table",
        "get f none -w simple",
        "get none -w json",
        "del f --prev-kv -w json",
        "del f -w fields",
        "get f -w bogus",
    ];
    lines.into_iter().map(etcdctl).collect()
}

fn transactions() -> Vec<Step> {
    let mut steps: Vec<Step> = [
        // compares, a blank line, then, a blank line, else, a blank line
        "value(\"t\") = \"1\"\n\nput t then\n\nput t else\nget t\n\n",
        "create(\"t\") > \"0\"\nversion(\"t\") = \"1\"\n\nput t again\nget t\ndel none\n\n\n\n",
        "mod(\"t\") > \"1\"\n\nget --prefix ''\n\nput t wrong\n\n",
        "\nput u 1\nput v 2\n\n\n\n",
        "value(\"u\") != \"2\"\nvalue(\"v\") < \"3\"\n\ndel u --prev-kv\nput w 3 --prev-kv\nget w\n\n\n\n",
        "\nput u 1\nput u 2\n\n\n\n",
        "\ndel --prefix u\nput u 2\n\n\n\n",
        "nonsense\n\nput u 1\n\n\n\n",
    ]
    .into_iter()
    .map(|input| etcdctl("txn").input(input))
    .collect();
    steps.push(etcdctl("txn -w json").input("value(\"t\") = \"again\"\n\nget t\nput t json\n\n\n\n"));
    steps.push(etcdctl("txn -w fields").input("value(\"t\") = \"no\"\n\n\n\nget t\n\n"));
    steps.push(etcdctl("txn -i").input("version(\"none\") = \"0\"\n\nput i 1\n\nput i 2\n\n"));
    steps
}

fn watches() -> Vec<Step> {
    vec![
        // Three lines an event: kind, key, value.
        etcdctl("put w 0"),
        etcdctl("put w 1"),
        etcdctl("put w/x 2"),
        etcdctl("del w"),
        etcdctl("compaction 31"),
        etcdctl("compaction 31"),
        etcdctl("compaction 99999"),
        etcdctl("get w --rev=2"),
        start("past", "watch w --rev=31 --prev-kv"),
        start("prefix", "watch --prefix w --rev=31"),
        start("compacted", "watch w --rev=2"),
        start("json", "watch --prefix n -w json"),
        start("now", "watch n"),
        start("range", "watch n n3"),
        start(
            "command",
            "watch n -- sh -c 'echo $ETCD_WATCH_EVENT_TYPE $ETCD_WATCH_KEY $ETCD_WATCH_VALUE $ETCD_WATCH_REVISION'",
        ),
        start("interactive", "watch -i").input("watch n\nprogress\n"),
        Step::lines("interactive", 1),
        Step::pause(),
        etcdctl("put n first"),
        etcdctl("put n2 second"),
        etcdctl("del n"),
        etcdctl("put n3 third"),
        Step::lines("past", 8),
        Step::stop("past"),
        Step::lines("prefix", 9),
        Step::stop("prefix"),
        Step::exit("compacted"),
        Step::lines("json", 4),
        Step::stop("json"),
        Step::lines("now", 6),
        Step::stop("now"),
        Step::lines("range", 9),
        Step::stop("range"),
        Step::lines("command", 8),
        Step::stop("command"),
        Step::lines("interactive", 7),
        Step::stop("interactive"),
    ]
}

fn mirror() -> Vec<Step> {
    vec![
        etcdctl("put from/1 one"),
        etcdctl("put from/2 two"),
        start("mirror", "make-mirror --prefix=from/ --dest-prefix=to/ --dest-insecure-transport {n2}"),
        Step::until("get --prefix to/", "to/2\n"),
        etcdctl("put from/3 three"),
        etcdctl("del from/1"),
        // The mirror keeps the order, so the put has arrived when the delete has.
        Step::until("get to/1", ""),
        etcdctl("get --prefix to/"),
        Step::stop("mirror"),
    ]
}

/// Lease grant, keep-alive, revoke, timetolive, list; lock; elect.
pub(crate) fn leases() -> Vec<Step> {
    // Only the leader knows when a lease ends, so only it can sort by that.
    let mut steps = vec![lead("n1")];
    let lines = [
        "lease list",
        "lease grant 300",
        "lease grant 200 -w json",
        "lease grant 100 -w fields",
        "lease grant 0",
        "lease grant 9000000001",
        "lease list",
        "lease list -w json",
        "put l1 1 --lease={lease:1}",
        "put l2 2 --lease={lease:1}",
        "put l2 2",
        "put l3 3 --lease={lease:1}",
        "get l3 -w json",
        "lease timetolive {lease:1}",
        "lease timetolive {lease:1} --keys",
        "lease timetolive {lease:1} --keys -w json",
        "lease timetolive {lease:1} -w fields",
        "lease timetolive 1234",
        "lease timetolive 1234 --keys -w json",
        "lease timetolive",
        "lease keep-alive --once {lease:1}",
        "lease keep-alive --once {lease:1} -w json",
        "lease keep-alive --once 1234",
        "put l4 4 --ignore-lease",
        "put l3 5 --ignore-lease",
        "get l3 -w fields",
        "lease revoke {lease:1}",
        "lease revoke {lease:1}",
        "lease revoke 1234",
        "lease revoke bogus",
        "get --prefix l",
        "lease revoke {lease:2} -w json",
    ];
    steps.extend(lines.into_iter().map(etcdctl));
    steps.push(etcdctl("lease timetolive {lease:3}").at("n2"));
    steps.push(etcdctl("lease keep-alive --once {lease:3}").at("n3"));
    steps.extend([
        etcdctl("lease grant 6"),
        etcdctl("put kept 1 --lease={lease:5}"),
        start("kept", "lease keep-alive {lease:5}").at("n2"),
        Step::lines("kept", 3),
        // At once, before the next renewal prints a fourth line.
        Step::stop("kept"),
        etcdctl("get kept"),
        Step::until("get kept", ""),
        etcdctl("lease timetolive {lease:5}"),
    ]);
    steps.extend(locks());
    steps.extend(elections());
    steps
}

fn locks() -> Vec<Step> {
    vec![
        etcdctl("lock door echo locked"),
        etcdctl("lock door -- sh -c 'exit 3'"),
        start("owner", "lock door"),
        Step::lines("owner", 1),
        start("waiter", "lock door --ttl=20").at("n2"),
        Step::until("get --prefix door -w fields", "\"Count\" : 2"),
        etcdctl("get --prefix door --keys-only"),
        Step::stop("owner"),
        Step::lines("waiter", 1),
        Step::stop("waiter"),
        etcdctl("get --prefix door --keys-only"),
    ]
}

fn elections() -> Vec<Step> {
    vec![
        start("one", "elect office first"),
        Step::lines("one", 2),
        start("listener", "elect -l office"),
        Step::lines("listener", 2),
        start("two", "elect office second").at("n3"),
        Step::pause(),
        Step::stop("one"),
        Step::lines("two", 2),
        Step::lines("listener", 4),
        Step::stop("two"),
        Step::stop("listener"),
    ]
}

/// Endpoint, member, alarm, defrag, snapshot, hash, move-leader.
pub(crate) fn maintenance() -> Vec<Step> {
    let mut steps = vec![lead("n1")];
    steps.extend(["version", "put a 1", "put a 2", "put b 1"].map(etcdctl));
    // A status has the member's own revision, so the followers must have caught up.
    steps.extend(["n2", "n3"].map(|member| etcdctl("get b").at(member)));
    let lines = [
        "endpoint status",
        "endpoint status --cluster",
        "endpoint status --cluster -w table",
        "endpoint status --cluster -w json",
        "endpoint status --cluster -w fields",
        "endpoint health",
        "endpoint health --cluster",
        "endpoint health --cluster -w table",
        "endpoint health --cluster -w json",
        "endpoint hashkv",
        "endpoint hashkv --cluster",
        "endpoint hashkv --cluster -w table",
        "endpoint hashkv --cluster -w json",
        "endpoint hashkv --cluster -w fields",
        "endpoint hashkv --rev=3 --cluster",
        "endpoint hashkv --rev=999",
        "compaction 3 --physical",
        "endpoint hashkv --rev=2",
        "endpoint hashkv --rev=4 -w json",
        "compaction 3",
        "compaction 999",
        "compaction bogus",
        "compaction",
        "member list",
        "member list -w table",
        "member list -w json",
        "member list -w fields",
        "alarm list",
        "alarm disarm",
        "defrag",
        "defrag --cluster",
        "get --prefix ''",
        "snapshot save {dir}/one.db",
        "move-leader {id:n2}",
    ];
    steps.extend(lines.into_iter().map(etcdctl));
    // The third member may hear of the new leader after the command has ended.
    steps.push(follow("n2"));
    let lines =
        ["endpoint status --cluster -w table", "move-leader {id:n1}", "move-leader bogus", "move-leader", "bogus"];
    steps.extend(lines.map(etcdctl));
    steps.push(lead("n2"));
    steps.push(etcdctl("move-leader {id:n1}").at("n2"));
    steps.push(follow("n1"));
    steps.push(etcdctl("endpoint status --cluster -w table"));
    let header = r#"{"header":{"cluster_id":CLUSTER,"member_id":ID-n1,"raft_term":"…","revision":4}}"#;
    steps.push(etcdctl("alarm list -w json").newer("3.5: the answer has a header", header));
    steps.push(etcdctl("get a").at("nowhere"));
    steps.push(etcdctl("endpoint health").at("nowhere"));
    steps
}

/// Member add, update, promote and remove. The added member is never started, and nothing listens at its URLs.
pub(crate) fn membership() -> Vec<Step> {
    let lines = [
        "member add",
        "member add n4",
        "member add n4 --peer-urls=bogus",
        "member add n4 --learner --peer-urls={spare:1}",
        "member list",
        "member list -w table",
        "member add n5 --learner --peer-urls={spare:2}",
        "member promote {id:added}",
        "member promote {id:n2}",
        "member promote 1234",
        "member update {id:added} --peer-urls={spare:2}",
        "member update 1234 --peer-urls={spare:3}",
        "member update {id:n2} --peer-urls={spare:2}",
        // No `member list` here: etcd 3.4 shows a learner as a voter after an update.
        "member remove {id:added}",
        "member remove {id:added}",
        "member remove 1234",
        "member remove bogus",
        "member remove {id:n3}",
        "member list",
        "put a 1",
    ];
    // etcd rejects changes until the members have been connected for five seconds; a duplicate changes nothing.
    let mut steps = vec![lead("n1"), Step::until("member add n2 --peer-urls={peer:n2}", "Peer URLs already exists")];
    for line in lines {
        if line.starts_with("member") && !line.starts_with("member list") {
            // etcd drops a change that directly follows another (etcd#14040). A write in between orders them.
            steps.push(etcdctl("put a 0"));
        }
        steps.push(etcdctl(line));
    }
    steps
}

/// User, role and auth.
pub(crate) fn auth() -> Vec<Step> {
    let lines = [
        "auth enable",
        "user list",
        "user add root:secret",
        "user add root:other",
        "user add alice:first",
        "user add robot --no-password",
        "user add :nameless",
        "role add reader",
        "role add reader",
        "role grant-permission reader read --prefix a/",
        "role grant-permission reader readwrite own",
        "role grant-permission reader write k1 k5",
        "role grant-permission reader read --from-key z",
        "role grant-permission nobody read a",
        "role get reader",
        "role get nobody",
        "user grant-role alice reader",
        "user grant-role alice nobody",
        "user grant-role nobody reader",
        "user get alice",
        "user get alice --detail",
        "user get nobody",
        "user list",
        "role list",
        "put a/1 one",
        "get a/1 --user=alice:first",
        "auth enable",
        "get a/1",
        "get a/1 --user=alice:first",
        "get a/1 --user=alice:wrong",
        "get a/1 --user=nobody:first",
        "get --prefix a --user=alice:first",
        "put a/1 two --user=alice:first",
        "put own 1 --user=alice:first",
        "put k2 1 --user=alice:first",
        "get k2 --user=alice:first",
        "user list --user=alice:first",
        "user get alice --user=alice:first",
        "auth disable --user=alice:first",
        "user delete root --user=root:secret",
        "user revoke-role root root --user=root:secret",
        "role revoke-permission reader own --user=root:secret",
        "role revoke-permission reader own --user=root:secret",
        "put own 2 --user=alice:first",
    ];
    let later = [
        "get a/1 --user=alice:first",
        "get a/1 --user=alice:second",
        "user revoke-role alice reader --user=root:secret",
        "user revoke-role alice reader --user=root:secret",
        "get a/1 --user=alice:second",
        "role delete reader --user=root:secret",
        "user delete alice --user=root:secret",
        "user delete alice --user=root:secret",
        "get a/1 --user=alice:second",
        "auth disable --user=root:secret",
        "get a/1",
        "user list",
        "role list",
    ];
    let mut steps: Vec<Step> = lines.into_iter().map(etcdctl).collect();
    steps.push(etcdctl("user passwd alice --interactive=false --user=root:secret").input("second\n"));
    steps.extend(later.into_iter().map(|line| etcdctl(line).at("n2")));
    steps
}

/// A minute of load.
pub(crate) fn check_perf() -> Vec<Step> {
    vec![lead("n1"), etcdctl("check perf --load=s").within(180)]
}
