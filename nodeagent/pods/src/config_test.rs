//! Tests of what the runtime is asked for, of the parsers, and of network probes.

use fairlead_cri::v1;
use fairlead_harness::parse;
use fairlead_http::server::Listener;
use fairlead_proto::health::health_check_response::ServingStatus;
use fairlead_proto::health::{HealthCheckRequest, HealthCheckResponse, health_server};
use fairlead_typed::IntOrString;
use fairlead_typed::core_v1::{Container, GRPCAction, HTTPGetAction, Pod, TCPSocketAction};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::config::{env, network, resources};
use crate::testing::{TestNode, moment};
use crate::{Settings, handler, image, manifest};

#[tokio::test(start_paused = true)]
async fn the_environment_has_all_its_sources() {
    let node = TestNode::with(|_| {});
    node.cluster.apply(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: m}\ndata: {A: one}\n---\n\
         apiVersion: v1\nkind: Service\nmetadata: {name: my-db}\nspec: {clusterIP: 10.0.0.9, clusterIPs: [10.0.0.9], ports: [{port: 5432}]}",
    );
    moment().await;
    let variables = "{name: B, value: '$(M_A)-$$(M_A)-$(LATER)'}, {name: IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}, \
        {name: LATER, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1Mi}}}, \
        {name: ABSENT, valueFrom: {secretKeyRef: {name: s, key: k, optional: true}}}";
    let from = "envFrom: [{prefix: M_, configMapRef: {name: m}}]";
    node.run("p", &format!("containers: [{{name: c, image: i, args: ['$(IP)'], {from}, env: [{variables}]}}]")).await;
    let config = node.config("p", "c");
    let value =
        |key: &str| config.envs.iter().find(|each| each.key == key).map(|each| str::from_utf8(&each.value).unwrap());
    assert_eq!(
        ["B", "LATER", "ABSENT", "MY_DB_PORT_5432_TCP"].map(value),
        [Some("one-$(M_A)-$(LATER)"), Some("4096"), None, Some("tcp://10.0.0.9:5432")]
    );
    assert_eq!(config.args, ["10.88.0.2"]);
}

#[tokio::test(start_paused = true)]
async fn resources_and_security_reach_the_runtime() {
    let node = TestNode::with(|settings| (settings.fake, settings.cgroup_root) = (true, Some("/n1".into())));
    node.cluster.apply("apiVersion: node.k8s.io/v1\nkind: RuntimeClass\nmetadata: {name: r}\nhandler: other");
    let resources = "resources: {requests: {cpu: 250m, memory: 1Gi}, limits: {cpu: 500m, memory: 2Gi}}";
    let own = "securityContext: {runAsUser: 7, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}";
    let shared = "securityContext: {runAsUser: 5, runAsGroup: 6, fsGroup: 8, seccompProfile: {type: RuntimeDefault}}";
    node.run("p", &format!("runtimeClassName: r, {shared}, containers: [{{name: c, image: i, {resources}, {own}}}]"))
        .await;
    let linux = node.config("p", "c").linux.unwrap();
    let (limits, security) = (linux.resources.unwrap(), linux.security_context.unwrap());
    assert_eq!(
        [limits.cpu_shares, limits.cpu_quota, limits.memory_limit_in_bytes, limits.oom_score_adj],
        [256, 50_000, 2 << 30, 750]
    );
    assert_eq!(
        [security.run_as_user.unwrap().value, security.run_as_group.unwrap().value, security.supplemental_groups[0]],
        [7, 6, 8]
    );
    assert!(security.no_new_privs && security.masked_paths.contains(&"/proc/kcore".into()));
    assert_eq!(security.seccomp.unwrap().profile_type(), v1::security_profile::ProfileType::RuntimeDefault);
    assert_eq!(security.capabilities.unwrap().drop_capabilities, ["ALL"]);
    let sandbox = node.sandboxes().await.remove(0);
    let parent = node.runtime.sandbox_config(&sandbox.id).unwrap().linux.unwrap().cgroup_parent;
    assert_eq!(
        [parent, sandbox.runtime_handler],
        [format!("/n1/kubepods/burstable/pod{}", node.pod("p").uid()), "other".into()]
    );

    let systemd = Settings { cgroup_root: Some("/".into()), systemd_cgroups: true, ..Settings::default() };
    assert_eq!(resources::pod_cgroup(&systemd, "Guaranteed", "a-b").unwrap(), "/kubepods.slice/kubepods-poda_b.slice");
}

