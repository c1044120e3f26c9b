//! A node with a pod that needs one of everything, and one without.

use std::sync::Arc;

use fairlead_api::selector::Fields;

use super::*;
use crate::objects::memory::Memory;
use crate::objects::testing::create;

const OBJECTS: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: web, namespace: a}
spec:
  nodeName: one
  serviceAccountName: bot
  imagePullSecrets: [{name: pull}]
  containers:
  - name: c
    env: [{name: A, valueFrom: {secretKeyRef: {name: env, key: k}}}, {name: B, valueFrom: {configMapKeyRef: {name: env, key: k}}}]
    envFrom: [{secretRef: {name: from}}, {configMapRef: {name: from}}]
  volumes:
  - {name: s, secret: {secretName: mounted}}
  - {name: p, projected: {sources: [{secret: {name: projected}}, {configMap: {name: projected}}]}}
  - {name: v, persistentVolumeClaim: {claimName: claim}}
  - {name: e, ephemeral: {volumeClaimTemplate: {spec: {}}}}
  resourceClaims: [{name: gpu, resourceClaimName: gpu}]
status:
  resourceClaimStatuses: [{name: other, resourceClaimName: made}]
---
apiVersion: v1
kind: Pod
metadata: {name: mirror, namespace: a, annotations: {kubernetes.io/config.mirror: x}}
spec: {nodeName: two, containers: [{name: c, envFrom: [{secretRef: {name: from}}]}]}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec: {claimRef: {namespace: a, name: claim}, csi: {driver: d, volumeHandle: h, nodeStageSecretRef: {name: stage, namespace: sys}}}
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttachment
metadata: {name: va}
spec: {attacher: a, nodeName: one, source: {persistentVolumeName: disk}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: slice}
spec: {driver: d, nodeName: one, pool: {name: p, resourceSliceCount: 1}}
"#;

async fn node(objects: &Memory) -> Arc<Node> {
    create(objects, OBJECTS).await;
    let node = Arc::new(Node::default());
    for resource in [PODS, VOLUMES, ATTACHMENTS, SLICES] {
        node.learn(&resource, objects.follow(&resource).next().await);
    }
    node
}

