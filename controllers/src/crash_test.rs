//! The controllers of this crate through crashes and lost responses, and on stale caches.

use std::io::Write as _;

use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::object::{Map, Object};
use fairlead_client::rest::Source;
use fairlead_harness::{Cluster, Running, crash_after_every_write, parse};
use fairlead_typed::admissionregistration_v1::ValidatingAdmissionPolicy;
use fairlead_typed::core_v1::{ConfigMap, Namespace, Pod, Secret, ServiceAccount};
use fairlead_typed::meta_v1::DeleteOptions;
use fairlead_typed::rbac_v1::ClusterRole;
use fairlead_typed::{Kind as _, ResourceKind};
use tempfile::NamedTempFile;

use crate::config::Config;
use crate::manager::Manager;
use crate::owner::Owner;
use crate::policy_status::Warning;

fn file(content: &str) -> NamedTempFile {
    let mut file = NamedTempFile::new().unwrap();
    file.write_all(content.as_bytes()).unwrap();
    file
}

/// Warns of every policy, with its UID.
fn warn_with_uid(policy: &Object, _: &[(GroupVersionKind, Map)], _: Option<&Map>) -> Vec<Warning> {
    vec![("spec.validations[0].expression".into(), policy.uid().into())]
}

fn start(cluster: &Cluster, controller: &str) -> Running {
    let (ca, key) = (file("CA"), file(&rcgen::KeyPair::generate().unwrap().serialize_pem()));
    let mut config = Config { controllers: vec![controller.to_owned()], ..Config::default() };
    config.common.leader_election.enabled = false;
    cluster.start(move |context| {
        let config = Config {
            root_ca: Some(Source::File(ca.path().into())),
            service_account_private_key_file: Some(key.path().into()),
            ..config.clone()
        };
        let manager = Manager::over(config, context.client().clone(), context.client().clone());
        manager.checking_types(warn_with_uid).run(context.shutdown().clone())
    })
}

fn key(object: &Object) -> String {
    format!("{}/{}", object.namespace(), object.name())
}

fn keys<K: ResourceKind>(cluster: &Cluster) -> Vec<String> {
    cluster.list::<K>().iter().map(|object| key(object)).collect()
}

#[tokio::test(start_paused = true)]
async fn active_namespaces_get_a_default_service_account() {
    let outcome = crash_after_every_write(async |cluster| {
        for name in ["a", "b", "terminating"] {
            cluster.create(Namespace::named("", name));
        }
        cluster.delete::<Namespace>("terminating");
        let _running = start(cluster, "serviceaccount");
        cluster.advance(10).await;
        cluster.delete::<ServiceAccount>("a/default");
        cluster.advance(10).await;
        keys::<ServiceAccount>(cluster)
    })
    .await;
    assert_eq!(outcome, ["a/default", "b/default"]);
}

#[tokio::test(start_paused = true)]
async fn the_root_ca_is_published_and_restored() {
    let outcome = crash_after_every_write(async |cluster| {
        cluster.create(Namespace::named("", "a"));
        cluster.create(Namespace::named("", "b"));
        let _running = start(cluster, "root-ca-cert-publisher");
        cluster.advance(10).await;
        cluster.delete::<ConfigMap>("a/kube-root-ca.crt");
        cluster.edit::<ConfigMap>("b/kube-root-ca.crt", |map| map.data_mut().insert("ca.crt", "other"));
        cluster.advance(10).await;
        let describe = |map: &ConfigMap| format!("{} {}", key(map), map.data().get("ca.crt").unwrap());
        cluster.list::<ConfigMap>().iter().map(describe).collect::<Vec<_>>()
    })
    .await;
    assert_eq!(outcome, ["a/kube-root-ca.crt CA", "b/kube-root-ca.crt CA"]);
}

fn token_secret(cluster: &Cluster, account: &str, uid: &str) {
    cluster.create(parse::<Secret>(&format!(
        "type: kubernetes.io/service-account-token
metadata:
  name: {account}
  annotations: {{kubernetes.io/service-account.name: {account}, kubernetes.io/service-account.uid: '{uid}'}}"
    )));
}