#[tokio::test(start_paused = true)]
async fn run_as_non_root_is_checked_against_the_image() {
    let node = TestNode::fake();
    let users = [
        (None, "", false),
        (Some(0), "", false),
        (None, "www", false),
        (Some(1 << 32), "", false),
        (Some(9), "", true),
    ];
    for (index, (uid, username, runs)) in users.into_iter().enumerate() {
        let (name, uid) = (format!("i{index}"), uid.map(|value| v1::Int64Value { value }));
        let repo_tags = vec![format!("{name}:1")];
        node.runtime.add_image(v1::Image {
            id: name.clone(),
            repo_tags,
            uid,
            username: username.into(),
            ..Default::default()
        });
        node.run(
            &name,
            &format!("securityContext: {{runAsNonRoot: true}}, containers: [{{name: c, image: '{name}:1'}}]"),
        )
        .await;
        assert_eq!(node.state(&name, "c"), if runs { "Running" } else { "CreateContainerConfigError" }, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_config_map_at_etc_gets_mount_points_for_the_pods_files() {
    let node = TestNode::with(|_| {});
    node.cluster.apply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: m}\ndata: {hosts: own}");
    let container = "{name: c, image: i, volumeMounts: [{name: v, mountPath: /etc}]}";
    node.run("p", &format!("volumes: [{{name: v, configMap: {{name: m}}}}], containers: [{container}]")).await;
    let volume = node.config("p", "c").mounts.remove(0).host_path;
    let read = |name: &str| std::fs::read_to_string(format!("{volume}/{name}")).unwrap();
    assert_eq!(["hostname", "hosts", "resolv.conf"].map(read), ["", "own", ""]);
}

#[test]
fn pod_level_limits_and_overhead_reach_the_cgroups() {
    let pod = parse::<Pod>(
        "metadata: {name: p}\nspec: {overhead: {cpu: 250m, memory: 16Mi}, containers: [{name: c}], \
         resources: {requests: {cpu: 500m}, limits: {cpu: 500m, memory: 64Mi}}}",
    );
    let container_cgroup_files = [("memory.oom.group".into(), "1".into())].into();
    let settings = Settings { container_cgroup_files, ..Settings::default() };
    let container = resources::container(&settings, &pod, pod.spec().containers().iter().next().unwrap(), None, false);
    let amounts = [container, resources::pod(&settings, pod.spec())]
        .map(|it| (it.cpu_shares, it.cpu_quota, it.memory_limit_in_bytes, it.unified.len()));
    assert_eq!(amounts, [(512, 50_000, 64 << 20, 1), (768, 75_000, 80 << 20, 0)]);
}

#[test]
fn dns_follows_the_policy() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "# c\r\nnameserver 192.0.2.1\r\nsearch example.com.\r\noptions edns0\r\n").unwrap();
    let settings = Settings {
        resolv_conf: Some(file.path().into()),
        cluster_dns: vec!["10.0.0.10".into()],
        cluster_domain: "k".into(),
        ..Settings::default()
    };
    let cases = [
        ("dnsConfig: {options: [{name: ndots, value: '2'}]}", "10.0.0.10|d.svc.k svc.k k example.com|ndots:2"),
        ("hostNetwork: true", "192.0.2.1|example.com|edns0"),
        ("hostNetwork: true, dnsPolicy: ClusterFirstWithHostNet", "10.0.0.10|d.svc.k svc.k k example.com|ndots:5"),
        ("dnsPolicy: None, dnsConfig: {nameservers: [192.0.2.9]}", "192.0.2.9||"),
    ];
    let pod = |spec: &str| parse::<Pod>(&format!("metadata: {{name: p, namespace: d}}\nspec: {{{spec}}}"));
    for (spec, expected) in cases {
        let dns = network::dns(&settings, &pod(spec)).unwrap();
        assert_eq!([dns.servers, dns.searches, dns.options].map(|list| list.join(" ")).join("|"), expected);
    }
    let named = pod("hostname: h, subdomain: s, setHostnameAsFQDN: true");
    assert_eq!(network::kernel_hostname(&settings, &named).unwrap(), "h.s.d.svc.k");
}