/// `verb group/resource/subresource namespace name`, a dash for nothing; `?` and a field selector may follow.
fn asked(node: &str, question: &str) -> Attributes {
    let (question, selector) = question.split_once('?').unwrap_or((question, ""));
    let words: Vec<&str> = question.split(' ').map(|word| if word == "-" { "" } else { word }).collect();
    let [verb, resource, namespace, name] = words[..] else { panic!("four words: {question}") };
    let mut parts = resource.split('/').map(|part| part.to_owned());
    let (group, resource) = (parts.next().unwrap(), parts.next().unwrap());
    let target = ResourceTarget {
        group: group.into(),
        resource: resource.into(),
        subresource: parts.next().unwrap_or_default().into(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        fields: (!selector.is_empty()).then(|| Fields::parse(selector).unwrap()),
        ..ResourceTarget::default()
    };
    let user = User { name: format!("system:node:{node}"), groups: vec![GROUP.to_owned()], ..User::default() };
    Attributes { user: Arc::new(user), verb: verb.to_owned().into(), target: Target::Resource(target) }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_waits_for_the_first_lists_but_not_for_ever() {
    let (objects, secret) = (Memory::default(), asked("one", "get /secrets a mounted"));
    create(&objects, OBJECTS).await;
    let (node, shutdown, began) = (Node::default(), CancellationToken::new(), Instant::now());
    node.loading.send_replace(Some(began + LOAD_WAIT_MAX));
    assert!(matches!(node.authorize(&secret).await, Decision::NoOpinion(_)));
    assert_eq!(began.elapsed(), LOAD_WAIT_MAX);

    node.loading.send_replace(Some(Instant::now() + LOAD_WAIT_MAX));
    tokio::select! {
        biased;
        decision = node.authorize(&secret) => assert!(matches!(decision, Decision::Allow(_))),
        () = node.follow(&objects, &shutdown) => unreachable!(),
    }
    assert_eq!(began.elapsed(), LOAD_WAIT_MAX);
}

const UNRELATED: &str = "no relationship found between node 'two' and this object";

#[tokio::test]
async fn a_node_reads_what_its_pods_need_and_no_other_node_does() {
    let node = node(&Memory::default()).await;
    for question in [
        "get /secrets a pull",
        "get /secrets a env",
        "watch /secrets a from",
        "list /secrets a mounted",
        "get /secrets a projected",
        "get /secrets sys stage",
        "get /configmaps a env",
        "get /configmaps a from",
        "get /configmaps a projected",
        "get /persistentvolumeclaims a claim",
        "get /persistentvolumeclaims a web-e",
        "update /persistentvolumeclaims/status a claim",
        "get /persistentvolumes - disk",
        "get /serviceaccounts a bot",
        "create /serviceaccounts/token a bot",
        "get resource.k8s.io/resourceclaims a gpu",
        "get resource.k8s.io/resourceclaims a made",
        "get storage.k8s.io/volumeattachments - va",
        "update resource.k8s.io/resourceslices - slice",
        "get /pods a web",
        "watch /pods a web",
    ] {
        assert_eq!(node.authorize(&asked("one", question)).await, Decision::Allow(String::new()), "{question}");
        assert_eq!(node.authorize(&asked("two", question)).await, Decision::NoOpinion(UNRELATED.into()), "{question}");
    }
}

#[tokio::test]
async fn other_questions_are_answered_with_upstreams_words() {
    let node = node(&Memory::default()).await;
    for (question, expected) in [
        ("get /services a x", None),
        ("delete /services a x", Some("")),
        ("create /secrets a x", Some("can only read resources of this type")),
        ("list /secrets - -", Some("can only read namespaced object of this type")),
        ("list /secrets a -", Some("No Object name found")),
        ("list /persistentvolumes - -", Some("can only get individual resources of this type")),
        ("get /nodes - one", None),
        ("list /nodes - -", Some("node 'one' cannot read all nodes, only its own Node object")),
        ("get /nodes - two", Some("node 'one' cannot read 'two', only its own Node object")),
        ("patch /nodes/status - one", None),
        ("delete /nodes - one", Some("")),
        ("list /pods - -?spec.nodeName=one", None),
        ("list /pods - -?spec.nodeName=two", Some("can only list/watch pods with spec.nodeName field selector")),
        ("create /pods/eviction a web", None),
        ("update coordination.k8s.io/leases kube-node-lease one", None),
        (
            "update coordination.k8s.io/leases kube-node-lease two",
            Some("can only access node lease with the same name as the requesting node"),
        ),
        (
            "get coordination.k8s.io/leases a one",
            Some(r#"can only access leases in the "kube-node-lease" system namespace"#),
        ),
        ("list resource.k8s.io/resourceslices - -?spec.nodeName=one", None),
        (
            "get storage.k8s.io/csinodes - two",
            Some("can only access CSINode with the same name as the requesting node"),
        ),
        ("create /serviceaccounts a -", Some("can only create tokens for individual service accounts")),
    ] {
        let expected = expected.map_or(Decision::Allow(String::new()), |why| Decision::NoOpinion(why.into()));
        assert_eq!(node.authorize(&asked("one", question)).await, expected, "{question}");
    }
}

#[tokio::test]
async fn only_members_of_the_group_are_nodes() {
    let node = node(&Memory::default()).await;
    let mut question = asked("one", "get /secrets a pull");
    question.user = Arc::new(User { name: "system:node:one".into(), ..User::default() });
    assert_eq!(node.authorize(&question).await, Decision::NoOpinion(String::new()));
    let nameless = node.authorize(&asked("", "get /nodes - one")).await;
    assert_eq!(nameless, Decision::NoOpinion(r#"unknown node for user "system:node:""#.into()));
}

#[tokio::test]
async fn what_a_pod_needed_is_lost_with_the_last_that_needs_it() {
    let objects = Memory::default();
    let node = node(&objects).await;
    let second = "apiVersion: v1\nkind: Pod\nmetadata: {name: b, namespace: a}\n\
                  spec: {nodeName: one, containers: [{name: c}], imagePullSecrets: [{name: pull}]}";
    let second = Arc::new(crate::objects::testing::object(second));
    let first = objects.get(&PODS, "a", "web").await.unwrap().unwrap();
    let may = async || node.authorize(&asked("one", "get /secrets a pull")).await == Decision::Allow(String::new());
    node.learn(&PODS, Change::Set(Arc::clone(&second)));
    node.learn(&PODS, Change::Set(Arc::clone(&first)));
    node.learn(&PODS, Change::Gone(first));
    assert!(may().await);
    node.learn(&PODS, Change::Gone(second));
    assert!(!may().await);
}
