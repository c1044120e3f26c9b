//! Command lines of others, and what becomes of them.

use super::*;

fn parse(line: &str) -> Result<Config, String> {
    let request = Config::parse(line.split_whitespace().map(OsString::from));
    match request.map_err(|error| error.to_string())? {
        Request::Serve(config) => Ok(*config),
        Request::Show(text) => Err(text),
    }
}

const KUBEADM: &str = "--advertise-address=10.0.0.5 --allow-privileged=true --authorization-mode=Node,RBAC \
    --client-ca-file=/p/ca.crt --enable-admission-plugins=NodeRestriction --enable-bootstrap-token-auth=true \
    --etcd-cafile=/p/etcd/ca.crt --etcd-certfile=/p/c.crt --etcd-keyfile=/p/c.key --etcd-servers=https://127.0.0.1:2379 \
    --kubelet-client-certificate=/p/k.crt --kubelet-client-key=/p/k.key \
    --kubelet-preferred-address-types=InternalIP,ExternalIP,Hostname --proxy-client-cert-file=/p/f.crt \
    --proxy-client-key-file=/p/f.key --requestheader-allowed-names=front-proxy-client \
    --requestheader-client-ca-file=/p/f-ca.crt --requestheader-extra-headers-prefix=X-Remote-Extra- \
    --requestheader-group-headers=X-Remote-Group --requestheader-username-headers=X-Remote-User --secure-port=6443 \
    --service-account-issuer=https://kubernetes.default.svc.cluster.local --service-account-key-file=/p/sa.pub \
    --service-account-signing-key-file=/p/sa.key --service-cluster-ip-range=10.96.0.0/12 --tls-cert-file=/p/a.crt \
    --tls-private-key-file=/p/a.key";

const ENVTEST: &str = "--advertise-address=127.0.0.1 --service-cluster-ip-range=10.0.0.0/24 --allow-privileged=true \
    --disable-admission-plugins=ServiceAccount --authorization-mode=RBAC --cert-dir=/tmp/x --etcd-servers=http://127.0.0.1:1 \
    --service-account-issuer=https://127.0.0.1:2/ --service-account-key-file=/tmp/x/sa.key \
    --service-account-signing-key-file=/tmp/x/sa.key --client-ca-file=/tmp/x/ca.crt --bind-address=127.0.0.1 --secure-port=2";

const KWOKCTL: &str = "--etcd-prefix=/registry --allow-privileged=true --max-requests-inflight=0 \
    --max-mutating-requests-inflight=0 --enable-priority-and-fairness=false --etcd-servers=http://127.0.0.1:2379 \
    --runtime-config=api/legacy=false,api/alpha=false --feature-gates=A=true --authorization-mode=Node,RBAC \
    --bind-address=0.0.0.0 --secure-port=6443 --tls-cert-file=/a --tls-private-key-file=/b --client-ca-file=/c \
    --service-account-key-file=/b --service-account-signing-key-file=/b --service-account-issuer=https://x --v=4";

#[test]
fn the_command_lines_of_kubeadm_envtest_and_kwokctl_are_understood() {
    let kubeadm = parse(KUBEADM).unwrap();
    assert_eq!(kubeadm.authorization.modes, [Mode::Node, Mode::Rbac]);
    assert_eq!(kubeadm.services.ranges, ["10.96.0.0/12"]);
    let header = kubeadm.authentication.request_header.unwrap();
    assert_eq!((header.group_headers, header.uid_headers.len()), (vec!["X-Remote-Group".to_owned()], 0));
    assert_eq!(kubeadm.without_effect, [""; 0]);
    assert_eq!(kubeadm.kubelet.address_types, ["InternalIP", "ExternalIP", "Hostname"]);
    assert_eq!(parse(ENVTEST).unwrap().admission.disabled, ["ServiceAccount"]);
    let kwok = parse(KWOKCTL).unwrap();
    assert_eq!((kwok.limits.reads, kwok.limits.is_fair, kwok.verbosity), (0, false, 4));
    assert_eq!(kwok.runtime[0], ("api/legacy".to_owned(), false));
    assert_eq!(kwok.admission.only, None);
    // What it adds for a cluster without admission.
    assert_eq!(parse(&format!("{KWOKCTL} --admission-control=")).unwrap().admission.only, Some(Vec::new()));
}

