//! A user with the role `edit` in one namespace gets no more than that, and only for as long as the role is theirs.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::containers::{IMAGE, find, obstacle, write_image};
use super::harness::{Background, Dev, until};

const ADMIN: &str = "";
const TENANT: &str = "--as=ann";
const SECRETS: &str = "/api/v1/namespaces/shop/secrets";

struct Cluster {
    _dev: Dev,
    kubeconfig: PathBuf,
    home: TempDir,
}

impl Cluster {
    fn start(args: &[&str]) -> Option<Cluster> {
        if find("kubectl").is_none() {
            fairlead_dev::skip!("there is no kubectl");
            return None;
        }
        let dev = Dev::spawn(args);
        let cluster = Cluster { kubeconfig: dev.ready(), _dev: dev, home: TempDir::new().unwrap() };
        cluster.let_shop("bob");
        cluster.bind("ann", "--user=ann", TENANT);
        // `edit` gets the rules of `view` in a second round of aggregation, after those for Secrets.
        until("the role is complete", || cluster.run(TENANT, "auth can-i watch pods", "").is_ok());
        Some(cluster)
    }

    fn let_shop(&self, user: &str) {
        self.admin("create namespace shop");
        self.bind(user, &format!("--user={user}"), &format!("--as={user}"));
        until("shop has its account", || self.run(ADMIN, "get serviceaccount default", "").is_ok());
    }

    fn bind(&self, name: &str, subject: &str, who: &str) {
        self.admin(&format!("create rolebinding {name} --clusterrole=edit {subject}"));
        until("the role holds", || self.run(who, "auth can-i get secrets", "").is_ok());
    }

    fn command(&self, who: &str, line: &str) -> Command {
        let mut command = Command::new(find("kubectl").unwrap());
        command.env("KUBECONFIG", &self.kubeconfig).env("HOME", self.home.path()).arg("--namespace=shop");
        command.args(who.split_whitespace()).args(line.split(' '));
        command
    }

    fn run(&self, who: &str, line: &str, input: &str) -> Result<String, String> {
        let mut command = self.command(who, line);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }

    #[track_caller]
    fn admin(&self, line: &str) -> String {
        self.run(ADMIN, line, "").unwrap()
    }

    /// Returns its resource version.
    fn create_secret(&self, name: &str) -> String {
        self.admin(&format!("create secret generic {name} -o jsonpath={{.metadata.resourceVersion}}"))
    }

    /// The flags of a user who has only a token of the account `robot`.
    fn robot(&self) -> String {
        self.admin("create serviceaccount robot");
        self.admin(&format!("config set-credentials robot --token={}", self.admin("create token robot")));
        self.bind("robot", "--serviceaccount=shop:robot", "--user=robot");
        "--user=robot".to_owned()
    }
}

fn object(api_version: &str, kind: &str, spec: &Value) -> String {
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "it"}, "spec": spec}).to_string()
}

/// Returns once the process has ended, with whether it has succeeded.
fn ends(process: &mut Background) -> bool {
    until("it ends", || process.child.try_wait().unwrap().is_some());
    process.child.wait().unwrap().success()
}