#[test]
fn credentials_go_only_to_their_registry() {
    let config =
        br#"{"auths": {"https://index.docker.io/v1/": {"auth": "aHViOnA6dw=="}, "*.example.com": {"username": "any"},
        "r.example.com/team": {"username": "team"}, "localhost:5000": {"username": "local"}}}"#;
    let users =
        |image| image::credentials_in(config, image).into_iter().map(|it| it.username).collect::<Vec<_>>().join(" ");
    let images =
        ["nginx", "r.example.com/team/a:1", "r.example.com.other.test/a", "localhost:5000/a", "localhost:5001/a"];
    assert_eq!(images.map(users), ["hub", "team any", "", "local", ""]);
    assert_eq!(image::credentials_in(config, "nginx")[0].password, "p:w");
    for (key, entry, image, expected) in [
        ("https://r.test/v2/team", r#""auth": "dTpw""#, "r.test/team/app", true),
        ("https://r.test/v2/team", r#""auth": "dTpw""#, "r.test/other/app", false),
        ("docker.io/library", r#""auth": "dT\npw\n""#, "app", true),
        ("docker.io/library", r#""auth": "dTpw""#, "r.test/app", false),
        ("registry-1.docker.io", r#""Username": "u", "Password": "p""#, "team/app", true),
        ("r.test:443", r#""auth": "dTpw""#, "r.test/app", true),
        ("r.test:443", r#""auth": "dTpw""#, "r.test:8443/app", false),
    ] {
        let found = image::credentials_in(format!(r#"{{"Auths": {{"{key}": {{{entry}}}}}}}"#).as_bytes(), image);
        assert_eq!(found.iter().any(|it| (&*it.username, &*it.password) == ("u", "p")), expected, "{key} {image}");
    }
}

#[test]
fn names_and_files_are_parsed_or_rejected() {
    assert_eq!(image::normalized("localhost:5000/a").unwrap(), "localhost:5000/a:latest");
    assert!(image::normalized("A b:1").unwrap_err().ends_with("repository name (library/A b) must be lowercase"));
    for name in ["", "a b", "a:", "a//b", "a@sha256:12", "../a/../b", "A"] {
        assert!(image::normalized(name).is_err(), "{name}");
    }
    let file = "# c\r\nA='one\ntwo' # c\r\nB='x=y'\r\n";
    assert_eq!(
        ["A", "B", "C"].map(|key| env::from_file(file, key).unwrap()),
        [Some("one\ntwo".into()), Some("x=y".into()), None]
    );
    assert!(env::from_file("A=bare", "A").is_err());
    for spec in [
        "containers: [{name: ../x, image: i}]",
        "containers: []",
        "serviceAccountName: a, containers: [{name: c, image: i}]",
    ] {
        assert!(manifest::parse(format!("metadata: {{name: p}}\nspec: {{{spec}}}").as_bytes(), "n").is_err(), "{spec}");
    }
}

#[test]
fn no_parser_panics() {
    let pieces =
        ["$", "(", ")", "A", "='", "'", "\n", "é", "/", ":", "@", "#", " ", "search", "{", "t stdout F ", "\u{feff}"];
    let mut state = 1_u64;
    let mut piece = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        pieces[(state >> 33) as usize % pieces.len()]
    };
    for length in 0..2000 {
        let text: String = (0..length % 20).map(|_| piece()).collect();
        crate::parse_everything(text.as_bytes());
        assert_eq!(env::expand(&text.replace('$', "$$"), &env::Variables::new()), text.as_bytes());
    }
}

#[tokio::test]
async fn network_probes_reach_a_server() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let number = i64::from(listener.local_addr().unwrap().port());
    let server = fairlead_task::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut buffer = [0; 1024];
            let count = stream.read(&mut buffer).await.unwrap_or(0);
            let request = String::from_utf8_lossy(&buffer[..count]);
            let head = match request.split(' ').nth(1) {
                Some("/a%20b?x=1") if request.contains("User-Agent: kube-probe/") => "200 OK",
                Some("/moved") => "302 Found\r\nLocation: /missing",
                Some("/loop") => "302 Found\r\nLocation: loop",
                _ => "404 Not Found",
            };
            let _ = stream.write_all(format!("HTTP/1.1 {head}\r\nContent-Length: 0\r\n\r\n").as_bytes()).await;
        }
    });
    let container = Container::default();
    let get = async |path: &str, scheme: &str| {
        let action = HTTPGetAction::default().with_path(path).with_scheme(scheme).with_port(IntOrString::Int(number));
        handler::http(&action, &container, "127.0.0.1", handler::PROBE_AGENT).await
    };
    assert_eq!([get("a b?x=1", "HTTP").await, get("/moved", "HTTP").await], [Ok(200), Ok(404)]);
    assert!(get("/loop", "HTTP").await.unwrap_err().ends_with("stopped after 10 redirects"));
    assert!(get("/", "HTTPS").await.is_err());
    assert!(handler::grpc(&GRPCAction::default().with_port(number), &container, "127.0.0.1").await.is_err());
    let tcp = |port| TCPSocketAction::default().with_port(port);
    assert_eq!(handler::tcp(&tcp(IntOrString::Int(number)), &container, "127.0.0.1").await, Ok(()));
    let unnamed = handler::tcp(&tcp(IntOrString::String("web".into())), &container, "127.0.0.1").await;
    assert_eq!(unnamed.unwrap_err(), "port \"web\" not found");
    server.abort();
}

struct OneService;

#[tonic::async_trait]
impl health_server::Health for OneService {
    type WatchStream = futures::stream::Empty<Result<HealthCheckResponse, tonic::Status>>;

    async fn check(
        &self,
        request: tonic::Request<HealthCheckRequest>,
    ) -> Result<tonic::Response<HealthCheckResponse>, tonic::Status> {
        let status = if request.get_ref().service == "up" { ServingStatus::Serving } else { ServingStatus::NotServing };
        Ok(tonic::Response::new(HealthCheckResponse { status: status.into() }))
    }

    async fn watch(
        &self,
        _: tonic::Request<HealthCheckRequest>,
    ) -> Result<tonic::Response<Self::WatchStream>, tonic::Status> {
        Err(tonic::Status::unimplemented("probes do not watch"))
    }
}

#[tokio::test]
async fn a_grpc_probe_asks_for_its_service() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let action = GRPCAction::default().with_port(i64::from(listener.local_addr().unwrap().port()));
    let service = health_server::HealthServer::new(OneService);
    let server =
        fairlead_task::spawn(Listener::Tcp(listener).serve(service, &tokio_util::sync::CancellationToken::new()));
    let check = async |service: &str| {
        handler::grpc(&action.clone().with_service(service), &Container::default(), "127.0.0.1").await
    };
    assert_eq!(check("up").await, Ok(()));
    assert_eq!(check("down").await.unwrap_err(), "service unhealthy (responded with \"NOT_SERVING\")");
    server.abort();
}

#[tokio::test(start_paused = true)]
async fn a_node_without_the_module_rejects_apparmor_profiles_and_drops_selinux_options() {
    let node = TestNode::with(|_| {});
    let has_apparmor =
        std::fs::read("/sys/module/apparmor/parameters/enabled").is_ok_and(|text| text.starts_with(b"Y"));
    let has_selinux = std::path::Path::new("/sys/fs/selinux/enforce").exists();
    let cases = [
        ("appArmorProfile: {type: RuntimeDefault}", has_apparmor, "AppArmor"),
        ("appArmorProfile: {type: Unconfined}", true, ""),
        ("seLinuxOptions: {level: 's0:c1'}", true, ""),
        ("seLinuxOptions: {}", true, ""),
        ("seLinuxOptions: {type: spc_t}", true, ""),
    ];
    for (index, (context, runs, reason)) in cases.into_iter().enumerate() {
        let name = format!("p{index}");
        node.run(&name, &format!("securityContext: {{{context}}}, containers: [{{name: c, image: i}}]")).await;
        assert_eq!(node.outcome(&name), if runs { "Running".into() } else { format!("Failed {reason}") });
    }
    let options = node.config("p2", "c").linux.unwrap().security_context.unwrap().selinux_options.unwrap();
    assert_eq!(options.level, if has_selinux { "s0:c1" } else { "" });
}

#[tokio::test(start_paused = true)]
async fn a_variable_has_the_bytes_of_its_secret_and_an_argument_must_be_text() {
    let node = TestNode::fake();
    node.cluster.apply("apiVersion: v1\nkind: Secret\nmetadata: {name: s}\ndata: {k: Yf/+eg==}");
    let (all, one) = ("envFrom: [{secretRef: {name: s}}]", "{name: k, valueFrom: {secretKeyRef: {name: s, key: k}}}");
    for (pod, source) in
        [("all", all), ("one", &format!("env: [{one}]")), ("again", &format!("env: [{one}, {{name: k, value: $(k)}}]"))]
    {
        node.run(pod, &format!("containers: [{{name: c, image: i, {source}}}]")).await;
        node.cluster.advance(1).await;
        assert!(node.config(pod, "c").envs.iter().any(|it| it.key == "k" && it.value == b"a\xff\xfez"), "{pod}");
    }
    node.run("argument", &format!("containers: [{{name: c, image: i, args: [$(k)], {all}}}]")).await;
    node.cluster.advance(1).await;
    node.assert_event(r#"Failed: Error: a variable in "$(k)" is not valid UTF-8"#);
}