#[test]
fn every_refusal_says_what_to_try() {
    for (line, expected) in [
        ("", "--etcd-servers must be specified: the apiserver needs an etcd v3 store; try http://127.0.0.1:2379"),
        (
            "--etcd-server=x",
            "unknown flag: --etcd-server: kube-apiserver 1.36 has no flag of that name; try --etcd-servers",
        ),
        ("--insecure-port=0", "unknown flag: --insecure-port"),
        ("etcd", "unknown argument \"etcd\""),
        ("--anonymous-auth false", "a boolean flag takes its value only after an equals sign"),
        ("--secure-port", "flag needs an argument: --secure-port"),
        ("--secure-port=x", "invalid argument \"x\" for \"--secure-port\" flag: it is not a whole number"),
        ("--secure-port=70000 --etcd-servers=x", "port is out of range"),
        ("--request-timeout=5", "it is not a duration"),
        ("--authorization-policy-file=/x", "would weaken security"),
        (
            "--etcd-servers=x --encryption-provider-config-automatic-reload",
            "there is no encryption configuration to reload",
        ),
        ("--etcd-servers=x --authentication-config=x --oidc-client-id=y", "oidc-* flags are mutually exclusive"),
        (
            "--etcd-servers=x --authorization-config=x --authorization-mode=RBAC",
            "can not be specified when --authorization-mode",
        ),
        ("--etcd-servers=x --tls-cert-file=/a", "the private key flag is not set; try --tls-private-key-file=FILE"),
        ("--etcd-servers=x --authorization-mode=ABAC", "unsupported authorization mode"),
        ("--etcd-servers=x --authorization-mode=Webhook", "no webhook kubeconfig is set"),
        (
            "--etcd-servers=x --service-cluster-ip-range=10.0.0.0/8,11.0.0.0/8",
            "dual-stack needs one IPv4 and one IPv6 CIDR",
        ),
        ("--etcd-servers=x --service-node-port-range=5-1", "invalid port range"),
        ("--etcd-servers=x --cors-allowed-origins=example.com", "does not pin to start/end"),
        (
            "--etcd-servers=x --admission-control= --disable-admission-plugins=LimitRanger",
            "enable-admission-plugins/disable-admission-plugins flags are mutually exclusive",
        ),
        ("--etcd-servers=x --goaway-chance=1", "value is out of range"),
    ] {
        let error = parse(line).unwrap_err();
        assert!(error.contains(expected) && error.contains("try "), "{line}: {error}");
    }
}

#[test]
fn where_everybody_may_everything_nobody_comes_without_a_name() {
    assert!(parse("--etcd-servers=x --authorization-mode=RBAC").unwrap().authentication.anonymous);
    assert!(!parse("--etcd-servers=x --authorization-mode=AlwaysAllow").unwrap().authentication.anonymous);
}

#[test]
fn flags_without_effect_are_reported_whatever_their_value() {
    for flag in table::all().filter(|flag| flag.effect == table::Effect::Later) {
        let config = parse(&format!("--etcd-servers=x --{}={}", flag.name, flag.default)).unwrap();
        assert_eq!(config.without_effect, [flag.name]);
    }
}

#[test]
fn flags_that_lack_their_prerequisite_are_reported() {
    for (flag, prerequisite) in [
        ("oidc-required-claim=a=b", "--oidc-issuer-url=https://a"),
        ("requestheader-allowed-names=a", "--requestheader-client-ca-file=a"),
        ("authentication-token-webhook-cache-ttl=1s", "--authentication-token-webhook-config-file=a"),
        ("authorization-webhook-version=v1", "--authorization-mode=Webhook --authorization-webhook-config-file=a"),
        ("audit-policy-file=a", "--audit-log-path=a"),
        ("audit-log-mode=blocking-strict", "--audit-log-path=a"),
        ("audit-log-batch-max-size=2", "--audit-log-path=a --audit-log-mode=batch"),
        ("audit-webhook-batch-max-size=2", "--audit-webhook-config-file=a"),
        ("tls-curve-preferences=4588", "--tls-curve-preferences=29"),
    ] {
        let reported = |more: &str| parse(&format!("--etcd-servers=x --{flag} {more}")).unwrap().without_effect;
        assert_eq!(reported(""), [flag.split_once('=').unwrap().0]);
        assert_eq!(reported(prerequisite), [""; 0], "{flag}");
    }
}