#[tokio::test(start_paused = true)]
async fn a_token_is_issued_once_and_deleted_with_its_service_account() {
    let outcome = crash_after_every_write(async |cluster| {
        for name in ["deleted", "kept"] {
            cluster.create(ServiceAccount::named("default", name));
            token_secret(cluster, name, "");
        }
        token_secret(cluster, "absent", "");
        let _running = start(cluster, "serviceaccount-token");
        cluster.advance(10).await;
        cluster.delete::<ServiceAccount>("deleted");
        cluster.advance(10).await;
        let history = cluster.history::<Secret>();
        let with_token =
            history.iter().filter(|(secret, _)| secret.name() == "kept" && secret.data().get("token").is_some());
        (keys::<Secret>(cluster).join(" "), with_token.count())
    })
    .await;
    assert_eq!(outcome, ("default/kept".to_owned(), 1));
}

/// Rule 6.
#[tokio::test(start_paused = true)]
async fn a_token_is_not_deleted_because_an_older_service_account_is_cached() {
    let cluster = Cluster::new();
    cluster.create(ServiceAccount::named("default", "a"));
    let _running = start(&cluster, "serviceaccount-token");
    cluster.advance(1).await;
    cluster.freeze::<ServiceAccount>(true);
    cluster.delete::<ServiceAccount>("a");
    token_secret(&cluster, "a", cluster.create(ServiceAccount::named("default", "a")).uid());
    cluster.advance(10).await;
    assert!(cluster.get::<Secret>("a").data().get("token").is_some());
}

#[tokio::test(start_paused = true)]
async fn aggregated_roles_follow_their_parts() {
    let outcome = crash_after_every_write(async |cluster| {
        let rules = |verb| format!("rules: [{{apiGroups: [''], resources: [pods], verbs: [{verb}]}}]");
        let parts = |of| format!("aggregationRule: {{clusterRoleSelectors: [{{matchLabels: {{of: {of}}}}}]}}");
        for (name, of, rest) in [
            ("admin", "none", parts("admin")),
            ("deleter", "admin", rules("delete")),
            ("view", "admin", parts("view")),
            ("getter", "view", rules("get")),
            ("lister", "view", rules("list")),
        ] {
            cluster.create(parse::<ClusterRole>(&format!("metadata: {{name: {name}, labels: {{of: {of}}}}}\n{rest}")));
        }
        let verbs = || {
            let role = cluster.get::<ClusterRole>("admin");
            role.rules().iter().flat_map(|rule| rule.verbs().iter()).collect::<Vec<_>>().join(" ")
        };
        let _running = start(cluster, "clusterrole-aggregation");
        cluster.advance(10).await;
        let before = verbs();
        cluster.delete::<ClusterRole>("getter");
        cluster.advance(10).await;
        [before, verbs()]
    })
    .await;
    assert_eq!(outcome, ["delete get list", "delete list"]);
}

fn policy(cluster: &Cluster) -> ValidatingAdmissionPolicy {
    cluster.create(parse(
        "metadata: {name: p}
spec:
  matchConstraints: {resourceRules: [{apiGroups: [''], apiVersions: [v1], resources: [pods], operations: [CREATE]}]}
  validations: [{expression: 'true'}]",
    ))
}

/// The generation that the policy's status is for, and its warnings.
fn policy_status(cluster: &Cluster) -> (i64, Vec<String>) {
    let policy = cluster.get::<ValidatingAdmissionPolicy>("p");
    let warnings = policy.status().type_checking().into_iter().flat_map(|checked| checked.expression_warnings());
    (policy.status().observed_generation(), warnings.map(|each| each.warning().to_owned()).collect())
}

#[tokio::test(start_paused = true)]
async fn a_policys_status_follows_its_generation() {
    let outcome = crash_after_every_write(async |cluster| {
        policy(cluster);
        let _running = start(cluster, "validatingadmissionpolicy-status");
        cluster.advance(10).await;
        cluster.edit::<ValidatingAdmissionPolicy>("p", |policy| policy.spec_mut().set_failure_policy("Ignore"));
        cluster.advance(10).await;
        policy_status(cluster)
    })
    .await;
    assert_eq!((outcome.0, outcome.1.len()), (2, 1));
}

