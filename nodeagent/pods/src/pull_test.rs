//! Tests of which pods may use an image that is on the node.

use std::sync::Arc;

use fairlead_cri::Runtime as _;
use fairlead_typed::Bytes;
use fairlead_typed::core_v1::Secret;

use crate::pull_records::{Access, FILE, PullRecords};
use crate::testing::TestNode;

const IMAGE: &str = "registry.example/app:1";

fn set_password(secret: &mut Secret, password: &str) {
    let config = serde_json::json!({"auths": {"registry.example": {"username": "u", "password": password}}});
    secret.data_mut().insert(".dockerconfigjson", Bytes(config.to_string().into()));
}

/// A node with the pull secrets `own`, `copy` (with the same password) and `other`.
fn node() -> TestNode {
    let node = TestNode::with(|_| {});
    for (name, password) in [("own", "a-password"), ("copy", "a-password"), ("other", "another")] {
        let mut secret = Secret::named("default", name);
        set_password(&mut secret, password);
        node.cluster.create(secret);
    }
    node
}

/// Runs a new pod, and returns the state of its container.
async fn run(node: &TestNode, image: &str, secret: &str, policy: &str) -> String {
    let name = format!("p{}", node.manager.pods().len());
    let secrets = if secret.is_empty() { String::new() } else { format!("imagePullSecrets: [{{name: {secret}}}],") };
    node.run(&name, &format!("{secrets} containers: [{{name: c, image: '{image}', imagePullPolicy: {policy}}}]")).await;
    node.cluster.advance(1).await;
    node.state(&name, "c")
}

async fn restart(node: &mut TestNode) {
    node.stop().await;
    node.start();
    node.cluster.advance(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_private_image_needs_the_credentials_that_pulled_it_or_a_new_pull() {
    let mut node = node();
    assert_eq!(run(&node, IMAGE, "own", "IfNotPresent").await, "Running");
    node.runtime.fail_pull(IMAGE, Some("unauthorized"));
    node.cluster.edit::<Secret>("own", |secret| set_password(secret, "rotated"));
    let id = node.runtime.image_status(IMAGE).await.unwrap().unwrap().id;
    for _ in 0..2 {
        for (image, secret, policy, expected) in [
            (IMAGE, "", "IfNotPresent", "ErrImagePull"),
            (IMAGE, "other", "IfNotPresent", "ErrImagePull"),
            (IMAGE, "", "Never", "ErrImageNeverPull"),
            (&id, "", "Never", "ErrImageNeverPull"),
            (IMAGE, "own", "Never", "Running"),
            (IMAGE, "copy", "IfNotPresent", "Running"),
        ] {
            assert_eq!(run(&node, image, secret, policy).await, expected, "{image} {secret} {policy}");
        }
        restart(&mut node).await;
    }
    assert!(!std::fs::read_to_string(node.settings.root_dir.join(FILE)).unwrap().contains("a-password"));

    node.runtime.fail_pull(IMAGE, None);
    assert_eq!(run(&node, IMAGE, "", "IfNotPresent").await, "Running");
    assert_eq!(run(&node, IMAGE, "", "Never").await, "Running", "an anonymous pull shows that it is public");
}

#[tokio::test(start_paused = true)]
async fn a_preloaded_image_stays_open_to_all_pods() {
    let node = node();
    node.runtime.fail_pull(IMAGE, Some("not found"));
    assert_eq!(run(&node, IMAGE, "own", "IfNotPresent").await, "ErrImagePull");
    node.runtime.fail_pull(IMAGE, None);
    node.runtime.pull_image(IMAGE, None).await.unwrap();
    for (secret, policy) in [("", "Never"), ("own", "Always"), ("", "Never")] {
        assert_eq!(run(&node, IMAGE, secret, policy).await, "Running", "{secret} {policy}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_image_is_not_open_after_an_interrupted_pull_or_with_damaged_records() {
    let node = node();
    let records = || PullRecords::new(&node.settings, Arc::new(node.runtime.clone()));
    drop(records().begin(IMAGE, true).await.unwrap());
    let image = node.runtime.image_status(&node.runtime.pull_image(IMAGE, None).await.unwrap()).await;
    let mut image = image.unwrap().unwrap();
    assert_eq!(records().access(&image).await, Ok(Access::Restricted(Vec::new())));
    std::fs::write(node.settings.root_dir.join(FILE), "{").unwrap();
    assert_eq!(records().access(&image).await, Ok(Access::Restricted(Vec::new())));
    image.pinned = true;
    assert_eq!(records().access(&image).await, Ok(Access::Open));
}