#[test]
fn giving_the_default_that_help_shows_changes_nothing() {
    // These make the flags that depend on them count.
    const BASE: &str = "--etcd-servers=x --requestheader-client-ca-file=a --oidc-issuer-url=https://a --audit-policy-file=a \
        --audit-log-path=a --audit-webhook-config-file=a --authentication-token-webhook-config-file=a";
    let settings = |line: &str| {
        let mut config = parse(line).unwrap();
        (config.without_effect, config.authentication.is_anonymous_given) = (Vec::new(), false);
        config
    };
    for flag in table::all().filter(|flag| !flag.default.is_empty()) {
        // The other two headers have a default only while this flag is absent.
        let others = match flag.name {
            "requestheader-username-headers" => {
                "--requestheader-group-headers=x-remote-group --requestheader-extra-headers-prefix=x-remote-extra-"
            }
            _ => "",
        };
        assert_eq!(settings(&format!("{BASE} --{}={} {others}", flag.name, flag.default)), settings(BASE));
    }
    assert!(parse("--help").unwrap_err().contains("--authorization-mode 'Node,RBAC'\n"));
    assert_eq!(settings(BASE).authorization.modes, [Mode::Node, Mode::Rbac]);
}

#[test]
fn only_the_named_front_proxy_headers_are_trusted() {
    let config = parse("--etcd-servers=x --requestheader-client-ca-file=a --requestheader-username-headers=X-User");
    let header = config.unwrap().authentication.request_header.unwrap();
    assert!(header.group_headers.is_empty() && header.extra_prefixes.is_empty(), "{header:?}");
}

#[test]
fn etcd_endpoints_without_a_scheme_use_tls_if_anything_asks_for_it() {
    for (line, expected) in [
        ("", "http://a:1"),
        ("--etcd-cafile=f", "https://a:1"),
        ("--etcd-certfile=f --etcd-keyfile=f", "https://a:1"),
        ("--etcd-servers=https://b:1", "https://a:1"),
    ] {
        assert_eq!(parse(&format!("--etcd-servers=a:1 {line}")).unwrap().etcd.servers[0], expected, "{line}");
    }
}

#[test]
fn runtime_config_accepts_every_spelling_of_the_core_group() {
    let config = parse("--etcd-servers=x --runtime-config=api/v1=false,/v1/pods=false,api/all=false,apps/v1=").unwrap();
    let expected = [("v1", false), ("v1/pods", false), ("api/all", false), ("apps/v1", true)];
    assert_eq!(config.runtime, expected.map(|(name, is_on)| (name.to_owned(), is_on)));
}

#[test]
fn help_and_version_are_asked_for_as_everywhere() {
    assert!(parse("--version").unwrap_err().starts_with("Kubernetes v1.36."));
    assert!(parse("--version=raw").unwrap_err().starts_with("Kubernetes v1.36."));
    let help = parse("-h").unwrap_err();
    assert!(help.contains("  --etcd-servers\n") && help.contains("[not supported: rejected if set]"), "{help}");
}

#[test]
fn all_defaults_are_values_and_names_stand_once() {
    let mut names = std::collections::BTreeSet::new();
    for flag in table::all() {
        assert!(names.insert(flag.name), "{}", flag.name);
        if !flag.default.is_empty() {
            values::check(flag, flag.default).unwrap();
        }
    }
    assert!(names.len() > 150);
    assert!(parse("--etcd_servers=a,b --etcd-servers=c").unwrap().etcd.servers.len() == 3);
}