/// Rule 5.
#[tokio::test(start_paused = true)]
async fn a_new_policy_of_the_same_name_does_not_get_the_status_of_the_old() {
    let cluster = Cluster::new();
    cluster.delay("PATCH", std::time::Duration::from_secs(5));
    policy(&cluster);
    let _running = start(&cluster, "validatingadmissionpolicy-status");
    cluster.advance(1).await;
    cluster.delete::<ValidatingAdmissionPolicy>("p");
    let uid = policy(&cluster).uid().to_owned();
    cluster.advance(30).await;
    let history = cluster.history::<ValidatingAdmissionPolicy>();
    assert_eq!(history.iter().filter(|(policy, _)| policy.status().observed_generation() > 0).count(), 1);
    assert_eq!(policy_status(&cluster), (1, vec![uid]));
}

#[tokio::test(start_paused = true)]
async fn a_namespace_is_deleted_after_its_pods_and_then_its_other_content() {
    let outcome = crash_after_every_write(async |cluster| {
        for name in ["deleted", "kept"] {
            cluster.create(Namespace::named("", name));
            cluster.create(ConfigMap::named(name, "m"));
        }
        cluster.create(parse::<Pod>(
            "{metadata: {namespace: deleted, name: p}, spec: {nodeName: n1, containers: [{name: c, image: i}]}}",
        ));
        let _running = start(cluster, "namespace");
        cluster.delete::<Namespace>("deleted");
        cluster.advance(20).await;
        assert!(cluster.get::<Pod>("deleted/p").is_terminating());
        assert_eq!(keys::<ConfigMap>(cluster), ["deleted/m", "kept/m"]);
        cluster.force_delete::<Pod>("deleted/p");
        cluster.advance(60).await;
        [keys::<Namespace>(cluster), keys::<ConfigMap>(cluster)].concat()
    })
    .await;
    assert_eq!(outcome, ["/kept", "kept/m"]);
}

fn owned(cluster: &Cluster, name: &str, owners: &[&str]) {
    let mut map = ConfigMap::named("default", name);
    let reference = |(index, name): (usize, &&str)| {
        let owner = Owner::controlling(&cluster.get::<ConfigMap>(name));
        Owner { controller: index == 0, ..owner }.to_reference()
    };
    map.fields
        .map_entry("metadata")
        .insert("ownerReferences", owners.iter().enumerate().map(reference).collect::<Vec<_>>());
    cluster.create(map);
}

#[tokio::test(start_paused = true)]
async fn dependents_follow_the_propagation_policy_of_their_owner() {
    let outcome = crash_after_every_write(async |cluster| {
        cluster.enable_garbage_collection();
        for owner in ["background", "foreground", "orphan", "kept"] {
            owned(cluster, owner, &[]);
            owned(cluster, &format!("{owner}-child"), &[owner]);
        }
        owned(cluster, "foreground-grandchild", &["foreground-child"]);
        owned(cluster, "shared", &["background", "kept"]);
        let _running = start(cluster, "garbagecollector");
        cluster.advance(5).await;
        for policy in ["Background", "Foreground", "Orphan"] {
            let options = DeleteOptions::default().with_propagation_policy(policy);
            cluster.delete_with::<ConfigMap>(&policy.to_lowercase(), &options);
        }
        cluster.advance(20).await;
        let history = cluster.history::<ConfigMap>();
        let deleted = history.iter().filter(|(_, is_deletion)| *is_deletion).map(|(map, _)| map.name());
        let order: Vec<_> = deleted.filter(|name| name.starts_with("foreground")).collect();
        assert_eq!(order, ["foreground-grandchild", "foreground-child", "foreground"]);
        let describe = |map: &ConfigMap| format!("{} {}", map.name(), Owner::all(map).len());
        cluster.list::<ConfigMap>().iter().map(describe).collect::<Vec<_>>()
    })
    .await;
    assert_eq!(outcome, ["kept 0", "kept-child 1", "orphan-child 0", "shared 1"]);
}