#[test]
fn a_tenant_gets_access_to_the_nodes_only_from_an_administrator() {
    let Some(cluster) = Cluster::start(&["--runtime=fake"]) else { return };
    let pod = json!({"containers": [{"name": "c", "image": IMAGE, "securityContext": {"privileged": true}}]});
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": pod});
    let deployment =
        object("apps/v1", "Deployment", &json!({"selector": {"matchLabels": {"a": "b"}}, "template": template}));
    let all = [object("v1", "Pod", &pod), deployment.clone()];
    let assert_refused = |line: &str, input: &str| {
        let error = cluster.run(TENANT, line, input).unwrap_err();
        assert!(error.contains("pod-security.kubernetes.io/enforce=privileged"), "{line}: {error}");
    };
    for object in &all {
        assert_refused("create -f -", object);
        assert_refused("apply --server-side -f -", object);
    }
    cluster.run(TENANT, &format!("run plain --image={IMAGE}"), "").unwrap();
    cluster.admin("create role debug --verb=patch --resource=pods/ephemeralcontainers");
    cluster.admin("create rolebinding debug --role=debug --user=ann");
    until("she may debug", || {
        cluster.run(TENANT, &format!("debug plain --profile=baseline --image={IMAGE}"), "").is_ok()
    });
    assert_refused(&format!("debug plain --profile=sysadmin --image={IMAGE}"), "");

    cluster.run(ADMIN, "create -f -", &deployment).unwrap();
    cluster.run(TENANT, "set image deployment/it c=localhost:1/other", "").unwrap();
    cluster.run(TENANT, "rollout status deployment/it --timeout=120s", "").unwrap();
    assert_refused(r#"patch deployment it -p {"spec":{"template":{"spec":{"hostPID":true}}}}"#, "");

    cluster.admin("label namespace shop pod-security.kubernetes.io/enforce=privileged");
    for object in &all {
        until("the label allows it", || {
            cluster.run(TENANT, "apply --server-side --force-conflicts -f -", object).is_ok()
        });
    }
}

/// A tenant may add `field` to an ordinary object only once the namespace has the label. An administrator always may.
fn assert_needs_the_label(kind: &str, ordinary: &Value, field: &str, value: Value) {
    const CREATE: &str = "create --dry-run=server -f -";
    let Some(cluster) = Cluster::start(&["--runtime=fake", "--nodes=0"]) else { return };
    let mut spec = ordinary.clone();
    spec[field] = value;
    let beyond = object("v1", kind, &spec);
    cluster.run(TENANT, CREATE, &object("v1", kind, ordinary)).unwrap();
    cluster.run(ADMIN, CREATE, &beyond).unwrap();
    for line in ["create -f -", "apply --server-side -f -"] {
        let error = cluster.run(TENANT, line, &beyond).unwrap_err();
        assert!(error.contains("pod-security.kubernetes.io/enforce=privileged"), "{line}: {error}");
    }
    cluster.admin("label namespace shop pod-security.kubernetes.io/enforce=privileged");
    until("the label allows it", || cluster.run(TENANT, "create -f -", &beyond).is_ok());
}

#[test]
fn a_tenant_cannot_give_a_service_the_address_of_a_node() {
    assert_needs_the_label("Service", &json!({"ports": [{"port": 7001}]}), "externalIPs", json!(["192.0.2.1"]));
}

/// A NetworkPolicy cannot tell such a pod from the ingress proxy.
#[test]
fn a_tenant_cannot_put_a_pod_on_the_network_of_its_node() {
    assert_needs_the_label("Pod", &json!({"containers": [{"name": "c", "image": IMAGE}]}), "hostNetwork", json!(true));
}

#[test]
fn a_tenant_adds_to_the_host_of_another_namespace_only_with_a_right_there() {
    const LOGIN: &str = "create ingress login --rule=bank.test/login=web:80";
    let Some(cluster) = Cluster::start(&["--runtime=fake", "--nodes=0"]) else { return };
    cluster.admin("create namespace bank");
    cluster.admin("create ingress bank --rule=bank.test/*=web:80 --namespace=bank");
    let is_refused = || cluster.run(TENANT, &format!("{LOGIN} --dry-run=server"), "").is_err();
    until("the host is known", is_refused);
    assert!(cluster.run(TENANT, LOGIN, "").unwrap_err().contains("the namespace bank has"));
    cluster.run(TENANT, "create ingress own --rule=shop.test/*=web:80", "").unwrap();
    cluster.admin("create ingress shared --rule=bank.test/shop=web:80");
    cluster.admin("create rolebinding ann --clusterrole=edit --user=ann --namespace=bank");
    until("the right holds", || cluster.run(TENANT, LOGIN, "").is_ok());
}

#[test]
fn the_tenant_of_a_new_namespace_reads_nothing_of_the_old_one() {
    let Some(cluster) = Cluster::start(&["--runtime=fake", "--nodes=0"]) else { return };
    let (before, old) = (cluster.create_secret("first"), cluster.create_secret("second"));
    let page: Value = serde_json::from_str(&cluster.admin(&format!("get --raw {SECRETS}?limit=1"))).unwrap();
    let created: u64 = cluster.admin("get namespace shop -o jsonpath={.metadata.resourceVersion}").parse().unwrap();
    cluster.admin("delete namespace shop");
    cluster.let_shop("ann");
    let (own, token) = (cluster.create_secret("own"), page["metadata"]["continue"].as_str().unwrap());
    let read = |who, verb, query: &str| {
        cluster.run(who, &format!("{verb} --raw {SECRETS}?{query}"), "").unwrap_or_else(|error| error)
    };
    // A watch that is refused ends at once. One that is served stays open, so only its first event is read.
    let first_event = |who, query: &str| {
        Background::spawn(&mut cluster.command(who, &format!("get --raw {SECRETS}?{query}"))).line("")
    };
    let (exact, watch) = ("resourceVersionMatch=Exact&resourceVersion", "watch=1&timeoutSeconds=120&resourceVersion");
    for query in [format!("{exact}={old}"), format!("limit=9&continue={token}"), format!("{watch}={before}")] {
        let tenant = read(TENANT, "get", &query);
        let admin = if query.starts_with(watch) { first_event(ADMIN, &query) } else { read(ADMIN, "get", &query) };
        assert!(tenant.contains("before the namespace") && !tenant.contains("second"), "{query}: {tenant}");
        assert!(admin.contains("second"), "{query}: {admin}");
    }
    let itself = format!("get --raw /api/v1/watch/namespaces/shop?timeoutSeconds=120&resourceVersion={old}");
    assert!(cluster.run(TENANT, &itself, "").unwrap().contains("before the namespace"));
    assert!(read(TENANT, "delete", &format!("{exact}={old}")).contains("before the namespace"));

    cluster.create_secret("later");
    cluster.admin("label namespace shop changed=since");
    assert!(read(TENANT, "get", &format!("{exact}={own}")).contains(r#""name":"own""#));
    assert!(first_event(TENANT, &format!("{watch}={own}")).contains(r#""name":"later""#));

    // The response does not depend on whether a selector matches an old object.
    for name in ["second", "never"] {
        let query = format!("{watch}={before}&fieldSelector=metadata.name={name}");
        assert!(read(TENANT, "get", &query).contains("before the namespace"), "{name}");
    }
    assert!(first_event(TENANT, &format!("{watch}={}", created - 1)).contains(r#""name":"own""#));

    // An object that has outlived its namespace is in the tenant's lists, so no watch may leave it out.
    let stuck =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "stuck", "finalizers": ["a.test/b"]}});
    cluster.run(ADMIN, "create -f -", &stuck.to_string()).unwrap();
    cluster.admin("delete namespace shop --wait=false");
    cluster.admin("wait namespace/shop --for=condition=NamespaceFinalizersRemaining --timeout=120s");
    let finalized = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}).to_string();
    cluster.run(ADMIN, "replace --validate=false --raw /api/v1/namespaces/shop/finalize -f -", &finalized).unwrap();
    until("it is gone", || cluster.admin("get namespace shop --ignore-not-found").is_empty());
    cluster.let_shop("ann");
    let list: Value = serde_json::from_str(&read(TENANT, "get", "")).unwrap();
    assert!(list.to_string().contains(r#""name":"stuck""#));
    cluster.create_secret("newest");
    for name in ["newest", "stuck", "never"] {
        let query = format!("{watch}={}&fieldSelector=metadata.name={name}", created - 1);
        assert!(first_event(TENANT, &query).contains("before the namespace"), "{name}");
    }
    let listed = list["metadata"]["resourceVersion"].as_str().unwrap();
    assert!(first_event(TENANT, &format!("{watch}={listed}&fieldSelector=metadata.name=newest")).contains("ADDED"));
}

#[test]
fn a_watch_ends_with_its_role_or_its_account_and_outlives_a_binding_that_is_replaced() {
    let Some(cluster) = Cluster::start(&["--runtime=fake", "--nodes=0"]) else { return };
    cluster.create_secret("first");
    let watch = |who: &str| {
        let watch = Background::spawn(&mut cluster.command(who, "get secrets --watch -o name"));
        assert_eq!(watch.line("secret/"), "first");
        watch
    };
    let (mut revoked, kept, mut robot) = (watch(TENANT), watch("--as=bob"), watch(&cluster.robot()));
    cluster.create_secret("seen");
    assert!([&revoked, &kept, &robot].iter().all(|watch| watch.line("secret/") == "seen"));
    cluster.run(ADMIN, "replace --force -f -", &cluster.admin("get rolebinding bob -o json")).unwrap();
    cluster.admin("delete rolebinding/ann serviceaccount/robot");
    until("the role has ended", || cluster.run(TENANT, "auth can-i get secrets", "").is_err());
    cluster.create_secret("hidden");
    assert_eq!(kept.line("secret/"), "hidden");
    ends(&mut revoked);
    assert_eq!(revoked.rest(), [""; 0]);
    ends(&mut robot);
}

#[test]
fn a_log_and_a_command_end_with_their_role() {
    if let Some(obstacle) = obstacle() {
        return fairlead_dev::skip!("{obstacle}");
    }
    let images = TempDir::new().unwrap();
    let archive = images.path().join("busybox.tar");
    write_image(&archive, IMAGE, "");
    let cluster = Cluster::start(&["--runtime=containers", "--image-archive", archive.to_str().unwrap()]).unwrap();
    let ticks = ["sh", "-c", "while echo tick; do sleep 1; done"];
    assert!(cluster.command(TENANT, &format!("run it --image={IMAGE} --")).args(ticks).status().unwrap().success());
    cluster.admin("wait pod/it --for=condition=Ready --timeout=120s");
    let mut open = [
        Background::spawn(&mut cluster.command(TENANT, "logs it --follow")),
        Background::spawn(cluster.command(TENANT, "exec it --").args(ticks)),
        Background::spawn(
            cluster.command(TENANT, "exec it --").args(ticks).env("KUBECTL_REMOTE_COMMAND_WEBSOCKETS", "false"),
        ),
    ];
    open.iter().for_each(|process| drop(process.line("tick")));
    // She may still look.
    cluster.admin("create role look --verb=get --resource=pods,pods/log,pods/exec");
    cluster.admin("create rolebinding look --role=look --user=ann");
    cluster.admin("delete rolebinding ann");
    let [log, command, over_spdy] = &mut open;
    assert!(!ends(command) && !ends(over_spdy) && log.child.try_wait().unwrap().is_none());
    cluster.admin("delete rolebinding look");
    assert!(!ends(log));
}
